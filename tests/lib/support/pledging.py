"""The Service controller, with daemons that run with `--kubernetes` and can fail or be partitioned."""

from __future__ import annotations

import shutil
from collections.abc import AsyncIterator, Sequence
from contextlib import ExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from simulations.testbeds.hosts.cluster import plan_cluster
from simulations.testbeds.hosts.processes import Daemon, DaemonPlan, HttpError
from simulations.testbeds.hosts.relay import Relay
from simulations.testbeds.installation import NAMESPACE, install
from support.balancing import ServiceCluster, serving_services
from weaveipam.controller.address_set import address_set, texts_of
from weaveipam.controller.services.pledges import Pledger, Pledges
from weaveipam.kube.access import ACCOUNT, from_kubeconfig
from weaveipam.kube.client import CONFIG_MAPS, NODES, Client, ExistsError
from weaveipam.kube.service_ledger import NAME, Ledger

POOL = "lan"
ADDRESSES = [f"192.0.2.{last}" for last in range(10, 18)]
RANGE = f"{ADDRESSES[0]}-{ADDRESSES[-1]}"


class PodDaemon(Daemon):
    """A daemon that sees the files of a service account, in a mount namespace of its own. Needs root."""

    sources: Path | None = None
    """The sources of an earlier release to run instead."""

    def __init__(self, plan: DaemonPlan, account: Path, port: str) -> None:
        super().__init__(plan)
        script = f'mount -t tmpfs none /run && mkdir -p {ACCOUNT} && cp "$0"/* {ACCOUNT} && exec "$@"'
        self._prefix = ["unshare", "--mount", "--propagation", "private", "sh", "-c", script, str(account)]
        self._prefix += ["env", "KUBERNETES_SERVICE_HOST=127.0.0.1", f"KUBERNETES_SERVICE_PORT={port}"]

    def start(self) -> None:
        """Starts the daemon with `--kubernetes` in its mount namespace."""
        self.plan.directory.mkdir(parents=True, exist_ok=True)
        release = ["env", "-C", str(self.sources)] if self.sources else []  # Python looks there first
        self._process = self.launch([*self._prefix, *release, *self.plan.command(), "--kubernetes"], self.log)

    def allocate(self, key: str, address: str) -> str:
        """Requests an address for another client than a Service. Returns why that failed, or nothing."""
        try:
            self.ask("POST", "/v1/allocations?wait=0.3", {"key": key, "address": address, "durable": True})
        except HttpError as error:
            return str(error)
        return ""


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

    The daemons run the release in `sources`, if that is set.
    """
    access, account = from_kubeconfig([kubeconfig]), folder / "account"
    account.mkdir()
    async with Client(access) as admin:
        (account / "token").write_text(await install(admin, {}))
        for name in names:
            with suppress(ExistsError):
                await admin.create(NODES, {"metadata": {"name": name}})
    (account / "namespace").write_text(NAMESPACE)
    shutil.copy(kubeconfig.with_name("ca.crt"), account)
    with Relay([*names]) as relay, ExitStack() as stack:
        plans = plan_cluster([*names], relay, folder, ("pods=10.32.0.0/24",))
        daemons = [
            stack.enter_context(PodDaemon(it, account, access.server.rpartition(":")[2])) for it in plans
        ]
        for daemon in daemons:
            daemon.sources = sources
            daemon.start()
        for daemon in daemons:
            daemon.wait_ready()
        async with serving_services(kubeconfig, daemons[0], namespace) as cluster:
            statuses = [daemon.ask("GET", "/v1/status") for daemon in daemons]
            lan = Lan(cluster, daemons, relay, [Pledger.of(it["name"], it["incarnation"]) for it in statuses])
            daemons[0].ask("POST", "/v1/pools", {"name": POOL, "ranges": RANGE, "services": "local"})
            try:
                await lan.until_pledged(RANGE)
                yield lan
            finally:
                await cluster.client.delete(CONFIG_MAPS, NAME, NAMESPACE)
                await cluster.client.delete(CONFIG_MAPS, "weaveipam-cluster", NAMESPACE)
