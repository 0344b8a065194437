"""Builds two nodes with one pod each, connected by the VXLAN of weaveipam, of Flannel, or of no product."""

from __future__ import annotations

import json
import subprocess
from base64 import b64encode
from collections.abc import Callable, Mapping
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection
from pathlib import Path
from typing import NamedTuple

from cni.conflists import MAIN_PROGRAM, Example, NetworkKind
from simulations.bench.bench import FailedError
from simulations.bench.plugins import PLUGIN_DIRECTORIES, install
from simulations.testbeds.hosts.conflist import Attachment, ConflistRunner, addresses_of
from simulations.testbeds.hosts.namespaces import ping
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.routed_cluster import POD_MTU, RoutedCluster
from simulations.testbeds.hosts.segments import UPLINK, Segments
from simulations.testbeds.waiting import WaitTimeoutError, wait_until

CIDR = "10.32.0.0/16"
_ETCD = "172.30.0.254:2379"
_START_S = 60.0


class Endpoint(NamedTuple):
    """A pod."""

    namespace: str
    address: str
    host: str
    """The network namespace of its node."""


def weaveipam_pods(stack: ExitStack, directory: Path) -> list[Endpoint]:
    """Returns pods with the conflist and the firewall rules of the default Kubernetes install."""
    program = install(directory)
    program.with_name(MAIN_PROGRAM).symlink_to(program)
    (directory / "nodes").mkdir()
    cluster = RoutedCluster(
        directory / "nodes", program, {"a": (0, 1), "b": (0, 2)}, [CIDR], ["--mode=vxlan"]
    )
    stack.enter_context(cluster).start()
    pods = []
    for name, daemon in cluster.daemons.items():
        (plugin,) = Example(daemon.cni_socket, network=NetworkKind.VETH, mtu=POD_MTU).document()["plugins"]
        pods.append(_add_pod(cluster.lab, cluster.namespace(name), program.parent, plugin))
    return _connected(pods)


def flannel_pods(flanneld: Path, stack: ExitStack, directory: Path) -> list[Endpoint]:
    """Returns pods on the bridge that Flannel's CNI plugin would create, with the flags of its manifest."""
    lab, url = stack.enter_context(Segments()), f"http://{_ETCD}"
    hosts = [lab.add(f"node-{number}", 0, number) for number in (1, 2)]
    _ip(lab.switch, "link set lo up")
    urls = (f"--listen-client-urls={url}", f"--advertise-client-urls={url}")
    start_process(stack, lab.switch, "etcd", f"--data-dir={directory / 'etcd'}", *urls)
    wait_for(lambda: within(hosts[0], _configure_flannel), "etcd did not start")
    pods = []
    for host in hosts:
        file = directory / f"{host}.env"
        start_process(
            stack, host, str(flanneld), "--ip-masq", f"--etcd-endpoints={url}", f"--subnet-file={file}"
        )
        wait_for(file.exists, "flanneld got no subnet")
        gateway = dict(line.split("=") for line in file.read_text().split())["FLANNEL_SUBNET"]
        ipam = _host_local(directory, gateway.replace(".1/", ".0/"))
        bridge = {"type": "bridge", "hairpinMode": True, "isDefaultGateway": True, "ipam": ipam}
        pods.append(_add_pod(lab, host, directory, bridge))
    return _connected(pods)


def bare_pods(stack: ExitStack, directory: Path) -> list[Endpoint]:
    """Returns pods that are routed through a VXLAN device, on nodes without rules or connection tracking."""
    lab, pods = stack.enter_context(Segments()), []
    for own, other in ((1, 2), (2, 1)):
        host = lab.add(f"node-{own}", 0, own)
        _ip(host, f"link add tunnel up type vxlan id 1 dstport 4789 remote 172.30.0.{other} dev {UPLINK}")
        _ip(host, f"address add 10.32.0.{own}/24 dev tunnel")
        _ip(host, f"route add 10.32.{other}.0/24 via 10.32.0.{other}")
        plugin = {"type": "ptp", "ipam": _host_local(directory, f"10.32.{own}.0/24")}
        pods.append(_add_pod(lab, host, directory, plugin))
    return _connected(pods)


def _host_local(directory: Path, subnet: str) -> dict[str, object]:
    return {"type": "host-local", "subnet": subnet, "routes": [{"dst": CIDR}], "dataDir": str(directory)}


def _add_pod(lab: Segments, host: str, directory: Path, plugin: Mapping[str, object]) -> Endpoint:
    path, pod = directory / "pods.conflist", Path(lab.add_pod())
    path.write_text(
        json.dumps({"cniVersion": "1.0.0", "name": "pods", "plugins": [{**plugin, "mtu": POD_MTU}]})
    )
    result = ConflistRunner(path, (directory, *PLUGIN_DIRECTORIES), host).add(Attachment(pod.name, str(pod)))
    return Endpoint(pod.name, addresses_of(result)[0].partition("/")[0], host)


def _configure_flannel() -> bool:
    config = json.dumps({"Network": CIDR, "Backend": {"Type": "vxlan"}})
    entry = {"key": "/coreos.com/network/config", "value": config}
    body = json.dumps({name: b64encode(text.encode()).decode() for name, text in entry.items()})
    with suppress(OSError), closing(HTTPConnection(_ETCD, timeout=5)) as connection:
        connection.request("POST", "/v3/kv/put", body)
        return b"revision" in connection.getresponse().read()
    return False


def _connected(pods: list[Endpoint]) -> list[Endpoint]:
    wait_for(lambda: ping(pods[0].namespace, pods[1].address), "the pods do not reach each other")
    return pods


def wait_for(condition: Callable[[], object], failure: str) -> None:
    """Waits until the condition is true, or raises FailedError with this message."""
    try:
        wait_until(condition, timeout_s=_START_S)
    except WaitTimeoutError as error:
        raise FailedError(failure) from error


def _ip(namespace: str, command: str) -> None:
    subprocess.run(["ip", "-netns", namespace, *command.split()], check=True)


def start_process(stack: ExitStack, namespace: str, *command: str) -> int:
    """Runs a command in a network namespace until the stack is closed, and returns its PID."""
    process = within(namespace, lambda: subprocess.Popen(command, stderr=subprocess.DEVNULL))
    stack.callback(stack.enter_context(process).kill)
    return process.pid
