"""Machines whose addresses change."""

from __future__ import annotations

from collections.abc import Callable

from simulations.simulator.faults.addresses import readdress
from simulations.simulator.simulated_stage import SimulatedStage
from weaveipam.core.protocol.requests.status import GetMembers, MemberList


def test_others_find_a_machine_at_its_new_address(stage_of: Callable[..., SimulatedStage]) -> None:
    """Peers find a running or stopped daemon at its new address, and their join settings are updated."""
    world = stage_of().world
    first, second, third = world.machines.values()
    before = {first.settings.endpoint, third.settings.endpoint}
    third.stop()
    readdress(world, first, 0)
    readdress(world, third, 1)
    world.timeline.run(world.now + 10)
    third.start()
    world.timeline.run(world.now + 30)

    shown = second.show(GetMembers())
    assert isinstance(shown, MemberList)
    seen = {member.peer.name: member.endpoint for member in shown.members}
    assert {machine.name: machine.settings.endpoint for machine in world.machines.values()} == seen
    assert before.isdisjoint({*seen.values(), *second.settings.join})
