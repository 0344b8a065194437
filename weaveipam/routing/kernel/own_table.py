"""Creates, compares, repairs and removes an nftables table of ours."""

from __future__ import annotations

import errno
import math
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import groupby
from typing import NamedTuple, TypeAlias

from weaveipam.routing.kernel.nft_expressions import Expressions, is_in
from weaveipam.routing.kernel.nft_netlink import (
    CHAINS,
    RULES,
    SET_ELEMENTS,
    SETS,
    TABLES,
    Connection,
    Kind,
    generation,
    read_elements,
)
from weaveipam.routing.kernel.nft_schema import HOOKS, Values, expressions_of
from weaveipam.routing.kernel.rules import MARK

Element: TypeAlias = tuple[str, bytes]
"""The name of a set, and a key in it."""

_LEASE = "lease"
HAS_LEASE = is_in(MARK.masked(bytes(4)), _LEASE)
"""Matches until the table's lease expires, so that the rule does nothing unless a process maintains it."""
_SET_TIMEOUT, _TYPE_IPV4, _TYPE_IPV6, _TYPE_MARK = 0x10, 7, 8, 19
ADDRESS_SETS = {4: {"key_type": _TYPE_IPV4, "key_len": 4}, 6: {"key_type": _TYPE_IPV6, "key_len": 16}}
_LEASE_SET = {"key_type": _TYPE_MARK, "key_len": 4, "flags": _SET_TIMEOUT}
SET_DYNAMIC, TYPE_BITS = 0x20, 6
RECORD_S, _RECORDS_MAX = 5, 8192
"""For how many seconds a set of `Definition.records` keeps an element, and how many it can have."""
_RECORD_SETS: Mapping[int, Values] = {
    version: {
        "key_type": _TYPE_MARK << TYPE_BITS | address["key_type"],
        "key_len": MARK.size + address["key_len"],
        "flags": _SET_TIMEOUT | SET_DYNAMIC,
        "timeout": (RECORD_S * 1000).to_bytes(8),
        "desc": {"size": _RECORDS_MAX},
    }
    for version, address in ADDRESS_SETS.items()
}
_UNSUPPORTED = {
    errno.ENOENT,
    errno.EOPNOTSUPP,
    errno.EAFNOSUPPORT,
    errno.EPROTONOSUPPORT,
    errno.EINVAL,
    errno.EPERM,
}
"""The errors for a missing feature. In a user namespace, new kernels reject rewriting packets with EPERM."""
_ELEMENTS_MAX = 1000
"""The most elements in one message, because the length of an attribute has 16 bits."""


class NftChain(NamedTuple):
    """A chain. Without a hook, only later chains can call it."""

    name: str
    rules: Sequence[Expressions]
    hook: str = ""
    priority: int = 0
    kind: str = "filter"
    device: str = ""


class Definition(NamedTuple):
    """The chains of a table, and the IP version of each of its sets of addresses."""

    chains: Sequence[NftChain]
    sets: Mapping[str, int] = {}
    records: Mapping[str, int] = {}
    """The IP version of each set in which rules `record` packets."""


class OwnTable:
    """A table with a lease. The methods that write raise OSError if the kernel rejects the change."""

    def __init__(self, family: int, name: str) -> None:
        self._family = family
        self.name = name
        self._definition: Definition | None = None
        """The installed definition, or None if the table is missing or another program has changed it."""
        self._elements: set[Element] = set()
        self._fingerprint: object = None
        self._generation: int | None = None
        """The generation of the ruleset at which the table was last found intact."""

    def is_supported(self, definition: Definition) -> bool:
        """Returns whether the kernel would accept a definition. Raises OSError after a transient error."""
        try:
            with Connection() as connection:
                connection.commit([*self._replace(definition), *self._renewal(1)], is_trial=True)
        except OSError as error:
            if error.errno not in _UNSUPPORTED:
                raise
            return False
        return True

    def install(self, definition: Definition, lease_s: float, elements: Iterable[Element] = ()) -> None:
        """Atomically creates or replaces the table."""
        self._definition = None
        self._elements = set(elements)
        self._generation = generation()
        changes = self._change(SET_ELEMENTS.create, self._elements)
        with Connection() as connection:
            connection.commit([*self._replace(definition), *changes, *self._renewal(lease_s)])
        self._definition = definition
        self._fingerprint = self._read_fingerprint()

    def update(
        self, added: Collection[Element] = (), removed: Collection[Element] = (), lease_s: float = 0
    ) -> None:
        """Changes the elements of the installed table, and replaces its lease unless `lease_s` is 0."""
        changes = [*self._change(SET_ELEMENTS.delete, removed), *self._change(SET_ELEMENTS.create, added)]
        if changes or lease_s:
            with Connection() as connection:
                connection.commit([*changes, *self._renewal(lease_s)])
        self._elements.difference_update(removed)
        self._elements.update(added)

    def has(self, definition: Definition) -> bool:
        """Returns whether this definition is installed, and no other program has changed the table since."""
        if definition == self._definition and (current := generation()) != self._generation:
            elements, lease_s = self.read()
            fingerprint = self._read_fingerprint()
            if elements != self._elements or not lease_s or fingerprint not in (None, self._fingerprint):
                self._definition = None
            elif fingerprint is not None:
                self._generation = current
        return definition == self._definition

    def remove(self) -> bool:
        """Deletes the table, and returns whether it existed."""
        self._definition = None
        try:  # look first, because a failed transaction blocks those of other programs for milliseconds
            with Connection() as connection:
                connection.get(TABLES, self._family, table=self.name)
        except OSError:
            return False
        with Connection() as connection:
            connection.commit([TABLES.delete(self._family, table=self.name)])
        return True

    def read(self) -> tuple[set[Element], float]:
        """Returns the kernel's elements, and the seconds until the lease expires. Empty without a table."""
        elements = set()
        lease_s = 0.0
        with suppress(OSError), Connection() as connection:
            sets = [*connection.dump(SETS, self._family, table=self.name)]
            for name in [it["name"] for it in sets if not it["flags"] & SET_DYNAMIC]:
                for element in read_elements(self._family, self.name, name):
                    if name == _LEASE:
                        lease_s = element["expiration"] / 1000
                    else:
                        elements.add((name, element["key"]["value"]))
        return elements, lease_s

    def read_records(self, name: str) -> list[bytes]:
        """Returns the keys in a set of `Definition.records`. Raises OSError if the set is missing."""
        return [element["key"]["value"] for element in read_elements(self._family, self.name, name)]

    def read_counters(self) -> Counter[str]:
        """Returns the number of packets that each chain has counted."""
        counts: Counter[str] = Counter()
        with Connection() as connection:
            for rule in connection.dump(RULES, self._family, table=self.name):
                expressions = expressions_of(rule) if b"counter" in rule.payload else ()  # decoding is slow
                counts[rule["chain"]] += sum(
                    int.from_bytes(it["packets"]) for name, it in expressions if name == "counter"
                )
        return counts

    def _read_fingerprint(self) -> object:
        """
        Returns a value that changes with the table's rules, or None if a transaction interrupts the read.

        It includes the table's handle, because `nft list ruleset` cannot express all our rules, so a table
        that was saved and loaded again is broken.
        """
        try:
            with Connection() as connection:
                table = connection.get(TABLES, self._family, table=self.name)
                rules = connection.dump(RULES, self._family, table=self.name)
                return table.payload, *(rule.payload for rule in rules)
        except OSError as error:
            return None if error.errno == errno.EAGAIN else error

    def _replace(self, definition: Definition) -> Iterator[bytes]:
        create = partial(Kind.create, family=self._family, table=self.name)
        yield from (create(TABLES), TABLES.delete(self._family, table=self.name), create(TABLES))
        # The kernel requires a set to have an ID, although the rules refer to its name.
        yield create(SETS, name=_LEASE, id=0, **_LEASE_SET)
        for name, version in definition.sets.items():
            yield create(SETS, name=name, id=0, **ADDRESS_SETS[version])
        for name, version in definition.records.items():
            yield create(SETS, name=name, id=0, **_RECORD_SETS[version])
        for chain in definition.chains:
            yield from chain_messages(self._family, self.name, chain)

    def _change(self, message: Callable[..., bytes], elements: Iterable[Element]) -> Iterator[bytes]:
        for name, group in groupby(sorted(elements), lambda element: element[0]):
            keys = [{"key": {"value": key}} for _, key in group]
            yield from element_messages(message, self._family, self.name, name, keys)

    def _renewal(self, lease_s: float) -> Iterator[bytes]:
        """Yields the changes that replace the lease. Before Linux 6.12, a timeout cannot be updated."""
        if lease_s > 0:
            element = {"key": {"value": bytes(4)}, "timeout": math.ceil(lease_s * 1000).to_bytes(8)}
            yield SET_ELEMENTS.delete(self._family, table=self.name, set=_LEASE)
            yield SET_ELEMENTS.create(self._family, table=self.name, set=_LEASE, elements=[element])


def chain_messages(family: int, table: str, chain: NftChain) -> Iterator[bytes]:
    """Yields the messages that create a chain unless it exists, and append its rules."""
    create = partial(Kind.create, family=family, table=table)
    if chain.hook:
        device = {"dev": chain.device} if chain.device else {}
        hook = {"hooknum": HOOKS[chain.hook], "priority": chain.priority, **device}
        yield create(CHAINS, name=chain.name, hook=hook, type=chain.kind)
    else:
        yield create(CHAINS, name=chain.name)
    yield from (create(RULES, chain=chain.name, expressions=rule) for rule in chain.rules)


def element_messages(
    message: Callable[..., bytes], family: int, table: str, name: str, elements: Sequence[Values]
) -> Iterator[bytes]:
    """Yields the messages that create or delete elements of the set `name`."""
    for start in range(0, len(elements), _ELEMENTS_MAX):
        yield message(family, table=table, set=name, elements=elements[start : start + _ELEMENTS_MAX])
