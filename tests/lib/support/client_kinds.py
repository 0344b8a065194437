"""Every kind of client, behind one interface. Each asks for addresses in the way that its users do."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, Self

import grpc

from simulations.testbeds.cluster_api import definitions
from simulations.testbeds.docker import DriverProcess
from simulations.testbeds.hosts.pod_cluster import PodCluster
from simulations.testbeds.hosts.processes import Daemon, HttpError, http_request
from simulations.testbeds.installation import apply, define
from support.attachments import call_cni, crd
from support.grpc_calls import serving
from support.machine_claims import DEPLOY
from support.manager import ManagerRun, managing
from support.patience import PATIENCE_S
from weaveipam.controller.machine_claims import cluster_api
from weaveipam.controller.machine_claims import controller as machine_claims
from weaveipam.controller.manager import Manager
from weaveipam.controller.network_instances import controller as network_instances
from weaveipam.controller.network_instances import objects as nephio
from weaveipam.controller.pools import controller as pools
from weaveipam.controller.secondary_networks import controller as secondary_networks
from weaveipam.controller.secondary_networks.nads import NADS
from weaveipam.controller.services import controller as services
from weaveipam.controller.services.settings import GROUPS
from weaveipam.integrations.docker.driver import NAME_OPTION
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import NAMESPACES, PODS, Client, ExistsError, Kind, Object
from weaveipam.kube.service_status import SERVICES

AUTOMATIC, NAMED, STATIC = "automatic", "named", "static"
TENANT = "blog"
"""The namespace of all clients."""
MACHINE_POOLS = Kind("inclusterippools", cluster_api.GROUP, "v1alpha2", "InClusterIPPool")


@dataclass
class Rig:
    """A daemon, the controller, and an administrator of the API server."""

    admin: Client
    daemon: Daemon
    controller: ManagerRun

    async def apply(
        self, kind: Kind, name: str, spec: Object, namespace: str | None = TENANT, **about: Any
    ) -> None:
        """Creates an object, or merges the spec into the existing one."""
        item = {"apiVersion": kind.api_version, "kind": kind.name, "metadata": {"name": name, **about}}
        try:
            await self.admin.create(kind, {**item, "spec": spec}, namespace)
        except ExistsError:
            await self.admin.patch(kind, name, {"spec": spec}, namespace)

    async def objects(self, kind: Kind, namespace: str | None = TENANT) -> dict[str, Object]:
        """The objects of a kind, by name."""
        return {item["metadata"]["name"]: item for item in (await self.admin.listing(kind, namespace)).items}


class Lot(NamedTuple):
    """Two addresses in a subnet of their own. All objects that describe them have the lot's name."""

    name: str
    octets: str
    """The first three octets of the addresses."""
    guards_first: bool = False
    """Whether the guarded address is the lower one."""

    @property
    def subnet(self) -> str:
        """The CIDR around both addresses."""
        return f"{self.octets}.0/24"

    @property
    def first(self) -> str:
        """The lower address."""
        return f"{self.octets}.9"

    @property
    def last(self) -> str:
        """The higher address."""
        return f"{self.octets}.10"

    @property
    def guarded(self) -> str:
        """The address that a rule may guard, and that static requests ask for."""
        return self.first if self.guards_first else self.last

    @property
    def unguarded(self) -> str:
        """The other address."""
        return self.last if self.guards_first else self.first

    @property
    def labels(self) -> dict[str, str]:
        """The labels of the lot's clients."""
        return {"lot": self.name}


class Request(NamedTuple):
    """One client's request for an address of a lot."""

    name: str
    lot: Lot
    style: str
    is_for_pod: bool = False
    """Whether a request to an API specifies a pod."""

    def pick(self, *, named: Object, static: Object) -> Object:
        """Returns the fields that express the request's style."""
        return {AUTOMATIC: {}, NAMED: named, STATIC: static}[self.style]


class ClientKind:
    """The base class. By default, a client repeats its call until it is served, as a kubelet does."""

    styles: tuple[str, ...] = (AUTOMATIC, NAMED, STATIC)
    has_range = False
    """Whether the client's own objects specify a range, for which no WeavePool is needed."""
    can_widen = True
    selector_setting = "podSelector"
    """The setting of a WeavePool that selects by the clients' own labels."""
    manifests: tuple[str, ...] = ()
    """The files in `deploy` that the kind needs."""
    crds: tuple[Object, ...] = ()
    """The CRDs of other products that the kind needs."""
    controllers: tuple[Callable[[Manager], None], ...] = ()
    """The functions that register the kind's controllers."""

    def __init__(self, rig: Rig) -> None:
        self.rig = rig
        self._served: dict[str, str] = {}
        self._requests: list[Request] = []

    @classmethod
    @asynccontextmanager
    async def running(cls, cluster: PodCluster) -> AsyncIterator[Self]:
        """Installs and starts what the clients need. The cluster must have its controller's objects."""
        async with running_clients(cluster, [cls]) as (clients,):
            assert isinstance(clients, cls)
            yield clients

    async def start_server(self, stack: AsyncExitStack) -> None:
        """Starts the program through which the clients reach the daemon, if there is one."""

    def pool_settings(self, lot: Lot) -> Object:
        """The settings of a WeavePool that keep automatic requests for other lots away."""
        chooses_among_pools = NAMED in self.styles and AUTOMATIC in self.styles
        return {"network": lot.name} if chooses_among_pools else {}

    async def offer(self, lot: Lot, last: str) -> None:
        """Writes the client's own range, from the lot's first address to `last`."""

    async def offer_with_gateway(self, lot: Lot) -> None:
        """Writes the client's whole range, for a lot whose pool has the guarded address as its gateway."""
        await self.offer(lot, lot.last)

    async def start(self, requests: Sequence[Request]) -> None:
        """Starts a client for each request."""
        await asyncio.gather(*map(self.create, requests))
        self._requests += requests

    async def create(self, request: Request) -> None:
        """Creates the client's object, if it has one."""

    async def addresses(self) -> set[str]:
        """Lets each waiting client try again, and returns the addresses that the clients have."""
        waiting = [request for request in self._requests if request.name not in self._served]
        for request, address in zip(waiting, await asyncio.gather(*map(self.call, waiting)), strict=True):
            if address:
                self._served[request.name] = address.partition("/")[0]
        return {*self._served.values()}

    async def call(self, request: Request) -> str:
        """Makes one attempt, and returns the address. It is empty if the request is rejected."""
        raise NotImplementedError


@asynccontextmanager
async def running_clients(
    cluster: PodCluster, kinds: Sequence[type[ClientKind]], *others: Callable[[Manager], None]
) -> AsyncIterator[list[ClientKind]]:
    """Runs several kinds of client, which share the first daemon and one controller, plus `others`."""
    daemon = next(iter(cluster.daemons.values()))
    controllers = [pools.register, *dict.fromkeys(each for kind in kinds for each in kind.controllers)]
    controllers += others
    async with AsyncExitStack() as stack:
        # The administrator creates many objects at once, so each request takes as long as all of them.
        admin = await stack.enter_async_context(Client(from_kubeconfig([cluster.kubeconfig]), PATIENCE_S))
        own = await stack.enter_async_context(
            Client(from_kubeconfig([cluster.directory / "controller.conf"]))
        )
        await admin.create(NAMESPACES, {"metadata": {"name": TENANT}})
        await define(admin, *(each for kind in kinds for each in kind.crds))
        await apply(admin, *dict.fromkeys(DEPLOY / each for kind in kinds for each in kind.manifests))
        run = await stack.enter_async_context(
            managing(own, lambda manager: [register(manager) for register in controllers], daemon.socket)
        )

        async def all_run() -> bool:
            return len(run.manager.controllers) == len(controllers)

        await run.hasten(all_run)
        clients = [kind(Rig(admin, daemon, run)) for kind in kinds]
        for each in clients:
            await each.start_server(stack)
        yield clients


class Pods(ClientKind):
    """Pods of the pod network, which use annotations."""

    async def create(self, request: Request) -> None:
        await self.create_pod(request, request.lot.labels)

    async def create_pod(self, request: Request, labels: Object) -> None:
        """Creates the pod of a request, with these labels."""
        spec = {"nodeName": self.rig.daemon.name, "containers": [{"name": "main", "image": "none"}]}
        about = {"name": request.name, "labels": labels, "annotations": self._annotations(request)}
        await self.rig.admin.create(PODS, {"metadata": about, "spec": spec}, TENANT)

    def _annotations(self, request: Request) -> Object:
        return _annotations(request)

    async def call(self, request: Request) -> str:
        return await self._add(request, "eth0", _cni_config(request.lot, network=request.lot.name))

    async def _add(self, request: Request, interface: str, config: Object) -> str:
        result = await call_cni(self.rig.daemon, "ADD", f"{TENANT}/{request.name}", interface, config)
        return str(result["ips"][0]["address"]) if "ips" in result else ""


class Attachments(Pods):
    """The secondary interfaces of pods, whose NAD has a range."""

    manifests = ("secondary-networks/controller-rbac.yaml",)
    crds = (crd(NADS),)
    controllers = (secondary_networks.register,)
    styles = (AUTOMATIC, STATIC)
    has_range = True

    def __init__(self, rig: Rig) -> None:
        super().__init__(rig)
        self._configs: dict[Lot, Object] = {}

    async def offer(self, lot: Lot, last: str) -> None:
        self._configs[lot] = _cni_config(lot, range=lot.subnet, range_start=lot.first, range_end=last)
        await self.rig.apply(NADS, lot.name, {"config": json.dumps(self._configs[lot])})

    def _annotations(self, request: Request) -> Object:
        return {"k8s.v1.cni.cncf.io/networks": json.dumps([{"name": request.lot.name, **_ips(request)}])}

    async def call(self, request: Request) -> str:
        if request.lot not in self._configs:
            return ""  # Multus does not call the plugin without a NAD
        return await self._add(
            request, "net1", {**self._configs[request.lot], "runtimeConfig": _ips(request)}
        )

    async def call_with_gateway(self, request: Request, gateway: str) -> str:
        """Works like `call`, but the network's configuration also specifies a gateway."""
        config = self._configs[request.lot]
        return await self._add(request, "net1", {**config, "ipam": {**config["ipam"], "gateway": gateway}})


class Services(ClientKind):
    """LoadBalancer Services that use pools."""

    manifests = ("services/definitions.yaml", "services/controller-rights.yaml")
    controllers = (services.register,)
    selector_setting = "serviceSelector"

    def pool_settings(self, lot: Lot) -> Object:
        return {"services": "none", "serviceSelector": f"lot={lot.name}"}

    async def create(self, request: Request) -> None:
        spec = {"type": "LoadBalancer", "allocateLoadBalancerNodePorts": False, "ports": [{"port": 80}]}
        # Without a selector, a node would take the address before the Service has an endpoint, and keep it.
        spec["selector"] = {"app": request.name}
        about = {"labels": request.lot.labels, "annotations": self._annotations(request)}
        await self.rig.apply(SERVICES, request.name, spec, TENANT, **about)

    def _annotations(self, request: Request) -> Object:
        return _annotations(request)

    async def addresses(self) -> set[str]:
        return {
            ingress["ip"]
            for item in (await self.rig.objects(SERVICES)).values()
            for ingress in item["status"]["loadBalancer"].get("ingress", ())
        }


class GroupServices(Services):
    """LoadBalancer Services that use a ServiceGroup."""

    styles = (AUTOMATIC, STATIC)
    has_range = True

    async def offer(self, lot: Lot, last: str) -> None:
        spec = {"local": {"v4pools": [{"pool": f"{lot.first}-{last}", "subnet": lot.subnet}]}}
        await self.rig.apply(GROUPS, lot.name, spec, "kube-system")

    def _annotations(self, request: Request) -> Object:
        return {"purelb.io/service-group": request.lot.name, **_annotations(request)}


class MachineClaims(ClientKind):
    """The IPAddressClaims of Cluster API."""

    manifests = ("claims/cluster-api.yaml",)
    crds = (*definitions("v1beta2"),)
    controllers = (partial(machine_claims.register, separation="shared"),)
    styles = (AUTOMATIC, STATIC)
    has_range = True

    async def offer(self, lot: Lot, last: str) -> None:
        await self.rig.apply(MACHINE_POOLS, lot.name, {"addresses": [f"{lot.first}-{last}"], "prefix": 24})

    async def create(self, request: Request) -> None:
        pool = {"apiGroup": MACHINE_POOLS.group, "kind": MACHINE_POOLS.name, "name": request.lot.name}
        annotations = request.pick(named={}, static={"ipAddress": request.lot.guarded})
        about = {"labels": request.lot.labels, "annotations": annotations}
        await self.rig.apply(cluster_api.CLAIMS, request.name, {"poolRef": pool}, TENANT, **about)

    async def addresses(self) -> set[str]:
        objects = await self.rig.objects(cluster_api.ADDRESSES)
        return {item["spec"]["address"] for item in objects.values()}


class InstanceClaims(ClientKind):
    """The IPClaims of a network instance, in a /30."""

    manifests = ("nephio/network-instances.yaml",)
    controllers = (network_instances.register,)
    styles = (AUTOMATIC, STATIC)
    can_widen = False

    async def offer(self, lot: Lot, last: str) -> None:
        assert last == lot.last, "a prefix cannot be widened"
        await self._write_prefix(lot, prefix=f"{lot.octets}.8/30")

    async def offer_with_gateway(self, lot: Lot) -> None:
        await self._write_prefix(lot, prefix=f"{lot.guarded}/30", labels={"nephio.org/gateway": "true"})

    async def _write_prefix(self, lot: Lot, **spec: object) -> None:
        await self.rig.apply(nephio.INSTANCES, lot.name, {"prefixes": [{"prefix": lot.subnet}]}, "default")
        await self.rig.apply(nephio.PREFIXES, lot.name, {"networkInstance": {"name": lot.name}, **spec})

    async def create(self, request: Request) -> None:
        spec: Object = {"networkInstance": {"name": request.lot.name}}
        if request.style == STATIC:
            spec["prefix"] = f"{request.lot.guarded}/30"
        else:
            spec["selector"] = {"matchLabels": {"nephio.org/nsn-name": request.lot.name}}
        await self.rig.apply(nephio.CLAIMS, request.name, spec)

    async def addresses(self) -> set[str]:
        objects = await self.rig.objects(nephio.CLAIMS)
        prefixes = [item.get("status", {}).get("prefix") for item in objects.values()]
        return {prefix.partition("/")[0] for prefix in prefixes if prefix}


class GrpcCalls(ClientKind):
    """Clients of `weaveipam.v1.IPAM`."""

    async def start_server(self, stack: AsyncExitStack) -> None:
        self._caller = await stack.enter_async_context(serving(self.rig.daemon))

    async def call(self, request: Request) -> str:
        with suppress(grpc.aio.AioRpcError):
            return str((await self._caller("Allocate", **_api_fields(request))).addresses[0].address)
        return ""


class HttpCalls(ClientKind):
    """Clients of the HTTP API."""

    async def call(self, request: Request) -> str:
        with suppress(HttpError):
            allocation = await _post(self.rig.daemon.socket, "/v1/allocations", _api_fields(request))
            return str(allocation["addresses"][0]["address"])
        return ""


class Containers(ClientKind):
    """Docker containers, for which the test sends dockerd's calls."""

    styles = (NAMED, STATIC)

    async def start_server(self, stack: AsyncExitStack) -> None:
        self._driver = stack.enter_context(DriverProcess(self.rig.daemon, self.rig.daemon.plan.directory))
        self._driver.start()
        self._networks: dict[Lot, str] = {}

    async def call(self, request: Request) -> str:
        socket, lot = self._driver.socket, request.lot
        if lot not in self._networks:
            network = {"AddressSpace": "weaveipam", "Pool": lot.subnet, "Options": {"pool": lot.name}}
            pool = await _post(socket, "/IpamDriver.RequestPool", network)
            if "PoolID" not in pool:
                return ""
            self._networks[lot] = pool["PoolID"]
        fields = {"PoolID": self._networks[lot], "Options": {NAME_OPTION: request.name}}
        fields |= request.pick(named={}, static={"Address": lot.guarded})
        return str((await _post(socket, "/IpamDriver.RequestAddress", fields)).get("Address", ""))


CLIENTS: dict[str, type[ClientKind]] = {
    "Pod": Pods,
    "NAD": Attachments,
    "Service": Services,
    "Service group": GroupServices,
    "Machine claim": MachineClaims,
    "Network instance": InstanceClaims,
    "gRPC": GrpcCalls,
    "Docker": Containers,
    "HTTP": HttpCalls,
}
"""The kinds of client, by their name in the table of docs/shared-cluster.md."""


def _annotations(request: Request) -> Object:
    lot = request.lot
    return request.pick(
        named={"weaveipam.io/pools": lot.name}, static={"weaveipam.io/addresses": lot.guarded}
    )


def _cni_config(lot: Lot, **ipam: str) -> Object:
    return {"cniVersion": "1.0.0", "name": lot.name, "type": "macvlan", "ipam": {"type": "weaveipam", **ipam}}


def _ips(request: Request) -> Object:
    return request.pick(named={}, static={"ips": [f"{request.lot.guarded}/24"]})


def _api_fields(request: Request) -> Object:
    fields: Object = {"key": request.name, "network": request.lot.name}
    if request.is_for_pod:
        fields["subject"] = {"namespace": TENANT, "name": request.name, "labels": request.lot.labels}
    return fields | request.pick(named={"pool": request.lot.name}, static={"address": request.lot.guarded})


async def _post(socket: Path, target: str, body: Object) -> Any:
    return await asyncio.to_thread(http_request, socket, "POST", target, body, PATIENCE_S)
