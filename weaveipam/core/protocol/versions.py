"""What is new in this wire version. `codec` says how to change a message."""

from __future__ import annotations

from collections.abc import Mapping

SINCE: Mapping[str, int] = {
    "NameRecord.number": 4,
    "NameReply.lost": 4,
    "Promise.ended": 4,
    "Promise.listed": 4,
    "Accept.lists_names": 4,
    "ConfigSum": 4,
    "ConfigShare.history": 4,
    "Prepare.follows": 4,
    "Candidacy": 4,
    "CandidacyQuery": 4,
    "Promise.candidacy": 4,
    "Prepare.fetches": 4,
    "Promise.fetches": 4,
    "Promise.offer": 4,
    "Accept.offer": 4,
    "NamePageQuery": 4,
    "NamePage": 4,
    "Listing": 4,
    "GetReport.page": 4,
    "MemberReport.last_pool": 4,
    "NameReply.is_full": 4,
}
"""
The version that brought a message (`Grant`) or a field of any class (`Peer.name`).

Both supported versions have all that is not listed.
"""

NEEDED = frozenset(("Promise.offer", "Accept.offer"))
"""
Fields of `SINCE` that change the meaning of a value, unless they have their defaults.

Otherwise two members could accept different pools in one decision, because one of them got fewer fields.
"""
