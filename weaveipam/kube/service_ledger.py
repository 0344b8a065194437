"""
The ledger: a ConfigMap in which the controller and the daemons agree on who may assign Service addresses.

A Service should get an address even while the daemon that owns the address is down. That is only safe if the
daemon cannot have allocated it to another client, such as a pod. Each daemon therefore publishes a *pledge*:
a list of Service ranges from which it serves only the controller, unless the pool has been marked as *shared*
with other clients. The ledger has these keys:

- `pledge.NAME.INCARNATION`, written by a daemon: the digest of the ranges that it has pledged.
- `ranges.DIGEST`, written by a daemon: the ranges of a pledge. They are stored separately because most
  pledges are identical.
- `shared.POOL`, written by a daemon: marks a pool that other clients use too. It is never removed.
- `unrecorded`, written by the controller: the addresses that Services have, but that no daemon has allocated
  yet.

The controller also removes the pledges of former members, and ranges that are no longer used for Services.
`docs/design/safety.md` explains why no address is assigned twice.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from weaveipam.kube.client import Object

NAME = "weaveipam-service-ledger"
PLEDGE, RANGES, SHARED, UNRECORDED = "pledge.", "ranges.", "shared.", "unrecorded"
_NAME_CHARACTERS_MAX = 200
"""The length to which daemon names are truncated, so that a key stays within the limit of 253 characters."""


def pledge_key(name: str, incarnation: str) -> str:
    """Returns the key for the pledge of one daemon identity. `incarnation` has 16 hexadecimal digits."""
    return f"{PLEDGE}{name[:_NAME_CHARACTERS_MAX]}.{incarnation}"


def pledge_data(key: str, ranges: Iterable[str]) -> dict[str, str]:
    """Returns the ConfigMap entries with which a daemon pledges these ranges."""
    text = " ".join(ranges)
    digest = hashlib.sha256(text.encode()).hexdigest()[:16]
    return {key: digest, RANGES + digest: text}


def shared_data(pools: Iterable[str]) -> dict[str, str]:
    """Returns the ConfigMap entries that mark these pools as shared with other clients."""
    return {SHARED + pool: "true" for pool in pools}


class Ledger(NamedTuple):
    """The contents of the ledger's ConfigMap."""

    data: Mapping[str, str]

    @classmethod
    def of(cls, config_map: Object) -> Ledger:
        """Returns the ledger in a ConfigMap. Pass an empty object if the ConfigMap does not exist."""
        return cls(config_map.get("data") or {})

    @property
    def unrecorded(self) -> list[str]:
        """The addresses that only the controller knows to be in use."""
        return self.data.get(UNRECORDED, "").split()

    def is_shared(self, pool: str) -> bool:
        """Returns whether clients other than Services may use a pool."""
        return SHARED + pool in self.data

    def pledged_by(self, key: str) -> str:
        """Returns the space-separated ranges of a pledge, or an empty string if there is no such pledge."""
        return self.data.get(RANGES + self.data.get(key, ""), "")
