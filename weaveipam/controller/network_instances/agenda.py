"""
Tracks which IPPrefixes and IPClaims of a network instance need work, and defines their order.

In Nephio, a network instance is a routing domain. IPPrefixes divide its address space into nested prefixes,
and IPClaims request prefixes or addresses inside them. These objects depend on each other, so they are
reconciled one at a time, in the order of `sort_key`. The terms used here are:

- *claim*: what an IPPrefix or IPClaim requests. A *static* claim specifies the prefix or address, whereas a
  *dynamic* claim accepts any free one. Its *hint* is the prefix that it had before, if any.
- *holding*: the prefix or address that an object currently has.
- *due*: an object that must be reconciled.
- *waiting*: an object whose claim was rejected. It becomes due again after a relevant change.

This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Collection, Hashable
from dataclasses import dataclass, field
from typing import NamedTuple, TypeAlias

from weaveipam.controller.network_instances.objects import age, is_deleted, is_refused, status_prefix
from weaveipam.core.protocol import nesting
from weaveipam.integrations.nephio.errors import Reason
from weaveipam.integrations.nephio.values import Claim, Holding
from weaveipam.kube.client import Kind, Object
from weaveipam.kube.informer import Key

ObjectRef: TypeAlias = tuple[Kind, Key]
"""A reference to an IPPrefix or an IPClaim."""

QUIET_S, QUIET_MAX_S = 1.0, 5.0
"""Dynamic claims wait until no object has changed for `QUIET_S` seconds, but at most for `QUIET_MAX_S`."""
NEED_SPACE = (Reason.EXHAUSTED, Reason.TAKEN, Reason.REFERRED, Reason.NESTING)
"""The rejection reasons that can be resolved when another claim releases something."""


@dataclass
class Agenda:
    """The reconciliation state of the IPPrefixes and IPClaims of one network instance."""

    due: set[ObjectRef] = field(default_factory=set)
    holdings: dict[ObjectRef, Holding] = field(default_factory=dict)
    """The prefix or address that each object currently holds."""
    waiting: dict[Reason, set[ObjectRef]] = field(default_factory=dict)
    """The rejected objects, by the reason for the rejection."""
    failed: set[ObjectRef] = field(default_factory=set)
    """The objects whose last attempt got no response. They are served last, so that they delay no others."""
    exhausted: set[ObjectRef] = field(default_factory=set)
    """The objects that found no free space, and have not changed since."""
    revision: str = ""
    """The revision of the instance's prefixes when `holdings` was last compared with the daemons."""
    applied_version: Hashable = None
    """The resourceVersion of the NetworkInstance that was last applied."""
    changed_at: float = 0.0
    """When an object was last created or changed."""
    paused_at: float | None = None
    """When the current pause began (see `pause_s`), or None if there is none."""
    needs_sorting: bool = False
    """Whether the due objects must be sorted again, because waiting objects may now succeed."""

    def enter(self, ref: ObjectRef, now: float) -> None:
        """Marks a new or changed object as due."""
        self.changed_at = now
        self.due.add(ref)
        self.exhausted.discard(ref)

    def pause_s(self, now: float, *, takes_space: bool) -> float:
        """
        Returns how many seconds to wait before serving the due objects.

        They wait only if `takes_space` is true, meaning that one of them may take free space. The pause lets
        the other objects of the same `kubectl apply` arrive, which may request that space explicitly.
        """
        since = now if self.paused_at is None else self.paused_at
        remaining_s = max(0, min(self.changed_at + QUIET_S, since + QUIET_MAX_S) - now) if takes_space else 0
        self.paused_at = since if remaining_s else None
        return remaining_s

    def wake(self, reasons: Collection[Reason] = tuple(Reason)) -> None:
        """Marks the objects that were rejected for any of these reasons as due."""
        for reason in reasons:
            if woken := self.waiting.pop(reason, None):
                self.due |= woken
                self.needs_sorting = True

    def note(self, ref: ObjectRef, holding: Holding | None, refusal: Reason | None = None) -> None:
        """
        Records an object's holding, and the reason if its claim was rejected.

        If the object has released something, the objects that wait for space become due.
        """
        for refs in self.waiting.values():
            refs.discard(ref)
        before = self.holdings.pop(ref, None)
        if before is not None and (holding is None or holding.prefix != before.prefix):
            self.wake(NEED_SPACE)
        if holding is not None:
            self.holdings[ref] = holding
        if refusal is not None:
            self.waiting.setdefault(refusal, set()).add(ref)
        if refusal is Reason.UNAVAILABLE:
            self.failed.add(ref)
        else:
            self.failed.discard(ref)
        if refusal is Reason.EXHAUSTED and ref not in self.due:
            self.exhausted.add(ref)
        else:
            self.exhausted.discard(ref)

    @property
    def is_empty(self) -> bool:
        """Whether no object is due, is waiting or holds anything."""
        return not (self.due or self.holdings or any(self.waiting.values()))


class SortKey(NamedTuple):
    """The position of an object in the order in which an instance's objects are served."""

    stage: tuple[int, int] = (0, 0)
    """
    The major sort key: the object's group (see `sort_key`), and the type of its claim.

    If the objects of one stage free or create space, waiting objects are retried before the next stage
    begins.
    """
    rank: int = 0
    """The order within a stage, such as the prefix length."""
    age: tuple[str, int, str] = ("", 0, "")


def sort_key(item: Object | None, claim: Claim | None) -> SortKey:
    """
    Returns an object's sort key, which keeps new claims from taking what older ones had or are waiting for.

    Deletions come first, then objects with a prefix in their status, then objects that used to have one, and
    finally waiting or new objects. Within each group, outer prefixes come before inner ones, static claims
    before dynamic ones, and older objects before newer ones.
    """
    if item is None or claim is None or is_deleted(item):
        return SortKey()
    is_waiting = is_refused(item)
    if status_prefix(item):
        group = 3 if is_waiting else 1
    elif claim.hint:
        group = 2
    else:
        group = 3
    # Within a group, the stages are: prefixes that are known in advance (0), static addresses (1), other
    # prefixes (2) and dynamic addresses (3).
    known_prefix = claim.static or (claim.hint if group < 3 else None)  # noqa: PLR2004 - the last group
    if claim.is_prefix and known_prefix is not None:
        return SortKey((group, 0), known_prefix.network.prefixlen, age(item))
    if claim.is_prefix:
        return SortKey((group, 2), 0 if is_waiting else claim.length or 0, age(item))
    return SortKey((group, 1 if claim.static else 3), int(claim.index is None), age(item))


def wants_space(item: Object | None) -> bool:
    """Returns whether an object may request a prefix or address that it does not have yet."""
    return item is not None and not is_deleted(item) and (not status_prefix(item) or is_refused(item))


def takes_free_space(claim: Claim | None) -> bool:
    """
    Returns whether a claim lets the planner choose any free part of an outer prefix.

    The planner might choose a part that an object which has not arrived yet requests explicitly.
    """
    if claim is None or claim.static or claim.hint:
        return False
    return claim.is_prefix or claim.kind is nesting.PrefixKind.LOOPBACK


def shape_of(claim: Claim) -> Hashable:
    """Returns a key that is equal for claims which compete for the same free space."""
    return claim.kind, claim.family, claim.length, claim.index, claim.selector, claim.static
