"""
Stores the addresses of PureLB's Services at the daemons, and nothing in this process.

A Service has one key for each pool and family. Without a sharing key, this key has the address. With one, the
address has a key of its own, and the key of each Service is a *share*: an allocation of a dummy address whose
label names that key. A share is written before its address and released after it, so that no address is left
without a Service if the process is killed in between.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Coroutine, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import TypeVar
from weakref import WeakValueDictionary

from ring.address import Family
from weaveipam.client.errors import DaemonError, RefusedError
from weaveipam.core.protocol.refusals import Reason
from weaveipam.integrations.address_manager import SHARING_LABEL
from weaveipam.integrations.grpc.keys import Keys

T = TypeVar("T")

MANAGED = {"weaveipam.io/managed-by": "grpc"}
SHARE_OF = "weaveipam.io/share-of"
"""The label of a share. Its value is the key of the shared address."""
SHARES_POOL = "grpc-shares"
SHARES_RANGE = "100:0:0:1::/64"
"""The dummy prefix of IPv6, which no host uses."""


@dataclass(frozen=True, slots=True)
class PoolService:
    """A Service in a pool."""

    keys: Keys
    namespace: str
    name: str

    def key(self, family: Family) -> str:
        """The key of its address or share."""
        return f"service/{self.namespace}/{self.name}/grpc/{self.keys.pool}/ipv{family:d}"

    @property
    def labels(self) -> dict[str, str]:
        """The labels of its allocations."""
        return {"namespace": self.namespace, "service": self.name, **MANAGED}


class ServiceStore:
    """Allocates and releases addresses. Calls for one Service or sharing key run one after the other."""

    def __init__(self) -> None:
        self._locks: WeakValueDictionary[tuple[str, ...], asyncio.Lock] = WeakValueDictionary()

    async def allocate(
        self, holder: PoolService, wanted: Mapping[Family, str | None], sharing_key: str
    ) -> list[str]:
        """
        Returns an address for each family: the one that the Service has, or a new one.

        Args:
            holder: The Service.
            wanted: An address in its usual form, or None for any.
            sharing_key: Matters only for new addresses.

        Raises:
            RefusedError: the Service keeps what it had, and gets nothing new.
        """
        async with self._lock("service", holder.keys.pool, holder.namespace, holder.name):
            return await _to_its_end(self._allocate(holder, wanted, sharing_key))

    async def release(self, holder: PoolService, wanted: Mapping[Family, str | None]) -> None:
        """Takes these addresses from a Service, if it has them. None: any. Raises `RefusedError`."""
        async with self._lock("service", holder.keys.pool, holder.namespace, holder.name):
            await _to_its_end(self._release(holder, wanted))

    async def addresses(self, holder: PoolService) -> dict[Family, str]:
        """The addresses of a Service. Raises `RefusedError`."""
        return {family: address for family in Family if (address := await _address(holder, family))}

    async def _allocate(
        self, holder: PoolService, wanted: Mapping[Family, str | None], sharing_key: str
    ) -> list[str]:
        held = {family: address for family in wanted if (address := await _address(holder, family))}
        for family, address in held.items():
            if wanted[family] not in {None, address}:
                raise RefusedError(
                    Reason.CONFLICT,
                    f"Service {holder.namespace}/{holder.name} has {address} already. "
                    f"Release it before you ask for {wanted[family]}.",
                )
        begun: dict[Family, None] = {}
        try:
            for family in [family for family in wanted if family not in held]:
                begun[family] = None
                held[family] = await self._take(holder, family, wanted[family], sharing_key)
        except DaemonError:
            with suppress(DaemonError):  # what remains belongs to the Service, until its next call
                await self._release(holder, begun)
            raise
        return [held[family] for family in wanted]

    async def _take(self, holder: PoolService, family: Family, address: str | None, sharing_key: str) -> str:
        keys = holder.keys
        await self._drop(holder, family, None)  # a share without an address, left by a killed process
        if not sharing_key:
            return await keys.allocate(holder.key(family), holder.labels, keys.pool, address or family)
        async with self._lock("sharing", keys.pool, sharing_key):
            shared = await _shared_key(keys, family, address, sharing_key)
            shares = await keys.provide(
                SHARES_POOL, SHARES_RANGE, manual=True, gateway="none", labels=MANAGED
            )
            labels = {SHARING_LABEL: sharing_key, **MANAGED}
            await keys.allocate(
                holder.key(family), {**holder.labels, **labels, SHARE_OF: shared}, pool=shares
            )
            return await keys.allocate(shared, labels, keys.pool, address or family)

    async def _release(self, holder: PoolService, wanted: Mapping[Family, str | None]) -> None:
        """Releases as much as it can, even if the daemon of one family is away."""
        refusals: list[DaemonError] = []
        for family, address in wanted.items():
            try:
                await self._drop(holder, family, address)
            except DaemonError as error:
                refusals.append(error)
        if refusals:
            raise refusals[0]

    async def _drop(self, holder: PoolService, family: Family, address: str | None) -> None:
        keys = holder.keys
        own = await keys.find(holder.key(family))
        if own is None:
            return
        if SHARE_OF not in own.labels:
            if address in {None, own.address}:
                await keys.release(own)
            return
        async with self._lock("sharing", keys.pool, own.labels[SHARING_LABEL]):
            shared = await keys.find(own.labels[SHARE_OF])
            if shared is not None:
                if address not in {None, shared.address}:
                    return
                if await keys.another(SHARE_OF, shared.key, than=own.key) is None:
                    await keys.release(shared)
            await keys.release(own)

    def _lock(self, *name: str) -> asyncio.Lock:
        return self._locks.setdefault(name, asyncio.Lock())


async def _address(holder: PoolService, family: Family) -> str | None:
    """The address that a Service has, alone or with others."""
    entry = await holder.keys.find(holder.key(family))
    if entry is not None and SHARE_OF in entry.labels:
        entry = await holder.keys.find(entry.labels[SHARE_OF])
    return entry.address if entry else None


async def _shared_key(keys: Keys, family: Family, address: str | None, sharing_key: str) -> str:
    """The key of a shared address. A sharing key can have several, if Services name their addresses."""
    digest = hashlib.sha256(sharing_key.encode()).hexdigest()[:32]
    usual = f"service/shared/grpc/{keys.pool}/ipv{family:d}-{digest}"
    if address is None:
        return usual
    holder = await keys.holder(address)
    if holder is not None and holder.key.startswith(usual):
        return holder.key
    return usual if await keys.find(usual) is None else f"{usual}-{address}"


async def _to_its_end(work: Coroutine[object, object, T]) -> T:
    """Awaits work that goes on if the client has gone, so that it is never half done."""
    task = asyncio.ensure_future(work)
    try:
        return await asyncio.shield(task)
    except asyncio.CancelledError:
        await asyncio.gather(asyncio.shield(task), return_exceptions=True)
        raise
