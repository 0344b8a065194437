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
    DaemonExited,
    Fact,
    KeyAllocated,
    NameRequested,
    NameResult,
    PowerLost,
    RecordsLost,
    RemovalRequested,
    Removed,
)


@dataclass(frozen=True, slots=True)
class _Guarantee:
    """An acknowledged allocation of a cluster-wide key or a shared address."""

    request: NameRequested
    addresses: tuple[Address, ...]
    since: float


class Keys:
    """Checks that the responses of different daemons for the same name are consistent."""

    name = "keys"

    def __init__(self) -> None:
        self._ordinary = Acknowledged()
        """The allocations of ordinary keys."""
        self._pending: dict[int, NameRequested] = {}
        self._outdated: set[int] = set()
        """The numbers of the pending requests whose responses may be outdated."""
        self._guarantees: dict[str | None, _Guarantee] = {}
        """The allocation that each key is guaranteed to hold."""
        self._released_remotely: set[str | None] = set()
        """The keys whose release was forwarded to all members."""
        self._unguaranteed: set[str | None] = set()
        """
        The keys without any guarantee, because a delayed duplicate of their release may still arrive.

        A daemon that has restarted in the meantime cannot recognize such a message as a duplicate.
        """

    def on_fact(self, fact: Fact) -> Iterator[str]:
        tracked = self._ordinary.on_fact(fact)
        match fact:
            case NameRequested():
                self._start_request(fact)
            case NameResult():
                yield from self._check_response(self._pending.pop(fact.request_id), fact)
            case KeyAllocated() if tracked is not None:
                for guarantee in self._guarantees.values():
                    if overlaps(guarantee.addresses, self._ordinary.addresses(tracked.holder)):
                        yield (
                            f"{_describe(guarantee)}, but {tracked.request.machine} allocated it to "
                            f"{tracked.request.key}"
                        )
            case RecordsLost() | RemovalRequested() | Removed() | PowerLost(permanently=True):
                self._invalidate(lambda _asked: True)
            case PowerLost():  # containers do not outlive their host
                self._invalidate(lambda request: request.machine == fact.machine and _is_container(request))
            case DaemonExited():
                self._unguaranteed |= self._released_remotely
                self._invalidate(lambda request: request.key in self._unguaranteed)
            case _:
                pass

    def _start_request(self, request: NameRequested) -> None:
        """Records a request. A release ends the key's guarantee, even for requests that are still pending."""
        if request.body is None:
            self._invalidate(lambda other: other.name == request.name and request.key in {None, other.key})
        elif request.key in self._unguaranteed or any(
            other.body is None and other.key == request.key for other in self._pending.values()
        ):
            self._outdated.add(request.request_id)
        if request.remote:
            self._released_remotely.add(request.key)
        if request.request_id:
            self._pending[request.request_id] = request

    def _invalidate(self, matches: Callable[[NameRequested], bool]) -> None:
        """Drops the guarantees of all matching requests, and marks their pending responses as outdated."""
        self._guarantees = {
            key: guarantee for key, guarantee in self._guarantees.items() if not matches(guarantee.request)
        }
        self._outdated.update(number for number, request in self._pending.items() if matches(request))

    def _check_response(self, request: NameRequested, response: NameResult) -> Iterator[str]:
        """Reports a response that contradicts an existing guarantee, and records the new guarantee."""
        is_outdated = request.request_id in self._outdated
        self._outdated.discard(request.request_id)
        if request.body is None or not response.addresses:
            return
        new = _Guarantee(request, response.addresses, response.when)
        if request.body.durable and not response.durable:
            yield f"{_describe(new)}, but not as a durable allocation, which the client requested"
        # An outdated response is wrong only if the other key held the address throughout the request.
        since = request.when if is_outdated else response.when
        for guarantee in (guarantee for guarantee in self._guarantees.values() if guarantee.since <= since):
            if guarantee.request.name != request.name and overlaps(guarantee.addresses, new.addresses):
                yield f"{_describe(new)}, but {_describe(guarantee)}"
            elif (
                guarantee.request.name == request.name
                and guarantee.addresses != new.addresses
                and not is_outdated
            ):
                yield f"{_describe(new)}, but {_describe(guarantee)} before"
        for machine, key in self._ordinary.all_holders():
            other = self._ordinary.guarantee((machine, key))
            if other is not None and other.since <= since and overlaps(other.addresses, new.addresses):
                yield f"{_describe(new)}, but {key} at {machine} has it"
        if not is_outdated:
            self._guarantees.setdefault(request.key, new)


def _is_container(request: NameRequested) -> bool:
    return request.body is not None and request.body.shared


def _describe(guarantee: _Guarantee) -> str:
    addresses = ", ".join(map(format_address, guarantee.addresses))
    return f"{guarantee.request.machine} told {guarantee.request.key} that it has {addresses}"
