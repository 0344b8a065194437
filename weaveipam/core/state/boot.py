"""
Detects that the host has booted since its disk was last confirmed.

A disk can be replaced by a snapshot, and a node can be removed for being down, only while the host is off. So
a daemon that merely restarts trusts its disk, whereas after a boot, another member, the API server or an
operator must confirm it. The disk stores the boot in which that last happened, so restarting an unconfirmed
daemon changes nothing.
"""

from __future__ import annotations

from collections.abc import Iterable

from weaveipam.core.protocol.effects import Durability, Persist, Step
from weaveipam.core.protocol.findings import DISK_UNCONFIRMED, Problem
from weaveipam.core.protocol.records import ConfirmedBoot, Record, RecordKey
from weaveipam.core.state.readiness import Readiness


def unconfirmed_problem(node: str, cause: str = "") -> Problem:
    """Explains that a request must wait until the disk of `node` is confirmed, and what to do."""
    return Problem(
        DISK_UNCONFIRMED,
        f"{node} has booted, and no other member has confirmed that its disk is current.",
        steps=(
            f"Until then, {cause or 'it serves only containers and repeated requests'}.",
            "Start more members, or check that the gossip port (6783 by default) is open for UDP and TCP.",
            (
                "If you are certain that the disk is not a snapshot and that the node was not removed, "
                f"either of which would cause duplicate IPs, run `weaveipam confirm-disk` on {node} instead."
            ),
        ),
    )


class BootCheck:
    """Sets `Readiness.may_be_outdated` at startup, and stores the current `boot` once the disk is trusted."""

    def __init__(self, boot: str, readiness: Readiness) -> None:
        self._boot = boot
        self._readiness = readiness
        self._stored: ConfirmedBoot | None = None

    def restore(self, records: Iterable[Record]) -> None:
        """Compares the stored boot with the current one. A store without one has no boot reserve either."""
        self._stored = next((record for record in records if isinstance(record, ConfirmedBoot)), None)
        self._readiness.may_be_outdated = bool(
            self._boot and self._stored and self._stored.boot != self._boot
        )

    def store(self) -> list[Step]:
        """Returns the write that marks the disk as confirmed in this boot, if that is true and new."""
        record = ConfirmedBoot(self._boot)
        if not self._boot or self._readiness.may_be_outdated or record == self._stored:
            return []
        self._stored = record
        return [Persist((record,), (), Durability.HOST)]

    def identity_keys(self) -> tuple[RecordKey, ...]:
        """Returns the keys to delete for a new identity, which owns no addresses that could be outdated."""
        return () if self._stored is None else (self._stored.record_key,)
