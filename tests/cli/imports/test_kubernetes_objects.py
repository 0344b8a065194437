"""Imports read Kubernetes objects from files, or from the API server."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path

import pytest

from weaveipam.cli.common import Failure
from weaveipam.cli.imports.kubernetes_objects import from_files, from_server


def test_files_are_read_one_after_the_other(tmp_path: Path) -> None:
    """Files are read in order, and an error names the file that caused it."""
    pod = '{"kind": "Pod"}'
    with ExitStack() as opened:
        for name, text in {"a.json": pod, "b.json": f"{pod}\n", "c.txt": "NAME READY"}.items():
            (tmp_path / name).write_text(text)
        files = [opened.enter_context(path.open("rb")) for path in sorted(tmp_path.iterdir())]
        assert [{"kind": "Pod"}] * 2 == from_files(files[:2], lambda file: file.read())
        with pytest.raises(Failure, match=r"c.txt: expected Kubernetes objects"):
            from_files(files[2:], lambda file: file.read())


def test_a_server_must_be_named(monkeypatch: pytest.MonkeyPatch) -> None:
    """Outside a cluster, an API server must be specified, and the error says how."""
    for name in ("HOME", "KUBECONFIG", "KUBERNETES_SERVICE_HOST"):
        monkeypatch.delenv(name, raising=False)
    with pytest.raises(Failure, match=r"Set \$KUBECONFIG, or specify a file"):
        from_server({"Pod": ["v1"]})
