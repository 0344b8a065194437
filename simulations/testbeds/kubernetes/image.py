"""
Build a container image of weaveipam from the running installation: no builder, nothing to download.

The image has the entry point, user and paths of `deploy/Dockerfile`. Libraries and interpreter have the same
paths as on this machine. Files from outside this project are a separate layer, which is built once and kept,
so that later images take a second or two.
"""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Collection
from pathlib import Path, PurePosixPath

from simulations.testbeds.kubernetes import archives, image_contents, layers
from simulations.testbeds.kubernetes.layers import Layer
from weaveipam import __version__

NAME = f"docker.io/library/weaveipam:{__version__}"
"""The image's name if none is given: that in the manifests of `deploy/`."""

KEPT = Path(f"/var/tmp/weaveipam-image-{os.geteuid()}")  # noqa: S108 - so that layers are found again
"""The directory of layers that this user has built before."""

_KEPT_S = 86400.0
"""Seconds after which unused layers are removed."""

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
    """The image of the sources as they are when this is made."""

    def __init__(self, name: str = NAME) -> None:
        """
        Writes the missing layers.

        Raises:
            OSError: a file of the installation cannot be read, or a layer cannot be written.
        """
        self.name = name
        KEPT.mkdir(parents=True, exist_ok=True)
        key = image_contents.machine_key()
        self._machine = _layer(f"machine-{key}") or _write(f"machine-{key}", _fill_machine)
        os.utime(self._machine)
        # The sources of the last image have most of the compiled modules of this one.
        former = _layer(f"sources-{key}")
        compiled = {} if former is None else image_contents.compiled_modules(former)
        self._sources = _write(f"sources-{key}", lambda layer: _fill_sources(layer, compiled))
        for path in KEPT.iterdir():
            if time.time() - path.stat().st_mtime > _KEPT_S:
                path.unlink(missing_ok=True)

    def save(self, archive: Path) -> None:
        """Writes an archive with the whole image, as `ctr images import` reads it."""
        self._pack(archive, left_out=[])

    def save_update(self, archive: Path) -> None:
        """Writes an archive without the large layer, for nodes that have had an image made here."""
        self._pack(archive, left_out=[self._machine])

    def _pack(self, archive: Path, left_out: Collection[Path]) -> None:
        digests = {path: _digest(path) for path in (self._machine, self._sources)}
        archives.write(archive, [self.name], _SETTINGS, digests, left_out)


def _layer(name: str) -> Path | None:
    """The newest existing layer with this name."""
    found = sorted(KEPT.glob(f"{name}-*.tar"), key=lambda path: path.stat().st_mtime)
    return found[-1] if found else None


def _write(name: str, fill: Callable[[Layer], None]) -> Path:
    """Writes a layer, and returns its file, whose name ends with the digest."""
    new = KEPT / f"{name}.{os.getpid()}"
    layer = Layer(new)
    try:
        fill(layer)
        layer.close()
        return new.rename(KEPT / f"{name}-{layers.digest(new)}.tar")
    finally:
        new.unlink(missing_ok=True)


def _digest(path: Path) -> str:
    return path.stem.rpartition("-")[2]


def _fill_machine(layer: Layer) -> None:
    """Everything that does not change with the sources of this project."""
    for name in ("bin", "sbin", "lib", "lib64"):  # as on the machine: /lib is a link to /usr/lib
        if Path("/", name).is_symlink():
            layer.link(PurePosixPath("/", name), f"usr/{name}")
    for target, content, executable in image_contents.machine_files():
        layer.file(target, content, executable=executable)
    for target, to in image_contents.links():
        layer.link(target, to)
    layer.directory(PurePosixPath("/tmp"), 0o1777)  # noqa: S108 - a directory of the image
    for path in ("/run/weaveipam", "/var/lib/weaveipam"):
        layer.directory(PurePosixPath(path), 0o700, _USER)


def _fill_sources(layer: Layer, compiled: image_contents.Compiled) -> None:
    for target, content in image_contents.own_packages(compiled):
        layer.file(target, content, executable=target.parent.name == "bin")
