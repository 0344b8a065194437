"""A hash that tells a host from a copy of its disk."""

from __future__ import annotations

from pathlib import Path

import pytest

from weaveipam.daemon.storage.identity import machine_hash

ID = "3d1219c7c4c5404aaa1f6d2a48adfda4"
ON_DISK = "22 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw\n"
OF_IMAGE = "900 800 0:90 / / rw,relatime - overlay overlay rw,lowerdir=/a,upperdir=/b\n"


@pytest.fixture
def root(tmp_path: Path) -> Path:
    """The files of a host without a machine ID."""
    for name in ("etc", "var/lib/dbus"):
        (tmp_path / name).mkdir(parents=True)
    return tmp_path


def hashed(root: Path, mounts: str = ON_DISK) -> str | None:
    """The hash of the machine ID on a host with these mounts."""
    file = root / "mountinfo"
    file.write_text(mounts)
    return machine_hash(root, file)


def test_the_id_itself_is_not_told(root: Path) -> None:
    """The hash is stable, differs between machines, and does not contain the ID."""
    (root / "etc/machine-id").write_text(f"{ID}\n")
    first = hashed(root)

    assert first == hashed(root)
    assert first is not None
    assert len(first) == 32
    assert ID[:8] not in first
    (root / "etc/machine-id").write_text(f"{ID[::-1]}\n")
    assert hashed(root) not in {None, first}


@pytest.mark.parametrize("content", [None, "", "uninitialized\n", "0" * 32, "not an id", ID[:-1], "\xff"])
def test_without_an_id_that_of_dbus_counts(root: Path, content: str | None) -> None:
    """Without a valid /etc/machine-id, the ID of D-Bus is used. Without either, there is no hash."""
    if content is not None:
        (root / "etc/machine-id").write_text(content, encoding="latin-1")
    assert hashed(root) is None

    (root / "var/lib/dbus/machine-id").write_text(ID)
    assert hashed(root) is not None


def test_the_id_of_a_container_image_counts_for_nothing(root: Path) -> None:
    """All containers of an image have the same ID, so it counts only if it is mounted from the host."""
    (root / "etc/machine-id").write_text(ID)
    mounted = f"901 900 8:1 /etc/machine-id {root}/etc/machine-id ro,relatime - ext4 /dev/sda1 rw\n"

    assert hashed(root, OF_IMAGE) is None
    assert hashed(root, OF_IMAGE + mounted) is not None
