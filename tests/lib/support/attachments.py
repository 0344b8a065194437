"""NetworkAttachmentDefinitions (NADs) on a real API server, with real daemons and the manifests' RBAC."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from pathlib import Path
from typing import Any

from cni.framing import HEAD, Call, encode_request
from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.installation import apply, define, install_controller
from support.cluster_objects import attachment_definition
from support.machine_claims import DEPLOY
from support.manager import ManagerRun, managing
from weaveipam.controller.manager import Manager
from weaveipam.controller.pools import controller as pools
from weaveipam.controller.pools.deletion import POOLS
from weaveipam.controller.pools.reservations import RESERVATIONS
from weaveipam.controller.secondary_networks.controller import register
from weaveipam.controller.secondary_networks.nads import NADS
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import EVENTS, PODS, Client, ExistsError, Kind


def crd(kind: Kind) -> dict[str, Any]:
    """A CRD that accepts any content."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    versions = [{"name": kind.version, "served": True, "storage": True, "schema": schema}]
    names = {"plural": kind.plural, "kind": kind.name}
    spec = {"group": kind.group, "scope": "Namespaced", "names": names, "versions": versions}
    return {"metadata": {"name": f"{kind.plural}.{kind.group}"}, "spec": spec}


class Site:
    """A cluster in which the controllers of NADs and WeavePools run. NADs are named `[NAMESPACE/]NAME`."""

    run: ManagerRun

    def __init__(self, admin: Client, controller: Client, daemons: Sequence[Daemon]) -> None:
        self.admin = admin
        self.daemons = daemons
        self.configs: dict[str, str] = {}
        """The last CNI configuration of each NAD."""
        self._controller = controller
        self._running = AsyncExitStack()

    async def start(self) -> None:
        """Starts the controllers, and waits until both run."""

        def register_both(manager: Manager) -> None:
            register(manager)
            pools.register(manager)

        async def both_run() -> bool:
            return len(self.run.manager.controllers) == 2

        self.run = await self._running.enter_async_context(
            managing(self._controller, register_both, self.daemons[0].socket)
        )
        await self.run.hasten(both_run)

    async def stop(self) -> None:
        """Stops the controllers in the middle of their work."""
        await self._running.aclose()

    async def apply(self, kind: Kind, name: str, spec: Any, namespace: str | None = None) -> None:
        """Creates an object, or merges the spec into the existing one."""
        item = {"apiVersion": kind.api_version, "kind": kind.name, "metadata": {"name": name}, "spec": spec}
        try:
            await self.admin.create(kind, item, namespace)
        except ExistsError:
            await self.admin.patch(kind, name, {"spec": spec}, namespace)

    async def put(self, nad: str, addresses: str | None, /, **ipam: Any) -> None:
        """Creates or changes a NAD."""
        namespace, name = split(nad)
        ipam = {"type": "weaveipam", "range": addresses, **ipam}
        spec = attachment_definition(f"{namespace}/{name}", cniVersion="1.0.0", name=name, ipam=ipam)["spec"]
        self.configs[nad] = spec["config"]
        await self.apply(NADS, name, spec, namespace)

    async def delete(self, nad: str) -> None:
        """Deletes a NAD."""
        await self.admin.delete(NADS, *reversed(split(nad)))

    async def event(self, name: str, reason: str) -> str:
        """Waits for an event of an object in the default namespace, and returns its message."""

        async def find() -> Any:
            fields = f"involvedObject.name={name},reason={reason}"
            return (await self.admin.listing(EVENTS, "default", fields=fields)).items

        return str((await self.run.hasten(find))[0]["message"])

    async def rest(self) -> None:
        """Lets time pass until the controllers have stopped changing pools."""
        unchanged = 0
        while unchanged < 3:
            before = self.ranges()
            await self.run.advance(31)
            unchanged = unchanged + 1 if self.ranges() == before else 0

    def pools(self) -> dict[str, Any]:
        """The pools by name."""
        return {pool["name"]: pool for pool in self.daemons[0].ask("GET", "/v1/pools")}

    def ranges(self) -> dict[str, list[str]]:
        """The ranges of each pool, except for the pod network and the pools of sticky names."""
        found = self.pools().items()
        return {name: it["ranges"] for name, it in found if name != "pods" and ":" not in it["ranges"][0]}

    async def call(self, verb: str, nad: str, pod: str, node: int = 0, ip: str = "") -> Any:
        """Makes the CNI call that Multus would make, and returns its output."""
        config = json.loads(self.configs[nad]) | ({"runtimeConfig": {"ips": [ip]}} if ip else {})
        return await call_cni(self.daemons[node], verb, f"{split(nad)[0]}/{pod}", "net1", config)

    async def add(self, nad: str, pod: str, node: int = 0, ip: str = "") -> str:
        """Returns the address that a new pod gets, with its prefix length; empty if it gets none."""
        result = await self.call("ADD", nad, pod, node, ip)
        return str(result["ips"][0]["address"]) if "ips" in result else ""


async def call_cni(daemon: Daemon, verb: str, pod: str, interface: str, config: dict[str, Any]) -> Any:
    """Sends a CNI call for the pod `NAMESPACE/NAME` as the plugin does, and returns its output."""
    namespace, name = split(pod)
    sandbox = f"{namespace}.{name}"
    environ = {"CNI_COMMAND": verb, "CNI_CONTAINERID": sandbox, "CNI_IFNAME": interface, "CNI_PATH": "/bin"}
    environ["CNI_NETNS"] = f"/run/netns/{sandbox}"
    environ["CNI_ARGS"] = f"K8S_POD_NAMESPACE={namespace};K8S_POD_NAME={name}"
    reader, writer = await asyncio.open_unix_connection(daemon.cni_socket)
    try:
        writer.write(encode_request(Call(environ, json.dumps(config).encode())))
        size = HEAD.unpack(await reader.readexactly(HEAD.size))[2]
        return json.loads(await reader.readexactly(size) or "{}")
    finally:
        writer.close()


def split(name: str) -> tuple[str, str]:
    """The namespace and the name in `[NAMESPACE/]NAME`."""
    namespace, _, short = name.rpartition("/")
    return namespace or "default", short


@asynccontextmanager
async def running(kubeconfig: Path, daemons: Sequence[Daemon], folder: Path) -> AsyncIterator[Site]:
    """Starts the controllers, and deletes the objects of the test at the end."""
    text = kubeconfig.read_text().replace(": ca.crt", f": {kubeconfig.parent}/ca.crt")  # noqa: ASYNC240 - short
    async with Client(from_kubeconfig([kubeconfig])) as admin:
        await apply(admin, DEPLOY / "secondary-networks" / "controller-rbac.yaml")
        (folder / "account").write_text(await install_controller(admin, DEPLOY / "kubernetes", text))
        await define(admin, crd(NADS))
        async with Client(from_kubeconfig([folder / "account"])) as client:
            site = Site(admin, client, daemons)
            try:
                await site.start()
                yield site
            finally:
                await site.stop()
                for kind in (NADS, PODS, POOLS, RESERVATIONS, EVENTS):
                    for item in (await admin.listing(kind)).items:
                        await admin.delete(kind, item["metadata"]["name"], item["metadata"].get("namespace"))
