"""Find the programs of a cluster, and name the Debian package of a missing one."""

from __future__ import annotations

import os
import shutil
import sys
from pathlib import Path

ASSETS = "KUBEBUILDER_ASSETS"
"""The variable that names a directory with the programs of Kubernetes, as other projects' tests use it."""

BASE_IMAGES = "base.tar"
"""The archive with the images `pause` and `busybox`."""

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

PLUGINS = Path("/usr/lib/cni")
"""Where Debian's `containernetworking-plugins` puts the standard CNI plugins."""

PLUGINS_IN_ASSETS = "cni"
"""The directory below that of `ASSETS` with other standard plugins for the nodes, if it exists."""


class CannotStartError(Exception):
    """A cluster cannot be started here; the message is one sentence that says why and what to do."""


def find(name: str) -> str | None:
    """The path of a program, from the directory that `ASSETS` names or else from PATH; None: not there."""
    folders = [folder for folder in (os.environ.get(ASSETS), os.environ.get("PATH", os.defpath)) if folder]
    return shutil.which(name, path=os.pathsep.join([*folders, "/usr/sbin", "/sbin"]))


def program(name: str) -> str:
    """
    The path of a program.

    Raises:
        CannotStartError: it is not there.
    """
    path = find(name)
    if path is not None:
        return path
    package = DEBIAN_PACKAGES.get(name)
    remedy = f"apt-get install {package}" if package else f"${ASSETS} must name the directory that has it"
    raise CannotStartError(f"{name} is missing: {remedy}")


def node_plugins() -> Path:
    """The directory with the standard CNI plugins that each node has."""
    assets = os.environ.get(ASSETS)
    return own if assets and (own := Path(assets, PLUGINS_IN_ASSETS)).is_dir() else PLUGINS


def images_directory(named: Path | None = None) -> Path:
    """The directory with image archives: the one named, or else `images` beside the programs."""
    if named is not None:
        return named
    return Path(program("kubelet")).parent.parent / "images"


def why_unavailable(images: Path | None = None) -> str | None:
    """Why no cluster can be started on this machine, as one sentence; None if one can."""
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
        return f"programs are missing: apt-get install {' '.join(packages)}"
    if os.geteuid() != 0:
        return "making nodes needs root"
    return None
