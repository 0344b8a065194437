"""
The encryption key is rotated under load, one daemon at a time, without rejecting any packet.

The key is rotated in three steps, so that any two daemons can read each other's packets at all times. No
daemon may reject a packet as undecryptable, even after a restart, and all daemons must allocate at the end.
"""

from __future__ import annotations

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import UNDECRYPTABLE_EVENTS, Stage
from weaveipam.core.protocol.keyring import Key, KeyRing

NODES = 6
"""The default number of daemons at the start."""
MINUTES = 1.5
"""The default duration of the scenario."""
OLD, NEW = Key(b"the old key.....".ljust(16)), Key(b"and the new one, which is longer")
"""The encryption keys before and after the rotation. They deliberately differ in length."""
KEYRING = KeyRing((OLD,))
"""The keys with which the daemons start."""


def play(stage: Stage) -> None:
    """
    Rotates the key in three steps, and restarts one daemon after each step.

    The daemons first accept the new key, then encrypt with it, and finally stop accepting the old key.
    """
    names = stage.names
    step_s = stage.seconds / 5
    stage.load(adds_per_s=4.0, hold_s=8.0)
    stage.run(step_s)
    for keys in ((OLD, NEW), (NEW, OLD), (NEW,)):
        for name in names:
            stage.set_keys([name], *keys)
            stage.run(step_s / len(names) / 2)
        stage.run(step_s / 4)
        stage.stop(names[-1])
        stage.start(names[-1])
        stage.run(step_s / 4)
        stage.claim("no packet is rejected", stage.reported(UNDECRYPTABLE_EVENTS) == 0)
    stage.run(step_s)
    stage.claim("all daemons allocate with the new encryption key", try_allocate(stage, names))
