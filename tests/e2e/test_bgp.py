"""The manual's configuration for BIRD exports remote addresses to a router, which runs BIRD."""

from __future__ import annotations

import os
import re
import shutil
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.announcing_cluster import AnnouncingCluster
from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.hosts.place import within
from weaveipam.kube.service_status import SERVICES, Announced

HOME = Path(__file__).parents[2]
BIRD = shutil.which("bird", path=f"{os.environ.get('PATH', os.defpath)}:/usr/sbin")
ADDRESSES = ("198.51.100.7", "2001:db8:1::7")
HOSTS = {
    "192.0.2.11": "172.30.0.1",
    "2001:db8::11": "fd30::1",
    "192.0.2.1": "172.30.0.100",
    "2001:db8::1": "fd30::100",
}
"""The node and the router in the manual, and here. The client is the router."""
ROUTER = """
router id 172.30.0.100;
protocol device {}
protocol kernel { ipv4 { export all; }; }
protocol kernel { ipv6 { export all; }; }
template bgp node { local as 64500; connect delay time 1; graceful restart off; }
protocol bgp from node { neighbor 172.30.0.1 as 64512; ipv4 { import all; export none; }; }
protocol bgp from node { neighbor fd30::1 as 64512; ipv6 { import all; export none; }; }
"""

pytestmark = [
    pytest.mark.root,
    pytest.mark.skipif(BIRD is None, reason="bird is missing: apt-get install bird2"),
    pytest.mark.skipif(bool(why_unavailable()), reason=str(why_unavailable())),
]


def from_manual() -> str:
    """The configuration of a node, with the addresses of this test."""
    page = (HOME / "docs" / "services" / "announcing.md").read_text()
    (text,) = re.findall(r"```bird\n(.*?)```", page, re.DOTALL)
    return re.sub(r"[0-9a-f]+[.:][0-9a-f.:]+", lambda found: HOSTS[found[0]], text)


@contextmanager
def bird(namespace: str | None, text: str, file: Path) -> Iterator[None]:
    """Runs BIRD in a network namespace."""
    assert namespace, "it must not change the routes of this machine"
    file.write_text(text)
    command = [str(BIRD), "-f", "-c", str(file), "-s", str(file.with_suffix(".ctl"))]
    subprocess.run([*command, "-p"], check=True)
    with within(namespace, partial(subprocess.Popen, command)) as process:
        try:
            yield
        finally:
            process.kill()


def learned(cluster: AnnouncingCluster) -> set[str]:
    """The destinations of the router's BGP routes."""
    lists = (cluster.ip("client", family, "route", "show", "proto", "bird") for family in ("-4", "-6"))
    return {route["dst"] for routes in lists for route in routes or ()}


@pytest.mark.slow
def test_routes_come_and_go(own_api_server: ApiServer, tmp_path_factory: pytest.TempPathFactory) -> None:
    """
    The router has routes for exactly the Service addresses, and reaches them only by those routes.

    The BGP port of the node stays free for Calico.
    """
    directory = tmp_path_factory.mktemp("bird")
    with (
        AnnouncingCluster(directory, own_api_server.kubeconfig, 1, "test") as cluster,
        bird(cluster.lab.place("client").namespace, ROUTER, directory / "router.conf"),
        bird(cluster.lab.place("node-1").namespace, from_manual(), directory / "node.conf"),
    ):
        cluster.allow(HOME / "deploy" / "services" / "node-rights.yaml")
        cluster.add_service("far", [Announced(address, "remote") for address in ADDRESSES], ["node-1"])
        cluster.start("node-1")
        cluster.wait(lambda: learned(cluster) == set(ADDRESSES), "the router has exactly these routes")
        for address in ADDRESSES:
            assert cluster.wait(partial(cluster.reach, address), f"{address} answers") == "node-1"
        within(cluster.lab.place("node-1").namespace, lambda: socket.create_server(("", 179)).close())

        cluster.administer(lambda client: client.delete(SERVICES, "far", "default"))
        cluster.wait(lambda: not learned(cluster), "the routes are gone")
        assert not any(map(cluster.reach, ADDRESSES))
