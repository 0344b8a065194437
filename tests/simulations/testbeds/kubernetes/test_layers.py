"""Layers contain all parent directories, and depend only on the files' content."""

from __future__ import annotations

import tarfile
from pathlib import Path, PurePosixPath

from simulations.testbeds.kubernetes.layers import Layer, digest


def written(path: Path) -> str:
    """The digest of a small layer."""
    layer = Layer(path)
    layer.file(PurePosixPath("/a/b/program"), b"text", executable=True)
    layer.file(PurePosixPath("/a/b/program"), b"another")
    layer.link(PurePosixPath("/a/link"), "b/program")
    layer.close()
    return digest(path)


def test_a_layer_has_its_directories_first(tmp_path: Path) -> None:
    """Directories come before their content. If a path is added twice, the first file counts."""
    written(tmp_path / "layer")

    with tarfile.open(tmp_path / "layer") as archive:
        assert ["a", "a/b", "a/b/program", "a/link"] == archive.getnames()
        assert (0o755, 4) == (archive.getmember("a/b/program").mode, archive.getmember("a/b/program").size)


def test_equal_content_gives_equal_layers(tmp_path: Path) -> None:
    """Layers have no timestamps and owners of the machine, so equal content has an equal digest."""
    assert written(tmp_path / "one") == written(tmp_path / "other")
