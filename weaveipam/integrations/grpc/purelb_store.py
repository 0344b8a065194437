"""
Allocates addresses for PureLB's Services. All state is stored in the daemons, and none in this process.

A Service has one allocation key for each pool and address family. Normally, the Service's address is
allocated directly to that key.

Services with the same *sharing key* (a PureLB annotation) use the same address, which is then allocated to a
separate key. To record which Services use the address, each Service's own key gets a *share*: an allocation
of a dummy address, whose label refers to the key of the shared address. A share is created before the shared
address and released after it, so a crash between the two steps never leaves an address that belongs to no
Service.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from weakref import WeakValueDictionary

from ring.address import Family
from weaveipam.client.errors import DaemonError, RefusedError
from weaveipam.core.protocol.keys import SHARE_OF_LABEL, SHARING_LABEL
from weaveipam.core.protocol.refusals import Reason
from weaveipam.integrations.grpc.keys import Keys
from weaveipam.system.tasks import run_to_completion

MANAGED = {"weaveipam.io/managed-by": "grpc"}
SHARES_POOL = "grpc-shares"
SHARES_RANGE = "100:0:0:1::/64"
"""The IPv6 dummy prefix, which no host uses."""


@dataclass(frozen=True, slots=True)
class PoolService:
    """A Service, together with the pool from which it gets addresses."""

    keys: Keys
    namespace: str
    name: str

    def key(self, family: Family) -> str:
        """Returns the key of the Service's address or share for one family."""
        return f"service/{self.namespace}/{self.name}/grpc/{self.keys.pool}/ipv{family:d}"

    @property
    def labels(self) -> dict[str, str]:
        """The labels for the Service's allocations."""
        return {"namespace": self.namespace, "service": self.name, **MANAGED}


class ServiceStore:
    """Allocates and releases Service addresses. Calls for the same Service or sharing key are serialized."""

    def __init__(self) -> None:
        self._locks: WeakValueDictionary[tuple[str, ...], asyncio.Lock] = WeakValueDictionary()

    async def allocate(
        self, holder: PoolService, requested: Mapping[Family, str | None], sharing_key: str
    ) -> list[str]:
        """
        Returns an address for each requested family: the Service's current address, or else a new one.

        Args:
            holder: The Service.
            requested: For each family, a specific address in canonical form, or None for any address.
            sharing_key: The Service's sharing key, if any. It affects only new addresses.

        Raises:
            RefusedError: the allocation failed. The Service keeps its current addresses, and any new ones are
                released again if the daemons allow that.
        """
        async with self._lock("service", holder.keys.pool, holder.namespace, holder.name):
            return await run_to_completion(self._allocate(holder, requested, sharing_key))

    async def release(self, holder: PoolService, requested: Mapping[Family, str | None]) -> None:
        """
        Releases the given addresses, if the Service has them. Raises `RefusedError`.

        A value of None in `requested` matches any address of that family.
        """
        async with self._lock("service", holder.keys.pool, holder.namespace, holder.name):
            await run_to_completion(self._release(holder, requested))

    async def addresses(self, holder: PoolService) -> dict[Family, str]:
        """Returns the Service's current address for each family. Raises `RefusedError`."""
        return {family: address for family in Family if (address := await _address(holder, family))}

    async def _allocate(
        self, holder: PoolService, requested: Mapping[Family, str | None], sharing_key: str
    ) -> list[str]:
        addresses = {family: address for family in requested if (address := await _address(holder, family))}
        for family, address in addresses.items():
            if requested[family] not in {None, address}:
                raise RefusedError(
                    Reason.CONFLICT,
                    f"Service {holder.namespace}/{holder.name} has {address} already. "
                    f"Release it before you ask for {requested[family]}.",
                )
        attempted: dict[Family, None] = {}
        try:
            for family in [family for family in requested if family not in addresses]:
                attempted[family] = None
                addresses[family] = await self._allocate_family(
                    holder, family, requested[family], sharing_key
                )
        except DaemonError:
            # If the rollback fails too, the new addresses stay allocated to the Service until its next call.
            with suppress(DaemonError):
                await self._release(holder, attempted)
            raise
        return [addresses[family] for family in requested]

    async def _allocate_family(
        self, holder: PoolService, family: Family, address: str | None, sharing_key: str
    ) -> str:
        keys = holder.keys
        # A crash may have left behind a share whose shared address does not exist, so remove that share
        # first.
        await self._release_family(holder, family, None)
        if not sharing_key:
            return await keys.allocate(holder.key(family), holder.labels, keys.pool, address or family)
        async with self._lock("sharing", keys.pool, sharing_key):
            shared = await _shared_key(keys, family, address, sharing_key)
            shares = await keys.ensure_pool(
                SHARES_POOL, SHARES_RANGE, manual=True, gateway="none", labels=MANAGED
            )
            labels = {SHARING_LABEL: sharing_key, **MANAGED}
            await keys.allocate(
                holder.key(family), {**holder.labels, **labels, SHARE_OF_LABEL: shared}, pool=shares
            )
            return await keys.allocate(shared, labels, keys.pool, address or family)

    async def _release(self, holder: PoolService, requested: Mapping[Family, str | None]) -> None:
        """Releases the given addresses. If one release fails, the others still run before this raises."""
        errors: list[DaemonError] = []
        for family, address in requested.items():
            try:
                await self._release_family(holder, family, address)
            except DaemonError as error:
                errors.append(error)
        if errors:
            raise errors[0]

    async def _release_family(self, holder: PoolService, family: Family, address: str | None) -> None:
        """Releases a Service's address or share. The last share also releases the shared address."""
        keys = holder.keys
        entry = await keys.find(holder.key(family))
        if entry is None:
            return
        if SHARE_OF_LABEL not in entry.labels:
            if address in {None, entry.address}:
                await keys.release(entry)
            return
        async with self._lock("sharing", keys.pool, entry.labels[SHARING_LABEL]):
            shared = await keys.find(entry.labels[SHARE_OF_LABEL])
            if shared is not None:
                if address not in {None, shared.address}:
                    return
                if await keys.find_other(SHARE_OF_LABEL, shared.key, except_key=entry.key) is None:
                    await keys.release(shared)
            await keys.release(entry)

    def _lock(self, *name: str) -> asyncio.Lock:
        return self._locks.setdefault(name, asyncio.Lock())


async def _address(holder: PoolService, family: Family) -> str | None:
    """Returns the Service's address of one family, whether exclusive or shared, or None."""
    entry = await holder.keys.find(holder.key(family))
    if entry is not None and SHARE_OF_LABEL in entry.labels:
        entry = await holder.keys.find(entry.labels[SHARE_OF_LABEL])
    return entry.address if entry else None


async def _shared_key(keys: Keys, family: Family, address: str | None, sharing_key: str) -> str:
    """
    Returns the allocation key for a shared address.

    One sharing key can have several addresses, if its Services request specific ones.
    """
    digest = hashlib.sha256(sharing_key.encode()).hexdigest()[:32]
    base_key = f"service/shared/grpc/{keys.pool}/ipv{family:d}-{digest}"
    if address is None:
        return base_key
    holder = await keys.find_by_address(address)
    if holder is not None and holder.key.startswith(base_key):
        return holder.key
    return base_key if await keys.find(base_key) is None else f"{base_key}-{address}"
