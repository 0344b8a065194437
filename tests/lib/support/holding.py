"""A host in a network namespace that holds Service addresses, without a daemon."""

from __future__ import annotations

import io
import json
import socket
import subprocess
import time
from collections.abc import Callable
from ipaddress import ip_address
from typing import Any

from simulations.testbeds.hosts.place import within
from weaveipam.config.routes import RoutesConfig
from weaveipam.core.protocol.node_profile import NodeProfile
from weaveipam.core.protocol.reports import Level
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.model import Address
from weaveipam.routing.services.address_holder import AddressHolder
from weaveipam.routing.services.calico import Detection
from weaveipam.routing.services.choice import Choice
from weaveipam.system.log import PlainLog

V4, V6 = "172.30.0.200", "fd30::200"


def local(address: str, *, probes: bool = False) -> Choice:
    """A local address for this node."""
    return Choice(
        ip_address(address), "a/web", is_remote=False, here=True, skips_dad=not probes, device="eth0"
    )


def remote(address: str, length: int) -> Choice:
    """A remote address for this node."""
    return local(address)._replace(is_remote=True, length=length)


def ip(namespace: str, words: str) -> Any:
    """The decoded output of `ip`."""
    command = ["ip", "-json", "-netns", namespace, *words.split()]
    return json.loads(subprocess.run(command, check=True, capture_output=True).stdout or "null")


class Node:
    """A host with an address holder."""

    def __init__(self, namespace: str, **options: Any) -> None:
        self.namespace = namespace
        self.log = io.StringIO()
        self.calico: list[Detection] = []
        self.reads_addresses = True
        self._choices: dict[Address, Choice] = {}
        self.netlink = within(namespace, Netlink)
        self.reports = PlainLog("json", Level.INFO, self.log)
        self.holder = AddressHolder(RoutesConfig(**options), self.netlink, self.reports)

    def reconcile(self, *choices: Choice, now: float = 0.0) -> None:
        """One turn of the loop. Like the daemon, it holds back the addresses that another host has."""
        conflicts = self.read_profile(now).conflicts
        answer = [
            choice._replace(here=False) if choice.address in conflicts else choice for choice in choices
        ]
        self.take(*answer, now=now)

    def read_profile(self, now: float = 0.0) -> NodeProfile:
        """The report for the daemon."""
        return within(
            self.namespace, lambda: self.holder.read_profile(now, reads_addresses=self.reads_addresses)
        )

    def take(self, *choices: Choice, now: float = 0.0) -> None:
        """Acts on the daemon's response to the last report."""
        before, self._choices = self._choices, {choice.address: choice for choice in choices}
        changed = {address for address, _ in before.items() ^ self._choices.items()}
        within(self.namespace, lambda: self.holder.reconcile(self._choices, changed, now, self.calico))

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
        """Closes the sockets."""
        self.netlink.close()
        for sockets in self.holder.conflict_watch.sockets.values():
            sockets.close()
