"""
A host that is restored from an old snapshot transfers the same addresses a second time.

One daemon is down while the others take over addresses from a host. That host is then restored from an older
snapshot, and can reach only the daemon that missed those transfers. Neither of them knows that the addresses
have moved, so the host transfers them to that daemon, and they have two owners when the network heals.

The conflict itself cannot be prevented. All daemons must keep allocating despite it, and no duplicate IP may
remain once the clients have released their addresses.
"""

from __future__ import annotations

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import Stage

NODES = 4
"""The default number of daemons at the start."""
MINUTES = 1.0
"""The default duration of the scenario."""


def play(stage: Stage) -> None:
    """Gives the same addresses two owners, heals the network, and then releases all addresses."""
    restored, *others, outdated = stage.names
    stage.run(stage.seconds / 10)
    stage.kill(outdated)
    stage.snapshot(restored)
    stage.burst(stage.pool_size * 3 // 4, others)
    stage.release(others)
    stage.split([restored, outdated], others)
    stage.roll_back(restored, isolated=True)
    stage.start(outdated)
    stage.run(stage.seconds / 5)
    stage.burst(stage.pool_size // 2, [outdated])
    stage.heal()
    stage.run(stage.seconds / 5)
    stage.claim("all daemons keep allocating during the conflict", try_allocate(stage, stage.names))
    stage.run(stage.seconds / 5)
    stage.release()
    stage.run(stage.seconds * 3 / 10)
    stage.claim("no duplicate IPs remain after the clients release them", stage.used_twice() == 0)
    stage.claim("all daemons allocate after the conflict is resolved", try_allocate(stage, stage.names))
