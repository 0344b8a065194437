"""
The pledges in the ledger, which record the Service ranges that each daemon has promised to the controller.

Nearly all daemons pledge the same ranges, so the ledger stores a group of daemons for each list of ranges:

- `ranges.DIGEST` has the ranges.
- `pledge.GROUP` has their digest.
- `members.GROUP` has a fingerprint of each identity in the group, which takes 9 bytes.
"""

from __future__ import annotations

import hashlib
from base64 import b64encode
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from functools import reduce
from operator import and_
from typing import NamedTuple

from weaveipam.controller.address_set import AddressSet, address_set, texts_of
from weaveipam.kube.service_ledger import WITHDRAWN, Ledger, digest_of

PLEDGE, RANGES, MEMBERS = "pledge.", "ranges.", "members."
_NAME_CHARACTERS_MAX = 200
"""The length to which daemon names are truncated, so that a key stays within the limit of 253 characters."""


class Pledger(NamedTuple):
    """A daemon's identity, and the fingerprint by which the ledger refers to it."""

    name: str
    fingerprint: str

    @classmethod
    def of(cls, name: str, incarnation: str) -> Pledger:
        """Returns the pledger for an identity. `incarnation` has 16 hexadecimal digits."""
        key = f"{PLEDGE}{name[:_NAME_CHARACTERS_MAX]}.{incarnation}"
        return cls(name, _fingerprint(key))


def _fingerprint(key: str) -> str:
    return b64encode(hashlib.blake2b(key.encode(), digest_size=6).digest()).decode()


@dataclass
class Pledges:
    """An editable copy of the ledger's pledges."""

    ranges: dict[str, str]
    """The space-separated ranges of each pledge, by `Pledger.fingerprint`."""

    @classmethod
    def read(cls, ledger: Ledger) -> Pledges:
        """Returns the pledges in a ledger, without the withdrawn ranges."""
        data = ledger.data
        in_groups: dict[str, str] = {}
        alone: dict[str, str] = {}
        for key in (key for key in data if key.startswith(PLEDGE)):
            text = data.get(RANGES + data[key], "")
            if members := data.get(MEMBERS + key.removeprefix(PLEDGE)):
                in_groups |= dict.fromkeys(members.split(), text)
            else:  # COMPAT(0.5.0, stored): each daemon wrote its own key, which the next write replaces
                alone[_fingerprint(key)] = text
        return cls(in_groups | alone).without(address_set(ledger.withdrawn))

    def changes_to(self, ledger: Ledger) -> dict[str, str | None]:
        """Returns the merge patch that replaces the pledges and withdrawals in a ledger. It may be empty."""
        digests = {text: digest_of(text) for text in set(self.ranges.values())}
        entries: dict[str, str | None] = {RANGES + digest: text for text, digest in digests.items()}
        groups: dict[str, list[str]] = {}
        for holder, text in self.ranges.items():
            groups.setdefault(digests[text], []).append(holder)
        for digest, members in groups.items():
            entries |= {PLEDGE + digest: digest, MEMBERS + digest: " ".join(sorted(members))}
        outdated = (key for key in ledger.data if key.startswith((PLEDGE, RANGES, MEMBERS, WITHDRAWN)))
        entries = dict.fromkeys(outdated) | entries
        return {key: value for key, value in entries.items() if value != ledger.data.get(key)}

    def put(self, pledger: Pledger, ranges: Iterable[str]) -> None:
        """Replaces a daemon's pledge."""
        self.ranges.pop(pledger.fingerprint, None)
        if text := " ".join(ranges):
            self.ranges[pledger.fingerprint] = text

    def without(self, addresses: AddressSet) -> Pledges:
        """Returns a copy in which no pledge includes these addresses."""
        remaining = {
            text: " ".join(texts_of(pledged - addresses))
            for text in set(self.ranges.values())
            if (pledged := address_set(text.split())) & addresses
        }
        return Pledges({holder: remaining.get(text, text) for holder, text in self.ranges.items()})

    def common_to(self, pledgers: Iterable[Pledger]) -> AddressSet:
        """Returns the addresses that all these daemons have pledged, or none if there is no daemon."""
        pledged = [address_set(text.split()) for text in set(map(self._of, pledgers))]
        return reduce(and_, pledged) if pledged else AddressSet()

    def lacking(self, pledgers: Collection[Pledger], addresses: AddressSet) -> list[Pledger]:
        """Returns the daemons that have not pledged all these addresses."""
        texts = set(map(self._of, pledgers))
        incomplete = {text for text in texts if addresses - address_set(text.split())}
        return [pledger for pledger in pledgers if self._of(pledger) in incomplete]

    def _of(self, pledger: Pledger) -> str:
        return self.ranges.get(pledger.fingerprint, "")
