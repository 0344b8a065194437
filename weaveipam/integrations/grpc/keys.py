"""Durable allocations under keys of the whole cluster, which are found and released from any node."""

from __future__ import annotations

import itertools
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ring.address import Family, parse_range
from weaveipam.client import operations
from weaveipam.client.errors import DaemonError, IncompleteError, RefusedError
from weaveipam.client.internal_client import InternalClient, Listed
from weaveipam.client.names import ask_owner, list_named
from weaveipam.client.responses import Pool
from weaveipam.client.results import SilentMember
from weaveipam.client.silent_members import advice_about
from weaveipam.core.protocol.keys import cluster_name
from weaveipam.core.protocol.refusals import Reason
from weaveipam.core.protocol.values import DEFAULT_NETWORK
from weaveipam.core.protocol.wording import did_you_mean

WAIT_S = 4.0
"""Seconds for other members. PureLB waits 10 s, and should get the daemon's reason before that."""


@dataclass(frozen=True, slots=True)
class KeyEntry:
    """An allocation with one address."""

    key: str
    address: str
    labels: Mapping[str, str]
    node: str
    """The daemon that has it."""


class Keys:
    """The allocations in the network of one pool. All methods raise `RefusedError`."""

    def __init__(self, daemon: InternalClient, pool: Pool, pools: Sequence[Pool]) -> None:
        self.pool = pool["name"]
        self.ranges = pool["ranges"]
        self._network = pool["network"]
        self._daemon = daemon
        self._pools = list(pools)

    @classmethod
    async def of(cls, daemon: InternalClient, pool: str) -> Keys:
        """Reads the pools. Refused as `no-such-pool` only by a daemon that is ready, and so knows all."""
        status = await daemon.status()
        if not status["ready"]:
            raise RefusedError(Reason.NOT_READY, f"the daemon is not ready: {status['why_not_ready']}")
        pools = {table["name"]: table for table in status["pools"]}
        if pool not in pools:
            raise RefusedError(
                Reason.NO_SUCH_POOL,
                f"there is no pool {pool!r}.{did_you_mean(pool, pools)} "
                "Create one with the name of the service group: weaveipam pool create",
            )
        return cls(daemon, pools[pool], status["pools"])

    async def provide(self, name: str, addresses: str, **settings: object) -> str:
        """Returns the name of the pool with this range. Creates it if needed, as `name` if that is free."""
        if (found := self._pool_with(addresses)) is not None:
            return found
        taken = {pool["name"] for pool in self._pools}
        name = name if self._network == DEFAULT_NETWORK else f"{name}-{self._network}"
        names = itertools.chain([name], (f"{name}-{number}" for number in itertools.count(2)))
        name = next(name for name in names if name not in taken)
        creation = operations.create_pool(name, [addresses], wait=WAIT_S, network=self._network, **settings)
        try:
            created = (await self._daemon.document(creation))["pool"]
        except DaemonError as error:
            self._pools = await self._daemon.pool_documents()
            if (found := self._pool_with(addresses)) is not None:  # another call was quicker
                return found
            raise RefusedError(error.reason, f"cannot create the pool {name}: {error.detail}") from None
        self._pools.append(created)
        return name

    async def find(self, key: str) -> KeyEntry | None:
        """The allocation of a key. Only the daemon that may have it must answer."""
        listed = await ask_owner(self._daemon, cluster_name(key), network=self._network, wait=WAIT_S)
        return _first(listed, key=key)

    async def holder(self, address: str) -> KeyEntry | None:
        """The allocation that has an address."""
        return _first(await self._daemon.listing(within=address, network=self._network, wait=WAIT_S))

    async def another(self, label: str, value: str, *, than: str) -> KeyEntry | None:
        """An allocation with a label, except that of a key. If there is none, owners of names must answer."""
        listed = await list_named(self._daemon, label=f"{label}={value}", network=self._network, wait=WAIT_S)
        return _first(listed, other_than=than)

    async def allocate(
        self, key: str, labels: Mapping[str, str], pool: str, wanted: str | Family | None = None
    ) -> str:
        """Returns the address of a key, which can be new: exactly the wanted one, or any of a family."""
        common: dict[str, Any] = {"pool": pool, "network": self._network, "labels": labels, "wait": WAIT_S}
        if isinstance(wanted, str):
            given = await self._daemon.claim(key, wanted, durable=True, cluster_key=True, **common)
        else:
            given = await self._daemon.allocate(key, family=wanted, durable=True, cluster_key=True, **common)
        return str(given.addresses[0].address)

    async def release(self, entry: KeyEntry) -> None:
        """Releases an allocation at its daemon."""
        try:
            await self._daemon.release(entry.key, network=self._network, node=entry.node, wait=WAIT_S)
        except IncompleteError as error:
            _require_all(error.unanswered)

    def _pool_with(self, addresses: str) -> str | None:
        family, wanted = parse_range(addresses)
        for pool in self._pools:
            texts = pool["ranges"] if pool["network"] == self._network else ()
            ranges = (parse_range(text) for text in texts if ":" in text)
            if any(other is family and wanted.meet(own) for other, own in ranges):
                return pool["name"]
        return None


def _first(listed: Listed, *, key: str | None = None, other_than: str = "") -> KeyEntry | None:
    for found in listed.allocations:
        if key in {None, found.key} and found.key != other_than:
            return KeyEntry(found.key, str(found.addresses[0].address), found.labels, found.node or "")
    _require_all(listed.unanswered)
    return None


def _require_all(unanswered: Sequence[SilentMember]) -> None:
    if unanswered:
        raise RefusedError(
            Reason.NOT_READY,
            f"daemon {unanswered[0]} does not answer, and may have an allocation of this Service; "
            f"{advice_about(unanswered)}",
        )
