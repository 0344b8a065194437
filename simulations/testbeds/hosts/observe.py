"""
Polls real daemons over HTTP, and converts their state into the `View` objects that the checkers use.

The daemons are polled one after another, so their responses may reflect different moments. `poll_views`
detects this by reading the rings a second time.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from ring.address import Family, parse_range
from ring.ring import Peer, Run, Token
from simulations.simulator.facts import View
from simulations.testbeds.hosts.host import Host
from simulations.testbeds.hosts.processes import HttpError, http_request
from weaveipam.core.protocol.values import RingId

REQUEST_TIMEOUT_S = 3.0
"""The timeout for one HTTP request, in seconds. A daemon that takes longer is left out."""

_ATTEMPTS = 4
"""The most attempts to get a consistent snapshot."""

Rings = Mapping[RingId, tuple[Run, ...]]


def poll_views(hosts: Iterable[Host], rings: Sequence[RingId]) -> tuple[dict[str, View], bool]:
    """
    Returns the view of each responding daemon by host name, and whether the rings are a consistent snapshot.

    The snapshot is consistent if no ring has changed when it is read again, after all daemons have responded.
    A ring never returns to an earlier state, so it cannot have changed between the two reads.
    """
    hosts = list(hosts)
    views: dict[str, View] = {}
    for _ in range(_ATTEMPTS):
        views = {host.name: view for host in hosts if (view := _fetch_view(host, rings)) is not None}
        second_read = {host.name: _fetch_rings(host, rings) for host in hosts if host.name in views}
        if all(view.rings == second_read[name] for name, view in views.items()):
            return views, True
    return views, False


def _fetch_view(host: Host, rings: Sequence[RingId]) -> View | None:
    """Returns the view of one host's daemon, or None if the daemon does not respond."""
    try:
        status = _get(host, "/v1/status")
        members = _get(host, "/v1/members")
        allocations = _get(host, "/v1/allocations")
    except (HttpError, OSError):
        return None
    current_rings = _fetch_rings(host, rings)
    if current_rings is None:
        return None
    return View(
        identity=_peer(status["name"], status["incarnation"]),
        serving=status["ready"],
        rings=current_rings,
        free={pool["name"]: pool["free"] for pool in status["pools"]},
        used={pool["name"]: pool["used"] for pool in status["pools"]},
        size=sum(pool["size"] for pool in status["pools"]),
        unreachable=sum(pool["unreachable"] for pool in status["pools"]),
        keys=frozenset(allocation["key"] for allocation in allocations),
        alive=frozenset(member["name"] for member in members if member["state"] == "alive"),
        outgoing=status["outgoing"],
        conflicts=tuple(status["conflicts"]),
        duplicates=status["twice"],
        foreign=status["foreign"],
        unadopted=status["unadopted"],
        lent=status["lent"],
        withheld=sum(pool["withheld"] for pool in status["pools"]),
    )


def _fetch_rings(host: Host, rings: Sequence[RingId]) -> Rings | None:
    try:
        runs = _get(host, "/v1/ring")
    except (HttpError, OSError):
        return None
    found: dict[RingId, list[Run]] = {ring: [] for ring in rings}
    for run in runs:
        found.setdefault(RingId(run["network"], Family(run["family"])), []).append(_parse_run(run))
    return {ring: tuple(ring_runs) for ring, ring_runs in found.items()}


def _parse_run(document: Mapping[str, Any]) -> Run:
    _, span = parse_range(document["range"])
    return Run(
        span.start,
        span.stop,
        Token(document["generation"], document["epoch"]),
        _peer(document["owner"], document["owner_incarnation"]),
        _peer(document["author"], document["author_incarnation"]),
    )


def _peer(name: str, incarnation: str) -> Peer:
    return Peer(name, int(incarnation, 16))


def _get(host: Host, path: str) -> Any:
    return http_request(host.daemon.socket, "GET", path, timeout_s=REQUEST_TIMEOUT_S)
