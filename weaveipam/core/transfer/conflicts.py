"""
Lists address conflicts for operators: duplicate IPs, and addresses in use on a daemon that does not own them.

The second kind of conflict arises when a removed node returns with its pods still running, for example. The
address is then *foreign* to the daemon that uses it. Its owner records it as *lent*, and thereby reserves it
for that user. This module only reports conflicts, and `reclaim` resolves those that can be resolved
automatically.
"""

from __future__ import annotations

from itertools import groupby

from ring.address import format_range
from weaveipam.core.protocol.findings import CONCERNED_MAX, Problem
from weaveipam.core.protocol.keys import SHARED, is_shared
from weaveipam.core.protocol.name_pools import describe_address_range
from weaveipam.core.protocol.requests.conflicts import (
    Conflicts,
    DuplicateUse,
    ForeignRange,
    KeyHolder,
    LentRange,
)
from weaveipam.core.protocol.wording import listed
from weaveipam.core.state.local_state import LocalState
from weaveipam.core.transfer.reclaim import Reclaimer, describe_conflict


def all_conflicts(local: LocalState, reclaimer: Reclaimer) -> Conflicts:
    """Returns all conflicts that this daemon knows of."""
    foreign: list[ForeignRange] = []
    lent: list[LentRange] = []
    duplicates: list[DuplicateUse] = []
    for loan, owner in local.foreign.loans(local.rings):
        is_reserved = reclaimer.is_reserved(loan, owner)
        foreign.append(ForeignRange(loan.ring, loan.range, loan.key, owner, is_reserved))
        other = reclaimer.conflicting_key(loan, owner)
        if other:
            holders = KeyHolder(loan.key, local.me), KeyHolder(other, owner)
            duplicates.append(DuplicateUse(loan.ring, loan.range, *holders))
    for ring in local.pools.rings():
        for loan, holder in ((lent.loan, lent.holder) for lent in local.loans.of(ring)):
            if not local.rings.owns(ring, loan.range):
                continue
            lent.append(LentRange(ring, loan.range, KeyHolder(loan.key, holder)))
            for allocation in local.allocations.within(ring, loan.range):
                if not is_shared(allocation.key, loan.key):
                    holders = KeyHolder(loan.key, holder), KeyHolder(allocation.key, local.me)
                    duplicates.append(DuplicateUse(ring, loan.range, *holders))
    foreign.sort(key=lambda entry: (entry.ring, entry.range, entry.key))
    return Conflicts(tuple(foreign), tuple(lent), tuple(duplicates))


def conflict_problems(report: Conflicts) -> list[Problem]:
    """Describes the conflicts that need an operator's attention. Foreign addresses are grouped by owner."""
    problems = [*map(describe_conflict, report.duplicates)]
    reported = {(duplicate.ring, duplicate.range) for duplicate in report.duplicates}
    foreign = [
        foreign
        for foreign in report.foreign
        if (foreign.ring, foreign.range) not in reported and not _is_migrating(foreign)
    ]
    by_owner = sorted(foreign, key=lambda entry: (entry.adopted, entry.owner, entry.ring, entry.range))
    for (adopted, owner), group in groupby(by_owner, key=lambda entry: (entry.adopted, entry.owner)):
        conflicts = list(group)
        count = sum(foreign.range.size for foreign in conflicts)
        ranges = listed([describe_address_range(foreign.ring.family, foreign.range) for foreign in conflicts])
        reserved = "has reserved them" if adopted else "has not confirmed that it reserves them"
        sentence = (
            f"{count} addresses in use here belong to {owner}, which {reserved} for their users: {ranges}"
        )
        addresses = tuple(format_range(it.ring.family, it.range) for it in conflicts[:CONCERNED_MAX])
        problems.append(Problem("foreign" if adopted else "foreign-unadopted", sentence, addresses=addresses))
    return problems


def _is_migrating(foreign: ForeignRange) -> bool:
    """Returns whether an address is foreign only because of a VM migration, which needs no action."""
    return foreign.adopted and foreign.key.startswith(SHARED)
