"""
At each ordinary failure, `describe` names the cause, and reports nothing about the things that still work.

The failures happen in turn on one cluster of real daemons. Each is then repaired as its description advises.
A failed reload of FRR is in tests/daemon/kubernetes/bgp, because it needs FRR-K8s's objects.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from functools import partial
from typing import Any, NamedTuple

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.announcing_cluster import AnnouncingCluster, find_address
from simulations.testbeds.hosts.place import GOSSIP_PORT
from simulations.testbeds.installation import NAMESPACE
from simulations.testbeds.waiting import async_wait_until
from support.client_kinds import NAMED, TENANT, Lot, Request
from support.described_world import WAIT_S, World, running_world, three_nodes
from weaveipam.config.cluster_facts import EXCLUDED
from weaveipam.controller.pools.deletion import POOLS
from weaveipam.kube.client import EVENTS, NODES, PODS, Object
from weaveipam.kube.discovery import SLICES
from weaveipam.kube.objects import condition_of
from weaveipam.kube.service_status import ANNOUNCED_BY, SERVICES

pytestmark = [pytest.mark.slow, pytest.mark.rotates, pytest.mark.root]

Step = Callable[[World], Awaitable[object]]
HEALTHY = (f"service {TENANT}/bystander", "pool quiet", f"pod {TENANT}/neighbour")
TINY = {"ranges": ["172.30.0.230/32"], "services": "layer2", "manual": True}
AT_NODE_2 = find_address("172.30.0.241", ["node-2", "node-1", "node-3"])
AT_NODE_3 = find_address("172.30.0.206", ["node-3", "node-1", "node-2"])
LOT = Lot("blue", "10.100.1")


class Failure(NamedTuple):
    """A failure, what each description must say about it, and how to follow the advice."""

    name: str
    cause: Step
    shows: dict[str, tuple[str, ...]]
    repair: Step | None = None


@pytest.fixture
def cluster(
    own_api_server: ApiServer, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[AnnouncingCluster]:
    """Three running nodes."""
    with three_nodes(own_api_server, tmp_path_factory.mktemp("failures")) as started:
        yield started


@pytest.fixture
async def world(cluster: AnnouncingCluster) -> AsyncIterator[World]:
    """The cluster with the things in `HEALTHY`."""
    async with running_world(cluster) as world:
        await world.add_pool("quiet", {"ranges": ["172.30.0.240/29"], "services": "layer2", "manual": True})
        await served("bystander", "node-2", pools="quiet", addresses=AT_NODE_2)(world)
        pods = world.clients["Pod"]
        await world.add_pool(LOT.name, {"ranges": [LOT.subnet], **pods.pool_settings(LOT)})
        await pods.start([Request("neighbour", LOT, NAMED)])
        await set_status(PODS, "neighbour", {"podIP": "10.100.1.2"})(world)
        assert len(await pods.addresses()) == 1
        yield world


def steps(*parts: Step) -> Step:
    """Returns a step that runs several."""

    async def run(world: World) -> None:
        for part in parts:
            await part(world)

    return run


def service(name: str, **notes: str) -> Step:
    """Creates a Service without endpoints."""
    return lambda world: world.add_service(name, 80, "Cluster", **notes)


def served(name: str, node: str, **notes: str) -> Step:
    """Creates a Service with an endpoint."""
    return steps(service(name, **notes), lambda world: world.start_endpoint(name, node))


def annotate(name: str, **notes: str | None) -> Step:
    """Changes our annotations of a Service."""
    change = {"metadata": {"annotations": {f"weaveipam.io/{key}": text for key, text in notes.items()}}}
    return lambda world: world.rig.admin.patch(SERVICES, name, change, TENANT)


def endpoint(name: str, node: str, *, is_ready: bool) -> Step:
    """Replaces a Service's endpoint."""
    entry = {"addresses": ["10.32.0.9"], "nodeName": node, "conditions": {"ready": is_ready}}
    return lambda world: world.rig.admin.patch(SLICES[0], name, {"endpoints": [entry]}, TENANT)


def pool(name: str, spec: Object) -> Step:
    """Creates or edits a WeavePool, which need not become ready."""
    return lambda world: world.rig.apply(POOLS, name, spec, None)


def shown(words: str, text: str) -> Step:
    """Waits until a description contains a text."""
    return lambda world: describe_until(world, words, partial(has_all, [text]))


def stuck_pod(name: str, node: str, *events: tuple[str, str]) -> Step:
    """Creates a pod without an address, with a kubelet's warnings."""

    async def run(world: World) -> None:
        spec = {"nodeName": node, "containers": [{"name": "main", "image": "none"}]}
        pod = await world.rig.admin.create(PODS, {"metadata": {"name": name}, "spec": spec}, TENANT)
        about = {"kind": "Pod", "namespace": TENANT, "name": name, "uid": pod["metadata"]["uid"]}
        for minute, (reason, message) in enumerate(events):
            event = {
                "metadata": {"name": f"{name}.{minute}"},
                "involvedObject": about,
                "source": {"component": "kubelet"},
                "type": "Warning",
                "lastTimestamp": f"2026-01-01T00:0{minute}:00Z",
            }
            await world.rig.admin.create(EVENTS, {**event, "reason": reason, "message": message}, TENANT)

    return run


def set_status(kind: Any, name: str, status: Object, namespace: str | None = TENANT) -> Step:
    """Writes a status, as a kubelet or another controller does."""
    return lambda world: world.rig.admin.patch(kind, name, {"status": status}, namespace, part="status")


async def keep_idle_names(world: World) -> None:
    """Fills a pool with the sticky addresses of deleted pods."""
    await world.add_pool("sticky", {"ranges": ["10.100.2.8-10.100.2.9"], "manual": True, "gateway": "none"})
    for name in ("db-0", "db-1"):
        body = {"key": name, "pool": "sticky", "name": f"old/{name}", "sticky": True}
        await asyncio.to_thread(world.rig.daemon.ask, "POST", "/v1/allocations", body)
        await asyncio.to_thread(world.rig.daemon.ask, "DELETE", f"/v1/allocations/{name}")


async def sharer(world: World) -> None:
    """Creates a Service without endpoints that shares the address of the Service `tcp`."""
    await world.add_service("udp", 53, allow_shared_ip="dns", addresses=await world.address_of("tcp"))


async def take_with_other_class(world: World) -> None:
    """Lets another controller write an address of our pool into the status of its Service."""
    spec = {"type": "LoadBalancer", "ports": [{"port": 80}], "loadBalancerClass": "example.org/gateway"}
    await world.rig.apply(SERVICES, "gateway", spec)
    await set_status(SERVICES, "gateway", {"loadBalancer": {"ingress": [{"ip": "172.30.0.219"}]}})(world)


def daemon_container(state: Object) -> Step:
    """Sets the state of the daemon's container on node-3."""
    container = {"name": "weaveipam", "image": "typo", "imageID": "", "ready": False, "restartCount": 0}
    status = {"containerStatuses": [{**container, "state": state}]}
    return set_status(PODS, "weaveipam-node-3", status, NAMESPACE)


async def stop_daemon(world: World) -> None:
    """Stops the daemon of node-3, whose image cannot be pulled, while the host keeps running."""
    await asyncio.to_thread(world.cluster.set_pod, "node-3", is_ready=False)
    await daemon_container({"waiting": {"reason": "ImagePullBackOff"}})(world)
    await node_is("True")(world)
    world.cluster.daemons["node-3"].kill()


def node_is(ready: str) -> Step:
    """Sets the condition `Ready` of node-3."""
    return set_status(NODES, "node-3", {"conditions": [{"type": "Ready", "status": ready}]}, None)


async def start_node(world: World) -> None:
    """Starts node-3 again."""
    await daemon_container({"running": {"startedAt": "2026-01-01T00:00:00Z"}})(world)
    world.cluster.routes["node-3"].kill()
    await asyncio.to_thread(world.cluster.start, "node-3")
    await asyncio.to_thread(world.cluster.set_pod, "node-3", is_ready=True)


def firewall(action: str) -> Step:
    """Inserts or deletes the rules that close the gossip port of node-3."""

    def run(world: World) -> None:
        for protocol in ("tcp", "udp"):
            rule = f"PREROUTING -p {protocol} --dport {GOSSIP_PORT} -j DROP"
            world.cluster.iptables("node-3", f"-t raw {action} {rule}")

    return lambda world: asyncio.to_thread(run, world)


MISTAKES = [
    Failure(
        "no pods",
        service("empty"),
        {"service empty": ("no endpoint is ready", "Start the Service's pods")},
        lambda world: world.start_endpoint("empty", "node-1"),
    ),
    Failure(
        "pods that are not ready",
        endpoint("empty", "node-1", is_ready=False),
        {"service empty": ("1 not ready on node-1", "See why the Service's pods are not ready")},
        endpoint("empty", "node-1", is_ready=True),
    ),
    Failure(
        "a misspelt annotation",
        served("typo", "node-1", address="172.30.0.210"),
        {"service typo": ("Did you mean weaveipam.io/addresses?",)},
        annotate("typo", address=None, addresses="172.30.0.210"),
    ),
    Failure(
        "a taken address",
        served("second", "node-1", addresses="172.30.0.210"),
        {"service second": (f"{TENANT}/typo",), "pool lan": (f"{TENANT}/second - pending",)},
        annotate("second", addresses="172.30.0.211"),
    ),
    Failure(
        "no pods behind a shared address",
        steps(served("tcp", "node-1", allow_shared_ip="dns"), shown("service tcp", "Announced by"), sharer),
        {"service udp": (f"Shared with: {TENANT}/tcp", "describe service udp")},
        lambda world: world.start_endpoint("udp", "node-1"),
    ),
    Failure(
        "a misspelt pool",
        served("lost", "node-1", pools="lna"),
        {"service lost": ("lna",)},
        annotate("lost", pools="lan"),
    ),
    Failure(
        "a full pool",
        steps(
            pool("tiny", TINY),
            served("first", "node-1", pools="tiny"),
            shown("service first", "172.30.0.230"),
            served("late", "node-1", pools="tiny"),
        ),
        {
            "service late": ("Pool tiny has no free", "spec.ranges of the WeavePool tiny"),
            "pool tiny": (f"{TENANT}/late - pending", "pool-full"),
        },
        pool("tiny", {**TINY, "ranges": ["172.30.0.230-172.30.0.232"]}),
    ),
    Failure(
        "a pool full of idle names",
        keep_idle_names,
        {"pool sticky": ("Idle sticky names keep 2", "idle-names --namespace NAME --release")},
        lambda world: world.run("idle-names", "--namespace", "old", "--release"),
    ),
    Failure(
        "a rejected pool",
        pool("team", {**TINY, "ranges": ["172.30.0.215-172.30.0.225"]}),
        {"pool team": ("not created", "overlap")},
        pool("team", {**TINY, "ranges": ["172.30.0.220-172.30.0.225"]}),
    ),
    Failure(
        "a rejected edit",
        pool("team", {**TINY, "ranges": ["172.30.0.218-172.30.0.225"]}),
        {"pool team": ("Ranges: 172.30.0.220", "overlap")},
        pool("team", {**TINY, "ranges": ["172.30.0.220-172.30.0.227"]}),
    ),
    Failure(
        "a Service of another class",
        take_with_other_class,
        {
            "172.30.0.219": (f"Used by: service {TENANT}/gateway according to Kubernetes",),
            "service gateway": ("leave the loadBalancerClass example.org/gateway to other controllers",),
        },
    ),
    Failure(
        "a missing volume after a reboot",
        stuck_pod(
            "volume",
            "node-1",
            ("NetworkNotReady", "cni plugin not initialized"),
            ("FailedMount", 'secret "nope" not found'),
        ),
        {"pod volume": ('secret "nope" not found.\nFix: See the pod\'s events',)},
    ),
    Failure(
        "a pod that names a missing pool",
        stuck_pod("red", "node-1", ("FailedCreatePodSandBox", "network: pod request rejected: no pool red")),
        {"pod red": ("no pool red.\nFix: Correct the pod's network annotations",)},
    ),
]
OUTAGES = [
    Failure(
        "a daemon that cannot start",
        steps(stop_daemon, stuck_pod("new", "node-3", ("FailedCreatePodSandBox", "plugin: no daemon"))),
        {"pod new": ("Fix: Resolve the problems below", "pull"), "node node-3": ("Daemon: dead", "pull")},
        steps(start_node, lambda world: world.rig.admin.delete(PODS, "new", TENANT)),
    ),
    Failure(
        "a blocked gossip port",
        firewall("-I"),
        {"node node-3": ("no-answer", "firewall", "Node state: Ready")},
        firewall("-D"),
    ),
    Failure(
        "a dead node whose endpoint is still ready",
        steps(
            served("web", "node-3", addresses=AT_NODE_3),
            shown("service web", "Announced since: "),
            lambda world: asyncio.to_thread(world.cluster.kill, "node-3"),
            node_is("Unknown"),
        ),
        {"service web": ("All its ready endpoints are on node-3", "It last left node-3, because its daemon")},
    ),
    Failure(
        "a dead node",
        endpoint("web", "node-3", is_ready=False),
        {"service web": ("Its pods are on node-3", "Start any host that is powered off")},
        steps(start_node, node_is("True"), endpoint("web", "node-3", is_ready=True)),
    ),
]


async def describe_until(world: World, words: str, accept: Callable[[str], bool]) -> None:
    """Lets the controller work until a description is acceptable."""
    text = ""

    async def is_accepted() -> bool:
        nonlocal text
        text = await world.run("describe", *words.split())
        if not (accepted := accept(text)):
            world.rig.controller.clock.advance(4)
        return accepted

    try:
        await world.rig.controller.hasten(is_accepted, pause_s=0.2, timeout_s=WAIT_S)
    except TimeoutError:
        pytest.fail(f"describe {words}:\n{text}")


def has_all(parts: Iterable[str], text: str) -> bool:
    """Returns whether a description contains several texts."""
    return all(part in text for part in parts)


def is_quiet(text: str) -> bool:
    """Returns whether a description reports no problem."""
    return not any(word in text for word in ("Reason:", "Critical:", "Warning:", "pending", "not-found"))


@pytest.mark.timeout(600)
@pytest.mark.parametrize("failures", [MISTAKES, OUTAGES], ids=["mistakes", "outages"])
async def test_descriptions_name_the_cause(world: World, failures: list[Failure]) -> None:
    """The affected things show the cause, the others show nothing, and the advice ends the failure."""
    for failure in failures:
        await failure.cause(world)
        for words, parts in failure.shows.items():
            await describe_until(world, words, partial(has_all, parts))
        for words in HEALTHY:
            assert is_quiet(text := await world.run("describe", *words.split())), (failure.name, text)
        if failure.repair:
            await failure.repair(world)
            await describe_until(world, [*failure.shows][-1], is_quiet)


async def test_a_deleted_node_and_its_successor_are_described(world: World) -> None:
    """The description says what happens to the addresses, and that a new Node with the name is not ready."""
    await asyncio.to_thread(world.cluster.kill, "node-3")
    await world.rig.admin.delete(NODES, "node-3")
    read = partial(world.run, "describe", "node", "node-3")
    text = await async_wait_until(read, accept=lambda text: "Daemon: dead" in text, timeout_s=WAIT_S)
    assert has_all(("Node state: does not exist", "its addresses are reclaimed"), text), text

    await world.run("peer", "remove", "node-3")
    await world.rig.admin.create(NODES, {"metadata": {"name": "node-3"}})
    await node_is("False")(world)

    await describe_until(world, "node node-3", partial(has_all, ("Daemon: removed", "Node state: NotReady")))

    assert "no node is named node-4" in await world.run("describe", "node", "node-4")
    await world.rig.admin.create(NODES, {"metadata": {"name": "node-4"}})
    await describe_until(world, "node node-4", partial(has_all, ("not a member", "kubelet does not report")))


async def test_a_developer_sees_the_announcer_in_the_service(world: World) -> None:
    """The condition and the metric follow a move, and the condition says why the address has moved."""

    async def condition(text: str) -> str:
        item = (await world.rig.objects(SERVICES))["bystander"]
        return message if text in (message := condition_of(item, ANNOUNCED_BY).get("message", "")) else ""

    address = await world.address_of("bystander")
    assert (await world.until(partial(condition, "node-2"))).startswith(f"{address} is announced by node-2 ")
    labels = f'address="{address}",service_name="bystander",service_namespace="{TENANT}"'
    assert f"weaveipam_announced_address{{{labels}}} 1" in await world.metrics("node-2")

    await world.rig.admin.patch(NODES, "node-2", {"metadata": {"labels": {EXCLUDED: ""}}})
    await shown("service bystander", "It last left node-2")(world)
    assert await condition(f"It last left node-2, because that node has the label {EXCLUDED}")
    read = partial(world.metrics, "node-2")
    await async_wait_until(read, accept=lambda text: labels not in text, timeout_s=WAIT_S)
