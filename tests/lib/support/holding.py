"""A host in a network namespace that holds Service addresses, without a daemon."""

from __future__ import annotations

import io
import json
import shutil
import socket
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from ipaddress import ip_address
from typing import Any

import pytest

from simulations.testbeds.hosts.place import within
from simulations.testbeds.waiting import wait_until
from weaveipam.config.routes import RoutesConfig
from weaveipam.core.protocol.node_profile import NodeProfile
from weaveipam.core.protocol.reports import Level, Report
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.services import messages
from weaveipam.routing.services.announcer import Announcer
from weaveipam.routing.services.calico import Detection
from weaveipam.routing.services.choice import Choice, Response
from weaveipam.routing.services.driver.connections import read_connections
from weaveipam.routing.services.driver.host import ServiceHost
from weaveipam.routing.services.driver.responder_parts import TRIAL_TABLE, ProcessPart
from weaveipam.routing.services.driver.sockets import Sockets
from weaveipam.routing.services.node_probe import Target
from weaveipam.system.log import PlainLog

V4, V6 = "172.30.0.200", "fd30::200"


def local(address: str, *, probes: bool = False) -> Choice:
    """A local address for this node."""
    return Choice(ip_address(address), "a/web", "local", here=True, skips_dad=not probes, device="eth0")


def remote(address: str, length: int) -> Choice:
    """A remote address for this node."""
    return local(address)._replace(mode="remote", length=length)


def ip(namespace: str, words: str) -> Any:
    """The decoded output of `ip`."""
    command = ["ip", "-json", "-netns", namespace, *words.split()]
    return json.loads(subprocess.run(command, check=True, capture_output=True).stdout or "null")


@contextmanager
def rejecting(namespace: str, *families: str, table: str = TRIAL_TABLE) -> Iterator[None]:
    """Makes a kernel reject our tables with EPERM, as in a user namespace: `nft` owns their name."""
    if not shutil.which("nft"):
        pytest.skip("nft is missing: apt-get install nftables")
    nft = ["ip", "netns", "exec", namespace, "nft"]
    with subprocess.Popen([*nft, "-i"], stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, bufsize=0) as owner:
        assert owner.stdin is not None
        owner.stdin.write("".join(f"add table {it} {table} {{ flags owner; }}\n" for it in families).encode())
        wait_until(
            lambda: subprocess.check_output([*nft, "list tables"], text=True).count(table) == len(families)
        )
        yield


class Node:
    """A host whose announcer runs on a real kernel, one step at a time, with choices from the test."""

    def __init__(self, namespace: str, **options: Any) -> None:
        self.namespace = namespace
        self.log = io.StringIO()
        self.calico: list[Detection] = []
        self.watched: list[Target] = []
        self.netlink = within(namespace, Netlink)
        self.reports = PlainLog("json", Level.INFO, self.log)
        self.announcer = Announcer(RoutesConfig(**options))
        self.host = within(namespace, lambda: ServiceHost(RoutesConfig(**options), self.netlink))
        self.sockets = Sockets(self.reports)
        self.actions: list[messages.Action] = []
        self.rules = messages.SetRules()

    def reconcile(self, *choices: Choice, now: float = 0.0) -> None:
        """Reads the host, and applies the choices. Like the daemon, it holds back what another host has."""

        def elect() -> list[Choice]:
            conflicts = self.announcer.profile().conflicts
            return [it._replace(here=False) if it.address in conflicts else it for it in choices]

        self.announcer.note_change()
        within(self.namespace, lambda: self._settle(elect, now))

    def read_profile(self, now: float = 0.0) -> NodeProfile:
        """Reads the host while the daemon is down, and returns the report."""
        self.announcer.note_change()
        within(self.namespace, lambda: self._settle(None, now))
        return self.announcer.profile()

    def take(self, *choices: Choice, now: float = 0.0) -> None:
        """Applies exactly these choices. The host is read only if the announcer asks for that."""
        self.announcer.note_version("new", now)
        within(self.namespace, lambda: self._settle(lambda: choices, now))

    def _settle(self, elect: Callable[[], Sequence[Choice]] | None, now: float) -> None:
        announcer = self.announcer
        self.host.forward_changes(announcer)
        while announcer.wake_at <= now:
            for packet in self.sockets.receive():
                announcer.hear(*packet, now)
            for action in announcer.step(now):
                self.actions.append(action)
                if not isinstance(action, messages.SendReport):
                    self._perform(action, now)
                elif elect:
                    response = Response(
                        "", known=True, choices=elect(), calico=self.calico, watched=self.watched
                    )
                    announcer.note_response(response, now)
                else:
                    announcer.note_report_error(1, now)
            self.host.forward_changes(announcer)

    def _perform(self, action: messages.Action, now: float) -> None:
        match action:
            case messages.Listen() | messages.Probe() | messages.Announce():
                self.sockets.perform(action)
            case messages.ReadHost():
                self.sockets.bind()
                self.announcer.note_facts(self.host.read(action), now)
            case messages.Hold():
                self.announcer.note_held(action, self.host.hold(action), now)
            case messages.ReadConnections():
                self.announcer.note_connections(action, read_connections(action), now)
            case messages.SetRules():
                self.rules = action
                self.announcer.note_rules(action.serial, now)
            case messages.Warn(problems):
                self.reports.update_all("address", {str(problem): problem for problem in problems})
            case Report():
                self.reports(action)

    def until(self, holds: Callable[[], object], *choices: Choice) -> None:
        """Turns of the loop, until a condition is true."""
        deadline = time.monotonic() + 60
        while not holds():
            assert time.monotonic() < deadline, self.log.getvalue()
            self.reconcile(*choices, now=time.monotonic())
            time.sleep(0.05)

    def held(self) -> dict[str, int]:
        """The addresses with a limited lifetime, and their remaining seconds."""
        entries = [entry for link in ip(self.namespace, "address") for entry in link["addr_info"]]
        return {f"{e['local']}/{e['prefixlen']}": e["valid_life_time"] for e in entries if e.get("dynamic")}

    def source(self, target: str) -> str:
        """The address from which the host sends to another."""

        def ask() -> str:
            with socket.socket(
                socket.AF_INET6 if ":" in target else socket.AF_INET, socket.SOCK_DGRAM
            ) as udp:
                udp.connect((target, 9))
                return str(udp.getsockname()[0])

        return within(self.namespace, ask)

    def close(self) -> None:
        """Closes the sockets, and ends the child process."""
        for part in self.host.responder._parts:
            if isinstance(part, ProcessPart):
                part.remove()
        self.netlink.close()
        self.host.events.close()
        self.sockets.perform(messages.Listen({}))
