"""The response types for routes and Service announcements."""

from typing import NotRequired, TypedDict

from weaveipam.client.responses.common import (
    Family,
)


class RoutedRange(TypedDict):
    """A range of a pool."""

    family: Family
    """The address family."""
    range: str
    """The address range."""
    prefix_length: int
    """The prefix length of the subnet."""
    gateway: str | None
    """The gateway of the subnet."""


class RoutedPool(TypedDict):
    """A pool that is routed."""

    name: str
    """The name of the pool."""
    network: str
    """The name of the network."""
    ranges: list[RoutedRange]
    """The pool's ranges."""
    reserve: list[str]
    """The addresses in the pool's `reserve` setting."""
    masquerade: bool | None
    """The pool's `masquerade` setting, or null if it has none."""
    manual: bool
    """Whether the pool serves only requests that specify it."""
    services: str | None
    """The pool's `services` setting, or null if it is not a Service pool."""


class MemberAddresses(TypedDict):
    """The addresses of a member."""

    name: str
    """The name of the member."""
    host: str | None
    """The member's IP address or host name."""
    owned: list[str]
    """The ranges that the member owns."""
    lent: list[str]
    """
    The ranges that this daemon owns and the member uses. In this daemon's own entry, the ranges that it uses
    and other members own.
    """


class RoutingView(TypedDict):
    """Which member owns or uses which addresses."""

    version: str
    """Identifies the content. Equal responses have equal versions, even after a restart."""
    name: str
    """The name of this daemon."""
    state: str
    """`forming`, `joining`, `syncing`, `ready`, `leaving` or `left`."""
    ready: bool
    """Whether the daemon can allocate addresses."""
    known: bool
    """Whether the daemon knows the owners. If not, ignore the empty `pools` and `members`."""
    pools: list[RoutedPool]
    """The pools that are routed."""
    unrouted: dict[str, str]
    """The requested pools that cannot be routed, each with the reason."""
    missing: list[str]
    """The names in `unrouted` for which no pool exists."""
    draining: list[str]
    """The ranges that a pending change removes from their pools, once nothing uses them."""
    members: list[MemberAddresses]
    """This daemon, and all members that own or use addresses of the pools."""


class RoutingChanges(TypedDict):
    """How the routing view has changed since an earlier response."""

    last: str
    """The value to pass as `after` in the next request."""
    view: RoutingView | None
    """The whole view, if `after` is missing or no longer known, or if more than `members` has changed."""
    removed: list[MemberAddresses]
    """The entries of `members` that are gone or were replaced. Empty unless `view` is null."""
    added: list[MemberAddresses]
    """The entries of `members` that are new or replace a removed one. Empty unless `view` is null."""


class WatchedLink(TypedDict):
    """An interface of another node or of a gateway, which this node probes."""

    node: str
    """The other node. Empty for a gateway."""
    address: str
    """The IP address that is probed."""
    hardware: str
    """The MAC address of the probed interface. Empty for a gateway."""
    device: str
    """The interface on this node that sends the probes."""
    source: str
    """The source address of the probes."""
    is_needed: bool
    """Whether the node is monitored. If not, its responses only show that this node is not isolated."""
    is_fast: bool
    """Whether the node has an address from a pool with `fast_failover`."""


class Announcement(TypedDict):
    """How one Service address is announced."""

    address: str
    """The Service address."""
    services: list[str]
    """The Services that use the address, as `NAMESPACE/NAME`."""
    mode: str
    """`layer2`, `bgp`, or one with the address on an interface: `local` (layer 2) or `remote` (BGP)."""
    node: str | None
    """The node that responds to ARP or NDP for a layer 2 address."""
    here: bool
    """Whether this node has the address."""
    why: str
    """Why the node was elected, or why no node announces the address and what to do."""
    announced: bool
    """Whether any node announces the address."""
    is_unknown: NotRequired[bool]
    """Whether only nodes without a running daemon may advertise a `bgp` address. It counts as `announced`."""
    reason: str
    """
    `NoEndpoints`, `AddressInUse`, `NoNode`, `NoFitNode` or `NotHeld`, or empty if the address is served.
    While an address moves, `NoNode` can last for a few seconds.
    """
    chosen: str | None
    """The node elected for a layer 2 address, even while another host or an absent node has the address."""
    device: str | None
    """The interface on the elected node."""
    other_devices: list[str]
    """More interfaces of that node, if no node has an address or route in a `layer2` address's subnet."""
    previous: str | None
    """The IP of the node to which this node forwards the connections that began elsewhere before a move."""
    has_returned: NotRequired[bool]
    """Whether this daemon has seen the address move to the elected node because that is its home."""
    second: str | None
    """Another node that also responds for the address."""
    is_fast: bool
    """Whether the address is from a pool with `fast_failover`."""
    rechecks: bool
    """Whether this node may be isolated, and therefore checks whether a second node has the address."""
    owner: str | None
    """The node that uses this address as its own node IP, if any."""
    length: int | None
    """The prefix length on the interface, or null for the default."""
    skips_dad: bool
    """Whether IPv6 duplicate address detection is skipped."""
    ports: list[str] | None
    """The ports of the Services, such as `80/TCP`. Null if unknown."""


class AnnouncementPreview(TypedDict):
    """How weaveipam will announce an address that it takes over from another load balancer."""

    address: str
    """The Service address."""
    services: list[str]
    """The Services that use the address, as `NAMESPACE/NAME`."""
    speaker: str | None
    """The node from which the other load balancer announces the address, if that is known."""
    node: str | None
    """The node that will respond to ARP or NDP for a layer 2 address."""
    state: str
    """
    `announced`, `expected` (soon after the pools exist), `idle` (nothing to announce), `foreign` (in none of
    the pools), `blocked` (no node can announce it) or `disabled` (Services or BGP are not enabled).
    """
    why: str
    """The explanation of `state` and `node`."""


class CalicoDetection(TypedDict):
    """How Calico detects this node's address in one IP family."""

    version: int
    """4 or 6."""
    method: str
    """The autodetection method, such as `first-found`. Empty if the node has no calico-node pod."""
    address: str
    """The address in Calico's annotation of the Node. Empty if there is none yet."""


class UnfitLink(TypedDict):
    """A reason why a node takes no new Service address while a fit node is eligible."""

    node: str
    """The node."""
    device: str
    """The affected interface, or empty for all."""
    version: int
    """The affected IP version, or 0 for both."""
    kind: str
    """The kind of the corresponding finding."""
    why: str
    """What is wrong, as a sentence that continues the node's name."""


class Announcements(TypedDict):
    """The nodes that announce Service addresses."""

    name: str
    """The name of this node."""
    version: str
    """Identifies the content. Equal responses have equal versions, even after a restart."""
    known: bool
    """False until the daemon has read the Services and joined a cluster."""
    why: str
    """Why the response may be incomplete. Empty if it is complete."""
    members: str
    """Changes when the live members change, and whenever two nodes may have had the same address."""
    watched: list[WatchedLink]
    """The interfaces that this node probes."""
    calico: list[CalicoDetection]
    """Calico's autodetection. This node adds no address that Calico could choose. Empty without Calico."""
    checks_proxy_rules: bool
    """Whether this node has a kube-proxy, and therefore checks whether its rules still exist."""
    responding_in_process: list[str]
    """The nodes on which `weaveipam routes` responds for `layer2` addresses, because the kernel cannot."""
    unfit: list[UnfitLink]
    """The first 20 reasons why live nodes are unfit to serve addresses."""
    in_use: dict[str, str]
    """
    The addresses of gateways and of the API server, and those that the nodes' subnets reserve, each with its
    role. The controller never assigns them.
    Node addresses are omitted.
    """
    addresses: list[Announcement]
    """One entry for each Service address or, if `since` is set, for each one that is new or has changed."""
    since: str | None
    """
    The `since` of the request if `addresses` and `removed` are the changes since that version. Null if
    `addresses` is complete, as it is when the daemon does not remember that version.
    """
    removed: list[str]
    """The addresses that no Service has any more. Empty if `since` is null."""
