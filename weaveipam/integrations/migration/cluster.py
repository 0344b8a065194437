"""
Data types and parsing helpers for importing from a cluster-wide IPAM, such as Calico or whereabouts.

The IPAM that is being replaced is called the *source*. Its state is read from Kubernetes objects, and
converted to a `SourceCluster`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from ring.address import Family, Range
from weaveipam.core.protocol.wording import nearest
from weaveipam.integrations.migration.address_cells import read_address
from weaveipam.integrations.migration.entries import Fault, FormatError, SourceEntry, quote_short
from weaveipam.integrations.migration.fields import unknown_keys

Object = Mapping[str, Any]
"""A Kubernetes object, as decoded from JSON."""


@dataclass(frozen=True, slots=True)
class SourcePool:
    """A pool of the source IPAM."""

    name: str
    family: Family
    range: Range
    settings: Mapping[str, Any]
    """The settings for the new weaveipam pool, as in the configuration file, except `name` and `ranges`."""
    reserved: tuple[Range, ...] = ()
    """The addresses that may be allocated only when a request specifies them, sorted."""
    busy: tuple[Range, ...] = ()
    """
    The addresses that the source has allocated, or may allocate during the migration, sorted.

    The import reserves these ranges. Adjacent ones are not merged, so that a later import can recognize each
    range that an earlier import has reserved.
    """
    notes: tuple[str, ...] = ()
    """Messages about settings of the source pool that have no equivalent in weaveipam."""
    network: str = ""
    """The pool's address space if the source has several, or empty for the unnamed one."""
    assignable: tuple[Range, ...] | None = None
    """
    The parts of `range` from which NetworkAttachmentDefinitions (NADs) can assign addresses, sorted.

    Addresses of `range` that are neither in these parts nor in `busy` may belong to other pools. The value is
    empty if no NAD assigns addresses from the range, and None if the source does not use NADs.
    """


@dataclass(frozen=True, slots=True)
class SourceCluster:
    """The pools and allocated addresses of the source IPAM, across all nodes."""

    pools: tuple[SourcePool, ...]
    """The pools. A pool comes before any smaller pool that it contains."""
    entries: tuple[SourceEntry, ...]
    """The addresses in use, each with its node."""
    faults: tuple[Fault, ...] = ()
    facts: Mapping[str, str] = field(default_factory=dict)
    """Additional information for the user, as messages keyed by topic."""
    unrecorded: tuple[SourceEntry, ...] = ()
    """Addresses that pods report in their status, but that the source has no record of."""
    cni_networks: Mapping[str, str] = field(default_factory=dict)
    """Maps the name of each CNI network to the named address space that it selects."""

    def at(self, node: str) -> tuple[SourceEntry, ...]:
        """Returns the addresses in use on a node."""
        return tuple(entry for entry in self.entries if entry.node == node)

    def elsewhere(self, node: str) -> Counter[str]:
        """Returns the number of addresses in use on each node other than `node`."""
        return Counter(entry.node for entry in self.entries if entry.node != node)


def name_of(item: Object) -> str:
    """Returns an object's kind and name, for messages."""
    return f"{item.get('kind')} {mapping_field(item, 'metadata').get('name', 'without a name')}"


@contextmanager
def prefix_errors(item: Object) -> Iterator[None]:
    """Prefixes the message of any `FormatError` in the `with` block with the object's kind and name."""
    try:
        yield
    except FormatError as error:
        raise FormatError(f"{name_of(item)}: {error}") from None


class SpecKeys(NamedTuple):
    """The known keys in the `spec` of one kind of object."""

    read: tuple[str, ...]
    """The keys that the importer reads."""
    harmless: tuple[str, ...] = ()
    """The keys that are valid, but do not affect addresses."""


def group_by_kind(
    objects: Iterable[Object], versions: Sequence[str], kinds: Mapping[str, SpecKeys]
) -> tuple[dict[str, list[Object]], dict[str, str]]:
    """
    Groups the source's objects by kind, and ignores objects of other kinds and API versions.

    Returns:
        The objects by kind, and an entry for `SourceCluster.facts` that lists any unknown keys in them.

    Raises:
        FormatError: a kind, API version or key is misspelt. Ignoring that object or key would make the import
            create wrong pools, or leave addresses free that are in use.
    """
    by_kind: dict[str, list[Object]] = {kind: [] for kind in kinds}
    unknown: set[str] = set()
    for item in objects:
        with prefix_errors(item):
            if _is_wanted(item, versions, kinds):
                kind, spec = item["kind"], item.get("spec")
                keys = unknown_keys(item, ("spec", "metadata"), ("apiVersion", "kind", "status"))
                inner = unknown_keys(spec, *kinds[kind]) if isinstance(spec, Mapping) else ()
                unknown.update(f"{quote_short(key)} in {kind}" for key in (*keys, *inner))
                by_kind[kind].append(item)
    return by_kind, {"ignored_keys": ", ".join(sorted(unknown))} if unknown else {}


def _is_wanted(item: Object, versions: Sequence[str], kinds: Collection[str]) -> bool:
    kind, version = str(item.get("kind")), str(item.get("apiVersion") or "")
    if version in versions:
        if kind not in kinds and (suggestion := nearest(kind, kinds)):
            raise FormatError(f"there is no kind {quote_short(kind)}. Did you mean {suggestion}?")
    elif kind in kinds and (not version or nearest(version, versions)):
        raise FormatError(f"apiVersion is {quote_short(version)}, and must be {' or '.join(versions)}")
    return version in versions and kind in kinds


def mapping_field(parent: Object, key: str) -> Object:
    """Returns the mapping under a key, or {} if it is missing. Raises FormatError for other types."""
    value = parent.get(key)
    if value is not None and not isinstance(value, Mapping):
        raise FormatError(f"{key} is {quote_short(str(value))}, and must be an object")
    return value or {}


def list_field(parent: Object, key: str) -> list[Any]:
    """Returns the list under a key, or [] if it is missing. Raises FormatError for other types."""
    value = parent.get(key)
    if value is not None and not isinstance(value, list):
        raise FormatError(f"{key} is {quote_short(str(value))}, and must be a list")
    return value or []


def parse_subnet(text: object) -> tuple[Family, Range]:
    """Parses a CIDR, whose host bits may be set, or a single address. Raises FormatError."""
    try:
        family, address = read_address(str(text))
    except ValueError as error:
        raise FormatError(str(error)) from None
    size = 1 << (family.bits - int(str(text).partition("/")[2] or family.bits))
    return family, Range(address - address % size, address - address % size + size)
