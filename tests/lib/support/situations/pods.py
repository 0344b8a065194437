"""Networks on which pods must reach each other."""

from __future__ import annotations

import json
import socket
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path

from simulations.testbeds.hosts.announcing_cluster import AnnouncingCluster
from simulations.testbeds.hosts.pinger import ping_once
from simulations.testbeds.hosts.place import GOSSIP_PORT, Place, within
from simulations.testbeds.hosts.routed_cluster import RoutedCluster
from simulations.testbeds.hosts.segments import set_sysctl
from support.advertisements import advertise, advertised
from support.patience import PATIENCE_S
from support.situations.announcing import SITE as WITH_API_SERVER
from support.situations.base import (
    DUAL,
    ONE_SEGMENT,
    ORDINARY,
    Finding,
    Site,
    Situation,
    eventually,
    pods_reach_each_other,
    routed_site,
    run,
)
from support.vpn import vpn
from weaveipam.kube.client import NODES

APART = {"a": (0, 1), "c": (1, 1)}
"""Two hosts with a router between them."""
CLUSTER_IPS = {4: "10.96.0.10", 6: "fd00:96::10"}


def use_addresses(cluster: RoutedCluster, addresses: dict[str, str]) -> None:
    """Makes the daemons, which do not run yet, use other addresses of their hosts."""
    endpoints = {
        name: f"[{host}]:{GOSSIP_PORT}" if ":" in host else f"{host}:{GOSSIP_PORT}"
        for name, host in addresses.items()
    }
    for name, daemon in cluster.daemons.items():
        place = Place(endpoints[name], endpoints[name], cluster.namespace(name))
        join = tuple(endpoint for other, endpoint in endpoints.items() if other != name)
        daemon.plan = replace(daemon.plan, place=place, join=join)


def have_mtu(expected_bytes: int) -> Callable[[RoutedCluster], None]:
    """Expects this MTU of the tunnel, which is also that of pods, and that packets of this size arrive."""

    def works(cluster: RoutedCluster) -> None:
        for host in cluster.daemons:
            (link,) = json.loads(run(cluster, host, "ip -json link show weaveipam0"))
            assert link["mtu"] == expected_bytes, host
        pods_reach_each_other(cluster, expected_bytes - 28)

    return works


def disable_ipv6(cluster: RoutedCluster) -> None:
    """Disables IPv6 for all devices on one host, and for new devices on the other."""
    set_sysctl(cluster.namespace("a"), "net.ipv6.conf.all.disable_ipv6", "1")
    set_sysctl(cluster.namespace("c"), "net.ipv6.conf.default.disable_ipv6", "1")


def narrow_ipv6_links(cluster: RoutedCluster) -> None:
    """Makes the nodes use IPv6 on links with its minimum MTU, as on some VPNs. The tunnel's MTU is lower."""
    for host in cluster.daemons:
        run(cluster, host, "ip link set eth0 mtu 1280")
    use_addresses(cluster, {"a": "fd30::1", "c": "fd30:1::1"})


def ipv4_works(cluster: RoutedCluster) -> None:
    """The hosts reach each other's IPv4 address in the tunnel."""

    def trouble() -> str | None:
        (link,) = json.loads(run(cluster, "c", "ip -4 -json address show weaveipam0")) or [{}]
        found = [entry["local"] for entry in link.get("addr_info", ())]
        return None if found and ping_once(cluster.namespace("a"), found[0]) else f"a does not reach {found}"

    eventually(cluster, trouble)


def use_loopback(cluster: RoutedCluster) -> None:
    """
    Makes the nodes use loopback addresses, as with BGP to each host.

    One has a link with a small MTU, and the other a route with a small MTU.
    """
    for host, address, via in (("a", "192.0.2.1", "172.30.0.1"), ("c", "192.0.2.3", "172.30.1.1")):
        run(cluster, host, f"ip address add {address}/32 dev lo")
        run(cluster, "router", f"ip route add {address} via {via}")
    run(cluster, "a", "ip link set eth0 mtu 1400")
    run(cluster, "c", "ip route add 192.0.2.0/24 via 172.30.1.254 mtu 1400")
    use_addresses(cluster, {"a": "192.0.2.1", "c": "192.0.2.3"})


@contextmanager
def on_vpn(directory: Path, program: Path) -> Iterator[RoutedCluster]:
    """Two hosts in one network of a VPN that only carries their own addresses."""
    addresses = {"a": "100.64.0.1", "b": "100.64.0.2"}
    with ExitStack() as stack:

        def prepare(cluster: RoutedCluster) -> None:
            stack.enter_context(vpn({cluster.namespace(name): host for name, host in addresses.items()}))
            use_addresses(cluster, addresses)

        with routed_site(ONE_SEGMENT, prepare=prepare).build(directory, program) as cluster:
            yield cluster


def check_sources(cluster: RoutedCluster) -> None:
    """The router drops packets from unknown addresses, as clouds do. The hosts' own filters are strict."""
    for rules in ("iptables -A FORWARD ! -s 172.30.0.0/16", "ip6tables -A FORWARD ! -s fd30::/16"):
        run(cluster, "router", f"{rules} -j DROP")


def use_second_interface(cluster: RoutedCluster) -> None:
    """The nodes use a link of their own, and their default routes lead elsewhere."""
    run(cluster, "a", f"ip link add eth1 type veth peer eth1 netns {cluster.namespace('c')}")
    addresses = {"a": "192.0.2.1", "c": "192.0.2.3"}
    for host, address in addresses.items():
        run(cluster, host, f"ip address add {address}/24 dev eth1", "ip link set eth1 up")
    use_addresses(cluster, addresses)


def cluster_ip_answers(cluster: RoutedCluster) -> None:
    """Host `a` and its pod call a Service with a pod on `c`, which sees the pod's own address."""
    near, far = cluster.add_pod("a"), cluster.add_pod("c")
    listen = partial(socket.create_server, ("::", 80), family=socket.AF_INET6, dualstack_ipv6=True)
    with within(far.attachment.netns, listen) as listener:

        def seen_as(namespace: str, service: str) -> str | None:
            try:
                within(namespace, lambda: socket.create_connection((service, 80), 2)).close()
            except OSError:
                return None
            connection, peer = listener.accept()
            connection.close()
            return str(peer[0]).removeprefix("::ffff:")

        def call(source: str, target: str) -> None:
            program, service = (
                ("ip6tables", CLUSTER_IPS[6]) if ":" in target else ("iptables", CLUSTER_IPS[4])
            )
            for chain in ("OUTPUT", "PREROUTING"):  # as kube-proxy without clusterCIDR
                run(cluster, "a", f"{program} -t nat -A {chain} -d {service} -j DNAT --to {target}")
            eventually(cluster, lambda: not seen_as(cluster.namespace("a"), service) and "a gets no answer")
            eventually(
                cluster, lambda: seen_as(near.attachment.netns, service) != source and "not as the pod"
            )

        for source, target in zip(near.addresses, far.addresses, strict=True):
            call(source, target)


def leave_address_open(cluster: RoutedCluster) -> None:
    """The daemon of `c` chooses its address itself."""
    daemon = cluster.daemons["c"]
    place = daemon.plan.place._replace(bind=f"0.0.0.0:{GOSSIP_PORT}", advertise="")
    daemon.plan = replace(daemon.plan, place=place)


@contextmanager
def lease_ends(cluster: RoutedCluster) -> Iterator[None]:
    """Host `c` has a pod, and for a while no address of its own. Its default route stays."""
    cluster.add_pod("c")
    daemon = cluster.daemons["c"]
    ipv4_works(cluster)
    run(cluster, "c", "ip address del 172.30.1.1/24 dev eth0", "ip route replace default dev eth0")
    daemon.wait(lambda: '"no-address"' in daemon.log.read_text(), "without an address", PATIENCE_S)
    run(cluster, "c", "ip address add 172.30.1.1/24 dev eth0", "ip route replace default via 172.30.1.254")
    assert "endpoint-changed" not in daemon.log.read_text()
    yield


def pod_comes_first(cluster: RoutedCluster) -> None:
    """As after a boot: a pod starts before the routes process, on a host with an advertised default route."""
    host = cluster.namespace("a")
    set_sysctl(host, "net.ipv6.conf.all.forwarding", "0")
    run(cluster, "a", "ip -6 route del default")
    advertise(cluster.lab.switch, "segment0", host)
    cluster.cluster.start()
    cluster.add_pod("a")
    cluster.routes["a"].start()
    cluster.wait_ready("a")


def link_comes_last(cluster: RoutedCluster) -> None:
    """As after a power cut: a pod starts before the link is up. The routes process only follows later."""
    host = cluster.namespace("a")
    set_sysctl(host, "net.ipv6.conf.all.forwarding", "0")
    cluster.cluster.start()
    run(cluster, "a", "ip link set eth0 down")
    cluster.add_pod("a")
    run(cluster, "a", "ip link set eth0 up", "ip address add fd30::1/64 dev eth0 nodad")
    advertise(cluster.lab.switch, "segment0", host)
    cluster.routes["a"].start()
    cluster.wait_ready("a")


def default_route_works(cluster: RoutedCluster) -> None:
    """The host reaches an address behind its router."""
    run(cluster, "router", "ip address add 2001:db8::1/128 dev segment0 nodad")
    assert advertised(cluster.namespace("a"))
    eventually(cluster, lambda: not ping_once(cluster.namespace("a"), "2001:db8::1"))


@contextmanager
def kubelet_takes_gateway(cluster: AnnouncingCluster) -> Iterator[None]:
    """Reports the pods' gateway as a Node's address, as Talos can, because it picks the host's lowest one."""

    def report(addresses: object) -> None:
        change = {"status": {"addresses": addresses}}
        cluster.administer(lambda client: client.patch(NODES, "node-2", change, part="status"))

    report([{"type": "InternalIP", "address": "10.32.0.1"}, {"type": "Hostname", "address": "node-2"}])
    yield
    report(None)


ROWS = (
    Situation(
        "kubelet-takes-gateway",
        WITH_API_SERVER,
        kubelet_takes_gateway,
        finding=Finding("node-address-in-pool", ["10.32.0.1", "--node-ip 172.30.0.2"], ["node-2"]),
    ),
    Situation("healthy", ORDINARY, works=pods_reach_each_other),
    Situation("ipv6-disabled", routed_site(APART, prepare=disable_ipv6), works=pods_reach_each_other),
    Situation(
        "ipv6-disabled-with-ipv6-pool",
        routed_site(APART, DUAL, prepare=disable_ipv6),
        works=ipv4_works,
        finding=Finding("pool-not-routed", ["IPv6", "net.ipv6.conf.all.disable_ipv6=0"], ["a", "c"]),
    ),
    Situation(
        "ipv6-nodes-with-small-mtu", routed_site(APART, prepare=narrow_ipv6_links), works=have_mtu(1210)
    ),
    Situation(
        "node-calls-cluster-ip", routed_site(APART, DUAL, prepare=check_sources), works=cluster_ip_answers
    ),
    Situation(
        "node-calls-cluster-ip-on-second-interface",
        routed_site(APART, prepare=use_second_interface),
        works=cluster_ip_answers,
    ),
    Situation("vpn", Site(on_vpn), works=have_mtu(1370)),
    Situation("address-on-loopback", routed_site(APART, prepare=use_loopback), works=have_mtu(1350)),
    Situation(
        "uplink-without-address",
        routed_site(APART, prepare=leave_address_open),
        lease_ends,
        pods_reach_each_other,
    ),
    Situation(
        "advertised-default-route",
        routed_site({"a": (0, 1)}, DUAL, start=pod_comes_first),
        works=default_route_works,
    ),
    Situation(
        "link-comes-last", routed_site({"a": (0, 1)}, DUAL, start=link_comes_last), works=default_route_works
    ),
)
