"""
Extracts the addresses that Weave Net has allocated, from its store or from its daemon's output.

Four formats are supported:

- the BoltDB store `weave-netdata.db`;
- the JSON response to `GET /ip`, which has full container IDs;
- the JSON output of `weave report`, which has the address range, but no allocated addresses;
- the text output of `weave ps`.

Source: `db/boltdb.go`, `ipam/allocator.go`, `ipam/ring/ring.go`, `ipam/http.go`, `ipam/status.go` and the
script `weave` of weaveworks/weave.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping
from typing import Any, TypeVar

from ring.address import Family, Range, format_range, parse_address, parse_range
from weaveipam.core.protocol.text import decode_text
from weaveipam.integrations.migration import bolt, gob
from weaveipam.integrations.migration.address_cells import PREFIX, read_address
from weaveipam.integrations.migration.entries import (
    Attachment,
    Fault,
    Findings,
    FormatError,
    SourceEntry,
    quote_short,
)

T = TypeVar("T")

STORE_VERSION = 1
"""The supported format version, which is the first byte of the store's `version` value."""

_TYPE_NAMES: Mapping[type, str] = {dict: "an object", list: "a list", str: "a text"}
_OWNED, _RING, _PEER = b"ownedAddresses", b"ring", b"peername"
_MAC = re.compile(r"[0-9a-f]{2}(?::[0-9a-f]{2}){5}", re.ASCII)
_STATUS_LINE = re.compile(r"\d+ IPs \(\s*[\d.]+% of total\)")


def read_weave(content: bytes, name: str) -> Findings:
    """
    Returns the addresses that one Weave Net daemon has allocated, and facts about its address range.

    Args:
        content: The file's content, in any of the supported formats.
        name: The file's name, for messages.

    Raises:
        FormatError: the content has an unsupported format, or is damaged.
    """
    try:
        if "\0" in decode_text(content[: bolt.PAGE_SIZES[0]], lenient=True):
            return _read_store(content, name)
        text = decode_text(content)
        if text.lstrip().startswith("{"):
            return _read_json(text, name)
        return _read_lines(text, name)
    except (ValueError, RecursionError) as error:
        raise FormatError(f"{name}: {error}") from None


def _read_store(content: bytes, name: str) -> Findings:
    stored = bolt.read_bucket(content, b"top")
    version = stored.get(b"version", b"")
    if version[:1] != bytes([STORE_VERSION]):
        raise FormatError(f"its version is {version.hex() or 'missing'}, and only {STORE_VERSION} is known")
    values = {key: gob.decode(stored[key]) for key in (_OWNED, _RING, _PEER) if key in stored}
    entries = tuple(
        SourceEntry(f"{name}: {quote_short(str(ident))}", (Family.V4, _address(cidr)), _holder(str(ident)))
        for ident, container in _as_dict(values.get(_OWNED)).items()
        for cidr in _as_list(_as_dict(container).get("Cidrs"))
    )
    return Findings(entries, (), _ring_facts(_as_dict(values.get(_RING)), values.get(_PEER, 0)))


def _address(cidr: object) -> int:
    return _as_int(_as_dict(cidr).get("Addr", 0), Family.V4.size)


def _ring_facts(ring: Mapping[Any, Any], peer: object) -> dict[str, str]:
    """Returns facts about the range and the peers in Weave Net's ring, or {} if the ring is empty."""
    start, stop = (_as_int(ring.get(key, 0), Family.V4.size + 1) for key in ("Start", "End"))
    owners = [_as_int(_as_dict(entry).get("Peer", 0), 1 << 64) for entry in _as_list(ring.get("Entries"))]
    if start >= stop or not owners:
        return {}
    mac = _as_int(peer, 1 << 64).to_bytes(8, "big")[2:].hex(":")
    return {"peer": mac, "peers": str(len(set(owners))), **_range_facts(Range(start, stop))}


def _range_facts(addresses: Range) -> dict[str, str]:
    text = format_range(Family.V4, addresses)
    return {"range": text, "pool_option": f"--pool pods={text}"}


def _read_json(text: str, name: str) -> Findings:
    """Parses the response to `GET /ip`, or the output of `weave report`."""
    document = _as_dict(json.loads(text))
    if isinstance(document.get("IPAM"), dict):
        return Findings((), (), _report_facts(document["IPAM"]))
    if "owned" not in document:
        raise FormatError("expected the response to GET /ip or `weave report`, with a field owned or IPAM")
    rows: list[tuple[str, Attachment | str, str]] = []
    for entry in map(_as_dict, _as_list(document["owned"])):
        ident = _as_str(entry.get("containerid"))
        if "addrs" not in entry:
            raise FormatError(f"an entry of owned has no field addrs, only {quote_short(', '.join(entry))}")
        where, holder = f"{name}: {quote_short(ident)}", _holder(ident)
        rows += [(where, holder, _as_str(text)) for text in _as_list(entry.get("addrs"))]
    return _parse_entries(rows)


def _report_facts(ipam: Mapping[Any, Any]) -> dict[str, str]:
    family, addresses = parse_range(_as_str(ipam.get("Range")))
    if family is not Family.V4:
        raise FormatError("the range is IPv6, which Weave Net does not support")
    peers = {_as_str(_as_dict(entry).get("Peer")) for entry in _as_list(ipam.get("Entries"))}
    return {"peers": str(len(peers)), **_range_facts(addresses)}


def _read_lines(text: str, name: str) -> Findings:
    """
    Parses the output of `weave ps`, in which each line has an ID, a MAC address and any IP addresses.

    The container IDs are abbreviated, so they cannot be used for attachment keys. As a result, deleting such
    a container does not release its addresses.
    """
    if _STATUS_LINE.search(text):
        raise FormatError(
            "`weave status ipam` only counts addresses. Use weave-netdata.db, or the output of curl "
            "http://127.0.0.1:6784/ip"
        )
    rows: list[tuple[str, Attachment | str, str]] = []
    for number, line in enumerate(text.split("\n"), 1):
        fields = line.split()
        if fields and not (fields[1:] and _MAC.fullmatch(fields[1])):
            raise FormatError(
                f"line {number}: expected a line of `weave ps`: an id, a hardware address, and addresses; "
                "or use weave-netdata.db, or the response to GET /ip"
            )
        rows += [(f"{name}:{number}", PREFIX + fields[0], text) for text in fields[2:]]
    return _parse_entries(rows)


def _parse_entries(rows: Iterable[tuple[str, Attachment | str, str]]) -> Findings:
    entries: list[SourceEntry] = []
    faults: list[Fault] = []
    for where, holder, text in rows:
        try:
            entries.append(SourceEntry(where, read_address(text), holder))
        except ValueError as error:
            faults.append(Fault(where, str(error)))
    return Findings(tuple(entries), tuple(faults))


def _holder(ident: str) -> Attachment | str:
    """
    Converts the owner ID of a Weave Net address to a container attachment or an allocation key.

    The bridge's own address has the ID `weave:expose`, and an address that was already in use when Weave Net
    started has itself as the ID. Both get a key. Any other ID is a container ID, whose interface is not
    recorded.
    """
    try:
        parse_address(ident)
    except ValueError:
        return PREFIX + ident if ":" in ident else Attachment(ident)
    return PREFIX + ident


def _as_dict(value: object) -> Mapping[Any, Any]:
    return _check_type(value, dict)


def _as_list(value: object) -> list[Any]:
    return _check_type(value, list)


def _as_str(value: object) -> str:
    return _check_type(value, str)


def _check_type(value: object, kind: type[T]) -> T:
    """Returns the value after checking its type. None becomes the type's empty value."""
    if value is not None and not isinstance(value, kind):
        raise FormatError(f"found {quote_short(repr(value))} where {_TYPE_NAMES[kind]} was expected")
    return kind() if value is None else value


def _as_int(value: object, stop: int) -> int:
    """Returns the value after checking that it is an integer in `range(stop)`."""
    if type(value) is not int or not 0 <= value < stop:
        raise FormatError(f"{quote_short(str(value))} where a number below {stop} was expected")
    return value
