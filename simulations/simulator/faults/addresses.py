"""Changes the IP address of a machine while its daemon is running."""

from __future__ import annotations

from dataclasses import replace
from ipaddress import IPv4Address

from simulations.simulator.world.machine import Machine
from simulations.simulator.world.world import World
from weaveipam.core.protocol.requests.settings import SetEndpoint, SetJoin
from weaveipam.core.protocol.values import Endpoint

FIRST_SPARE = int(IPv4Address("172.20.0.1"))
"""The first address for readdressed machines. New machines get lower addresses."""


def readdress(world: World, machine: Machine, number: int) -> None:
    """
    Moves a machine to the spare address at index `number`, which must not have been used before.

    Real peers join by host name, so the join lists of the other machines are updated with the new address.
    """
    old = machine.settings.endpoint
    new = Endpoint(str(IPv4Address(FIRST_SPARE + number)), old.port)
    machine.move(new)
    if machine.running:
        machine.ask(world.next_request(), SetEndpoint(new), lambda _result: None)
    for other in world.machines.values():
        join = tuple(new if endpoint == old else endpoint for endpoint in other.settings.join)
        if join != other.settings.join:
            other.settings = replace(other.settings, join=join)
            if other.running:
                other.ask(world.next_request(), SetJoin(join), lambda _result: None)
