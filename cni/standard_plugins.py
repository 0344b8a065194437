"""
Copies the standard CNI plugins, such as `ptp` and `portmap`, into the runtime's plugin directory.

Only missing plugins are copied. A record file beside the copies lists them with their checksums, so that
later runs can upgrade or remove our copies without ever touching a plugin that was installed in another way.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from collections.abc import Set as AbstractSet
from hashlib import sha256
from pathlib import Path

from weaveipam.errors import ConfigError
from weaveipam.system import files

SOURCES = (Path("/usr/lib/cni"), Path("/usr/libexec/cni"))
"""The directories in which distribution packages and our container image install the standard plugins."""

RECORD = ".weaveipam-plugins"
"""The name of the record file that lists our copies, in the format of sha256sum."""

_LINE = re.compile(r"([0-9a-f]{64})  (\w[\w-]*)")


def find_plugins(bin_dir: Path, names: Sequence[str], sources: Sequence[Path] = SOURCES) -> dict[str, Path]:
    """
    Returns the source path of each plugin to copy, by name: missing plugins, and our earlier copies.

    Raises:
        ConfigError: some plugins are neither in `bin_dir` nor in any source. The message lists all of them.
    """
    ours = list_copies(bin_dir)
    plugin_paths: dict[str, Path] = {}
    missing: list[str] = []
    for name in names:
        # K3s and MicroK8s install symbolic links, whose targets are not mounted in our container.
        if os.path.lexists(bin_dir / name) and name not in ours:
            continue
        present = [source / name for source in sources if (source / name).is_file()]
        if present:
            plugin_paths[name] = present[0]
        elif name not in ours:
            missing.append(name)
    if missing:
        places = ", ".join(map(str, (bin_dir, *sources)))
        raise ConfigError(
            f"the standard CNI plugins {', '.join(missing)} are missing in {places}. Install the package "
            "containernetworking-plugins, or specify their directory with --bin-dir"
        )
    return plugin_paths


def copy_plugins(bin_dir: Path, plugin_paths: Mapping[str, Path]) -> list[Path]:
    """
    Copies plugins into `bin_dir`, and records the copies. Each file is replaced atomically.

    Returns:
        The paths of all our copies in the directory, including earlier ones.

    Raises:
        OSError: a file cannot be written.
    """
    contents = {name: path.read_bytes() for name, path in plugin_paths.items()}
    copies = {(name, _checksum(content)) for name, content in contents.items()}
    if copies - _read_record(bin_dir):
        # The record is written before the copies, so that after a power failure it lists each plugin with
        # either its old or its new checksum.
        _write_record(bin_dir, copies | _read_record(bin_dir))
    for name, content in contents.items():
        files.put(bin_dir / name, content, 0o755)
    return [bin_dir / name for name in list_copies(bin_dir)]


def list_copies(bin_dir: Path) -> list[str]:
    """Returns the names of the plugins that `copy_plugins` has copied, and that have not been replaced."""
    names = dict.fromkeys(name for name, _ in sorted(_read_record(bin_dir)))
    return [name for name in names if _is_copy(bin_dir, name)]


def forget_copies(bin_dir: Path) -> None:
    """Drops removed or replaced plugins from the record file, and deletes the file if none remain."""
    remaining = {(name, checksum) for name, checksum in _read_record(bin_dir) if _is_copy(bin_dir, name)}
    if remaining:
        _write_record(bin_dir, remaining)
    else:
        (bin_dir / RECORD).unlink(missing_ok=True)


def _is_copy(bin_dir: Path, name: str) -> bool:
    path = bin_dir / name
    return path.is_file() and (name, _checksum(path.read_bytes())) in _read_record(bin_dir)


def _checksum(content: bytes) -> str:
    return sha256(content).hexdigest()


def _read_record(bin_dir: Path) -> set[tuple[str, str]]:
    """Returns the pairs of plugin name and checksum in the record file."""
    record = bin_dir / RECORD
    if not record.is_file():
        return set()
    return {(match[2], match[1]) for match in _LINE.finditer(record.read_text(errors="replace"))}


def _write_record(bin_dir: Path, copies: AbstractSet[tuple[str, str]]) -> None:
    lines = [f"{checksum}  {name}\n" for name, checksum in sorted(copies)]
    files.put(bin_dir / RECORD, "".join(lines).encode(), 0o644)
