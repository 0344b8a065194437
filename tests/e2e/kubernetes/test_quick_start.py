"""Both quick starts work on an ordinary kubelet, which already has the image. test_k3s.py covers K3s."""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from support.add_on import configure_pod_network
from support.chart import needs_helm
from support.kubernetes_page import ROOT, WEAVEIPAM, User, sections, user_of_new_cluster
from support.product_images import packaged
from weaveipam import __version__

pytestmark = [
    needs_helm,
    pytest.mark.cluster,
    pytest.mark.root,
    pytest.mark.nightly,
    pytest.mark.timeout(900),
    pytest.mark.usefixtures("kubernetes_machine"),
]

README, LAPTOP = ROOT / "README.md", ROOT / "docs" / "quick-start.md"


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    """A user of one node with another pod network."""
    with user_of_new_cluster("quick", 1, tmp_path, f"docker.io/library/weaveipam:{__version__}") as user:
        configure_pod_network(user, user.nodes[0])
        yield user


def outside(user: User) -> str:
    """The prefix that runs a command on another host of the node's LAN."""
    return f"nsenter --net={user.cluster.network.control}"


def test_the_commands_of_the_readme(user: User) -> None:
    """The Service responds, and `describe` prints what the README shows, apart from the age."""
    install, call = sections(README)["Quick start"]
    (shown,) = re.findall(r"```text\n(Service: .*?)```", README.read_text(), re.DOTALL)

    user.run(install[install.index("helm install") :])
    output = user.run(f'curl() {{ {outside(user)} {packaged("curl")} "$@"; }}\n{call}')

    assert re.search(re.sub(r"\d+s", r"\\d+s", f"\nhello\n{shown}$"), output), output
    user.repeat(f"{WEAVEIPAM} check --all")


def test_the_commands_for_kind_and_k3d(user: User) -> None:
    """The range is derived from the node's address, and a client on that network gets `hello`."""
    steps = "".join(sections(LAPTOP)["Install weaveipam and call a Service"])
    container = 'docker run --rm --init --network "$network" busybox:1'
    assert container in steps

    output = user.run(steps.replace(container, f"{outside(user)} busybox"))

    assert output.endswith("\nhello\n")
    user.repeat(f"{WEAVEIPAM} check --all")
