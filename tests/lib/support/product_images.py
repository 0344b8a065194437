"""Assembles the images of Flannel and kube-router from supplied binaries, and those of earlier releases."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Mapping
from pathlib import Path

import pytest

from simulations.testbeds.kubernetes import image
from simulations.testbeds.kubernetes.programs import find, program
from support.kubernetes_page import User
from support.releases import check_out
from support.supplied import supplied
from weaveipam import __version__

FLANNEL = "registry.example.org/flannel:test"
KUBE_ROUTER = "docker.io/cloudnativelabs/kube-router:v2.11.1"
"""The name under which the manifests of 0.13.0 refer to kube-router."""

_SAVE_IMAGE = """
import pathlib, sys
from simulations.testbeds.kubernetes.image import Image
Image().save(pathlib.Path(sys.argv[1]))
"""
"""Builds the image of an earlier release, in its checkout."""
_WRAPPER_LINKS = {
    f"/usr/sbin/{family}{command}": "/usr/local/bin/iptables-wrapper"
    for family in ("iptables", "ip6tables")
    for command in ("", "-save", "-restore")
}
"""As in both upstream images, the first iptables command replaces these links with the host's variant."""


def flannel_binaries() -> list[Path]:
    """Returns the binaries in Flannel's image, and skips the test if one is missing."""
    return [supplied("flanneld"), supplied("flannel"), supplied("iptables-wrapper"), Path(program("cp"))]


def kube_router_binaries() -> list[Path]:
    """Returns the binaries in kube-router's image, and skips the test if one is missing."""
    return [supplied("kube-router"), supplied("iptables-wrapper"), packaged("ipset")]


def packaged(name: str) -> Path:
    """Returns a binary from the Debian package of the same name, and skips the test if it is missing."""
    if (path := find(name)) is None:
        pytest.skip(f"{name} is missing: apt-get install {name}")
    return Path(path)


def load_image(
    user: User, name: str, binaries: list[Path], links: Mapping[str, str] = _WRAPPER_LINKS
) -> None:
    """Imports an image with these binaries and links into all nodes. The first binary is its entry point."""
    archive = user.checkout / "product.tar"
    image.save_product(archive, name, binaries, links)
    for node in user.nodes:
        node.import_images(archive)
    archive.unlink()


def load_release(user: User, commit: str) -> None:
    """Checks out an earlier release as `previous`, and loads its image under the default name."""
    previous = check_out(commit, user.checkout / "previous")
    # Until the next release raises the version, both images would have the same name.
    files = f"grep -rlF {__version__} deploy weaveipam/__init__.py"
    user.run(f"cd previous; {files} | xargs -r sed -i s/{__version__}/{__version__.rpartition('.')[0]}.99/g")
    archive = user.checkout / "previous.tar"
    subprocess.run([sys.executable, "-c", _SAVE_IMAGE, archive], cwd=previous, check=True)
    for node in user.nodes:
        node.import_images(archive)
