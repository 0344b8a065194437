"""
Checks that a sticky name keeps its addresses from the first response on, and stays released once released.

A *sticky name*, such as that of a StatefulSet pod, gets the same addresses on whichever node it is requested.
One daemon holds the name, and the electors (voting members) store copies of it. Two cases are exempt from the
check, because no protocol could preserve the name in them:

- A quorum of the electors is lost, and so is a daemon that may have held the name, so all copies may be gone.
  This does not excuse the loss of a single daemon after the name was replicated, even if that daemon was the
  only elector.
- A daemon with a restored disk served without waiting for the members that have newer state.

Nothing is guaranteed for a name while a request to release it is pending, or if that request never got a
response.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import TypeAlias

from ring.address import Family, meeting
from ring.ring import Peer
from simulations.checkers.base import Address, PendingRequests, format_address, overlaps
from simulations.checkers.electorate import Electorate
from simulations.simulator.facts import (
    Fact,
    KeyAllocated,
    KeyReleased,
    KeyRequested,
    Observed,
    OwnershipReport,
    RecordsLost,
)
from weaveipam.core.protocol.keys import IDLE_NAME_PREFIX
from weaveipam.core.protocol.values import RingId
from weaveipam.core.state.sticky_names import name_address, sticky_name_of

_Key: TypeAlias = tuple[str, str]
"""A network, and a sticky name in it."""


@dataclass(slots=True)
class _Name:
    """What the responses so far guarantee about one sticky name."""

    addresses: tuple[Address, ...] = ()
    """The addresses that the name is guaranteed to have. Empty if there is no guarantee."""
    is_released: bool = False
    """Whether the name was definitely released, and has not been requested since."""
    is_replicated: bool = False
    """Whether the name had these addresses when the cluster was last fully replicated."""
    holders: set[Peer] = field(default_factory=set)
    """
    The daemons that may currently hold the name.

    These are the daemon that served it last, and every daemon that has since received a request for the name
    or become its owner.
    """


class Names:
    """Checks that sticky names keep their addresses, whichever nodes are lost or return."""

    name = "names"

    def __init__(self) -> None:
        self._pending = PendingRequests()
        self._electorate = Electorate()
        self._names: dict[_Key, _Name] = {}
        self._overlapping: set[int] = set()
        """The numbers of allocation and release requests that overlapped for the same name."""
        self._served_stale_state = False
        """Whether a daemon with a restored disk served without reaching an up-to-date member."""

    def on_fact(self, fact: Fact) -> Iterator[str]:
        request = self._pending.on_fact(fact)
        self._electorate.on_fact(fact)
        match fact:
            case KeyRequested() if _name_of(fact):
                self._start_request(fact)
            case KeyAllocated() if request is not None:
                yield from self._check_allocation(request, fact)
            case KeyReleased() if request is not None and _name_of(request) and fact.addresses:
                yield from self._check_release(request, fact)
            case OwnershipReport():
                self._note_holder(fact)
            case Observed(replicated=True):
                for name in self._names.values():
                    name.is_replicated = bool(name.addresses)
            case Observed(settled=True):
                for machine, view in fact.views.items():
                    revived = (key for key in sorted(view.names) if self._names.get(key, _Name()).is_released)
                    yield from (
                        f"the name {key[1]} was released, but {machine} has it again" for key in revived
                    )
            case RecordsLost(isolated=True):
                self._served_stale_state = True
            case _:
                pass
        self._exempt()

    def _exempt(self) -> None:
        """Stops tracking the names that may legitimately have been lost."""
        if self._served_stale_state:
            self._names.clear()
        elif self._electorate.has_no_quorum:
            self._exempt_names_of(self._electorate.lost)

    def _exempt_names_of(self, lost: set[Peer]) -> None:
        """Stops tracking the names that a lost daemon may have held, unless a replica must have survived."""
        is_one_loss = self._electorate.losses_since_replication <= 1
        self._names = {
            key: name
            for key, name in self._names.items()
            if lost.isdisjoint(name.holders) or (is_one_loss and name.is_replicated)
        }

    def _note_holder(self, owns: OwnershipReport) -> None:
        """
        Adds a daemon to the holders of each name whose *name address* it owns.

        Each name hashes to an address in a reserved IPv6 range, and the owner of that address is responsible
        for the name. A name can move without a client request, when its daemon leaves, is cordoned or is
        removed.
        """
        for (network, text), name in self._names.items():
            if meeting(owns.ranges.get(RingId(network, Family.V6), ()), name_address(text)):
                name.holders.add(owns.identity)

    def _start_request(self, request: KeyRequested) -> None:
        key = _key_of(request)
        name = self._names.setdefault(key, _Name())
        name.holders.add(request.identity)
        if request.is_allocation:
            name.is_released = False
        else:
            name.addresses, name.is_replicated = (), False
        for other in self._pending:
            if other.is_allocation != request.is_allocation and _key_of(other) == key:
                self._overlapping.update((other.request_id, request.request_id))

    def _check_allocation(self, request: KeyRequested, response: KeyAllocated) -> Iterator[str]:
        key, addresses = _key_of(request), response.addresses
        for other, name in self._names.items():
            if other != key and overlaps(name.addresses, addresses):
                name.addresses = ()
                yield (
                    f"{request.machine} allocated {_format(addresses)}, which belongs to the name "
                    f"{other[1]}, to {request.key}"
                )
        if not _name_of(request) or request.request_id in self._overlapping:
            return
        name = self._names.setdefault(key, _Name())
        previous, name.addresses = name.addresses, addresses
        name.holders = {
            request.identity,
            *(other.identity for other in self._pending if _key_of(other) == key),
        }
        if previous and previous != addresses:
            new, old = _format(addresses), _format(previous)
            yield (
                f"{request.machine} allocated {new} to {request.key} under the name {key[1]}, which had {old}"
            )

    def _check_release(self, request: KeyRequested, response: KeyReleased) -> Iterator[str]:
        name, text = (
            self._names.setdefault(_key_of(request), _Name(holders={request.identity})),
            _name_of(request),
        )
        if name.is_released:
            yield (
                f"the name {text} was released, but {request.machine} has {_format(response.addresses)} again"
            )
        name.is_released = request.request_id not in self._overlapping


def _key_of(request: KeyRequested) -> _Key:
    return request.network if request.body is None else request.body.network, _name_of(request)


def _name_of(request: KeyRequested) -> str:
    """Returns the sticky name that a request allocates or releases, or an empty string if it has none."""
    if request.is_allocation:
        return sticky_name_of(request.body) if request.body is not None and request.body.sticky else ""
    return request.key.removeprefix(IDLE_NAME_PREFIX) if request.key.startswith(IDLE_NAME_PREFIX) else ""


def _format(addresses: tuple[Address, ...]) -> str:
    return ", ".join(map(format_address, addresses))
