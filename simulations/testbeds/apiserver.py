"""
Runs a real Kubernetes API server and its etcd on the loopback interface, for tests that need no nodes.

The binaries are looked up in `$KUBEBUILDER_ASSETS` and then on `PATH`, as is usual for controller tests.
"""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import urllib.error
import urllib.request
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from types import TracebackType
from typing import Self

from simulations.testbeds import etcd
from simulations.testbeds.ports import free_port
from simulations.testbeds.waiting import WaitTimeoutError, wait_until
from weaveipam.kube.access import from_kubeconfig

ADMISSION_PLUGINS = "NodeRestriction,OwnerReferencesPermissionEnforcement"
"""Admission plugins that hardened clusters enable, so that a missing RBAC permission also fails in tests."""
PROGRAMS = ("kube-apiserver", "etcd", "openssl")
START_S = 120.0
"""Seconds to wait for the API server to become ready."""

_STARTUP_PATHS = (
    "/readyz",
    *(f"/api/v1/namespaces/{name}" for name in ("default", "kube-node-lease", "kube-public", "kube-system")),
    "/api/v1/namespaces/default/services/kubernetes",
)
"""The paths that exist once the API server is ready, and has created its own objects."""
_KUBECONFIG = """\
apiVersion: v1
kind: Config
clusters: [{{name: test, cluster: {{server: "https://127.0.0.1:{port}", certificate-authority: "{ca}"}}}}]
users: [{{name: admin, user: {{client-certificate: admin.crt, client-key: admin.key}}}}]
contexts: [{{name: test, context: {{cluster: test, user: admin}}}}]
current-context: test
"""


def find_programs(environ: Mapping[str, str]) -> dict[str, str]:
    """Returns the path of each installed binary in `PROGRAMS`, keyed by name."""
    search_path = os.pathsep.join([environ.get("KUBEBUILDER_ASSETS", ""), environ.get("PATH", "")])
    found = {name: shutil.which(name, path=search_path) for name in PROGRAMS}
    return {name: path for name, path in found.items() if path}


class ApiServer:
    """A context manager that runs etcd and the API server. Call `stop` and `start` to simulate an outage."""

    def __init__(
        self, folder: Path, environ: Mapping[str, str] = os.environ, flags: Sequence[str] = ()
    ) -> None:
        """Raises FileNotFoundError if one of `PROGRAMS` is missing."""
        self._folder = folder
        self._flags = flags
        """Extra flags for every start of the API server."""
        self._programs = find_programs(environ)
        if missing := [name for name in PROGRAMS if name not in self._programs]:
            raise FileNotFoundError(f"not found in $KUBEBUILDER_ASSETS or on PATH: {', '.join(missing)}")
        self._port, self._etcd_port, self._etcd_peer_port = (free_port() for _ in range(3))
        self._processes: dict[str, subprocess.Popen[bytes]] = {}
        self.kubeconfig = folder / "kubeconfig"
        """The path of the cluster administrator's kubeconfig."""
        self.was_stopped = False
        """Whether `stop` has ever been called."""

    def __enter__(self) -> Self:
        self._sign("ca", "/CN=test")
        self.renew_certificate()
        self._sign("admin", "/O=system:masters/CN=admin", "extendedKeyUsage=clientAuth")
        # The CA's path is absolute, so that a copy of the kubeconfig for another user works in any directory.
        self.kubeconfig.write_text(_KUBECONFIG.format(port=self._port, ca=self._folder.absolute() / "ca.crt"))
        self._start_etcd()
        try:
            self.start()
            self._initial_keys, self._initial_groups = etcd.read_keys(self._etcd_port), self._groups()
        except BaseException:
            self.stop()
            self._stop_process("etcd")
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for process in self._processes.values():
            process.kill()  # a graceful shutdown takes a second, and the data is no longer needed
        self.stop()
        self._stop_process("etcd")

    def start(self, *flags: str) -> None:
        """
        Starts the API server with optional extra flags, and waits until it is ready.

        Raises:
            RuntimeError: the server exited, or was not ready in time.
        """
        self._start_process(
            "kube-apiserver",
            f"--etcd-servers=http://127.0.0.1:{self._etcd_port}",
            "--bind-address=127.0.0.1",
            f"--secure-port={self._port}",
            "--advertise-address=192.0.2.1",
            "--endpoint-reconciler-type=none",
            "--tls-cert-file=server.crt",
            "--tls-private-key-file=server.key",
            "--client-ca-file=ca.crt",
            "--service-account-issuer=https://kubernetes.default.svc",
            "--service-account-key-file=ca.crt",
            "--service-account-signing-key-file=ca.key",
            "--authorization-mode=Node,RBAC",
            f"--enable-admission-plugins={ADMISSION_PLUGINS}",
            "--service-cluster-ip-range=10.96.0.0/16,fd00:96::/112",
            "--disable-admission-plugins=ServiceAccount",  # no controller creates the default accounts
            "--shutdown-watch-termination-grace-period=1s",  # otherwise open watches delay `stop`
            *self._flags,
            *flags,
        )
        process = self._processes["kube-apiserver"]
        failure = "is not ready"
        with suppress(WaitTimeoutError):
            wait_until(lambda: self._is_ready() or process.poll() is not None, timeout_s=START_S, pause_s=0.1)
            if process.poll() is None:
                return
            failure = "exited"
        self.stop()
        log_tail = (self._folder / "kube-apiserver.log").read_text()[-1000:]
        raise RuntimeError(f"kube-apiserver {failure}: {log_tail}")

    def stop(self) -> None:
        """Stops the API server. etcd keeps running, so the stored objects survive."""
        self.was_stopped = True
        self._stop_process("kube-apiserver")

    def reset(self) -> None:
        """Restores the objects of a new server. It writes to etcd, which bypasses finalizers and webhooks."""
        etcd.restore_keys(self._etcd_port, self._initial_keys)
        wait_until(self._groups, "no CRD is served", accept=lambda groups: groups == self._initial_groups)

    def back_up(self) -> None:
        """Copies the data of etcd for `restore`."""
        self._processes["etcd"].send_signal(signal.SIGSTOP)
        try:
            shutil.copytree(self._folder / "etcd", self._folder / "backup")
        finally:
            self._processes["etcd"].send_signal(signal.SIGCONT)

    def restore(self) -> None:
        """Restarts etcd and the API server with the data from `back_up`, without a revision bump."""
        self.stop()
        self._stop_process("etcd")
        shutil.rmtree(self._folder / "etcd")
        (self._folder / "backup").rename(self._folder / "etcd")
        self._start_etcd()
        self.start()

    def renew_certificate(self) -> None:
        """Replaces the server's certificate. The server reloads it within a minute, or when it starts."""
        self._sign("server", "/CN=kube-apiserver", "subjectAltName=IP:127.0.0.1")

    def _start_etcd(self) -> None:
        client_url, peer_url = (
            f"http://127.0.0.1:{self._etcd_port}",
            f"http://127.0.0.1:{self._etcd_peer_port}",
        )
        self._start_process(
            "etcd",
            "--data-dir=etcd",
            f"--listen-client-urls={client_url}",
            f"--advertise-client-urls={client_url}",
            f"--listen-peer-urls={peer_url}",
            f"--initial-advertise-peer-urls={peer_url}",
            f"--initial-cluster=default={peer_url}",
            "--election-timeout=500",  # even a single member waits for an election before it serves
        )

    def _is_ready(self) -> bool:
        with suppress(OSError):
            return all(map(self._get, _STARTUP_PATHS))
        return False

    def _groups(self) -> set[str]:
        """Returns the names of the API groups that are served."""
        return {group["name"] for group in json.loads(self._get("/apis"))["groups"]}

    def _get(self, path: str) -> bytes:
        access = from_kubeconfig([self.kubeconfig])
        try:
            with urllib.request.urlopen(access.server + path, timeout=30, context=access.tls()) as response:  # noqa: S310 - https
                return bytes(response.read())
        except urllib.error.HTTPError as error:
            error.close()  # it holds the open response
            raise

    def _start_process(self, name: str, *arguments: str) -> None:
        environ = {"GOGC": "400", **os.environ}  # less garbage collection speeds up startup by a fifth
        with (self._folder / f"{name}.log").open("ab") as log:
            self._processes[name] = subprocess.Popen(
                [self._programs[name], *arguments], cwd=self._folder, env=environ, stdout=log, stderr=log
            )

    def _stop_process(self, name: str) -> None:
        if process := self._processes.pop(name, None):
            process.terminate()
            try:
                process.wait(10)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()

    def _sign(self, name: str, subject: str, extensions: str = "") -> None:
        """Writes a private key and a certificate signed by the CA. The name `ca` creates the CA itself."""
        (self._folder / f"{name}.ext").write_text(f"{extensions}\n")
        request_args = [
            "req",
            "-newkey",
            "ec",
            "-pkeyopt",
            "ec_paramgen_curve:prime256v1",
            "-nodes",
            "-subj",
            subject,
            "-keyout",
            f"{name}.key",
        ]
        if name == "ca":
            self._openssl(*request_args, "-x509", "-days", "30", "-out", "ca.crt")
            return
        self._openssl(*request_args, "-out", f"{name}.csr")
        self._openssl(
            *("x509", "-req", "-in", f"{name}.csr", "-CA", "ca.crt", "-CAkey", "ca.key", "-CAcreateserial"),
            *("-days", "30", "-extfile", f"{name}.ext", "-out", f"{name}.crt"),
        )

    def _openssl(self, *arguments: str) -> None:
        subprocess.run(
            [self._programs["openssl"], *arguments], cwd=self._folder, check=True, capture_output=True
        )
