"""PureLB's `LBNodeAgent`s choose the announcers of groups."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.installation import wait_served
from support.balancing import serving_services, v4
from weaveipam.controller.services.node_agents import AGENTS, announcers_of
from weaveipam.controller.services.settings import GROUPS
from weaveipam.kube.client import Kind, Object
from weaveipam.kube.service_status import SERVICES, Announcers, announcers_in

DMZ = {"matchLabels": {"dmz": "yes"}}
DEFINITIONS = Kind("customresourcedefinitions", "apiextensions.k8s.io")


def agent(name: str, **spec: object) -> Object:
    """An agent in PureLB's namespace."""
    return {"metadata": {"name": name, "namespace": "purelb"}, "spec": spec}


def test_agents_with_a_selector_come_first() -> None:
    """LBNodeAgents with a node selector come first, and those that PureLB would skip are omitted."""
    agents = [
        agent("a", local={"localInterface": "default"}),
        agent("b", nodeSelector=DMZ),
        agent("c", nodeSelector={"matchExpressions": [{"key": "x", "operator": "Near"}]}, local={}),
        agent("d", nodeSelector=DMZ, local={}),
    ]

    assert (Announcers("dmz=yes"), Announcers()) == announcers_of(agents)
    assert () == announcers_of(agents[:3])


@pytest.mark.parametrize(
    ("local", "names"),
    [
        ({"localInterface": "th1|^br", "interfaces": ["bond0.7"]}, ["eth1", "br0", "bond0.7"]),
        ({"localint": "(?i)^ETH0$"}, ["eth0"]),
    ],
)
def test_interfaces(local: Object, names: list[str]) -> None:
    """An interface expression matches anywhere in a name, whereas the interface list has literal names."""
    (found,) = announcers_of([agent("a", local=local)])
    known = ("eth0", "eth1", "br0", "virbr0", "bond0.7", "bond017")

    assert names == [name for name in known if any(re.fullmatch(text, name) for text in found.interfaces)]


@pytest.mark.slow
async def test_the_controller_tells_the_nodes(any_kubeconfig: Path, daemon: Daemon) -> None:
    """The manifest's permissions let the controller write a group's announcers into a Service's status."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {
        "group": "purelb.io",
        "scope": "Namespaced",
        "names": {"kind": "LBNodeAgent", "plural": "lbnodeagents"},
        "versions": [{"name": "v2", "served": True, "storage": True, "schema": schema}],
    }
    async with serving_services(any_kubeconfig, daemon, "agents") as cluster:
        await cluster.stop()
        await cluster.client.create(
            DEFINITIONS, {"metadata": {"name": "lbnodeagents.purelb.io"}, "spec": spec}
        )
        await wait_served(cluster.client, AGENTS)
        await cluster.make(AGENTS, "dmz", {"nodeSelector": DMZ, "local": {}})
        await cluster.make(GROUPS, "default", {"local": v4("192.0.2.10/32")})
        await cluster.service("a")
        cluster.start()

        await cluster.until(SERVICES, "a", lambda item: announcers_in(item) == (Announcers("dmz=yes"),))
