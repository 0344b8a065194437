"""The check of a data directory, against a real API server and with the RBAC rules of the manifests."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

import pytest

from cni.sandboxes import Sandboxes
from ring.ring import Peer
from simulations.testbeds.installation import NAMESPACE, install
from support.patience import PATIENCE_S
from weaveipam.config.config import Config
from weaveipam.core.protocol.codec import cluster_id
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.records import Born, Identity, Leased
from weaveipam.core.protocol.values import Allocation, ClusterGenesis
from weaveipam.daemon.kubernetes import set_aside
from weaveipam.daemon.kubernetes.leftover import LeftoverCheck
from weaveipam.daemon.kubernetes.node_watch import LATEST_UID_NAME, UID_NAME
from weaveipam.daemon.kubernetes.origin import Origin, origin_of_pod, read_origin, write_origin
from weaveipam.kube.access import Access, from_kubeconfig
from weaveipam.kube.client import CONFIG_MAPS, NODES, PODS, Client
from weaveipam.kube.discovery import OBJECT

pytestmark = pytest.mark.slow

ME = Peer("n1", 1)
BIRTH = ClusterGenesis(bytes(16), (ME,), ())
OURS = cluster_id(BIRTH).hex()
ELSEWHERE = Origin("another account", "another node", "another Kubernetes cluster")


class Host:
    """A host whose store belongs to the cluster `OURS`."""

    def __init__(self, admin: Client, access: Access, data_dir: Path) -> None:
        self.admin, self.access, self.data_dir = admin, access, data_dir
        self.reports = asyncio.Queue[Report]()
        self.leases: list[Leased] = []

    def run_pod(self, uid: str) -> Path:
        """Adds a pod's allocation to the store, and returns the file of its network namespace."""
        key, netns = "cni/net/c1/eth0", self.data_dir / "netns"
        netns.touch()
        Sandboxes(self.data_dir, Config(name="n1").cni_socket).record(key, str(netns))
        self.leases.append(Leased(Allocation(key, "default", (), durable=False, labels=(("uid", uid),))))
        return netns

    def start(self, *, name: str = "n1", owner: str = "n1", is_cut_off: bool = False) -> LeftoverCheck:
        """The check of a daemon that starts now."""
        access = replace(self.access, server="https://127.0.0.1:1") if is_cut_off else self.access
        config = Config(name=name, data_dir=self.data_dir)
        check = LeftoverCheck(
            config,
            (Identity(Peer(owner, 1), None), Born(BIRTH), *self.leases),
            access,
            self.reports.put_nowait,
        )
        check.timeout_s = 0
        return check

    async def set_entry(self, **data: str) -> None:
        """Replaces the content of the ConfigMap."""
        for content in (None, data):
            await self.admin.patch(CONFIG_MAPS, OBJECT, {"data": content}, NAMESPACE)

    async def why_waiting(self, check: LeftoverCheck) -> str:
        """Asserts that the check waits, and returns the reason from the log."""
        async with asyncio.timeout(PATIENCE_S), asyncio.TaskGroup() as group:
            waiting = group.create_task(check.before_serving())
            report = await self.reports.get()
            assert waiting.cancel()
        return str(dict(report.fields)["detail"])


@pytest.fixture
async def host(any_kubeconfig: Path, tmp_path: Path) -> AsyncIterator[Host]:
    """A host with a token of the daemons' ServiceAccount."""
    access = from_kubeconfig([any_kubeconfig])
    async with Client(access) as admin:
        (tmp_path / "token").write_text(await install(admin, {"n1": "192.0.2.1"}))
        own = replace(access, certificate=None, key=None, token=tmp_path / "token", _tls=None)
        yield Host(admin, replace(own, namespace=NAMESPACE), tmp_path)


async def test_state_of_another_kubernetes_cluster_is_never_used(host: Host) -> None:
    """The daemon waits while the API server is unreachable, and only then sets the state aside."""
    write_origin(host.data_dir, ELSEWHERE)
    await host.set_entry(cluster="other")

    assert "the API server cannot be read" in await host.why_waiting(host.start(is_cut_off=True))
    assert f"belongs to cluster {OURS}" in await host.start().before_serving()


async def test_a_rebuilt_cluster_does_not_resume_the_previous_one(host: Host) -> None:
    """The ConfigMap stays empty, so that a new cluster is formed. The UID of the Node is enough evidence."""
    await host.set_entry()
    (host.data_dir / UID_NAME).write_text("another node")
    assert "ran in another Kubernetes cluster" in await host.start().before_serving()

    write_origin(host.data_dir, ELSEWHERE)
    assert "ran in another Kubernetes cluster" in await host.start().before_serving()
    assert not (await host.admin.get(CONFIG_MAPS, OBJECT, NAMESPACE)).get("data")


async def test_a_reinstallation_in_a_new_namespace_keeps_the_state(host: Host) -> None:
    """Pods still run on the Node, which shows that this is the same Kubernetes cluster."""
    node = await host.admin.create(NODES, {"metadata": {"name": "n2"}})
    (host.data_dir / UID_NAME).write_text(node["metadata"]["uid"])
    write_origin(host.data_dir, ELSEWHERE._replace(node=node["metadata"]["uid"]))
    await host.set_entry()

    assert "" == await host.start(name="n2", owner="n2").before_serving()


async def test_a_node_that_registered_again_under_the_daemon_is_recognized(host: Host) -> None:
    """The Node that the daemon saw last shows that this is the same Kubernetes cluster."""
    node = await host.admin.create(NODES, {"metadata": {"name": "n3"}})
    (host.data_dir / UID_NAME).write_text("another node")
    (host.data_dir / LATEST_UID_NAME).write_text(node["metadata"]["uid"])
    write_origin(host.data_dir, ELSEWHERE)
    await host.set_entry()

    assert "" == await host.start(name="n3", owner="n3").before_serving()


async def test_a_pod_with_an_allocation_is_recognized(host: Host) -> None:
    """A Pod object shows that this is the same Kubernetes cluster, although Node and namespace are new."""
    spec = {"nodeName": "n4", "containers": [{"name": "main", "image": "none"}]}
    pod = await host.admin.create(PODS, {"metadata": {"name": "survivor"}, "spec": spec}, "default")
    host.run_pod(pod["metadata"]["uid"])
    write_origin(host.data_dir, ELSEWHERE)
    await host.set_entry()

    assert "" == await host.start(name="n4", owner="n4").before_serving()


@pytest.mark.parametrize("name", ["n1", "renamed"])
@pytest.mark.parametrize("is_overridden", [False, True])
async def test_state_is_not_set_aside_while_a_sandbox_exists(
    host: Host, name: str, *, is_overridden: bool
) -> None:
    """The daemon waits and names the container, until its namespace is gone or an operator insists."""
    netns = host.run_pod("of another Kubernetes cluster")
    write_origin(host.data_dir, ELSEWHERE)
    await host.set_entry()

    async with asyncio.timeout(PATIENCE_S), asyncio.TaskGroup() as group:
        waiting = group.create_task(host.start(name=name).before_serving())
        detail = dict((await host.reports.get()).fields)["detail"]
        assert ("cni/net/c1/eth0" in str(detail), waiting.done()) == (True, False)
        if is_overridden:
            set_aside.request(host.data_dir)
        else:
            netns.unlink()

    assert "the state belongs to" in waiting.result()


async def test_state_of_unknown_origin_continues_its_cluster(host: Host) -> None:
    """
    A daemon with state of unknown origin records its cluster in the ConfigMap before it serves.

    Its next restart does not need the API server.
    """
    await host.set_entry()

    assert "" == await host.start().before_serving()
    assert {"cluster": OURS} == (await host.admin.get(CONFIG_MAPS, OBJECT, NAMESPACE))["data"]
    assert "" == await host.start(is_cut_off=True).before_serving()


async def test_an_etcd_restore_discards_nothing(host: Host) -> None:
    """The restored ConfigMap names an earlier cluster. Only a daemon with a new token needs an operator."""
    await host.set_entry(cluster=OURS)
    assert "" == await host.start().before_serving()
    await host.set_entry(cluster="earlier")

    check = host.start()
    assert "" == await check.before_serving()
    await check.while_serving(lambda: pytest.fail("the daemon was stopped"))

    origin = read_origin(host.data_dir)
    assert origin is not None
    write_origin(host.data_dir, origin._replace(account="reinstalled"))
    assert f'{{"data":{{"cluster":"{OURS}"}}}}' in await host.why_waiting(host.start())
    await host.set_entry(cluster=OURS)
    assert "" == await host.start().before_serving()


async def test_state_of_release_0_3_is_recognized_by_its_node(host: Host) -> None:
    """
    State from release 0.3, which recorded only the Node's UID, is recognized by that UID.

    Without any hint, the daemon eventually stops waiting for the API server.
    """
    await host.set_entry(cluster="other")
    node = await host.admin.create(NODES, {"metadata": {"name": "n1"}})
    (host.data_dir / UID_NAME).write_text("another node")
    assert "" == await host.start(is_cut_off=True).before_serving()
    assert f"belongs to cluster {OURS}" in await host.start().before_serving()

    (host.data_dir / UID_NAME).write_text(node["metadata"]["uid"])
    assert "" == await host.start().before_serving()


async def test_a_daemon_that_learns_late_stops(host: Host) -> None:
    """
    A daemon that learns while serving that its cluster has ended stops, and sets its state aside on restart.

    Tokens that specify no Node do not reveal earlier that all Nodes were replaced.
    """
    write_origin(host.data_dir, origin_of_pod(host.access))
    await host.set_entry(cluster="next", ended=OURS)
    check, stopped = host.start(), asyncio.Event()

    assert "" == await check.before_serving()
    await check.while_serving(stopped.set)
    assert (True, "cluster-differs") == (stopped.is_set(), host.reports.get_nowait().event)
    assert "the API server cannot be read" in await host.why_waiting(host.start(is_cut_off=True))
    assert f"belongs to cluster {OURS}" in await host.start().before_serving()


async def test_a_clone_does_not_need_the_api_server(host: Host) -> None:
    """A cloned disk is detected from the node name in the store, without the API server."""
    assert "belongs to node n1" in await host.start(name="n2", is_cut_off=True).before_serving()
