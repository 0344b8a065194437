"""
Three zones fail in turn. The cluster then scales down to one node and up again, with no intervention.

The electors (voting members) must be spread so that the loss of one zone leaves a quorum. While a zone is
down, the others must promptly create a pool, admit a new node and serve new *sticky names*, which keep their
addresses when a pod moves. After the scale-down, new nodes must be able to join and allocate, and the sticky
names must still have their addresses.
"""

from __future__ import annotations

from collections.abc import Sequence

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import Stage

NODES = 100
"""The default number of daemons at the start."""
MINUTES = 10.0
"""The default duration of the scenario."""
POOL = "10.32.0.0/16"
"""The address range of the pool."""
PRESET = "lan"
"""The preset for the daemons' timeouts and intervals."""
CLOCKS_SET = True
"""The hosts' wall clocks are correct, because the controller compares the ages of daemons and Nodes."""
ZONES = ("a", "b", "c")
"""The names of the availability zones."""


def play(stage: Stage) -> None:
    """Powers off each zone for a while, and then deletes and adds nodes as an autoscaler would."""
    tenth_s, initial = stage.seconds / 10, sorted(stage.names)
    # Each zone gets consecutive node names, as if the nodes were named after their racks.
    zones = {
        zone: initial[index * len(initial) // 3 : (index + 1) * len(initial) // 3]
        for index, zone in enumerate(ZONES)
    }
    for zone, names in zones.items():
        stage.set_zone(zone, *names)
    stage.use_name("first", initial[0])
    stage.run(tenth_s)
    for number, (zone, names) in enumerate(zones.items()):
        others = [name for name in stage.names if name not in names]
        stage.power_cut(*names)
        stage.run(tenth_s)
        stage.set_zone(zone, *_check_progress(stage, number, others))
        stage.start(*names)
        stage.settle()
        stage.run(tenth_s)
    leaving = [name for name in stage.names if name != initial[-1]]
    stage.drain(*leaving)
    stage.run(tenth_s)
    stage.delete(*leaving)
    # The last node takes minutes to declare all others dead, and new nodes must not have to wait for that.
    new = stage.join(1)
    stage.run(tenth_s)
    stage.claim("a new node allocates after joining the last remaining node", try_allocate(stage, new))
    stage.use_name(f"new-{len(ZONES)}", new[0])
    new = [*new, *stage.join(len(initial) - 2)]
    stage.run(tenth_s)
    stage.claim("the cluster has grown again", try_allocate(stage, new))
    for name in ("first", *(f"new-{number}" for number in range(len(ZONES)))):
        stage.use_name(name, new[-1])


def _check_progress(stage: Stage, number: int, running: Sequence[str]) -> Sequence[str]:
    """
    Checks that the running daemons create a pool, serve new sticky names and admit a new member.

    Returns a sequence with the name of the new member.
    """
    stage.expect_majority()
    stage.set_pool(f"pool-{number}", [f"10.{64 + number}.0.0/24"], running[-1])
    stage.use_name(f"new-{number}", running[0])
    new = stage.join(1)
    stage.use_name(f"joined-{number}", new[0])
    return new
