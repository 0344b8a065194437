"""
Runs the real FRR-K8s from supplied files on an `AnnouncingCluster`, with BIRD on the client as the router.

Each node runs the containers of the FRR-K8s pod as plain processes, in a mount namespace of their own.
"""

from __future__ import annotations

import base64
import os
import re
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Iterable, Sequence
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import NamedTuple

import yaml

from simulations.testbeds.hosts.announcing_cluster import AnnouncingCluster
from simulations.testbeds.hosts.place import within
from simulations.testbeds.installation import define
from simulations.testbeds.metallb import SPEAKER
from simulations.testbeds.third_party import find_supplied
from weaveipam.kube import frr
from weaveipam.kube.client import NAMESPACES, NODES, PODS, Client, Kind

FRR = Path("/usr/lib/frr")
PASSWORD = "change-me"  # noqa: S105 - that of the manual's example
_BIRD, _BIRDC = (shutil.which(name, path=f"{os.defpath}:/usr/sbin") for name in ("bird", "birdc"))
_WEBHOOKS = Kind("validatingwebhookconfigurations", "admissionregistration.k8s.io")
_POD = """
mount -t tmpfs none /run && mount -t tmpfs none /var/tmp && mkdir /run/frr /run/upper /run/work || exit
mount -t overlay none -o lowerdir=/etc,upperdir=/run/upper,workdir=/run/work /etc || exit
mkdir /etc/frr_reloader
chown frr:frr /run/frr
/usr/lib/frr/zebra -P 0 &
until [ -S /run/frr/zserv.api ]; do sleep 0.1; done
/usr/lib/frr/bgpd -P 0 -p 0 &
/usr/lib/frr/bfdd -P 0 &
until [ -S /run/frr/bgpd.vty ] && [ -S /run/frr/bfdd.vty ]; do sleep 0.1; done
env --default-signal=HUP bash "$1/frr-reloader.sh" &
"$1/status" --node-name "$2" --namespace "$3" --pod-name "frr-k8s-$2" --poll-interval 5s &
"$1/frr-k8s-controller" --node-name "$2" --namespace "$3" --pod-name "frr-k8s-$2" --metrics-bind-address 0
"""
_ROUTER = f"""
log stderr all;
router id 172.30.0.100;
protocol device {{}}
protocol bfd {{}}
protocol kernel {{ merge paths; ipv4 {{ export all; }}; }}
protocol kernel {{ merge paths; ipv6 {{ export all; }}; }}
template bgp node {{
    local as 64500; passive; error wait time 1, 1; graceful restart off; password "{PASSWORD}"; bfd;
}}
"""
_SESSIONS = """
protocol bgp node{0}v4 from node {{ neighbor 172.30.0.{0} as 64512; ipv4 {{ import all; export none; }}; }}
protocol bgp node{0}v6 from node {{ neighbor fd30::{0} as 64512; ipv6 {{ import all; export none; }}; }}
"""


def why_missing() -> str:
    """Returns which program is missing, or an empty string if FRR-K8s can run."""
    if not find_supplied("frr-k8s"):
        return "the directory frr-k8s is not in THIRD_PARTY_BIN"
    has_packages = _BIRD and (FRR / "frr-reload.py").exists()
    return "" if has_packages else "apt-get install bird2 frr frr-pythontools"


def pod_command(files: Path, node: str) -> list[str]:
    """Returns the command that runs the containers of a node's FRR-K8s pod from the supplied `files`."""
    return ["unshare", "--mount", "sh", "-c", _POD, "pod", str(files), node, frr.DEFAULT_NAMESPACE]


async def prepare(client: Client, nodes: Iterable[str]) -> None:
    """Creates the namespace of FRR-K8s, and labels the Nodes as their kubelets would."""
    for name in nodes:
        await client.patch(NODES, name, {"metadata": {"labels": {"kubernetes.io/hostname": name}}})
    await client.create(NAMESPACES, {"metadata": {"name": frr.DEFAULT_NAMESPACE}})


class Session(NamedTuple):
    """The router's view of an established session."""

    since: str
    withdrawals: int


class FrrK8s:
    """FRR-K8s on all nodes, its webhook and the router, until `stack` is closed. Call `prepare` first."""

    def __init__(self, stack: ExitStack, cluster: AnnouncingCluster) -> None:
        files = find_supplied("frr-k8s")
        assert files, why_missing()
        self._files, self._stack, self._cluster = files, stack, cluster
        self._control = cluster.directory / "router.ctl"
        cluster.administer(self._install)
        self._start_webhook()
        self._start_router()
        for node in cluster.daemons:
            self.run(f"frr-k8s-{node}", pod_command(files, node), node)

    def run(self, name: str, command: Sequence[str], host: str | None = None) -> subprocess.Popen[bytes]:
        """Starts a program as a cluster administrator, on a host of the cluster or outside it."""
        namespace = self._cluster.lab.place(host).namespace if host else None
        environ = os.environ | {"KUBECONFIG": str(self._cluster.kubeconfig)}
        with (self._cluster.directory / f"{name}.log").open("ab") as log:
            process = within(
                namespace,
                lambda: subprocess.Popen(command, stdout=log, stderr=log, env=environ, process_group=0),
            )
        self._stack.callback(_kill_group, process)
        return process

    def start_speaker(self, node: str) -> subprocess.Popen[bytes]:
        """Starts the supplied speaker of MetalLB on a node. Its objects are in the namespace of FRR-K8s."""
        options = [f"--{key}={frr.DEFAULT_NAMESPACE}" for key in ("namespace", "frrk8s-namespace")]
        options += [f"--node-name={node}", f"--pod-name=frr-k8s-{node}"]
        command = ["env", "METALLB_BGP_TYPE=frr-k8s", str(find_supplied(SPEAKER)), *options]
        return self.run(f"speaker-{node}", command, node)

    def ask_router(self, command: str) -> str:
        """Returns the output of a `birdc` command."""
        arguments = [str(_BIRDC), "-s", str(self._control), command]
        return subprocess.run(arguments, capture_output=True, text=True, check=False).stdout

    def advertisers(self, address: str) -> list[int]:
        """Returns the numbers of the nodes from which the router has a route to an address."""
        routes = self.ask_router(f"show route {address}/{128 if ':' in address else 32}")
        return sorted(map(int, re.findall(r"\[node(\d+)v", routes)))

    def count_routes(self) -> int:
        """Returns the number of the router's IPv4 routes, counting each next hop."""
        match = re.search(r"(\d+) of \d+ routes", self.ask_router("show route table master4 count"))
        return int(match[1]) if match else 0

    def sessions(self) -> dict[str, Session]:
        """Returns the established sessions, by name."""
        pattern = r"^(node\S+) +BGP +\S+ +up +(\S+) +Established.*?Import withdraws: +(\d+)"
        found = re.findall(pattern, self.ask_router("show protocols all"), re.MULTILINE | re.DOTALL)
        # BIRD recomputes the time for each query, so its last digits vary.
        return {name: Session(since[:-3], int(count)) for name, since, count in found}

    def seconds_until(self, address: str, nodes: Sequence[int]) -> float:
        """Waits until exactly these nodes advertise an address, and returns how long that took."""
        start = time.monotonic()
        self._cluster.wait(lambda: self.advertisers(address) == nodes, f"{nodes} advertise {address}")
        return time.monotonic() - start

    async def _install(self, client: Client) -> None:
        await define(client, *(yaml.safe_load(it.read_text()) for it in (self._files / "crd").iterdir()))
        await client.create(Kind("serviceaccounts"), {"metadata": {"name": "frr"}}, frr.DEFAULT_NAMESPACE)
        for node in self._cluster.daemons:
            metadata = {"name": f"frr-k8s-{node}", "labels": {"app.kubernetes.io/component": "frr-k8s"}}
            containers = [{"name": "frr", "image": "frr"}]
            spec = {"nodeName": node, "serviceAccountName": "frr", "containers": containers}
            await client.create(PODS, {"metadata": metadata, "spec": spec}, frr.DEFAULT_NAMESPACE)

    def _start_router(self) -> None:
        file = self._cluster.directory / "router.conf"
        numbers = range(1, len(self._cluster.daemons) + 1)
        file.write_text(_ROUTER + "".join(map(_SESSIONS.format, numbers)))
        self.run("router", [str(_BIRD), "-f", "-c", str(file), "-s", str(self._control)], "client")

    def _start_webhook(self) -> None:
        directory = self._cluster.directory / "k8s-webhook-server" / "serving-certs"
        directory.mkdir(parents=True)
        request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=webhook -keyout tls.key -out tls.crt"
        arguments = [*request.split(), "-addext", "subjectAltName=IP:127.0.0.1"]
        subprocess.run(arguments, cwd=directory, check=True, capture_output=True)
        with socket.create_server(("127.0.0.1", 0)) as listener:
            port = listener.getsockname()[1]
        program = ["env", f"TMPDIR={self._cluster.directory}", str(self._files / "statuscleaner")]
        options = [f"--webhook-port={port}", f"--namespace={frr.DEFAULT_NAMESPACE}"]
        self.run("webhook", [*program, *options, "--disable-cert-rotation"])
        self._cluster.wait(partial(_is_listening, port), "the webhook listens")
        kind = frr.CONFIGURATIONS
        rule = {"apiGroups": [kind.group], "apiVersions": [kind.version], "resources": [kind.plural]}
        webhook = {
            "name": "frrconfigurationsvalidationwebhook.metallb.io",
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
            "rules": [{**rule, "operations": ["CREATE", "UPDATE"]}],
            "clientConfig": {
                "url": f"https://127.0.0.1:{port}/validate-frrk8s-metallb-io-v1beta1-frrconfiguration",
                "caBundle": base64.b64encode((directory / "tls.crt").read_bytes()).decode(),
            },
        }
        configuration = {"metadata": {"name": "frr-k8s"}, "webhooks": [webhook]}
        self._cluster.administer(lambda client: client.create(_WEBHOOKS, configuration))


def _is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def _kill_group(process: subprocess.Popen[bytes]) -> None:
    if process.returncode is None:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
