"""
Finds the addresses of a pool that are on *hold*.

While a backup is being restored, a hold keeps each address in the backup from being allocated to other
clients, until the restore has allocated it to its original key.

A held address is in `PoolRange.reserved`, but not in the operator's `reserve` setting (`PoolRange.written`).
This has two advantages: daemons that predate holds do not allocate the address either, and the hold is not
part of the pool's definition, which WeavePools and configuration files overwrite.
"""

from __future__ import annotations

from ring.address import Range, meeting, subtract
from weaveipam.core.protocol.values import PoolRange


def held_in(part: PoolRange, within: Range | None = None) -> tuple[Range, ...]:
    """Returns the held addresses of a pool range, sorted, and optionally limited to the range `within`."""
    if part.written is None or not (reserved := meeting(part.reserved, within or part.range)):
        return ()
    gateway = () if part.gateway is None else (Range(part.gateway, part.gateway + 1),)
    return subtract(reserved, (*meeting(part.written.reserve, within or part.range), *gateway))
