"""
Checks that durable allocations and sticky names survive the loss of any one disk.

Daemons replicate these *records* to other members, because their users, such as virtual machines, outlive a
host. The checker remembers the latest successful response for each key, which it calls a *statement*: either
the key has certain addresses and a certain TTL, or it is released. A statement must stay true until the
client requests something else. An ordinary key belongs to the node name at which it was requested, so its
statement still applies after that node has been reinstalled.

A *loss* occurs when a disk is replaced, damaged or restored from a snapshot, or when a daemon is lost, is
removed or leaves. A loss excuses a broken statement only if no protocol could have preserved it:

- The statement was not replicated yet, and the lost disk may have held the key. A statement counts as
  replicated once the cluster has been healthy for a while after it (`Replicated`). The allocation of a
  cluster-wide key, and the allocation or release of a sticky name, wait for a quorum. They are therefore
  replicated immediately if there are three or more electors, or if the cluster is healthy.
- The cluster had no redundancy, because it had not been healthy for long enough since the previous loss or
  since it formed. This excuses the keys that one of the lost disks may have held. It excuses a release if
  that was not replicated, or if one of the disks was restored from a snapshot, which may contain the record.
- A daemon took a new identity before it had replicated a release. The tombstones that it still had to send
  were only in memory.
- A client repeated its request at a restored or removed daemon that reached no other member, and got what
  that disk had for the key. Until the cluster is healthy again, this excuses that key, and a key that has the
  same address. Nothing excuses an address that such a daemon gives to a new client.

Nothing is known about an excused key until its next statement.

A released allocation may also return if `check` reports it, unless a quorum could prove the release. It can
if an ordinary key was replicated when a calm cluster's snapshot was taken, and no removal with `--survivors`
has followed. If a sticky name has got the address of such an allocation in the meantime, its pods may be
rejected, because they would run with a duplicate IP.

Each violation starts with a tag, `[RULE/KIND/CAUSE]`. KIND is `ordinary`, `cluster` or `sticky`. CAUSE is the
latest loss in the run: `replaced`, `damaged`, `rolled-back`, `restored`, `removed`, or `none`. The rules are:

- `changed`: a repeated request got different addresses.
- `taken`: another key got one of the addresses.
- `outdated`: a daemon reports another TTL than the one that the client last received.
- `refused`: a healthy cluster rejected a repeated request.
- `missing`: no daemon of a healthy cluster lists the key with its addresses.
- `leftover`: a daemon of a healthy cluster also lists the key with other addresses.
- `revived`: a daemon of a healthy cluster lists a released key, or a later release still found it.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from ring.ring import Peer
from simulations.checkers.base import Address, PendingRequests, format_address, overlaps
from simulations.simulator.facts import (
    Departed,
    ElectorsReport,
    Fact,
    Holding,
    KeyAllocated,
    KeyReleased,
    KeyRequested,
    PowerLost,
    RecordKind,
    RecordRequested,
    RecordResult,
    RecordsLost,
    RemovalRequested,
    Replicated,
    ReturnedAlone,
)
from weaveipam.core.protocol.decisions import SURVIVORS_SKIP

REDUNDANT_ELECTORS_MIN = 3
"""The smallest number of electors for which every quorum includes at least two disks."""
COMPARE_DELAY_S = 1.0
"""Seconds after a response before the key is compared with the daemons' lists, as it may still be moving."""
SNAPSHOT_LOSSES = frozenset({"rolled-back", "restored"})
"""The causes of a loss that brings back older records."""


@dataclass(slots=True)
class _Ttl:
    """The TTL in a key's statement. It can change, and be lost, while the addresses stay."""

    seconds: int | None
    stated_at: float
    is_replicated: bool = False


@dataclass(slots=True)
class _Tenure:
    """A period in which a machine had a replicated allocation."""

    machine: str
    addresses: tuple[Address, ...]
    since: float
    until: float = math.inf


@dataclass(slots=True)
class _Key:
    """The checker's state for one durable key or sticky name."""

    kind: RecordKind
    addresses: tuple[Address, ...] | None = None
    """The addresses in the latest statement. Empty if the key is released, and None if nothing is known."""
    stated_at: float = 0.0
    is_replicated: bool = False
    ttl: _Ttl | None = None
    """None if nothing is known about the TTL."""
    holders: set[str] = field(default_factory=set)
    """The machines whose disks may have the key's latest state."""
    former_holders: set[str] = field(default_factory=set)
    """The machines that are no longer in `holders`, but whose snapshots may have the key."""
    identity: Peer | None = None
    """The identity of the daemon that made the statement."""
    request: RecordRequested | None = None
    """The pending request for the key, if any."""
    overlaps_loss: bool = False
    """Whether a disk was lost during the pending request, so that the response may come from that disk."""
    comparable_at: float = 0.0
    """The time from which the key can be compared with the allocations that the daemons list."""
    tenures: list[_Tenure] = field(default_factory=list)
    """The periods since the last removal with `--survivors`, oldest first."""

    def end_tenure(self, when: float) -> None:
        """Ends the current period, if there is one."""
        if self.tenures:
            self.tenures[-1].until = min(self.tenures[-1].until, when)


class Records:
    """Checks every statement about a durable key or a sticky name throughout a run."""

    name = "records"

    def __init__(self) -> None:
        self._keys: dict[str, _Key] = {}
        self._pending = PendingRequests()
        self._regular_durable_keys: set[str] = set()
        """
        The durable keys of the regular clients, which send `KeyRequested` instead of `RecordRequested`.

        Those clients do not outlive their hosts, so only their releases are checked.
        """
        self._electors: dict[str, int] = {}
        """The number of electors that each daemon knows, by machine name."""
        self._lost: set[Peer] = set()
        """The identities that were affected by a loss."""
        self._identities: dict[str, set[Peer]] = {}
        """All identities that each machine has had, by machine name."""
        self._is_redundant = False
        """Whether the cluster has replicated its records since the latest loss."""
        self._recent_losses: set[tuple[str, str]] = set()
        """The machine and the cause of each loss since the cluster last had redundancy."""
        self._stale_disks: dict[str, set[str]] = {}
        """The keys that may be on the disk of each restored machine that reaches no up-to-date member."""
        self._stale_keys: set[str] = set()
        """The keys among those that were requested at such a machine."""
        self._reported: list[Holding] = []
        """The allocations that `check` reported at the latest audit, because they may have been released."""
        self._cause = "none"
        """The kind of the latest loss, for the tags of violations."""
        self._snapshot: tuple[str, float] | None = None
        """The machine and the time of a calm cluster's snapshot, if the latest loss has restored one."""
        self._decisions = 0

    def on_fact(self, fact: Fact) -> Iterator[str]:
        request = self._pending.on_fact(fact)
        match fact:
            case RecordRequested() if fact.kind != "volatile":
                self._start_request(fact)
            case RecordResult() if fact.key in self._keys:
                yield from self._check_response(fact)
            case Replicated():
                yield from self._audit(fact)
            case KeyRequested(is_allocation=True, durable=True, body=body) if body and not (
                body.name or body.ttl_s
            ):
                self._regular_durable_keys.add(fact.key)
                self._keys.pop(fact.key, None)
            case KeyAllocated() if request is not None:
                key = request.body.name if request.body is not None and request.body.sticky else request.key
                yield from self._check_taken(key, request.machine, fact.addresses)
            case KeyReleased() if (
                request is not None and request.key in self._regular_durable_keys and fact.addresses
            ):
                yield from self._check_regular_release(request, fact)
            case _:
                self._follow_cluster(fact)

    # Losses

    def _follow_cluster(self, fact: Fact) -> None:
        """Tracks the electors, the daemons' identities and the losses that a fact reports."""
        match fact:
            case ElectorsReport():
                self._electors[fact.machine] = len(fact.electors)
                self._follow_decisions(fact.decisions)
                identities = self._identities.setdefault(fact.machine, set())
                if identities and fact.identity not in identities:
                    self._end_identity(fact.machine)
                identities.add(fact.identity)
            case RecordsLost():
                if fact.isolated:
                    self._note_stale_disk(fact.machine)
                self._apply_loss(fact.machine, fact.cause or ("rolled-back" if fact.older else "replaced"))
                self._snapshot = None if fact.calm_at is None else (fact.machine, fact.calm_at)
            case ReturnedAlone():
                self._note_stale_disk(fact.machine)
            case PowerLost(permanently=True, lost=True) | Departed():
                self._apply_loss(fact.machine, "removed")
            case RemovalRequested():
                for identity in fact.identities:
                    if identity not in self._lost:
                        self._apply_loss(identity.name, "removed")
            case _:
                pass

    def _note_stale_disk(self, machine: str) -> None:
        self._stale_disks[machine] = {
            name for name, key in self._keys.items() if machine in key.holders | key.former_holders
        }

    def _follow_decisions(self, number: int) -> None:
        """Detects a removal with `--survivors`, after which a missing record proves no release."""
        if number >= self._decisions + SURVIVORS_SKIP:
            for key in self._keys.values():
                key.tenures.clear()
        self._decisions = max(self._decisions, number)

    def _end_identity(self, machine: str) -> None:
        """Excuses the unreplicated releases of a machine whose daemon has taken a new identity."""
        for key in self._keys.values():
            if key.addresses == () and not key.is_replicated and key.identity in self._identities[machine]:
                key.addresses = None

    def _apply_loss(self, machine: str, cause: str) -> None:
        """Records a loss at a machine, and drops the statements that the loss excuses."""
        self._lost |= self._identities.get(machine, set())
        self._recent_losses.add((machine, cause))
        for key in self._keys.values():
            key.overlaps_loss = key.request is not None
            if self._may_be_lost(key, is_replicated=key.is_replicated):
                key.addresses = None
                key.tenures.clear()
            if key.ttl is not None and self._may_be_lost(key, is_replicated=key.ttl.is_replicated):
                key.ttl = None
        self._is_redundant, self._cause, self._snapshot = False, cause, None

    def _may_be_lost(self, key: _Key, *, is_replicated: bool) -> bool:
        """Returns whether the recent losses may have destroyed every copy of a statement about a key."""
        has_lost_holder = any(machine in key.holders for machine, _ in self._recent_losses)
        if self._is_redundant:
            return has_lost_holder and not is_replicated
        if key.addresses:
            return has_lost_holder
        return not is_replicated or any(cause in SNAPSHOT_LOSSES for _, cause in self._recent_losses)

    # Statements

    def _start_request(self, request: RecordRequested) -> None:
        key = self._keys.setdefault(request.key, _Key(request.kind))
        key.request, key.overlaps_loss, key.comparable_at = request, False, math.inf
        key.holders.add(request.machine)
        if request.key in self._stale_disks.get(request.machine, ()):
            self._stale_keys.add(request.key)
        # A request for the opposite of the latest statement ends that statement.
        if request.is_allocation != bool(key.addresses):
            key.addresses = None
            key.end_tenure(request.when)
        if key.addresses is None or request.ttl_s is not None:
            key.ttl = None

    def _check_response(self, response: RecordResult) -> Iterator[str]:
        """Checks a response against the key's latest statement, and makes it the new statement."""
        key = self._keys[response.key]
        request, key.request, key.comparable_at = key.request, None, response.when + COMPARE_DELAY_S
        assert request is not None
        old, new = key.addresses, response.addresses
        key.holders |= response.holders
        if new is None:
            if old and response.is_healthy and not self._is_duplicate_name(response.key, key):
                text = (
                    f"{request.machine} rejected {response.key}, which has {_format(old)}: {response.detail}"
                )
                yield from self._report("refused", key, text)
            return
        if old and old != new:
            text = f"{request.machine} allocated {_format(new)} to {response.key}, which had {_format(old)}"
            yield from self._report("changed", key, text)
        elif old and key.ttl is not None and key.ttl.seconds != response.ttl_s:
            yield from self._report_ttl(response.key, key, request.machine, response.ttl_s)
        yield from self._check_taken(response.key, request.machine, new)
        if new and key.ttl is None and not key.overlaps_loss:
            key.ttl = _Ttl(response.ttl_s, response.when)
        if old != new:
            waits_for_quorum = key.kind == "sticky" or (key.kind == "cluster" and request.is_allocation)
            has_two_disks = (
                response.is_healthy or min(self._electors.values(), default=0) >= REDUNDANT_ELECTORS_MIN
            )
            key.addresses = None if key.overlaps_loss else new
            key.identity = max(self._identities.get(request.machine, ()), default=None)
            key.stated_at, key.is_replicated = response.when, waits_for_quorum and has_two_disks

    def _is_duplicate_name(self, name: str, key: _Key) -> bool:
        """Returns whether a key is a sticky name whose address a reported allocation has too."""
        others = (holding.addresses for holding in self._reported if holding.key != name)
        return key.kind == "sticky" and any(overlaps(key.addresses or (), theirs) for theirs in others)

    def _check_regular_release(self, request: KeyRequested, response: KeyReleased) -> Iterator[str]:
        """Checks and records the release of a durable key by one of the regular clients."""
        key = self._keys.setdefault(request.key, _Key("ordinary"))
        if key.addresses == () and key.is_replicated:
            addresses = _format(response.addresses)
            text = f"{request.key} was released, but {request.machine} had {addresses} for it again"
            yield from self._report("revived", key, text)
        if not any(other.is_allocation and other.key == request.key for other in self._pending):
            key.addresses, key.stated_at, key.is_replicated = (), response.when, False
            key.holders.add(request.machine)

    # Checks

    def _check_taken(self, new_key: str, machine: str, addresses: Sequence[Address]) -> Iterator[str]:
        for name, key in self._keys.items():
            if key.addresses and name != new_key and overlaps(key.addresses, addresses):
                if new_key in self._stale_disks.get(machine, ()):
                    key.addresses = None
                    continue
                text = f"{machine} allocated {_format(key.addresses)} to {new_key}, but {name} has it"
                yield from self._report("taken", key, text)

    def _audit(self, fact: Replicated) -> Iterator[str]:
        """Marks sufficiently old statements as replicated, and compares them with the daemons' lists."""
        for name in self._stale_keys:
            self._keys[name].addresses = None
        self._is_redundant, self._recent_losses, self._stale_disks, self._stale_keys = True, set(), {}, set()
        self._reported = [holding for holding in fact.holdings if holding.is_reported]
        listed: dict[str, list[Holding]] = {}
        for holding in fact.holdings:  # a daemon renames a duplicate key to `KEY of NODE`
            listed.setdefault(holding.key.partition(" of ")[0], []).append(holding)
        for name, key in self._keys.items():
            holdings = listed.get(name, [])
            key.holders.update(holding.machine for holding in holdings)
            if key.ttl is not None and key.ttl.stated_at <= fact.since:
                key.ttl.is_replicated = True
            if key.stated_at <= fact.since:
                key.is_replicated = True
                if key.comparable_at <= fact.when:
                    key.former_holders |= key.holders
                    key.holders = {holding.machine for holding in holdings}
                    holdings = [each for each in holdings if not self._may_have_returned(key, each)]
                    yield from self._compare(name, key, holdings)
                    _follow_tenure(key, holdings, fact.when)

    def _may_have_returned(self, key: _Key, holding: Holding) -> bool:
        """Returns whether a holding is a reported leftover, whose release no quorum could have proved."""
        if not holding.is_reported or holding.addresses == key.addresses:
            return False
        machine, at = self._snapshot or ("", 0.0)
        return not any(
            (tenure.machine, tenure.addresses) == (machine, holding.addresses)
            for tenure in key.tenures
            if tenure.since <= at < tenure.until
        )

    def _compare(self, name: str, key: _Key, holdings: Sequence[Holding]) -> Iterator[str]:
        """Reports a key for which the daemons list something other than its latest statement."""
        if key.addresses is None:
            return
        mismatches = [holding for holding in holdings if holding.addresses != key.addresses]
        details = "; ".join(
            f"{holding.machine} has {_format(holding.addresses)} for {holding.key}" for holding in mismatches
        )
        if not key.addresses:
            if mismatches:
                yield from self._report("revived", key, f"{name} was released, but {details}")
        elif len(mismatches) == len(holdings):
            text = f"{name} had {_format(key.addresses)}, but {details or 'no daemon has the key'}"
            yield from self._report("missing", key, text)
        elif mismatches:
            yield from self._report("leftover", key, f"{name} has {_format(key.addresses)}, but {details}")
        elif key.ttl is not None and key.ttl.seconds != holdings[0].ttl_s:
            yield from self._report_ttl(name, key, holdings[0].machine, holdings[0].ttl_s)

    def _report_ttl(self, name: str, key: _Key, machine: str, ttl_s: int | None) -> Iterator[str]:
        assert key.ttl is not None
        text = f"{name} got the TTL {key.ttl.seconds} at {key.ttl.stated_at:.2f} s, but {machine} has {ttl_s}"
        yield from self._report("outdated", key, text)

    def _report(self, rule: str, key: _Key, text: str) -> Iterator[str]:
        """
        Yields a violation, unless the key was requested at a restored daemon that had an old copy of it.

        The statement is dropped, so that the violation is reported only once.
        """
        key.addresses = key.ttl = None
        tag = f"{rule}/{key.kind}/{self._cause}"
        if all(self._keys[name] is not key for name in self._stale_keys):
            yield f"[{tag}] {text} (stated at {key.stated_at:.2f} s)"


def _follow_tenure(key: _Key, holdings: Sequence[Holding], when: float) -> None:
    """Begins a period if an ordinary key has just been replicated, or is now at another machine."""
    if key.kind != "ordinary" or not key.addresses:
        return
    machine = holdings[0].machine
    if not key.tenures or (key.tenures[-1].machine, key.tenures[-1].until) != (machine, math.inf):
        key.end_tenure(when)
        key.tenures.append(_Tenure(machine, key.addresses, when))


def _format(addresses: Sequence[Address]) -> str:
    return ", ".join(map(format_address, addresses))
