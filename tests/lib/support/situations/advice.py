"""
Advice that is taken from the printed finding and followed while pods run.

Afterwards the problem is gone, and the pods, the pool's other settings and the host are as before.
"""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from ipaddress import ip_address, ip_network
from itertools import permutations
from typing import Any

import pytest

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.conflist import PluginError
from simulations.testbeds.hosts.namespaces import port_of
from simulations.testbeds.hosts.pinger import ping_once
from simulations.testbeds.hosts.place import GOSSIP_PORT
from simulations.testbeds.hosts.routed_cluster import Pod, RoutedCluster, RoutesProcess
from support.situations.base import (
    DUAL,
    ONE_SEGMENT,
    ORDINARY,
    Situation,
    check,
    eventually,
    pods_reach_each_other,
    routed_site,
    run,
)
from support.situations.checks import NETWORK, POOL, iptables, nftables, on_the_way
from support.situations.cures import details, follow, responds
from support.situations.pods import APART, disable_ipv6
from weaveipam.routing.pods.overlaps import NEW_RANGE

_NEW = "10.64.0.0/24"


@contextmanager
def live_pods(cluster: RoutedCluster) -> Iterator[list[Pod]]:
    """A pod on each host. In the end, they reach each other at the addresses that they started with."""
    pods = [cluster.add_pod(host) for host in cluster.daemons]
    yield pods
    for one, other in permutations(pods, 2):
        for address in other.addresses:
            eventually(cluster, lambda one=one, to=address: not ping_once(one.attachment.netns, to))  # type: ignore[misc]
    for pod in pods:
        cluster.remove_pod(pod)


def weaveipam(cluster: RoutedCluster, words: str) -> str:
    """Runs a command with the daemon of `a`, and returns its output."""
    done = forks.run("--socket", str(cluster.daemons["a"].socket), *shlex.split(words))
    assert done.returncode == 0, done.stderr
    return str(done.stdout)


def _definition(cluster: RoutedCluster) -> dict[str, Any]:
    return dict(json.loads(weaveipam(cluster, "pool show pods -o json"))["definition"])


def _restart_all(cluster: RoutedCluster, detail: str, setting: str) -> None:
    """Applies the value that a finding gives for a setting in `[routes]`, until the cluster ends."""
    (value,) = re.findall(rf'{setting} = "?(\w+)', detail)
    for host, daemon in cluster.daemons.items():
        cluster.routes[host].close()
        cluster.routes[host] = RoutesProcess(daemon, ["--pool", "pods", f"--{setting}", value])
        cluster.routes[host].start()
        cluster.wait_ready(host)


def _pool_moves(cluster: RoutedCluster) -> None:
    """The advice for an overlap moves a pool with tunnel addresses, and pods can start at every step."""
    weaveipam(cluster, "pool change pods --label team=blue --cooldown 7 --add-exclude 10.32.0.250")
    before = _definition(cluster)
    run(cluster, "c", "ip link add virbr0 up type bridge", "ip address add 10.32.0.249/30 dev virbr0")
    with live_pods(cluster):
        (detail,) = details(cluster, "c", "pool-overlaps")
        weaveipam(cluster, detail.rpartition(": weaveipam ")[2].replace(NEW_RANGE, _NEW))
        eventually(cluster, lambda: "finish moving" not in details(cluster, "c", "pool-overlaps")[0])
        pods_reach_each_other(cluster)
    with live_pods(cluster) as pods:
        assert all(ip_address(pod.addresses[0]) in ip_network(_NEW) for pod in pods)
        last_step = details(cluster, "c", "pool-overlaps")[0].rpartition(": weaveipam ")[2]
        edited, file = _definition(cluster), cluster.daemons["a"].plan.directory / "pool.json"
        edited["ranges"] = [entry for entry in edited["ranges"] if POOL not in str(entry)]
        file.write_text(json.dumps(edited))
        weaveipam(cluster, f"{last_step.replace(file.name, str(file))} --timeout 120")
    after = _definition(cluster)
    assert after["ranges"] == edited["ranges"] == [_NEW]
    assert before | {"ranges": ()} == after | {"ranges": ()}
    pods_reach_each_other(cluster)


def _only_range_drains(cluster: RoutedCluster) -> None:
    """The nodes keep their tunnel addresses for the last pod, and then let the drain finish."""

    def tunnels() -> list[str]:
        return [run(cluster, host, "ip -brief -4 address show weaveipam0") for host in cluster.daemons]

    pod = cluster.add_pod("a")
    eventually(cluster, lambda: not all("10.32.0." in it for it in tunnels()))
    before, change = tunnels(), f"pool change pods --range {_NEW} --drain --timeout"
    with pytest.raises(AssertionError):
        weaveipam(cluster, f"{change} 2")
    assert before == tunnels()
    cluster.remove_pod(pod)
    weaveipam(cluster, f"{change} 120")
    eventually(cluster, lambda: not all("10.64.0." in it for it in tunnels()))


def _node_reaches_its_pod(cluster: RoutedCluster) -> None:
    with live_pods(cluster) as pods:
        pod, host = pods[1], cluster.namespace("b")
        assert not ping_once(host, pod.addresses[0])
        (detail,) = details(cluster, "b", "firewall-drops-pods")
        assert "Tailscale" in detail
        follow(cluster, "b", detail)
        assert ping_once(host, pod.addresses[0])
        assert responds(pod.attachment.netns, "172.30.0.2", 6443)
        assert not responds(pod.attachment.netns, "172.30.0.2", GOSSIP_PORT), "it is closed to pods"


_TAILSCALE = f"""*filter
:ts-input - [0:0]
-I INPUT -j ts-input
-A ts-input ! -i tailscale0 -s {POOL} -j DROP
COMMIT
"""
_TAILSCALE_NFT = f"""table ip tailscale {{
    chain ts-input {{ iifname != tailscale0 ip saddr {POOL} drop; }}
    chain input {{ type filter hook input priority 0; jump ts-input; }}
}}
"""


def _bad_port_is_named(cluster: RoutedCluster) -> None:
    """One switch port drops large frames. Both ends point at it, and repairing it is enough."""
    expected = {"a": "Only b is", "b": "This node is in every"}

    def trouble() -> object:
        problems = [it for it in check(cluster, ("--all", *NETWORK)) if it["kind"] == "large-packets-lost"]
        first = {node: it["steps"][0] for it in problems for node in it["nodes"]}
        return [(node, first.get(node)) for node in expected if expected[node] not in first.get(node, "")]

    with live_pods(cluster):
        run(cluster, "router", f"ip link set {port_of('b')} mtu 1400")
        eventually(cluster, trouble)
        run(cluster, "router", f"ip link set {port_of('b')} mtu 1500")
        eventually(cluster, lambda: check(cluster, NETWORK))


def _narrow_links(cluster: RoutedCluster) -> None:
    for host in cluster.daemons:
        run(cluster, host, "ip link set eth0 mtu 1280")


def _dual_stack_starts(cluster: RoutedCluster) -> None:
    """On links with an MTU of 1280, one step lets dual-stack pods start, and no finding takes it back."""
    with pytest.raises(PluginError, match="mtu = 1280"):
        cluster.add_pod("a")
    _restart_all(cluster, details(cluster, "a", "pool-not-routed")[0], "mtu")
    pods_reach_each_other(cluster, 1200)


def _ipv6_is_turned_on(cluster: RoutedCluster) -> None:
    for host in cluster.daemons:
        run(cluster, host, details(cluster, host, "pool-not-routed")[0].rpartition(": ")[2])
    eventually(cluster, lambda: check(cluster))
    pods_reach_each_other(cluster)


def _setting_cures(kind: str, setting: str, flags: tuple[str, ...] = ()) -> Callable[[RoutedCluster], None]:
    def works(cluster: RoutedCluster) -> None:
        with live_pods(cluster):
            eventually(cluster, lambda: kind not in {it["kind"] for it in check(cluster, flags)})
            _restart_all(cluster, details(cluster, "a", kind)[0], setting)
        pods_reach_each_other(cluster)

    return works


def _foreign_route_is_deleted(cluster: RoutedCluster) -> None:
    with live_pods(cluster) as pods:
        hidden = ip_network(f"{pods[2].addresses[0]}/31", strict=False)
        run(
            cluster,
            "b",
            f"ip route add {hidden} dev eth0 proto 99",
            "ip route add 10.99.0.0/24 dev eth0 proto 99",
        )
        assert not ping_once(pods[1].attachment.netns, pods[2].addresses[0])
        follow(cluster, "b", details(cluster, "b", "route-overridden")[0])
    run(cluster, "b", "ip route del 10.99.0.0/24")  # the other route is still there


ROWS = (
    Situation("advice-for-tailscale", ORDINARY, iptables("b", _TAILSCALE), _node_reaches_its_pod),
    Situation(
        "advice-for-tailscale-with-nftables",
        ORDINARY,
        nftables("b", "ip tailscale", _TAILSCALE_NFT),
        _node_reaches_its_pod,
        nightly=True,
    ),
    Situation("advice-for-a-foreign-route", ORDINARY, works=_foreign_route_is_deleted),
    Situation("advice-for-one-bad-port", ORDINARY, works=_bad_port_is_named, nightly=True),
    Situation("advice-for-an-overlap", routed_site(APART), works=_pool_moves),
    Situation("only-range-drains", routed_site(APART), works=_only_range_drains, nightly=True),
    Situation(
        "advice-for-narrow-dual-stack",
        routed_site(APART, DUAL, prepare=_narrow_links),
        works=_dual_stack_starts,
        flags=("--all", *NETWORK),
        nightly=True,
    ),
    Situation(
        "advice-for-disabled-ipv6",
        routed_site(APART, DUAL, prepare=disable_ipv6),
        works=_ipv6_is_turned_on,
        nightly=True,
    ),
    Situation(
        "advice-for-checked-sources",
        routed_site(ONE_SEGMENT),
        on_the_way(f"ip saddr {POOL} drop"),
        _setting_cures("packets-lost", "mode", NETWORK),
        flags=NETWORK,
        nightly=True,
    ),
    Situation(
        "advice-for-unreachable-nodes",
        routed_site(APART, arguments=("--mode", "direct")),
        works=_setting_cures("nodes-unreachable", "mode"),
        nightly=True,
    ),
    Situation(
        "advice-for-a-large-mtu",
        routed_site(APART, arguments=("--mtu", "1500")),
        works=_setting_cures("mtu-too-large", "mtu"),
        nightly=True,
    ),
)
