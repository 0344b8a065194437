"""
Remembers the addresses that Services have recently released, and which Services had them.

DNS records and clients outlive a Service. So a recreated Service gets its address back, and any other Service
gets that address last. The record only orders the free addresses, so losing it breaks no guarantee.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.services.service import parse_ips

ENTRIES_MAX = 4000
"""The most addresses, and the most names, in the record. They take at most 700 kB of a ConfigMap's 1 MiB."""


class Releases:
    """
    The released addresses, oldest first. This class performs no I/O.

    `moved` is called with an address after it has entered the record, and after it has left it.
    """

    def __init__(self, moved: Callable[[AddressRange], None]) -> None:
        self.on_change: Callable[[], None] = lambda: None
        self._moved = moved
        self._names: dict[AddressRange, list[str]] = {}
        """The Services that last had each address, as `NAMESPACE/NAME`."""
        self._addresses: dict[str, list[AddressRange]] = {}
        self._name_count = 0
        self._ages: dict[AddressRange, int] = {}
        self._serial = 0

    def __contains__(self, ip: AddressRange) -> bool:
        return ip in self._names

    def __iter__(self) -> Iterator[AddressRange]:
        return iter(self._names)

    def position(self, ip: AddressRange) -> int:
        """Returns a number for a recorded address that is higher for later releases."""
        return self._ages[ip]

    def of(self, name: str) -> Sequence[AddressRange]:
        """Returns the addresses that a Service had last, unless another Service has had them since."""
        return self._addresses.get(name, ())

    def add(self, ip: AddressRange, *names: str) -> None:
        """Records the latest release. `names` are the Services that should get the address back."""
        kept = [*dict.fromkeys((*self._names.get(ip, ()), *names))][-ENTRIES_MAX:]
        self.discard(ip)
        self._serial += 1
        self._names[ip], self._ages[ip] = kept, self._serial
        self._name_count += len(kept)
        for name in kept:
            self._addresses.setdefault(name, []).append(ip)
        self._moved(ip)
        while max(len(self._names), self._name_count) > ENTRIES_MAX:
            self.discard(next(iter(self._names)))
        self.on_change()

    def discard(self, ip: AddressRange) -> None:
        """Forgets an address, if it is recorded."""
        if ip not in self._names:
            return
        for name in self._names.pop(ip):
            self._name_count -= 1
            self._addresses[name].remove(ip)
            if not self._addresses[name]:
                del self._addresses[name]
        del self._ages[ip]
        self._moved(ip)
        self.on_change()

    def forget_service(self, name: str) -> None:
        """Ends a Service's preference for its earlier addresses, which keep their place in the order."""
        for ip in self._addresses.pop(name, ()):
            self._names[ip].remove(name)
            self._name_count -= 1
            self.on_change()

    def format(self) -> str:
        """Returns one line for each address, with the address and the names, separated by spaces."""
        return "".join(f"{' '.join((ip.address, *names))}\n" for ip, names in self._names.items())

    def load(self, text: str) -> None:
        """Adds the releases in a result of `format`, and skips lines that are invalid."""
        for words in map(str.split, text.splitlines()):
            for ip in parse_ips(words[:1]):
                self.add(ip, *words[1:])
