"""
The requests of the HTTP API, each with the type of its response.

CLI commands and the internal clients send these calls, and get the daemon's JSON unchanged. The public
clients use `operations` instead, which converts responses to result classes. `openapi.json` documents each
request.

In all functions, `wait_s` is how many seconds the daemon may wait, usually for other members, and None
selects the daemon's default. Query parameters that are None are omitted.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, TypedDict, TypeVar

from weaveipam.client.errors import InvalidRequestError
from weaveipam.client.sync_transport import query_of, target_of

if TYPE_CHECKING:  # not imported at run time, so that commands start faster
    from weaveipam.client import responses

T = TypeVar("T")
T_co = TypeVar("T_co", covariant=True)
WAIT_S_MAX = 86_400.0
"""The longest `wait` that the daemon accepts, in seconds. It rejects a longer one immediately."""


class Call(NamedTuple, Generic[T_co]):
    """An HTTP request, together with the function that parses its response."""

    method: str
    target: str
    read: Callable[[Any], T_co]
    body: object = None
    wait_s: float | None = None
    """How many seconds the daemon may wait before it responds, or None if it uses its default."""
    not_found: T_co | None = None
    """The result to return if the daemon responds with `not-found`. If it is None, the error is raised."""
    unfiltered: str | None = None
    """
    The target without the filters that `read` or the caller applies too, if `target` has any.

    Support bundles are asked for this target. COMPAT(0.13.0, running): so is a daemon that rejects `target`.
    """

    @property
    def waits_s(self) -> float:
        """Seconds to add to the client's timeout, because the daemon may spend them waiting."""
        return self.wait_s if self.wait_s and 0 < self.wait_s <= WAIT_S_MAX else 0.0

    def filtering(self, **filters: object) -> Call[T_co]:
        """Returns the request with filters that only make it cheaper. Those that are None are omitted."""
        query = query_of(**{name: str(value) for name, value in filters.items() if value is not None})
        if not query:
            return self
        target = self.target + (f"&{query[1:]}" if "?" in self.target else query)
        return self._replace(target=target, unfiltered=self.target)

    def fall_back(self, error: InvalidRequestError) -> Call[T_co]:
        """Returns the unfiltered request after the daemon has rejected this one, or raises `error`."""
        if self.unfiltered is None:
            raise error
        return self._replace(target=self.unfiltered, unfiltered=None)

    def allowing(self, wait_s: float) -> Call[T_co]:
        """Returns the same request, but with `wait_s` seconds added to the client's default timeout."""
        return self._replace(wait_s=wait_s)


def _call(
    method: str, *path: str, body: object = None, wait_s: float | None = None, **query: object
) -> Call[T]:
    """Builds a request for a path under `/v1`. The caller's annotation declares the type of the response."""
    return Call(method, target_of(*path, wait_s=wait_s, **query), lambda response: response, body, wait_s)


def query_flag(is_on: bool) -> str | None:
    """Returns the value of a Boolean query parameter that is off by default."""
    return "true" if is_on else None


# State

STATUS: Call[responses.Status] = _call("GET", "status")
CONFIG: Call[responses.Configuration] = _call("GET", "config")
ANNOUNCEMENTS: Call[responses.Announcements] = _call("GET", "announcements")
CONFLICTS: Call[responses.Conflicts] = _call("GET", "conflicts")
CHECK: Call[list[responses.Problem]] = _call("GET", "check")
PROBE: Call[responses.ClusterCheck] = _call("POST", "cluster", "probe")
AUDIT: Call[list[responses.ClusterProblem]] = _call("GET", "cluster", "audit")


def cluster_check(*, cached: bool = False, wait_s: float | None = None) -> Call[responses.ClusterCheck]:
    """Collects the state and the problems of all members."""
    return _call("GET", "cluster", "check", cached=query_flag(cached), wait_s=wait_s)


def ring(network: str | None = None, family: str | None = None) -> Call[list[responses.Run]]:
    """Lists the owner of each address range."""
    return _call("GET", "ring", network=network, family=family)


def events(after: int | None = None, wait_s: float | None = None) -> Call[responses.Events]:
    """Lists the latest events, or waits for those that are newer than `after`."""
    return _call("GET", "events", after=after, wait_s=wait_s)


def reload(*, dry_run: bool, wait_s: float | None = None) -> Call[responses.Reload]:
    """Reloads the daemon's configuration."""
    return _call("POST", "reload", dry_run=query_flag(dry_run), wait_s=wait_s)


def preview_announcements(body: Mapping[str, object]) -> Call[list[responses.AnnouncementPreview]]:
    """Predicts which node will announce each address of another load balancer."""
    return _call("POST", "announcements", "preview", body=body)


# Members

MEMBERS: Call[list[responses.Member]] = _call("GET", "members")
DECISIONS: Call[responses.RollCall] = _call("GET", "decisions")
DEPARTURE: Call[responses.Departure] = _call("GET", "leave")
LEAVE: Call[responses.Departure] = _call("POST", "leave")
CANCEL_LEAVE: Call[responses.Departure] = _call("DELETE", "leave")
JOIN: Call[responses.Status] = _call("POST", "join")
CONFIRM_DISK: Call[responses.Status] = _call("POST", "confirm-disk")


def remove_members(names: Sequence[str], options: Mapping[str, object]) -> Call[responses.RollCall]:
    """Starts or retries the removal of members. `options` can contain `force` and `survivors`."""
    return _call("POST", "peers", names[0], "remove", body={"also": [*names[1:]], **options})


# Allocations


class AllocationOptions(TypedDict, total=False):
    """The fields of an allocation request, except for the list of pools and the family."""

    key: str
    network: str | None
    pool: str
    address: str
    addresses: list[str]
    prefix_length: int | None
    selector: str | None
    fallback: bool
    kind: str | None
    index: int | None
    name: str | None
    sticky: bool
    cluster_key: bool
    durable: bool | None
    labels: dict[str, str]
    ttl: int | None


class AllocationRequest(AllocationOptions, total=False):
    """The body of an allocation request."""

    pools: list[str] | None
    family: int | str | None


def allocate(
    body: AllocationRequest, *, dry_run: bool = False, wait_s: float | None = None
) -> Call[responses.Allocation]:
    """Allocates or claims addresses for a key."""
    return _call("POST", "allocations", body=body, dry_run=query_flag(dry_run), wait_s=wait_s)


def allocations(pool: str | None = None) -> Call[list[responses.Allocation]]:
    """Lists the daemon's own allocations."""
    return _call("GET", "allocations", pool=pool)


def cluster_allocations(
    *,
    pool: str | None = None,
    network: str | None = None,
    namespace: str | None = None,
    label: str | None = None,
    node: str | None = None,
    within: str | None = None,
    wait_s: float | None = None,
) -> Call[responses.ClusterAllocations]:
    """Lists the allocations of all members that match the filters."""
    filters = {"pool": pool, "network": network, "namespace": namespace, "label": label, "node": node}
    return _call("GET", "cluster", "allocations", range=within, wait_s=wait_s, **filters)


def lookup(subject: str, network: str | None) -> Call[responses.ClusterFinding]:
    """Looks up an address, a key or a pod on all members."""
    return _call("GET", "cluster", "lookup", subject, network=network)


def describe(name: str, kind: str | None, *, in_full: bool = False) -> Call[responses.Description]:
    """Describes the thing with a name, or lists the matches."""
    return _call("GET", "cluster", "describe", name, kind=kind, all=query_flag(in_full))


def history(
    subject: str, *, at: str | None = None, until: str | None = None, local: bool = False
) -> Call[responses.History]:
    """Lists the current and past allocations of an address, a key or a pod."""
    return _call("GET", "cluster", "history", subject, at=at, until=until, local=query_flag(local))


def release(key: str | None, network: str | None, address: str | None = None) -> Call[responses.Released]:
    """Releases a key, or an address on the daemon itself if `key` is None."""
    path = ("allocations",) if key is None else ("allocations", key)
    return _call("DELETE", *path, address=address, network=network)


def release_at(
    node: str, key: str | None, network: str | None, address: str | None = None
) -> Call[responses.ClusterReleased]:
    """Releases a key on the member `node`, or an address if `key` is None."""
    path = ("allocations",) if key is None else ("allocations", key)
    return _call("DELETE", "cluster", *path, address=address, network=network, node=node)


def release_cluster_key(key: str, network: str | None) -> Call[responses.ClusterReleased]:
    """Releases a cluster-wide key on whichever member holds it."""
    return _call("DELETE", "cluster", "keys", key, network=network)


def restore(
    claims: Sequence[AllocationRequest],
    *,
    node: str | None = None,
    dry_run: bool = False,
    then_release: bool = False,
    wait_s: float,
) -> Call[responses.Restored]:
    """Claims held addresses on the member `node`. Without a node or claims, it only probes all members."""
    flags = {"dry_run": query_flag(dry_run), "release": query_flag(then_release)}
    return _call("POST", "cluster", "restore", body={"claims": claims}, node=node, wait_s=wait_s, **flags)


def replicas(node: str, wait_s: float) -> Call[list[responses.Allocation]]:
    """Lists the durable allocations of a member, as recorded in the electors' replicas."""
    return _call("GET", "cluster", "replicas", node=node, wait_s=wait_s)


# Pools and networks

POOLS: Call[list[responses.Pool]] = _call("GET", "pools")
NETWORKS: Call[list[responses.Network]] = _call("GET", "networks")


def pools_named(name: str) -> Call[list[responses.Pool]]:
    """Lists the pool with this name, or nothing if it does not exist."""
    call = POOLS._replace(read=lambda pools: [pool for pool in pools if pool["name"] == name])
    return call.filtering(name=name)


def usage(wait_s: float | None = None) -> Call[responses.ClusterPools]:
    """Counts the addresses of each pool in the whole cluster."""
    return _call("GET", "cluster", "pools", wait_s=wait_s)


def create_pool(settings: Mapping[str, object], wait_s: float) -> Call[responses.PoolChanged]:
    """Creates a pool."""
    return _call("POST", "pools", body=settings, wait_s=wait_s)


def change_pool(
    name: str,
    settings: Mapping[str, object],
    wait_s: float,
    *,
    replace: bool = False,
    drain: bool = False,
    free_addresses: bool = False,
) -> Call[responses.PoolChanged]:
    """Changes the given settings of a pool. With `replace`, all other settings are reset."""
    flags = {"drain": query_flag(drain), "free_addresses": query_flag(free_addresses)}
    return _call("PUT" if replace else "PATCH", "pools", name, body=settings, wait_s=wait_s, **flags)


def delete_pool(name: str, wait_s: float, *, drain: bool) -> Call[responses.PoolChanged]:
    """Deletes a pool, if it exists."""
    return _call("DELETE", "pools", name, drain=query_flag(drain), wait_s=wait_s)


def switch_pool(name: str, wait_s: float, *, enabled: bool) -> Call[responses.PoolChanged]:
    """Enables or disables a pool."""
    return _call("POST", "pools", name, "enable" if enabled else "disable", wait_s=wait_s)


def create_network(name: str, wait_s: float) -> Call[responses.NetworkChanged]:
    """Creates a network, unless it exists."""
    return _call("POST", "networks", body={"name": name}, wait_s=wait_s)


def delete_network(name: str, wait_s: float) -> Call[responses.NetworkChanged]:
    """Deletes a network, if it exists."""
    return _call("DELETE", "networks", name, wait_s=wait_s)


# Encryption keys and tokens

KEYS: Call[list[responses.Key]] = _call("GET", "keyring")
RELOAD_KEYS: Call[list[responses.Key]] = _call("POST", "keyring", "reload")
TOKENS: Call[list[responses.Token]] = _call("GET", "tokens")


def add_key(key: str) -> Call[list[responses.Key]]:
    """Makes the daemon accept a key, which is written as in a key file."""
    return _call("POST", "keyring", "keys", body={"key": key})


def use_key(key_id: str) -> Call[list[responses.Key]]:
    """Makes the daemon encrypt with a key."""
    return _call("PUT", "keyring", "used", body={"id": key_id})


def remove_key(key_id: str) -> Call[list[responses.Key]]:
    """Makes the daemon stop accepting a key."""
    return _call("DELETE", "keyring", "keys", key_id)


def create_token(name: str, pools: Sequence[str]) -> Call[responses.Token]:
    """Creates a token that may allocate in `pools`. Without pools, the token is read-only."""
    return _call("POST", "tokens", body={"name": name, "pools": pools})


def revoke_token(name: str) -> Call[list[responses.Token]]:
    """Revokes a token, and lists the remaining ones."""
    return _call("DELETE", "tokens", name)
