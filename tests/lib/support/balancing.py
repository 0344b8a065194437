"""Runs the Service controller on a real API server, with real daemons."""

from __future__ import annotations

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.installation import apply, install_controller
from support.machine_claims import DEPLOY, ClaimCluster
from weaveipam.config.cluster_facts import RELEASES
from weaveipam.controller.manager import Manager
from weaveipam.controller.services import controller
from weaveipam.controller.services.patches import CONDITION
from weaveipam.controller.services.settings import GROUPS
from weaveipam.core.protocol.effects import Level
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import (
    CONFIG_MAPS,
    EVENTS,
    NAMESPACES,
    Client,
    ExistsError,
    Object,
)
from weaveipam.kube.objects import condition_of
from weaveipam.kube.service_status import ANNOTATION, SERVICES, SETTINGS, announced_by


def addresses_of(item: Object) -> list[str]:
    """The addresses in the status of a Service."""
    ingress = ((item.get("status") or {}).get("loadBalancer") or {}).get("ingress") or ()
    return [entry["ip"] for entry in ingress]


def v4(pool: str, **more: Any) -> Object:
    """The settings of a group with one range in 192.0.2.0/24."""
    return {"v4pools": [{"pool": pool, "subnet": "192.0.2.0/24"}], **more}


class ServiceCluster(ClaimCluster):
    """One namespace with Services and groups."""

    def register(self, manager: Manager) -> None:
        """Adds the Service controller."""
        controller.register(manager)

    async def give(self, name: str, *addresses: str) -> Object:
        """Gives a Service addresses, as another controller does."""
        status = {"status": {"loadBalancer": {"ingress": [{"ip": address} for address in addresses]}}}
        return await self.client.patch(SERVICES, name, status, self.namespace, part="status")

    async def service(
        self, name: str, notes: Mapping[str, str] | None = None, *, port: int = 80, **spec: Any
    ) -> Object:
        """Creates a Service of type LoadBalancer, with some annotations."""
        spec = {"type": "LoadBalancer", "ports": [{"port": port}], **spec}
        return await self.make(SERVICES, name, spec, annotations=notes)

    async def replace(self, name: str, notes: Mapping[str, str]) -> None:
        """Acts like `kubectl replace`: leaves only these annotations, and no labels or finalizers."""
        old = dict.fromkeys((await self.item(SERVICES, name))["metadata"]["annotations"])
        about = {"annotations": {**old, **notes}, "labels": None, "finalizers": None}
        await self.change(SERVICES, name, metadata=about)

    async def served(self, name: str, *expected: str) -> Object:
        """Waits until a Service's status, announcements and annotation reflect exactly these addresses."""

        def has(item: Object) -> bool:
            announced = [entry.address for entry in announced_by(item)]
            is_annotated = ANNOTATION in item.get("metadata", {}).get("annotations", {})
            return addresses_of(item) == announced == list(expected) and (is_annotated or not expected)

        return await self.until(SERVICES, name, has)

    async def waits(self, name: str, reason: str) -> Object:
        """Waits until the condition of a Service has this reason."""
        return await self.until(
            SERVICES, name, lambda item: condition_of(item, CONDITION).get("reason") == reason
        )

    async def event(self, name: str, reason: str) -> str:
        """Waits for an event of an object, and returns its message."""
        polling = self.polling()
        while True:
            for event in await self.items(EVENTS):
                if (event["involvedObject"]["name"], event["reason"]) == (name, reason):
                    return str(event["message"])
            await polling.pause(self.reports)

    def keys(self) -> dict[str, str]:
        """Returns the Service addresses that the daemons have allocated, by key."""
        return {
            allocation["key"]: allocation["addresses"][0]["range"]
            for allocation in self.daemon.ask("GET", "/v1/cluster/allocations")["allocations"]
            if allocation["key"].startswith("service/")
        }


@asynccontextmanager
async def serving_services(
    kubeconfig: Path,
    daemon: Daemon,
    namespace: str,
    cluster_type: type[ServiceCluster] = ServiceCluster,
    *,
    starts: bool = True,
    settings: Mapping[str, str] | None = None,
) -> AsyncIterator[ServiceCluster]:
    """
    Runs the controller with its own RBAC permissions, and deletes Services and groups afterwards.

    Args:
        kubeconfig: An administrator's kubeconfig.
        daemon: The daemon that allocates the addresses.
        namespace: The namespace to create, whose groups the controller uses.
        cluster_type: The class of the result, which decides which controllers run.
        starts: If false, the controller does not run until the test starts it.
        settings: Additional settings for the ConfigMap.
    """
    text = kubeconfig.read_text()  # noqa: ASYNC240 - short
    own = Path(daemon.socket).with_name("kubeconfig")
    async with Client(from_kubeconfig([kubeconfig])) as admin:
        own.write_text(await install_controller(admin, DEPLOY / "kubernetes", text))
        await apply(
            admin, *(DEPLOY / "services" / name for name in ("definitions.yaml", "controller-rights.yaml"))
        )
        data = {"group-namespaces": namespace, **(settings or {})}
        await admin.patch(CONFIG_MAPS, SETTINGS, {"data": data}, "kube-system")
        await admin.patch(CONFIG_MAPS, RELEASES, {"data": None}, "kube-system")
        with suppress(ExistsError):
            await admin.create(NAMESPACES, {"metadata": {"name": namespace}})
        for item in (await admin.listing(SERVICES)).items:  # earlier tests on this server have left them
            if item["spec"].get("type") == "LoadBalancer":
                await admin.delete(SERVICES, item["metadata"]["name"], item["metadata"]["namespace"])
        async with Client(from_kubeconfig([own])) as client:
            cluster = cluster_type(admin, client, daemon, namespace)
            if starts:
                cluster.start()
            try:
                yield cluster
            finally:
                await cluster.stop()
                await admin.delete(CONFIG_MAPS, SETTINGS, "kube-system")
                for kind in (SERVICES, GROUPS):
                    for item in await cluster.items(kind):
                        await admin.delete(kind, item["metadata"]["name"], namespace)
    assert not [report for report in cluster.reports if report.level is Level.ERROR]
