"""The control plane of a test cluster: etcd, the API server, the controller manager and the scheduler."""

from __future__ import annotations

import signal
import subprocess
from collections.abc import Sequence

from simulations.testbeds.apiserver import ADMISSION_PLUGINS
from simulations.testbeds.kubernetes import scripts
from simulations.testbeds.kubernetes.certificates import Authority
from simulations.testbeds.kubernetes.layout import (
    API_PORT,
    CONTROL_ADDRESS,
    SERVICE_RANGE,
    SERVICE_RANGE_6,
    Layout,
)
from simulations.testbeds.kubernetes.network import Network
from simulations.testbeds.kubernetes.node_namespaces import in_network
from simulations.testbeds.kubernetes.processes import Records, spawn
from simulations.testbeds.kubernetes.programs import CannotStartError, program
from simulations.testbeds.waiting import WaitTimeoutError, wait_until

API_SERVER = "kube-apiserver"
_ETCD = "http://127.0.0.1:2379"
_READY_TIMEOUT_S = 120.0
_LOG_LINES = 5


class ControlPlane:
    """The control plane's processes, each of which writes its own log file in `Layout.logs`."""

    def __init__(self, layout: Layout, network: Network) -> None:
        self._layout = layout
        self._network = network
        self._records = Records(layout.directory / "processes")
        self._authority = Authority(layout)

    def start(self) -> None:
        """Starts etcd and the API server, without waiting for them to become ready."""
        self._launch(
            "etcd",
            f"--data-dir={self._layout.directory / 'etcd'}",
            f"--listen-client-urls={_ETCD}",
            f"--advertise-client-urls={_ETCD}",
        )
        self.start_api_server()

    def start_api_server(self) -> None:
        """Starts only the API server, without waiting for it to become ready."""
        keys, authority = self._layout.keys, self._authority
        ranges = f"{SERVICE_RANGE},{SERVICE_RANGE_6}" if self._layout.variant.is_dual_stack else SERVICE_RANGE
        self._launch(
            API_SERVER,
            f"--etcd-servers={_ETCD}",
            f"--advertise-address={CONTROL_ADDRESS}",
            f"--secure-port={API_PORT}",
            f"--tls-cert-file={keys / 'server.crt'}",
            f"--tls-private-key-file={keys / 'server.key'}",
            f"--kubelet-client-certificate={keys / 'server.crt'}",
            f"--kubelet-client-key={keys / 'server.key'}",
            f"--client-ca-file={authority.certificate}",
            "--service-account-issuer=https://kubernetes.default.svc",
            f"--service-account-key-file={authority.accounts_public}",
            f"--service-account-signing-key-file={authority.accounts_key}",
            "--authorization-mode=Node,RBAC",
            f"--enable-admission-plugins={ADMISSION_PLUGINS}",
            f"--service-cluster-ip-range={ranges}",
            # The control plane has no kube-proxy, so the API server must call webhook pods directly.
            "--enable-aggregator-routing=true",
            "--allow-privileged=true",
            "--kubelet-preferred-address-types=InternalIP",
        )

    def stop_api_server(self) -> None:
        """Kills the API server. The other components keep running, and wait for it to return."""
        self._records.end([API_SERVER], signal.SIGKILL)

    def wait_ready(self) -> None:
        """
        Waits until the API server is ready, and then starts the controller manager and the scheduler.

        Raises:
            CannotStartError: the API server exited, or was not ready in time.
        """
        self.wait_api_server()
        config, authority = self._layout.kubeconfig(), self._authority
        self._launch(
            "kube-controller-manager",
            f"--kubeconfig={config}",
            "--leader-elect=false",
            "--use-service-account-credentials=true",
            f"--service-account-private-key-file={authority.accounts_key}",
            f"--root-ca-file={authority.certificate}",
            f"--cluster-signing-cert-file={authority.certificate}",
            f"--cluster-signing-key-file={authority.key}",
        )
        self._launch("kube-scheduler", f"--kubeconfig={config}", "--leader-elect=false")

    def wait_api_server(self) -> None:
        """Waits until the API server is ready. Raises `CannotStartError` if it exits or time runs out."""

        def is_ready() -> bool:
            if self.kubectl(["get", "--raw", "/readyz"], quiet=True).returncode == 0:
                return True
            if self._records.pid(API_SERVER) is None:
                raise CannotStartError(f"the API server has exited:\n{self._log_tail()}")
            return False

        try:
            wait_until(is_ready, timeout_s=_READY_TIMEOUT_S, pause_s=1)
        except WaitTimeoutError:
            message = f"the API server is not ready after {_READY_TIMEOUT_S:.0f} s:\n{self._log_tail()}"
            raise CannotStartError(message) from None

    def stop(self) -> None:
        """Kills all control plane processes. Safe to call more than once."""
        self._records.end(self._records.names(), signal.SIGKILL)

    def kubectl(
        self, arguments: Sequence[str], *, text: str | None = None, quiet: bool = False
    ) -> subprocess.CompletedProcess[str]:
        """
        Runs `kubectl` as the cluster administrator, and returns the completed process.

        Args:
            arguments: The command-line arguments.
            text: The text to pass on stdin.
            quiet: Whether to give up after five seconds if the API server does not respond.
        """
        timeout = ["--request-timeout=5s"] if quiet else []
        command = [str(self._layout.directory / scripts.KUBECTL), *timeout, *arguments]
        return subprocess.run(command, check=False, input=text, capture_output=True, text=True)

    def _launch(self, name: str, *options: str) -> None:
        command = [program(name), *options]
        log = self._layout.logs / f"{name}.log"
        self._records.add(name, in_network(self._network.control, lambda: spawn(command, log)))

    def _log_tail(self) -> str:
        path = self._layout.logs / f"{API_SERVER}.log"
        return "\n".join(path.read_text(errors="replace").splitlines()[-_LOG_LINES:])
