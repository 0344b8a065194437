"""Builds the image for pod sandboxes and test pods from the local busybox, without a builder or downloads."""

from __future__ import annotations

import subprocess
import tempfile
from pathlib import Path, PurePosixPath

from simulations.testbeds.kubernetes import archives, layers
from simulations.testbeds.kubernetes.programs import CannotStartError

PAUSE = "registry.k8s.io/pause:3.6"
BUSYBOX = "docker.io/library/busybox:1"
"""The two names of the image. Its default command sleeps, which is all that a pod sandbox needs."""

_SETTINGS = {"Env": ["PATH=/bin"], "Cmd": ["/bin/sleep", "2147483647"]}


def save(archive: Path, busybox: str | None) -> None:
    """
    Writes the image archive, given the path of a statically linked busybox.

    Raises:
        CannotStartError: `busybox` is None, or it needs shared libraries, which the image would lack.
    """
    if busybox is None or _output("ldd", busybox).count("=>"):
        found = "busybox is missing" if busybox is None else f"{busybox} is not linked statically"
        raise CannotStartError(f"{found}: apt-get install busybox-static")
    archive.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "layer.tar")
        layer = layers.Layer(path)
        layer.file(PurePosixPath("/bin/busybox"), Path(busybox).read_bytes(), executable=True)
        for command in _output(busybox, "--list").split():
            layer.link(PurePosixPath("/bin", command), "busybox")
        layer.directory(PurePosixPath("/tmp"), 0o1777)  # noqa: S108 - a path inside the image
        layer.close()
        archives.write(archive, [PAUSE, BUSYBOX], _SETTINGS, {path: layers.digest(path)})


def _output(*command: str) -> str:
    return subprocess.run(command, check=False, capture_output=True, text=True).stdout
