"""Encodes the sets and chains of the policy table as netlink messages. This module performs no I/O."""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, NamedTuple, TypeAlias

from weaveipam.routing.kernel import nft_schema
from weaveipam.routing.kernel.nft_netlink import SET_ELEMENTS, SETS
from weaveipam.routing.kernel.nft_schema import INET, Object, Values
from weaveipam.routing.kernel.own_table import ADDRESS_SETS, SET_DYNAMIC, TYPE_BITS, element_messages
from weaveipam.routing.policies.chains import VERSIONS, set_name

if TYPE_CHECKING:  # not imported at run time, so that the process starts faster
    from weaveipam.client.responses import PolicyAddresses, PolicySet

TABLE = "weaveipam-policy-gap"
"""
The name of the table.

COMPAT(0.13.0, running): that release deletes a table with this name when it starts, so a rollback leaves no
rule behind. It first parses each key as an address, unless its set is dynamic.
"""

_SET_INTERVAL, _SET_MAP, _INTERVAL_END, _TYPE_PORT, _TYPE_VERDICT = 0x4, 0x8, 0x1, 13, -0x100
_PORT_BYTES, _REGISTER_BYTES = 2, 4


class Element(NamedTuple):
    """What a set or map has for an address."""

    name: str
    """The name of the set or map, without the IP version."""
    port: int = 0
    chain: str = ""


Entry: TypeAlias = frozenset[Element]


def entry_of(group: PolicyAddresses) -> Entry:
    """Returns the elements that each address of a group has."""
    return frozenset(
        (
            *(Element(direction, chain=chain) for direction, chain in group["chains"].items()),
            *map(Element, group["sets"]),
            *(Element(name, port) for name, ports in group["ports"].items() for port in ports),
        )
    )


def pack(address: str) -> bytes:
    """Returns an address in network byte order."""
    return socket.inet_pton(socket.AF_INET6 if ":" in address else socket.AF_INET, address)


def create_map(direction: str) -> Iterator[bytes]:
    """Yields the messages that create the empty maps of a direction."""
    for version in VERSIONS:
        yield _create(direction, version, **ADDRESS_SETS[version], flags=_SET_MAP, data_type=_TYPE_VERDICT)


def create_set(name: str, definition: PolicySet) -> Iterator[bytes]:
    """Yields the messages that create a set, with its ranges."""
    for version in VERSIONS:
        key = ADDRESS_SETS[version]
        if definition["has_ports"]:
            key_type, key_len = key["key_type"] << TYPE_BITS | _TYPE_PORT, key["key_len"] + _REGISTER_BYTES
            yield _create(name, version, key_type=key_type, key_len=key_len, flags=SET_DYNAMIC)  # see `TABLE`
        elif definition["ranges"] is None:
            yield _create(name, version, **key)
        else:
            yield _create(name, version, **key, flags=_SET_INTERVAL)
            bounds = [*_bounds_of(definition["ranges"], key["key_len"])]
            yield from element_messages(SET_ELEMENTS.create, INET, TABLE, set_name(name, version), bounds)


def delete_set(name: str) -> Iterator[bytes]:
    """Yields the messages that delete a set that no rule uses."""
    return (SETS.delete(INET, table=TABLE, name=set_name(name, version)) for version in VERSIONS)


def change_elements(
    message: Callable[..., bytes], elements: Iterable[tuple[bytes, Element]]
) -> Iterator[bytes]:
    """Yields the messages that create or delete the elements of packed addresses."""
    keys: dict[tuple[Element, int], list[bytes]] = {}
    for address, element in elements:
        keys.setdefault((element, len(address)), []).append(address)
    for (element, size), addresses in keys.items():
        name = set_name(element.name, 4 if size == ADDRESS_SETS[4]["key_len"] else 6)
        yield from element_messages(message, INET, TABLE, name, [_encode(it, element) for it in addresses])


def decode_element(name: str, definition: PolicySet, element: Object) -> tuple[bytes, Element]:
    """Returns the packed address and the element for an element of a set of pods in the kernel."""
    key: bytes = element["key"]["value"]
    if not definition["has_ports"]:
        return key, Element(name)
    return key[:-_REGISTER_BYTES], Element(name, int.from_bytes(key[-_REGISTER_BYTES:][:_PORT_BYTES]))


def _create(name: str, version: int, **values: int) -> bytes:
    # The kernel requires a set to have an ID, although the rules refer to its name.
    return SETS.create(INET, table=TABLE, name=set_name(name, version), id=0, **values)


def _encode(address: bytes, element: Element) -> Values:
    if element.port:
        address += element.port.to_bytes(_PORT_BYTES).ljust(_REGISTER_BYTES, b"\0")
    key: Mapping[str, object] = {"key": {"value": address}}
    if not element.chain:
        return key
    return {**key, "data": {"verdict": {"code": nft_schema.VERDICTS["goto"], "chain": element.chain}}}


def _bounds_of(ranges: Iterable[Iterable[str]], size_bytes: int) -> Iterator[Values]:
    """Yields the elements for the ranges of one IP version. The end of the address space needs none."""
    for first, last in (map(pack, bounds) for bounds in ranges):
        if len(first) == size_bytes:
            yield {"key": {"value": first}}
            if last.strip(b"\xff"):
                end = (int.from_bytes(last) + 1).to_bytes(size_bytes)
                yield {"key": {"value": end}, "flags": _INTERVAL_END}
