"""Reading address lists from workbooks."""

from __future__ import annotations

import resource
import subprocess
import sys
from collections.abc import Callable, Collection
from pathlib import Path

import pytest

from ring.address import format_address
from support.workbooks import Merged, Sheets, ods, ods_of, ods_rows, xlsx, xlsx_of, xlsx_rows
from weaveipam.cli.imports.workbooks import is_workbook, load_sheets
from weaveipam.cli.imports.workbooks.builder import Limits
from weaveipam.integrations.migration.address_sheets import read_sheets
from weaveipam.integrations.migration.entries import Address, Findings, FormatError

Write = Callable[..., bytes]
FORMATS = pytest.mark.parametrize("write", [xlsx, ods])
HOSTS: Sheets = {"Hosts": [["IP address", "Hostname"], ["10.1.0.5", "nas"], ["10.1.0.6", "web"]]}
BOTH = ["10.1.0.5 nas", "10.1.0.6 web"]


def is_in_pool(address: Address) -> bool:
    """The pool is 10.1.0.0/16."""
    return format_address(*address).startswith("10.1.")


def read(content: bytes, chosen: Collection[str] = ()) -> Findings:
    """Reads a workbook as the command does."""
    assert is_workbook(content)
    sheets = load_sheets(content, "plan", chosen, Limits(1, 1000))
    return read_sheets(sheets, "plan", lambda: None, None if chosen else is_in_pool)


def hosts(found: Findings) -> list[str]:
    """Returns each address with its key, and requires that no row has failed."""
    assert found.faults == ()
    return [f"{format_address(*entry.address)} {entry.holder}" for entry in found.entries]


@FORMATS
def test_all_sheets_of_a_phpipam_export_are_read(write: Write) -> None:
    """Subnet titles, empty subnets and empty sheets are skipped, and entries name their sheet and row."""
    header = ["ip address", "ip state", "hostname", "note"]
    office = [
        ["10.1.0.0/24 - Büro"],
        header,
        ["10.1.0.5", "Used", "printer", "first line\nsecond, line"],
        ["10.1.0.6", "Used", 1042, ""],
        ["10.2.0.0/24 - Guests"],
        header,
        ["No hosts"],
    ]
    found = read(write({"Office": office, "Empty": [], "Lab": [header, ["fd00::7", "Used", "scope", ""]]}))

    assert hosts(found) == ["10.1.0.5 printer", "10.1.0.6 1042", "fd00::7 scope"]
    assert [entry.where for entry in found.entries] == ["plan[Office]:3", "plan[Office]:4", "plan[Lab]:2"]


@FORMATS
def test_a_sheet_as_people_keep_it(write: Write) -> None:
    """It has settings above the header, hash signs, merged cells, sections, and notes beside the table."""
    rows = [
        ["Gateway", "10.1.0.1"],
        ["DNS", "10.1.0.2"],
        ["DNS", "10.1.0.3"],
        ["#", "IP address", "Hostname", "Status", "Note"],
        ["#2", "10.1.0.5", 'nas # 1, "old"', "", "", "", "ask Kim"],
        ["Servers"],
        [2, Merged("10.1.0.6", 2), "web", "", "Mail"],
        [3, "", "", "", "Web"],
        [4, "10.1.0.7", Merged("db", 2)],
        [5, "10.1.0.8"],
        [6, "10.1.0.9", "", Merged("free", 3)],
        [7, "10.1.0.10"],
        [8, "10.1.0.11"],
        ["", "", "", "", "", "", "as of", "May 5"],
    ]
    found = read(write({"Hosts": rows}))

    assert hosts(found) == ['10.1.0.5 nas # 1, "old"', "10.1.0.6 web", "10.1.0.7 db", "10.1.0.8 db"]
    assert [row.addresses for row in found.free] == ["10.1.0.9", "10.1.0.10", "10.1.0.11"]
    assert [format_address(*it.address) for it in found.mentions] == ["10.1.0.1", "10.1.0.2", "10.1.0.3"]


def test_an_address_outside_its_column_is_a_fault() -> None:
    """So is one that the spreadsheet has turned into a number."""
    rows = [*HOSTS["Hosts"], ["", "", "", "10.1.0.7"], [10100100200], ["10.1.0"]]

    assert [it.where[-1] for it in read(xlsx({"Hosts": rows})).faults] == ["4", "5", "6"]


@FORMATS
@pytest.mark.parametrize(
    ("rows", "why"),
    [
        ([["Call Kim before you change this"], ["Version", "2.1"]], "no addresses"),
        ([["free"], ["used"]], "no addresses"),
        ([["Reboot 10.1.0.5 first"], ["Our provider uses 192.0.2.1."]], "not a list of hosts"),
        ([["10.1.0.0/28", "DMZ"], ["10.1.0.0/16", "all"]], "not a list of hosts"),
        ([["Subnet", "Gateway IP"], ["192.0.2.0/24", "192.0.2.1"]], "not a list of hosts"),
        ([["IP address", "Hostname"], ["10.1.0.5", "old-mail"], ["10.7.0.1", "gone"]], "hidden"),
    ],
)
def test_other_sheets_are_skipped_and_named(write: Write, rows: list[list[str]], why: str) -> None:
    """None of them has an address of a pool that the list of hosts lacks."""
    found = read(write({"Other": rows, **HOSTS}, ["Other"] if why == "hidden" else []))

    assert (hosts(found), found.facts["skipped_sheets"]) == (BOTH, f"'Other' ({why})")


@pytest.mark.parametrize(
    ("rows", "hidden"),
    [
        ([["IP", "Name"], ["10.1.1.0", "old"]], ["Other"]),
        ([["10.1.1.0/28", "DMZ"]], []),
        ([["The camera has 10.1.1.0 now"]], []),
    ],
)
def test_the_user_chooses_if_a_skipped_sheet_has_more(rows: list[list[str]], hidden: list[str]) -> None:
    """A chosen sheet is read even if it is hidden, and its name may have another letter case."""
    content = xlsx({"Other": rows, **HOSTS}, hidden)

    with pytest.raises(FormatError, match=r"'Other' is .* such as 10\.1\.1\.0\. .*--sheet.*'Other', 'Hosts'"):
        read(content)
    assert hosts(read(content, ["hosts"])) == BOTH
    chosen = read(content, ["Other"])
    assert chosen.entries or chosen.faults
    with pytest.raises(FormatError, match="no sheet 'Host', only 'Other', 'Hosts'"):
        read(content, ["Host"])


def test_the_only_sheet_with_addresses_is_read() -> None:
    """It may have only blocks or addresses without names. Without any address, the import fails."""
    assert len(hosts(read(xlsx({"A": [["10.1.0.16/28", "vm"], ["10.1.0.5"]], "B": [["notes"]]})))) == 17
    with pytest.raises(FormatError, match="no address in the sheets 'B'"):
        read(xlsx({"B": [["notes"]]}))


def test_the_binary_format() -> None:
    """The file has a hidden sheet, a merged cell, a number, and a stray cell in the last row and column."""
    found = read(Path(__file__).with_name("plan.xls").read_bytes())

    assert hosts(found) == ["10.1.0.5 Büro", "10.1.0.6 1042"]
    assert (len(found.free), found.facts["skipped_sheets"]) == (2, "'2019' (hidden)")


@pytest.mark.parametrize("suffix", ["xlsx", "xls"])
def test_a_truncated_workbook_is_one_error(suffix: str) -> None:
    """The file is not mistaken for lines of text."""
    content = xlsx(HOSTS) if suffix == "xlsx" else Path(__file__).with_name("plan.xls").read_bytes()

    with pytest.raises(FormatError, match="cannot be read as a workbook"):
        read(content[: len(content) // 2])


def with_stray_cell(reference: str) -> bytes:
    """Returns the hosts, and one more cell."""
    row = reference.lstrip("DFHX")
    stray = f'<row r="{row}"><c r="{reference}" t="str"><v>x</v></c></row>'
    return xlsx_of({"Hosts": [*xlsx_rows(HOSTS["Hosts"]), stray]})


def with_repeated_cell(text: str) -> bytes:
    """Returns the hosts, and 94 million equal cells."""
    cell = f'<t:table-cell t:number-columns-repeated="1000"><x:p>{text}</x:p></t:table-cell>'
    row = f'<t:table-row t:number-rows-repeated="94000">{cell}</t:table-row>'
    return ods_of({"Hosts": [*ods_rows(HOSTS["Hosts"]), row]})


def with_long_cell(mib: int) -> bytes:
    """Returns a workbook with one cell."""
    return xlsx_of({"Hosts": ['<row><c t="str"><v>', *["x" * (1 << 20)] * mib, "</v></c></row>"]})


@pytest.mark.slow
@pytest.mark.parametrize(
    ("make", "argument", "output"),
    [
        (with_stray_cell, "XFD5000", "2 entries"),
        (with_stray_cell, "H1048576", "2 entries"),
        (with_stray_cell, "XFD1048576", "2 entries"),
        (with_repeated_cell, "", "2 entries"),
        (with_repeated_cell, "x", "more than the limit of 1,000,000 cells"),
        (with_long_cell, 60, "a cell of more than 1 MiB"),
        (with_long_cell, 65, "unpacks to more than the limit of 64 MiB"),
    ],
)
def test_memory_and_time_follow_the_cells(make: Write, argument: object, output: str) -> None:
    """The reader gets 200 MiB and 20 seconds of CPU time."""
    program = (
        "import sys; from weaveipam.cli.imports import addresses, lists\n"
        "options = addresses.ImportOptions('', '', None, None, None, dry_run=True)\n"
        "print(len(lists.read(sys.stdin.buffer.read(), 'plan', (), 64, options).entries), 'entries')"
    )

    def limit() -> None:
        resource.setrlimit(resource.RLIMIT_DATA, (200 << 20, 200 << 20))
        resource.setrlimit(resource.RLIMIT_CPU, (20, 20))

    command = [sys.executable, "-c", program]
    ran = subprocess.run(command, input=make(argument), capture_output=True, check=False, preexec_fn=limit)

    assert output in (ran.stdout or ran.stderr.splitlines()[-1]).decode()
