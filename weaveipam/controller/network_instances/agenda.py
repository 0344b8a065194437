"""Keeps the objects of one instance that need work, and sorts them. This module has no I/O."""

from __future__ import annotations

from collections.abc import Collection, Hashable
from dataclasses import dataclass, field
from typing import NamedTuple, TypeAlias

from weaveipam.controller.network_instances.objects import age, is_deleted, is_refused, shown_prefix
from weaveipam.core.protocol import nesting
from weaveipam.integrations.nephio.errors import Reason
from weaveipam.integrations.nephio.values import Claim, Holding
from weaveipam.kube.client import Kind, Object
from weaveipam.kube.informer import Key

ObjectRef: TypeAlias = tuple[Kind, Key]
"""An IPPrefix or an IPClaim."""

QUIET_S, QUIET_MAX_S = 1.0, 5.0
"""Seconds without a new object before a claim takes free space, and how long it waits for that at most."""
NEED_ROOM = (Reason.EXHAUSTED, Reason.TAKEN, Reason.REFERRED, Reason.NESTING)
"""Refusals that can end when another claim gives something up."""


@dataclass
class Agenda:
    """The objects of one instance."""

    due: set[ObjectRef] = field(default_factory=set)
    held: dict[ObjectRef, Holding] = field(default_factory=dict)
    waiting: dict[Reason, set[ObjectRef]] = field(default_factory=dict)
    failed: set[ObjectRef] = field(default_factory=set)
    """Objects whose last try got no answer. They come last, so that they delay no others."""
    exhausted: set[ObjectRef] = field(default_factory=set)
    """Objects that found no room, and have not changed since."""
    revision: str = ""
    """Of the instance's prefixes, when `held` was last compared with the daemons."""
    settled: Hashable = None
    """The state of the NetworkInstance that was last carried out."""
    entered_at: float = 0.0
    """When the last object was new or changed."""
    paused_at: float | None = None
    """Since when the due objects wait in `pause_s`."""
    is_unsorted: bool = False
    """Whether waiting objects may have a chance that they did not have when the due ones were sorted."""

    def enter(self, ref: ObjectRef, now: float) -> None:
        """Makes a new or changed object due."""
        self.entered_at = now
        self.due.add(ref)
        self.exhausted.discard(ref)

    def pause_s(self, now: float, *, takes_space: bool) -> float:
        """
        Seconds until the due objects may be served. `takes_space`: one of them may take free space.

        Then they wait for the other objects of a `kubectl apply`, which may name what is free now.
        """
        since = now if self.paused_at is None else self.paused_at
        left_s = max(0, min(self.entered_at + QUIET_S, since + QUIET_MAX_S) - now) if takes_space else 0
        self.paused_at = since if left_s else None
        return left_s

    def wake(self, reasons: Collection[Reason] = tuple(Reason)) -> None:
        """Makes the objects due that wait for one of some reasons."""
        for reason in reasons:
            if woken := self.waiting.pop(reason, None):
                self.due |= woken
                self.is_unsorted = True

    def note(self, ref: ObjectRef, holding: Holding | None, refusal: Reason | None = None) -> None:
        """Notes the holding of an object, and why it waits. If it gave something up, others may get that."""
        for refs in self.waiting.values():
            refs.discard(ref)
        before = self.held.pop(ref, None)
        if before is not None and (holding is None or holding.prefix != before.prefix):
            self.wake(NEED_ROOM)
        if holding is not None:
            self.held[ref] = holding
        if refusal is not None:
            self.waiting.setdefault(refusal, set()).add(ref)
        (self.failed.add if refusal is Reason.UNAVAILABLE else self.failed.discard)(ref)
        is_exhausted = refusal is Reason.EXHAUSTED and ref not in self.due
        (self.exhausted.add if is_exhausted else self.exhausted.discard)(ref)

    @property
    def is_empty(self) -> bool:
        """Whether it has no objects."""
        return not (self.due or self.held or any(self.waiting.values()))


class SortKey(NamedTuple):
    """Sorts the objects of an instance."""

    stage: tuple[int, int] = (0, 0)
    """Waiting objects get the addresses that a stage frees or creates, before the next stage begins."""
    rank: int = 0
    age: tuple[str, int, str] = ("", 0, "")


def sort_key(item: Object | None, claim: Claim | None) -> SortKey:
    """
    Sorts the objects of an instance, so that no new claim takes what an older one had or waits for.

    Deletions come first. Then come objects that show a prefix, those that had one, and waiting or new ones.
    In each group outer prefixes come before inner ones, static claims before dynamic ones, and then the
    older before the younger.
    """
    if item is None or claim is None or is_deleted(item):
        return SortKey()
    waits = is_refused(item)
    group = (3 if waits else 1) if shown_prefix(item) else 2 if claim.hint else 3
    known = claim.static or (claim.hint if group < 3 else None)  # noqa: PLR2004 - the last group
    if claim.is_prefix and known is not None:
        return SortKey((group, 0), known.network.prefixlen, age(item))
    if claim.is_prefix:
        return SortKey((group, 2), 0 if waits else claim.length or 0, age(item))
    return SortKey((group, 1 if claim.static else 3), int(claim.index is None), age(item))


def wants_room(item: Object | None) -> bool:
    """Whether an object may ask for something that it does not have."""
    return item is not None and not is_deleted(item) and (not shown_prefix(item) or is_refused(item))


def takes_free_space(claim: Claim | None) -> bool:
    """Whether a new claim may take addresses of an aggregate, where no prefix can be created afterwards."""
    if claim is None or claim.static or claim.hint:
        return False
    return claim.is_prefix or claim.kind is nesting.PrefixKind.LOOPBACK


def shape(claim: Claim) -> Hashable:
    """Equal for claims that find no room if one of them finds none."""
    return claim.kind, claim.family, claim.length, claim.index, claim.selector, claim.static
