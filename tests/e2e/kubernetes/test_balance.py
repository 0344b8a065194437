"""Layer 2 addresses spread over real nodes, and return to their homes without breaking a connection."""

from __future__ import annotations

import socket
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack

import pytest

from simulations.testbeds.hosts.announcing_cluster import home_of
from simulations.testbeds.kubernetes.cluster import Cluster
from simulations.testbeds.kubernetes.node import Node
from simulations.testbeds.waiting import wait_until
from support import echo
from support.load_balancer import SLOW_S, announcers, change, dual_stack_cluster, kubectl
from weaveipam.daemon.kubernetes.services.homes import SETTLE_S
from weaveipam.kube.service_status import ANNOUNCED_BY

ORDINARY = [f"192.0.2.{number}" for number in range(200, 212)]
PREFERRING = ["192.0.2.220", "192.0.2.221"]
"""The addresses of a pool that prefers the node that reboots last."""
ADDRESSES = [*ORDINARY, *PREFERRING]
UPLINK = "uplink=100g"
AFTER_MOVE_S = 600.0
"""Seconds for which the connections stay open after the last move."""

Placement = Mapping[str, list[str]]
"""The nodes that hold each address."""

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.root,
    pytest.mark.nightly,
    pytest.mark.usefixtures("kubernetes_machine"),
]


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    """Three nodes with weaveipam as their pod network."""
    with dual_stack_cluster("iptables") as made:
        yield made


def report(cluster: Cluster, stage: str) -> Placement:
    """Returns the placement, and prints the number of addresses on each node for the report of a failure."""
    placement = announcers(cluster, ADDRESSES)
    for addresses in (ORDINARY, PREFERRING):
        counts = Counter(name for address in addresses for name in placement[address])
        print(time.strftime("%T"), stage, sorted(counts.items()))  # noqa: T201 - for the report
    return placement


def wait_for_pods(cluster: Cluster) -> None:
    """Waits until the echo servers and the pods of weaveipam are ready."""
    kubectl(cluster, "rollout", "status", "deployment/echo", "--timeout=5m")
    kubectl(cluster, "rollout", "status", "daemonset/weaveipam", "--namespace=kube-system", "--timeout=5m")


def reboot(cluster: Cluster, node: Node) -> None:
    """Drains, reboots and uncordons a node, as a round of patches does."""
    kubectl(cluster, "drain", node.name, "--ignore-daemonsets", "--delete-emptydir-data", "--timeout=5m")
    wait_until(
        lambda: announcers(cluster, ADDRESSES),
        f"{node.name} has handed over its addresses",
        accept=lambda found: all(len(names) == 1 and node.name not in names for names in found.values()),
        timeout_s=SLOW_S,
    )
    node.halt()
    cluster.resume(node)
    kubectl(cluster, "uncordon", node.name)
    wait_for_pods(cluster)


def use(connections: Sequence[socket.socket]) -> None:
    """Checks that each connection still works."""
    for connection in connections:
        echo.exchange(connection)


def check_reasons(cluster: Cluster, address: str, previous: str, home: str) -> None:
    """Checks that the event, the condition and `describe service` explain a move for balance."""
    name = echo.service_of(address)
    selector = f"--field-selector=reason=Announcing,involvedObject.name={name}"
    events = kubectl(cluster, "get", "events", selector, "--output=jsonpath={.items[*].message}")
    assert f"node {home} announces {address}, which has returned to its home node for balance" in events

    path = f'--output=jsonpath={{.status.conditions[?(@.type=="{ANNOUNCED_BY}")].message}}'
    inside = ["--namespace=kube-system", "exec", "daemonset/weaveipam", "--container=weaveipam", "--"]
    description = kubectl(cluster, *inside, "weaveipam", "describe", "service", f"default/{name}")
    for text in (kubectl(cluster, "get", "service", name, path), description):
        assert f"{previous}, because it returned to its home node for balance" in text
    assert f"{home} on eth0, because that node is the address's home" in description


@pytest.mark.timeout(2700)
def test_addresses_are_at_their_homes_after_a_rollout_and_a_rolling_reboot(cluster: Cluster) -> None:
    """Busy and idle connections from before a move for balance still work ten minutes after it."""
    names = [node.name for node in cluster.nodes]
    homes = {it: [home_of(it, names)] for it in ORDINARY} | dict.fromkeys(PREFERRING, names[-1:])
    assert {homes[address][0] for address in ORDINARY} == {*names}
    kubectl(cluster, "label", "node", names[-1], UPLINK)

    fast = {"ranges": PREFERRING, "preferredAnnouncers": UPLINK}
    echo.serve(cluster, {"lan": {"ranges": ORDINARY}, "fast": fast})
    wait_until(lambda: all(announcers(cluster, ADDRESSES).values()), timeout_s=SLOW_S)
    assert homes == report(cluster, "with the first pod")
    for replicas in (2, 3):
        change(cluster, "deployment/echo", replicas=replicas)
        wait_for_pods(cluster)
    assert homes == report(cluster, "after the rollout")

    for node in cluster.nodes:
        reboot(cluster, node)
        report(cluster, f"after the reboot of {node.name}")

    with ExitStack() as stack:
        # kube-proxy chooses a random pod, so several connections cover local and remote ones.
        busy, idle = ([stack.enter_context(echo.connect(cluster, it)) for it in ADDRESSES * 3] for _ in "12")
        use([*busy, *idle])
        before = report(cluster, "with open connections")
        moving = [address for address in ADDRESSES if before[address] != homes[address]]
        assert {*moving} > {*PREFERRING}

        def is_balanced() -> bool:
            use(busy)
            return homes == announcers(cluster, ADDRESSES)

        # The wait of an address doubles if it has returned once before, during the reboots.
        wait_until(
            is_balanced, timeout_s=2 * SETTLE_S + SLOW_S, pause_s=1, details=lambda: report(cluster, "")
        )
        report(cluster, f"after the moves of {moving}")
        end = time.monotonic() + AFTER_MOVE_S
        while time.monotonic() < end:
            use(busy)
            time.sleep(1)
        use([*busy, *idle])

    assert homes == report(cluster, "ten minutes later")
    for address in moving:
        check_reasons(cluster, address, before[address][0], homes[address][0])
