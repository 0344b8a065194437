"""Assembles the images of Flannel and kube-router from supplied binaries."""

from __future__ import annotations

from pathlib import Path

import pytest

from simulations.testbeds.kubernetes import image
from simulations.testbeds.kubernetes.programs import find, program
from support.kubernetes_page import User
from support.supplied import supplied

FLANNEL, KUBE_ROUTER = "registry.example.org/flannel:test", "registry.example.org/kube-router:test"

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
    binaries = [supplied("kube-router"), supplied("iptables-wrapper")]
    ipset = find("ipset")
    if ipset is None:
        pytest.skip("ipset is missing: apt-get install ipset")
    return [*binaries, Path(ipset)]


def load_image(user: User, name: str, binaries: list[Path]) -> None:
    """Imports an image with these binaries into all nodes. The first binary is its entry point."""
    archive = user.checkout / "product.tar"
    image.save_product(archive, name, binaries, _WRAPPER_LINKS)
    for node in user.nodes:
        node.import_images(archive)
    archive.unlink()
