"""
Checks that all daemons return the same addresses for a cluster-wide key or a shared address.

An ordinary key is known only to the daemon that allocated it. A *cluster-wide key*, in contrast, can be
requested and released at any daemon. A *shared address* is used by several containers on different hosts, as
during the live migration of a virtual machine. Both are implemented as sticky names, so their facts are
called `NameRequested` and `NameResult`.

No other key may have those addresses. A key is guaranteed to hold its addresses from the response until a
client requests their release or a daemon loses its records. A response that overlaps with either event may be
outdated when it arrives, but it must still have been correct at some moment during its request.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass

from simulations.checkers.acknowledged import Acknowledged
from simulations.checkers.base import Address, format_address, overlaps
from simulations.simulator.facts import (
    Down,
    Fact,
    KeyAllocated,
    NameAsked,
    NameResult,
    PowerLost,
    RecordsLost,
    RemovalRequested,
    Removed,
)


@dataclass(frozen=True, slots=True)
class _Held:
    """An acknowledged allocation of a cluster-wide key or a shared address."""

    asked: NameAsked
    addresses: tuple[Address, ...]
    since: float


class Keys:
    """Checks that the responses of different daemons for the same name are consistent."""

    name = "keys"

    def __init__(self) -> None:
        self._ordinary = Acknowledged()
        """The allocations of ordinary keys."""
        self._pending: dict[int, NameAsked] = {}
        self._outdated: set[int] = set()
        """The numbers of the pending requests whose responses may be outdated."""
        self._held: dict[str | None, _Held] = {}
        """The allocation that each key is guaranteed to hold."""
        self._released_remotely: set[str | None] = set()
        """The keys whose release was forwarded to all members."""
        self._unsure: set[str | None] = set()
        """
        The keys without any guarantee, because a delayed duplicate of their release may still arrive.

        A daemon that has restarted in the meantime cannot recognize such a message as a duplicate.
        """

    def on_fact(self, fact: Fact) -> Iterator[str]:
        tracked = self._ordinary.on_fact(fact)
        match fact:
            case NameAsked():
                self._start_request(fact)
            case NameResult():
                yield from self._check_response(self._pending.pop(fact.request), fact)
            case KeyAllocated() if tracked is not None:
                for held in self._held.values():
                    if overlaps(held.addresses, self._ordinary.addresses(tracked.holder)):
                        yield (
                            f"{_describe(held)}, but {tracked.asked.machine} allocated it to "
                            f"{tracked.asked.key}"
                        )
            case RecordsLost() | RemovalRequested() | Removed() | PowerLost(permanently=True):
                self._invalidate(lambda _asked: True)
            case PowerLost():  # containers do not outlive their host
                self._invalidate(lambda asked: asked.machine == fact.machine and _is_container(asked))
            case Down():
                self._unsure |= self._released_remotely
                self._invalidate(lambda asked: asked.key in self._unsure)
            case _:
                pass

    def _start_request(self, asked: NameAsked) -> None:
        """Records a request. A release ends the key's guarantee, even for requests that are still pending."""
        if asked.body is None:
            self._invalidate(lambda other: other.name == asked.name and asked.key in {None, other.key})
        elif asked.key in self._unsure or any(
            other.body is None and other.key == asked.key for other in self._pending.values()
        ):
            self._outdated.add(asked.request)
        if asked.remote:
            self._released_remotely.add(asked.key)
        if asked.request:
            self._pending[asked.request] = asked

    def _invalidate(self, matches: Callable[[NameAsked], bool]) -> None:
        """Drops the guarantees of all matching requests, and marks their pending responses as outdated."""
        self._held = {key: held for key, held in self._held.items() if not matches(held.asked)}
        self._outdated.update(number for number, asked in self._pending.items() if matches(asked))

    def _check_response(self, asked: NameAsked, response: NameResult) -> Iterator[str]:
        """
        Reports a response that contradicts an existing guarantee, and records the guarantee that it gives.
        """
        is_outdated = asked.request in self._outdated
        self._outdated.discard(asked.request)
        if asked.body is None or not response.addresses:
            return
        new = _Held(asked, response.addresses, response.when)
        if asked.body.durable and not response.durable:
            yield f"{_describe(new)}, but not as a durable allocation, which the client requested"
        # An outdated response is wrong only if the other key held the address throughout the request.
        since = asked.when if is_outdated else response.when
        for held in (held for held in self._held.values() if held.since <= since):
            if held.asked.name != asked.name and overlaps(held.addresses, new.addresses):
                yield f"{_describe(new)}, but {_describe(held)}"
            elif held.asked.name == asked.name and held.addresses != new.addresses and not is_outdated:
                yield f"{_describe(new)}, but {_describe(held)} before"
        for machine, key in self._ordinary.all_holders():
            other = self._ordinary.held((machine, key))
            if other is not None and other.since <= since and overlaps(other.addresses, new.addresses):
                yield f"{_describe(new)}, but {key} at {machine} has it"
        if not is_outdated:
            self._held.setdefault(asked.key, new)


def _is_container(asked: NameAsked) -> bool:
    return asked.body is not None and asked.body.shared


def _describe(held: _Held) -> str:
    addresses = ", ".join(map(format_address, held.addresses))
    return f"{held.asked.machine} told {held.asked.key} that it has {addresses}"
