"""The response types for pools and networks."""

from typing import NotRequired, TypedDict

from weaveipam.client.responses.common import (
    DaemonState,
    Family,
    PoolDefinition,
)


class ChangedPool(TypedDict):
    """A pool, without usage counts."""

    name: str
    """The name of the pool."""
    network: str
    """The name of the network."""
    kind: str | None
    """The pool's kind, if it can be nested."""
    disabled: bool
    """Whether the pool has stopped allocating new addresses."""
    definition: PoolDefinition
    """All settings, as in the configuration."""
    ranges: list[str]
    """The pool's address ranges."""
    excluded: list[str]
    """Addresses that are never allocated."""
    reserved: list[str]
    """Addresses that are allocated only when a request specifies them."""
    gateways: list[str]
    """The gateways of the pool's ranges."""
    hold: list[str]
    """The addresses in `reserved` that only a restore can claim. They are not part of `definition`."""


class Pool(ChangedPool):
    """A pool, as seen by this daemon. The counts exclude the addresses of pools that are nested in it."""

    parent: str | None
    """The pool that this pool is nested in."""
    size: int
    """The number of allocatable addresses in the whole cluster."""
    unreachable: int
    """
    The number of addresses whose owner is unreachable, or that are being transferred to this daemon. It is 0
    for a pool that only Services use, because they get those addresses too.
    """
    owned: int
    """
    The number of addresses that this daemon owns. `used`, `cooling`, `free`, `set_apart`, `withheld` and
    `spare` count only these addresses.
    """
    used: int
    """The number of allocated addresses."""
    cooling: int
    """The number of released addresses that are in their cooldown."""
    free: int
    """The number of addresses that are available to any request."""
    set_apart: int
    """The number of free addresses that a request must specify by address or by name."""
    withheld: int
    """The number of addresses that are withheld because of a conflict."""
    spare: int
    """With `per_node`, the number of addresses outside the node's own block."""
    blocks: dict[str, list[str]] | None
    """The blocks of each node, by node name."""


class PoolChanged(TypedDict):
    """The result of a pool change."""

    pool: ChangedPool | None
    """The pool after the change, or null if it was deleted."""
    warnings: NotRequired[list[str]]
    """Present if excluded or reserved addresses or a gateway were freed, or if a setting is ignored."""


class PoolChanges(DaemonState):
    """The pools that have changed. `pools` and `last` are valid only if the state is `ready`."""

    pools: list[Pool]
    """The pools that were created or changed after the position. Empty without `after`."""
    deleted: list[str]
    """The names of the pools that were deleted after the position."""
    complete: bool
    """
    Whether `pools` contains all pools. It does in the first response, after the daemon has restarted or a
    member was removed, and if you are more than 10,000 changes behind.
    """
    last: str
    """The position to pass as `after` in the next request."""


class Network(TypedDict):
    """An independent address space."""

    name: str
    """The name of the network."""
    pools: list[str]
    """The names of the network's pools."""
    families: list[Family]
    """The address families of the network's pools."""
    size: int
    """The number of allocatable addresses in the whole cluster."""
    owned: int
    """The number of addresses that this daemon owns."""
    used: int
    """The number of this daemon's addresses that are allocated."""


class NetworkChanged(TypedDict):
    """The result of creating or deleting a network."""

    name: str
    """The name of the network."""
    exists: bool
    """Whether the network exists now."""
