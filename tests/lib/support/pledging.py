"""The Service controller, with daemons that run with `--kubernetes` and can fail or be partitioned."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import ExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from simulations.testbeds.hosts.cluster import plan_cluster
from simulations.testbeds.hosts.pod_daemon import PodDaemon, PodPlan, write_account
from simulations.testbeds.hosts.processes import Daemon, HttpError
from simulations.testbeds.hosts.relay import Relay
from simulations.testbeds.installation import NAMESPACE, install
from support.balancing import ServiceCluster, serving_services
from weaveipam.controller.address_set import address_set, texts_of
from weaveipam.controller.services.pledges import Pledger, Pledges
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import CONFIG_MAPS, NODES, Client, ExistsError
from weaveipam.kube.service_ledger import NAME, Ledger

POOL = "lan"
ADDRESSES = [f"192.0.2.{last}" for last in range(10, 18)]
RANGE = f"{ADDRESSES[0]}-{ADDRESSES[-1]}"


def try_allocate(daemon: Daemon, key: str, address: str) -> str:
    """Requests an address for another client than a Service. Returns why that failed, or nothing."""
    try:
        daemon.ask("POST", "/v1/allocations?wait=0.3", {"key": key, "address": address, "durable": True})
    except HttpError as error:
        return str(error)
    return ""


def restart_with(daemon: PodDaemon, sources: Path | None) -> None:
    """Restarts a daemon with the sources of an earlier release, or with this release."""
    daemon.terminate()
    daemon.plan = replace(daemon.plan, sources=sources)
    daemon.start()
    daemon.wait_ready()


@dataclass
class Lan:
    """A cluster with the Service pool `POOL`. The controller uses the first daemon."""

    cluster: ServiceCluster
    daemons: Sequence[PodDaemon]
    relay: Relay
    pledgers: Sequence[Pledger]

    async def ledger(self) -> Ledger:
        """The ledger as it is now."""
        return Ledger.of(await self.cluster.client.get(CONFIG_MAPS, NAME, NAMESPACE))

    async def pledged(self) -> list[str]:
        """The ranges that all daemons have pledged, according to the ledger."""
        return texts_of(Pledges.read(await self.ledger()).common_to(self.pledgers))

    async def until_pledged(self, *ranges: str) -> None:
        """Waits until the ledger shows that all daemons have pledged exactly these ranges."""
        polling = self.cluster.polling()
        while (pledged := await self.pledged()) != texts_of(address_set(ranges)):
            await polling.pause(pledged, await self.ledger(), self.cluster.reports[-10:])

    def states(self) -> set[str]:
        """The states of the members, according to the first daemon."""
        return {member["state"] for member in self.daemons[0].ask("GET", "/v1/members")}

    def change_pool(self, **settings: object) -> None:
        """Changes the pool through the first daemon."""
        self.daemons[0].ask("PATCH", f"/v1/pools/{POOL}", settings)

    def owned_by(self, daemon: Daemon, addresses: Sequence[str] = ADDRESSES) -> list[str]:
        """The addresses of the pool that a daemon owns, according to the first one."""
        owners = {text: self.daemons[0].ask("GET", f"/v1/lookup/{text}") for text in addresses}
        return [text for text, found in owners.items() if found["owner"] == daemon.name]


@asynccontextmanager
async def pledging(
    kubeconfig: Path, names: str, folder: Path, namespace: str, sources: Path | None = None
) -> AsyncIterator[Lan]:
    """
    Starts a daemon for each letter and the controller, and waits for the pledges of all daemons.

    If `sources` is set, the daemons run that release. The test must then start a controller that supports
    it, and wait for the pledges.
    """
    access, account = from_kubeconfig([kubeconfig]), folder / "account"
    port = int(access.server.rpartition(":")[2])
    async with Client(access) as admin:
        write_account(account, await install(admin, {}), kubeconfig)
        for name in names:
            with suppress(ExistsError):
                await admin.create(NODES, {"metadata": {"name": name}})
    with Relay([*names]) as relay, ExitStack() as stack:
        plans = plan_cluster([*names], relay, folder, ("pods=10.32.0.0/24",))
        daemons = [PodDaemon(replace(PodPlan.of(plan, account, port), sources=sources)) for plan in plans]
        for daemon in daemons:
            stack.enter_context(daemon).start()
        for daemon in daemons:
            daemon.wait_ready()
        async with serving_services(kubeconfig, daemons[0], namespace, starts=sources is None) as cluster:
            statuses = [daemon.ask("GET", "/v1/status") for daemon in daemons]
            lan = Lan(cluster, daemons, relay, [Pledger.of(it["name"], it["incarnation"]) for it in statuses])
            daemons[0].ask("POST", "/v1/pools", {"name": POOL, "ranges": RANGE, "services": "local"})
            try:
                if sources is None:
                    await lan.until_pledged(RANGE)
                yield lan
            finally:
                await cluster.client.delete(CONFIG_MAPS, NAME, NAMESPACE)
                await cluster.client.delete(CONFIG_MAPS, "weaveipam-cluster", NAMESPACE)
