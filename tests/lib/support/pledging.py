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
from weaveipam.kube.access import ACCOUNT, from_kubeconfig
from weaveipam.kube.client import CONFIG_MAPS, NODES, Client, ExistsError
from weaveipam.kube.service_ledger import NAME, PLEDGE, Ledger

POOL = "lan"
ADDRESSES = [f"192.0.2.{last}" for last in range(10, 18)]


class PodDaemon(Daemon):
    """A daemon that sees the files of a service account, in a mount namespace of its own. Needs root."""

    def __init__(self, plan: DaemonPlan, account: Path, port: str) -> None:
        super().__init__(plan)
        script = f'mount -t tmpfs none /run && mkdir -p {ACCOUNT} && cp "$0"/* {ACCOUNT} && exec "$@"'
        self._prefix = ["unshare", "--mount", "--propagation", "private", "sh", "-c", script, str(account)]
        self._prefix += ["env", "KUBERNETES_SERVICE_HOST=127.0.0.1", f"KUBERNETES_SERVICE_PORT={port}"]

    def start(self) -> None:
        """Starts the daemon with `--kubernetes` in its mount namespace."""
        self.plan.directory.mkdir(parents=True, exist_ok=True)
        self._process = self.launch([*self._prefix, *self.plan.command(), "--kubernetes"], self.log)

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

    async def ledger(self) -> Ledger:
        """The ledger as it is now."""
        return Ledger.of(await self.cluster.client.get(CONFIG_MAPS, NAME, NAMESPACE))

    def owned_by(self, daemon: Daemon) -> list[str]:
        """The addresses of the pool that a daemon owns, according to the first one."""
        owners = {text: self.daemons[0].ask("GET", f"/v1/lookup/{text}") for text in ADDRESSES}
        return [text for text, found in owners.items() if found["owner"] == daemon.name]


@asynccontextmanager
async def pledging(kubeconfig: Path, names: str, folder: Path, namespace: str) -> AsyncIterator[Lan]:
    """Starts a daemon for each letter and the controller, and waits for the pledges of all daemons."""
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
            daemon.start()
        for daemon in daemons:
            daemon.wait_ready()
        async with serving_services(kubeconfig, daemons[0], namespace) as cluster:
            lan, polling = Lan(cluster, daemons, relay), cluster.polling()
            table = {"name": POOL, "ranges": f"{ADDRESSES[0]}-{ADDRESSES[-1]}", "services": "local"}
            daemons[0].ask("POST", "/v1/pools", table)
            try:
                while sum(key.startswith(PLEDGE) for key in (await lan.ledger()).data) < len(names):
                    await polling.pause(daemons[0].log_tail())
                yield lan
            finally:
                await cluster.client.delete(CONFIG_MAPS, NAME, NAMESPACE)
                await cluster.client.delete(CONFIG_MAPS, "weaveipam-cluster", NAMESPACE)
