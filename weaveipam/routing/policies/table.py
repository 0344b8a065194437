"""
The nftables table that enforces NetworkPolicies.

Each update is one transaction that touches only what has changed. The table has no lease, so pods stay
isolated while no process runs.
"""

from __future__ import annotations

import errno
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, TypeVar

from weaveipam.routing.kernel.nft_netlink import (
    CHAINS,
    RULES,
    SET_ELEMENTS,
    TABLES,
    Connection,
    read_elements,
)
from weaveipam.routing.kernel.nft_schema import INET
from weaveipam.routing.kernel.own_table import NftChain, OwnTable, chain_messages
from weaveipam.routing.policies import messages
from weaveipam.routing.policies.chains import (
    DIRECTIONS,
    SOURCES_CHAIN,
    VERSIONS,
    base_chains,
    rules_of,
    set_name,
)
from weaveipam.routing.policies.messages import TABLE, Element, Entry, entry_of, pack

if TYPE_CHECKING:  # not imported at run time, so that the process starts faster
    from weaveipam.client.responses import PolicyChain, PolicySet, PolicyUpdate

K = TypeVar("K")
T = TypeVar("T")

_NO_ENTRY: Entry = frozenset()


class PolicyTable:
    """The desired rules, and their copy in the kernel. The methods raise OSError if the kernel refuses."""

    def __init__(self) -> None:
        self.is_wanted = False
        """Whether the daemon has sent rules. Until then, a table in the kernel is left alone."""
        self._sets: dict[str, PolicySet] = {}
        self._chains: dict[str, PolicyChain] = {}
        self._entries: dict[bytes, Entry] = {}
        self._rule_counts: dict[str, int] = {}
        """The number of rules in each chain in the kernel."""
        self._identity: tuple[int, int] | None = None
        """The handle and the flags of the installed table, or None if the table may be wrong."""
        self._intact_at: int | None = None
        """The generation of the ruleset at which the whole table was last found intact."""
        self._open: Connection | None = None

    @property
    def _connection(self) -> Connection:
        """A socket that stays open, because closing one after a transaction takes milliseconds."""
        self._open = self._open or Connection()
        return self._open

    def close(self) -> None:
        """Closes the socket, which also discards the unread responses after an error."""
        if self._open is not None:
            self._open.close()
            self._open = None

    def apply(self, update: PolicyUpdate) -> None:
        """Applies an update. After an error, `repair` tries again."""
        mode = update["mode"]
        entries = {
            pack(address): entry
            for group in update["addresses"]
            for entry in [entry_of(group)]
            for address in group["addresses"]
        }
        if mode == "changes":
            if update["sets"] or update["chains"] or entries:
                self._change(update["sets"], update["chains"], entries)
            return
        self.is_wanted, self._identity = mode in {"whole", "partial"}, None
        self._sets, self._chains = _without_deleted(update["sets"]), _without_deleted(update["chains"])
        if mode == "partial":
            entries = {**self._read_peers(), **entries}
        self._entries = {address: entry for address, entry in entries.items() if entry}
        if self.is_wanted:
            self._install()
        else:
            self.close()
            OwnTable(INET, TABLE).remove()

    def repair(self, *, is_thorough: bool) -> bool:
        """
        Installs the table again if another program has changed it, and returns whether that was necessary.

        Without `is_thorough`, this notices only a table that was deleted, replaced, disabled or flushed.
        """
        if not self.is_wanted or self._is_intact(is_thorough=is_thorough):
            return False
        self._install()
        return True

    def read_drops(self) -> dict[str, int]:
        """Returns the number of packets that each pod's chain has dropped, or nothing without a table."""
        with suppress(OSError):
            counts = OwnTable(INET, TABLE).read_counters()
            return {
                name: counts[name] for name, it in self._chains.items() if it["addresses"] and name in counts
            }
        return {}

    # Writing

    def _install(self) -> None:
        self._identity = None
        dropped = self.read_drops()
        self._intact_at = self._connection.foreign_generation()
        self._rule_counts = {}
        self._commit(self._install_messages(dropped))
        self._identity = self._read_identity()

    def _install_messages(self, dropped: Mapping[str, int]) -> Iterator[bytes]:
        create = TABLES.create(INET, table=TABLE)
        yield from (create, TABLES.delete(INET, table=TABLE), create)
        for direction in DIRECTIONS:
            yield from messages.create_map(direction)
        for name, definition in self._sets.items():
            yield from messages.create_set(name, definition)
        yield from self._chain_messages(self._chains, dropped)
        yield from messages.change_elements(
            SET_ELEMENTS.create, ((address, it) for address, entry in self._entries.items() for it in entry)
        )
        for chain in base_chains():
            self._rule_counts[chain.name] = len(chain.rules)
            yield from chain_messages(INET, TABLE, chain)

    def _change(
        self,
        sets: Mapping[str, PolicySet | None],
        chains: Mapping[str, PolicyChain | None],
        entries: Mapping[bytes, Entry],
    ) -> None:
        changes = [*self._change_messages(sets, chains, entries)]
        _merge(self._sets, sets)
        _merge(self._chains, chains)
        _merge(self._entries, {address: entry or None for address, entry in entries.items()})
        if self._identity is not None:
            with suppress(OSError):  # another program has changed the table
                self._commit(changes)
                return
        self._install()

    def _change_messages(
        self,
        sets: Mapping[str, PolicySet | None],
        chains: Mapping[str, PolicyChain | None],
        entries: Mapping[bytes, Entry],
    ) -> Iterator[bytes]:
        """Yields the changes in an order in which nothing refers to a missing set or chain."""
        for name, definition in _without_deleted(sets).items():
            yield from messages.create_set(name, definition)
        yield from (RULES.delete(INET, table=TABLE, chain=name) for name in chains if name in self._chains)
        yield from self._chain_messages(_without_deleted(chains), {})
        pairs = [(address, self._entries.get(address, _NO_ENTRY), new) for address, new in entries.items()]
        removed = (
            (address, it) for address, old, new in pairs for it in old - new if sets.get(it.name, True)
        )
        yield from messages.change_elements(SET_ELEMENTS.delete, removed)
        added = ((address, it) for address, old, new in pairs for it in new - old)
        yield from messages.change_elements(SET_ELEMENTS.create, added)
        for name in (name for name, chain in chains.items() if chain is None):
            self._rule_counts.pop(name, None)
            yield CHAINS.delete(INET, table=TABLE, name=name)
        for name in (name for name, definition in sets.items() if definition is None):
            yield from messages.delete_set(name)

    def _chain_messages(
        self, chains: Mapping[str, PolicyChain], dropped: Mapping[str, int]
    ) -> Iterator[bytes]:
        """Yields the messages that create or fill chains, those of policies before those of pods."""
        for name, chain in sorted(chains.items(), key=lambda pair: bool(pair[1]["addresses"])):
            rules = [*rules_of(chain, dropped.get(name, 0))]
            self._rule_counts[name] = len(rules)
            yield from chain_messages(INET, TABLE, NftChain(name, rules))

    def _commit(self, changes: Iterable[bytes]) -> None:
        try:
            self._connection.commit(changes)
        except OSError:
            self.close()
            raise

    # Reading

    def _is_intact(self, *, is_thorough: bool) -> bool:
        if self._identity is None:
            return False
        generation = self._connection.foreign_generation()
        if generation == self._intact_at:
            return True
        try:
            if self._read_identity() != self._identity or not self._has_rules(is_thorough=is_thorough):
                return False
            if is_thorough:
                self._intact_at = generation if self._has_elements() else None
                return self._intact_at is not None
        except OSError as error:
            self.close()
            return error.errno == errno.EAGAIN  # another program is changing its own rules
        return True

    def _read_identity(self) -> tuple[int, int]:
        table = self._connection.get(TABLES, INET, table=TABLE)
        return table["handle"], table["flags"]

    def _has_rules(self, *, is_thorough: bool) -> bool:
        if is_thorough:
            counts = Counter(rule["chain"] for rule in self._connection.dump(RULES, INET, table=TABLE))
            return counts == self._rule_counts
        return bool([*self._connection.dump(RULES, INET, table=TABLE, chain=SOURCES_CHAIN)])

    def _has_elements(self) -> bool:
        names = [*DIRECTIONS, *(name for name, it in self._sets.items() if it["ranges"] is None)]
        found = sum(
            1 for name in names for it in VERSIONS for _ in read_elements(INET, TABLE, set_name(name, it))
        )
        return found == sum(map(len, self._entries.values()))

    def _read_peers(self) -> dict[bytes, Entry]:
        """Returns what the kernel has in the sets of pods, as far as they exist there."""
        found: dict[bytes, Entry] = {}
        shared: dict[tuple[Entry, Element], Entry] = {}
        for name, definition in self._sets.items():
            for version in VERSIONS if definition["ranges"] is None else ():
                with suppress(FileNotFoundError):
                    for raw in read_elements(INET, TABLE, set_name(name, version)):
                        address, element = messages.decode_element(name, definition, raw)
                        entry = found.get(address, _NO_ENTRY)
                        found[address] = shared.setdefault((entry, element), entry | {element})
        return found


def _without_deleted(values: Mapping[str, T | None]) -> dict[str, T]:
    return {name: value for name, value in values.items() if value is not None}


def _merge(values: dict[K, T], changes: Mapping[K, T | None]) -> None:
    for key, value in changes.items():
        if value is None:
            values.pop(key, None)
        else:
            values[key] = value
