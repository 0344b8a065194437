"""
Reads the directory of a network of host-local, with one file for each address in use.

The name of a file is its address. It contains the container's id and, except in old releases, the name of the
interface on a second line.  Colons of IPv6 addresses may be replaced by underscores.  host-local also has the
files `lock` and `last_reserved_ip.N` there.

A file reserves its address, whatever its content is.  host-local does not sync the files, so after a power
cut they can be empty or full of zeros.
Source: the plugin's store, `plugins/ipam/host-local/backend/disk`, of containernetworking/plugins.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

from ring.address import format_address, parse_address
from weaveipam.integrations.migration.address_list import PREFIX
from weaveipam.integrations.migration.entries import Attachment, Fault, Findings, SourceEntry, short

FILE_BYTES_MAX = 4096
"""More than the bytes of a container's id and an interface's name."""

_LINES = (1, 2)
_NAME = re.compile(r"[!-~]+")


def is_note(name: str) -> bool:
    """Whether a file is host-local's lock or its last reserved address, and so reserves nothing."""
    return name in {"lock", "last_reserved_ip"} or name.startswith("last_reserved_ip.")


def read_directory(files: Iterable[tuple[str, str, bytes]]) -> Findings:
    """
    The addresses in a directory. Without a container in the file, the key is `imported/ADDRESS`.

    Args:
        files: For each file its name, its place for messages, and its first `FILE_BYTES_MAX` + 1 bytes.
    """
    entries: list[SourceEntry] = []
    faults: list[Fault] = []
    for name, where, content in sorted(files):
        if is_note(name):
            continue
        try:
            address = parse_address(name.replace("_", ":"))
        except ValueError:
            faults.append(Fault(where, f"the file name {short(name)} is not an address"))
            continue
        entries.append(SourceEntry(where, address, _holder(content) or PREFIX + format_address(*address)))
    unnamed = sum(isinstance(entry.holder, str) for entry in entries)
    facts = {"no container": f"{unnamed}; only weaveipam release --key frees them"} if unnamed else {}
    return Findings(tuple(entries), tuple(faults), facts)


def _holder(content: bytes) -> Attachment | None:
    """The container in a file, or None."""
    if len(content) > FILE_BYTES_MAX:
        return None
    names = [line.strip() for line in content.decode("ascii", "replace").rstrip("\0 \t\r\n").split("\n")]
    return Attachment(*names) if len(names) in _LINES and all(map(_NAME.fullmatch, names)) else None
