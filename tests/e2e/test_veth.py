"""
The main plugin `weaveipam-veth` with a real daemon and kernel, built with sanitizers.

`test_routed.py` tests the traffic of its pods.
"""

from __future__ import annotations

import errno
import fcntl
import io
import json
import os
import re
import resource
import shutil
import socket
import subprocess
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from dataclasses import dataclass, replace
from functools import partial
from itertools import count, product
from pathlib import Path
from typing import Any

import pytest

from cni import lastroutes
from cni.conflists import MAIN_PROGRAM, PROGRAM, STATUS_GRACE_S, Example, NetworkKind
from simulations.demo import why_no_namespaces
from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.cluster import plan_cluster
from simulations.testbeds.hosts.conflist import (
    DEBIAN_PLUGINS,
    Attachment,
    ConflistRunner,
    PluginError,
    addresses_of,
    call_plugin,
)
from simulations.testbeds.hosts.namespaces import Lab, ping
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.processes import Daemon
from support.patience import PATIENCE_S
from weaveipam.core.protocol.reports import Level
from weaveipam.routing import state
from weaveipam.routing.firewall.stale_flows import PortChanges
from weaveipam.routing.pods.departed_pods import DepartedPods
from weaveipam.routing.pods.host_ports import HostPorts
from weaveipam.routing.pods.stale_host_ports import INSTALLED_NETWORK
from weaveipam.routing.state import State, StateFile
from weaveipam.system.log import PlainLog

SOURCES = sorted((Path(__file__).parents[2] / "cni" / "native").glob("*.c"))
PORTS = {"portMappings": [{"hostPort": 8080, "containerPort": 80, "protocol": "tcp"}]}
MISSING = [name for name in ("ip", "ip6tables", "iptables", "tc") if shutil.which(name) is None]
NUMBERS = count(1)

pytestmark = [
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(bool(MISSING), reason=f"not installed: {', '.join(MISSING)}"),
    pytest.mark.skipif(why_no_namespaces() is not None, reason=f"{why_no_namespaces()}"),
]


def run(namespace: str, command: str) -> str:
    """The output of a shell command in a namespace, which is given by name or path."""
    return within(Path(namespace).name, lambda: subprocess.check_output(["sh", "-ec", command], text=True))


@dataclass
class Node:
    """A network namespace in which plugins run, and the daemon that they ask."""

    lab: Lab
    namespace: str
    daemon: Daemon
    paths: tuple[Path, ...]
    directory: Path

    def pod(self, **fields: Any) -> Attachment:
        """A new pod without a network."""
        return Attachment(f"pod{next(NUMBERS)}", self.lab.add_pod(), **fields)

    def document(self, kind: NetworkKind) -> dict[str, Any]:
        """The installed configuration, with a network name that no other test has."""
        example = Example(self.daemon.cni_socket, ["pods"], kind, 1400, offers_1_1=True)
        return {**example.document(), "name": self.namespace}

    def runtime(self, kind: NetworkKind, *chained: Mapping[str, Any]) -> ConflistRunner:
        """A runtime with the installed configuration, and further plugins."""
        document, path = self.document(kind), self.directory / "pods.conflist"
        path.write_text(json.dumps({**document, "plugins": [*document["plugins"], *chained]}))
        return ConflistRunner(path, self.paths, self.namespace)

    def call(self, verb: str, pod: Attachment | None = None, /, **keys: Any) -> dict[str, Any]:
        """Calls the main plugin in version 1.1.0. `keys` change its configuration."""
        (plugin,) = self.document(NetworkKind.VETH)["plugins"]
        config = {**plugin, "name": self.namespace, "cniVersion": "1.1.0", **keys}
        config["ipam"] = {**plugin["ipam"], **keys.get("ipam", {})}
        program = self.paths[0] / MAIN_PROGRAM
        return within(self.namespace, lambda: call_plugin(program, verb, pod, config, self.paths))

    def remains(self) -> set[str]:
        """The kinds of things that the node has for pods."""
        found = {
            "address": f"cni/{self.namespace}/" in json.dumps(self.daemon.ask("GET", "/v1/allocations")),
            "interface": "veth" in run(self.namespace, "ip -o link"),
            "rule": "CNI-DN-" in run(self.namespace, "iptables -t nat -S; ip6tables -t nat -S"),
        }
        return {name for name, is_there in found.items() if is_there}


@pytest.fixture(scope="module")
def programs(program: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with the plugin under both names. Without sources or `cc`, it has no sanitizers."""
    directory = tmp_path_factory.mktemp("bin")
    if SOURCES and shutil.which("cc"):
        flags = ["-std=c11", "-g", "-fsanitize=address,undefined", "-fno-sanitize-recover=all"]
        subprocess.run(["cc", *flags, "-o", directory / PROGRAM, *SOURCES], check=True)
    else:
        shutil.copy(program, directory / PROGRAM)
    (directory / MAIN_PROGRAM).symlink_to(PROGRAM)
    return directory


def start(lab: Lab, directory: Path) -> Daemon:
    """Starts a daemon with a pool of both families."""
    lab.add_host("a", "172.30.0.11/24")
    (plan,) = plan_cluster("a", lab, directory, ("pods=10.32.0.0/24,fd00:32::/112",))
    daemon = Daemon(plan)
    daemon.start()
    return daemon


@pytest.fixture(scope="module")
def daemon(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Daemon]:
    """The daemon that tests share."""
    with Lab() as lab, start(lab, tmp_path_factory.mktemp("daemon")) as started:
        started.wait_ready()
        yield started


@pytest.fixture
def node(daemon: Daemon, programs: Path, tmp_path: Path) -> Iterator[Node]:
    """A node without pods."""
    with Lab() as lab:
        yield Node(lab, Path(lab.add_pod()).name, daemon, (programs, DEBIAN_PLUGINS), tmp_path)


@pytest.mark.essential("main plugin")
def test_a_pod_is_the_same_as_with_ptp(node: Node) -> None:
    """The result, interfaces, addresses, routes and settings on both sides equal those with `ptp`."""

    def described(kind: NetworkKind) -> list[str]:
        runtime, pod = node.runtime(kind), node.pod(args="IP=10.32.0.250,fd00:32::250")
        result = runtime.add(pod)
        host_end, pod_end = result["interfaces"]
        lines = [json.dumps(result, sort_keys=True).replace(pod.netns, "NETNS")]
        for place, end in ((node.namespace, host_end), (pod.netns, pod_end)):
            (link,) = json.loads(run(place, f"ip -j address show {end['name']} scope global"))
            assert link["address"] == end["mac"]
            lines += [f"mtu {link['mtu']}"]
            lines += [
                f"{a.get('local')}/{a.get('prefixlen')} {a.get('broadcast')}" for a in link["addr_info"]
            ]
            routes = run(place, "ip -4 route; ip -6 route").replace(" linkdown", "").splitlines()
            # With ptp, the kernel adds a route to the host's own gateway address, which is never used.
            lines += [route for route in routes if "proto kernel" not in route]
            settings = "accept_dad forwarding ../../../ipv4/ip_forward"
            lines += [run(place, f"cd /proc/sys/net/ipv6/conf/{end['name']}; grep . {settings}")]
        runtime.delete(pod)
        return [re.sub(r"veth[0-9a-f]{8}|(\w\w:){5}\w\w", "*", line) for line in lines]

    assert described(NetworkKind.VETH) == described(NetworkKind.ROUTED)


def test_the_host_keeps_its_own_routers(node: Node) -> None:
    """The host ignores router advertisements from pods, but accepts its uplink's once it forwards."""
    run(node.namespace, "ip link add up0 up type veth; ip route add default dev up0")
    name = node.call("ADD", node.pod())["interfaces"][0]["name"]

    settings = f"cd /proc/sys/net/ipv6/conf; cat {name}/accept_ra up0/accept_ra"
    assert run(node.namespace, settings).split() == ["0", "2"]


@pytest.mark.parametrize(
    ("mount", "accept_ra"),
    [("-t tmpfs none /proc/sys/net", "0"), ("--bind -o ro /proc/sys /proc/sys", "1")],
    ids=["hidden", "read-only"],
)
def test_settings_are_opened_in_a_private_procfs(node: Node, mount: str, accept_ra: str) -> None:
    """ADD looks up no setting in the host's /proc, where that slows with each pod, but obeys `ro` there."""
    run(node.namespace, "cd /proc/sys/net; echo 1 | tee ipv4/ip_forward ipv6/conf/all/forwarding")
    wrapper = node.directory / MAIN_PROGRAM
    program = node.paths[0] / MAIN_PROGRAM
    wrapper.write_text(f"#!/bin/sh\nexec unshare --mount sh -ec 'mount {mount}; exec {program}'\n")
    wrapper.chmod(0o755)

    result = replace(node, paths=(node.directory, *node.paths)).call("ADD", node.pod())

    setting = f"/proc/sys/net/ipv6/conf/{result['interfaces'][0]['name']}/accept_ra"
    assert run(node.namespace, f"cat {setting}").strip() == accept_ra


@pytest.mark.parametrize(
    ("kind", "settings"),
    [
        *product(
            (NetworkKind.VETH, NetworkKind.ROUTED),
            (
                "ipv4/conf/all/arp_ignore=2 ipv4/conf/all/arp_filter=1 ipv4/conf/all/rp_filter=1",
                "ipv4/conf/default/arp_ignore=8 ipv4/conf/default/forwarding=0",
            ),
        ),
        (NetworkKind.VETH, "ipv6/conf/default/disable_ipv6=1 ipv6/conf/default/addr_gen_mode=1"),
        (NetworkKind.VETH, "ipv6/conf/default/forwarding=0"),
    ],
)
def test_strict_settings_of_the_host_cut_no_pod_off(node: Node, kind: NetworkKind, settings: str) -> None:
    """
    With strict host settings, pods reach each other, and the host reaches them from any address.

    Pods inherit the host's IPv4 settings.
    """
    pods = node.pod(), node.pod(), node.pod()
    run(node.namespace, "ip link set lo up; ip address add 192.0.2.1/32 dev lo")
    run(node.namespace, "cd /proc/sys/net; echo 1 | tee ipv4/ip_forward ipv6/conf/all/forwarding")
    for setting in settings.split():
        path, value = setting.split("=")
        for place in (node.namespace, *(pod.netns for pod in pods if path.startswith("ipv4"))):
            run(place, f"echo {value} > /proc/sys/net/{path}")
    _, second, third = (addresses_of(node.runtime(kind).add(pod)) for pod in pods)

    for address in second:
        assert ping(Path(pods[0].netns).name, address) is not None
    with within(node.namespace, socket.socket) as probe:
        probe.settimeout(5)
        probe.bind(("192.0.2.1", 0))
        assert probe.connect_ex((third[0], 9)) == errno.ECONNREFUSED


@pytest.mark.parametrize("family", ["4", "6"])
def test_one_family_is_enough(node: Node, family: str) -> None:
    """A single-family pod has only that default route. IPv6 works even if the runtime has disabled it."""
    pod = node.pod()
    run(pod.netns, "echo 1 > /proc/sys/net/ipv6/conf/all/disable_ipv6")
    result = node.call("ADD", pod, ipam={"family": family})

    (address,) = addresses_of(result)
    assert len(result["routes"]) == 1
    assert ping(node.namespace, address) is not None
    node.call("CHECK", pod, prevResult=result)


def test_routes_keep_their_attributes(node: Node) -> None:
    """Routes keep their CNI 1.1.0 attributes, and the plugin's DNS settings override those of `ipam`."""
    numbers = {"mtu": 1300, "advmss": 1200, "priority": 7, "table": 1000}
    routes = [{"dst": "192.0.2.9/24", **numbers}, {"dst": "198.51.100.0/24", "scope": 253}]
    pod, dns = node.pod(), {"nameservers": ["192.0.2.53"]}
    result = node.call("ADD", pod, ipam={"routes": routes, "dns": {"domain": "other"}}, dns=dns)

    expected = "192.0.2.0/24 via 10.32.0.1 dev eth0 metric 7 mtu 1300 advmss 1200"
    assert run(pod.netns, "ip route show table 1000").strip() == expected
    assert "198.51.100.0/24 dev eth0 scope link" in run(pod.netns, "ip route")
    assert (result["cniVersion"], result["routes"], result["dns"]) == ("1.1.0", routes, dns)
    node.call("CHECK", pod, prevResult=result)


def test_names_of_the_runtime_stay_text(node: Node) -> None:
    """Quotes and other special characters in the interface name and namespace path are returned unchanged."""
    pod, path = node.pod(ifname='e"\\$(ä)'), node.directory / 'n","x":"\\\n%s'
    path.symlink_to(pod.netns)
    pod = replace(pod, netns=str(path))
    result = node.call("ADD", pod)

    assert (result["interfaces"][1]["name"], result["interfaces"][1]["sandbox"]) == (pod.ifname, pod.netns)
    node.call("CHECK", pod, prevResult=result)
    node.call("DEL", pod)
    assert not node.remains()


def test_other_plugins_can_follow(node: Node) -> None:
    """`bandwidth` finds the host's end, and `portmap` the addresses."""
    limits = {"type": "bandwidth", "ingressRate": 8_000_000, "ingressBurst": 80_000}
    ports = {"type": "portmap", "runtimeConfig": PORTS}
    runtime, pod = node.runtime(NetworkKind.VETH, limits, ports), node.pod()
    result = runtime.add(pod)

    assert "rate 8Mbit" in run(node.namespace, f"tc qdisc show dev {result['interfaces'][0]['name']}")
    assert f"{addresses_of(result)[0]}:80" in run(node.namespace, "iptables -t nat -S")
    runtime.delete(pod)
    assert not node.remains()


@pytest.mark.parametrize("order", [1, -1], ids=["rollback", "upgrade"])
def test_either_chain_checks_and_deletes_the_pods_of_the_other(node: Node, order: int) -> None:
    """
    Each plugin chain checks and deletes the other's pods, and closes their host ports.

    The runtime uses its current configuration for old pods too.
    """
    old, new = (NetworkKind.VETH, NetworkKind.ROUTED)[::order]
    pod = node.pod(capabilities=PORTS)
    result = node.runtime(old).add(pod)
    assert node.remains() == {"address", "interface", "rule"}

    main = node.document(new)["plugins"][0]
    config = {**main, "name": node.namespace, "cniVersion": "0.4.0", "prevResult": result}
    config["runtimeConfig"] = PORTS
    program = next(path / main["type"] for path in node.paths if (path / main["type"]).exists())
    within(node.namespace, lambda: call_plugin(program, "CHECK", pod, config, node.paths))
    node.runtime(new).delete(pod)
    assert not node.remains()


def test_portmap_runs_only_for_host_ports(node: Node) -> None:
    """Without `portmap`, pods start unless they have host ports, and a pod that failed can be deleted."""
    node.paths, pod = node.paths[:1], node.pod()
    node.call("ADD", pod, runtimeConfig={"portMappings": []})
    node.call("DEL", pod)

    with pytest.raises(PluginError, match=r"code 106: .* portmap is not in CNI_PATH"):
        node.call("ADD", pod, runtimeConfig=PORTS)
    assert not node.remains()
    node.call("DEL", pod, runtimeConfig=PORTS)


@pytest.mark.parametrize("family", ["4", "dual"])
def test_check_asks_portmap(node: Node, family: str) -> None:
    """CHECK passes for a pod with a host port, even with an old `portmap`, unless its rules are gone."""
    pod = node.pod()
    result = node.call("ADD", pod, runtimeConfig=PORTS, ipam={"family": family})
    node.call("CHECK", pod, runtimeConfig=PORTS, prevResult=result)
    run(node.namespace, "iptables -t nat -F")

    with pytest.raises(PluginError, match=r"portmap has failed: could not check ipv4"):
        node.call("CHECK", pod, runtimeConfig=PORTS, prevResult=result)


@pytest.mark.parametrize(
    ("keys", "error"),
    [
        ({"cniVersion": "0.2.0"}, "code 1: "),
        ({"mtu": "1400"}, "code 7: mtu"),
        ({"mtu": 1 << 32}, "code 7: mtu"),
        ({"ipMasq": True}, "code 7: ipMasq"),
        ({"prevResult": {}}, "code 7: .* first plugin"),
        ({"ipam": {"type": "host-local"}}, "code 7: ipam.type"),
        ({"ipam": {"pools": ["none"]}}, "code 7: .*none"),
        ({"mtu": 1 << 20}, "code 106: the kernel refuses the interface"),
        ({"mtu": 1000}, "code 106: the kernel refuses an address in the pod"),
        ({"ipam": {"routes": [{"dst": "::/0", "gw": "fd99::1"}]}}, "code 106: .* a route in the pod"),
        ({"ipam": {"routes": [{"dst": "::/0"}] * 2000}}, "code 106: .* in the pod: Message too"),
        ({"runtimeConfig": {"portMappings": [{"containerPort": 80}]}}, "failed: .*Invalid host port"),
    ],
)
def test_a_failed_add_leaves_nothing(node: Node, keys: dict[str, Any], error: str) -> None:
    """An ADD that fails at any step leaves nothing behind, even without a DEL."""
    with pytest.raises(PluginError, match=error):
        node.call("ADD", node.pod(), **keys)
    assert not node.remains()


def test_a_failure_on_the_host_leaves_nothing(node: Node) -> None:
    """An ADD that fails because the host has IPv6 disabled leaves nothing behind."""
    run(node.namespace, "echo 1 > /proc/sys/net/ipv6/conf/all/disable_ipv6")

    with pytest.raises(PluginError, match="an address on the host"):
        node.call("ADD", node.pod())
    assert not node.remains()


def test_rules_of_a_failed_portmap_are_removed(node: Node) -> None:
    """If `portmap` opens the port for IPv4 and then fails for IPv6, its rules are removed."""
    with pytest.raises(PluginError, match="portmap has failed"):
        node.call("ADD", node.pod(), runtimeConfig=PORTS, conditionsV6=["--no-such-option"])
    assert not node.remains()


def test_a_repeated_add_fails_and_changes_nothing(node: Node) -> None:
    """A repeated ADD fails, and the pod keeps its interface and its addresses."""
    pod = node.pod()
    result = node.call("ADD", pod)

    with pytest.raises(PluginError, match="already has an interface eth0"):
        node.call("ADD", pod)
    node.call("CHECK", pod, prevResult=result)


def test_the_host_is_never_taken_for_the_pod(node: Node) -> None:
    """
    ADD rejects the host's namespace and paths that are not namespaces.

    DEL succeeds for them, and leaves the host's interfaces alone.
    """
    run(node.namespace, "ip link add eth0 type bridge")
    (node.directory / "file").touch()
    for path in ("/proc/self/ns/net", node.directory / "file", node.directory / "missing"):
        pod = Attachment("lost", str(path))
        with pytest.raises(PluginError, match="code 8"):
            node.call("ADD", pod)
        node.call("DEL", pod)

    assert "eth0" in run(node.namespace, "ip link")
    assert not node.remains()


@pytest.mark.parametrize(
    ("in_pod", "on_host", "error"),
    [
        ("ip link del eth0", "", "the interface eth0"),
        ("ip link set eth0 address 02:00:00:00:00:01", "", "the interface eth0"),
        ("ip link set eth0 down", "", "the route to 10.32.0.1"),
        ("ip -6 address flush eth0 scope global", "", "the address fd00:32::"),
        ("ip route del default", "", "the route to 0.0.0.0/0"),
        ("", "ip -4 route flush table main", "the host lacks the route to 10.32.0."),
    ],
)
def test_check_finds_what_is_missing(node: Node, in_pod: str, on_host: str, error: str) -> None:
    """CHECK names the missing part of a pod's network, and DEL still removes the rest."""
    pod = node.pod()
    result = node.call("ADD", pod)
    run(pod.netns, in_pod)
    run(node.namespace, on_host)

    with pytest.raises(PluginError, match=f"code 105: .*{error}"):
        node.call("CHECK", pod, prevResult=result)
    node.call("DEL", pod, prevResult=result)
    assert not node.remains()


def test_del_without_the_namespace_deletes_the_hosts_end(node: Node) -> None:
    """Without the namespace, DEL deletes the host's veth only if its name and MAC match the result."""
    pod = node.pod()
    result = node.call("ADD", pod)
    pod = replace(pod, netns="")
    other = {"interfaces": [{**result["interfaces"][0], "mac": "02:00:00:00:00:01"}]}
    for previous in (None, 7, {"interfaces": [3, {"name": "veth" * 9}], "ips": [{}]}, other):
        node.call("DEL", pod, prevResult=previous)
    assert node.remains() == {"interface"}

    for _ in range(2):
        node.call("DEL", pod, prevResult=result)
    assert not node.remains()


def test_gc_releases_forgotten_pods(node: Node) -> None:
    """
    GC releases the addresses of unlisted pods.

    A new pod with such an address gets its route, even if the old namespace is still there.
    """
    kept, forgotten = node.pod(), node.pod(args="IP=10.32.0.251")
    results = [node.call("ADD", pod) for pod in (kept, forgotten)]
    node.call("GC", **{"cni.dev/valid-attachments": [{"containerID": kept.container_id, "ifname": "eth0"}]})

    node.call("CHECK", kept, prevResult=results[0])
    with pytest.raises(PluginError, match="code 104"):
        node.call("CHECK", forgotten, prevResult=results[1])
    new = node.pod(args=forgotten.args)
    node.call("CHECK", new, prevResult=node.call("ADD", new))


@pytest.mark.parametrize("nothing", [None, []], ids=["null", "empty"])
def test_gc_with_an_empty_list_spares_connected_pods(node: Node, nothing: list[str] | None) -> None:
    """
    GC with an empty list takes effect only when no pod is connected.

    CRI-O sends an empty list at each start if Multus calls the network.
    """
    lists = dict.fromkeys(("cni.dev/valid-attachments", "cni.dev/attachments"), nothing)
    pod = node.pod()
    result = node.call("ADD", pod)
    node.call("GC", **lists)
    node.call("CHECK", pod, prevResult=result)

    run(pod.netns, "ip link del eth0")
    node.call("GC", **lists)
    assert not node.remains()


def targets(node: Node) -> set[str]:
    """The addresses to which host ports lead."""
    rules = run(node.namespace, "iptables -t nat -S; ip6tables -t nat -S")
    return set(re.findall(r"--to-destination \[?([0-9a-f.:]+?)\]?:80$", rules, re.MULTILINE))


def vanish(node: Node, pod: Attachment, result: Mapping[str, Any]) -> None:
    """Ends a pod without a DEL."""
    node.lab.remove_pod(pod.netns)
    name = result["interfaces"][0]["name"]
    node.daemon.wait(lambda: name not in run(node.namespace, "ip -o link"), "without the interface")


@pytest.mark.parametrize("verb", ["ADD", "DEL", "GC"])
def test_the_next_call_closes_the_ports_of_a_vanished_pod(node: Node, verb: str) -> None:
    """
    The next call closes the host ports of a vanished pod.

    A live pod keeps its ports, even if its interface on the host was renamed.
    """
    live, gone = node.pod(), node.pod()
    kept, lost = (node.call("ADD", pod, runtimeConfig=PORTS) for pod in (live, gone))
    name = kept["interfaces"][0]["name"]
    run(node.namespace, f"ip link set {name} down; ip link set {name} name veth00000000")
    vanish(node, gone, lost)
    assert targets(node) == {*addresses_of(kept), *addresses_of(lost)}

    node.call(verb, None if verb == "GC" else node.pod())
    assert targets(node) == set(addresses_of(kept))


def test_the_next_pod_gets_the_port_of_a_vanished_one(node: Node) -> None:
    """A new pod gets a vanished pod's host port, even with the same container ID and while others start."""
    pod = node.pod()
    vanish(node, pod, node.call("ADD", pod, runtimeConfig=PORTS))
    pods = [replace(node.pod(), container_id=pod.container_id), node.pod(), node.pod()]
    with ThreadPoolExecutor() as threads:
        others = threads.map(partial(node.call, "ADD"), pods[1:])
        result = node.call("ADD", pods[0], runtimeConfig=PORTS)
        assert all(others)
    node.call("ADD", node.pod())

    assert targets(node) == set(addresses_of(result))
    run(node.namespace, "ip link set lo up; ip address add 192.0.2.1/32 dev lo")
    with (
        within(Path(pods[0].netns).name, lambda: socket.create_server(("", 80))),
        within(node.namespace, socket.socket) as client,
    ):
        client.settimeout(5)
        assert client.connect_ex(("192.0.2.1", 8080)) == 0


def test_gc_closes_the_ports_of_forgotten_pods(node: Node) -> None:
    """
    GC closes the ports of unlisted pods although their namespaces exist.

    Listed pods and the pods of other networks keep their ports.
    """
    listed = node.pod()
    kept = node.call("ADD", listed, runtimeConfig=PORTS)
    other = node.call("ADD", node.pod(), runtimeConfig=PORTS, name=f"other-{node.namespace}")
    node.call("ADD", node.pod(), runtimeConfig=PORTS)
    node.call("GC", **{"cni.dev/valid-attachments": [{"containerID": listed.container_id, "ifname": "eth0"}]})

    assert targets(node) == {*addresses_of(kept), *addresses_of(other)}


def test_no_old_port_leads_to_the_next_user_of_an_address(node: Node) -> None:
    """
    The host ports of an old, still connected pod are closed before another pod gets its address.

    While `portmap` is missing, only that new pod cannot start.
    """
    old, paths = node.pod(args="IP=10.32.0.252"), node.paths
    gone = node.pod()
    node.call("ADD", old, runtimeConfig=PORTS)
    vanish(node, gone, node.call("ADD", gone, runtimeConfig=PORTS))
    key = f"cni/{node.namespace}/{old.container_id}/eth0"
    assert forks.run("--socket", node.daemon.socket, "release", "--key", key).returncode == 0

    node.paths = paths[:1]
    node.call("ADD", node.pod())
    with pytest.raises(PluginError, match=f"code 106: host ports of the old container {old.container_id}"):
        node.call("ADD", node.pod(args=old.args))
    node.paths = paths
    node.call("ADD", node.pod(args=old.args))
    assert not targets(node)


def restore_host_ports(node: Node) -> None:
    """Reconciles the host ports, as a routes process that has just started."""
    log = PlainLog("json", Level.INFO, io.StringIO())
    ports = HostPorts(str(node.daemon.socket), log)
    within(node.namespace, partial(DepartedPods(log, lambda: None).clean_up, ports.reconcile))
    assert not log.standing()


@pytest.mark.skipif(not shutil.which("nft"), reason="nft is missing: apt-get install nftables")
@pytest.mark.parametrize("keys", [{}, {"snat": False, "conditionsV4": ["!", "-s", "192.0.2.0/24"]}])
def test_host_ports_return_after_a_firewall_reload(node: Node, keys: dict[str, Any]) -> None:
    """The restored rules equal those of `portmap`, apply to waiting UDP flows, and go with the pod."""
    udp = {"HostPort": 53, "ContainerPort": 5353, "Protocol": "udp", "HostIP": "10.32.0.1"}
    pod, keys = node.pod(), {**keys, "runtimeConfig": {"portMappings": [udp, *PORTS["portMappings"]]}}
    result = node.call("ADD", pod, **keys)
    listing = "iptables -t nat -S; ip6tables -t nat -S"
    before = run(node.namespace, listing)
    run(node.namespace, "ip link set lo up; nft flush ruleset; iptables -A INPUT -m state --state NEW")
    create = partial(socket.socket, type=socket.SOCK_DGRAM)

    with within(node.namespace, create) as client, within(Path(pod.netns).name, create) as server:
        server.bind(("", 5353))
        server.settimeout(PATIENCE_S)
        client.sendto(b"lost", ("10.32.0.1", 53))
        restore_host_ports(node)
        client.sendto(b"arrives", ("10.32.0.1", 53))
        assert server.recv(64) == b"arrives"

    assert run(node.namespace, listing) == before
    node.call("DEL", pod, prevResult=result, **keys)
    assert not node.remains()


def test_a_pod_can_go_if_portmap_cannot_work(node: Node, tmp_path: Path) -> None:
    """On a host without iptables, an old `portmap` fails every call. The pod must not block a drain."""
    (tmp_path / "portmap").write_text('#!/bin/sh\necho \'{"code": 999, "msg": "no iptables"}\'\nexit 1\n')
    (tmp_path / "portmap").chmod(0o755)
    node.paths, pod = (node.paths[0], tmp_path, *node.paths[1:]), node.pod()

    with pytest.raises(PluginError, match="no iptables"):
        node.call("ADD", pod, runtimeConfig=PORTS)
    node.call("DEL", pod, runtimeConfig=PORTS)
    assert not node.remains()


@pytest.mark.skipif(not shutil.which("nft"), reason="nft is missing: apt-get install nftables")
def test_ports_in_nftables_are_not_restored_in_iptables(node: Node) -> None:
    """The nftables backend of `portmap` marks a pod's rules with the container's ID as their comment."""
    pod = node.pod()
    node.call("ADD", pod, runtimeConfig=PORTS, ipam={"family": "4"})
    rule = f'add rule ip cni_hostport hostports counter comment "{pod.container_id}"'
    run(
        node.namespace,
        f"nft 'flush ruleset; add table ip cni_hostport; add chain ip cni_hostport hostports; {rule}'",
    )

    restore_host_ports(node)

    assert not targets(node)


def test_only_running_pods_get_their_host_ports_back(node: Node) -> None:
    """Nothing is restored during a CNI call for the pod, and restored rules go when the pod vanishes."""
    pod = node.pod()
    result = node.call("ADD", pod, runtimeConfig=PORTS, ipam={"family": "4"})
    run(node.namespace, "iptables -t nat -F")
    (note,) = node.daemon.socket.parent.glob(f"*/{node.namespace}:{pod.container_id}")
    with note.open() as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        restore_host_ports(node)
    assert not targets(node)
    restore_host_ports(node)
    assert targets(node)

    vanish(node, pod, result)
    restore_host_ports(node)
    assert "rule" not in node.remains()
    node.call("DEL", pod, runtimeConfig=PORTS)


def open_foreign_port(node: Node) -> None:
    """Opens `PORTS` for a container of another network, which has 10.32.0.251."""
    foreign: dict[str, Any] = {"name": "other", "cniVersion": "0.4.0", "runtimeConfig": PORTS}
    foreign["prevResult"] = {"cniVersion": "0.4.0", "ips": [{"version": "4", "address": "10.32.0.251/24"}]}
    portmap = DEBIAN_PLUGINS / "portmap"
    within(node.namespace, partial(call_plugin, portmap, "ADD", node.pod(), foreign, node.paths))


@pytest.mark.parametrize("kind", [NetworkKind.VETH, NetworkKind.ROUTED])
def test_saved_rules_of_deleted_pods_are_removed(node: Node, kind: NetworkKind) -> None:
    """A deleted pod's saved rules go, even if its address is in use again. Other networks keep theirs."""
    ports = {"portMappings": [{"hostPort": 8080, "containerPort": 80, "protocol": "udp"}]}
    runtime, old = node.runtime(kind), node.pod(capabilities=ports)
    reused = addresses_of(runtime.add(old))[0]
    rules = run(node.namespace, "iptables-save -t nat")
    rules6 = run(node.namespace, "ip6tables-save -t nat")
    runtime.delete(old)
    run(node.namespace, f"iptables-restore <<'END'\n{rules}END\nip6tables-restore <<'END'\n{rules6}END")
    open_foreign_port(node)
    runtime.add(node.pod(args=f"IP={reused}"))
    new = node.pod(capabilities=ports)
    addresses = addresses_of(runtime.add(new))
    run(node.namespace, "ip link set lo up")
    create = partial(socket.socket, type=socket.SOCK_DGRAM)

    with within(node.namespace, create) as client, within(Path(new.netns).name, create) as server:
        server.bind(("", 80))
        server.settimeout(PATIENCE_S)
        client.sendto(b"misdirected", ("10.32.0.1", 8080))
        restore_host_ports(node)
        client.sendto(b"arrives", ("10.32.0.1", 8080))
        assert server.recv(64) == b"arrives"
    assert targets(node) == {*addresses, "10.32.0.251"}


@pytest.mark.parametrize("kind", [NetworkKind.VETH, NetworkKind.ROUTED])
def test_a_restarted_container_loses_its_former_rules(node: Node, kind: NetworkKind) -> None:
    """If a container starts while its chain has saved rules, as after a reboot, only the new rules stay."""
    runtime, old = node.runtime(kind), node.pod(capabilities=PORTS, args="IP=10.32.0.230")
    runtime.add(old)
    rules = run(node.namespace, "iptables-save -t nat")
    runtime.delete(old)
    run(node.namespace, f"iptables-restore <<'END'\n{rules}END")
    new = replace(old, netns=node.lab.add_pod(), args="IP=10.32.0.231")
    addresses = addresses_of(runtime.add(new))
    restore_host_ports(node)

    assert targets(node) == set(addresses)
    assert "10.32.0.230" not in run(node.namespace, "iptables -t nat -S")
    runtime.delete(new)
    assert not node.remains()


@pytest.mark.parametrize("kind", [NetworkKind.VETH, NetworkKind.ROUTED])
def test_a_chain_that_hides_a_port_is_reported(node: Node, kind: NetworkKind) -> None:
    """Another network's chain stays, and is reported if it comes first. The advised command is the cure."""
    open_foreign_port(node)
    addresses = addresses_of(node.runtime(kind).add(node.pod(capabilities=PORTS)))
    log = PlainLog("json", Level.INFO, io.StringIO())
    reconcile = partial(within, node.namespace, HostPorts(str(node.daemon.socket), log).reconcile)
    reconcile()

    (problem,) = log.problems()
    assert problem.kind == "host-port-hidden"
    assert f"host port 8080/tcp does not reach the pod with {addresses[0]}" in problem.summary
    assert targets(node) == {*addresses, "10.32.0.251"}
    run(node.namespace, problem.detail.split("`")[1])
    assert targets(node) == set(addresses)
    open_foreign_port(node)
    reconcile()
    assert not log.standing()


def test_a_failed_sweep_is_retried(node: Node) -> None:
    """If the conntrack entries cannot be deleted after a change of the rules, the next round deletes them."""
    pod = node.pod()
    ports = {"portMappings": [{"hostPort": 8080, "containerPort": 80, "protocol": "udp"}]}
    node.call("ADD", pod, runtimeConfig=ports)
    run(node.namespace, "ip link set lo up; iptables -t nat -F; iptables -A INPUT -m state --state NEW")
    log = PlainLog("json", Level.INFO, io.StringIO())
    host_ports, departed = HostPorts(str(node.daemon.socket), log), DepartedPods(log, lambda: None)
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    create = partial(socket.socket, type=socket.SOCK_DGRAM)

    def reconcile_and_run_out_of_files() -> PortChanges:
        changes = host_ports.reconcile()
        resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))
        return changes

    with within(node.namespace, create) as client, within(Path(pod.netns).name, create) as server:
        server.bind(("", 80))
        server.settimeout(PATIENCE_S)
        client.sendto(b"lost", ("10.32.0.1", 8080))
        try:
            within(node.namespace, partial(departed.clean_up, reconcile_and_run_out_of_files))
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, limits)
        assert [report.event for report in log.standing()] == ["flows-not-reset"]
        within(node.namespace, partial(departed.clean_up, host_ports.reconcile))
        client.sendto(b"arrives", ("10.32.0.1", 8080))
        assert server.recv(64) == b"arrives"
    assert not log.standing()


def test_the_installed_network_is_known_by_name(daemon: Daemon) -> None:
    """The routes process recognizes the installed network's rules after a reboot, before any pod starts."""
    assert Example(daemon.cni_socket).document()["name"] == INSTALLED_NETWORK


def test_a_pod_without_an_allocation_keeps_its_host_ports(node: Node) -> None:
    """A connected pod of `ptp` keeps its rules, although neither a note nor the daemon knows of it."""
    runtime, pod = node.runtime(NetworkKind.ROUTED), node.pod(capabilities=PORTS)
    runtime.add(node.pod())
    addresses = addresses_of(runtime.add(pod))
    key = f"cni/{node.namespace}/{pod.container_id}/eth0"
    assert forks.run("--socket", node.daemon.socket, "release", "--key", key).returncode == 0
    restore_host_ports(node)

    assert targets(node) == set(addresses)


def test_without_the_daemon(node: Node) -> None:
    """
    Without the daemon, DEL disconnects the pod, and STATUS fails only after its grace period.

    The daemon releases the address later.
    """
    with start(node.lab, node.directory) as node.daemon:
        node.daemon.wait_ready()
        pod, ready = node.pod(), Path(f"{node.daemon.cni_socket}.ready")
        node.call("ADD", pod)
        node.call("STATUS")
        node.daemon.kill()

        node.call("DEL", pod)
        assert "veth" not in run(node.namespace, "ip link")
        node.call("STATUS")
        with pytest.raises(PluginError, match="code 50"):
            node.call("STATUS", statusGraceSeconds=None)
        os.utime(ready, (0, ready.stat().st_mtime - STATUS_GRACE_S - 1))
        with pytest.raises(PluginError, match="code 50"):
            node.call("STATUS")

        node.daemon.start()
        node.daemon.wait_ready()
        node.call("STATUS")
        assert not node.remains()


@pytest.mark.parametrize("kind", NetworkKind)
def test_check_needs_no_daemon(node: Node, kind: NetworkKind) -> None:
    """A working pod passes while the daemon is down or not ready, and a broken one fails."""
    main = node.document(kind)["plugins"][0]
    program = next(path / main["type"] for path in node.paths if (path / main["type"]).exists())
    config, pod = {**main, "name": node.namespace, "cniVersion": "0.4.0"}, node.pod()

    def call(verb: str) -> dict[str, Any]:
        return within(node.namespace, lambda: call_plugin(program, verb, pod, config, node.paths))

    config["prevResult"] = call("ADD")
    node.lab.add_host("a", "172.30.0.11/24")
    node.lab.add_host("b", "172.30.0.12/24")
    waiting = Daemon(plan_cluster("ab", node.lab, node.directory, ("pods=10.32.0.0/24",))[0])
    config["ipam"] = {**main["ipam"], "socket": str(waiting.cni_socket)}
    call("CHECK")
    with waiting:
        waiting.start()
        waiting.wait(lambda: not waiting.ask("GET", "/v1/status")["ready"], "that waits for b")
        call("CHECK")

    run(pod.netns, "ip address flush eth0")
    with pytest.raises(PluginError):
        call("CHECK")


def test_a_second_interface_gets_only_the_address_that_it_asks_for(node: Node) -> None:
    """A second interface gets only the requested address, while the first also gets the other family."""
    pod, ipam = node.pod(), {"pools": None, "family": None, "routes": None}
    first = node.call("ADD", pod, ipam=ipam, runtimeConfig={"ips": ["10.32.0.240"]})
    second = node.call("ADD", replace(pod, ifname="net1"), ipam=ipam, runtimeConfig={"ips": ["10.32.0.241"]})

    assert (len(addresses_of(first)), addresses_of(second)) == (2, ("10.32.0.241",))


@contextmanager
def unrouted_lan(node: Node) -> Iterator[None]:
    """Creates the pool `lan`. Meanwhile, the state of the routes has only the pool of the pods."""
    created = forks.run("--socket", node.daemon.socket, "pool", "create", "lan", "--range=192.0.2.0/24")
    routes = StateFile(str(node.daemon.socket))
    assert (created.returncode, routes.lock()) == (0, True)
    with closing(routes):
        routes.publish(State(ready=True, detail="", prefixes=("10.32.0.0/24", "fd00:32::/112")))
        yield


def test_a_pool_without_routes_is_passed_over(node: Node) -> None:
    """Pods skip an unrouted pool that comes first, but a pod that specifies that pool does not start."""
    with start(node.lab, node.directory) as node.daemon:
        node.daemon.wait_ready()
        with unrouted_lan(node):
            result = node.call("ADD", node.pod(), ipam={"pools": None, "family": None})
            with pytest.raises(PluginError, match=r"does not route pool lan.*specify a routed pool"):
                node.call("ADD", node.pod(), ipam={"pools": ["lan"]})

    assert [address[:5] for address in addresses_of(result)] == ["10.32", "fd00:"]


def test_a_pool_without_routes_is_passed_over_after_a_reboot(node: Node) -> None:
    """
    After a reboot, pods skip an unrouted pool without needing an earlier pod or `weaveipam routes`.

    A pod that specifies the pool starts meanwhile.
    """
    with start(node.lab, node.directory) as node.daemon:
        node.daemon.wait_ready()
        with unrouted_lan(node):
            node.daemon.wait(lambda: any(node.directory.rglob(lastroutes.NAME)), "that has stored the routes")
        node.daemon.kill()
        Path(node.daemon.socket).with_name(state.NAME).unlink()
        node.daemon.start()
        node.daemon.wait_ready()
        ordinary = node.call("ADD", node.pod(), ipam={"pools": None, "family": None})
        named = node.call("ADD", node.pod(), ipam={"pools": ["lan"]})

    assert [address[:5] for address in addresses_of(ordinary)] == ["10.32", "fd00:"]
    assert addresses_of(named)[0].startswith("192.0.2.")
