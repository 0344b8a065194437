"""The record of where a daemon's state was last used."""

from __future__ import annotations

import base64
import json
from pathlib import Path

import pytest

from weaveipam.daemon.kubernetes.origin import ORIGIN_NAME, Origin, origin_of_pod, read_origin, write_origin
from weaveipam.kube.access import Access


@pytest.mark.parametrize(
    ("claims", "expected"),
    [
        ({"kubernetes.io": {"serviceaccount": {"uid": "a"}, "node": {"uid": "n"}}}, Origin("a", "n")),
        ({"kubernetes.io": {"serviceaccount": {"uid": "a"}}}, Origin("a")),
        ({"kubernetes.io/serviceaccount/service-account.uid": "a"}, Origin("a")),
        ({"sub": "somebody"}, Origin()),
        ([], Origin()),
    ],
)
def test_tokens_of_all_kubernetes_versions_are_read(claims: object, expected: Origin, tmp_path: Path) -> None:
    """
    Tokens of all Kubernetes versions are read.

    Older ones lack the Node, and unknown formats are ignored.
    """
    payload = base64.urlsafe_b64encode(json.dumps(claims).encode()).decode().rstrip("=")
    (tmp_path / "token").write_text(f"header.{payload}.signature\n")

    assert expected == origin_of_pod(Access("https://127.0.0.1:1", token=tmp_path / "token"))


def test_a_damaged_record_counts_as_missing(tmp_path: Path) -> None:
    """An intact origin record is read back as written, and a damaged one counts as missing."""
    write_origin(tmp_path, Origin("a", "n", "k"))
    assert Origin("a", "n", "k") == read_origin(tmp_path)

    (tmp_path / ORIGIN_NAME).write_text('{"account": ')
    assert read_origin(tmp_path) is None
