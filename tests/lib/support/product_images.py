"""Assembles the images of Flannel and kube-router from supplied binaries."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

import pytest

from simulations.testbeds.kubernetes import image
from simulations.testbeds.kubernetes.programs import find, program
from support.kubernetes_page import User
from support.supplied import supplied

FLANNEL, KUBE_ROUTER = "registry.example.org/flannel:test", "registry.example.org/kube-router:test"

SHIPPED_KUBE_ROUTER = "docker.io/cloudnativelabs/kube-router:v2.11.1"
"""The name under which the manifests refer to kube-router."""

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
