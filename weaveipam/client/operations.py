"""
The public client operations: their arguments, their HTTP requests, and how their responses are parsed.

This module performs no I/O. Each operation is a function that returns a description of its request. `Client`
and `AsyncClient` turn each function into a method with the same signature and docstring, so the docstrings
describe what the method does.

Every request here is safe to retry. That is why there is no release by address alone: after the first
attempt, the address could have been allocated to another key.
"""

from __future__ import annotations

import warnings
from collections.abc import Callable, Iterator, Mapping, Sequence
from datetime import UTC, date, datetime, time
from ipaddress import ip_address, ip_network
from typing import TYPE_CHECKING, Any, Literal, TypeVar

from weaveipam.client.api import STATUS, Call, query_flag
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

if TYPE_CHECKING:  # not imported at run time, so that the client loads faster
    from weaveipam.client import responses

T = TypeVar("T")


def call(
    read: Callable[[Any], T],
    method: str,
    *path: str,
    body: object = None,
    wait: float | None,
    **query: object,
) -> Call[T]:
    """Builds a request for a path under `/v1`. Query parameters that are None are omitted."""
    if not all(path):
        raise InvalidRequestError(Reason.INVALID.value, "the key or name is empty")
    return Call(method, target_of(*path, wait_s=wait, **query), read, plain(body), wait)


def _own_name(status: responses.Status) -> str:
    return status["name"]


OWN_NAME: Call[str] = Call(STATUS.method, STATUS.target, _own_name)
"""The request for the name of the daemon that the client is connected to."""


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
    durable: bool | None = None,
    labels: Mapping[str, str] | None = None,
    ttl: int | None = None,
    wait: float | None = None,
) -> Call[Allocation]:
    """
    Allocates an address for a key, and returns the allocation.

    If the key already has an allocation, that allocation is returned and its `ttl` is renewed.

    Args:
        key: Your ID for the allocation, such as `web-1`: 1 to 512 bytes of UTF-8.
        pool: The pool to allocate from, or a list of pools. The first pool with a free address is used.
        network: The network (address space) to allocate in. Defaults to `default`.
        family: 4, 6, or `dual` for one address of each family. Defaults to 4 if the pools have IPv4
            addresses, and to 6 otherwise.
        within: Allocate only from this part of the pools. The range also determines the family.
        prefix_length: Allocate an aligned block with this prefix length instead of a single address.
        selector: Use only pools that match this label selector, such as `zone=a,!gpu`.
        fallback: Whether to use other pools if the specified pools are full.
        kind: With nested pools, the purpose of the address, which determines the kinds of pool to use.
        index: Allocate the address at this zero-based position in the pool.
        name: The name for which an address is preallocated, or kept by `sticky`.
        sticky: Whether to keep the address after a release, so that the same name or key gets it again on any
            daemon.
        cluster_key: Whether the key is cluster-wide, and so refers to the same allocation on every daemon. By
            default, keys are local to each daemon.
        durable: Whether the allocation must also survive a power failure and the loss of its daemon. By
            default it must, unless it has a `ttl` or the key is a container's.
        labels: Labels to store with the allocation.
        ttl: Seconds until the allocation is released automatically, unless you renew it by repeating the
            request. By default, it never expires.
        wait: Seconds that the daemon may wait for other daemons. Defaults to 8.

    Raises:
        ExhaustedError: no matching address is free.
        NoSuchPoolError: no pool matches the request.
        ConflictError: the key already has an allocation that does not match the request.
    """
    source = {"pool" if isinstance(pool, str) else "pools": pool, "selector": selector, "fallback": fallback}
    spec = {"family": family, "within": within, "prefix_length": prefix_length, "kind": kind, "index": index}
    identity = {"key": key, "network": network, "name": name, "sticky": sticky, "cluster_key": cluster_key}
    return allocation({**identity, **source, **spec, "durable": durable, "labels": labels, "ttl": ttl}, wait)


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
    durable: bool | None = None,
    labels: Mapping[str, str] | None = None,
    ttl: int | None = None,
    wait: float | None = None,
) -> Call[Allocation]:
    """
    Allocates a specific address (a static IP) for a key, and returns the allocation.

    `address` is a single address, a block such as `10.0.0.16/28`, or a list of addresses that are all
    allocated to the key. The other arguments are the same as for `allocate`.

    Raises:
        InUseError: the address is allocated to another key.
        NotOwnerError: the daemon that owns the address is unreachable.
        NotFoundError: the address is not in any pool.
        ConflictError: the key already has different addresses.
    """
    source = {"pool" if isinstance(pool, str) else "pools": pool, "kind": kind, **_address_fields(address)}
    identity = {"key": key, "network": network, "name": name, "sticky": sticky, "cluster_key": cluster_key}
    return allocation({**identity, **source, "durable": durable, "labels": labels, "ttl": ttl}, wait)


def _address_fields(address: object) -> Document:
    """Converts the `address` argument of `claim` to request fields."""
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
    """Builds an allocation request from the fields of the HTTP API's request body."""
    # Omit defaults, so that adding a field does not break requests to daemons that would reject it.
    body = {name: value for name, value in fields.items() if value is not None and value is not False}
    if fields.get("durable") is False:  # its default depends on the key
        body["durable"] = False
    return call(allocation_of, "POST", "allocations", body=body, wait=wait)


def release(
    key: str | Allocation, *, network: str | None = None, node: str | None = None, wait: float | None = None
) -> Call[Allocation | None]:
    """
    Releases the addresses of a key. Returns the released allocation, or None if there was none.

    Args:
        key: An `Allocation` or a key. An `Allocation` is released on whichever daemon holds it, and only if
            its key still has the same address. A string releases that key on the daemon that you are
            connected to, or else the cluster-wide key or the idle sticky name on whichever daemon holds it.
        network: The key's network. Defaults to the allocation's network, or to `default` for a string.
        node: The daemon that holds the key. It applies only if `key` is a string.
        wait: Seconds that the daemon waits for another daemon to respond. Defaults to 2.

    Raises:
        IncompleteError: `node`, or a daemon that may hold the `Allocation`, did not respond.
        NotReadyError: the key is cluster-wide or a sticky name, and its daemon did not respond.
        InUseError: the key is that of a sticky name which another key is using.
    """
    if isinstance(key, Allocation):
        filters = {"network": network or key.network, "address": key.addresses[0].address}
        return call(_released, "DELETE", "cluster", "keys", key.key, wait=wait, **filters)
    if node:
        return release_at(key, network=network, node=node, wait=wait)
    # Ignore `unanswered`, because the daemon rejects the request if it knows that the key is cluster-wide.
    return call(_first_released, "DELETE", "cluster", "keys", key, network=network, wait=wait)


def release_at(
    key: str | Allocation, *, network: str | None = None, node: str | None = None, wait: float | None = None
) -> Call[Allocation | None]:
    """
    Releases whatever a key has on one daemon. Returns the released allocation, or None if there was none.

    The daemon is `node` if that is given, otherwise the node of the `Allocation`, and otherwise the daemon
    that the client is connected to.
    """
    if isinstance(key, Allocation):
        network, node, key = network or key.network, node or key.node, key.key
    if not node:
        return call(_first_released, "DELETE", "allocations", key, network=network, wait=None)
    return call(_released, "DELETE", "cluster", "allocations", key, network=network, node=node, wait=wait)


def _released(response: responses.ClusterReleased) -> Allocation | None:
    """Returns the released allocation, if any. Raises IncompleteError if a member did not respond."""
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
    Looks up the allocations of an address, a key or a pod in the whole cluster.

    Args:
        subject: An IP address, a key, a pod as `NAMESPACE/POD`, or a Docker or Podman container's name.
        network: The network to search. Defaults to `default` for an address, and to all networks for a key.
        local: Whether to query only the daemon that you are connected to. A local lookup cannot find pods,
            and searches for a key in only one network.
        partial: What to do if nothing is found but some members did not respond. False raises
            IncompleteError. True returns the result, and you must check its `unanswered` yourself. By
            default, the result is returned and a RuntimeWarning is issued.
        wait: Seconds that the daemon waits for other daemons to respond. Defaults to 2.

    Raises:
        NotFoundError: the address is not in any pool.
        IncompleteError: `partial` is False, nothing was found, and some members did not respond.
    """

    def read(response: responses.ClusterFinding) -> Lookup:
        result = lookup_of(response)
        if result.unanswered and not result.allocations and not partial:
            error = IncompleteError([*result.unanswered])
            if partial is False:
                raise error
            warnings.warn(f"a lookup is incomplete: {error.detail}", RuntimeWarning, stacklevel=1)
        return result

    if not local:
        return call(read, "GET", "cluster", "lookup", str(subject), network=network, wait=wait)
    local_call = call(local_lookup_of, "GET", "lookup", str(subject), network=network, wait=None)
    try:
        ip_address(str(subject))
    except ValueError:
        return local_call._replace(not_found=Lookup())  # like a cluster-wide lookup of an unknown key
    return local_call


def describe(
    name: str | IPAddress, *, kind: str | None = None, full: bool = False, wait: float | None = None
) -> Call[responses.Description]:
    """
    Returns what `weaveipam describe -o json` prints, as a typed dictionary.

    Args:
        name: An IP address, or the name of a pool, Service, pod, node, claim, container or key. If several
            things match, the result has no `subject`, and lists them in `matches`.
        kind: What the name refers to, such as `service` or `pool`. Defaults to anything.
        full: Whether to return up to 10,000 entries of each list.
        wait: Seconds that the daemon waits for other daemons to respond. Defaults to 2.

    Raises:
        NotFoundError: nothing has that name.
    """
    query = {"kind": kind, "all": query_flag(full)}
    return call(lambda response: response, "GET", "cluster", "describe", str(name), wait=wait, **query)


def history(
    subject: str | IPAddress,
    *,
    at: datetime | date | None = None,
    until: datetime | date | None = None,
    local: bool = False,
    wait: float | None = None,
) -> Call[History]:
    """
    Returns the current and past allocations of an address, a key, a pod or a container.

    Args:
        subject: An IP address, a key, `NAMESPACE/NAME` or a container. All networks are searched.
        at: Return only allocations that existed during this second, or on this day for a `date`. A value
            without a time zone is in local time.
        until: Return only allocations that existed at any time between `at` and this time.
        local: Whether to query only the daemon that you are connected to, instead of the whole cluster.
        wait: Seconds that the daemon waits for other daemons to respond. Defaults to 2.
    """
    end = until or at
    first, last = at and _format_time(at, time.min), end and _format_time(end, time.max)
    query = {"at": first, "until": last, "local": query_flag(local)}
    return call(history_of, "GET", "cluster", "history", str(subject), wait=wait, **query)


def _format_time(when: date, of_day: time) -> str:
    """Formats a time in UTC for the API. A plain date is first combined with the local time `of_day`."""
    moment = when if isinstance(when, datetime) else datetime.combine(when, of_day)
    return moment.astimezone(UTC).isoformat()


class Listing:
    """
    The state of one streamed list of allocations.

    The client sends the call that `request` returns, passes each entry of the response to `read`, and finally
    calls `end`.
    """

    def __init__(self, query: Document, wait: float | None, *, local: bool, partial: bool) -> None:
        self.is_local = local
        """Whether the client must first get the daemon's name with `OWN_NAME`, and pass it to `request`."""
        self.has_begun = False
        """Whether an allocation has been yielded. From then on, the request cannot be retried."""
        self._query, self._wait, self._partial = query, wait, partial
        self._unanswered: dict[SilentMember, None] = {}

    def request(self, own_name: str = "") -> Call[responses.ClusterAllocations]:
        """Returns the list request, limited to the daemon `own_name` if given. Its result is not parsed."""
        query = {**self._query, "node": own_name} if own_name else self._query
        return call(lambda response: response, "GET", "cluster", "allocations", wait=self._wait, **query)

    def read(self, name: str, entry: Any) -> Iterator[Allocation]:
        """Processes an entry of the response's list `name`, and yields it if it is an allocation."""
        if name == "allocations":
            self.has_begun = True
            yield allocation_of(entry)
        elif name == "unanswered":
            self._unanswered[silent_member_of(entry)] = None

    def end(self) -> None:
        """Raises IncompleteError if any member did not respond, unless the caller accepts a partial list."""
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
    Iterates over the allocations in the whole cluster.

    The results are streamed page by page, so there is no limit on their number.

    Args:
        pool: List only allocations with an address from this pool.
        network: List only allocations in this network. Defaults to all networks, or to `default` if you pass
            `within`.
        label: List only allocations with this label, written as `NAME=VALUE`.
        namespace: List only allocations in this Kubernetes namespace.
        within: List only allocations with an address in this range. Only the daemons that have addresses in
            the range are queried.
        node: List only the allocations of the daemon with this name.
        local: Whether to list only the allocations of the daemon that you are connected to.
        partial: Whether to accept an incomplete list if some members do not respond.
        wait: Seconds that the daemon waits for each page from other daemons. Defaults to 2.

    Raises:
        IncompleteError: some members did not respond, and `partial` is False. The error is raised after the
            last allocation.
    """
    if local and node:
        raise InvalidRequestError(Reason.INVALID.value, "use either `node` or `local`")
    query = {"pool": pool, "network": network, "label": label, "namespace": namespace, "node": node}
    return Listing({**query, "range": within}, wait, local=local, partial=partial)


# Pools and networks


def pools() -> Call[list[Pool]]:
    """Returns all pools, sorted by name."""
    return call(lambda response: [*map(pool_of, response)], "GET", "pools", wait=None)


def pool(name: str) -> Call[Pool]:
    """Returns the pool with this name. Raises NoSuchPoolError if it does not exist."""

    def read(response: Sequence[responses.Pool]) -> Pool:
        for document in response:
            if document["name"] == name:
                return pool_of(document)
        detail = f"there is no pool {name}. To list the pools: weaveipam pools"
        raise NoSuchPoolError(Reason.NO_SUCH_POOL.value, detail)

    return call(read, "GET", "pools", wait=None).filtering(name=name)


def usage(*, wait: float | None = None) -> Call[list[PoolUsage]]:
    """
    Returns the cluster-wide usage of each pool, with one entry for each address family.

    Args:
        wait: Seconds that the daemon waits for other daemons to respond. Defaults to 2.
    """

    def read(response: responses.ClusterPools) -> list[PoolUsage]:
        return [*map(usage_of, response["pools"])]

    return call(read, "GET", "cluster", "pools", wait=wait)


def create_pool(name: str, ranges: object, *, wait: float | None = None, **settings: object) -> Call[Pool]:
    """
    Creates a pool and returns it. This also succeeds if the pool already exists with the same settings.

    Args:
        name: The name of the pool, which must be unique in the cluster.
        ranges: An address range or a list of ranges, as strings or `ipaddress` objects. A bare prefix length
            such as `/26` selects a free block of the pool in the `parent` setting.
        wait: Seconds to wait for the members to agree on the change. Defaults to 8.
        settings: Other pool settings, such as `gateway`, `exclude` or `labels`. They have the same names as
            in the configuration file.

    Raises:
        ConflictError: the pool already exists with different settings.
        InvalidRequestError: a setting is unknown or invalid.
    """
    return call(_changed_pool, "POST", "pools", body={"name": name, "ranges": ranges, **settings}, wait=wait)


def update_pool(
    name: str,
    *,
    drain: bool = False,
    free_addresses: bool = False,
    wait: float | None = None,
    **settings: object,
) -> Call[Pool]:
    """
    Changes some settings of a pool, such as `disabled=True`, and returns the updated pool.

    Args:
        name: The name of the pool.
        drain: Whether to stop allocating the addresses that the change removes from the pool, and to wait
            until they are free.
        free_addresses: Whether the change may free excluded or reserved addresses, or a gateway. You do not
            need it to reset `exclude`, `reserve` or `gateway` with None.
        wait: Seconds to wait for the drain, and for the members to agree on the change. Defaults to 8.
        settings: The settings to change. None resets a setting to its default. If you pass `ranges`, also
            repeat the settings that belong to the ranges, such as `gateway`. To append to a list instead,
            pass `add_ranges`, `add_exclude` or `add_reserve`.

    Raises:
        NoSuchPoolError: the pool does not exist.
        InUseError: the change would remove addresses that are in use.
        ConflictError: the change would free addresses, and `free_addresses` is not set.
    """
    flags = {"drain": query_flag(drain), "free_addresses": query_flag(free_addresses)}
    return call(_changed_pool, "PATCH", "pools", name, body=settings, wait=wait, **flags)


def replace_pool(
    name: str,
    settings: Mapping[str, object],
    *,
    drain: bool = False,
    free_addresses: bool = False,
    wait: float | None = None,
) -> Call[Pool]:
    """
    Replaces all settings of a pool, and returns the updated pool.

    `settings` has the same form as `Pool.settings`. The other arguments and the errors are the same as for
    `update_pool`.
    """
    flags = {"drain": query_flag(drain), "free_addresses": query_flag(free_addresses)}
    return call(_changed_pool, "PUT", "pools", name, body=settings, wait=wait, **flags)


def delete_pool(name: str, *, drain: bool = False, wait: float | None = None) -> Call[None]:
    """
    Deletes a pool, if it exists. `drain` and `wait` are the same as for `update_pool`.

    Raises:
        InUseError: some of the pool's addresses are in use.
    """
    return call(_ignore_response, "DELETE", "pools", name, drain=query_flag(drain), wait=wait)


def create_network(name: str, *, wait: float | None = None) -> Call[None]:
    """Creates a network unless it already exists. Pools in different networks can overlap."""
    return call(_ignore_response, "POST", "networks", body={"name": name}, wait=wait)


def delete_network(name: str, *, wait: float | None = None) -> Call[None]:
    """Deletes a network, if it exists. Raises InUseError if the network still has pools."""
    return call(_ignore_response, "DELETE", "networks", name, wait=wait)


def _changed_pool(response: responses.PoolChanged) -> Pool:
    assert response["pool"] is not None, "only a deletion has no pool"
    return pool_of(response["pool"])


def _ignore_response(_response: responses.PoolChanged | responses.NetworkChanged) -> None:
    return None
