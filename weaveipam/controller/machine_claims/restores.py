"""
Helps a claim that is moved here, or restored from a backup, to get its previous address back.

`clusterctl move` and Velero create claims before their address objects, and without their status. Each claim
therefore records its address in an annotation. The annotation is only a hint, because users can forge it and
other controllers may remove it.
"""

from __future__ import annotations

from contextlib import suppress

from ring.address import parse_range
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.machine_claims.contract import REQUESTED, label_of
from weaveipam.kube.client import Object
from weaveipam.kube.informer import Key, key_of

ASSIGNED = "weaveipam.io/assigned-address"
"""The annotation in which a claim records its address."""
RESTORED_BY = "velero.io/restore-name"
"""The label that Velero puts on each object that it restores."""
RESTORE_S = 60.0
"""Seconds for which a restored claim without the annotation waits for its address object."""


def preferred_address_of(claim: Object) -> AddressRange | None:
    """Returns the address that a claim requests, or else the address or block that it had before, if any."""
    return _parse_annotation(claim, REQUESTED) or recorded_address_of(claim)


def recorded_address_of(claim: Object) -> AddressRange | None:
    """Returns the address or block that a claim had before, if it records one."""
    return _parse_annotation(claim, ASSIGNED)


def _parse_annotation(claim: Object, name: str) -> AddressRange | None:
    if text := (claim["metadata"].get("annotations") or {}).get(name):
        with suppress(ValueError):
            return AddressRange(*parse_range(text))
    return None


class Restores:
    """Tracks which claims of one contract are waiting for a restore, and which have been annotated."""

    def __init__(self) -> None:
        self._waiting_since: dict[Key, float] = {}
        self._annotated: dict[Key, AddressRange] = {}

    def wait_s(self, claim: Object, now: float) -> float:
        """Returns how many more seconds a claim should wait for its address object to be restored."""
        if not label_of(claim, RESTORED_BY) or preferred_address_of(claim):
            return 0.0
        return max(0.0, self._waiting_since.setdefault(key_of(claim), now) + RESTORE_S - now)

    def needs_annotation(self, claim: Object, ip: AddressRange) -> bool:
        """
        Returns whether a claim's address still has to be written to its annotation.

        Each address is written only once, to avoid fighting a controller that removes the annotation.
        """
        annotations = claim["metadata"].get("annotations") or {}
        return annotations.get(ASSIGNED) != str(ip) and self._annotated.get(key_of(claim)) != ip

    def note_annotation(self, claim: Object, ip: AddressRange) -> None:
        """Records that a claim has been annotated with its address."""
        self._annotated[key_of(claim)] = ip

    def forget(self, key: Key) -> None:
        """Forgets a deleted claim."""
        self._waiting_since.pop(key, None)
        self._annotated.pop(key, None)
