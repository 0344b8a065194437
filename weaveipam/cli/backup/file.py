"""The format of a backup file: one JSON object, with each pool and each allocation on its own line."""

from __future__ import annotations

import json
import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from weaveipam.config.backup_format import FORMAT, VERSION
from weaveipam.integrations.migration.allocation_records import (
    AllocationRecord,
    decode_json,
    read_field,
    read_records,
)
from weaveipam.integrations.migration.entries import FormatError

MAX_SIZE_MIB = 64
"""The default size limit of a backup: about 400,000 allocations. A restore keeps all of them in memory."""


@dataclass(frozen=True, slots=True)
class Backup:
    """The contents of a backup file."""

    created: str
    """When the backup was taken, as an RFC 3339 timestamp."""
    cluster_id: str
    release: str
    """The version of weaveipam that wrote the file."""
    networks: Sequence[str]
    pools: Sequence[Mapping[str, Any]]
    """The definition of each pool, as in the configuration file."""
    allocations: Sequence[AllocationRecord]
    from_replicas: Sequence[str] = ()
    """The members that were unreachable, and whose allocations were read from their replicas."""
    is_partial: bool = False
    """
    Whether the file contains only the allocations that one node knew about.

    If so, the gaps between its addresses may be in use on other nodes, and be listed in their files.
    """


def encode_backup(backup: Backup, max_size_mib: int = MAX_SIZE_MIB) -> bytes:
    """Encodes a backup as ASCII, which survives any terminal. Raises `FormatError` if it is too large."""
    fields = {
        "format": json.dumps(FORMAT),
        "version": json.dumps(VERSION),
        "created": json.dumps(backup.created),
        "cluster_id": json.dumps(backup.cluster_id),
        "release": json.dumps(backup.release),
        **({"from_replicas": json.dumps(backup.from_replicas)} if backup.from_replicas else {}),
        "networks": json.dumps(backup.networks),
        "pools": _one_per_line(backup.pools),
        "allocations": _one_per_line(record.document() for record in backup.allocations),
    }
    body = ",\n".join(f'  "{name}": {text}' for name, text in fields.items())
    content = f"{{\n{body}\n}}\n".encode("ascii")
    if len(content) > max_size_mib << 20:
        raise FormatError(
            f"the backup would have {math.ceil(len(content) / (1 << 20))} MiB, but the limit is "
            f"{max_size_mib} MiB. Raise the limit with --max-size, or release unused allocations"
        )
    return content


def decode_backup(content: bytes, max_size_mib: int = MAX_SIZE_MIB) -> Backup:
    """
    Decodes and validates a backup file.

    The format needs no checksum, because a truncated file is never valid JSON.

    Raises:
        FormatError: the file is truncated, malformed or too large, or has an unsupported version.
    """
    if len(content) > max_size_mib << 20:
        raise FormatError(
            f"the file is larger than the limit of {max_size_mib} MiB. If it is a backup, raise the limit "
            "with --max-size"
        )
    if not content.strip():
        raise FormatError("the file is empty")
    document = decode_json(content)
    if not isinstance(document, dict) or document.get("format") != FORMAT:
        raise FormatError(
            "this is not a file written by weaveipam backup. For a list, use weaveipam import addresses"
        )
    version = read_field(document, "version", int)
    if version != VERSION:
        raise FormatError(
            f"the backup has format version {version}, but this release reads only version {VERSION}. "
            "Upgrade weaveipam"
        )
    networks = read_field(document, "networks", list)
    if not all(isinstance(name, str) for name in networks):
        raise FormatError("networks: expected a list of strings")
    return Backup(
        created=read_field(document, "created", str),
        cluster_id=read_field(document, "cluster_id", str),
        release=read_field(document, "release", str),
        networks=networks,
        pools=[_check_pool(table) for table in read_field(document, "pools", list)],
        allocations=read_records(read_field(document, "allocations", list)),
        from_replicas=[*map(str, read_field(document, "from_replicas", list, []))],
        is_partial=document.get("partial") is True,
    )


def _check_pool(table: object) -> Mapping[str, Any]:
    from weaveipam.config.pools import parse_pool  # noqa: PLC0415 - slow to import

    if not isinstance(table, dict):
        raise FormatError("pools: expected a list of objects")
    try:
        parse_pool(table)
    except ValueError as error:
        raise FormatError(f"pool {table.get('name')}: {error}") from None
    return table


def _one_per_line(documents: Iterable[object]) -> str:
    lines = ",\n".join(f"    {json.dumps(document)}" for document in documents)
    return f"[\n{lines}\n  ]" if lines else "[]"
