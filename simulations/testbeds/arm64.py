"""
Runs the demo and the CNI tests of the release wheel for arm64, under QEMU's user-mode emulation.

Python, its packages and our CNI plugin are arm64 code. The kernel and tools such as `iptables` are this
machine's. The emulator is registered only in a new user namespace, which needs Linux 6.7 or newer.
Run this module with `make test-arm64`.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

import click

from simulations.sources import HOME
from simulations.testbeds import debian

_RELEASE, _PYTHON, _GLIBC_MINOR = "trixie", "3.13", 41
"""The Debian release of the container image, and its versions."""
_SYSTEM = HOME / ".cache" / "arm64"
_VENV = _SYSTEM / "venv"
_NATIVE = _SYSTEM / "native"
"""QEMU, and the same Python version for this machine."""
_PACKAGES = _VENV / f"lib/python{_PYTHON}/site-packages"
_CHECKOUT = HOME / "build" / "arm64"
_LOCK = HOME / "requirements" / "dev.lock"
_TESTS = (
    "tests/cni/test_shim.py",
    "tests/e2e/test_veth.py",
    # This test resets conntrack entries, but QEMU does not emulate netfilter's netlink sockets.
    "--deselect=tests/e2e/test_veth.py::test_host_ports_return_after_a_firewall_reload",
)
_PRECOMPILED = ("_pytest", "aiohttp", "cni", "hypothesis", "pyroute2", "rich", "ring", "weaveipam")
"""The largest packages that the demo and the tests import."""

# The overlay adds the arm64 libraries beside this machine's own, as Debian's multiarch does.
_EMULATE = """
mount -t tmpfs run /run
mkdir /run/binfmt
mount -t binfmt_misc binfmt /run/binfmt || { echo "The emulation needs Linux 6.7 or newer." >&2; exit 1; }
sed "s|:/usr/|:$0/native/usr/|" "$0/native/usr/share/qemu/binfmt.d/qemu-aarch64.conf" > /run/binfmt/register
mount -t overlay -o "lowerdir=/usr/lib:$0/usr/lib" libraries /usr/lib
ip link set lo up
export QEMU_CPU=cortex-a72  # a Raspberry Pi 4, which has no pointer authentication to emulate
"$@"
"""


def _emulate(*command: str | Path) -> None:
    """Runs a command as root of new namespaces, in which arm64 binaries are executable."""
    unshare = ["unshare", "--map-root-user", "--net", "--pid", "--mount-proc", "--kill-child"]
    subprocess.run([*unshare, "sh", "-ec", _EMULATE, _SYSTEM, *command], check=True, cwd=_CHECKOUT)


def _pip_install(*arguments: str | Path) -> None:
    """Installs aarch64 wheels with this machine's pip, because an emulated pip would take minutes."""
    command = [sys.executable, "-m", "pip", "install", "--quiet", "--no-deps", "--no-compile", "--upgrade"]
    command += [f"--target={_PACKAGES}", f"--python-version={_PYTHON}"]
    command += ["--only-binary=:all:", "--root-user-action=ignore", "--platform=manylinux2014_aarch64"]
    command += [f"--platform=manylinux_2_{minor}_aarch64" for minor in range(17, _GLIBC_MINOR + 1)]
    subprocess.run([*command, *map(str, arguments)], check=True)


def _install_system() -> None:
    """Installs the emulator, Python and the locked packages, unless they are up to date."""
    installed = _SYSTEM / _LOCK.name
    if installed.exists() and installed.read_bytes() == _LOCK.read_bytes():
        return
    print(f"Installing QEMU and an arm64 Python into {_SYSTEM}: 1 GB on disk", flush=True)
    shutil.rmtree(_SYSTEM, ignore_errors=True)
    debian.unpack(_RELEASE, ["qemu-user", "python3"], _NATIVE, with_dependencies=True)
    debian.unpack(_RELEASE, ["python3", "libstdc++6"], _SYSTEM, with_dependencies=True, architecture="arm64")
    _emulate(_SYSTEM / "usr/bin/python3", "-m", "venv", "--without-pip", _VENV)
    _pip_install("--require-hashes", "--requirement", _LOCK)
    shutil.copy(_LOCK, installed)


def _compile_bytecode() -> None:
    """Compiles with a native Python, because an emulated daemon would otherwise need minutes to start."""
    loader = next(_NATIVE.glob("usr/lib/*/ld-linux*"))
    python = [str(loader), "--library-path", str(loader.parent), f"{_NATIVE}/usr/bin/python3"]
    folders = [_SYSTEM / f"usr/lib/python{_PYTHON}", *(_PACKAGES / name for name in _PRECOMPILED)]
    subprocess.run([*python, "-m", "compileall", "-q", *map(str, folders)], check=True)


def _copy_tests() -> None:
    """Copies the tests without the sources, from which they would compile the plugin for this machine."""
    shutil.rmtree(_CHECKOUT, ignore_errors=True)
    for name in ("deploy", "docs", "tests"):
        shutil.copytree(HOME / name, _CHECKOUT / name)
    shutil.copy(HOME / "pyproject.toml", _CHECKOUT)


@click.command(context_settings={"allow_interspersed_args": False})
@click.argument("wheel", type=click.Path(exists=True))
@click.argument("pytest_options", nargs=-1)
def main(wheel: str, pytest_options: tuple[str, ...]) -> None:
    """Run the demo and the CNI tests of WHEEL on an emulated arm64 processor."""
    try:
        _copy_tests()
        _install_system()
        _pip_install(wheel)
        _compile_bytecode()
        _emulate(_VENV / "bin/python", "-m", "weaveipam", "demo")
        _emulate(_VENV / "bin/python", "-m", "pytest", "--assert=plain", *_TESTS, *pytest_options)
    except OSError as error:
        sys.exit(str(error))
    except subprocess.CalledProcessError as error:
        sys.exit(error.returncode)


if __name__ == "__main__":
    main()
