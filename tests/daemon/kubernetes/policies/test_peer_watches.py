"""Which pods a node watches and keeps, with a real API server."""

from __future__ import annotations

import itertools
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from simulations.testbeds.waiting import async_wait_until
from weaveipam.daemon.kubernetes.policies.compiler import Compiler
from weaveipam.daemon.kubernetes.policies.model import LocalPod
from weaveipam.daemon.kubernetes.policies.peer_watches import WATCHES_MAX, PeerWatches
from weaveipam.daemon.kubernetes.policies.store import PolicyStore
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import NAMESPACES, PODS, Client, Object
from weaveipam.system.tasks import in_background

pytestmark = pytest.mark.slow

_hosts = itertools.count(1)


async def create_pods(client: Client, namespace: str, count: int, **spec: object) -> set[str]:
    """Creates a namespace with running pods on another node, and returns their addresses."""
    await client.create(NAMESPACES, {"metadata": {"name": namespace, "labels": {"team": namespace}}})
    addresses = {f"10.40.0.{next(_hosts)}" for _ in range(count)}
    for address in addresses:
        full_spec = {"nodeName": "node-2", "containers": [{"name": "main", "image": "none"}], **spec}
        await client.create(PODS, {"metadata": {"name": address}, "spec": full_spec}, namespace)
        await client.patch(PODS, address, {"status": {"podIP": address}}, namespace, part="status")
    return addresses


class Node:
    """A compiler with one local pod, and its watches."""

    def __init__(self, client: Client, pods_max: int) -> None:
        self.compiler = Compiler(PolicyStore())
        self.compiler.put_pod("local", LocalPod("home", "local", (), {}))
        self.watches = PeerWatches(client, "node-1", self.compiler, self._advance, pods_max)
        self.watches.note_contact()

    def _advance(self) -> None:
        while self.compiler.has_work:
            self.compiler.step()
        self.watches.wake()

    async def admit(self, *selectors: Object) -> tuple[set[str | None], set[str]]:
        """Admits the pods of some namespaces. Returns what is watched, and the admitted addresses."""
        rules = [{"from": [{"namespaceSelector": selector}]} for selector in selectors]
        self.compiler.put_policy(("home", "policy"), {"policyTypes": ["Ingress"], "ingress": rules})
        self._advance()
        await async_wait_until(lambda: self.watches.is_complete)
        watches = (it.watch for it in self.watches.reflectors)
        scopes = {"labels" if it.kind is NAMESPACES else it.namespace for it in watches}
        return scopes, {*self.compiler.ruleset.addresses.values}


@asynccontextmanager
async def node_of(kubeconfig: Path, pods_max: int = 1000) -> AsyncIterator[tuple[Client, Node]]:
    """Runs the watches of node-1."""
    async with Client(from_kubeconfig([kubeconfig])) as client:
        node = Node(client, pods_max)
        async with in_background(node.watches.run()):
            yield client, node


def named(name: str) -> Object:
    """Returns the selector for one namespace."""
    return {"matchLabels": {"kubernetes.io/metadata.name": name}}


async def test_only_the_needed_namespaces_are_watched(any_kubeconfig: Path) -> None:
    """The watches follow the selectors, and skip this node's pods and those in the host's network."""
    async with node_of(any_kubeconfig) as (client, node):
        red, green = await create_pods(client, "red", 2), await create_pods(client, "green", 2)
        await create_pods(client, "hosts", 1, hostNetwork=True)
        await create_pods(client, "locals", 1, nodeName="node-1")
        assert (set(), set()) == await node.admit()
        assert ({"red"}, red) == await node.admit(named("red"))
        assert ({"labels", "green"}, green) == await node.admit({"matchLabels": {"team": "green"}})
        many = [named(f"missing-{number}") for number in range(WATCHES_MAX)]
        assert ({None}, red) == await node.admit(*many, named("red"), named("hosts"), named("locals"))
        assert ({"green"}, green) == await node.admit(named("green"))
        assert (set(), set()) == await node.admit()
        assert ([], {}) == ([*node.compiler.peers.remote_keys(None)], node.compiler.peers.namespace_labels)


async def test_a_broad_selector_takes_no_peers_from_a_narrow_one(any_kubeconfig: Path) -> None:
    """Beyond the limit, the namespaces that only `{}` needs are omitted, although a named one is larger."""
    async with node_of(any_kubeconfig, pods_max=9) as (client, node):
        large, small = await create_pods(client, "large", 8), await create_pods(client, "small", 5)
        _, admitted = await node.admit({}, named("large"))
        assert admitted >= large
        assert "small" in node.watches.omitted
        assert (({"small"}, small), []) == (await node.admit(named("small")), node.watches.omitted)
