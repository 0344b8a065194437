"""Copying the standard plugins."""

from __future__ import annotations

from pathlib import Path

import pytest

from cni.standard_plugins import RECORD, copy_plugins, find_plugins, forget_copies, list_copies
from weaveipam.errors import ConfigError

NAMES = ("loopback", "ptp")


@pytest.fixture
def source(tmp_path: Path) -> Path:
    """A directory that has both plugins."""
    directory = tmp_path / "source"
    directory.mkdir()
    for name in NAMES:
        (directory / name).write_text(f"{name} 1")
    return directory


@pytest.fixture
def target(tmp_path: Path) -> Path:
    """The directory in which the runtime looks."""
    directory = tmp_path / "bin"
    directory.mkdir()
    return directory


def copy(target: Path, *sources: Path) -> list[Path]:
    """Copies plugins as `install` does."""
    return copy_plugins(target, find_plugins(target, NAMES, sources))


def test_missing_plugins_are_copied(source: Path, target: Path) -> None:
    """Missing plugins are copied, executable for all users. An existing plugin stays, and is not recorded."""
    (target / "ptp").write_text("mine")

    assert copy(target, source.with_name("none"), source) == [target / "loopback"]
    assert (target / "loopback").read_text() == "loopback 1"
    assert (target / "loopback").stat().st_mode & 0o7777 == 0o755
    assert (target / "ptp").read_text() == "mine"


def test_a_link_to_another_plugin_stays(source: Path, target: Path) -> None:
    """A symbolic link counts as a plugin, even if its target is not visible to this process."""
    (target / "ptp").symlink_to(target / "not-mounted" / "cni")

    assert copy(target, source) == [target / "loopback"]
    assert (target / "ptp").is_symlink()


def test_copies_are_renewed(source: Path, target: Path) -> None:
    """Copies are updated, unless they were replaced by hand or have no source."""
    copy(target, source)
    (target / "ptp").write_text("mine")
    for name in NAMES:
        (source / name).write_text(f"{name} 2")

    assert copy(target, source) == [target / "loopback"]
    assert [(target / name).read_text() for name in NAMES] == ["loopback 2", "mine"]
    assert copy(target) == [target / "loopback"]


def test_missing_plugins_are_named(source: Path, target: Path) -> None:
    """The error for missing plugins has their names, the searched directories and the package."""
    (source / "ptp").unlink()
    with pytest.raises(ConfigError, match=rf"ptp are missing in {target}, {source}. .*containernetworking"):
        find_plugins(target, NAMES, [source])


def test_the_record_ends_with_the_last_copy(source: Path, target: Path) -> None:
    """Removed and replaced copies are forgotten."""
    copy(target, source)
    (target / "ptp").unlink()
    forget_copies(target)
    assert list_copies(target) == ["loopback"]

    (target / "loopback").write_text("mine")
    forget_copies(target)
    assert not (target / RECORD).exists()
    forget_copies(target)
