"""Two nodes that enforce NetworkPolicies, with a real API server, daemons, routes processes and packets."""

from __future__ import annotations

import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.pod_network import PodNetwork, Sandbox
from simulations.testbeds.waiting import wait_until
from support.patience import PATIENCE_S
from weaveipam.kube.client import NAMESPACES, PODS, Client, ExistsError, Object
from weaveipam.kube.policies import POLICIES
from weaveipam.routing.policies.messages import TABLE

FIRST, SECOND = "node-1", "node-2"
PORT = 8080
DENIED_S = 0.3
"""Seconds without a response after which a connection counts as denied."""
LOCKED = {"podSelector": {"matchLabels": {"app": "locked"}}, "policyTypes": ["Ingress", "Egress"]}
"""A policy that denies everything for the pods of the application `locked`."""


def pod(name: str, node: str, app: str, namespace: str = "shop", **metadata: Any) -> Object:
    """Returns a new pod with the label `app`."""
    return {
        "metadata": {"namespace": namespace, "name": name, "labels": {"app": app}, **metadata},
        "spec": {"nodeName": node, "containers": [{"name": "main", "image": "none"}]},
    }


def admitting(app: str, **peer: Any) -> Object:
    """Returns a policy under which the pods of `server` accept only those of `app`."""
    rule = {"from": [{"podSelector": {"matchLabels": {"app": app}}, **peer}]}
    return {"podSelector": {"matchLabels": {"app": "server"}}, "ingress": [rule]}


def connects(client: str, server: Sandbox, timeout_s: float, target: tuple[str, int] | None = None) -> bool:
    """Returns whether a namespace can connect to a pod, by default at the pod's own address."""
    with (
        within(server.netns, lambda: socket.create_server(("", PORT))),
        suppress(TimeoutError, ConnectionError),
    ):
        address = target or (server.addresses[0], PORT)
        within(client, lambda: socket.create_connection(address, timeout_s)).close()
        return True
    return False


def is_allowed(client: Sandbox, server: Sandbox, target: tuple[str, int] | None = None) -> bool:
    """Returns whether a connection succeeds, if necessary after retransmissions."""
    return connects(client.netns, server, PATIENCE_S, target)


def is_denied(client: Sandbox, server: Sandbox, target: tuple[str, int] | None = None) -> bool:
    """Returns whether a connection fails immediately from now on."""
    return not connects(client.netns, server, DENIED_S, target)


class PolicedCluster(PodNetwork):
    """A `PodNetwork` with the conveniences of an administrator."""

    def put_namespace(self, name: str, labels: dict[str, str] | None = None) -> None:
        """Creates a namespace, or replaces its labels."""

        async def put(client: Client) -> None:
            with suppress(ExistsError):
                await client.create(NAMESPACES, {"metadata": {"name": name}})
            await client.update(NAMESPACES, {"metadata": {"name": name, "labels": labels}})

        self.administer(put)

    def put_policy(self, name: str, spec: Object, namespace: str = "shop") -> None:
        """Creates or replaces a policy."""
        policy = {"metadata": {"namespace": namespace, "name": name}, "spec": spec}
        try:
            self.administer(lambda client: client.create(POLICIES, policy, namespace))
        except ExistsError:
            self.administer(lambda client: client.update(POLICIES, policy))

    def relabel(self, sandbox: Sandbox, labels: dict[str, str]) -> None:
        """Replaces the labels of a pod."""
        metadata = sandbox.pod["metadata"]
        change = {"metadata": {"labels": dict.fromkeys(metadata.get("labels", ())) | labels}}
        self.administer(lambda client: client.patch(PODS, metadata["name"], change, metadata["namespace"]))
        metadata["labels"] = labels

    def end(self, sandbox: Sandbox) -> None:
        """Removes a pod's sandbox, and reports that the pod has succeeded."""
        self.delete(sandbox)
        name, namespace = sandbox.pod["metadata"]["name"], sandbox.pod["metadata"]["namespace"]
        status = {"status": {"phase": "Succeeded"}}
        self.administer(lambda client: client.patch(PODS, name, status, namespace, part="status"))

    def nft(self, node: str, command: str) -> str:
        """Runs `nft` on a node, and returns its output."""
        return within(self.host(node), lambda: subprocess.check_output(["nft", command], text=True))

    def has_table(self, node: str) -> bool:
        """Returns whether a node's kernel has the policy table."""
        return TABLE in self.nft(node, "list tables")

    def wait_for_tables(self) -> None:
        """Waits until all nodes have seen the cluster's first policy."""
        wait_until(lambda: all(map(self.has_table, self.daemons)), "all nodes have the table")

    def kill(self, node: str) -> None:
        """Kills both processes of a node."""
        self.daemons[node].kill()
        self.routes[node].kill()

    def revive(self, node: str) -> None:
        """Starts both processes of a node again."""
        self.daemons[node].start()
        self.routes[node].start()
        self.wait_ready(node)


@contextmanager
def policed_cluster(directory: Path, kubeconfig: Path) -> Iterator[PolicedCluster]:
    """Runs a dual-stack cluster with the namespace `shop`, in which the enforcer is enabled."""
    if why := why_unavailable():
        pytest.skip(why)
    with PolicedCluster(directory, kubeconfig, 2, ["10.32.0.0/16", "fd00:32::/64"]) as cluster:
        cluster.put_namespace("shop")
        cluster.enable_enforcer()
        cluster.start()
        yield cluster
