"""Change the addresses of machines while their daemons run."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import IPv4Address

from simulations.simulator.machine import Machine
from simulations.simulator.world import World
from weaveipam.core.protocol.requests.settings import SetEndpoint, SetJoin
from weaveipam.core.protocol.values import Endpoint

FIRST_SPARE = int(IPv4Address("172.20.0.1"))
"""Machines get addresses below this one when they are added."""


def readdress(world: World, machine: Machine, number: int) -> None:
    """
    Give a machine the spare address with this number, which must not have been used before.

    Peers join the machine by name, so they find it at the new address.
    """
    before = machine.settings.endpoint
    after = Endpoint(str(IPv4Address(FIRST_SPARE + number)), before.port)
    machine.move(after)
    if machine.running:
        machine.ask(world.next_request(), SetEndpoint(after), lambda _answered: None)
    for other in world.machines.values():
        join = tuple(after if endpoint == before else endpoint for endpoint in other.settings.join)
        if join != other.settings.join:
            other.settings = replace(other.settings, join=join)
            if other.running:
                other.ask(world.next_request(), SetJoin(join), lambda _answered: None)
