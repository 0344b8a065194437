"""Writes container image layers as reproducible tar archives, in which all files belong to root."""

from __future__ import annotations

import hashlib
import tarfile
from io import BytesIO
from pathlib import Path, PurePosixPath


class Layer:
    """A layer that is being written. Parent directories are added automatically."""

    def __init__(self, path: Path) -> None:
        self._archive = tarfile.open(path, "w", format=tarfile.GNU_FORMAT)  # noqa: SIM115 - closed by `close`
        self._names: set[str] = set()

    def file(self, target: PurePosixPath, content: bytes, *, executable: bool = False) -> None:
        """Adds a regular file, unless the layer already has an entry with that path."""
        entry = self._entry(target)
        if entry is not None:
            entry.size, entry.mode = len(content), 0o755 if executable else 0o644
            self._archive.addfile(entry, BytesIO(content))

    def link(self, target: PurePosixPath, to: str) -> None:
        """Adds a symbolic link."""
        entry = self._entry(target)
        if entry is not None:
            entry.type, entry.linkname = tarfile.SYMTYPE, to
            self._archive.addfile(entry)

    def directory(self, target: PurePosixPath, mode: int = 0o755, owner: int = 0) -> None:
        """Adds an empty directory."""
        entry = self._entry(target)
        if entry is not None:
            entry.type, entry.mode, entry.uid, entry.gid = tarfile.DIRTYPE, mode, owner, owner
            self._archive.addfile(entry)

    def close(self) -> None:
        """Finishes writing the archive."""
        self._archive.close()

    def _entry(self, target: PurePosixPath) -> tarfile.TarInfo | None:
        """Returns a new entry after adding its parent directories, or None if the path already exists."""
        name = str(target).lstrip("/")
        if name in self._names:
            return None
        if str(target.parent) != "/":
            self.directory(target.parent)
        self._names.add(name)
        return tarfile.TarInfo(name)


def digest(path: Path) -> str:
    """Returns a file's SHA-256 digest in hex, by which an image refers to its layers."""
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def add_text(archive: tarfile.TarFile, name: str, content: bytes) -> None:
    """Adds a file with the given content to an open tar archive."""
    entry = tarfile.TarInfo(name)
    entry.size = len(content)
    archive.addfile(entry, BytesIO(content))
