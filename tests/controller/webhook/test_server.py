"""A real API server asks two controllers before it stores pools, also while they renew their certificate."""

from __future__ import annotations

import asyncio
import socket
import ssl
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.cluster_api import definitions
from simulations.testbeds.installation import NAMESPACE, apply, define, install_controller
from simulations.testbeds.waiting import async_wait_until
from support.manager import ManagerRun, managing
from support.patience import PATIENCE_S
from weaveipam.controller.machine_claims.admission import AdmissionReviews
from weaveipam.controller.machine_claims.cluster_api import ADDRESSES, GROUP
from weaveipam.controller.machine_claims.metal3 import ADDRESSES as METAL3_ADDRESSES
from weaveipam.controller.machine_claims.metal3 import CLAIMS as METAL3_CLAIMS
from weaveipam.controller.machine_claims.metal3 import POOLS as METAL3_POOLS
from weaveipam.controller.webhook.rotation import CONFIGURATIONS, NAME, SECRETS
from weaveipam.controller.webhook.server import REFRESH_S, register
from weaveipam.core.protocol.effects import Report
from weaveipam.kube.access import Access, from_kubeconfig
from weaveipam.kube.client import ApiError, Client, Kind, Object

DEPLOY = Path(__file__).parents[3] / "deploy"
POOLS, GLOBAL_POOLS, PREFIX_POOLS = (
    Kind(f"{name.lower()}s", GROUP, "v1alpha2", name)
    for name in ("InClusterIPPool", "GlobalInClusterIPPool", "InClusterPrefixPool")
)


class Cluster:
    """The API server, as an operator sees it."""

    def __init__(self, client: Client, port: int) -> None:
        self.client = client
        self.port = port
        self.reports: list[Report] = []
        self.runs: list[ManagerRun] = []

    async def start(self, stack: AsyncExitStack, kubeconfig: Path) -> ManagerRun:
        """Runs one more controller on this host, until the stack is closed."""
        client = await stack.enter_async_context(Client(from_kubeconfig([kubeconfig])))
        add = partial(register, decide=AdmissionReviews(client).decide, port=self.port, host="127.0.0.1")
        self.runs.append(await stack.enter_async_context(managing(client, add, reports=self.reports)))
        await self.runs[-1].settle()
        return self.runs[-1]

    async def make(self, kind: Kind, name: str, spec: Object, namespace: str | None = "default") -> None:
        """Creates an object."""
        item = {"apiVersion": kind.api_version, "kind": kind.name, "metadata": {"name": name}, "spec": spec}
        await self.client.create(kind, item, namespace)

    async def use(self, address: str, kind: Kind, pool: str, prefix: int = 24) -> None:
        """Creates the object for an address of a pool."""
        name = f"{kind.plural}-{pool}-{address.replace(':', '-').replace('.', '-')}a"
        if kind is METAL3_POOLS:
            reference = {"name": pool, "namespace": "default"}
            spec: Object = {"address": address, "pool": reference, "claim": {"name": name}}
            await self.make(METAL3_ADDRESSES, name, spec)
            return
        reference = {"apiGroup": GROUP, "kind": kind.name, "name": pool}
        spec = {"address": address, "prefix": prefix, "claimRef": {"name": name}, "poolRef": reference}
        await self.make(ADDRESSES, name, spec)

    async def change(self, kind: Kind, name: str, **change: Any) -> str:
        """Applies a merge patch. Returns why it was refused, or nothing."""
        try:
            await self.client.patch(kind, name, change, None if kind is GLOBAL_POOLS else "default")
        except ApiError as error:
            return str(error)
        return ""

    async def delete(self, kind: Kind, name: str) -> str:
        """Deletes an object. Returns why the deletion was rejected, or nothing."""
        try:
            await self.client.delete(kind, name, None if kind is GLOBAL_POOLS else "default")
        except ApiError as error:
            return str(error)
        return ""

    async def is_refused(self) -> bool:
        """Whether the API server refuses a wrong pool."""
        try:
            await self.make(POOLS, "wrong", {"addresses": ["10.0.0.1", "10.0.1.1"], "prefix": 24})
        except ApiError as error:
            return "not all are in one network of prefix 24" in str(error)
        assert not await self.delete(POOLS, "wrong")
        return False

    async def until_refused(self) -> None:
        """Waits until the API server asks the webhook."""
        await async_wait_until(self.is_refused, pause_s=0.1, details=lambda: self.reports)


@asynccontextmanager
async def controlled(kubeconfig: Path, own: Path, count: int = 2) -> AsyncIterator[Cluster]:
    """Runs the webhooks of some controllers on one host, with the permissions of their ServiceAccount."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    async with AsyncExitStack() as stack:
        admin = await stack.enter_async_context(Client(from_kubeconfig([kubeconfig])))
        text = kubeconfig.read_text()  # noqa: ASYNC240 - short
        own.write_text(await install_controller(admin, DEPLOY / "kubernetes", text))  # noqa: ASYNC240 - short
        claims = [DEPLOY / "claims" / f"{name}.yaml" for name in ("cluster-api", "metal3")]
        await apply(admin, *claims, DEPLOY / "claims-webhook" / "webhook.yaml")
        await define(admin, *definitions("v1beta2", "v1beta1"))
        # There is no network in which the API server could reach the Service.
        configuration = await admin.get(CONFIGURATIONS, NAME)
        for webhook in configuration["webhooks"]:
            webhook["clientConfig"] = {"url": f"https://127.0.0.1:{port}/validate"}
        await admin.update(CONFIGURATIONS, configuration)
        cluster = Cluster(admin, port)
        for _ in range(count):
            await cluster.start(stack, own)
        yield cluster
    await asyncio.sleep(0.5)  # until the API server has closed its connections
    assert not cluster.reports


V4 = {"addresses": ["10.0.0.9"], "prefix": 24}
V6 = {"prefixes": ["fd00::/48"]}


@pytest.mark.slow
async def test_definitions_refuse_what_needs_no_calculation(any_kubeconfig: Path, tmp_path: Path) -> None:
    """The CRDs reject mistakes that need no calculation, so those are caught even without the webhook."""
    async with controlled(any_kubeconfig, tmp_path / "kubeconfig", count=0) as cluster:
        for kind, spec, refusal in (
            (POOLS, {**V4, "addresses": ["10.0.0.9", "fd00::9"]}, "a pool has either IPv4 or IPv6"),
            (POOLS, {**V4, "addresses": []}, "should have at least 1 items"),
            (POOLS, {**V4, "gateway": "fd00::1"}, "gateway must be of the same IP version"),
            (POOLS, {**V4, "excludedAddresses": ["fd00::1"]}, "excludedAddresses must be of the same"),
            (POOLS, {**V4, "prefix": 33}, "prefix must be 0 to 32 for IPv4"),
            (POOLS, {**V4, "prefix": -1}, "greater than or equal to 0"),
            (POOLS, {**V4, "addressReuseGracePeriodSeconds": -1}, "greater than or equal to 0"),
            (PREFIX_POOLS, {"prefixes": ["10.0.0.0/24"]}, "prefixes must be IPv6 CIDRs"),
            (PREFIX_POOLS, {**V6, "gateway": "10.0.0.1"}, "gateway must be an IPv6 address"),
            (METAL3_POOLS, {"pools": []}, "spec.namePrefix: Required value"),
            (METAL3_POOLS, {"namePrefix": "", "pools": []}, "spec.namePrefix"),
            (METAL3_POOLS, {"namePrefix": "a", "pools": [{}]}, "A range needs start or subnet"),
            (METAL3_POOLS, {"namePrefix": "a", "gateway": "invalid"}, "spec.gateway"),
            (METAL3_POOLS, {"namePrefix": "a", "dnsServers": ["invalid"]}, "spec.dnsServers"),
            (METAL3_POOLS, {"namePrefix": "a", "pools": [{"start": "10.0.0.256"}]}, "spec.pools[0].start"),
        ):
            with pytest.raises(ApiError) as caught:
                await cluster.make(kind, "wrong", spec)
            assert refusal in str(caught.value)

        pool = {"pool": {"name": "a"}}
        changes: tuple[tuple[Kind, Object, Object], ...] = (
            (PREFIX_POOLS, V6, {"allocationPrefixLength": 56}),
            (METAL3_POOLS, {"namePrefix": "a"}, {"namePrefix": "b"}),
            (METAL3_POOLS, {"namePrefix": "a"}, {"allocationStrategy": "random"}),
            (METAL3_CLAIMS, pool, {"pool": {"name": "b"}}),
            (
                METAL3_ADDRESSES,
                {**pool, "claim": {"name": "a"}, "address": "10.0.0.1"},
                {"address": "10.0.0.2"},
            ),
        )
        for kind, before, change in changes:
            await cluster.make(kind, "fixed", before)
            assert "cannot change" in await cluster.change(kind, "fixed", spec=change)
            assert not await cluster.delete(kind, "fixed")


@pytest.mark.slow
async def test_pools_keep_the_addresses_in_use(any_kubeconfig: Path, tmp_path: Path) -> None:
    """Pools can grow or shrink, but cannot lose addresses in use. Only Metal3 pools in use can be deleted."""
    async with controlled(any_kubeconfig, tmp_path / "kubeconfig") as cluster:
        await cluster.until_refused()
        for kind, namespace in ((POOLS, "default"), (GLOBAL_POOLS, None)):
            await cluster.make(kind, "a", {"addresses": ["10.0.0.10-10.0.0.20"], "prefix": 24}, namespace)
            await cluster.use("10.0.0.10", kind, "a")
            await cluster.use("10.0.0.99", kind, "a")  # was never in the pool
            for spec in (
                {"addresses": ["10.0.0.15-10.0.0.20"]},
                {"excludedAddresses": ["10.0.0.8/30"]},
                {"gateway": "10.0.0.10"},
            ):
                assert f"10.0.0.10 is in use, but not in {kind.name} a" in await cluster.change(
                    kind, "a", spec=spec
                )
            assert not await cluster.change(kind, "a", spec={"addresses": ["10.0.0.10-10.0.0.12"]})
            assert not await cluster.change(kind, "a", metadata={"labels": {"a": "b"}})
            assert "10.0.0.10 and 1 more address are in use" in await cluster.delete(kind, "a")
            annotations = {"ipam.cluster.x-k8s.io/skip-validate-delete-webhook": ""}
            assert not await cluster.change(kind, "a", metadata={"annotations": annotations})
            assert not await cluster.delete(kind, "a")

        await cluster.make(PREFIX_POOLS, "b", {"prefixes": ["fd00::/62"]})
        await cluster.use("fd00::", PREFIX_POOLS, "b", 64)
        for lost in ({"prefixes": ["fd00:0:0:1::/64"]}, {"excludedPrefixes": ["fd00::5"]}):
            assert "fd00::/64 is in use" in await cluster.change(PREFIX_POOLS, "b", spec=lost)
        others = {"excludedPrefixes": ["fd00:0:0:2::/64"], "gateway": "fd00:0:0:1::1"}
        assert not await cluster.change(PREFIX_POOLS, "b", spec=others)
        assert "fd00::/64 is in use. Delete a claim only after" in await cluster.delete(PREFIX_POOLS, "b")

        await cluster.make(METAL3_POOLS, "c", {"namePrefix": "c", "pools": [{"subnet": "10.0.0.0/24"}]})
        await cluster.use("10.0.0.10", METAL3_POOLS, "c")
        for ranges, refusal in (("10.0.0.0/29", "10.0.0.10 is in use"), ("10.0.0.0/28", "")):
            answer = await cluster.change(METAL3_POOLS, "c", spec={"pools": [{"subnet": ranges}]})
            assert refusal in answer
            assert bool(refusal) == bool(answer)
        assert not await cluster.delete(METAL3_POOLS, "c")


@pytest.mark.slow
async def test_no_wrong_pool_is_accepted_while_the_certificate_is_renewed(
    any_kubeconfig: Path, tmp_path: Path
) -> None:
    """
    No invalid pool is accepted while an operator renews the certificate by deleting it.

    The API server trusts the old certificate until it expires.
    """
    async with controlled(any_kubeconfig, tmp_path / "kubeconfig") as cluster:
        await cluster.until_refused()
        before = await asyncio.to_thread(ssl.get_server_certificate, ("127.0.0.1", cluster.port))
        await cluster.client.patch(SECRETS, NAME, {"data": {"tls.crt": None}}, NAMESPACE)
        seen, ends = {before}, time.monotonic() + PATIENCE_S
        new_in_a_row = 0
        turns = [*cluster.runs, *cluster.runs]  # the first one renews it, and uses it at its next turn
        while new_in_a_row < 20:  # the kernel chooses one of the controllers for each connection
            assert time.monotonic() < ends, "a controller keeps the old certificate"
            if turns:
                await turns.pop().advance(REFRESH_S)
            assert await cluster.is_refused()
            seen.add(now := await asyncio.to_thread(ssl.get_server_certificate, ("127.0.0.1", cluster.port)))
            new_in_a_row = 0 if now == before else new_in_a_row + 1
        assert len(seen) == 2
        configuration = await cluster.client.get(CONFIGURATIONS, NAME)
        assert len({webhook["clientConfig"]["caBundle"] for webhook in configuration["webhooks"]}) == 1


@pytest.mark.slow
async def test_pools_are_stored_while_no_controller_runs(any_kubeconfig: Path, tmp_path: Path) -> None:
    """Pools are admitted while no controller runs, so that Clusters can still be created and moved."""
    async with controlled(any_kubeconfig, tmp_path / "kubeconfig") as cluster:
        await cluster.until_refused()
    async with Client(from_kubeconfig([any_kubeconfig])) as client:
        assert not await Cluster(client, 0).is_refused()


@pytest.mark.slow
async def test_the_webhook_outlasts_an_outage(any_kubeconfig: Path, tmp_path: Path) -> None:
    """The port stays open while the controller cannot read the certificate from the API server."""
    async with controlled(any_kubeconfig, tmp_path / "kubeconfig", count=1) as cluster:
        (run,) = cluster.runs
        await cluster.until_refused()
        with socket.socket() as closed:
            closed.bind(("127.0.0.1", 0))
            run.manager.client.access = Access(f"http://127.0.0.1:{closed.getsockname()[1]}")
            await run.advance(REFRESH_S)

            assert await cluster.is_refused()
            assert not run.task.done()
            assert {"api-server-failed"} == {report.event for report in cluster.reports}
            cluster.reports.clear()
