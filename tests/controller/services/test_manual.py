"""The examples of the guides to Services work, and the CRD keeps the groups that PureLB has stored."""

from __future__ import annotations

import asyncio
import re
import sys
import textwrap
from dataclasses import replace
from pathlib import Path

import pytest
import yaml

from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.installation import wait_served
from support.balancing import serving_services
from support.machine_claims import DEPLOY
from support.patience import PATIENCE_S
from weaveipam.controller.pools.spec import table_of
from weaveipam.controller.services.settings import GROUPS
from weaveipam.controller.services.sources import source_from_group
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import Client, Kind, Object
from weaveipam.kube.objects import DEFINITIONS
from weaveipam.kube.service_status import SERVICES

pytestmark = pytest.mark.slow

POOLS = Kind("weavepools", "weaveipam.io", "v1", "WeavePool")


def examples(kind: str) -> list[Object]:
    """The objects of one kind in the guides, beginning with those of the entry page."""
    docs = DEPLOY.parent / "docs"
    pages = [docs / "services.md", *sorted((docs / "services").glob("*.md"))]
    blocks = re.findall(r"```yaml\n(.*?)```", "".join(page.read_text() for page in pages), re.DOTALL)
    items = (item for block in blocks for item in yaml.safe_load_all(textwrap.dedent(block)))
    return [item for item in items if item.get("kind") == kind]


async def test_the_first_example(any_kubeconfig: Path, daemon: Daemon) -> None:
    """With `weaveipam controller`, one WeavePool is enough for a Service to get an address."""
    (pool, *_), (service, static) = examples("WeavePool"), examples("Service")
    async with serving_services(any_kubeconfig, daemon, "manual") as cluster:
        await cluster.stop()
        environment = {"KUBECONFIG": str(Path(daemon.socket).with_name("kubeconfig"))}
        arguments = ("controller", "--socket", str(daemon.socket), "--namespace", "kube-system")
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-m", "weaveipam", *arguments, env=environment
        )
        cluster.run(process.wait())
        try:
            pool["spec"]["ranges"].append("192.0.2.230 - 192.0.2.239")  # as users of MetalLB write it
            await cluster.client.create(POOLS, pool)
            await cluster.client.create(SERVICES, service, "manual")
            await cluster.served("web", "192.0.2.200")
            await cluster.client.create(SERVICES, static, "manual")
            await cluster.served("shop", "192.0.2.210")
            assert table_of(await cluster.client.get(POOLS, "lan"))["services"] == "layer2"
            for group in examples("ServiceGroup"):
                assert source_from_group(
                    await cluster.make(GROUPS, group["metadata"]["name"], group["spec"])
                ).name
        finally:
            process.terminate()
            await process.wait()
            for item in (await cluster.client.listing(POOLS)).items:
                await cluster.client.patch(
                    POOLS, item["metadata"]["name"], {"metadata": {"finalizers": None}}
                )
                await cluster.client.delete(POOLS, item["metadata"]["name"])


@pytest.mark.parametrize(
    ("version", "mode"), [("v1", "auto"), pytest.param("v2", "local", marks=pytest.mark.nightly)]
)
async def test_stored_groups_stay(any_kubeconfig: Path, version: str, mode: str) -> None:
    """A group that was stored under a definition with one version keeps its fields and its meaning."""
    ours = yaml.safe_load((DEPLOY / "services" / "definitions.yaml").read_text())
    name = f"{version}.example.com"  # other tests use the group purelb.io
    ours["metadata"]["name"], ours["spec"]["group"] = f"servicegroups.{name}", name
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    versions = [{"name": version, "served": True, "storage": True, "schema": schema}]
    old, new = replace(GROUPS, group=name, version=version), replace(GROUPS, group=name)
    local = {"v4pool": {"pool": "192.0.2.0/30", "subnet": "192.0.2.0/24", "aggregation": "default"}}
    item = {
        "apiVersion": old.api_version,
        "kind": old.name,
        "metadata": {"name": "a"},
        "spec": {"local": local},
    }
    async with Client(from_kubeconfig([any_kubeconfig])) as client, asyncio.timeout(PATIENCE_S):
        await client.create(DEFINITIONS, {**ours, "spec": {**ours["spec"], "versions": versions}})
        await wait_served(client, old)
        await client.create(old, item, "default")
        await client.patch(DEFINITIONS, ours["metadata"]["name"], {"spec": ours["spec"]})
        await wait_served(client, replace(new, version="v2" if version == "v1" else "v1"))

        await client.patch(new, "a", {"status": {"ipam": "Cluster"}}, "default", part="status")
        stored = await client.get(new, "a", "default")

    assert (source_from_group(stored).mode, stored["spec"]["local"]["v4pool"]) == (mode, local["v4pool"])
