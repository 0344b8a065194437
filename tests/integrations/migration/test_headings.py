"""Which columns of a table have addresses and keys."""

import pytest

from weaveipam.integrations.migration.headings import columns_of


@pytest.mark.parametrize(
    ("line", "addresses", "key"),
    [
        ("ip,owner", (0,), 1),
        ("ip,owner,comment", (0,), None),
        ("name,key,IPAddress", (2,), 1),
        ("hostName,primary_ip4,ip_address,IPv6 Address", (1, 2, 3), 0),
        ("Gateway IP,Adresse IP,FQDN", (1,), 2),
        ("MAC address,Management IP,Name", (1,), 2),
        ("Old IP,New IP", (), None),
    ],
)
def test_headings_choose_the_columns(line: str, addresses: tuple[int, ...], key: int | None) -> None:
    """A plain heading takes precedence over one that only mentions an address."""
    columns = columns_of(line.split(","))
    assert columns is not None
    assert (addresses, key) == (columns.addresses, columns.key)


@pytest.mark.parametrize("line", ["ipmi,zip", "name,MAC address", "10.0.0.1,ip", "fd00::1,address"])
def test_other_lines_are_no_headings(line: str) -> None:
    """A line is not a heading if it names no address column, or contains an address itself."""
    assert columns_of(line.split(",")) is None
