"""Networks on which a node must announce a Service's address, or must leave it alone."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from functools import partial
from typing import Any, TypeAlias

from simulations.testbeds.hosts.announcing_cluster import OTHER_PORT, AnnouncingCluster, find_address
from support.situations.base import (
    Finding,
    Situation,
    announcing_site,
    client_reaches,
    commands,
    eventually,
    namespace_of,
    run,
)
from weaveipam.config.cluster_facts import EXCLUDED
from weaveipam.kube.client import NODES, Object
from weaveipam.kube.discovery import SLICES
from weaveipam.kube.service_status import SERVICES, Announced

Change: TypeAlias = Callable[[AnnouncingCluster], AbstractContextManager[object]]

NAMES = ("node-1", "node-2", "node-3")
LAN, LAN6 = (find_address(start, NAMES, ordered=2) for start in ("172.30.0.200", "fd30::200"))
DMZ, REMOTE = find_address("203.0.113.200", NAMES[1:]), "198.18.0.1"
GATEWAY, CLIENT, CLIENT6 = "172.30.0.254", "172.30.0.100", "fd30::100"
OUTSIDE, OUTSIDE6 = (find_address(start, NAMES) for start in ("198.51.100.32", "2001:db8::32"))
KIND = "address-not-announced"


def _prepare(cluster: AnnouncingCluster) -> None:
    """The client and two nodes have a second segment. All nodes have the label that kubeadm gives."""
    run(cluster, "router", "ip link add dmz up type bridge")
    for host, number in (("node-2", 2), ("node-3", 3), ("client", 100)):
        peer = f"peer name eth1 netns {namespace_of(cluster, host)}"
        run(cluster, "router", f"ip link add dmz{number} up master dmz type veth {peer}")
        run(cluster, host, f"ip address add 203.0.113.{number}/24 dev eth1", "ip link set eth1 up")
    for name in NAMES:
        _patch_node(cluster, name, {"metadata": {"labels": {EXCLUDED: "", "name": name}}})


SITE = announcing_site(arguments=("--ignore-exclude-label", "--remote-needs-endpoints"), prepare=_prepare)


def _patch_node(cluster: AnnouncingCluster, name: str, change: Object, **more: Any) -> None:
    cluster.administer(lambda client: client.patch(NODES, name, change, **more))


def _entry(cluster: AnnouncingCluster, node: str, address: str) -> dict[str, Any]:
    entries = cluster.daemons[node].ask("GET", "/v1/announcements")["addresses"]
    return next((entry for entry in entries if entry["address"] == address), {})


def service(*addresses: str, mode: Any = "local", endpoints: Sequence[str] = NAMES) -> Change:
    """A Service with these addresses. After its deletion, no node has them."""

    @contextmanager
    def change(cluster: AnnouncingCluster) -> Iterator[None]:
        cluster.add_service("web", [Announced(address, mode) for address in addresses], endpoints)
        yield
        for kind in (SERVICES, SLICES[0]):
            cluster.administer(lambda client, kind=kind: client.delete(kind, "web", "default"))  # type: ignore[misc] # a default
        eventually(cluster, lambda: [name for name in NAMES if _entry(cluster, name, addresses[0])])
        eventually(cluster, lambda: [address for address in addresses if cluster.holders(address)])

    return change


def pool(address: str, **settings: object) -> Change:
    """A pool for Services with one address."""

    @contextmanager
    def change(cluster: AnnouncingCluster) -> Iterator[None]:
        table = {"name": "lb", "ranges": [address], "services": "local", **settings}
        cluster.daemons["node-1"].ask("POST", "/v1/pools?wait=60", table)
        yield
        cluster.daemons["node-1"].ask("DELETE", "/v1/pools/lb?wait=60")

    return change


def both(*changes: Change) -> Change:
    """Several changes, which are undone in the reverse order."""

    @contextmanager
    def change(cluster: AnnouncingCluster) -> Iterator[None]:
        with ExitStack() as stack:
            for part in changes:
                stack.enter_context(part(cluster))
            yield

    return change


def only(node: str, *addresses: str) -> Callable[[AnnouncingCluster], None]:
    """Expects that all daemons elect this node, that it alone has the addresses, and that it responds."""

    def works(cluster: AnnouncingCluster) -> None:
        def trouble(address: str) -> object:
            named = {_entry(cluster, name, address).get("node") for name in NAMES}
            return (named, cluster.holders(address)) != ({node}, [node]) and f"{named} are chosen, not {node}"

        for address in addresses:
            eventually(cluster, partial(trouble, address))
            client_reaches(address, node)(cluster)

    return works


def nobody(reason: str, *addresses: str) -> Callable[[AnnouncingCluster], None]:
    """Expects that all daemons give this reason, and that no node has the addresses."""

    def works(cluster: AnnouncingCluster) -> None:
        def trouble(address: str) -> object:
            entries = [_entry(cluster, name, address) for name in NAMES]
            return [entry for entry in entries if entry.get("reason") != reason] or cluster.holders(address)

        for address in addresses:
            eventually(cluster, partial(trouble, address))

    return works


def never_taken(*addresses: str) -> Callable[[AnnouncingCluster], None]:
    """Expects that the addresses are known to be in use, and that no node had them for a moment."""

    def works(cluster: AnnouncingCluster) -> None:
        nobody("AddressInUse", *addresses)(cluster)
        lines = [line for routes in cluster.routes.values() for line in routes.log.read_text().splitlines()]
        taken = [line for line in lines if "address-announced" in line]
        assert not [line for line in taken if any(f"{address}/" in line for address in addresses)]

    return works


def _loses_its_carrier(cluster: AnnouncingCluster) -> None:
    only("node-2", DMZ)(cluster)
    with commands("router", ["ip link set dmz2 down"], ["ip link set dmz2 up"])(cluster):
        only("node-3", DMZ)(cluster)
    with cluster.cordoned("node-3"):  # later rows need node-2, which is passed over until its link is steady
        only("node-2", DMZ)(cluster)


def _moves_between_running_nodes(cluster: AnnouncingCluster) -> None:
    """Expects that the previous node replies to the next one's probe without counting as another host."""
    only("node-1", LAN, LAN6)(cluster)
    logged = len(cluster.routes["node-2"].log.read_text())
    cluster.move_endpoints("web", ["node-2"])
    with cluster.cordoned("node-1"):
        only("node-2", LAN, LAN6)(cluster)
    assert KIND not in cluster.routes["node-2"].log.read_text()[logged:]


def _only_its_port_answers(cluster: AnnouncingCluster) -> None:
    only("node-1", LAN)(cluster)
    assert cluster.reach(LAN, OTHER_PORT) is None
    eventually(cluster, lambda: cluster.reach("172.30.0.1", OTHER_PORT) != "node-1")


def _follows_its_endpoints(cluster: AnnouncingCluster) -> None:
    eventually(cluster, lambda: cluster.holders(REMOTE) != [*NAMES])
    cluster.move_endpoints("web", [])
    nobody("NoEndpoints", REMOTE)(cluster)


@contextmanager
def _api_server(cluster: AnnouncingCluster) -> Iterator[None]:
    """The API server has an address behind the router, where no probe finds it."""
    about = {"name": "servers", "labels": {"kubernetes.io/service-name": "kubernetes"}}
    servers = {"metadata": about, "addressType": "IPv4", "endpoints": [{"addresses": ["198.18.0.9"]}]}
    cluster.administer(lambda client: client.create(SLICES[0], servers, "default"))
    yield
    cluster.administer(lambda client: client.delete(SLICES[0], "servers", "default"))


def _the_kubelet_takes_it(cluster: AnnouncingCluster) -> None:
    """A kubelet without `--node-ip` reports the first address of the uplink, which for IPv6 is the newest."""
    only("node-1", LAN6)(cluster)
    status = {"addresses": [{"type": "InternalIP", "address": LAN6}]}
    _patch_node(cluster, "node-1", {"status": status}, part="status")
    eventually(cluster, lambda: "node-1" in cluster.holders(LAN6))
    _patch_node(cluster, "node-1", {"status": {"addresses": None}}, part="status")
    client_reaches(LAN6, "node-2", "node-3")(cluster)


_OTHER_SUBNET = commands(
    "router",
    ["ip address add 198.51.100.1/24 dev segment0", "ip address add 2001:db8::1/64 dev segment0 nodad"],
    ["ip address del 198.51.100.1/24 dev segment0", "ip address del 2001:db8::1/64 dev segment0"],
)

ROWS = (
    Situation("other-ports-of-a-node", SITE, service(LAN, endpoints=["node-1"]), _only_its_port_answers),
    Situation("address-moves", SITE, service(LAN, LAN6, endpoints=["node-1"]), _moves_between_running_nodes),
    Situation(
        "announcers-by-labels",
        SITE,
        both(pool(DMZ, announcer_selector="name=node-3"), service(DMZ, endpoints=["node-1", "node-2"])),
        only("node-3", DMZ),
    ),
    Situation(
        "announcers-by-interfaces",
        SITE,
        both(pool(LAN, announcer_interfaces=["bond.*"]), service(LAN)),
        nobody("NoNode", LAN),
        Finding(KIND, ["no node has an interface named bond.*"]),
        nightly=True,
    ),
    Situation("link-goes-down", SITE, service(DMZ, endpoints=["node-1", "node-2"]), _loses_its_carrier),
    Situation(
        "service-in-another-subnet",
        SITE,
        both(_OTHER_SUBNET, service(OUTSIDE, OUTSIDE6, endpoints=["node-1"])),
        only("node-1", OUTSIDE, OUTSIDE6),
    ),
    Situation("remote-without-endpoints", SITE, service(REMOTE, mode="remote"), _follows_its_endpoints),
    Situation(
        "service-takes-gateway",
        SITE,
        both(_api_server, service(GATEWAY, "198.18.0.9")),
        never_taken(GATEWAY, "198.18.0.9"),
        Finding(KIND, ["the gateway of a node", "the API server", "Remove it from the pool"]),
    ),
    Situation(
        "another-host-has-the-address",
        SITE,
        service(CLIENT, CLIENT6),
        never_taken(CLIENT, CLIENT6),
        Finding(KIND, [CLIENT, CLIENT6, "answers for it on eth0"]),
    ),
    Situation(
        "kubelet-takes-service-address",
        SITE,
        service(LAN6, endpoints=["node-1"]),
        _the_kubelet_takes_it,
        Finding(KIND, ["--node-ip"], ["node-1"]),
    ),
)
