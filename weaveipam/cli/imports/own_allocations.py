"""Imports the output of `weaveipam allocations -o json`, with labels, sticky names and other attributes."""

from __future__ import annotations

import re
from dataclasses import replace

from weaveipam.cli.common import Failure
from weaveipam.cli.imports.addresses import ImportOptions, result_row, show
from weaveipam.cli.records.claimer import local_claimer
from weaveipam.cli.records.listing import list_reachable
from weaveipam.core.protocol.durable_default import is_durable_by_default
from weaveipam.core.protocol.text import decode_text
from weaveipam.integrations.migration.allocation_records import (
    AllocationRecord,
    decode_json,
    read_records,
)
from weaveipam.integrations.migration.entries import FormatError

_JSON = re.compile(r'\s*(\[\s*[{\]]|\{\s*")')


def is_json(content: bytes) -> bool:
    """Returns whether a file starts like a JSON object or a list of objects."""
    try:
        return _JSON.match(decode_text(content, lenient=True)) is not None
    except ValueError:
        return False


def import_allocations(content: bytes, name: str, options: ImportOptions) -> None:
    """
    Claims the allocations in a JSON file, and prints the result for each address.

    Raises:
        Failure: the file is invalid, the daemon is not ready, or an address could not be claimed.
    """
    try:
        file_records = _read(content)
    except FormatError as error:
        raise Failure(f"{name}: {error}") from None
    records = [replace(record, network=options.network or record.network) for record in file_records]
    if options.durable is not None:
        records = [replace(record, durable=options.durable or record.is_idle) for record in records]
    claimer = local_claimer(dry_run=options.dry_run, only_pool=options.pool)
    rows = [
        result_row(str(address), record.key, result, f"{name}: allocation {number}")
        for number, (record, result) in enumerate(claimer.claim_all(records, list_reachable()), 1)
        for address in record.addresses
    ]
    show({}, rows, dry_run=options.dry_run)


def _read(content: bytes) -> list[AllocationRecord]:
    document = decode_json(content)
    if isinstance(document, dict):
        if "format" in document and "pools" in document:
            raise FormatError("this is a backup. Use weaveipam backup restore")
        # A response from the HTTP API, or the single allocation that `allocate` prints.
        document = document.get("allocations", [document])
    if not isinstance(document, list):
        raise FormatError("expected the output of weaveipam allocations -o json")
    records = (
        replace(record, durable=is_durable_by_default(record.key, record.ttl))
        if item.get("durable") is None
        else record
        for item, record in zip(document, read_records(document), strict=True)
    )
    # A shared allocation is a sticky name whose addresses several containers use. Claim only the name and its
    # addresses, because each container requests the name again when its network is set up.
    return [record.as_idle() if record.is_shared else record for record in records]
