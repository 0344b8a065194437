"""
Builds a weaveipam container image from the running installation, without a builder or any downloads.

The image has the same entry point, user and paths as `deploy/Dockerfile`, while the interpreter and libraries
keep the paths that they have on this machine. Files from outside this project form a separate layer, which is
cached so that later builds take only a second or two.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path, PurePosixPath

from simulations.testbeds.kubernetes import archives, image_contents, layers
from simulations.testbeds.kubernetes.layers import Layer
from weaveipam import __version__

NAME = f"docker.io/library/weaveipam:{__version__}"
"""The default image name, which matches the manifests in `deploy/`."""

CACHE = Path(f"/var/tmp/weaveipam-image-{os.geteuid()}")  # noqa: S108 - later builds must find it
"""The directory in which the current user's layers are cached."""

_CACHE_TTL_S = 86400.0
"""Seconds after which an unused layer is removed from the cache."""

_USER = 65532
_SETTINGS = {
    "Env": [
        f"PATH={image_contents.HOME}/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
        "PYTHONUNBUFFERED=1",
    ],
    "User": f"{_USER}:{_USER}",
    "Entrypoint": ["weaveipam"],
    "Cmd": ["agent"],
}


class Image:
    """An image that contains the sources as they were when this object was created."""

    def __init__(self, name: str = NAME) -> None:
        """
        Builds the source layer, and also the base layer unless it is cached.

        Raises:
            OSError: a file of the installation cannot be read, or a layer cannot be written.
        """
        self.name = name
        key = image_contents.machine_key()
        self._machine = _machine_layer(key)
        # Most modules have not changed since the previous image, so reuse its bytecode.
        previous = _cached_layer(f"sources-{key}")
        compiled = {} if previous is None else image_contents.compiled_modules(previous)
        self._sources = _write_layer(f"sources-{key}", lambda layer: _fill_sources(layer, compiled))
        for path in CACHE.iterdir():
            if time.time() - path.stat().st_mtime > _CACHE_TTL_S:
                path.unlink(missing_ok=True)

    def save(self, archive: Path) -> None:
        """Writes an archive of the whole image, for `ctr images import`."""
        self._pack(archive, omitted=[])

    def save_update(self, archive: Path) -> None:
        """Writes an archive without the large base layer, for nodes that have it from an earlier image."""
        self._pack(archive, omitted=[self._machine])

    def _pack(self, archive: Path, omitted: Collection[Path]) -> None:
        digests = {path: _digest(path) for path in (self._machine, self._sources)}
        archives.write(archive, [self.name], _SETTINGS, digests, omitted)


def save_product(
    archive: Path, name: str, binaries: Sequence[Path], links: Mapping[str, str], user: int = 0
) -> None:
    """
    Writes an image that runs another product, for nodes that already have the weaveipam image.

    The image shares weaveipam's base layer, which has a shell and iptables, so the archive omits that layer.

    Args:
        archive: The file to write.
        name: The image's name, including the registry and tag.
        binaries: The files to install in /usr/local/bin, with their libraries. The first is the entry point.
        links: The target of each symlink to add or replace, keyed by the symlink's path.
        user: The ID of the user that runs the entry point.
    """
    path = archive.with_suffix(".layer")
    layer = Layer(path)
    for binary in binaries:
        layer.file(PurePosixPath("/usr/local/bin", binary.name), binary.read_bytes(), executable=True)
    for library in image_contents.libraries(binaries):
        layer.file(PurePosixPath(library), library.read_bytes(), executable=True)
    for link, target in links.items():
        layer.link(PurePosixPath(link), target)
    layer.close()
    base = _machine_layer(image_contents.machine_key())
    settings = {"Env": _SETTINGS["Env"], "Entrypoint": [binaries[0].name], "User": str(user)}
    archives.write(archive, [name], settings, {base: _digest(base), path: layers.digest(path)}, [base])
    path.unlink()


def _machine_layer(key: str) -> Path:
    """Returns the base layer for a `machine_key`, and builds it unless it is cached."""
    CACHE.mkdir(parents=True, exist_ok=True)
    path = _cached_layer(f"machine-{key}") or _write_layer(f"machine-{key}", _fill_machine)
    os.utime(path)
    return path


def _cached_layer(name: str) -> Path | None:
    """Returns the newest cached layer with the given name, or None if there is none."""
    found = sorted(CACHE.glob(f"{name}-*.tar"), key=lambda path: path.stat().st_mtime)
    return found[-1] if found else None


def _write_layer(name: str, fill: Callable[[Layer], None]) -> Path:
    """Writes a layer to the cache, and returns its path. The file name ends with the layer's digest."""
    new = CACHE / f"{name}.{os.getpid()}"
    layer = Layer(new)
    try:
        fill(layer)
        layer.close()
        return new.rename(CACHE / f"{name}-{layers.digest(new)}.tar")
    finally:
        new.unlink(missing_ok=True)


def _digest(path: Path) -> str:
    return path.stem.rpartition("-")[2]


def _fill_machine(layer: Layer) -> None:
    """Adds everything to a layer that does not depend on this project's sources."""
    for name in ("bin", "sbin", "lib", "lib64"):  # mirror the machine's symlinks, such as /lib to /usr/lib
        if Path("/", name).is_symlink():
            layer.link(PurePosixPath("/", name), f"usr/{name}")
    for target, content, executable in image_contents.machine_files():
        layer.file(target, content, executable=executable)
    for target, to in image_contents.links():
        layer.link(target, to)
    layer.directory(PurePosixPath("/tmp"), 0o1777)  # noqa: S108 - a path inside the image
    for path in ("/run/weaveipam", "/var/lib/weaveipam"):
        layer.directory(PurePosixPath(path), 0o700, _USER)


def _fill_sources(layer: Layer, compiled: image_contents.Compiled) -> None:
    for target, content in image_contents.own_packages(compiled):
        layer.file(target, content, executable=target.parent.name == "bin")
