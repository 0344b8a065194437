"""Saves backups and support bundles on the workstation."""

from __future__ import annotations

import json
import os
import tempfile
from pathlib import Path

from weaveipam.kubectl.invocation import (
    PluginError,
    capture,
    note,
)


def writes_file(words: list[str]) -> bool:
    """Returns whether the positional arguments name a local file for a backup or a support bundle."""
    if words[:-1] == ["backup"] and words[-1] in {"create", "restore"}:
        return False
    is_output = words[:-1] in (["backup"], ["backup", "create"], ["support-bundle"])
    return is_output and words[-1] not in {"-", ""}


def download(command: list[str], path: Path, *, is_backup: bool = False) -> int:
    """Replaces a local file with the output of a command, unless the command fails."""
    result = capture(command)
    if result.returncode != 0:
        return result.returncode
    if is_backup and _cluster_of(result.stdout) is None:
        raise PluginError(f"the backup arrived incomplete, so {path} is unchanged. Repeat the command")
    if path.exists() and not path.is_file():  # a pipe or a device must not be replaced
        path.write_bytes(result.stdout)
        return 0
    earlier = _cluster_of(path.read_bytes()) if is_backup and path.exists() else None
    if earlier is not None and earlier != _cluster_of(result.stdout):
        raise PluginError(
            f"{path} is the backup of another cluster ({earlier}), so it was not overwritten. "
            "Move it, or choose another file"
        )
    with tempfile.TemporaryDirectory(dir=path.resolve().parent) as directory:
        draft = Path(directory, "draft")
        draft.touch(mode=0o600)
        with draft.open("wb") as file:
            file.write(result.stdout)
            file.flush()
            os.fsync(file.fileno())
        draft.replace(path.resolve())
    note(f"wrote {path}")
    return 0


def _cluster_of(backup: bytes) -> str | None:
    """Returns the cluster ID in a backup, or None if the data is not a complete backup."""
    try:
        return str(json.loads(backup)["cluster_id"])
    except (ValueError, KeyError, TypeError):
        return None
