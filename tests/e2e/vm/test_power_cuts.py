"""A power cut discards the page cache, but loses no durable allocation and no change of ownership."""

from __future__ import annotations

import subprocess
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from ipaddress import IPv4Address, IPv4Network
from typing import Any

import pytest

from ring.address import parse_range
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.processes import WEAVEIPAM
from simulations.testbeds.hosts.routed_cluster import RoutedCluster
from simulations.testbeds.vm.machine import NAME, VirtualMachine
from simulations.testbeds.waiting import wait_until
from support.virtual_machine import ADDRESS, MARKS
from weaveipam.client.endpoint import Endpoint
from weaveipam.client.sync_transport import Transport

pytestmark = MARKS

Ask = Callable[..., Any]
"""Sends an HTTP request to a daemon, given the method, the target and an optional body."""

HTTP_PORT = 6784
CLIENTS = 4
ACKNOWLEDGED_MIN = 40
"""The number of responses after which the power fails."""


@pytest.fixture(scope="module")
def ask(machine: VirtualMachine, cluster: RoutedCluster) -> Ask:
    """Starts all daemons, and returns a client of the machine's daemon."""
    cluster.cluster.start()
    machine.run(f"echo WEAVEIPAM_HTTP=0.0.0.0:{HTTP_PORT} > /etc/weaveipam/env")
    machine.run("systemctl enable --no-reload $PWD/deploy/systemd/weaveipam.service")
    machine.run("sync; systemctl start weaveipam")
    transport = Transport(
        Endpoint(f"{ADDRESS}:{HTTP_PORT}", machine.run("cat /var/lib/weaveipam/http.token"))
    )

    def send(*request: Any) -> Any:
        return within(cluster.lab.switch, partial(transport.ask, *request))

    wait_until(lambda: send("GET", "/v1/status")["ready"])
    return send


def owned_by(name: str, ask: Ask) -> list[str]:
    """The IPv4 addresses of a member, according to one daemon's ring."""
    runs = [run for run in ask("GET", "/v1/ring") if (run["owner"], run["family"]) == (name, 4)]
    spans = [parse_range(run["range"])[1] for run in runs]
    return [str(IPv4Address(number)) for span in spans for number in range(span.start, span.stop)]


def allocate_until_power_cut(
    machine: VirtualMachine, ask: Ask, requests: Iterable[dict[str, Any]]
) -> dict[str, str]:
    """Cuts the power while clients send requests, and returns the acknowledged address of each key."""
    acknowledged: dict[str, str] = {}

    def allocate(request: dict[str, Any]) -> None:
        acknowledged[request["key"]] = ask("POST", "/v1/allocations", request)["addresses"][0]["address"]

    with ThreadPoolExecutor(CLIENTS) as clients:
        calls = [clients.submit(allocate, request) for request in requests]
        try:
            for call in calls[:ACKNOWLEDGED_MIN]:
                call.result()
            machine.cut_power()
        finally:
            clients.shutdown(cancel_futures=True)
    assert len(acknowledged) < len(calls), "the power must fail while requests are in progress"
    return acknowledged


@contextmanager
def rebooted_alone(machine: VirtualMachine, cluster: RoutedCluster, ask: Ask) -> Iterator[None]:
    """Boots the machine while no peer can repair its data. Afterwards, it must rejoin with its identity."""
    peer = cluster.daemons["near"]
    (before,) = (row for row in peer.ask("GET", "/v1/members") if row["name"] == NAME)
    with cluster.lab.gap("near", 0), cluster.lab.gap("far", 1):
        machine.power_on()
        wait_until(lambda: ask("GET", "/v1/status")["ready"])
        yield
    wait_until(lambda: cluster.cluster.rings() == [ask("GET", "/v1/ring")] * len(cluster.daemons))
    subprocess.run([*WEAVEIPAM, "check", "--all", "--wait", f"--socket={peer.socket}"], check=True)
    assert ask("GET", "/v1/status")["incarnation"] == before["incarnation"]


def test_durable_allocations_survive(machine: VirtualMachine, cluster: RoutedCluster, ask: Ask) -> None:
    """The machine's own disk has every durable allocation that a client has received."""
    requests = ({"key": f"durable-{number}", "durable": True} for number in range(1000))
    acknowledged = allocate_until_power_cut(machine, ask, requests)

    with rebooted_alone(machine, cluster, ask):
        stored = {row["key"]: row["addresses"][0]["address"] for row in ask("GET", "/v1/allocations")}
        assert {key: stored.get(key) for key in acknowledged} == acknowledged


@pytest.mark.parametrize(("donor", "receiver"), [(NAME, "near"), ("near", NAME)])
def test_transfers_survive(
    machine: VirtualMachine, cluster: RoutedCluster, ask: Ask, donor: str, receiver: str
) -> None:
    """The machine's own disk has the new owner of every address that has moved to or from the machine."""
    daemons: dict[str, Ask] = {NAME: ask, "near": cluster.daemons["near"].ask}
    # Each static IP in this free block needs its own transfer. No request is durable, because its fsync would
    # also save the earlier transfers.
    block = daemons[donor]("POST", "/v1/allocations", {"key": "block", "prefix_length": 22, "durable": False})
    daemons[donor]("DELETE", "/v1/allocations/block")
    addresses = map(str, IPv4Network(block["addresses"][0]["range"]))
    requests = ({"key": address, "address": address, "durable": False} for address in addresses)
    acknowledged = allocate_until_power_cut(machine, daemons[receiver], requests)

    with rebooted_alone(machine, cluster, ask):
        assert acknowledged.keys() - owned_by(receiver, ask) == set()
