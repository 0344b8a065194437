"""
The ledger: a ConfigMap in which the controller and the daemons agree on who may assign Service addresses.

A Service should get an address even while the daemon that owns the address is down. That is only safe if the
daemon cannot have allocated it to another client, such as a pod. Each daemon therefore gives the controller a
*pledge*: a list of Service ranges from which it serves only the controller, unless the pool has been marked
as *shared* with other clients. The ledger has these keys:

- `unrecorded`, written by the controller: the addresses that Services have, but that no daemon has allocated
  yet.
- `shared.POOL`, written by a daemon or the controller: marks a pool that other clients use too. It is never
  removed.
- `withdrawn.DIGEST`, written by the electors: ranges that have stopped being Service ranges. The controller
  removes them from all pledges, and then deletes the key.
- `pledge.*`, `ranges.*` and `members.*`: the pledges. See `weaveipam.controller.services.pledges`.

`docs/design/safety.md` explains why no address is assigned twice.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from weaveipam.kube.client import Object

NAME = "weaveipam-service-ledger"
SHARED, UNRECORDED, WITHDRAWN = "shared.", "unrecorded", "withdrawn."


def digest_of(text: str) -> str:
    """Returns the 16 hexadecimal digits that stand for a list of ranges in the ledger's keys."""
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def shared_data(pools: Iterable[str]) -> dict[str, str]:
    """Returns the ConfigMap entries that mark these pools as shared with other clients."""
    return {SHARED + pool: "true" for pool in pools}


def withdrawn_data(ranges: Iterable[str]) -> dict[str, str]:
    """Returns the ConfigMap entry that withdraws these ranges from all pledges."""
    text = " ".join(ranges)
    return {WITHDRAWN + digest_of(text): text}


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

    @property
    def withdrawn(self) -> list[str]:
        """The ranges for which no recorded pledge counts."""
        return [
            text for key, value in self.data.items() if key.startswith(WITHDRAWN) for text in value.split()
        ]

    def is_shared(self, pool: str) -> bool:
        """Returns whether clients other than Services may use a pool."""
        return SHARED + pool in self.data
