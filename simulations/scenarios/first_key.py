"""
An unencrypted cluster enables encryption under load, without rejecting any packet.

Encryption is enabled in three steps, so that any two daemons can read each other's packets at all times. No
daemon may reject a packet as undecryptable, and all daemons must allocate at the end.
"""

from __future__ import annotations

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import UNDECRYPTABLE_EVENTS, Stage
from weaveipam.core.protocol.keyring import PLAIN, UNSEALED, Key

NODES = 6
"""The default number of daemons at the start."""
MINUTES = 1.5
"""The default duration of the scenario."""
FIRST = Key(b"the first key...")
"""The cluster's first encryption key."""
KEYRING = UNSEALED
"""The keys with which the daemons start. There are none, so the daemons send plaintext."""


def play(stage: Stage) -> None:
    """
    Introduces the first encryption key in three steps, each applied to one daemon at a time.

    The daemons first accept the key, then encrypt with it, and finally stop accepting plaintext.
    """
    names = stage.names
    step_s = stage.seconds / 5
    stage.load(adds_per_s=4.0, hold_s=8.0)
    stage.run(step_s)
    for keys in ((PLAIN, FIRST), (FIRST, PLAIN), (FIRST,)):
        for name in names:
            stage.set_keys([name], *keys)
            stage.run(step_s / len(names) / 2)
        stage.run(step_s / 2)
        stage.claim("no packet is rejected", stage.reported(UNDECRYPTABLE_EVENTS) == 0)
    stage.run(step_s)
    stage.claim("all daemons allocate with encryption enabled", try_allocate(stage, names))
