"""Discovery against a real API server, with only the RBAC permissions that daemons need."""

from __future__ import annotations

from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio
import yaml

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.installation import NAMESPACE, install, schedule
from weaveipam.core.protocol.values import Endpoint
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import CONFIG_MAPS, Client, ForbiddenError, Kind
from weaveipam.kube.discovery import DAEMON_SET, OBJECT, Agent, Discovery, agents_of

HERE = Endpoint("192.0.2.1", 6783)
NODES = {"node-2": "192.0.2.2", "node-1": "192.0.2.1"}


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def clients(api_server: ApiServer) -> AsyncIterator[tuple[Client, Client]]:
    """The clients of an administrator and of a daemon."""
    access = from_kubeconfig([api_server.kubeconfig])
    async with Client(access) as admin:
        token = await install(admin, NODES)
        daemons = replace(access, certificate=None, key=None, token=token, namespace=NAMESPACE, _tls=None)
        async with Client(daemons) as daemon:
            yield admin, daemon


@pytest.mark.slow
@pytest.mark.asyncio(loop_scope="module")
async def test_what_a_daemon_may_do(clients: tuple[Client, Client]) -> None:
    """
    A daemon can list the other daemons and write the shared ConfigMap.

    All other requests are forbidden.
    """
    admin, client = clients
    first, second = Discovery(client), Discovery(client)

    both = (Agent("node-1", HERE), Agent("node-2", Endpoint("192.0.2.2", 6783)))
    assert both == await first.list_agents(HERE)
    assert 2 == await first.count_agents()
    entry, same = await first.read_entry(), await second.read_entry()
    assert entry is not None
    assert same == entry
    written = await first.write_entry(replace(entry, founder="node-1#1"))
    assert written is not None
    assert ("node-1#1", "") == (written.founder, written.cluster)
    assert await second.write_entry(replace(entry, founder="node-2#1")) is None
    assert written == await second.read_entry()
    with pytest.raises(ForbiddenError):
        await client.listing(Kind("secrets"), NAMESPACE)

    await admin.patch(CONFIG_MAPS, OBJECT, {"data": None}, NAMESPACE)
    emptied = await first.read_entry()
    assert emptied is not None
    assert ("", "") == (emptied.founder, emptied.cluster)
    await admin.delete(CONFIG_MAPS, OBJECT, NAMESPACE)
    assert await first.read_entry() is None
    assert await first.write_entry(emptied) is None, "a missing object stays missing"
    await schedule(admin, 5)
    assert 5 == await first.count_agents()


def test_the_manifest_grants_just_that() -> None:
    """In its namespace, a daemon has only the permissions that it needs for discovery and for checks."""
    manifest = Path(__file__).parents[2] / "deploy" / "kubernetes" / "rbac.yaml"
    roles = (part for part in yaml.safe_load_all(manifest.read_text()) if part["kind"] == "Role")
    (role,) = [part for part in roles if part["metadata"]["namespace"] == NAMESPACE]
    granted = {
        (rule["apiGroups"][0], rule["resources"][0], *rule.get("resourceNames", ()), *sorted(rule["verbs"]))
        for rule in role["rules"]
    }

    assert {
        ("", "configmaps", OBJECT, "get", "update"),
        ("", "secrets", "weaveipam-gossip", "get", "update"),
        ("", "configmaps", "weaveipam-services", "weaveipam-pools", "get"),
        ("", "configmaps", "weaveipam-secondary-networks", "get"),
        ("", "configmaps", "weaveipam-nodes", "get", "patch"),
        ("", "configmaps", "weaveipam-service-ledger", "patch"),
        ("apps", "daemonsets", DAEMON_SET, "get"),
        ("apps", "daemonsets", "weaveipam-network-policy", "get"),
        ("apps", "deployments", "weaveipam-controller", "get"),
        ("coordination.k8s.io", "leases", "weaveipam-controller", "get"),
        ("discovery.k8s.io", "endpointslices", "list"),
    } == granted


@pytest.mark.slow
@pytest.mark.parametrize(("here", "expected"), [("192.0.2.9", "192.0.2.1"), ("2001:db8::9", "2001:db8::1")])
def test_a_node_in_two_slices_is_one_daemon(here: str, expected: str) -> None:
    """A node in two EndpointSlices is listed once, with its address of this daemon's family, normalized."""
    slices: list[dict[str, Any]] = [
        {"endpoints": [{"addresses": ["2001:db8:0::1"], "nodeName": "node-1"}]},
        {"endpoints": [{"addresses": ["192.0.2.1"], "nodeName": "node-1"}]},
        {"endpoints": None},
    ]

    assert (Agent("node-1", Endpoint(expected, 7)),) == agents_of(slices, Endpoint(here, 7))
