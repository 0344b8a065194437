"""
Reacts to signs that this daemon was reverted to a snapshot that includes its memory.

Such a daemon does not restart, so nothing in `startup` applies to it. It continues with an old allocation
table, and also with an old packet counter, so it repeats AES-GCM nonces, and other members drop its packets
as replays. It cannot tell a revert from a pause or a live migration, so it keeps serving, and takes two
precautions that are harmless if nothing was reverted:

| Sign | New encryption session | Query to the witnesses |
| --- | --- | --- |
| the host reports a new VM generation, or a jump of the wall clock (`NoteResume`) | yes | yes |
| the daemon refutes a suspicion, or its timers were stalled | yes | yes |
| a ping is not acknowledged in time | yes | no, because packet loss must not add load |

Without any sign, the next counter or ping that reaches a witness reveals the revert (`forming/rollback.py`).
"""

from __future__ import annotations

from random import Random

from weaveipam.core.forming.rollback import RollbackWitness
from weaveipam.core.gossip.gossip import Gossip
from weaveipam.core.gossip.seal import SESSION_BYTES, Seal


class RevertGuard:
    """Takes the precautions against a revert. `entropy` is `NodeSettings.entropy`."""

    def __init__(self, gossip: Gossip, seal: Seal, rollback: RollbackWitness, entropy: Random) -> None:
        self._gossip = gossip
        self._seal = seal
        self._rollback = rollback
        self._entropy = entropy
        self._interruptions = self._missed_acks = 0

    def follow(self, now: float) -> None:
        """Reacts to the signs that gossip has seen. Call it before the packets of an input are encrypted."""
        gossip = self._gossip
        if gossip.interruptions != self._interruptions:
            self.note_resume(now)
        elif gossip.missed_acks != self._missed_acks:
            self._begin_session()
        self._interruptions, self._missed_acks = gossip.interruptions, gossip.missed_acks

    def note_resume(self, now: float) -> None:
        """Takes both precautions, because the daemon may just have resumed from a snapshot."""
        self._begin_session()
        self._rollback.recheck(now, self._gossip.lateness.round_trip_s)

    def _begin_session(self) -> None:
        self._seal.begin_session(self._entropy.randbytes(SESSION_BYTES))
