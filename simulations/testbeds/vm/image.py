"""
Builds the disks of virtual machines: an ordinary Debian with weaveipam in /opt/weaveipam.

Running this module installs Debian and weaveipam's dependencies into `.cache`, from this machine's mirrors.
Each disk is a copy of that system with the current sources, so a change to the code needs no new download.
"""

from __future__ import annotations

import hashlib
import platform
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from simulations.sources import HOME
from simulations.testbeds import debian
from simulations.testbeds.hosts.namespaces import why_unavailable

QEMU = "qemu-system-x86_64"
CACHE = HOME / ".cache" / "vm"
SYSTEM = CACHE / "system"
KERNEL, INITRD = SYSTEM / "vmlinuz", SYSTEM / "boot" / "initrd"

_PROGRAMS = {QEMU: "qemu-system-x86", "debootstrap": "debootstrap", "mke2fs": "e2fsprogs"}
"""The required binaries, each mapped to its Debian package."""
_LOCK = HOME / "requirements" / "runtime.lock"
_STAMP = CACHE / "installed"
_INSTALL_SYSTEM = r"""
export DEBIAN_FRONTEND=noninteractive INITRD=No
mount -t proc proc /proc
apt-get update
apt-get install --yes --no-install-recommends \
  linux-image-amd64 linux-sysctl-defaults tiny-initramfs systemd-sysv udev dbus kmod qemu-guest-agent \
  busybox ca-certificates containernetworking-plugins iproute2 ipset iptables python3-venv
apt-get distclean
# The initramfs loads only the modules that the root file system needs.
mktirfs -o /boot/initrd -m no -M no --include-modules=virtio_blk,crc32c_generic,ext4 "$(ls /lib/modules)"
systemctl enable systemd-networkd
systemctl mask timers.target getty.target
python3 -m venv /opt/weaveipam
/opt/weaveipam/bin/pip install --no-cache-dir --require-hashes --requirement /root/runtime.lock
: > /etc/resolv.conf
"""
# The units cannot write bytecode, and an emulated CPU would need minutes to compile it at every start.
_INSTALL_SOURCES = r"""
cd /opt/weaveipam
echo "$PWD/sources" > "$(echo lib/*/site-packages)/sources.pth"
bin/python -m compileall -q sources
printf '#!%s\nfrom weaveipam.cli import main\nraise SystemExit(main())\n' "$PWD/bin/python" > bin/weaveipam
chmod +x bin/weaveipam
ln -s "$PWD/bin/weaveipam" /usr/local/bin/
"""


def why_not_buildable() -> str | None:
    """Returns the reason why this machine cannot build or boot a disk, or None if it can."""
    if platform.machine() != "x86_64":
        return "the virtual machine needs an x86_64 host"
    missing = [package for name, package in _PROGRAMS.items() if shutil.which(name) is None]
    return why_unavailable() or (f"needs apt-get install {' '.join(missing)}" if missing else None)


def why_not_built() -> str | None:
    """Returns a message if `SYSTEM` is missing or out of date, and otherwise None."""
    if _STAMP.exists() and _STAMP.read_text() == _fingerprint():
        return None
    return "the virtual machine's system is missing or out of date: run `make test-vm`"


def build() -> None:
    """
    Installs `SYSTEM` from scratch.

    Raises:
        subprocess.CalledProcessError: a step failed. The exception contains its output.
    """
    shutil.rmtree(CACHE, ignore_errors=True)
    CACHE.mkdir(parents=True)
    debian.bootstrap(debian.RELEASE, SYSTEM)
    shutil.copy("/etc/hosts", SYSTEM / "etc")
    shutil.copy(_LOCK, SYSTEM / "root")
    _run_in(SYSTEM, _INSTALL_SYSTEM)
    _STAMP.write_text(_fingerprint())


def write_disk(disk: Path, files: Path) -> None:
    """Writes an ext4 image with `SYSTEM`, the current sources, and the directory tree `files` on top."""
    with tempfile.TemporaryDirectory(dir=CACHE) as folder:
        root = Path(folder, "root")
        # The copy consists of hard links, so its files must be replaced instead of modified.
        _run("cp", "--archive", "--link", SYSTEM, root)
        for package in ("cni", "ring", "weaveipam"):
            target = root / "opt/weaveipam/sources" / package
            shutil.copytree(HOME / package, target, ignore=shutil.ignore_patterns("__pycache__"))
        shutil.copytree(HOME / "deploy/systemd", root / "root/deploy/systemd")
        _run_in(root, _INSTALL_SOURCES)
        _run("cp", "--recursive", "--remove-destination", "--no-target-directory", files, root)
        _run("mke2fs", "-t", "ext4", "-d", root, disk, "2G")


def _fingerprint() -> str:
    return hashlib.sha256(f"{debian.RELEASE}{_INSTALL_SYSTEM}{_LOCK.read_text()}".encode()).hexdigest()


def _run_in(root: Path, script: str) -> None:
    """Runs a script in a chroot. Its mounts and processes end with it."""
    environ = [f"{name}={value}" for name, value in debian.proxy_variables().items()]
    shell = ["/usr/bin/env", "-i", "PATH=/usr/sbin:/usr/bin", *environ, "sh", "-ec", script]
    _run("unshare", "--mount", "--pid", "--kill-child", f"--root={root}", *shell)


def _run(*command: str | Path) -> None:
    subprocess.run(command, check=True, capture_output=True, text=True)


def main() -> None:
    """Installs `SYSTEM` unless it is up to date, or the tests would be skipped anyway."""
    if reason := why_not_buildable():
        print(f"The virtual machine cannot run here: {reason}", file=sys.stderr)
    elif why_not_built():
        print(
            f"Installing Debian {debian.RELEASE} into {SYSTEM}: 500 MB on disk, and several minutes",
            flush=True,
        )
        try:
            build()
        except subprocess.CalledProcessError as error:
            sys.exit(f"{error}\n{error.stdout}{error.stderr}")


if __name__ == "__main__":
    main()
