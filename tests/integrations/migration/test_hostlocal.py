"""Reading the files of host-local."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ring.address import format_address
from weaveipam.integrations.migration.entries import Attachment
from weaveipam.integrations.migration.hostlocal import FILE_BYTES_MAX, read_directory


@pytest.mark.parametrize(
    ("name", "content", "address", "holder"),
    [
        pytest.param("10.1.0.2", b"c1\r\neth0", "10.1.0.2", Attachment("c1", "eth0"), id="now"),
        pytest.param("10.1.0.2", b"c1", "10.1.0.2", Attachment("c1"), id="an-id-alone"),
        pytest.param("10.1.0.2", b"c1\n", "10.1.0.2", Attachment("c1"), id="a-line-of-an-id"),
        pytest.param("10.1.0.2", b"c1\r\n", "10.1.0.2", Attachment("c1"), id="no-interface"),
        pytest.param("10.1.0.2", b"c1\neth0\n", "10.1.0.2", Attachment("c1", "eth0"), id="lines"),
        pytest.param("fd00::2", b"c1\r\nnet1", "fd00::2", Attachment("c1", "net1"), id="v6"),
        pytest.param("fd00__2", b"c1\r\nnet1", "fd00::2", Attachment("c1", "net1"), id="v6-escaped"),
        pytest.param("FD00:0:0::2", b"c1\r\nnet1", "fd00::2", Attachment("c1", "net1"), id="v6-long"),
    ],
)
def test_a_file_is_an_address_in_use(name: str, content: bytes, address: str, holder: Attachment) -> None:
    """A file is named after its address, and contains the container. Old releases recorded no interface."""
    found = read_directory([(name, f"dir/{name}", content)])

    assert [(address, holder, f"dir/{name}")] == [
        (format_address(*entry.address), entry.holder, entry.where) for entry in found.entries
    ]
    assert () == found.faults


@pytest.mark.parametrize("name", ["lock", "last_reserved_ip", "last_reserved_ip.0", "last_reserved_ip.17"])
def test_other_files_of_host_local_are_ignored(name: str) -> None:
    """The lock file and the files with each range's last reserved address are ignored."""
    found = read_directory([(name, name, b"10.1.0.2")])

    assert ((), ()) == (found.entries, found.faults)


@pytest.mark.parametrize("name", ["10.1.0", "10.1.0.2.swp"])
def test_a_file_without_an_address_is_a_fault(name: str) -> None:
    """A file that is not named after an address is a fault, and the other files are read."""
    found = read_directory([(name, "dir/it", b"c1\r\neth0"), ("10.1.0.9", "dir/10.1.0.9", b"c9")])

    assert [("dir/it", f"the file name {name!r} is not an address")] == [
        (fault.where, fault.detail) for fault in found.faults
    ]
    assert ["dir/10.1.0.9"] == [entry.where for entry in found.entries]


@pytest.mark.parametrize(
    "content",
    [b"", b"\0" * 12, b"\r\neth0", b"c1\r\neth0\r\nx", b"c1\xff", b"c 1", b"c" * (FILE_BYTES_MAX + 1)],
)
def test_an_address_without_a_container_is_in_use(content: bytes) -> None:
    """A file reserves its address whatever it contains."""
    found = read_directory([("10.1.0.2", "dir/it", content), ("10.1.0.9", "dir/10.1.0.9", b"c9")])

    assert ["imported/10.1.0.2", Attachment("c9")] == [entry.holder for entry in found.entries]
    assert found.facts["no container"].startswith("1;")


@given(st.lists(st.tuples(st.text(), st.just("where"), st.binary()), max_size=5))
def test_any_directory_is_read_to_its_end(files: list[tuple[str, str, bytes]]) -> None:
    """Each file is an address, a fault or ignored. Nothing is raised."""
    found = read_directory(files)

    assert len(found.entries) + len(found.faults) <= len(files)
