"""The manual's recipe for an external firewall keeps its promises, as an external host sees them."""

from __future__ import annotations

import re
import socket
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, suppress
from functools import partial
from ipaddress import ip_address, ip_network
from pathlib import Path

import pytest
import yaml

from cni.conflists import Example, NetworkKind
from cni.install import install_programs
from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.conflist import (
    DEBIAN_PLUGINS,
    Attachment,
    ConflistRunner,
    PluginError,
    addresses_of,
)
from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.pod_cluster import PodCluster, serve
from simulations.testbeds.hosts.routed_cluster import POD_MTU, RoutesProcess
from simulations.testbeds.waiting import wait_until
from weaveipam.kube.client import PODS, Client, ExistsError, Kind
from weaveipam.routing.state import read_state

pytestmark = [
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(bool(why_unavailable()), reason=str(why_unavailable())),
]
PAGE = (Path(__file__).parents[2] / "docs" / "kubernetes" / "pools.md").read_text()
(RECIPE,) = re.findall(r"external firewall\n.*?```yaml\n(.*?)```", PAGE, re.DOTALL)
RANGE, NODE, SERVER = ip_network("10.247.0.0/24"), "172.30.0.1", ("172.30.0.100", 8080)


class Site:
    """One node with the pod network, and an external server that tells each client its source address."""

    def __init__(self, stack: ExitStack, cluster: PodCluster) -> None:
        self.cluster, self.daemon = cluster, cluster.daemons["node-1"]
        outside = cluster.lab.add("outside", 0, 100)
        subprocess.run(["ip", "-netns", outside, "route", "add", str(RANGE), "via", NODE], check=True)
        serve(stack, outside, ("::", SERVER[1]), lambda it: it.sendall(it.getpeername()[0].encode()))
        cluster.install_controller()
        self.daemon.start()
        self.daemon.wait_ready(60)
        stack.enter_context(RoutesProcess(self.daemon, ["--pool=pods", "--pool=*"])).start()
        cluster.start_controller("node-1")
        wait_until(lambda: read_state(str(self.daemon.socket)).ready)
        install_programs(cluster.directory / "bin", NetworkKind.VETH)
        path = cluster.directory / "pods.conflist"
        path.write_bytes(Example(self.daemon.cni_socket, (), NetworkKind.VETH, POD_MTU).content())
        plugins = (cluster.directory / "bin", DEBIAN_PLUGINS)
        self._runtime = ConflistRunner(path, plugins, self.daemon.plan.place.namespace)

    def start_pod(self, namespace: str, name: str, annotations: dict[str, str]) -> tuple[str, str]:
        """Returns a new pod's address and network namespace. Raises PluginError if it gets no address."""

        async def create(client: Client) -> None:
            with suppress(ExistsError):
                await client.create(Kind("serviceaccounts"), {"metadata": {"name": "default"}}, namespace)
            spec = {"nodeName": "node-1", "containers": [{"name": "main", "image": "none"}]}
            metadata = {"name": name, "annotations": annotations}
            await client.create(PODS, {"metadata": metadata, "spec": spec}, namespace)

        self.cluster.administer(create)
        args = f"IgnoreUnknown=1;K8S_POD_NAMESPACE={namespace};K8S_POD_NAME={name}"
        attachment = Attachment(name, self.cluster.lab.add_pod(), args=args)
        return addresses_of(self._runtime.add(attachment))[0], Path(attachment.netns).name


def source_of(netns: str) -> str | None:
    """Returns the address that the external server sees for a pod, or None if it is not reachable."""
    with suppress(OSError), within(netns, partial(socket.create_connection, SERVER, 1)) as connection:
        return connection.recv(64).decode().removeprefix("::ffff:")
    return None


@pytest.fixture
def site(own_api_server: ApiServer, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    """The site, to which the recipe has been applied."""

    async def apply(client: Client) -> None:
        pool, namespace = yaml.safe_load_all(RECIPE)
        await client.create(Kind("weavepools", "weaveipam.io"), pool)
        await client.create(Kind("namespaces"), namespace)

    with ExitStack() as stack:
        cluster = stack.enter_context(PodCluster(tmp_path_factory.mktemp("fw"), own_api_server.kubeconfig, 1))
        made = Site(stack, cluster)
        cluster.administer(apply)
        wait_until(lambda: any(it["name"] == "partners" for it in made.daemon.ask("GET", "/v1/pools")))
        yield made


def test_the_range_identifies_the_namespace(site: Site) -> None:
    """The team's pods appear with addresses of the range, also once it is full, and no other pod does."""
    address, netns = site.start_pod("shop", "ours", {})
    assert ip_address(address) in RANGE
    wait_until(lambda: source_of(netns) == address, "the server sees the pod's address")

    address, netns = site.start_pod("default", "theirs", {})
    assert wait_until(partial(source_of, netns)) == NODE
    for number, request in enumerate(
        ({"weaveipam.io/pools": "partners"}, {"weaveipam.io/addresses": "10.247.0.99"})
    ):
        with pytest.raises(PluginError, match="serves only namespaces"):
            site.start_pod("default", f"intruder-{number}", request)

    for number in range(RANGE.num_addresses - 4):  # the network, broadcast and gateway, and the first pod
        site.daemon.ask("POST", "/v1/allocations", {"key": f"filler-{number}", "pool": "partners"})
    with pytest.raises(PluginError, match="full"):
        site.start_pod("shop", "late", {})
