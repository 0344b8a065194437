"""Reading lists of addresses in use."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ring.address import format_address
from weaveipam.integrations.migration.address_list import read_list


def test_each_line_is_an_address_with_an_optional_key() -> None:
    """Comments are ignored, and so are prefix lengths of single addresses."""
    text = b"# in use\n10.0.0.1\n\n10.0.0.2/24\tvm/1 # old\r\nFD00::1/64 vm/1\n"
    found = read_list(text, "list")

    assert [
        ("10.0.0.1", "imported/10.0.0.1", "list:2"),
        ("10.0.0.2", "vm/1", "list:4"),
        ("fd00::1", "vm/1", "list:5"),
    ] == [(format_address(*entry.address), entry.holder, entry.where) for entry in found.entries]
    assert () == found.faults


@pytest.mark.parametrize(
    ("line", "why"),
    [
        (b"10.0.0", "'10.0.0' is not an address"),
        (b"10.0.0.1/", "no prefix length after the slash"),
        (b"10.0.0.1/33", "no prefix length after the slash"),
        (b"10.0.0.1/" + b"9" * 5000, "no prefix length after the slash"),
        (b"10.0.0.1-10.0.0.9", "is not an address"),
        (b"10.0.0.1,fd00::1", "'fd00::1' is a second address"),
        (b"10.0.0.1 010.0.0.2", "'010.0.0.2' is a second address"),
        (b"10.0.0.1 a b", "found 3 words"),
        (b"10.0.0.1 \xff", "the line is not UTF-8; save the file as UTF-8"),
        (b"10.0.0.1,,vm/1", "found 3 words"),
        (b"10.0.0.0/27 vm/1", "a block of 32 addresses, and a key can have 16"),
        (b"fd00::/64", "a block of 18446744073709551616 addresses"),
        (b"10.0.0.0/31 a", "10.0.0.0/31 may be one address or two"),
        (b'10.0.0.1,"' + b"a" * 140_000, "the line cannot be read: field larger than field limit"),
    ],
)
def test_a_wrong_line_is_a_fault(line: bytes, why: str) -> None:
    """An invalid line is reported with its number, and the other lines are read."""
    found = read_list(b"10.0.1.1\n" + line + b"\n10.0.1.2", "list")

    assert ["list:2"] == [item.where for item in found.faults]
    assert why in found.faults[0].detail
    assert len(found.faults[0].detail) < 200
    assert ["list:1", "list:3"] == [entry.where for entry in found.entries]


@pytest.mark.parametrize(
    "text",
    [
        b"ip,name\r\n10.0.0.1,vm/1\r\n10.0.0.2,vm/2\r\n",
        b'"IP address";"Name";\n"10.0.0.1";"vm/1";\n10.0.0.2;vm/2;;\n;;\n',
        b"sep=,\nname,ip\nvm/1,10.0.0.1\nvm/2,10.0.0.2\n",
        b",ip,name\n,10.0.0.1,vm/1\n,10.0.0.2,vm/2\n",
        b"Address\tName\n10.0.0.1\tvm/1\n10.0.0.2\tvm/2\n",
        b"IP address   Host name\n10.0.0.1 vm/1\n10.0.0.2 vm/2\n",
        b"Server,Management IP\nvm/1,10.0.0.1\nvm/2,10.0.0.2\n",
        b"ip,name,comment\n10.0.0.1,vm/1,old box\n10.0.0.2,vm/2 # new, fast\n",
        b'Note;Name;IP-Adresse\nrack #3;vm/1;10.0.0.1\n"was\n10.0.0.9;a";vm/2;10.0.0.2\n;;\n',
        b"MAC address\tGateway IP\tIP\tname\tkey\n\t10.0.0.9\t10.0.0.1\ta\tvm/1\n\t\t10.0.0.2\tb\tvm/2",
        b"IP address  name  comment\n10.0.0.1 vm/1 old box\n10.0.0.2 vm/2\n",
        b"# in use\r10.0.0.1 vm/1\r10.0.0.2 vm/2\r",
        b"\xef\xbb\xbf10.0.0.1 vm/1\n10.0.0.2 vm/2",
        "10.0.0.1 vm/1\n10.0.0.2 vm/2".encode("utf-16"),
        b"10.0.0.1 vm/1 # Z\xfcrich\n10.0.0.2 vm/2",
    ],
)
def test_lists_as_other_programs_save_them(text: bytes) -> None:
    """Byte order marks, encodings, line ends, separators and headings change nothing."""
    found = read_list(text, "list")

    assert () == found.faults
    assert [("10.0.0.1", "vm/1"), ("10.0.0.2", "vm/2")] == [
        (format_address(*entry.address), entry.holder) for entry in found.entries
    ]


@pytest.mark.parametrize("text", [b'{"addresses": []}', b"ip,name\n\n"])
def test_headings_without_an_address_are_a_fault(text: bytes) -> None:
    """Headings without an address column are a fault, or a file in another format would import nothing."""
    found = read_list(text, "list")

    assert () == found.entries
    assert ["list:1"] == [fault.where for fault in found.faults]
    assert "no line below this one has an address" in found.faults[0].detail


@pytest.mark.parametrize(
    "line",
    [
        b"010.032.000.014 ipmi-1",
        b"10.32.0.300,ip",
        b"fd00::g address",
        b"ipmi dhcp",
        b"ip-10-0-0-1 none",
        b'[{"address": "10.0.0.1", "key": "vm/1"}]',
    ],
)
def test_a_wrong_first_line_is_no_heading(line: bytes) -> None:
    """An invalid first line is a fault like any other, and is not taken for a heading."""
    found = read_list(line + b"\n10.32.0.215 ipmi-2", "list")

    assert (["list:1"], ["list:2"]) == ([f.where for f in found.faults], [e.where for e in found.entries])


@pytest.mark.parametrize("cell", ["N/A", "#N/A", "n.a.", "-", "none", "DHCPv6", "?"])
def test_a_placeholder_does_not_reject_the_other_family(cell: str) -> None:
    """A row's valid address is imported. A row without one, or with a mistyped one, is reported."""
    rows = f"name,IPv4,IPv6\na,10.0.0.1,{cell}\nb,{cell},fd00::2\nc,{cell},{cell}\nd,10.0.0,fd00::4\n"
    found = read_list(rows.encode(), "list")

    assert ["10.0.0.1", "fd00::2"] == [format_address(*entry.address) for entry in found.entries]
    assert ["list:4", "list:5"] == [fault.where for fault in found.faults]


def test_a_heading_names_the_columns() -> None:
    """All address columns that a heading names are read, and the result lists the other columns."""
    found = read_list(b"IPv4,IPv6,name,owner\n10.0.0.1,fd00::1,a,me\n,fd00::2,,\n", "list")

    assert [("10.0.0.1", "a"), ("fd00::1", "a"), ("fd00::2", "imported/fd00::2")] == [
        (format_address(*entry.address), entry.holder) for entry in found.entries
    ]
    assert ((), {"ignored_columns": "'owner'"}) == (found.faults, found.facts)


@pytest.mark.parametrize(
    ("text", "why"),
    [
        (b"ip,name,note\n,a,10.0.0.1", "no address in the column 'ip'"),
        (b"ip,note,name\n10.0.0.1,old, slow,a", "more cells than list:1 has headings"),
        (b'ip,name,note\n10.0.0.1,a,"old\n10.0.0.2,b,', "this line and the next 1 cannot be read"),
        (b"Old IP,New IP,name\n10.0.0.1,10.0.0.2,a", "several headings in list:1 mention an address"),
    ],
)
def test_a_row_that_does_not_fit_the_heading_is_a_fault(text: bytes, why: str) -> None:
    """A row that does not fit the heading is a fault, and no address is guessed."""
    found = read_list(text, "list")

    assert ((), ["list:2"]) == (found.entries, [fault.where for fault in found.faults])
    assert why in found.faults[0].detail


def test_a_key_may_be_its_own_address() -> None:
    """A key may equal its address, because inventories name a machine that way if it has no other name."""
    assert ["10.0.0.1"] == [entry.holder for entry in read_list(b"10.0.0.1/24 10.0.0.1", "list").entries]


def test_a_comma_may_be_part_of_a_key() -> None:
    """A comma is part of the key if a blank has already separated the key from the address."""
    assert ["a,b"] == [entry.holder for entry in read_list(b"10.0.0.1 a,b", "list").entries]


@pytest.mark.parametrize(
    ("line", "last", "count"),
    [
        (b"10.32.0.48/28 vm", "10.32.0.63", 16),
        (b"fd00::8/126 vm", "fd00::b", 4),
        (b"10.32.0.49/28 vm", "10.32.0.49", 1),
        (b"10.32.0.48/32 vm", "10.32.0.48", 1),
    ],
)
def test_a_block_is_taken_whole(line: bytes, last: str, count: int) -> None:
    """An address without host bits is a block. Otherwise its prefix length is that of its link."""
    found = read_list(line, "list")

    assert (count, last) == (len(found.entries), format_address(*found.entries[-1].address))
    assert {"vm"} == {entry.holder for entry in found.entries}


def test_damaged_utf16_is_one_fault() -> None:
    """Damaged UTF-16 is a single fault for the whole file, because its lines cannot be separated."""
    assert [("list", "the file is damaged UTF-16: save it as UTF-8")] == [
        (item.where, item.detail) for item in read_list(b"\xff\xfe1\x000", "list").faults
    ]


@given(st.binary())
def test_any_bytes_are_a_list(text: bytes) -> None:
    """No input raises an exception, and no line is both an address and a fault."""
    found = read_list(text, "list")

    assert {entry.where for entry in found.entries}.isdisjoint(item.where for item in found.faults)


@pytest.mark.parametrize("heading", ["", "ip,name\n", "IP address,Name,Owner\n"])
@pytest.mark.parametrize(
    "cell", ['"Printer #1"', '"Printer # 1"', "Printer #1", "Printer #A", "rack#2", "C#"]
)
def test_a_key_keeps_its_hash_sign(heading: str, cell: str) -> None:
    """A key keeps its hash sign, which spreadsheets write with and without quotes."""
    found = read_list(f"{heading}10.0.0.1,{cell}\r\n10.0.0.2,web # old\r\n".encode(), "list")

    assert [cell.strip('"'), "web"] == [entry.holder for entry in found.entries]


@pytest.mark.parametrize(
    "line", ['10.0.0.1 "Printer #1"', '"Printer #1"\t10.0.0.1', '"10.0.0.1"  "Printer #1" # old']
)
def test_quotes_keep_a_key_together_between_blanks(line: str) -> None:
    """Quotes keep a key with blanks together, even in a list without commas."""
    assert ["Printer #1"] == [entry.holder for entry in read_list(line.encode(), "list").entries]


def test_a_table_with_tabs_keeps_its_keys_whole() -> None:
    """A table with tabs keeps its keys whole, because cells copied from a spreadsheet have no quotes."""
    rows = '10.0.0.1\tPrinter #A\r\n10.0.0.2\t\tPrinter #2\t#old\n10.0.0.3\t"a # b" # old\n10.0.0.4 web\n'
    found = read_list(f"ip\tname\n{rows}10.0.0.5 db\t#old".encode(), "list")

    assert ["Printer #A", "Printer #2", "a # b", "web", "db"] == [entry.holder for entry in found.entries]


@pytest.mark.parametrize(
    ("title", "skipped"),
    [
        ("DMZ,,,\n10.0.0.16/28,,,\n,,,\n", "1, 2"),
        ("IP addresses,,,\nSubnet,10.0.0.16/28,,\n", "1, 2"),
        ("IP address list\n\n10.0.0.0/24 (DMZ)\nvlan: 100\n", "1, 3, 4"),
        ('"Exported on 2026-01-05, by admin"\nNetwork 10.0.0.16 mask 255.255.255.240\n', "1, 2"),
    ],
)
def test_title_rows_above_the_header_are_skipped(title: str, skipped: str) -> None:
    """The subnet in a title is not an allocation, and the result lists the skipped lines."""
    table = "ip address,ip state,description,hostname\n10.0.0.20,,Web,web1\n10.0.0.21,,Mail,mail1\n"
    found = read_list((title + table).encode(), "list")

    assert [("10.0.0.20", "web1"), ("10.0.0.21", "mail1")] == [
        (format_address(*entry.address), entry.holder) for entry in found.entries
    ]
    assert ((), skipped) == (found.faults, found.facts["skipped_title_lines"])


def test_each_section_of_an_export_can_have_a_title() -> None:
    """A block with a key is still imported, even directly above the next section."""
    first = "DMZ,\n10.0.0.16/28,\nip,name\n10.0.0.20,a\n10.0.0.24/30,b\n"
    found = read_list(f"{first},\nLAN,\n10.0.0.32/28,\nip,name\n10.0.0.33,c\n".encode(), "list")

    assert ((), list("abbbbc")) == (found.faults, [entry.holder for entry in found.entries])


def test_an_address_among_title_rows_is_reported() -> None:
    """An address among the title rows is reported rather than skipped, because it may be in use."""
    found = read_list(b"DMZ,\nnas,10.0.0.17\nip,name\n10.0.0.20,a\n", "list")

    assert ["a"] == [entry.holder for entry in found.entries]
    assert [("list:2", True)] == [(fault.where, "above the header" in fault.detail) for fault in found.faults]


def test_a_list_above_a_header_is_not_a_title() -> None:
    """The addresses of a list above a header are imported, and the misplaced header is a fault."""
    found = read_list(b"10.0.0.1,a\n10.0.0.2,b\nip,name\n10.0.0.3,c\n", "list")

    assert list("abc") == [entry.holder for entry in found.entries]
    assert ["list:3"] == [fault.where for fault in found.faults]


@pytest.mark.parametrize("separator", [",", ";", "\t"])
@pytest.mark.parametrize("name", ["File server", "Printer #A", '27" monitor', "a, b; c", "10.0.0.1"])
def test_the_order_of_the_columns_does_not_matter(separator: str, name: str) -> None:
    """The header's separator splits the rows, so a name can contain blanks and the other separators."""
    cell = f'"{name}"' if separator in name else name
    rows = [["Name", "IP"], [cell, "10.0.0.1/24"]]
    for step in (1, -1):
        found = read_list("\r\n".join(separator.join(row[::step]) for row in rows).encode(), "list")

        assert ((), [name]) == (found.faults, [entry.holder for entry in found.entries])


@pytest.mark.parametrize(
    "line", ["File server,10.0.0.1", 'File server; "10.0.0.1";', "File server,10.0.0.1 # old"]
)
def test_a_name_with_blanks_can_come_first_without_a_header(line: str) -> None:
    """Without a header, a name with blanks can come first, and ends at the separator before the address."""
    assert ["File server"] == [entry.holder for entry in read_list(line.encode(), "list").entries]


def test_a_fault_quotes_the_cell_in_the_address_column() -> None:
    """The name in the first column is not blamed for a mistyped address."""
    (fault,) = read_list(b"Name,IP\nFile server,10.0.0.300", "list").faults

    assert "'10.0.0.300' is not an address" == fault.detail


def test_a_name_with_a_line_break_stays_one_cell() -> None:
    """The second half of the name does not become the key of the address."""
    found = read_list(b'Name,IP\n"File\nserver",10.0.0.1\nweb,10.0.0.2', "list")

    assert ((), ["File\nserver", "web"]) == (found.faults, [entry.holder for entry in found.entries])


@pytest.mark.parametrize(
    ("header", "used", "free"),
    [
        ("IP Address,Hostname,Status", "10.0.0.2,nas,used", "10.0.0.4,,free"),
        ("IP;Name;State", "10.0.0.2;nas;Reserved", "10.0.0.4;-;AVAILABLE"),
        ("IP Status\tManagement IP\tName", "Active\t10.0.0.2\tnas", "Not in use\t10.0.0.4\t"),
        ("ip,name,status", "10.0.0.2,nas,", "10.0.0.4,old-nas,Unused"),
        ("ip,name,status", "10.0.0.2,nas", "10.0.0.100-10.0.0.199,,free"),
        ("ip,name,In use?", "10.0.0.2,nas,Yes", "10.0.0.4,,No"),
        ("ip,name,free", "10.0.0.2,nas,", "10.0.0.4,,x"),
        ("ip,name,comment", "10.0.0.2,nas,available", "10.0.0.4,n/a,(free)"),
        ("ip,name", "10.0.0.2,nas", "10.0.0.4,-- FREE --"),
        ("ip,assigned", "10.0.0.2,nas", "10.0.0.4,no"),
        ("", "10.0.0.2 nas", "10.0.0.4 unused"),
    ],
)
def test_a_free_row_is_skipped(header: str, used: str, free: str) -> None:
    """A row that says that its address is free is reported instead of imported, however it says so."""
    found = read_list(f"{header}\n{free}\n{used}\n".encode(), "list")

    assert [(entry.where, entry.holder) for entry in found.entries] == [("list:3", "nas")]
    assert ([row.where for row in found.free], found.faults) == (["list:2"], ())


@pytest.mark.parametrize(
    "text",
    [
        "ip,status\n10.0.0.2,used",
        "ip,used\n10.0.0.2,yes",
        "ip,name,status\n10.0.0.2,-,-",
        "ip,name,status\n10.0.0.2,free,in use",
        "10.0.0.2 -",
    ],
)
def test_a_placeholder_is_no_name(text: str) -> None:
    """An address that may be in use is imported, but a status or placeholder never becomes its key."""
    assert [entry.holder for entry in read_list(text.encode(), "list").entries] == ["imported/10.0.0.2"]


def summary(text: str) -> tuple[list[object], list[str], list[str]]:
    """Returns the keys, the faults and the addresses that are only mentioned."""
    found = read_list(text.encode(), "list")
    mentioned = [format_address(*it.address) for it in found.mentions]
    return [it.holder for it in found.entries], [it.where for it in found.faults], mentioned


@pytest.mark.parametrize("separator", [",", ";", "\t"])
@pytest.mark.parametrize("heading", ["Rack", "#", "Rack #", "#id"])
@pytest.mark.parametrize("rack", ["#2", "# 2", "#A"])
def test_a_hash_sign_in_the_first_column_is_data(separator: str, heading: str, rack: str) -> None:
    """Neither the header nor the row is taken for a comment."""
    text = f"{heading},IP,Name\nA1,10.0.0.1,a\n{rack},10.0.0.2,b\n".replace(",", separator)

    assert summary(text) == (["a", "b"], [], [])


def test_a_row_with_a_hash_sign_can_have_several_lines() -> None:
    """A comment with a quote does not swallow the next row."""
    text = 'Rack,IP,Name,Note\n#2,10.0.0.1,a,"one\ntwo"\n# 19" rack, "old\nA,10.0.0.2,b,'

    assert summary(text) == (["a", "b"], [], [])


@pytest.mark.parametrize(
    ("text", "mentioned"),
    [
        ("# IP name\n10.0.0.1 a\n# 10.0.0.2 old\n#10.0.0.3 older", []),
        ("ip,name\n10.0.0.1,a\n#10.0.0.2,old\n# see the wiki", ["10.0.0.2"]),
        ("name,ip\na,10.0.0.1\n# old,10.0.0.2", ["10.0.0.2"]),
        ("a,10.0.0.1\n#2,10.0.0.2", ["10.0.0.2"]),
    ],
)
def test_only_a_plain_list_has_silent_comments(text: str, mentioned: list[str]) -> None:
    """A row of a table that is commented out is reported with its address."""
    assert summary(text) == (["a"], [], mentioned)


@pytest.mark.parametrize("title", ["", "IP addresses\n"])
def test_settings_above_the_header_are_ordinary(title: str) -> None:
    """They hide no header, fail no import, and are reported. A host in the table may have such a name."""
    settings = "Default gateway,10.0.0.1\nDNS 1,10.0.0.2\nDNS servers:,10.0.0.3,10.0.0.4\n"
    table = "Name,IP\nNetwork\nrouter,10.0.0.1\n10.0.0.0/24 (servers)\nweb,10.0.0.9\n"

    assert summary(title + settings + table) == (["router", "web"], [], [f"10.0.0.{n}" for n in range(1, 5)])
