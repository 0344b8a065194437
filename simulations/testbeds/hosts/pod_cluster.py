"""
Nodes whose daemons run as the pods of a DaemonSet do, with a real API server but no kubelets.

Each node is a network namespace, because an EndpointSlice cannot list loopback addresses. A proxy on each
node leads to the API server, which runs outside.
"""

from __future__ import annotations

import asyncio
import select
import socket
import threading
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path
from typing import TypeVar

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.closable import Closable
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.pod_daemon import PodDaemon, PodPlan, write_account
from simulations.testbeds.hosts.processes import DaemonPlan, clean_environ
from simulations.testbeds.hosts.segments import Segments
from simulations.testbeds.installation import MANIFESTS, NAMESPACE, install, install_controller
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import NODES, Client

T = TypeVar("T")

POOLS = ("pods=10.32.0.0/16",)


class PodCluster(Closable):
    """
    Daemons with the RBAC permissions of the manifests. `node-N` has 172.30.0.N and fd30:0::N.

    `close` removes everything except the objects on the API server.
    """

    def __init__(self, directory: Path, kubeconfig: Path, count: int, pools: tuple[str, ...] = POOLS) -> None:
        """Creates `count` nodes and their objects on an `ApiServer`, without starting any daemon."""
        self.directory = directory
        self.kubeconfig = kubeconfig
        self.controller_log = directory / "controller.log"
        self.addresses = {f"node-{number}": f"172.30.0.{number}" for number in range(1, count + 1)}
        self.has_api_server = True
        """Whether the nodes can reach the API server. Set it to False to simulate an outage."""
        self._access = from_kubeconfig([kubeconfig])
        self._port = int(self._access.server.rpartition(":")[2])
        self._account = directory / "account"
        write_account(self._account, self.administer(self._install), kubeconfig)
        with ExitStack() as stack:
            self._stack = stack
            self.lab = stack.enter_context(Segments())
            self._hosts = {
                name: self._add_host(name, number) for number, name in enumerate(self.addresses, 1)
            }
            self.daemons: dict[str, PodDaemon] = {}
            for name in self.addresses:
                plan = DaemonPlan(
                    name=name, directory=directory / name, place=self.lab.place(name), pools=pools
                )
                daemon = PodDaemon(PodPlan.of(plan, self._account, self._port))
                self.daemons[name] = stack.enter_context(daemon)
            self._stack = stack.pop_all()

    def administer(self, action: Callable[[Client], Awaitable[T]]) -> T:
        """Calls an async function with an administrator's API client, and returns its result."""

        async def run() -> T:
            async with Client(self._access) as client:
                return await action(client)

        return asyncio.run(run())

    def install_controller(self) -> None:
        """Creates the controller's objects and credentials."""
        text = self.administer(
            lambda client: install_controller(client, MANIFESTS, self.kubeconfig.read_text())
        )
        (self.directory / "controller.conf").write_text(text)

    def start_controller(self, node: str, *flags: str) -> forks.Forked:
        """Starts the installed controller with a node's daemon. `close` kills it, unless it has exited."""
        arguments = [
            "controller",
            f"--socket={self.daemons[node].socket}",
            f"--namespace={NAMESPACE}",
            *flags,
        ]
        environ = clean_environ() | {"KUBECONFIG": str(self.directory / "controller.conf")}
        process = forks.start(arguments, self.controller_log, environ)
        self._stack.callback(process.wait)
        self._stack.callback(process.kill)
        return process

    def close(self) -> None:
        """Stops all processes and removes the network. Safe to call more than once."""
        self._stack.close()

    async def _install(self, client: Client) -> str:
        """Creates the Nodes and weaveipam's objects, and returns the daemons' token."""
        for name in self.addresses:
            await client.create(NODES, {"metadata": {"name": name}})
        return await install(client, self.addresses)

    def _add_host(self, name: str, number: int) -> str:
        """Adds a host that can reach the API server, and returns the name of its namespace."""
        host = self.lab.add(name, 0, number)
        proxy = partial(forward, self._port, is_open=lambda: self.has_api_server)
        serve(self._stack, host, ("::", self._port), proxy)
        return host


def forward(port: int, downstream: socket.socket, is_open: Callable[[], bool] = lambda: True) -> None:
    """Proxies a connection from a host's namespace to a loopback port outside it, while `is_open` holds."""
    with socket.create_connection(("127.0.0.1", port)) as upstream:
        for end in (downstream, upstream):
            end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while is_open():
            for source in select.select([downstream, upstream], [], [], 0.2)[0]:
                if not (data := source.recv(1 << 16)):
                    return
                (upstream if source is downstream else downstream).sendall(data)


def serve(
    stack: ExitStack, host: str, endpoint: tuple[str, int], handle: Callable[[socket.socket], None]
) -> None:
    """Listens on a host until the exit stack is closed, and handles each connection in a thread."""
    listener = within(
        host, lambda: socket.create_server(endpoint, family=socket.AF_INET6, dualstack_ipv6=True)
    )
    stack.enter_context(listener)
    stack.callback(listener.shutdown, socket.SHUT_RDWR)

    def handle_and_close(connection: socket.socket) -> None:
        with suppress(OSError), connection:
            handle(connection)

    def accept() -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=handle_and_close, args=(listener.accept()[0],), daemon=True).start()

    threading.Thread(target=accept, daemon=True).start()
