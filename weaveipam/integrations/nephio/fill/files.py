"""Finds, decodes and atomically rewrites the resource files that `weaveipam fill` processes."""

from __future__ import annotations

import codecs
import difflib
import os
import re
import stat
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from weaveipam.system import files

KPTFILE = "Kptfile"
SUFFIXES = (".yaml", ".yml", ".json")
_BOM_ENCODINGS = {
    codecs.BOM_UTF8: "utf-8",
    codecs.BOM_UTF16_LE: "utf-16-le",
    codecs.BOM_UTF16_BE: "utf-16-be",
}


@dataclass(eq=False, slots=True)
class File:
    """A file's original bytes, and its text, which the command may modify."""

    name: str
    """The name to show in messages."""
    path: Path | None
    """The path with symbolic links resolved, or None for standard input."""
    content: bytes
    text: str = ""
    """The decoded content, without a byte order mark. It is empty until `decode` is called."""

    def decode(self) -> None:
        """
        Decodes `content` into `text`.

        Raises:
            UnicodeDecodeError: the file is neither UTF-8, nor UTF-16 with a byte order mark.
        """
        bom, encoding = self._encoding()
        self.text = self.content[len(bom) :].decode(encoding)

    @property
    def is_binary(self) -> bool:
        """Whether the file contains NUL bytes although it is not UTF-16."""
        return b"\0" in self.content and self._encoding()[1] == "utf-8"

    def mentions(self, *words: str) -> bool:
        """Returns whether the file contains any of the words. This also works for binary files."""
        return any(word.encode(self._encoding()[1]) in self.content for word in words)

    def encoded(self) -> bytes:
        """Returns the file's new content, in its original encoding."""
        bom, encoding = self._encoding()
        return bom + self.text.encode(encoding) if self.text else self.content

    def _encoding(self) -> tuple[bytes, str]:
        """Returns the file's byte order mark, which may be empty, and the name of its encoding."""
        return next(
            (pair for pair in _BOM_ENCODINGS.items() if self.content.startswith(pair[0])), (b"", "utf-8")
        )

    def save(self) -> None:
        """
        Replaces the file atomically if its text has changed, preserving its mode and if possible its owner.

        Raises:
            OSError: the file cannot be written, or another process has changed it since it was read.
        """
        content = self.encoded()
        if self.path is None or content == self.content:
            return
        before = self.path.stat()
        if self.path.read_bytes() not in {self.content, content}:
            raise OSError(0, "another program has changed it meanwhile")
        files.replace(self.path, content, stat.S_IMODE(before.st_mode))
        with suppress(PermissionError):
            os.chown(self.path, before.st_uid, before.st_gid)

    def diff(self) -> bytes:
        """Returns the change as a unified diff, for `git apply` or `patch -p1` in the current directory."""
        name = os.fsencode(self.name if self.path is None else os.path.relpath(self.path))
        old, new = (re.findall(rb"[^\n]*\n|[^\n]+", content) for content in (self.content, self.encoded()))
        lines = difflib.diff_bytes(
            difflib.unified_diff, old, new, _quoted(b"a/" + name), _quoted(b"b/" + name)
        )
        return b"".join(
            line if line.endswith(b"\n") else line + b"\n\\ No newline at end of file\n" for line in lines
        )


def _quoted(name: bytes) -> bytes:
    """Quotes a file name as Git does in a diff header."""
    escaped = re.sub(rb'[\x00-\x1f"\\]', lambda found: b"\\%03o" % found[0][0], name)
    if escaped != name:
        return b'"' + escaped + b'"'
    return name + b"\t" if b" " in name else name


def files_below(directory: Path, failed: Callable[[OSError], None]) -> Iterator[Path]:
    """
    Yields the files under a directory that may contain resources, in sorted order.

    Hidden directories such as `.git`, and symbolic links to directories, are skipped. `failed` is called for
    each directory that cannot be read.
    """
    for parent, directories, names in os.walk(directory, onerror=failed):
        directories[:] = sorted(name for name in directories if not name.startswith("."))
        for name in sorted(names):
            path = Path(parent, name)
            if (name == KPTFILE or name.lower().endswith(SUFFIXES)) and path.is_file():
                yield path
