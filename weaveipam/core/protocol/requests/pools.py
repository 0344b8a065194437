"""Requests to list and change pools and networks."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeAlias

from ring.address import Family
from weaveipam.core.protocol.values import MemberBlock, Pool, RingId


@dataclass(frozen=True, slots=True)
class PoolPage:
    """Selects one page of the pools, which are sorted by name."""

    after: str
    """The name of the last pool on the previous page, or empty for the first page."""
    limit: int


@dataclass(frozen=True, slots=True)
class GetPools:
    """Lists the pools and their usage."""

    only: tuple[str, ...] | None = None
    """The names of the pools to list, or None for all pools. Unknown names are ignored."""
    wait_s: float = 0.0
    """How many seconds the daemon may spend checking for missed changes. With 0, it responds immediately."""
    page: PoolPage | None = None
    """The page to return when all pools are listed."""
    containing: tuple[Family, int] | None = None
    """Adds the pools that contain this address, in any network, to those in `only`."""
    starting_with: tuple[str, int] | None = None
    """A prefix and a limit. Adds the first pools whose names have that prefix to those in `only`."""
    with_managed: bool = False
    """Whether to add the pools for Services, machines and sticky names to those in `only`."""


@dataclass(frozen=True, slots=True)
class ChangePool:
    """
    Creates, changes or deletes a pool. The response is `PoolChanged`, once the change has been decided.

    The request also succeeds if the change has already been made.
    """

    name: str
    base: Pool | None
    """
    The pool as the client last saw it, or None if it did not exist.

    If the current pool differs, the request is rejected as a conflict.
    """
    wanted: Pool | None
    """The new pool, or None to delete the pool."""
    drain: bool = False
    """
    Whether to wait until the addresses that are removed from the pool have been released.

    Otherwise the change is rejected while any of them is in use.
    """
    wait_s: float = 8.0
    """How many seconds the change may take. After that it is withdrawn, if that is still possible."""
    beside: tuple[Pool, ...] = ()
    """Additional pools to create atomically in the same decision."""


@dataclass(frozen=True, slots=True)
class PoolUse:
    """A pool and its usage, counted in addresses."""

    pool: Pool
    size: int
    """The allocatable addresses in the whole cluster. Excluded addresses do not count."""
    owned: int
    """The part of `size` that this daemon owns."""
    used: int
    """The part of `owned` that is allocated."""
    cooling: int
    """The part of `owned` that was released and is cooling down."""
    unreachable: int
    """The part of `size` that no client can get, because its owner is not alive."""
    withheld: int = 0
    """The part of `owned` that no client can get, for example because it is in use at another daemon."""
    reserved: int = 0
    """The part of `owned` that is free, but only for clients that request those addresses specifically."""
    parent: str = ""
    """The name of the pool that contains this one, or empty if there is none."""
    blocks: tuple[MemberBlock, ...] = ()
    """The nodes' blocks, sorted by family and address. Empty if the pool is not divided among the nodes."""
    spare: int = 0
    """The part of `owned` that is free but unavailable here: gateways, and addresses outside any block."""
    boot_reserve: int = 0
    """The part of `free` that is in the boot reserve, and that only containers normally get."""
    quarantined: int = 0
    """The part of `free` that is in quarantine, and that clients get last."""

    @property
    def free(self) -> int:
        """The part of `owned` that this daemon's clients can get."""
        return self.owned - self.used - self.cooling - self.withheld - self.reserved - self.spare


@dataclass(frozen=True, slots=True)
class PoolList:
    """The response to `GetPools`, sorted by name."""

    pools: tuple[PoolUse, ...]


@dataclass(frozen=True, slots=True)
class PoolChanged:
    """The response to `ChangePool`."""

    pool: Pool | None
    """The pool after the change, or None if it does not exist."""


@dataclass(frozen=True, slots=True)
class ChangeNetwork:
    """
    Creates or deletes a network. The response is `NetworkChanged`, once the change has been decided.

    The request also succeeds if the change has already been made.
    """

    name: str
    exists: bool
    """True to create the network, or False to delete it. Only a network without pools can be deleted."""
    wait_s: float = 8.0
    """How many seconds the change may take. See `ChangePool.wait_s`."""


@dataclass(frozen=True, slots=True)
class GetNetworks:
    """Lists the networks."""

    only: str | None = None
    """The name of the only network to list, if it exists, or None for all networks."""


@dataclass(frozen=True, slots=True)
class NetworkChanged:
    """The response to `ChangeNetwork`."""

    name: str
    exists: bool
    """Whether the network exists now."""


@dataclass(frozen=True, slots=True)
class NetworkView:
    """A network and its usage, counted in addresses."""

    name: str
    pools: tuple[str, ...]
    """The names of the network's pools, sorted."""
    rings: tuple[RingId, ...]
    """One ring for each address family that the pools use, sorted."""
    size: int
    """The allocatable addresses in the whole cluster."""
    owned: int
    """The part of `size` that this daemon owns."""
    used: int
    """The part of `owned` that is in use."""


@dataclass(frozen=True, slots=True)
class Networks:
    """The response to `GetNetworks`, sorted by name."""

    networks: tuple[NetworkView, ...]


Change: TypeAlias = ChangePool | ChangeNetwork
"""The requests that need a decision of the cluster."""
