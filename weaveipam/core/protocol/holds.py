"""
Finds the addresses of a pool that are on *hold* while a backup is being restored.

A restore allocates the addresses in the backup to their original keys, one after another. Meanwhile, the
cluster keeps serving other clients, which could be given those same addresses. To prevent that, the restore
first puts the addresses on hold by reserving them in their pool.

A hold has no field of its own. An address is on hold if it is in `PoolRange.reserved`, although it is not the
gateway and the operator's `reserve` setting (in `PoolRange.written`) does not list it. This has two
advantages. Daemons that predate holds do not allocate the address either. And the hold survives when a
WeavePool or a configuration file overwrites the pool's settings.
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
