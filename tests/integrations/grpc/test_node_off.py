"""The planner, `fill` and both gRPC services, while the daemon that created pools and names is down."""

from __future__ import annotations

import asyncio
import json
import tempfile
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing, asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import yaml
from click.testing import CliRunner

from ring.address import Family
from simulations.testbeds.hosts.cluster import Cluster, plan_cluster
from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.hosts.relay import Relay
from support.grpc_calls import serving
from support.network_plans import API, claim, instance, prefix
from support.patience import PATIENCE_S
from weaveipam.cli.program import program
from weaveipam.client import internal_client
from weaveipam.integrations.address_manager import AddressRequest, ManagerUnavailableError
from weaveipam.integrations.grpc import schemas
from weaveipam.integrations.grpc.external import ExternalManager
from weaveipam.integrations.nephio.documents import read_claim, read_instance
from weaveipam.integrations.nephio.errors import PlanError
from weaveipam.integrations.nephio.planner import Planner

pytestmark = pytest.mark.slow

NET = {"net": "one"}
THEIRS = read_claim(claim("old", "theirs", kind="loopback"))
SELECTED = read_claim(claim("old", "selected", prefix="10.200.0.9/24", labels={"port": "n3"}))


@asynccontextmanager
async def planner_at(daemon: Daemon) -> AsyncIterator[Planner]:
    """A planner beside a daemon."""
    async with aclosing(internal_client.InternalClient(str(daemon.socket))) as client:
        yield Planner(client)


@asynccontextmanager
async def manager_at(daemon: Daemon) -> AsyncIterator[ExternalManager]:
    """PureLB's client of a server beside a daemon."""
    async with serving(daemon):
        manager = ExternalManager(str(daemon.plan.directory / "grpc.sock"), "group", PATIENCE_S)
        yield manager
        await manager.close()


def service(name: str, sharing_key: str = "") -> AddressRequest:
    """The request of a Service."""
    return AddressRequest(service=f"shop/{name}", families=(Family.V4,), sharing_key=sharing_key)


async def prepare(daemon: Daemon) -> None:
    """Creates an instance and a pool, and takes an address of each."""
    async with planner_at(daemon) as planner:
        await planner.create_instance(read_instance(instance("old", "10.0.0.0/8")))
        await planner.claim(read_claim(prefix("old", "net", "10.200.0.1/24", labels=NET)))
        await planner.claim(THEIRS)
    daemon.ask("POST", "/v1/pools", {"name": "group", "ranges": ["192.0.2.0/24"], "manual": True})
    async with manager_at(daemon) as manager:
        await manager.allocate(service("theirs"))


@pytest.fixture(scope="module")
def left() -> Iterator[Daemon]:
    """Daemon b of three. Daemon a was killed, and owns the first third of each range."""
    names = ["a", "b", "c"]
    with tempfile.TemporaryDirectory() as directory, Relay(names) as relay:
        plans = plan_cluster(names, relay, Path(directory), ("pods=10.32.0.0/24",))
        with Cluster(plans, Path("no-cni-program")) as cluster:
            cluster.start()
            cluster.wait_agreed()
            asyncio.run(prepare(cluster.daemons["a"]))
            cluster.wait_agreed()
            cluster.daemons["a"].kill()
            cluster.daemons["b"].wait(lambda: cluster.states("b")["a"] == "dead", "alone with c", PATIENCE_S)
            yield cluster.daemons["b"]


async def test_an_earlier_instance(left: Daemon) -> None:
    """Claims avoid a dead daemon's addresses, and nothing that it may hold or refer to is released."""
    documents = [
        claim("old", "host", NET),
        claim("old", "user", {"port": "n3"}),
        claim("old", "block", kind="pool", createPrefix=True, prefixLength=24),
    ]
    async with planner_at(left) as planner:
        await planner.claim(SELECTED)
        for wanted in map(read_claim, documents):
            assert await planner.lookup(wanted.instance, wanted.owner) is None
            holding = await planner.claim(wanted)
            assert not holding.prefix.startswith("10.0.")
            await planner.delete_claim(wanted.instance, wanted.owner)
        for kept in (THEIRS, SELECTED):
            with pytest.raises(PlanError, match="daemon a is not responding"):
                await planner.delete_claim(kept.instance, kept.owner)
        with pytest.raises(PlanError, match="daemon a is not responding"):
            await planner.delete_instance(SELECTED.instance)
        assert await planner.lookup(SELECTED.instance, SELECTED.owner) is not None


def test_fill(left: Daemon, tmp_path: Path) -> None:
    """While a daemon is down, `fill` can try, fill and delete a new instance."""
    path = tmp_path / "plan.yaml"
    documents = [instance("files", "10.0.0.0/8"), prefix("files", "net", "10.0.1.1/24", labels=NET)]
    path.write_text(yaml.safe_dump_all([*documents, claim("files", "host", NET)]))
    for options, is_filled in ((["--dry-run"], False), ([], True), (["--release-all"], False)):
        result = CliRunner().invoke(program, ["fill", "--socket", str(left.socket), *options, str(path)])
        assert (result.exit_code, "10.0.1.2/24" in path.read_text()) == (0, is_filled), result.output


async def test_nephio(left: Daemon) -> None:
    """While a daemon is down, a new instance serves a block and an address, and reports a lost claim."""
    group, version = API.split("/")
    header = {"gvk": {"group": group, "version": version, "kind": "IPClaim"}}
    block = claim("calls", "net", createPrefix=True, prefixLength=24, labels=NET)
    owner = {"nephio.org/owner-gvk": f"NetworkInstance.{version}.{group}"}
    aggregate = claim("calls", "all", kind="aggregate", prefix="10.0.0.0/8", createPrefix=True, labels=owner)
    async with serving(left) as ipam:
        nephio = replace(ipam, service=schemas.nephio())

        async def call(method: str, document: dict[str, Any]) -> Any:
            return await nephio(method, header=header, spec=json.dumps(document))

        await call("Claim", claim("old", "watched", NET))  # its instance cannot be checked
        await call("CreateIndex", instance("calls"))
        await call("Claim", aggregate)
        await call("Claim", block)
        given = await call("Claim", claim("calls", "host", NET))
        assert json.loads(given.status)["status"]["prefix"] == "10.0.0.1/24"
        watch = nephio.stream("WatchClaim", header=header)
        await call("DeleteClaim", block)
        assert (await asyncio.wait_for(watch.read(), PATIENCE_S)).statusCode == 2


async def test_purelb(left: Daemon) -> None:
    """New Services get and release addresses, but one that the dead daemon served gets no second address."""
    async with manager_at(left) as manager:
        await manager.release("shop/unknown")
        given = [await manager.allocate(service(*names)) for names in (["one"], ["x", "k"], ["y", "k"])]
        assert given[0] != given[1] == given[2]
        for name in ("one", "x"):
            await manager.release(f"shop/{name}")
        with pytest.raises(ManagerUnavailableError, match="daemon a is not responding"):
            await manager.allocate(service("theirs"))
