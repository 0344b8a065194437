"""Reads the file of `import addresses` within the available memory, and warns of doubtful rows."""

from __future__ import annotations

from collections.abc import Callable, Collection
from functools import cache

from ring.address import format_address
from weaveipam.cli.common import ask, failing_on, note
from weaveipam.cli.imports.addresses import ImportOptions
from weaveipam.cli.imports.workbooks import is_workbook, load_sheets
from weaveipam.cli.imports.workbooks.builder import Limits
from weaveipam.cli.memory_budget import ADVICE, MemoryBudget
from weaveipam.cli.output import StepCounter
from weaveipam.cli.records.cluster_map import ClusterMap
from weaveipam.client import api
from weaveipam.core.protocol.values import DEFAULT_NETWORK
from weaveipam.core.protocol.wording import listed
from weaveipam.integrations.migration.address_cells import PREFIX
from weaveipam.integrations.migration.address_list import read_list
from weaveipam.integrations.migration.address_sheets import read_sheets
from weaveipam.integrations.migration.allocation_records import AllocationRecord, RecordedRange
from weaveipam.integrations.migration.entries import Address, Findings, FormatError
from weaveipam.integrations.migration.range_index import as_range

CELLS_PER_MIB = 15_625
"""How the limit on a workbook's cells follows `--max-size`. The default allows a million."""
CELL_BYTES, ROW_BYTES = 500, 4_000
"""The memory that a cell needs at most, and a row until its result is printed."""


def read(content: bytes, name: str, sheets: Collection[str], mib: int, options: ImportOptions) -> Findings:
    """
    Parses a list or the chosen `sheets` of a workbook, which may unpack to `mib` MiB.

    Raises:
        Failure: the file is too large or no list, or the user must choose sheets.
    """
    is_in_pool, on_line, budget = _pool_test(options), StepCounter("lines read").step, MemoryBudget()
    if is_workbook(content):
        advice = "Choose fewer sheets with --sheet, or raise the limit with --max-size"
        limits = Limits(mib, mib * CELLS_PER_MIB, advice, StepCounter("cells read").step)
        if limits.cells * CELL_BYTES > budget.bytes:
            limits = limits._replace(cells=int(budget.bytes / CELL_BYTES), advice=ADVICE)
        with failing_on(FormatError):
            loaded = load_sheets(content, name, sheets, limits)
            budget.require(sum(len(sheet.rows) for sheet in loaded), ROW_BYTES, name, "rows")
            findings = read_sheets(loaded, name, on_line, None if sheets else is_in_pool)
    else:
        budget.require(content.count(b"\n"), ROW_BYTES, name, "lines")
        findings = read_list(content, name, on_line)
    _warn_of_doubtful_rows(findings, is_in_pool)
    return findings


def _pool_test(options: ImportOptions) -> Callable[[Address], bool]:
    """Returns a test of whether the import's pools could allocate an address. It asks the daemon once."""

    @cache
    def cluster() -> ClusterMap:
        from weaveipam.config.pools import parse_pool  # noqa: PLC0415 - slow to import

        return ClusterMap([parse_pool(it["definition"]) for it in ask(api.POOLS)], ring=(), reachable=())

    def is_in_pool(address: Address) -> bool:
        record = AllocationRecord(
            "", options.network or DEFAULT_NETWORK, (RecordedRange(*as_range(address), ""),)
        )
        return cluster().check_pools(record, options.pool) is None and cluster().find_gateway(record) is None

    return is_in_pool


def _warn_of_doubtful_rows(findings: Findings, is_in_pool: Callable[[Address], bool]) -> None:
    """Warns of the rows that may be free although they are imported, or in use although they are skipped."""
    keys = (str(entry.holder) for entry in findings.entries)
    unnamed = [key.removeprefix(PREFIX) for key in keys if key.startswith(PREFIX)]
    if unnamed:
        note(
            f"warning: these addresses have no name, so they get the key {PREFIX}ADDRESS: {listed(unnamed)}. "
            "If they are unused, delete their rows or mark them as free"
        )
    if named := [row.addresses for row in findings.free if row.name]:
        note(
            "warning: these addresses have a name, but are skipped because they are marked as free: "
            f"{listed(named)}. Correct their status if they are in use, or they may get a duplicate IP"
        )
    imported = {entry.address for entry in findings.entries}
    mentions = (it for it in findings.mentions if it.address not in imported and is_in_pool(it.address))
    if skipped := [f"{format_address(*it.address)} ({it.where})" for it in mentions]:
        note(
            f"warning: these addresses are only in a title or comment, so they stay free: {listed(skipped)}. "
            "If they are in use, add them to the table or exclude them from the pool"
        )
