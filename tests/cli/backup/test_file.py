"""The format of backup files."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any

import pytest

from weaveipam.cli.backup.file import decode_backup, encode_backup
from weaveipam.integrations.migration.entries import FormatError

VERSION_1 = b"""{
  "format": "weaveipam-backup",
  "version": 1,
  "created": "2026-01-05T09:00:00Z",
  "cluster_id": "00112233aabbccdd",
  "release": "0.3.0",
  "networks": ["default"],
  "pools": [
    {"name": "vms", "ranges": ["10.34.0.0/24"]}
  ],
  "allocations": [
    {"key": "a", "network": "default", "addresses": [{"range": "10.34.0.2", "pool": "vms"}], "node": "n1"},
    {"key": "b", "network": "default", "addresses": [{"range": "10.34.0.8/29", "pool": "vms"}], "ttl": 9}
  ]
}
"""


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_file_of_version_1_is_read_and_written_unchanged(encoding: str) -> None:
    """A version 1 file is read and written back unchanged, even after redirection by a Windows shell."""
    saved = VERSION_1.decode().replace("\n", "\r\n").encode(encoding)

    assert VERSION_1 == encode_backup(decode_backup(saved))


def test_every_truncation_is_detected() -> None:
    """No prefix of a file is a valid backup."""
    for length in range(len(VERSION_1.rstrip())):
        with pytest.raises(FormatError, match=r"truncated|empty"):
            decode_backup(VERSION_1[:length])


@pytest.mark.parametrize(
    ("fields", "why"),
    [
        ({"format": None}, "not a file written by weaveipam backup"),
        ({"version": 2}, "format version 2"),
        ({"allocations": None}, "allocations: expected a list"),
        ({"networks": [1]}, "networks: expected a list of strings"),
        ({"pools": ["vms"]}, "pools: expected a list of objects"),
        ({"pools": [{"name": "vms", "ranges": ["10.34.0"]}]}, "pool vms: "),
        ({"allocations": [7]}, "allocation 1: expected an object"),
        ({"allocations": [{"key": "a", "addresses": []}]}, "allocation 1: addresses: the list is empty"),
        ({"allocations": [{"key": "a", "addresses": [{"range": "10.0.0.1-10.0.0.2"}]}]}, "nor a CIDR"),
        ({"allocations": [{"key": "a", "addresses": [{"range": "::1"}], "labels": {"a": 1}}]}, "labels"),
    ],
)
def test_an_invalid_file_is_rejected(fields: dict[str, Any], why: str) -> None:
    """An invalid backup file is rejected with a message that names the field."""
    with pytest.raises(FormatError, match=why):
        decode_backup(json.dumps(json.loads(VERSION_1) | fields).encode())


def test_a_backup_beyond_the_limit_is_not_encoded() -> None:
    """The error gives the size that the limit must have, and the option that sets it."""
    backup = replace(decode_backup(VERSION_1), release="x" * (1 << 20))

    with pytest.raises(FormatError, match=r"would have 2 MiB, but the limit is 1 MiB.*--max-size"):
        encode_backup(backup, 1)
    assert backup == decode_backup(encode_backup(backup, 2), 2)
