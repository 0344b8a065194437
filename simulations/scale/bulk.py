"""
Measures how fast nodes synchronize when they have a lot of ownership information to exchange.

There are three situations: a network partition heals (`split`), one node joins a cluster with many ranges
(`newcomer`), and many nodes join at the same time (`mass_join`). Each function performs one run, and
`measures` registers them.

Two nodes agree on the owners of all addresses if their rings have the same hash, which is called the
*fingerprint*. The readings that are named `runs` count the entries in the ring.
"""

from __future__ import annotations

from math import ceil
from random import Random

from simulations.scale.dissemination import Readings
from simulations.scale.fleet import Fleet, Host
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated

CHANGING_SHARE = 0.1
"""The fraction of the nodes on each side that publish an ownership change during the partition."""
EQUAL_WITHIN_S = 120.0
"""The most virtual seconds to wait for the nodes to converge."""
SERVED_WITHIN_S = 30.0
"""The most virtual seconds to wait until all clients have a response."""


def split(fleet: Fleet, rng: Random, seconds: float) -> Readings:
    """Partitions the cluster into halves, changes ownership on both sides, and measures the recovery."""
    hosts = list(fleet.hosts.values())
    names = [host.name for host in hosts]
    sides = [names[::2], names[1::2]]
    fleet.network.cut(sides[0], sides[1])
    fleet.network.cut(sides[1], sides[0])
    for side in sides:
        for name in rng.sample(side, ceil(CHANGING_SHARE * len(side))):
            fleet.timeline.after(rng.uniform(0.0, seconds), _publish_change, fleet, fleet.hosts[name])
    fleet.run(seconds)
    fleet.run(1.0)  # let the last changes spread within their side
    fingerprint_count = len({host.fingerprint for host in hosts})
    before, began = fleet.network.total.copy(), fleet.now
    accounts = {name: fleet.network.accounts[name].sent.copy() for name in names}
    fleet.network.heal()
    has_converged = fleet.run_until(lambda: len({host.fingerprint for host in hosts}) == 1, EQUAL_WITHIN_S)
    equal_s = fleet.now - began
    sync_traffic = fleet.network.total.since(before)
    sent_bytes_max = max(fleet.network.accounts[name].sent.since(accounts[name]).all_bytes for name in names)
    all_see_all = fleet.run_until(
        lambda: all(host.gossip.members.alive_count == len(hosts) - 1 for host in hosts), EQUAL_WITHIN_S, 0.1
    )
    total_traffic = fleet.network.total.since(before)
    return {
        "seconds": seconds,
        "differing": float(fingerprint_count),
        "equal_s": equal_s if has_converged else None,
        "sent_bytes_per_node": sync_traffic.all_bytes / len(hosts),
        "sent_bytes_max": float(sent_bytes_max),
        "streamed_bytes_per_node": sync_traffic.streamed_bytes / len(hosts),
        "all_see_all_s": fleet.now - began if all_see_all else None,
        "sent_bytes_per_node_until_seen": total_traffic.all_bytes / len(hosts),
    }


def _publish_change(fleet: Fleet, host: Host) -> None:
    fleet.publish_change(host)


def newcomer(fleet: Fleet, _rng: Random) -> Readings:
    """Adds a node, and measures how long it takes to learn all owners and to become ready."""
    reference = next(iter(fleet.hosts.values()))
    new_host = fleet.newcomer()
    began = fleet.now
    new_host.start()
    account = fleet.network.accounts[new_host.name]
    has_converged = fleet.run_until(lambda: new_host.fingerprint == reference.fingerprint, EQUAL_WITHIN_S)
    equal_s, received = fleet.now - began, account.received.copy()
    ready = fleet.run_until(lambda: new_host.reports["ready"] > 0, EQUAL_WITHIN_S)
    ready_s = fleet.now - began
    fleet.run(5.0)
    return {
        "equal_s": equal_s if has_converged else None,
        "ready_s": ready_s if ready else None,
        "received_bytes": float(received.all_bytes),
        "received_bytes_after_5_s": float(account.received.all_bytes),
        "sent_bytes": float(account.sent.all_bytes),
    }


def mass_join(fleet: Fleet, _rng: Random, seconds: float) -> Readings:
    """
    Starts many nodes at once, each with a waiting client, and measures until all have addresses.

    It then lets the cluster idle for `seconds`, and measures the transfers and traffic during that time.
    """
    new_hosts = [fleet.newcomer() for _ in range(fleet.shape.joiners)]
    reference = next(iter(fleet.hosts.values()))
    before, began = fleet.network.total.copy(), fleet.now
    served_s: list[float] = []
    refused: list[float] = []

    def on_response(result: object) -> None:
        allocated = isinstance(getattr(result, "response", None), Allocated)
        (served_s if allocated else refused).append(fleet.now - began)

    for number, host in enumerate(new_hosts, start=1):
        host.start()
        host.ask(number, Allocate("pod", boot=host.boot), on_response)
    fleet.run_until(lambda: len(served_s) + len(refused) == len(new_hosts), SERVED_WITHIN_S)
    join_traffic, ring_size, grants = (
        fleet.network.total.since(before),
        reference.runs_count,
        _count_grants(fleet),
    )
    fleet.run(seconds)
    total_traffic = fleet.network.total.since(before)
    nodes, count = len(fleet.hosts), len(new_hosts)
    return {
        "seconds": seconds,
        "served": float(len(served_s)),
        "refused": float(len(refused)),
        "half_s": served_s[len(served_s) // 2] if served_s else None,
        "all_s": served_s[-1] if len(served_s) == count else None,
        "grants_per_node": grants / count,
        "sent_bytes_per_node": join_traffic.all_bytes / nodes,
        "datagrams_per_node": join_traffic.datagrams / nodes,
        "runs": float(ring_size),
        "runs_after_quiet": float(reference.runs_count),
        "grants_per_node_in_quiet": (_count_grants(fleet) - grants) / count,
        "sent_bytes_per_node_in_quiet": (total_traffic.all_bytes - join_traffic.all_bytes) / nodes,
    }


def _count_grants(fleet: Fleet) -> int:
    """Returns the number of transfers between nodes so far, whether requested or unsolicited."""
    return sum(host.reports["space-granted"] + host.reports["space-drifted"] for host in fleet.hosts.values())
