"""Hosts and networks on which `check` must name the cause, and some that look alike and are healthy."""

from __future__ import annotations

import fcntl
import socket
import struct
from array import array
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import replace
from pathlib import Path

from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.routed_cluster import RoutedCluster, RoutesProcess
from support.situations.base import (
    DUAL,
    ONE_SEGMENT,
    ORDINARY,
    Finding,
    Site,
    Situation,
    check,
    commands,
    eventually,
    pods_reach_each_other,
    routed_site,
    run,
    sysctl,
)
from support.situations.firewalls import FIREWALLD, KUBE_PROXY_AND_DOCKER, UFW
from weaveipam.client.sync_transport import Transport

Change = Callable[[RoutedCluster], AbstractContextManager[None]]

POOL = "10.32.0.0/24"
NETWORK = ("--network",)


@contextmanager
def _direct(directory: Path, program: Path) -> Iterator[RoutedCluster]:
    with RoutedCluster(directory, program, ONE_SEGMENT, DUAL, ("--mode", "direct"), family=6) as cluster:
        cluster.cluster.start()
        for routes in cluster.routes.values():
            routes.start(["setpriv", "--bounding-set=-all,+net_admin,+net_raw", "--no-new-privs"])
        for name in cluster.routes:
            cluster.wait_ready(name)
        yield cluster


DIRECT = Site(_direct)
"""Both families without a tunnel, so the nodes have no addresses of the pool. Capabilities as deployed."""


def _file(cluster: RoutedCluster, host: str, name: str, text: str) -> Path:
    path = cluster.daemons[host].plan.directory / name
    path.parent.mkdir(exist_ok=True)
    path.write_text(text)
    return path


_NAT = """table ip translation {
    chain inward {
        type nat hook prerouting priority dstnat
        ip daddr 172.30.9.1 meta l4proto { tcp, udp } th dport { 6783, 6785 } dnat to 172.30.1.1
    }
    chain outward { type nat hook postrouting priority srcnat; ip saddr 172.30.1.1 snat to 172.30.9.1; }
    chain direct { type filter hook prerouting priority raw; iifname segment0 ip daddr 172.30.1.1 drop; }
}
"""
_OWN_ADDRESS = "--node-address 172.30.1.1"


def _complete_checksums() -> None:
    """
    Does `ethtool -K eth0 tx off`, so that packets leave with their checksums, as they do on a wire.

    A veth passes the inner checksum of a tunnelled packet on unfinished, and NAT then corrupts the outer one.
    """
    siocethtool, set_tx_checksum = 0x8946, 0x17
    command = array("I", [set_tx_checksum, 0])
    with socket.socket() as handle:
        fcntl.ioctl(handle, siocethtool, struct.pack("16sP16x", b"eth0", command.buffer_info()[0]))


def _hide(cluster: RoutedCluster) -> None:
    for host in cluster.daemons:
        within(cluster.namespace(host), _complete_checksums)
    run(cluster, "router", f"nft -f {_file(cluster, 'a', 'nat', _NAT)}")
    daemon = cluster.daemons["c"]
    daemon.plan = replace(daemon.plan, place=daemon.plan.place._replace(advertise="172.30.9.1:6783"))
    cluster.routes["c"] = RoutesProcess(daemon, ["--pool", "pods", *_OWN_ADDRESS.split()])


BEHIND_NAT = routed_site({"a": (0, 1), "c": (1, 1)}, prepare=_hide)
"""Others reach `c` only at two forwarded ports of another address. It runs as the finding advises."""


def iptables(host: str, rules: str) -> Change:
    """Adds rules to the table `filter`."""

    @contextmanager
    def change(cluster: RoutedCluster) -> Iterator[None]:
        before = _file(cluster, host, "before", run(cluster, host, "iptables-save -t filter"))
        run(cluster, host, f"iptables-restore --noflush {_file(cluster, host, 'rules', rules)}")
        yield
        run(cluster, host, f"iptables-restore {before}")

    return change


def nftables(host: str, table: str, rules: str) -> Change:
    """Adds an nftables table, such as `inet firewalld`. The rules file is in the first host's directory."""

    @contextmanager
    def change(cluster: RoutedCluster) -> Iterator[None]:
        run(cluster, host, f"nft -f {_file(cluster, 'a', 'table', rules)}")
        yield
        run(cluster, host, f"nft delete table {table}")

    return change


def on_the_way(rule: str) -> Change:
    """Adds a rule for all packets that leave a host, in a place that `check` on the hosts does not see."""
    chain = f"chain way {{ type filter hook prerouting priority 0; {rule}; }}"
    return nftables("router", "bridge way", f"table bridge way {{ {chain}; }}")


def restarted(host: str, *arguments: str) -> Change:
    """Runs the routes process of a host with other arguments."""

    @contextmanager
    def change(cluster: RoutedCluster) -> Iterator[None]:
        usual = cluster.routes[host]
        usual.close()
        cluster.routes[host] = RoutesProcess(cluster.daemons[host], ["--pool", "pods", *arguments])
        cluster.routes[host].start()
        cluster.wait_ready(host)
        yield
        cluster.routes[host].close()
        cluster.routes[host] = usual
        usual.start()
        cluster.wait_ready(host)

    return change


@contextmanager
def routes_killed(cluster: RoutedCluster) -> Iterator[None]:
    """The routes process of `b` does not run."""
    cluster.routes["b"].kill()
    yield
    cluster.routes["b"].start()
    cluster.wait_ready("b")


@contextmanager
def another_plugin(cluster: RoutedCluster) -> Iterator[None]:
    """Puts another CNI plugin's configuration first in the directory, as MicroK8s does."""
    first = _file(cluster, "b", "net.d/10-calico.conflist", '{"plugins": [{"type": "calico"}]}')
    with restarted("b", "--install-cni", "--conf-dir", str(first.parent))(cluster):
        yield


def repaired_by_a_check(cluster: RoutedCluster) -> None:
    """Expects that the routes process repairs what it can before it responds to a check."""
    assert [] == check(cluster)
    pods_reach_each_other(cluster)


def all_probes_pass(cluster: RoutedCluster) -> None:
    """Each node reaches each other one in each family, with small and large packets."""

    def trouble() -> object:
        members = cluster.daemons["a"].ask("POST", "/v1/cluster/probe")["members"]
        passed = {
            (member["name"], probe["to"], probe["family"])
            for member in members
            for probe in member["probes"]
            if probe["small_ms"] and probe["full_ms"] and probe["size"] > 1400
        }
        families = {probe["family"] for member in members for probe in member["probes"]}
        count = len(cluster.daemons)
        return None if families and len(passed) == count * (count - 1) * len(families) else members

    eventually(cluster, trouble)


def finding_outlasts_the_daemon(cluster: RoutedCluster) -> None:
    """Expects that a finding is in the metrics again after the daemon restarts, without a new check."""
    daemon = cluster.daemons["a"]
    daemon.ask("POST", "/v1/cluster/probe")
    daemon.kill()
    daemon.start()
    daemon.wait_ready()
    sample = b'weaveipam_network_findings{kind="packets-lost"} 1.0'
    eventually(cluster, lambda: sample not in Transport(str(daemon.socket)).fetch("/metrics"))


def _trusted(source: str) -> str:
    return f"insert rule inet firewalld filter_FORWARD_ZONES ip saddr {source} goto filter_FWD_trusted\n"


def default_deny(host: str, hook: str = "input") -> Change:
    """A firewall with only the ports of the installation guide open."""
    rules = "ct state established,related accept; udp dport { 6783, 6785 } accept; tcp dport 6783 accept"
    chain = f"chain own {{ type filter hook {hook} priority 0; policy drop; {rules}; }}"
    return nftables(host, "inet deny", f"table inet deny {{ {chain}; }}")


INNER_PROTOCOL = "udp dport 6785 @th,224,16 0x800 @th,312,8"
"""The nftables expression for the protocol of an IPv4 packet in the tunnel."""
VPN = (
    "ip link add vpn0 type veth peer name vpn1",
    "ip link set vpn0 up",
    "ip link set vpn1 up",
    "ip route add default dev vpn0 table 52",
    "ip route add throw 172.30.0.0/16 table 52",
    "ip rule add lookup 52 priority 5270",
)
NO_VPN = ("ip rule del priority 5270", "ip route flush table 52", "ip link del vpn0")

ROWS = (
    Situation("probes-pass", ORDINARY, works=all_probes_pass, flags=NETWORK),
    Situation("probes-pass-without-a-tunnel", DIRECT, works=all_probes_pass, flags=NETWORK),
    Situation("default-deny", ORDINARY, default_deny("b"), works=all_probes_pass, flags=NETWORK),
    Situation(
        "default-deny-for-output",
        ORDINARY,
        default_deny("b", "output"),
        finding=Finding("not-probed", ["UDP port 33434"], ["b"]),
        flags=NETWORK,
        nightly=True,
    ),
    Situation(
        "only-ping-passes-the-tunnel",
        ORDINARY,
        on_the_way(f"{INNER_PROTOCOL} {{ 6, 17 }} drop"),
        finding=Finding("packets-lost", ["TCP and UDP", "checksum offload"], ["a", "b", "c"]),
        flags=NETWORK,
    ),
    Situation(
        "kube-proxy-and-docker", ORDINARY, iptables("a", KUBE_PROXY_AND_DOCKER), works=pods_reach_each_other
    ),
    Situation(
        "forwarding-off-is-repaired",
        ORDINARY,
        sysctl("b", "net.ipv4.ip_forward", "0"),
        works=repaired_by_a_check,
    ),
    Situation(
        "firewalld",
        ORDINARY,
        nftables("b", "inet firewalld", FIREWALLD),
        finding=Finding("firewall-drops-pods", [f"address={POOL} destination address={POOL}"], ["b"]),
    ),
    Situation(
        "firewalld-trusts-only-the-pool",
        ORDINARY,
        nftables("b", "inet firewalld", FIREWALLD + _trusted(POOL)),
        finding=Finding("firewall-drops-pods", ["from other nodes", "--policy=weaveipam"], ["b"]),
    ),
    Situation(
        "firewalld-trusts-pool-and-nodes",
        ORDINARY,
        nftables("b", "inet firewalld", FIREWALLD + _trusted(POOL) + _trusted("172.30.0.0/16")),
        works=pods_reach_each_other,
    ),
    Situation(
        "ufw-closes-the-tunnel",
        ORDINARY,
        iptables("c", UFW),
        finding=Finding("firewall-drops-tunnel", ["ufw prepend allow in", "6785 proto udp"], ["c"]),
    ),
    Situation(
        "vpn-table-after-the-main-one",  # as wg-quick does it
        ORDINARY,
        commands(
            "b",
            (*VPN, "ip rule add lookup main suppress_prefixlength 0 priority 5269"),
            (*NO_VPN, "ip rule del priority 5269"),
        ),
        works=pods_reach_each_other,
    ),
    Situation(
        "tunnel-port-closed-on-the-way",
        ORDINARY,
        on_the_way("udp dport 6785 drop"),
        works=finding_outlasts_the_daemon,
        finding=Finding("packets-lost", ["UDP port 6785", "c (IPv4)"], ["a", "b", "c"]),
        flags=NETWORK,
    ),
    Situation(
        "small-mtu-on-the-way",
        ORDINARY,
        on_the_way("udp dport 6785 ip length > 1400 drop"),
        finding=Finding("large-packets-lost", ["1450 bytes", "mtu = 1350"], ["a", "b", "c"]),
        flags=NETWORK,
    ),
    Situation(
        "ping-is-dropped-on-the-way",
        DIRECT,
        on_the_way("meta l4proto { icmp, ipv6-icmp } @th,0,8 { 8, 128 } drop"),
        works=all_probes_pass,
        flags=NETWORK,
    ),
    Situation(
        "network-checks-sources",
        DIRECT,
        on_the_way(f"ip saddr {POOL} drop"),
        finding=Finding("packets-lost", ['mode = "vxlan"', "b (IPv4)"], ["a", "b"]),
        flags=NETWORK,
    ),
    Situation("routes-killed", ORDINARY, routes_killed, finding=Finding("routes-stopped", [], ["b"])),
    Situation(
        "another-plugin-comes-first",
        ORDINARY,
        another_plugin,
        finding=Finding("cni-not-first", ["mv 10-calico.conflist"], ["b"]),
    ),
    Situation(
        "tunnel-ports-differ",
        ORDINARY,
        restarted("c", "--port", "4789"),
        finding=Finding("different-routes-port", ["4789 on c"], ["c"]),
    ),
    Situation(
        "mtus-differ",
        ORDINARY,
        restarted("c", "--mtu", "1400"),
        works=pods_reach_each_other,
        flags=("--all", *NETWORK),
        nightly=True,
    ),
    Situation(
        "mtu-too-large",
        ORDINARY,
        restarted("a", "--mtu", "1500"),
        finding=Finding("mtu-too-large", ["mtu = 1450"]),
        flags=(),
        nightly=True,
    ),
    Situation("behind-nat-as-advised", BEHIND_NAT, works=pods_reach_each_other, flags=NETWORK),
    Situation(
        "behind-nat", BEHIND_NAT, restarted("c"), finding=Finding("node-behind-nat", [_OWN_ADDRESS], ["c"])
    ),
)
