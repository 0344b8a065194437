"""
A large Kubernetes cluster in which two nodes are real, and all others are `MockMembers`.

Both real nodes run the daemon and `weaveipam routes` with the default pod network, and the *leader* also runs
the controller. All nodes are on one layer 2 segment. The API server is real, and has a Node and a daemon pod
for every node. The processes are used only through their command lines, sockets and Kubernetes objects.

The processes are started from the working directory, so run the benchmark with `python -P` in the checkout of
another release to measure that release.
"""

from __future__ import annotations

import asyncio
import json
import socket
import subprocess
import tomllib
from collections import Counter
from collections.abc import AsyncIterator, Callable, Collection
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, closing, suppress
from dataclasses import replace
from functools import partial
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path
from typing import Any

import yaml

from simulations.scale import cluster_objects
from simulations.scale.cluster_objects import for_each
from simulations.scale.fleet import KEYRING, PRESET
from simulations.scale.mock_members import MockMembers
from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.namespaces import Lab, hardware_address
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.pod_daemon import PodDaemon, PodPlan, write_account
from simulations.testbeds.hosts.processes import WEAVEIPAM, DaemonError, HttpError
from simulations.testbeds.hosts.routed_cluster import RoutesProcess
from simulations.testbeds.installation import (
    MANIFESTS,
    NAMESPACE,
    apply,
    install,
    install_controller,
    schedule,
)
from simulations.testbeds.waiting import WaitTimeoutError, async_wait_until
from weaveipam.config.pools import parse_pools
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import CONFIG_MAPS, Client
from weaveipam.kube.discovery import OBJECT
from weaveipam.kube.keys import KeySecret, SecretContent
from weaveipam.kube.service_status import SERVICES
from weaveipam.kube.watch import follow

SEGMENT = IPv4Network("198.18.0.0/16")
MOCK_HOSTS = IPv4Network("198.18.32.0/19")
"""The addresses of the mock members, all of which one network namespace responds for."""
SERVICE_POOL, SERVICE_RANGE = "lan", "198.18.128.0/20"
MOCK_HOST, LEADER, WORKER = "mocks", "real-leader", "real-worker"
"""The host of the mock members and the API server, and the names of the two real nodes."""
ADDRESSES = {MOCK_HOST: SEGMENT[1], LEADER: SEGMENT[2], WORKER: SEGMENT[3]}
AUDIT_POLICY = {
    "apiVersion": "audit.k8s.io/v1",
    "kind": "Policy",
    "omitStages": ["RequestReceived"],
    "rules": [
        {"level": "None", "resources": [{"group": "coordination.k8s.io"}, {"group": "authorization.k8s.io"}]},
        {
            "level": "Metadata",
            "userGroups": ["system:serviceaccounts"],
            "verbs": ["create", "update", "patch", "delete"],
        },
    ],
}
"""Logs the writes of weaveipam, except for the Lease and for access reviews, which are not stored."""
PATIENCE_S = 900.0
"""The timeout for every wait, in seconds."""


def add_hosts(lab: Lab) -> str:
    """Adds the cluster's hosts to a lab, and returns the namespace in which to call `LargeCluster.open`."""
    for name, address in ADDRESSES.items():
        namespace = lab.add_host(name, f"{address}/{SEGMENT.prefixlen}")
        route = f"local {MOCK_HOSTS} dev lo" if name == MOCK_HOST else f"default via {ADDRESSES[MOCK_HOST]}"
        _ip(namespace, f"route add {route}")
    return str(lab.place(MOCK_HOST).namespace)


class LargeCluster:
    """A cluster in which Service N has its endpoint on, and is announced by, `nodes[N % len(nodes)]`."""

    def __init__(self, directory: Path, lab: Lab, client: Client, stack: AsyncExitStack, count: int) -> None:
        self._directory = directory
        self._lab = lab
        self._stack = stack
        self.client = client
        """An API client with administrator credentials."""
        self.hosts = {f"node-{number:04}": str(MOCK_HOSTS[1 + number]) for number in range(count - 2)}
        """The address of each mock member, by name."""
        self.nodes = [WORKER, *self.hosts]
        config = yaml.safe_load((MANIFESTS / "config.yaml").read_text())["data"]["config.toml"]
        self._config = directory / "config.toml"
        config += f'\n[[pool]]\nname = "{SERVICE_POOL}"\nranges = ["{SERVICE_RANGE}"]\nservices = "local"\n'
        self._config.write_text(config)
        services, pods = parse_pools("pool", tomllib.loads(config)["pool"], [])
        self.mocks = MockMembers(self.hosts, pods, services)
        self._held: dict[str, list[str]] = {}
        """The Service addresses that each node announces, by name."""
        self._port = int(client.access.server.rpartition(":")[2])
        self.daemon_access = replace(
            client.access, certificate=None, key=None, token=directory / "account/token", namespace=NAMESPACE
        )
        """The credentials of the daemons' service account."""
        self._audited = 0
        """The number of entries in the audit log that `take_writes` has counted."""
        self.daemons = {name: PodDaemon(self._plan(name)) for name in (LEADER, WORKER)}
        self.routes = {
            name: RoutesProcess(daemon, [f"--config={self._config}"]) for name, daemon in self.daemons.items()
        }

    @classmethod
    @asynccontextmanager
    async def open(cls, directory: Path, lab: Lab, count: int) -> AsyncIterator[LargeCluster]:
        """Starts the API server and the mock members of a cluster with `count` nodes, but no real node."""
        async with AsyncExitStack() as stack:
            (directory / "audit.json").write_text(json.dumps(AUDIT_POLICY))
            flags = ("--audit-policy-file=audit.json", "--audit-log-path=audit.log")
            server = stack.enter_context(ApiServer(directory, flags=flags))
            client = await stack.enter_async_context(Client(from_kubeconfig([server.kubeconfig])))
            cluster = cls(directory, lab, client, stack, count)
            await cluster._install(server.kubeconfig)
            await stack.enter_async_context(cluster.mocks.running())
            yield cluster

    def _plan(self, name: str) -> PodPlan:
        return PodPlan(
            name=name,
            directory=self._directory / name,
            place=self._lab.place(name),
            preset=PRESET,
            config=self._config,
            has_default_key=True,
            account=self._directory / "account",
            port=self._port,
        )

    async def _install(self, kubeconfig: Path) -> None:
        """Creates the objects of an installation whose cluster has already formed."""
        client = self.client
        # A daemon uses the listed peers only to join, so a few of them suffice.
        token = await install(client, dict([*self.hosts.items()][:100]))
        write_account(self._directory / "account", token, kubeconfig)
        await schedule(client, len(self.hosts) + len(self.daemons))
        text = await install_controller(client, MANIFESTS, await asyncio.to_thread(kubeconfig.read_text))
        (self._directory / "controller.conf").write_text(text)
        await apply(client, MANIFESTS / "config.yaml", *(MANIFESTS.parent / "services").glob("*-rights.yaml"))
        await client.patch(
            CONFIG_MAPS, "weaveipam", {"data": {"config.toml": self._config.read_text()}}, NAMESPACE
        )
        await client.patch(CONFIG_MAPS, OBJECT, {"data": {"cluster": self.mocks.cluster_id.hex()}}, NAMESPACE)
        async with Client(self.daemon_access) as as_daemon:
            secret = KeySecret(as_daemon)
            await secret.read()
            await secret.write(SecretContent(KEYRING))
        hosts = [*self.hosts.items(), *((name, str(ADDRESSES[name])) for name in self.daemons)]
        await for_each(range(len(hosts)), lambda number: cluster_objects.create_node(client, *hosts[number]))
        for name in self.daemons:
            await cluster_objects.mark_ready(client, name)

    # Processes

    async def start_node(self, name: str) -> None:
        """Starts a real node's daemon and routes process, and waits until the daemon can allocate."""
        daemon, namespace = self.daemons[name], self._lab.place(name).namespace
        listener = within(namespace, partial(socket.create_server, ("127.0.0.1", self._port)))
        self._stack.callback((await asyncio.start_server(self._forward, sock=listener)).close)
        for process in (daemon, self.routes[name]):
            process.start()
            self._stack.callback(process.kill)
        await self.wait(name, lambda: daemon.ask("GET", "/readyz") is not None, "the daemon is ready")
        if name == LEADER:
            self.mocks.grant_service_pool(LEADER)

    def start_controller(self) -> subprocess.Popen[bytes]:
        """Starts the controller for the leader's daemon, but in the API server's network namespace."""
        leader = self.daemons[LEADER]
        command = [
            *("env", f"KUBECONFIG={self._directory / 'controller.conf'}", *WEAVEIPAM, "controller"),
            *(f"--socket={leader.socket}", f"--namespace={NAMESPACE}", "--log-format=json"),
        ]
        with (self._directory / "controller.log").open("wb") as log:
            process = subprocess.Popen(command, stdout=log, stderr=log, start_new_session=True)
        self._stack.callback(process.wait)
        self._stack.callback(process.kill)
        return process

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Proxies a connection from a node's loopback interface to the API server."""
        upstream_reader, upstream_writer = await asyncio.open_connection("127.0.0.1", self._port)
        with suppress(asyncio.CancelledError):  # Python 3.11 logs an error if a handler is cancelled
            await asyncio.gather(_copy(reader, upstream_writer), _copy(upstream_reader, writer))

    # Changes

    async def create_services(self, numbers: Collection[int]) -> None:
        """Creates Services with endpoints. They get their addresses once the controller runs."""
        create = partial(cluster_objects.create_balancer, self.client)
        await for_each(numbers, lambda number: create(f"web-{number}", self.node_of(number)))

    def node_of(self, number: int) -> str:
        """Returns the node that has the endpoint of a Service."""
        return self.nodes[number % len(self.nodes)]

    async def await_addresses(self, numbers: Collection[int]) -> None:
        """Waits until Services have addresses, and records them for the next `publish` of their nodes."""
        pending = {f"web-{number}": self.node_of(number) for number in numbers}
        fields = f"metadata.name={min(pending)}" if len(pending) == 1 else ""
        watch = follow(self.client, SERVICES, cluster_objects.SERVICE_NAMESPACE, fields=fields)
        async with asyncio.timeout(PATIENCE_S), aclosing(watch):
            while pending:
                for item in (await anext(watch)).items:
                    ingress = item["status"]["loadBalancer"].get("ingress")
                    if ingress and (node := pending.pop(item["metadata"]["name"], None)):
                        self._held.setdefault(node, []).append(ingress[0]["ip"])

    def publish(self, name: str, *, is_pushed: bool = True) -> None:
        """Publishes the leader's profile for a mock member, but with its own host and Service addresses."""
        profile = json.loads(self.mocks.profile_of(LEADER))
        (link,) = (link for link in profile["links"] if link[1])
        # The members share the hardware address of their host, whose kernel responds to the probes.
        link[1:3] = [f"{self.hosts[name]}/{SEGMENT.prefixlen}"], hardware_address(ADDRESSES[MOCK_HOST])
        profile["terms"] = dict.fromkeys(self._held.get(name, ()), 2)
        if profile["terms"]:
            profile["is_holding"] = True
        self.mocks.publish(name, json.dumps(profile, separators=(",", ":")).encode(), is_pushed=is_pushed)

    async def join(self, donor: str) -> None:
        """Adds a mock node, which publishes its profile and gets addresses from `donor`."""
        name = f"node-{len(self.hosts):04}"
        self.hosts[name] = host = str(MOCK_HOSTS[1 + len(self.hosts)])
        await cluster_objects.create_node(self.client, name, host)
        await self.mocks.join(name, host)
        self.publish(name)
        self.mocks.transfer(donor, name)

    async def fail(self, name: str) -> None:
        """Cuts the power of a mock node, so that it responds neither to gossip nor to ARP."""
        _ip(self._lab.place(MOCK_HOST).namespace, f"route add blackhole {self.hosts[name]} table local")
        await self.mocks.fail(name)

    # Observations

    async def wait(self, name: str, condition: Callable[[], object], what: str, poll_s: float = 0.2) -> None:
        """
        Polls a condition about a real node in a thread, until it is true. Failed requests count as false.

        Raises:
            DaemonError: the node's daemon has exited, or time ran out.
        """
        daemon = self.daemons[name]

        async def probe() -> object:
            daemon.assert_running()
            return await asyncio.to_thread(condition)

        try:
            await async_wait_until(
                probe, what, ignoring=(OSError, HttpError), timeout_s=PATIENCE_S, pause_s=poll_s
            )
        except WaitTimeoutError as error:
            raise DaemonError(f"timed out waiting on {name} until {what}:\n{daemon.log_tail()}") from error

    def routes_all(self) -> bool:
        """
        Returns whether the worker's kernel routes a sample of pod addresses to their owners.

        The routes must have a source address, because a new node replaces them all when its tunnel gets one.
        """
        for address, owner in self.mocks.samples.items():
            (route,) = self._show(WORKER, f"route get {IPv4Address(address)} fibmatch")
            if route.get("gateway") != self.hosts[owner] or "prefsrc" not in route:
                return False
        return True

    def announces_all(self) -> bool:
        """
        Returns whether the Services with an endpoint on the worker are announced.

        The hash can give one to the leader before the worker joins, and the leader then keeps it.
        """
        found = [
            link for name in self.daemons for link in self._show(name, f"address show to {SERVICE_RANGE}")
        ]
        held = {entry["local"] for link in found for entry in link["addr_info"] if entry}
        return held >= {*self._held[WORKER]}

    def take_writes(self) -> Counter[str]:
        """Returns how often weaveipam has tried to write each object since the last call."""
        lines = (self._directory / "audit.log").read_text().split("\n")[self._audited : -1]
        self._audited += len(lines)
        references = (json.loads(line)["objectRef"] for line in lines)
        return Counter(f"{it['resource']} {it.get('namespace', '')}/{it.get('name')}" for it in references)

    def _show(self, name: str, command: str) -> Any:
        return json.loads(_ip(self._lab.place(name).namespace, f"-json {command}"))


def _ip(namespace: str | None, command: str) -> bytes:
    words = ["ip", "-netns", str(namespace), *command.split()]
    return subprocess.run(words, check=True, capture_output=True).stdout


async def _copy(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    with suppress(OSError), closing(writer):
        while data := await reader.read(1 << 16):
            writer.write(data)
            await writer.drain()
