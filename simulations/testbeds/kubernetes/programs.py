"""Locates the binaries that a test cluster needs, and explains how to install any that are missing."""

from __future__ import annotations

import os
import shutil
import sys
from pathlib import Path

ASSETS = "KUBEBUILDER_ASSETS"
"""The environment variable for the directory with the Kubernetes binaries, as in other projects' tests."""

BASE_IMAGES = "base.tar"
"""The file name of the archive that contains the `pause` and `busybox` images."""

KUBERNETES_PROGRAMS = (
    "kube-apiserver",
    "kube-controller-manager",
    "kube-proxy",
    "kube-scheduler",
    "kubectl",
    "kubelet",
)

RUNTIME_PROGRAMS = ("containerd", "containerd-shim-runc-v2", "ctr")

DEBIAN_PACKAGES = {
    **dict.fromkeys(RUNTIME_PROGRAMS, "containerd"),
    "etcd": "etcd-server",
    "ip": "iproute2",
    "iptables": "iptables",
    "mount": "mount",
    "nsenter": "util-linux",
    "openssl": "openssl",
    "runc": "runc",
    "umount": "mount",
}
"""The other required binaries, each mapped to the Debian package that provides it."""

PLUGINS = Path("/usr/lib/cni")
"""The directory where Debian's `containernetworking-plugins` installs the standard CNI plugins."""

PLUGINS_IN_ASSETS = "cni"
"""
An optional subdirectory of the `ASSETS` directory, whose CNI plugins the nodes use instead of `PLUGINS`.
"""


class CannotStartError(Exception):
    """A cluster cannot be started on this machine. The message explains why, and what to do."""


def find(name: str) -> str | None:
    """Looks for a binary in the `ASSETS` directory and then on PATH, and returns its path or None."""
    folders = [folder for folder in (os.environ.get(ASSETS), os.environ.get("PATH", os.defpath)) if folder]
    return shutil.which(name, path=os.pathsep.join([*folders, "/usr/sbin", "/sbin"]))


def program(name: str) -> str:
    """
    Returns the path of a required binary.

    Raises:
        CannotStartError: the binary is not installed.
    """
    path = find(name)
    if path is not None:
        return path
    package = DEBIAN_PACKAGES.get(name)
    remedy = (
        f"apt-get install {package}"
        if package
        else f"${ASSETS} must be set to the directory that contains it"
    )
    raise CannotStartError(f"{name} is missing: {remedy}")


def node_plugins() -> Path:
    """Returns the directory with the standard CNI plugins that are copied to each node."""
    assets = os.environ.get(ASSETS)
    if assets:
        downloaded = Path(assets, PLUGINS_IN_ASSETS)
        if downloaded.is_dir():
            return downloaded
    return PLUGINS


def images_directory(named: Path | None = None) -> Path:
    """Returns the image directory: `named` if given, or else `images` next to the binaries' directory."""
    if named is not None:
        return named
    return Path(program("kubelet")).parent.parent / "images"


def why_unavailable(images: Path | None = None) -> str | None:
    """Returns the reason why this machine cannot run a cluster, or None if it can."""
    if sys.platform != "linux":
        return "nodes are made of namespaces, which exist on Linux only"
    absent = [name for name in KUBERNETES_PROGRAMS if find(name) is None]
    if absent:
        return f"{', '.join(absent)} not found: run `make kubernetes`, or set ${ASSETS} to their directory"
    packages = sorted({package for name, package in DEBIAN_PACKAGES.items() if find(name) is None})
    if not (PLUGINS / "loopback").exists():
        packages.append("containernetworking-plugins")
    has_images = (images_directory(images) / BASE_IMAGES).exists()
    if images is not None and not has_images:
        return f"{images / BASE_IMAGES} is missing. Without --images, it is built from this machine's busybox"
    if not has_images and find("busybox") is None:
        packages.append("busybox-static")
    if packages:
        return f"binaries are missing: apt-get install {' '.join(packages)}"
    if os.geteuid() != 0:
        return "creating nodes requires root"
    return None
