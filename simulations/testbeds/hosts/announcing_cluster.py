"""
A test bed for Service announcements: several nodes and a client host on one layer 2 segment.

Each node runs a real daemon and a real routes process, but no kubelet. In place of kube-proxy and the pods, a
small TCP server sends the node's name and then echoes its input. This module also writes the objects that
Kubernetes' controllers normally would.
"""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from functools import partial
from ipaddress import ip_address
from pathlib import Path
from typing import Any, TypeVar

from simulations.testbeds.hosts.callers import PAUSE_S, Callers
from simulations.testbeds.hosts.cluster import plan_cluster
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.pod_cluster import POOLS, PodCluster, serve
from simulations.testbeds.hosts.pod_daemon import PodPlan
from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.hosts.responding import read_responding
from simulations.testbeds.hosts.routed_cluster import RoutesProcess, log_tails
from simulations.testbeds.hosts.segments import UPLINK
from simulations.testbeds.installation import ACCOUNT as POD_ACCOUNT
from simulations.testbeds.installation import NAMESPACE, apply
from simulations.testbeds.waiting import wait_until
from weaveipam.daemon.kubernetes.pod_cache import DAEMON_LABEL
from weaveipam.daemon.kubernetes.services.rendezvous import Rendezvous
from weaveipam.kube.client import NODES, PODS, Client, ExistsError
from weaveipam.kube.discovery import SLICES
from weaveipam.kube.objects import Condition, with_conditions
from weaveipam.kube.service_status import RECORD, SERVICES, Announced, text_of

T = TypeVar("T")

PORT = 80
"""The port of every test Service."""
OTHER_PORT = 22
"""A port that belongs to no Service, but on which every node listens at all its addresses."""
WAIT_TIMEOUT_S = 90.0
"""The timeout for every wait, in seconds."""
_SERVICE_NAMESPACE = "default"
_CONNECT_TIMEOUT_S = 0.1
"""The timeout for one connection attempt by the client, in seconds."""


class AnnouncingCluster(PodCluster):
    """A cluster whose daemons announce Service addresses."""

    def __init__(
        self, directory: Path, kubeconfig: Path, count: int, preset: str, arguments: Sequence[str] = ()
    ) -> None:
        """
        Creates the nodes and their Kubernetes objects, without starting any daemon.

        Args:
            directory: The directory for all of the cluster's files.
            kubeconfig: The kubeconfig of a `simulations.testbeds.apiserver.ApiServer` that has no Services.
            count: The number of nodes.
            preset: The daemons' timing preset.
            arguments: Extra arguments for the routes processes, in addition to `--pool`.
        """
        super().__init__(directory, kubeconfig, count)
        with ExitStack() as stack:
            stack.push(self._stack)
            self._client = self._add_host("client", 100)
            for name, host in self._hosts.items():
                for port in (PORT, OTHER_PORT):
                    serve(stack, host, ("::", port), partial(_greet, name))
            self.routes: dict[str, RoutesProcess] = {}
            for plan in plan_cluster([*self.daemons], self.lab, directory, POOLS):
                daemon = self.daemons[plan.name]
                daemon.plan = PodPlan.of(replace(plan, preset=preset), self._account, self._port)
                self.routes[plan.name] = stack.enter_context(
                    RoutesProcess(daemon, ["--pool=pods", *arguments])
                )
            self._stack = stack.pop_all()

    def allow(self, manifest: Path) -> None:
        """Applies the manifest that grants the daemons the RBAC permissions to announce Services."""
        self.administer(lambda client: apply(client, manifest))

    def add_service(
        self, name: str, addresses: Sequence[Announced], nodes: Iterable[str], policy: str = "Cluster"
    ) -> None:
        """
        Creates a Service with the given addresses, and a ready endpoint on each of the given nodes.

        With the policy `Cluster`, the endpoints do not decide which node announces it. See `find_address`.
        """
        self.administer(lambda client: create_service(client, name, addresses, nodes, policy))

    def assign(self, name: str, addresses: Sequence[Announced]) -> None:
        """Replaces a Service's addresses or their modes, as the controller does."""
        self.administer(lambda client: _assign(client, name, addresses))

    def move_endpoints(self, name: str, nodes: Iterable[str]) -> None:
        """Replaces a Service's endpoints with one on each of the given nodes."""
        self.administer(
            lambda client: client.patch(SLICES[0], name, {"endpoints": _endpoints(nodes)}, _SERVICE_NAMESPACE)
        )

    @contextmanager
    def cordoned(self, *names: str) -> Iterator[None]:
        """Cordons nodes inside a `with` block, so that they hand over Services with no local endpoint."""

        async def write(client: Client, *, is_cordoned: bool) -> None:
            for name in names:
                await client.patch(NODES, name, {"spec": {"unschedulable": is_cordoned}})

        self.administer(partial(write, is_cordoned=True))
        try:
            yield
        finally:
            self.administer(partial(write, is_cordoned=False))

    def wait_for_profiles(self) -> None:
        """
        Waits until every daemon knows every node's interface addresses, which are part of its node profile.

        Only then can each node be elected to announce a Service. A Service that is created earlier stays on
        whichever node started first, for some minutes.
        """

        def knows_all(daemon: Daemon) -> bool:
            members = daemon.ask("GET", "/v1/members")
            return sum(bool(member["interface_addresses"]) for member in members) == len(self.daemons)

        self.wait(lambda: all(map(knows_all, self.daemons.values())), "each daemon has all profiles")

    def proxy(self, addresses: Iterable[str]) -> None:
        """Adds DNAT rules for the addresses on every node, as kube-proxy does."""
        for address in addresses:
            for number, host in enumerate(self._hosts.values(), 1):
                program, base = ("ip6tables", "fd30::") if ":" in address else ("iptables", "172.30.0.")
                rule = f"-t nat -A PREROUTING -d {address} -p tcp --dport {PORT} -j DNAT --to {base}{number}"
                subprocess.run(["ip", "netns", "exec", host, program, "-w", *rule.split()], check=True)

    def set_pod(self, name: str, *, is_ready: bool) -> None:
        """
        Sets the readiness of a node's daemon pod, creating the pod if necessary.

        A daemon that has no pod counts as ready.
        """
        metadata = {"name": f"weaveipam-{name}", "labels": dict([DAEMON_LABEL])}
        containers = [{"name": "weaveipam", "image": "weaveipam"}]
        spec = {
            "nodeName": name,
            "hostNetwork": True,
            "serviceAccountName": POD_ACCOUNT,
            "containers": containers,
        }
        status = {"conditions": [{"type": "Ready", "status": str(is_ready)}]}

        async def write(client: Client) -> None:
            with suppress(ExistsError):
                await client.create(PODS, {"metadata": metadata, "spec": spec}, NAMESPACE)
            await client.patch(PODS, f"weaveipam-{name}", {"status": status}, NAMESPACE, part="status")

        self.administer(write)

    def start(self, *names: str) -> None:
        """Connects the given nodes, starts their processes, and waits until the daemons are ready."""
        for name in names:
            self.lab.heal(name)
            self.daemons[name].start()
            sources = self.daemons[name].plan.sources
            self.routes[name].start(["env", f"--chdir={sources}"] if sources else [])
        for name in names:
            self.daemons[name].wait_ready(WAIT_TIMEOUT_S)

    def kill(self, name: str) -> None:
        """Simulates a power failure by disconnecting a node and killing its processes."""
        self.lab.cut(name)
        self.daemons[name].kill()
        self.routes[name].kill()

    @contextmanager
    def stopped(self, name: str) -> Iterator[None]:
        """Suspends a node's daemon and routes process inside a `with` block, to simulate CPU starvation."""
        with ExitStack() as stack:
            for pid in (self.daemons[name].pid, self.routes[name].pid):
                assert pid is not None
                os.kill(pid, signal.SIGSTOP)
                stack.callback(os.kill, pid, signal.SIGCONT)
            yield

    def drop_ip(self, name: str) -> None:
        """Makes a node drop all IPv4 packets from the segment. The node still responds to ARP."""
        self.iptables(name, f"-t raw -I PREROUTING -i {UPLINK} -j DROP")

    def iptables(self, name: str, words: str) -> None:
        """Runs iptables on a node."""
        command = ["ip", "netns", "exec", self._hosts[name], "iptables", "-w", *words.split()]
        subprocess.run(command, check=True)

    def callers(self, addresses: Sequence[str], pause_s: float = PAUSE_S) -> Callers:
        """Starts sending continuous traffic from the client host to the given Service addresses."""
        return Callers(self._client, [(address, PORT) for address in addresses], pause_s)

    def connect(self, address: str) -> socket.socket:
        """Opens a connection from the client host to a Service address. The caller must close it."""
        return within(self._client, lambda: socket.create_connection((address, PORT), WAIT_TIMEOUT_S))

    def reach(self, address: str, port: int = PORT) -> str | None:
        """
        Connects from the client host to an address, and returns the name of the node that responds.

        Returns None if no node responds promptly.
        """

        def connect() -> str | None:
            with (
                suppress(OSError),
                socket.create_connection((address, port), _CONNECT_TIMEOUT_S) as connection,
            ):
                connection.settimeout(1)
                return connection.recv(64).decode() or None
            return None

        return within(self._client, connect)

    def ip(self, name: str, *words: str) -> Any:
        """Runs `ip -json` on a node, or on the host named `client`, and returns the decoded output."""
        command = ["ip", "-json", "-netns", self._hosts.get(name, self._client), *words]
        return json.loads(subprocess.run(command, check=True, capture_output=True).stdout or "null")

    def holders(self, address: str) -> list[str]:
        """Returns the names of the nodes that have an address on an interface, or respond for it."""
        return [
            name
            for name, host in self._hosts.items()
            if ip_address(address) in within(host, read_responding)
            or any(self.ip(name, "address", "show", "to", address))
        ]

    def wait(self, condition: Callable[[], T | None], what: str) -> T:
        """
        Polls a function until it returns a truthy value, and returns that value.

        Raises:
            TimeoutError: time ran out. The message includes `what` and the logs of the routes processes.
        """
        logs = partial(log_tails, self.routes)
        return wait_until(condition, what, timeout_s=WAIT_TIMEOUT_S, pause_s=0.05, details=logs)


def home_of(address: str, nodes: Iterable[str]) -> str:
    """Returns the node that gets a new layer 2 address, if the given nodes are eligible and healthy."""
    return Rendezvous().first(address, frozenset(nodes))


def find_address(start: str, nodes: Sequence[str], *, ordered: int = 1) -> str:
    """
    Returns the first address from `start` whose home among the nodes is the first of them.

    With `ordered=2`, the address moves to the second node if the first one fails, and so on.
    """
    address = ip_address(start)
    while any(home_of(str(address), nodes[place:]) != nodes[place] for place in range(ordered)):
        address += 1
    return str(address)


async def create_service(
    client: Client, name: str, addresses: Sequence[Announced], nodes: Iterable[str], policy: str = "Cluster"
) -> None:
    """
    Creates a Service in `default` with a ready endpoint on each of the given nodes.

    Its status lists the addresses, as if the controller had assigned them.
    """
    spec = {
        "type": "LoadBalancer",
        "selector": {"app": name},
        "ports": [{"port": PORT}],
        "externalTrafficPolicy": policy,
    }
    await client.create(SERVICES, {"metadata": {"name": name}, "spec": spec}, _SERVICE_NAMESPACE)
    await _assign(client, name, addresses)
    await create_slice(client, name, nodes)


async def _assign(client: Client, name: str, addresses: Sequence[Announced]) -> None:
    record = Condition(RECORD, True, "Assigned", text_of(addresses))
    status = {
        "loadBalancer": {"ingress": [{"ip": entry.address} for entry in addresses]},
        "conditions": with_conditions({"metadata": {"generation": 0}}, record),
    }
    await client.patch(SERVICES, name, {"status": status}, _SERVICE_NAMESPACE, part="status")


async def create_slice(client: Client, name: str, nodes: Iterable[str]) -> None:
    """Creates the EndpointSlice for a Service in `default`, with a ready endpoint on each given node."""
    metadata = {"name": name, "labels": {"kubernetes.io/service-name": name}}
    new = {"metadata": metadata, "addressType": "IPv4", "endpoints": _endpoints(nodes)}
    await client.create(SLICES[0], new, _SERVICE_NAMESPACE)


def _endpoints(nodes: Iterable[str]) -> list[dict[str, Any]]:
    return [{"addresses": [f"10.32.0.{number}"], "nodeName": node} for number, node in enumerate(nodes, 1)]


def _greet(name: str, connection: socket.socket) -> None:
    connection.sendall(name.encode())
    while data := connection.recv(64):
        connection.sendall(data)
