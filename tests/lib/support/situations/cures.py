"""Outages that end when the operator does what `check` says. Each row first shows that there is an outage."""

from __future__ import annotations

import errno
import re
import shutil
import socket
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from itertools import permutations
from typing import Any, TypeAlias

import pytest

from simulations.testbeds.hosts.announcing_cluster import AnnouncingCluster
from simulations.testbeds.hosts.pinger import ping_once
from simulations.testbeds.hosts.place import GOSSIP_PORT, within
from simulations.testbeds.hosts.routed_cluster import RoutedCluster
from support import conntrack
from support.situations.announcing import DMZ, SITE, both, only, service
from support.situations.base import (
    ORDINARY,
    Nodes,
    Situation,
    check,
    commands,
    eventually,
    namespace_of,
    pods_reach_each_other,
    routed_site,
    run,
    sysctl,
)
from support.situations.checks import NETWORK, NO_VPN, VPN, Change, iptables, nftables, on_the_way, restarted
from weaveipam.routing.check.allow_rules import NODES

Outage: TypeAlias = Callable[[Any], AbstractContextManager[None]]
"""Shows on entry that something fails, and on exit that it works."""

ROUGH = routed_site()
"""For rows in which members seem dead, or that leave tables of iptables-legacy behind."""
_ADDRESSES = {"a": "172.30.0.1", "b": "172.30.0.2", "c": "172.30.1.1"}
_CONNECTIONS_MAX = 1 << 20


def details(cluster: Nodes, host: str, kind: str) -> list[str]:
    """Waits until `check` on a host has findings of a kind, and returns their texts."""
    found: list[str] = []

    def trouble() -> str | None:
        problems = check(cluster, (), host)
        found.extend(problem["detail"] for problem in problems if problem["kind"] == kind)
        return None if found else f"expected {kind} on {host}, but check says {problems}"

    eventually(cluster, trouble)
    return found


def follow(cluster: Nodes, host: str, detail: str) -> None:
    """Runs the commands at the end of a finding. They must not change the host in any other way."""
    advice = detail.rpartition(": ")[2].replace(NODES, "172.30.0.0/23")
    before = settings_of(cluster, host)
    run(cluster, host, *advice.split("; "))
    changed = {line.partition(" = ")[0] for line in before ^ settings_of(cluster, host)}
    assert not {it for it in changed if it not in advice}, advice


def settings_of(cluster: Nodes, host: str) -> set[str]:
    """The sysctls of a host and its uplinks, its addresses, and its default routes."""
    sysctls = run(cluster, host, r"sysctl -a -r '^net\.ipv[46]\.(ip_forward$|conf\.(all|default|eth.)\.)'")
    others = run(cluster, host, "ip -brief -4 address show dev eth0", "ip route show default")
    return {*sysctls.splitlines(), *others.splitlines()}


def cured(outage: Outage, host: str, kind: str) -> Callable[[Nodes], None]:
    """Expects that an outage ends after the commands at the end of a host's findings."""
    assert kind != "conntrack-full", "its command changes the whole machine"

    def works(cluster: Nodes) -> None:
        with outage(cluster):
            for detail in details(cluster, host, kind):
                follow(cluster, host, detail)

    return works


def responds(namespace: str, address: str, port: int, source: str = "") -> bool:
    """Whether a connection is accepted or refused, rather than dropped."""

    def connect() -> bool:
        with socket.socket() as connection:
            connection.bind((source, 0))
            connection.settimeout(0.3)
            return connection.connect_ex((address, port)) in {0, errno.ECONNREFUSED}

    return within(namespace, connect)


@contextmanager
def pods_cut_off(cluster: RoutedCluster, far: str = "c") -> Iterator[None]:
    """A pod on `b` does not reach one on another host."""
    pods = cluster.add_pod("b"), cluster.add_pod(far)
    ping = partial(ping_once, pods[0].attachment.netns, pods[1].addresses[0])
    eventually(cluster, lambda: ping() and "there is no outage")
    yield
    for pod in pods:
        cluster.remove_pod(pod)
    pods_reach_each_other(cluster)


@contextmanager
def seems_dead(cluster: RoutedCluster) -> Iterator[None]:
    """Expects that `a` considers `b` dead and advises a harmless test, and that all daemons connect later."""

    def trouble() -> object:
        advice = details(cluster, "a", "owner-away")[0]
        return (
            not re.search(r"Run weaveipam check on b\..*port 6783.*same address.*Only if", advice) and advice
        )

    def refuses(address: str) -> int:
        with socket.socket() as connection:
            connection.settimeout(1)
            return connection.connect_ex((address, GOSSIP_PORT))

    eventually(cluster, trouble)
    yield
    for near, far in permutations(_ADDRESSES, 2):
        eventually(cluster, partial(within, cluster.namespace(near), partial(refuses, _ADDRESSES[far])))


@contextmanager
def routed_client_fails(cluster: AnnouncingCluster) -> Iterator[None]:
    """Expects that a client behind the default route is not served. A neighbour is, without a finding."""
    only("node-2", DMZ)(cluster)
    eventually(cluster, lambda: check(cluster))
    far = "198.19.0.1"
    own = [f"ip address add {far} dev lo", f"ip route add {DMZ} dev eth1 src {far}"]
    with both(
        commands("client", own, [f"ip route del {DMZ}", f"ip address del {far}/32 dev lo"]),
        commands("router", [f"ip route add {far} via 172.30.0.100"], [f"ip route del {far}"]),
        sysctl("router", "net.ipv4.conf.segment0.rp_filter", "0"),
        sysctl("router", "net.ipv4.conf.all.rp_filter", "0"),
        sysctl("client", "net.ipv4.conf.all.rp_filter", "2"),
        sysctl("client", "net.ipv4.conf.all.arp_announce", "2"),  # as a router asks
    )(cluster):
        assert cluster.reach(DMZ) is None
        yield
        only("node-2", DMZ)(cluster)


def policy_drops(program: str, chain: str) -> Change:
    """A chain on `b` that has no rules drops everything."""

    def change(cluster: RoutedCluster) -> AbstractContextManager[None]:
        if shutil.which(program) is None:
            pytest.skip(f"not installed: {program}")
        undo = [f"{program} -P {chain} ACCEPT", f"{program} -F {chain}"]
        return commands("b", [f"{program} -P {chain} DROP"], undo)(cluster)

    return change


def table_drops(hook: str) -> Change:
    """A table of nftables on `b` drops everything."""
    chain = f"chain passing {{ type filter hook {hook} priority 0; policy drop; }}"
    return nftables("b", "inet own", f"table inet own {{ {chain}; }}")


def _both_ports_open(cluster: RoutedCluster) -> None:
    cured(seems_dead, "b", "firewall-drops-gossip")(cluster)
    pods = cluster.add_pod("b"), cluster.add_pod("c")

    @contextmanager
    def outage(_: RoutedCluster) -> Iterator[None]:
        """Tests only the pods, because the host itself stays firewalled."""
        ping = partial(ping_once, pods[0].attachment.netns, pods[1].addresses[0])
        assert not ping()
        yield
        eventually(cluster, lambda: not ping())

    cured(outage, "b", "firewall-drops-tunnel")(cluster)
    for problem in check(cluster, (), "b"):
        if problem["kind"] == "firewall-drops-pods":  # a stateless input chain drops the pods' replies
            follow(cluster, "b", problem["detail"])
            assert ping_once(cluster.namespace("b"), pods[0].addresses[0])
    with commands("router", ["ip address add 198.18.0.1 dev lo"], ["ip address del 198.18.0.1/32 dev lo"])(
        cluster
    ):
        assert not responds(cluster.lab.switch, _ADDRESSES["b"], GOSSIP_PORT, "198.18.0.1"), "a stranger"
    assert not responds(cluster.namespace("a"), _ADDRESSES["b"], 22), "another port"
    for pod in pods:
        cluster.remove_pod(pod)


def _port_opens_on_the_way(cluster: RoutedCluster) -> None:
    """No host sees this firewall, so `check` lists the causes."""
    with ExitStack() as closed:
        closed.enter_context(on_the_way(f"ip saddr {_ADDRESSES['b']} drop")(cluster))
        with seems_dead(cluster):
            closed.close()


def _duplicate_is_found(cluster: RoutedCluster) -> None:
    """`a` has the address of `b` too, and the router has learned it. Each of them names the other."""
    hardware = run(cluster, "a", "ip -brief link show eth0").split()[2]
    run(cluster, "a", f"ip address add {_ADDRESSES['b']}/24 dev eth0")
    run(cluster, "router", f"ip neighbour replace {_ADDRESSES['b']} dev segment0 lladdr {hardware}")
    with seems_dead(cluster):
        for host, other in permutations("ab"):
            (detail,) = details(cluster, host, "node-address-duplicate")
            (named,) = re.findall(r"(?:\w\w:){5}\w\w", detail)
            assert named in run(cluster, other, detail.rpartition(": ")[2])
        run(cluster, "a", f"ip address del {_ADDRESSES['b']}/24 dev eth0")
        run(cluster, "router", f"ip neighbour del {_ADDRESSES['b']} dev segment0")


@contextmanager
def _second_device(cluster: RoutedCluster) -> Iterator[None]:
    peer = f"peer name eth1 netns {namespace_of(cluster, 'b')}"
    run(cluster, "router", f"ip link add second up master segment0 type veth {peer}")
    run(cluster, "b", "ip link set eth1 up")
    eventually(cluster, lambda: "forwarding" not in run(cluster, "router", "bridge link show dev second"))
    yield
    run(cluster, "router", "ip link del second")


def _conntrack_gets_room(cluster: RoutedCluster) -> None:
    """The advised command would change the whole machine. So this row makes room by deleting entries."""
    limit, host = int(conntrack.LIMIT.read_text()), cluster.namespace("b")
    if not 0 < limit <= _CONNECTIONS_MAX:
        pytest.skip(f"the conntrack table is too large to fill: {limit}")
    within(host, conntrack.fill)
    with pods_cut_off(cluster):
        (detail,) = details(cluster, "b", "conntrack-full")
        name, value = detail.rpartition(": sysctl -w ")[2].split("=")
        assert int(value) == 2 * int(run(cluster, "b", f"sysctl -n {name}"))
        problems = check(cluster, NETWORK, "b")
        assert "conntrack-full" in {problem["kind"] for problem in problems}
        assert all("conntrack" in lost["detail"] for lost in problems if lost["kind"] == "packets-lost")
        within(host, conntrack.make_room)


def _advised_mtu_passes(cluster: RoutedCluster) -> None:
    with on_the_way("udp dport 6785 ip length > 1400 drop")(cluster), ExitStack() as stack:
        eventually(cluster, lambda: not check(cluster, NETWORK))
        (mtu,) = re.findall(r"mtu = (\d+)", details(cluster, "b", "large-packets-lost")[0])
        for host in cluster.daemons:
            stack.enter_context(restarted(host, "--mtu", mtu)(cluster))
        eventually(cluster, lambda: check(cluster, NETWORK))


_REJECT = """*filter
-D FORWARD -j WEAVEIPAM-FORWARD
-A FORWARD -j REJECT
-A FORWARD -j WEAVEIPAM-FORWARD
COMMIT
"""
_NO_EARLY_VPN = [line.replace("5270", "50") for line in NO_VPN]
_PODS_PASS = cured(pods_cut_off, "b", "firewall-drops-pods")

ROWS = (
    Situation(
        "forwarding-off-on-the-uplink",
        ORDINARY,
        sysctl("b", "net.ipv4.conf.eth0.forwarding", "0"),
        cured(partial(pods_cut_off, far="a"), "b", "forwarding-off"),
    ),
    Situation("forward-ends-with-reject", ORDINARY, iptables("b", _REJECT), _PODS_PASS),
    Situation("own-table-drops", ORDINARY, table_drops("forward"), _PODS_PASS),
    Situation(
        "vpn-table-covers-the-pool",
        ORDINARY,
        commands("b", [it.replace("5270", "50") for it in VPN], (*_NO_EARLY_VPN, "ip rule del priority 1")),
        cured(pods_cut_off, "b", "route-overridden"),
    ),
    Situation("advised-mtu", ORDINARY, works=_advised_mtu_passes, nightly=True),
    Situation("ports-closed-by-iptables", ROUGH, policy_drops("iptables", "INPUT"), _both_ports_open),
    Situation("ports-closed-by-nftables", ROUGH, table_drops("input"), _both_ports_open),
    Situation("ports-closed-by-output-table", ROUGH, table_drops("output"), _both_ports_open, nightly=True),
    Situation(
        "ports-closed-by-legacy-output",
        ROUGH,
        policy_drops("iptables-legacy", "OUTPUT"),
        _both_ports_open,
        nightly=True,
    ),
    Situation("ports-closed-on-the-way", ROUGH, works=_port_opens_on_the_way, nightly=True),
    Situation("legacy-policy-beside-nftables", ROUGH, policy_drops("iptables-legacy", "FORWARD"), _PODS_PASS),
    Situation("two-nodes-have-one-address", ROUGH, works=_duplicate_is_found),
    Situation("two-devices-on-one-segment", ROUGH, _second_device, pods_reach_each_other),
    Situation("conntrack-full", ROUGH, works=_conntrack_gets_room, flags=NETWORK),
    Situation(
        "routed-client-on-a-second-interface",
        SITE,
        both(
            sysctl("node-2", "net.ipv4.conf.all.rp_filter", "1"),
            sysctl("node-2", "net.ipv4.conf.eth1.rp_filter", "0"),
            service(DMZ, endpoints=["node-2"]),
        ),
        cured(routed_client_fails, "node-2", "reverse-path-strict"),
    ),
)
