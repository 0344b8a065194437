"""
Parses the state directory of one host-local network, which has a file for each allocated address.

Each file is named after its address, and underscores may replace the colons of an IPv6 address. The file
contains the container ID and, except in old releases, the interface name on a second line. The directory also
contains the bookkeeping files `lock` and `last_reserved_ip.N`.

A file reserves its address regardless of its content. host-local does not fsync the files, so after a power
failure they can be empty or full of zeros.

Source: the plugin's store, `plugins/ipam/host-local/backend/disk`, of containernetworking/plugins.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

from ring.address import format_address, parse_address
from weaveipam.integrations.migration.address_cells import PREFIX
from weaveipam.integrations.migration.entries import Attachment, Fault, Findings, SourceEntry, quote_short

FILE_BYTES_MAX = 4096
"""An upper bound for the size of a file with a container ID and an interface name."""

_LINE_COUNTS = (1, 2)
_NAME = re.compile(r"[!-~]+")


def is_bookkeeping_file(name: str) -> bool:
    """Returns whether a file name is one of host-local's bookkeeping files, which reserve no address."""
    return name in {"lock", "last_reserved_ip"} or name.startswith("last_reserved_ip.")


def read_directory(files: Iterable[tuple[str, str, bytes]]) -> Findings:
    """
    Returns the addresses in a directory. If a file has no container ID, its key is `imported/ADDRESS`.

    Args:
        files: For each file, its name, its location for messages, and its first `FILE_BYTES_MAX` + 1 bytes.
    """
    entries: list[SourceEntry] = []
    faults: list[Fault] = []
    for name, where, content in sorted(files):
        if is_bookkeeping_file(name):
            continue
        try:
            address = parse_address(name.replace("_", ":"))
        except ValueError:
            faults.append(Fault(where, f"the file name {quote_short(name)} is not an address"))
            continue
        entries.append(
            SourceEntry(where, address, _parse_attachment(content) or PREFIX + format_address(*address))
        )
    unnamed = sum(isinstance(entry.holder, str) for entry in entries)
    facts = {"no container": f"{unnamed}; only weaveipam release --key frees them"} if unnamed else {}
    return Findings(tuple(entries), tuple(faults), facts)


def _parse_attachment(content: bytes) -> Attachment | None:
    """Parses a file's container ID and interface name. Returns None if the content is invalid."""
    if len(content) > FILE_BYTES_MAX:
        return None
    names = [line.strip() for line in content.decode("ascii", "replace").rstrip("\0 \t\r\n").split("\n")]
    return Attachment(*names) if len(names) in _LINE_COUNTS and all(map(_NAME.fullmatch, names)) else None
