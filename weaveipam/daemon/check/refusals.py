"""
Tracks the allocation requests that this daemon rejects, and reports clients that keep failing.

The resulting `requests-refused` finding does not depend on the cause, so it also covers causes that have no
finding of their own. Rejections are grouped by reason and by *target*, which is a description of the pools or
ranges that the client requested. Nothing is stored on disk, because clients that are still waiting will retry
after a restart.
"""

from __future__ import annotations

import math
import time
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import NamedTuple

from ring.address import format_range
from weaveipam.core.protocol.findings import (
    FINDINGS_MAX,
    NOT_READY,
    OWNER_AWAY,
    POOL_FULL,
    REQUESTS_REFUSED,
    Problem,
    Reference,
    one_line,
)
from weaveipam.core.protocol.keys import CNI, NODE
from weaveipam.core.protocol.requests import Reason, Refusal, Response
from weaveipam.core.protocol.requests.allocation import Allocate, Want
from weaveipam.core.protocol.values import DEFAULT_NETWORK
from weaveipam.core.protocol.wording import listed

EXHAUSTED_S = 10.0
"""
Seconds after which even a single rejection is reported if the requested range was full.

Other rejections must repeat first, because a single one may just be a mistyped command.
"""
REPEATED_S, REPEATED_MIN = 30.0, 3
"""Other rejections are reported once they span this many seconds and have occurred this many times."""
FORGET_S = 60.0
"""Seconds after which a client that has not retried is forgotten. The kubelet retries much sooner."""
GROUPS_MAX = CLIENTS_MAX = 100
"""The most groups, and the most clients per group. The least recently rejected are evicted first."""

_REPORTED_ELSEWHERE = (CNI, NODE, "service/", "claim/")
"""
The prefixes of the allocation keys that `note_response` ignores.

The CNI server records whole CNI calls instead, and the other clients with these keys report their own
findings.
"""
_CAUSES = {Reason.NOT_READY.value: (Reference(NOT_READY),), Reason.NOT_OWNER.value: (Reference(OWNER_AWAY),)}
"""The findings that explain every rejection with a particular reason."""
_NAME_CHARACTERS_MAX, _MESSAGE_CHARACTERS_MAX = 150, 600


class Rejection(NamedTuple):
    """One rejected request."""

    client: str
    """Identifies the client across its retries, such as `pod default/web-0 (eth0)`."""
    target: str
    """A description of the pools or ranges that the client requested."""
    reason: str
    message: str
    findings: tuple[Reference, ...] = ()
    """The findings that would explain the rejection, in addition to those that follow from its reason."""
    pools: tuple[str, ...] = ()
    """The pools that the client has specified."""


class _Client(NamedTuple):
    latest: Rejection
    first_at: float
    last_at: float
    refusals: int


@dataclass(slots=True)
class _Group:
    """The clients that were rejected for the same target and reason, least recently rejected first."""

    clients: dict[str, _Client] = field(default_factory=dict)
    served_at: float = -math.inf
    """When any client last got an address from this target."""

    def evict(self, now: float) -> None:
        """
        Evicts the least recently rejected client, and merges its start time and count into the next one.

        Otherwise a group whose clients are all evicted before they retry would never span `REPEATED_S`.
        """
        evicted = self.clients.pop(next(iter(self.clients)))
        if now - evicted.last_at < FORGET_S:
            name, successor = next(iter(self.clients.items()))
            self.clients[name] = successor._replace(
                first_at=min(successor.first_at, evicted.first_at),
                refusals=successor.refusals + evicted.refusals,
            )

    def waiting(self) -> list[_Client]:
        """
        Returns the clients that are probably still waiting for an address.

        A client is omitted if it has never retried and the same target has served another client since.
        """
        return [
            client
            for client in self.clients.values()
            if client.refusals > 1 or client.last_at > self.served_at
        ]


class RefusalTracker:
    """The recent rejections of one daemon, grouped by target and reason."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self._clock = clock
        self._groups: dict[tuple[str, str], _Group] = {}

    @property
    def is_empty(self) -> bool:
        """
        Whether the tracker has no groups of rejections, so that callers can skip `note_success`.

        A group whose clients have all succeeded still counts until `counts` or `problems` prunes it.
        """
        return not self._groups

    def note_response(self, request: Allocate, response: Response) -> None:
        """Records the result of an allocation request."""
        if self.is_empty and not isinstance(response, Refusal):
            return
        if request.dry_run or request.restoring or request.key.startswith(_REPORTED_ELSEWHERE):
            return
        client, target = f"key {request.key}", describe_target(request.wants) or "the default pools"
        if request.network != DEFAULT_NETWORK:
            target += f" of network {request.network}"
        if isinstance(response, Refusal):
            why = response.reason.value, response.detail, response.findings
            self.note_rejection(Rejection(client, target, *why, pools_in(request.wants)))
        else:
            self.note_success(client, target)

    def note_rejection(self, rejection: Rejection) -> None:
        """Records a rejected request."""
        now, key = self._clock(), (rejection.target, rejection.reason)
        group = self._groups.pop(key, _Group())
        self._groups[key] = group
        before = group.clients.pop(rejection.client, None)
        if before is None or now - before.last_at >= FORGET_S:
            before = _Client(rejection, now, now, 0)
        group.clients[rejection.client] = _Client(rejection, before.first_at, now, before.refusals + 1)
        if len(group.clients) > CLIENTS_MAX:
            group.evict(now)
        if len(self._groups) > GROUPS_MAX:
            del self._groups[next(iter(self._groups))]

    def note_success(self, client: str, target: str) -> None:
        """Records that a client got its addresses, which clears its rejections in every group."""
        for (refused_target, _), group in self._groups.items():
            group.clients.pop(client, None)
            if refused_target == target:
                group.served_at = self._clock()

    def counts(self) -> Counter[str]:
        """Returns the number of rejections in all current findings, by reason."""
        counts: Counter[str] = Counter()
        for clients in self._groups_to_report():
            counts[clients[0].latest.reason] += _count(clients)
        return counts

    def problems(self) -> list[Problem]:
        """Returns one finding for each target and reason, starting with the most rejections."""
        groups = sorted(self._groups_to_report(), key=_count, reverse=True)
        problems = [_describe(clients) for clients in groups[:FINDINGS_MAX]]
        if omitted := len(groups) - len(problems):
            more = f"Requests for {omitted} more pools or ranges are being refused too."
            problems[-1] = replace(problems[-1], summary=f"{problems[-1].summary} {more}")
        return problems

    def _groups_to_report(self) -> list[list[_Client]]:
        """Forgets clients that have given up, and returns the waiting clients of each group to report."""
        now = self._clock()
        for group in self._groups.values():
            group.clients = {
                name: client for name, client in group.clients.items() if now - client.last_at < FORGET_S
            }
        self._groups = {key: group for key, group in self._groups.items() if group.clients}
        waiting = (group.waiting() for group in self._groups.values())
        return [clients for clients in waiting if clients and _is_persistent(clients, now)]


def pools_in(wants: Sequence[Want]) -> tuple[str, ...]:
    """Returns the pools that a request specifies by name."""
    return tuple(dict.fromkeys(pool for want in wants for pool in want.pools))


def describe_target(wants: Sequence[Want]) -> str:
    """Describes the ranges or pools that a request specifies. Returns "" if the daemon may choose."""
    ranges = [format_range(want.family, part) for want in wants if want.family for part in want.within]
    if ranges:
        return listed(ranges)
    if pools := pools_in(wants):
        return f"{'pools' if pools[1:] else 'pool'} {listed(pools)}"
    return next((f"the pools with {want.selector}" for want in wants if want.selector), "")


def _count(clients: Sequence[_Client]) -> int:
    return sum(client.refusals for client in clients)


def _is_range_full(rejection: Rejection) -> bool:
    """
    Returns whether a request failed because a range was full, as opposed to a whole pool.

    A full pool has its own finding, `pool-full`, which appears even if no client retries.
    """
    is_whole_pool = any(finding.kind == POOL_FULL for finding in rejection.findings)
    return rejection.reason == Reason.EXHAUSTED and not is_whole_pool


def _is_persistent(clients: Sequence[_Client], now: float) -> bool:
    if any(_is_range_full(client.latest) and now - client.first_at >= EXHAUSTED_S for client in clients):
        return True
    first_at = min(client.first_at for client in clients)
    return clients[-1].last_at - first_at >= REPEATED_S and _count(clients) >= REPEATED_MIN


def _describe(clients: Sequence[_Client]) -> Problem:
    example, count = clients[-1].latest, _count(clients)
    target, client = (one_line(text, _NAME_CHARACTERS_MAX) for text in (example.target, example.client))
    summary = (
        f"Requests for {target} are being refused ({example.reason}): {count} so far, most recently for "
        f"{client}: {one_line(example.message, _MESSAGE_CHARACTERS_MAX)}."
    )
    causes = (*example.findings[:FINDINGS_MAX], *_CAUSES.get(example.reason, ()))
    subject = f"{target} ({example.reason})"
    return Problem(REQUESTS_REFUSED, summary, subject, causes, pools=example.pools[:FINDINGS_MAX])
