"""
Each public operation, once and without I/O: its arguments, its request, and how its answer is read.

`Client` and `AsyncClient` make a method of each function, with the same signature and docstring.
Every request here can be repeated safely. That is why none releases by address alone: after the first
attempt, another key could have the address.
"""

from __future__ import annotations

import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import UTC, date, datetime, time
from ipaddress import ip_address, ip_network
from typing import TYPE_CHECKING, Any, Generic, Literal, NamedTuple, TypeVar

from weaveipam.client.documents import Document
from weaveipam.client.errors import IncompleteError, InvalidRequestError, NoSuchPoolError
from weaveipam.client.results import (
    AddressRange,
    Allocation,
    History,
    IPAddress,
    IPNetwork,
    Lookup,
    Pool,
    PoolUsage,
    SilentMember,
    allocation_of,
    history_of,
    local_lookup_of,
    lookup_of,
    plain,
    pool_of,
    silent_member_of,
    usage_of,
)
from weaveipam.client.sync_transport import target_of
from weaveipam.core.protocol.refusals import Reason

if TYPE_CHECKING:  # so that the client starts sooner
    from weaveipam.client import responses

T = TypeVar("T")
WAIT_S_MAX = 86_400.0
"""The daemon refuses a longer wait at once."""


class Call(NamedTuple, Generic[T]):
    """One request, and how to read its answer."""

    method: str
    target: str
    read: Callable[[Any], T | Call[T]]
    """Returns the result, or the next request."""
    body: object = None
    wait_s: float | None = None
    """How long the daemon may wait, if the request says so."""
    not_found: T | None = None
    """The result in place of the refusal `not-found`. None: it is raised."""
    instead: Call[T] | None = None
    """COMPAT(0.2.0, running): the fallback request if the daemon lacks the route and returns `not-found`."""

    @property
    def waits_s(self) -> float:
        """The time that is added to the timeout."""
        return self.wait_s if self.wait_s and 0 < self.wait_s <= WAIT_S_MAX else 0.0


def call(
    read: Callable[[Any], T],
    method: str,
    *path: str,
    body: object = None,
    wait: float | None,
    **query: object,
) -> Call[T]:
    """The request for a path below `/v1`. Parameters that are None are left out."""
    if not all(path):
        raise InvalidRequestError(Reason.INVALID.value, "the key or name is empty")
    return Call(method, target_of(*path, wait_s=wait, **query), read, plain(body), wait)


def _own_name(status: responses.Status) -> str:
    return status["name"]


OWN_NAME: Call[str] = Call("GET", target_of("status"), _own_name)
"""The name of the daemon that is asked."""


# Allocations


def allocate(  # noqa: PLR0913 - one keyword for each field of the request
    key: str,
    *,
    pool: str | Sequence[str] | None = None,
    network: str | None = None,
    family: int | Literal["dual"] | None = None,
    within: str | IPNetwork | AddressRange | None = None,
    prefix_length: int | None = None,
    selector: str | None = None,
    fallback: bool = False,
    kind: str | None = None,
    index: int | None = None,
    name: str | None = None,
    sticky: bool = False,
    cluster_key: bool = False,
    durable: bool = False,
    labels: Mapping[str, str] | None = None,
    ttl: int | None = None,
    wait: float | None = None,
) -> Call[Allocation]:
    """
    Allocates an address for a key. If the key has one already, returns that and renews its `ttl`.

    Args:
        key: Names the user of the address: 1 to 512 bytes of UTF-8.
        pool: Only from this pool, or from the first of these that has a free address.
        network: The address space. Default: `default`.
        family: 4, 6, or `dual` for one address of each. Default: 4 if the pools have it, otherwise 6.
        within: Only from this range of the pools. It also decides the family.
        prefix_length: An aligned block of this length, in place of one address.
        selector: Only from pools with these labels, such as `zone=a,!gpu`.
        fallback: Use other pools if the named ones are full.
        kind: What the address is for, in nested pools.
        index: The address at this position in the pool, from 0.
        name: The name for which an address is pre-allocated or kept.
        sticky: After a release, keep the address for the name or key, at any daemon.
        cluster_key: The key is the same one at every daemon. Otherwise each daemon has its own keys.
        durable: The allocation also survives a power cut, and the loss of its daemon.
        labels: Stored with the allocation.
        ttl: Seconds after which it is released, unless you ask again. Default: never.
        wait: Seconds that the daemon may wait for other daemons. Default: 8.

    Raises:
        ExhaustedError: no address is free.
        NoSuchPoolError: no pool serves the request.
        ConflictError: the key has an allocation that does not fit the request.
    """
    source = {"pool" if isinstance(pool, str) else "pools": pool, "selector": selector, "fallback": fallback}
    what = {"family": family, "within": within, "prefix_length": prefix_length, "kind": kind, "index": index}
    user = {"key": key, "network": network, "name": name, "sticky": sticky, "cluster_key": cluster_key}
    return allocation({**user, **source, **what, "durable": durable, "labels": labels, "ttl": ttl}, wait)


def claim(  # noqa: PLR0913 - one keyword for each field of the request
    key: str,
    address: str | IPAddress | IPNetwork | Sequence[str | IPAddress],
    *,
    pool: str | Sequence[str] | None = None,
    network: str | None = None,
    kind: str | None = None,
    name: str | None = None,
    sticky: bool = False,
    cluster_key: bool = False,
    durable: bool = False,
    labels: Mapping[str, str] | None = None,
    ttl: int | None = None,
    wait: float | None = None,
) -> Call[Allocation]:
    """
    Allocates exactly this address, this block such as `10.0.0.16/28`, or all of these addresses.

    The other arguments are those of `allocate`.

    Raises:
        InUseError: another key has it.
        NotOwnerError: the daemon that owns it cannot be reached.
        NotFoundError: it is in no pool.
        ConflictError: the key has other addresses.
    """
    source = {"pool" if isinstance(pool, str) else "pools": pool, "kind": kind, **_exactly(address)}
    user = {"key": key, "network": network, "name": name, "sticky": sticky, "cluster_key": cluster_key}
    return allocation({**user, **source, "durable": durable, "labels": labels, "ttl": ttl}, wait)


def _exactly(address: object) -> Document:
    if isinstance(address, list | tuple):
        return {"addresses": address}
    if "/" not in str(address):
        return {"address": str(address)}
    try:
        block = ip_network(str(address))
    except ValueError as error:
        detail = f"address: {error}. Specify an address without a prefix length, or a whole block"
        raise InvalidRequestError(Reason.INVALID.value, detail) from None
    length = block.prefixlen if block.num_addresses > 1 else None
    return {"address": block.network_address, "prefix_length": length}


def allocation(fields: Document, wait: float | None) -> Call[Allocation]:
    """The request for an allocation, from the fields of the HTTP API."""
    # Omit defaults, so that adding a field does not break requests to daemons that would reject it.
    body = {name: value for name, value in fields.items() if value is not None and value is not False}
    return call(allocation_of, "POST", "allocations", body=body, wait=wait)


def release(
    key: str | Allocation, *, network: str | None = None, node: str | None = None, wait: float | None = None
) -> Call[Allocation | None]:
    """
    Releases the addresses of a key. Returns what it had, or None if it had nothing.

    Args:
        key: An allocation is released at the daemon that has it, and only if its key still has its address.
            A text is a key of the daemon that you ask, or else a cluster-wide key.
        network: Default: `default`.
        node: The daemon that has the key, if that is a text.
        wait: Seconds that another daemon has to answer. Default: 2.

    Raises:
        IncompleteError: `node`, or the daemon that may have the allocation, did not answer.
    """
    if isinstance(key, Allocation):
        exactly = {"network": network or key.network, "address": key.addresses[0].address}
        anywhere = call(_released, "DELETE", "cluster", "keys", key.key, wait=wait, **exactly)
        return anywhere._replace(instead=_release_at_holder(key, network or key.network, wait))
    at_node = release_at(key, network=network, node=node, wait=wait)
    if node:
        return at_node
    # Silence is no error: a daemon that is cut off must be able to repeat a release.
    anywhere = call(_first_released, "DELETE", "cluster", "keys", key, network=network, wait=wait)
    return anywhere._replace(instead=at_node)


def _release_at_holder(allocation: Allocation, network: str, wait: float | None) -> Call[Allocation | None]:
    """Looks up the address, and releases the key at the daemon where it still has it."""

    def read(response: responses.ClusterFinding) -> Call[Allocation | None] | None:
        found = lookup_of(response)
        for held in found.allocations:
            if held.key == allocation.key:
                return release_at(held, wait=wait)
        if found.unanswered:
            raise IncompleteError([*found.unanswered])
        return None

    target = lookup(allocation.addresses[0].address, network=network, wait=wait).target
    return Call("GET", target, read, wait_s=wait)


def release_at(
    key: str | Allocation, *, network: str | None = None, node: str | None = None, wait: float | None = None
) -> Call[Allocation | None]:
    """As `release`, of whatever a key has at one daemon: `node`, that of the allocation, or the asked one."""
    if isinstance(key, Allocation):
        network, node, key = network or key.network, node or key.node, key.key
    if not node:
        return call(_first_released, "DELETE", "allocations", key, network=network, wait=None)
    return call(_released, "DELETE", "cluster", "allocations", key, network=network, node=node, wait=wait)


def _released(response: responses.ClusterReleased) -> Allocation | None:
    if response["unanswered"]:
        raise IncompleteError([*map(silent_member_of, response["unanswered"])])
    return _first_released(response)


def _first_released(response: responses.Released) -> Allocation | None:
    return next(map(allocation_of, response["released"]), None)


def lookup(
    subject: str | IPAddress,
    *,
    network: str | None = None,
    local: bool = False,
    partial: bool | None = None,
    wait: float | None = None,
) -> Call[Lookup]:
    """
    Finds the allocations of an address, a key or `NAMESPACE/POD`, in the whole cluster.

    Args:
        subject: The address, key or pod.
        network: Default: `default` for an address, and all networks for a key.
        local: Ask no other daemon. This finds no pods, and keys only in one network.
        partial: For the case that nothing is found while members do not answer. False: it is an error.
            True: you read `unanswered` yourself. Default: a RuntimeWarning.
        wait: Seconds that the other daemons have to answer. Default: 2.

    Raises:
        NotFoundError: the address is in no pool.
        IncompleteError: see `partial`.
    """

    def read(response: responses.ClusterFinding) -> Lookup:
        found = lookup_of(response)
        if found.unanswered and not found.allocations and not partial:
            error = IncompleteError([*found.unanswered])
            if partial is False:
                raise error
            warnings.warn(f"a lookup is incomplete: {error.detail}", RuntimeWarning, stacklevel=1)
        return found

    if not local:
        return call(read, "GET", "cluster", "lookup", str(subject), network=network, wait=wait)
    here = call(local_lookup_of, "GET", "lookup", str(subject), network=network, wait=None)
    try:
        ip_address(str(subject))
    except ValueError:
        return here._replace(not_found=Lookup())  # as the cluster answers for a key that has nothing
    return here


def history(
    subject: str | IPAddress,
    *,
    at: datetime | date | None = None,
    until: datetime | date | None = None,
    local: bool = False,
    wait: float | None = None,
) -> Call[History]:
    """
    Finds the present and the ended allocations of an address, a key, `NAMESPACE/NAME` or a container.

    Args:
        subject: It is sought at all daemons, in all networks.
        at: Only those that existed in this second, or on this day. Without a zone, it is local time.
        until: Only those that existed at any time from `at` to this one.
        local: Ask only this daemon.
        wait: Seconds that the other daemons have to answer. Default: 2.
    """
    end = until or at
    first, last = at and _moment(at, time.min), end and _moment(end, time.max)
    query = {"at": first, "until": last, "local": "true" if local else None}
    return call(history_of, "GET", "cluster", "history", str(subject), wait=wait, **query)


def _moment(when: date, of_day: time) -> str:
    """A time as the daemon reads it. A day stands for this local time on it."""
    moment = when if isinstance(when, datetime) else datetime.combine(when, of_day)
    return moment.astimezone(UTC).isoformat()


class Listing:
    """One list of allocations. The runner sends `request`, and passes each entry of the answer to `read`."""

    def __init__(self, query: Document, wait: float | None, *, local: bool, partial: bool) -> None:
        self.is_local = local
        """Whether `request` needs `OWN_NAME`."""
        self.has_begun = False
        """Whether an allocation was read, so that the request cannot be repeated."""
        self._query, self._wait, self._partial = query, wait, partial
        self._unanswered: dict[SilentMember, None] = {}

    def request(self, own_name: str = "") -> Call[Document]:
        """The request. Its result is the whole answer."""
        query = {**self._query, "node": own_name} if own_name else self._query
        return call(dict, "GET", "cluster", "allocations", wait=self._wait, **query)

    def read(self, name: str, entry: Any) -> Iterator[Allocation]:
        """The allocation, if an entry of the list of this name is one."""
        if name == "allocations":
            self.has_begun = True
            yield allocation_of(entry)
        elif name == "unanswered":
            self._unanswered[silent_member_of(entry)] = None

    def end(self) -> None:
        """Raises IncompleteError if the list may lack allocations, and the caller wants all."""
        if self._unanswered and not self._partial:
            raise IncompleteError([*self._unanswered])


def allocations(  # noqa: PLR0913 - one keyword for each filter
    *,
    pool: str | None = None,
    network: str | None = None,
    label: str | None = None,
    namespace: str | None = None,
    within: str | IPAddress | IPNetwork | AddressRange | None = None,
    node: str | None = None,
    local: bool = False,
    partial: bool = False,
    wait: float | None = None,
) -> Listing:
    """
    Iterates over the allocations of the whole cluster. They arrive page by page, so any number works.

    Args:
        pool: Only those with an address of this pool.
        network: Default: all networks; with `within`, `default`.
        label: Only those with this label, as `NAME=VALUE`.
        namespace: Only those of this namespace of Kubernetes.
        within: Only those with an address in this range. Only daemons with addresses there are asked.
        node: Only those of this daemon.
        local: Only those of the daemon that you ask.
        partial: It is no error if members do not answer.
        wait: Seconds that the other daemons have for each page. Default: 2.

    Raises:
        IncompleteError: after the last allocation, if members did not answer.
    """
    if local and node:
        raise InvalidRequestError(Reason.INVALID.value, "use either `node` or `local`")
    query = {"pool": pool, "network": network, "label": label, "namespace": namespace, "node": node}
    return Listing({**query, "range": within}, wait, local=local, partial=partial)


# Pools and networks


def pools() -> Call[list[Pool]]:
    """All pools, sorted by name."""
    return call(lambda response: [*map(pool_of, response)], "GET", "pools", wait=None)


def pool(name: str) -> Call[Pool]:
    """One pool. Raises NoSuchPoolError if there is none of this name."""

    def read(response: Sequence[responses.Pool]) -> Pool:
        for document in response:
            if document["name"] == name:
                return pool_of(document)
        detail = f"there is no pool {name}. To list the pools: weaveipam pools"
        raise NoSuchPoolError(Reason.NO_SUCH_POOL.value, detail)

    return call(read, "GET", "pools", wait=None)


def usage(*, wait: float | None = None) -> Call[list[PoolUsage]]:
    """How full each pool is, in each family. The other daemons have `wait` seconds to answer; default: 2."""

    def read(response: responses.ClusterPools) -> list[PoolUsage]:
        return [*map(usage_of, response["pools"])]

    return call(read, "GET", "cluster", "pools", wait=wait)


def create_pool(name: str, ranges: object, *, wait: float | None = None, **settings: object) -> Call[Pool]:
    """
    Creates a pool. It is no error if it exists with the same settings.

    Args:
        name: Unique in the cluster.
        ranges: One range or a list, as strings or `ipaddress` objects. `/26` is a free block of `parent`.
        wait: Seconds for the decision of the members. Default: 8.
        settings: Other keys of a pool in the configuration, such as `gateway`, `exclude` or `labels`.

    Raises:
        ConflictError: it exists with other settings.
        InvalidRequestError: a setting is unknown or wrong.
    """
    return call(_changed, "POST", "pools", body={"name": name, "ranges": ranges, **settings}, wait=wait)


def update_pool(
    name: str, *, drain: bool = False, wait: float | None = None, **settings: object
) -> Call[Pool]:
    """
    Changes some settings of a pool, such as `disabled=True`. None returns a setting to its default.

    Args:
        name: Of the pool.
        drain: Stop giving out the addresses that the pool loses, and wait until they are free.
        wait: Seconds for that, and for the decision of the members. Default: 8.
        settings: Keys of a pool. With `ranges`, repeat those that belong to them, such as `gateway`.

    Raises:
        NoSuchPoolError: it does not exist.
        InUseError: it would lose addresses that are in use.
    """
    return call(_changed, "PATCH", "pools", name, body=settings, drain=_switch(drain), wait=wait)


def replace_pool(
    name: str, settings: Mapping[str, object], *, drain: bool = False, wait: float | None = None
) -> Call[Pool]:
    """Replaces all settings of a pool. Other arguments and errors are those of `update_pool`."""
    return call(_changed, "PUT", "pools", name, body=settings, drain=_switch(drain), wait=wait)


def delete_pool(name: str, *, drain: bool = False, wait: float | None = None) -> Call[None]:
    """Deletes a pool, if it exists. Raises InUseError while addresses are in use; see `update_pool`."""
    return call(_nothing, "DELETE", "pools", name, drain=_switch(drain), wait=wait)


def create_network(name: str, *, wait: float | None = None) -> Call[None]:
    """Creates a network, unless it exists. Pools of different networks can have the same addresses."""
    return call(_nothing, "POST", "networks", body={"name": name}, wait=wait)


def delete_network(name: str, *, wait: float | None = None) -> Call[None]:
    """Deletes a network, if it exists. Raises InUseError while it has pools."""
    return call(_nothing, "DELETE", "networks", name, wait=wait)


def _changed(response: responses.PoolChanged) -> Pool:
    assert response["pool"] is not None, "only a deletion has no pool"
    return pool_of(response["pool"])


def _nothing(_answer: Document) -> None:
    return None


def _switch(is_on: bool) -> str | None:
    return "true" if is_on else None
