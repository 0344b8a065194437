"""
The table of all operations in the HTTP API.

The router, the request validation and `openapi.json` are all derived from this table. To add an operation,
add an entry here, pass its handler to `routes_of`, and run `make generate`. To let named tokens use the
operation, also list it in `scopes`.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from typing import NamedTuple, TypeAlias

from aiohttp import web

from weaveipam.client import responses
from weaveipam.daemon.http import parameters, schema
from weaveipam.daemon.http.fields import NO_FIELDS, Body, Fields, Form, flag, line, parse_query, text
from weaveipam.daemon.http.scopes import SCOPE

Handler: TypeAlias = Callable[[web.Request, Fields], Awaitable[web.StreamResponse]]
"""A request handler, which takes the request and its URL parameters."""


class Operation(NamedTuple):
    """The definition of one API operation, which is an HTTP method on a path."""

    route: str
    """The method and the path. A path variable written as `{name:.+}` can contain slashes."""
    response: object
    """The type of the JSON response, or `str` for plain text."""
    description: str
    """The user-facing documentation. Its first sentence is the OpenAPI summary."""
    query: Form = NO_FIELDS
    body: Body | None = None
    variables: Form = NO_FIELDS
    """The variables in the path."""
    refusals: tuple[int, ...] = ()
    """The error statuses that the operation can return, in addition to those common to all operations."""
    is_public: bool = False
    """Whether `--http-public` serves the operation without a token. It then ignores all URL parameters."""
    is_local: bool = False
    """Whether the operation is available only on the Unix socket."""
    is_internal: bool = False
    """Whether the operation is reserved for weaveipam's own processes."""

    @property
    def method(self) -> str:
        """The HTTP method, such as `GET`."""
        return self.route.partition(" ")[0]

    @property
    def path(self) -> str:
        """The path, in aiohttp's route syntax."""
        return self.route.partition(" ")[2]


_SLASHES = "Percent-encode it. A slash can be written as `%2F` or `/`."
_KEY = {"key": schema.KEY.with_description(f"The key of the allocation. {_SLASHES}")}
_BY_KEY = {"address": schema.ADDRESS.with_description(""), "network": schema.NETWORK}
_BY_ADDRESS = {"address": schema.ADDRESS.with_example("10.32.0.7").required(), "network": schema.NETWORK}
_MEMBERS = {"wait": parameters.WAIT_FOR_MEMBERS}
_AT_MEMBER = {
    "node": text("The member that holds the allocation.").required(
        "specify the member that has the addresses"
    ),
    **_MEMBERS,
}
_DECISION = {"wait": parameters.WAIT_FOR_DECISION}
_POOL = {"name": text("The name of the pool.").with_example("vms")}
_ONE_POOL = {"name": line("Return only this pool, or nothing if it does not exist.", default=None)}
_POOL_CHANGE = {**_DECISION, "drain": parameters.DRAIN}
_POOL_EDIT = {**_POOL_CHANGE, "free_addresses": parameters.FREE_ADDRESSES}
_POOL_CHANGE_WITHOUT_DRAIN = {
    **_DECISION,
    "drain": parameters.DRAIN.with_description(
        "Has no effect, because this operation removes no addresses from the pool."
    ),
}

_ALLOCATIONS = {
    "allocate": Operation(
        "POST /v1/allocations",
        responses.Allocation,
        "Allocate addresses. If the key already has an allocation, that allocation is returned and"
        " its `ttl` restarts, so it is safe to repeat the request.",
        {
            "wait": parameters.WAIT_FOR_ADDRESSES,
            "dry_run": flag(
                "Whether to only return the addresses that a new key would get. The daemon obtains them from"
                " other daemons if necessary, but allocates nothing."
            ),
        },
        schema.ALLOCATION,
        refusals=(404, 409),
    ),
    "list_allocations": Operation(
        "GET /v1/allocations",
        list[responses.Allocation],
        "List this daemon's allocations, sorted by network and key. A long list is streamed.",
        {
            **{name: schema.FILTERS[name] for name in ("pool", "namespace")},
            "prefix": text("Return only allocations whose key starts with this text."),
            "limit": parameters.LIMIT,
        },
        refusals=(404,),
    ),
    "release": Operation(
        "DELETE /v1/allocations/{key:.+}",
        responses.Released,
        "Release a key's addresses. If this daemon does not have the key, it releases the cluster-wide"
        " key or the idle sticky name on the daemon that holds it. The request also succeeds if the key has"
        " no addresses. It fails if the key is known to be cluster-wide, and its daemon does not respond.",
        _BY_KEY,
        variables=_KEY,
        refusals=(404, 409),
    ),
    "release_address": Operation(
        "DELETE /v1/allocations",
        responses.Released,
        "Release the allocation that contains an address.",
        _BY_ADDRESS,
        refusals=(404, 409),
    ),
    "look_up": Operation(
        "GET /v1/lookup/{subject:.+}",
        responses.Finding,
        "Look up a key or an address on this daemon.",
        {"network": schema.NETWORK},
        variables={"subject": schema.KEY.with_description(f"An address or a key. {_SLASHES}")},
        refusals=(404,),
    ),
    "follow_allocations": Operation(
        "GET /v1/changes",
        responses.AllocationChanges,
        "Watch this daemon's allocations for changes. Without `after`, the response contains only the"
        " current position. The request fails with `conflict` if the daemon has restarted, or if you"
        " are more than 10,000 changes behind.",
        {"after": parameters.POSITION, "wait": parameters.WAIT_FOR_CHANGE},
        refusals=(409,),
    ),
}
_CLUSTER = {
    "describe": Operation(
        "GET /v1/cluster/describe/{name:.+}",
        responses.Description,
        "Describe a pool, Service, pod, node, address, claim, container or key, with its findings.",
        {
            "kind": parameters.KIND,
            "all": flag("Whether to return up to 10,000 entries of each list."),
            "cached": flag("Whether recent findings are sufficient, which spares the API server."),
            **_MEMBERS,
        },
        variables={
            "name": schema.KEY.with_description(
                f"A name, an address, or a part of a name. The namespace is optional. {_SLASHES}"
            )
        },
        refusals=(404,),
    ),
    "look_up_in_cluster": Operation(
        "GET /v1/cluster/lookup/{subject:.+}",
        responses.ClusterFinding,
        "Look up an address, a key, a pod, a Service, a claim or a container on all members.",
        {
            "network": schema.NETWORK.with_description(
                "The network. Default: all networks for a key, otherwise `default`."
            ),
            **_MEMBERS,
        },
        variables={
            "subject": schema.KEY.with_description(
                f"An address, a key, `NAMESPACE/NAME`, or a container's name. {_SLASHES}"
            )
        },
        refusals=(404,),
    ),
    "get_history": Operation(
        "GET /v1/cluster/history/{subject:.+}",
        responses.History,
        "List the current and past allocations of an address, key, pod, Service or container.",
        {
            "at": parameters.TIME.with_description(
                "Return only allocations that existed during this second."
            ),
            "until": parameters.TIME.with_description(
                "Return only allocations that existed at any time between `at` and this time."
            ),
            "local": parameters.LOCAL,
            **_MEMBERS,
        },
        variables={
            "subject": schema.KEY.with_description(
                f"An address with or without a port, a key, `NAMESPACE/NAME` or a container. {_SLASHES}"
            )
        },
    ),
    "list_cluster_allocations": Operation(
        "GET /v1/cluster/allocations",
        responses.ClusterAllocations,
        "List the allocations of all members. A long list is streamed in a single response.",
        {
            **{name: schema.FILTERS[name] for name in ("pool", "network", "namespace", "label")},
            "node": text("Return only this member's allocations."),
            "search": text(
                "Return only allocations with this text in their key, sticky name, address, pod, Service or "
                "container."
            ),
            "range": schema.FILTERS["range"],
            **_MEMBERS,
        },
        refusals=(404,),
    ),
    "release_at_member": Operation(
        "DELETE /v1/cluster/allocations/{key:.+}",
        responses.ClusterReleased,
        "Release a key's addresses on a given member. The request fails if the key is cluster-wide or an idle"
        " sticky name, and another member holds it.",
        {**_BY_KEY, **_AT_MEMBER},
        variables=_KEY,
        refusals=(404, 409),
    ),
    "release_address_at_member": Operation(
        "DELETE /v1/cluster/allocations",
        responses.ClusterReleased,
        "Release the allocation that contains an address on a given member.",
        {**_BY_ADDRESS, **_AT_MEMBER},
        refusals=(404, 409),
    ),
    "release_anywhere": Operation(
        "DELETE /v1/cluster/keys/{key:.+}",
        responses.ClusterReleased,
        "Release an allocation without specifying its member. Without `address`, the request releases"
        " this daemon's key, or else the cluster-wide key or the idle sticky name.",
        {
            **_BY_KEY,
            "address": schema.ADDRESS.with_description("Release the key only if it has this address."),
            **_MEMBERS,
        },
        variables=_KEY,
        refusals=(409,),
    ),
    "list_cluster_pools": Operation(
        "GET /v1/cluster/pools",
        responses.ClusterPools,
        "Show the cluster-wide usage of each pool.",
        {**_ONE_POOL, **_MEMBERS},
    ),
    "check_cluster": Operation(
        "GET /v1/cluster/check",
        responses.ClusterCheck,
        "List the state and the problems of all members. Each member first inspects its network again.",
        {
            **_MEMBERS,
            "cached": flag("Whether the members return the results of their last inspection instead."),
        },
    ),
    "audit_cluster": Operation(
        "GET /v1/cluster/audit",
        list[responses.ClusterProblem],
        "Compare the addresses that Kubernetes reports for pods and Services with the allocations of all"
        " members. The daemon lists all pods for this. Without Kubernetes, the result is empty.",
        _MEMBERS,
    ),
    "probe_cluster": Operation(
        "POST /v1/cluster/probe",
        responses.ClusterCheck,
        "Check all members and the network paths between them. Each member probes several others of"
        " its own choice, which takes up to 20 seconds.",
        _MEMBERS,
    ),
}
_POOLS = {
    "list_pools": Operation(
        "GET /v1/pools",
        list[responses.Pool],
        "List the pools, sorted by name.",
        {
            **_ONE_POOL,
            "prefix": text("Return only pools whose name starts with this text."),
            "limit": parameters.LIMIT,
        },
    ),
    "create_pool": Operation(
        "POST /v1/pools",
        responses.PoolChanged,
        'Create a pool. It is safe to repeat the request. With a prefix length such as `"ranges":'
        ' "/26"`, and `parent` or `selector`, the pool gets a free block of another pool.',
        _POOL_CHANGE_WITHOUT_DRAIN,
        Body("NewPool"),
        refusals=(404, 409),
    ),
    "replace_pool": Operation(
        "PUT /v1/pools/{name}",
        responses.PoolChanged,
        "Replace all settings of a pool. `name`, `network`, `kind` and `disabled` keep their values"
        " if the body omits them.",
        _POOL_EDIT,
        Body("PoolReplacement"),
        _POOL,
        refusals=(404, 409),
    ),
    "change_pool": Operation(
        "PATCH /v1/pools/{name}",
        responses.PoolChanged,
        "Change some settings of a pool. The settings apply to all its ranges, and `null` resets a"
        " setting to its default. The entries of `labels`, `preallocate` and `dns` are merged"
        " individually. If the body contains `ranges`, repeat the settings that belong to them, such"
        " as `gateway` and `exclude`. To append to a list instead of replacing it, use `add_ranges`,"
        " `add_exclude` or `add_reserve`.",
        _POOL_EDIT,
        Body("PoolPatch"),
        _POOL,
        refusals=(404, 409),
    ),
    "delete_pool": Operation(
        "DELETE /v1/pools/{name}",
        responses.PoolChanged,
        "Delete a pool. The request also succeeds if the pool does not exist.",
        _POOL_CHANGE,
        variables=_POOL,
        refusals=(404, 409),
    ),
    "disable_pool": Operation(
        "POST /v1/pools/{name}/disable",
        responses.PoolChanged,
        "Stop allocating from a pool. Existing allocations are kept.",
        _POOL_CHANGE_WITHOUT_DRAIN,
        variables=_POOL,
        refusals=(404, 409),
    ),
    "enable_pool": Operation(
        "POST /v1/pools/{name}/enable",
        responses.PoolChanged,
        "Resume allocating from a pool.",
        _POOL_CHANGE_WITHOUT_DRAIN,
        variables=_POOL,
        refusals=(404, 409),
    ),
    "follow_pools": Operation(
        "GET /v1/changes/pools",
        responses.PoolChanges,
        "List the pools that have changed. The request returns immediately, and its cost does not"
        " depend on the total number of pools.",
        {
            "after": parameters.POSITION.with_description(
                "`last` from the previous response, or `0` at first."
            ).with_example("0")
        },
    ),
    "list_networks": Operation("GET /v1/networks", list[responses.Network], "List the networks."),
    "create_network": Operation(
        "POST /v1/networks",
        responses.NetworkChanged,
        "Create a network. The request also succeeds if the network exists.",
        _DECISION,
        schema.NEW_NETWORK,
        refusals=(409,),
    ),
    "delete_network": Operation(
        "DELETE /v1/networks/{name}",
        responses.NetworkChanged,
        "Delete a network. The request also succeeds if the network does not exist, and fails with"
        " `in-use` while the network has pools.",
        _DECISION,
        variables={"name": text("The name of the network.")},
        refusals=(404, 409),
    ),
}
_STATE = {
    "get_status": Operation("GET /v1/status", responses.Status, "Show the state of this daemon."),
    "list_runs": Operation(
        "GET /v1/ring",
        list[responses.Run],
        "List the address ranges and their owners.",
        {"network": line("Return only this network.", default=None), "family": parameters.FAMILY},
        refusals=(404,),
    ),
    "check": Operation(
        "GET /v1/check",
        list[responses.Problem],
        "List this daemon's problems. The list is empty if there are none.",
    ),
    "list_conflicts": Operation(
        "GET /v1/conflicts", responses.Conflicts, "List the address conflicts that this daemon knows of."
    ),
    "list_events": Operation(
        "GET /v1/events",
        responses.Events,
        "List this daemon's latest events, up to 1,000.",
        {"after": parameters.EVENT_ID, "wait": parameters.WAIT_FOR_CHANGE},
    ),
    "get_health": Operation(
        "GET /healthz",
        responses.Health,
        "Check whether the daemon is healthy (liveness). A healthy daemon is not necessarily ready.",
        is_public=True,
    ),
    "get_readiness": Operation(
        "GET /readyz",
        responses.Readiness,
        "Check whether the daemon can allocate addresses (readiness). If it cannot, the response has"
        " status 503 and gives the reason.",
        is_public=True,
    ),
    "get_metrics": Operation("GET /metrics", str, "Get the Prometheus metrics.", is_public=True),
    "get_openapi": Operation("GET /v1/openapi.json", responses.OpenApi, "Get this OpenAPI document."),
}
_ROUTING = {
    "get_routes": Operation(
        "GET /v1/routes",
        responses.RoutingView,
        "Show which member owns which addresses, for programs that manage routes.",
        {"after": parameters.VERSION, "wait": parameters.WAIT_FOR_CHANGE, "pools": parameters.POOL_NAMES},
    ),
    "follow_routes": Operation(
        "GET /v1/routes/changes",
        responses.RoutingChanges,
        "Show how the response of `/v1/routes` has changed, so that a large cluster is not listed each time.",
        {"after": parameters.POSITION, "wait": parameters.WAIT_FOR_CHANGE, "pools": parameters.POOL_NAMES},
    ),
    "get_announcements": Operation(
        "GET /v1/announcements",
        responses.Announcements,
        "Show which node announces each Service address. Every daemon reports the whole cluster.",
        {
            "after": parameters.VERSION,
            "wait": parameters.WAIT_FOR_CHANGE,
            "since": parameters.SINCE_VERSION,
        },
    ),
}
_MEMBERSHIP = {
    "list_members": Operation(
        "GET /v1/members", list[responses.Member], "List the members that this daemon knows of."
    ),
    "remove_member": Operation(
        "POST /v1/peers/{name}/remove",
        responses.RollCall,
        "Remove a daemon that is permanently gone. Repeat the request until the daemon is listed in"
        " `removed`, and not in `awaited`.",
        body=schema.REMOVAL,
        variables={"name": schema.DAEMON},
        refusals=(404, 409),
    ),
    "get_decisions": Operation(
        "GET /v1/decisions", responses.RollCall, "Show the progress of removals and pool changes."
    ),
    "replace_electors": Operation(
        "POST /v1/electors/replace",
        responses.RollCall,
        "Replace electors (voting members), before a majority of them is shut down.",
        body=schema.ELECTORS,
        refusals=(404, 409),
    ),
    "get_departure": Operation(
        "GET /v1/leave",
        responses.Departure,
        "Show which members would receive the addresses, or what a leave is waiting for.",
    ),
    "leave": Operation(
        "POST /v1/leave",
        responses.Departure,
        "Start leaving the cluster. The request fails with `conflict` if something prevents the leave.",
        refusals=(409,),
    ),
    "cancel_leave": Operation("DELETE /v1/leave", responses.Departure, "Cancel a leave.", refusals=(409,)),
    "join": Operation(
        "POST /v1/join", responses.Status, "Rejoin the cluster after a leave on Kubernetes.", refusals=(409,)
    ),
    "confirm_disk": Operation(
        "POST /v1/confirm-disk",
        responses.Status,
        "Declare that the disk of a host that has booted is current. An outdated disk causes duplicate IPs.",
    ),
}
_CONFIGURATION = {
    "get_configuration": Operation(
        "GET /v1/config",
        responses.Configuration,
        "Show the options and the pools. Encryption keys are never shown.",
    ),
    "reload": Operation(
        "POST /v1/reload",
        responses.Reload,
        "Reload the configuration. If it has errors, the request fails with `invalid` and lists them"
        " in `errors`.",
        {**_DECISION, "dry_run": flag("Whether to only show the changes, without applying them.")},
        refusals=(409,),
    ),
    "list_keys": Operation(
        "GET /v1/keyring",
        list[responses.Key],
        "List the gossip encryption keys, starting with the active key.",
    ),
    "add_key": Operation(
        "POST /v1/keyring/keys",
        list[responses.Key],
        "Accept an additional encryption key.",
        body=schema.NEW_KEY,
        refusals=(404, 409),
        is_local=True,
    ),
    "use_key": Operation(
        "PUT /v1/keyring/used",
        list[responses.Key],
        "Choose the key that encrypts outgoing packets.",
        body=schema.KEY_CHOICE,
        refusals=(404, 409),
        is_local=True,
    ),
    "remove_key": Operation(
        "DELETE /v1/keyring/keys/{id}",
        list[responses.Key],
        "Stop accepting an encryption key.",
        variables={"id": text("The ID of the key.")},
        refusals=(404, 409),
        is_local=True,
    ),
    "reload_keys": Operation(
        "POST /v1/keyring/reload",
        list[responses.Key],
        "Reload the key file.",
        refusals=(404, 409),
        is_local=True,
    ),
    "list_tokens": Operation(
        "GET /v1/tokens", list[responses.Token], "List the named tokens.", refusals=(404,), is_local=True
    ),
    "create_token": Operation(
        "POST /v1/tokens",
        responses.Token,
        "Create a token for this daemon's HTTP port.",
        body=schema.NEW_TOKEN,
        refusals=(404, 409),
        is_local=True,
    ),
    "revoke_token": Operation(
        "DELETE /v1/tokens/{name}",
        list[responses.Token],
        "Revoke a token. Its requests in progress are aborted.",
        variables={"name": text("The name of the token.")},
        refusals=(404,),
        is_local=True,
    ),
}
_INTERNAL = {
    "restore_allocations": Operation(
        "POST /v1/cluster/restore",
        responses.Restored,
        "Restore allocations from a backup on a member. Holds, `disabled` and `node_limit` do not apply.",
        {
            "node": schema.DAEMON.with_description(
                "The member. Without claims, the default is to probe all members."
            ),
            "dry_run": flag("Whether the member only obtains the addresses from their owners."),
            "release": flag("Whether to release each key afterwards, which leaves its sticky name idle."),
            **_MEMBERS,
        },
        schema.CLAIMS,
        refusals=(404,),
        is_internal=True,
    ),
    "list_replicas": Operation(
        "GET /v1/cluster/replicas",
        list[responses.Allocation],
        "List the durable allocations and sticky names of a member, as a quorum of the electors stores them.",
        {"node": schema.DAEMON.with_description("The member, which may be down.").required(), **_MEMBERS},
        is_internal=True,
    ),
    "collect_pledges": Operation(
        "POST /v1/cluster/pledges",
        list[responses.Pledge],
        "Ask members which Service ranges they keep for the controller. The result omits the members that do"
        " not respond, or that are missing a decision.",
        _MEMBERS,
        schema.PLEDGERS,
        refusals=(404,),
        is_internal=True,
    ),
    "find_pods": Operation(
        "GET /v1/pods",
        list[str],
        "List the Kubernetes pods that use an IP address, as `NAMESPACE/NAME`. The list is empty unless one"
        " of them is in `namespaces`. Pods in the host's network and finished pods are omitted.",
        {
            "address": schema.ADDRESS.with_description("The address.").with_example("10.32.0.7").required(),
            "namespaces": parameters.NAMESPACES.with_example("nephio-system").required(),
            "wait": parameters.WAIT_FOR_POD,
        },
        is_internal=True,
    ),
    "follow_policies": Operation(
        "POST /v1/policies/updates",
        responses.PolicyUpdate,
        "Confirm that the kernel has a version of the NetworkPolicy rules, and wait for the next update.",
        {"after": parameters.VERSION, "wait": parameters.WAIT_FOR_CHANGE},
        refusals=(404,),
        is_local=True,
        is_internal=True,
    ),
    "report_node": Operation(
        "POST /v1/announcements",
        responses.Announcements,
        "Report the node's interfaces and the results of its probes. The daemon publishes the report"
        " to all members.",
        {"since": parameters.SINCE_VERSION},
        body=Body("NodeReport"),
        is_internal=True,
    ),
    "preview_announcements": Operation(
        "POST /v1/announcements/preview",
        list[responses.AnnouncementPreview],
        "Predict which node would announce the address of each LoadBalancer Service if some pools existed.",
        body=Body("PreviewRequest"),
        refusals=(404,),
        is_internal=True,
    ),
    "report_unserved": Operation(
        "PUT /v1/controller/problems",
        list[responses.Problem],
        "Report the objects that the controller cannot serve. Checks of this daemon list them for a minute.",
        body=schema.CONTROLLER_REPORT,
        refusals=(404,),
        is_local=True,
        is_internal=True,
    ),
    "report_netbox": Operation(
        "PUT /v1/netbox/problems",
        list[responses.Problem],
        "Replace the problems of `weaveipam netbox sync`. This daemon's checks list them until they expire.",
        body=schema.NETBOX_REPORT,
        refusals=(404,),
        is_local=True,
        is_internal=True,
    ),
}

GROUPS: Mapping[str, tuple[str, Mapping[str, Operation]]] = {
    "allocations": ("The allocations of this daemon.", _ALLOCATIONS),
    "cluster": (
        "Operations that query the other members. A result is complete if `unanswered` is empty.",
        _CLUSTER,
    ),
    "pools": (
        (
            "Pools and networks. A change requires a quorum of the electors, and the owners of any"
            " addresses that a pool loses. While a change waits, `stalled` in `GET /v1/decisions` lists"
            " the dead members."
        ),
        _POOLS,
    ),
    "state": ("The state of this daemon.", _STATE),
    "routing": ("Routes to pods, and announcements of Service addresses.", _ROUTING),
    "members": ("The members of the cluster.", _MEMBERSHIP),
    "configuration": ("Options, encryption keys and tokens.", _CONFIGURATION),
    "internal": (
        "Reserved for weaveipam's own processes. Other clients must not use these operations.",
        _INTERNAL,
    ),
}
"""The description and operations of each OpenAPI tag. Generated clients use the tag and operation names."""
OPERATIONS: Mapping[str, Operation] = {
    name: operation for _, group in GROUPS.values() for name, operation in group.items()
}


def routes_of(**handlers: Handler) -> list[web.RouteDef]:
    """
    Returns the routes for the given handlers, which are keyed by operation name.

    Each route checks the token's scope, and rejects URL parameters that its operation does not declare. The
    routes of public operations, such as `GET /metrics`, do neither, and ignore all URL parameters.
    """
    return [_route(name, OPERATIONS[name], handler) for name, handler in handlers.items()]


def _route(name: str, operation: Operation, handler: Handler) -> web.RouteDef:
    async def handle(request: web.Request) -> web.StreamResponse:
        if not operation.is_public and (scope := SCOPE.get(None)) is not None:
            scope.require(name)
        query_items = () if operation.is_public else request.query.items()
        return await handler(request, parse_query(query_items, operation.query))

    return web.route(operation.method, operation.path, handle)
