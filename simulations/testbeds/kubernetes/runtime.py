"""
Downloads containerd 2 and the standard CNI plugins from Debian testing, for use by the test nodes.

`make kubernetes` runs `python -m simulations.testbeds.kubernetes.runtime DIRECTORY` on the directory with the
Kubernetes binaries. This does not require root, and installs no system package. If that directory has no
containerd or plugins, the nodes use the machine's own.
"""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from simulations.testbeds import debian
from simulations.testbeds.kubernetes.programs import (
    PLUGINS,
    PLUGINS_IN_ASSETS,
    RUNTIME_PROGRAMS,
    CannotStartError,
    program,
)

_PACKAGES = ("containerd", "containernetworking-plugins")


def version() -> str:
    """
    Returns the version of the containerd that the nodes run, such as `2.1.9`.

    Raises:
        CannotStartError: containerd is missing, or does not run.
    """
    output = subprocess.run([program("containerd"), "--version"], check=False, capture_output=True, text=True)
    found = re.search(r"\d+\.\d+\.\d+", output.stdout)
    if found is None:
        raise CannotStartError(f"{program('containerd')} does not run: {output.stderr.strip()}")
    return found[0]


def install(directory: Path) -> None:
    """
    Downloads the packages (40 MB), and copies containerd to a directory and the plugins to a subdirectory.

    Raises:
        OSError: the download failed, or the binaries do not run on this machine. The directory is unchanged.
    """
    with tempfile.TemporaryDirectory() as folder:
        root = Path(folder)
        debian.unpack(debian.TESTING, _PACKAGES, root)
        programs = [root / "usr" / "bin" / name for name in RUNTIME_PROGRAMS]
        plugins = root / PLUGINS.relative_to("/")
        for path in (*programs, plugins / "loopback"):
            debian.require_runnable(path)
        shutil.copytree(plugins, directory / PLUGINS_IN_ASSETS, dirs_exist_ok=True)
        for path in programs:
            shutil.copy(path, directory)


if __name__ == "__main__":
    try:
        install(Path(sys.argv[1]))
    except OSError as error:
        sys.exit(f"containerd 2 is not installed, so nodes use this machine's containerd: {error}")
