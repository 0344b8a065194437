"""Which addresses Services get: the cases of PureLB for ranges, order, sharing, exhaustion and families."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import pytest

from ring.address import Family
from simulations.testbeds.waiting import async_wait_until
from weaveipam.config.pools import parse_pool
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.services import patches, shortfalls, topics
from weaveipam.controller.services.address_table import AddressTable, key_for
from weaveipam.controller.services.assignment import ClusterState, ServicePlan, decide
from weaveipam.controller.services.catalog import Catalog
from weaveipam.controller.services.service import Service, reduce_service
from weaveipam.controller.services.sources import source_from_group, source_from_pool
from weaveipam.kube.client import Object
from weaveipam.kube.service_status import ANNOTATION, RESERVED_BY_LINK, Announced, recorded, text_of
from weaveipam.kube.workqueue import DONE, Result, WorkQueue
from weaveipam.system.clock import Clock
from weaveipam.system.tasks import in_background

V4, V6, BOTH = ["IPv4"], ["IPv6"], ["IPv4", "IPv6"]
REQUIRED = {"ipFamilies": BOTH, "ipFamilyPolicy": "RequireDualStack"}
KUBE_VIP, CILIUM = "kube-vip.io/loadbalancerIPs", "lbipam.cilium.io/ips"
DHCP = "0.0.0.0"  # noqa: S104 - no socket


def ranges(*pools: str, kind: str = "local", **more: Any) -> Object:
    """The spec of a group. Each range is in the /24 or /64 of its first address."""
    settings: Object = {"v4pools": [], "v6pools": [], **more}
    for pool in pools:
        first = pool.replace("/", "-").split("-")[0].strip()
        key, length = ("v6pools", 64) if ":" in pool else ("v4pools", 24)
        settings[key].append({"pool": pool, "subnet": f"{first}/{length}"})
    return {kind: settings}


def group(name: str, spec: Object, age: int = 0) -> Object:
    """A ServiceGroup."""
    return {"metadata": {"namespace": "purelb", "name": name, "creationTimestamp": str(age)}, "spec": spec}


class Cluster:
    """Carries out decisions, without a daemon and an API server."""

    def __init__(self, pools: Sequence[Object] = (), **groups: Object) -> None:
        self.state = ClusterState(
            table=AddressTable(lambda _: None, lambda _: None),
            nodes={"a": [AddressRange.of("10.1.0.200")], "b": [AddressRange.of("10.3.0.200")]},
            namespaces={"shop": {}},
        )
        self.plan = ServicePlan(addresses={})
        """The plan of the last `apply`."""
        self.use(pools, **groups)

    def use(self, pools: Sequence[Object] = (), **groups: Object) -> None:
        """Replaces all pools and groups."""
        items = [group(name, spec, age) for age, (name, spec) in enumerate(groups.items())]
        self.state.catalog = Catalog(items, [source_from_pool(parse_pool(table)) for table in pools])
        self.state.table.use(self.state.catalog.sources())

    def apply(self, name: str, asks: Mapping[str, Any]) -> str:
        """
        Creates or changes a Service. Returns its addresses, and after them why it waits.

        Keys with a hyphen, and `addresses`, are annotations of PureLB. Keys with a slash are other ones.
        """
        key = (asks.get("namespace", "shop"), name)
        before = self.state.table.services.get(key)
        notes = {k: text for k, text in (before.annotations if before else {}).items() if "allocated" in k}
        notes |= {f"purelb.io/{k}": text for k, text in asks.items() if "-" in k or k == "addresses"}
        notes |= {k: text for k, text in asks.items() if "/" in k}
        about = {"namespace": key[0], "name": name, "annotations": notes, "labels": asks.get("labels")}
        spec = {"type": "LoadBalancer", "ipFamilies": V4, "ports": [{"port": 80}], **asks}
        item = {"metadata": about, "spec": spec, "status": before.item["status"] if before else {}}
        service = Service(reduce_service(item))
        self.state.table.note(key, service)
        self.plan = plan = decide(service, self.state)
        shortfalls.add_to_plan(service, plan, self.state)
        notes |= patches.metadata_change(service, plan).get("annotations", {})
        about["annotations"] = {k: text for k, text in notes.items() if text}
        item["status"] = {**service.item["status"], **patches.status_change(service, plan, is_served=True)}
        self.state.table.note(key, Service(reduce_service(item)))
        return " ".join([*map(str, plan.addresses), *([plan.wait.reason] if plan.wait else ())])


def restored(address: str, **more: Any) -> Object:
    """Returns the annotations that a Service has after a restore without its status."""
    return {ANNOTATION: text_of([Announced(address, "local")]), **more}


def cilium(port: int, namespace: str, others: str = "") -> Object:
    """Returns the request of a Service with Cilium's sharing key."""
    notes = {"lbipam.cilium.io/sharing-key": "k", "lbipam.cilium.io/sharing-cross-namespace": others}
    return {**notes, "namespace": namespace, "ports": [{"port": port}]}


def share(key: str, port: int, protocol: str = "TCP", **more: Any) -> Object:
    """Returns the request of a Service with a sharing key."""
    return {"allow-shared-ip": key, "ports": [{"port": port, "protocol": protocol}], **more}


DUAL = ranges("10.1.0.1-10.1.0.2", "fd00::1-fd00::1")
RACKS = ("10.1.0.1-10.1.0.2", "10.2.0.1-10.2.0.1", "10.3.0.1-10.3.0.1")
CASES: dict[str, tuple[Object, list[tuple[str, Object, str]]]] = {
    "external IPs are assigned only on request": (
        ranges("10.1.0.1-10.1.0.2"),
        [
            ("a", {"externalIPs": ["10.1.0.1"]}, "10.1.0.2"),
            ("b", {}, "Exhausted"),
            ("b", {"addresses": "10.1.0.1"}, "10.1.0.1"),
        ],
    ),
    "a restored Service gets its address if that is free": (
        ranges("10.1.0.1-10.1.0.9"),
        [
            ("a", restored("10.1.0.7"), "10.1.0.7"),
            ("copy", restored("10.1.0.7"), "10.1.0.1"),
            ("damaged", {ANNOTATION: "[1]"}, "10.1.0.2"),
            ("b", restored("10.1.0.8", **share("k", 80)), "10.1.0.8"),
            ("c", restored("10.1.0.8", **share("k", 81)), "10.1.0.8"),
        ],
    ),
    "three Services rotate their addresses": (
        ranges("10.1.0.1-10.1.0.3"),
        [
            *((name, {}, f"10.1.0.{last}") for last, name in enumerate("abc", 1)),
            ("a", {"addresses": "10.1.0.2"}, "10.1.0.1 AddressInUse"),
            ("b", {"addresses": "10.1.0.3"}, "10.1.0.2 AddressInUse"),
            ("c", {"addresses": "10.1.0.1"}, "AddressInUse"),
            ("other", {}, "Exhausted"),
            ("b", {"addresses": "10.1.0.3"}, "10.1.0.3"),
            ("a", {"addresses": "10.1.0.2"}, "10.1.0.2"),
            ("c", {"addresses": "10.1.0.1"}, "10.1.0.1"),
        ],
    ),
    "no address is released for a swap that cannot succeed": (
        ranges("10.1.0.1-10.1.0.3"),
        [
            *((name, {}, f"10.1.0.{last}") for last, name in enumerate("abc", 1)),
            ("a", {"addresses": "10.1.0.2,10.1.0.3"}, "10.1.0.1 AddressInUse"),
            ("b", {"addresses": "10.1.0.1"}, "10.1.0.2 AddressInUse"),
        ],
    ),
    "a sharing key permits sharing, but does not demand it": (
        ranges("10.1.0.1-10.1.0.3"),
        [
            ("a", share("k", 80), "10.1.0.1"),
            ("b", share("k", 81), "10.1.0.1"),
            ("a", share("k", 80, addresses="10.1.0.3"), "10.1.0.3"),
            ("b", share("k", 81), "10.1.0.1"),
            ("b", share("k", 81, addresses="10.1.0.3"), "10.1.0.3"),
        ],
    ),
    "Cilium's key crosses namespaces only if both Services agree": (
        ranges("10.1.0.1-10.1.0.9"),
        [
            ("a", cilium(80, "shop", "bank, mail"), "10.1.0.1"),
            ("b", cilium(81, "shop", "*"), "10.1.0.1"),
            ("c", cilium(82, "guest", "*"), "10.1.0.2"),
            ("d", cilium(83, "mail"), "10.1.0.3"),
            ("e", cilium(84, "bank", "shop"), "10.1.0.1"),
        ],
    ),
    "a CIDR is used completely": (
        ranges("1.2.3.4/30"),
        [*((str(last), {}, f"1.2.3.{last}") for last in (4, 5, 6, 7)), ("e", {}, "Exhausted")],
    ),
    "the first and the last address of a subnet are used": (
        ranges("1.2.3.255/32", "1.2.3.0 - 1.2.3.0"),
        [("a", {}, "1.2.3.255"), ("b", {}, "1.2.3.0")],
    ),
    "a CIDR begins at the address that is written": (
        ranges("2001:DB8::1/112"),
        [("a", {"ipFamilies": V6}, "2001:db8::1"), ("b", {}, "WrongFamily")],
    ),
    "the list comes before the single range": (
        ranges("10.9.0.1/32", v4pool={"pool": "10.1.0.1/32", "subnet": "10.1.0.0/24"}),
        [("a", {}, "10.9.0.1"), ("b", {}, "10.1.0.1")],
    ),
    "without families, one address": (
        DUAL,
        [
            ("a", {"ipFamilies": None, "clusterIP": "10.96.0.1"}, "10.1.0.1"),
            ("b", {"ipFamilies": None}, "fd00::1"),
            ("c", {"ipFamilies": None}, "10.1.0.2"),
        ],
    ),
    "both families or none, in their order": (
        DUAL,
        [
            ("a", {"ipFamilies": BOTH[::-1]}, "fd00::1 10.1.0.1"),
            ("b", {"ipFamilies": BOTH}, "Exhausted"),
            ("c", {"ipFamilies": BOTH, "ipFamilyPolicy": "PreferDualStack"}, "10.1.0.2"),
        ],
    ),
    "a live Service changes its families": (
        DUAL,
        [
            ("a", {}, "10.1.0.1"),
            ("b", {}, "10.1.0.2"),
            ("a", {"ipFamilies": BOTH}, "10.1.0.1 fd00::1"),
            ("b", {"ipFamilies": BOTH}, "10.1.0.2 Exhausted"),
            ("a", {}, "10.1.0.1"),
            ("b", {"ipFamilies": BOTH}, "10.1.0.2 fd00::1"),
        ],
    ),
    "particular addresses": (
        DUAL,
        [
            ("a", {"addresses": " FD00::1 , 10.1.0.2", "ipFamilies": BOTH}, "10.1.0.2 fd00::1"),
            ("b", {"addresses": "10.1.0.2"}, "AddressInUse"),
            ("b", {"addresses": "10.9.9.9"}, "AddressNotInPool"),
            ("b", {"addresses": "10.1.0"}, "InvalidAddress"),
            ("b", {"addresses": "fd00::1"}, "WrongFamily"),
            ("b", {"loadBalancerIP": "10.1.0.1", "service-group": "other"}, "10.1.0.1"),
            ("b", {"addresses": "10.1.0.2"}, "10.1.0.1 AddressInUse"),
        ],
    ),
    "annotations of kube-vip and Cilium": (
        ranges("10.1.0.1-10.1.0.9", "fd00::1-fd00::9"),
        [
            (
                "a",
                {"kube-vip.io/loadbalancerIPs": "10.1.0.5,fd00::5", "ipFamilies": BOTH},
                "10.1.0.5 fd00::5",
            ),
            ("b", {"lbipam.cilium.io/ips": "10.1.0.6,10.1.0.7"}, "10.1.0.6 10.1.0.7"),
            ("c", {"io.cilium/lb-ipam-ips": "10.9.9.9"}, "AddressNotInPool"),
            ("c", {"io.cilium/lb-ipam-ips": "10.1.0.8", "loadBalancerIP": "10.1.0.9"}, "10.1.0.9 10.1.0.8"),
            ("d", {"kube-vip.io/loadbalancerIPs": "web.example.org"}, "InvalidAddress"),
            ("d", {"kube-vip.io/loadbalancerIPs": "0.0.0.0,::"}, "10.1.0.1"),
            ("e", {KUBE_VIP: DHCP, "loadBalancerIP": DHCP}, "10.1.0.2"),
        ],
    ),
    "the annotations of kube-vip and Cilium move a live Service": (
        ranges("10.1.0.1-10.1.0.9"),
        [
            ("a", {KUBE_VIP: "10.1.0.5", "loadBalancerIP": "10.1.0.5"}, "10.1.0.5"),
            ("b", {}, "10.1.0.1"),
            ("b", {CILIUM: "10.1.0.5"}, "10.1.0.1 AddressInUse"),
            ("a", {KUBE_VIP: "10.1.0.6", "loadBalancerIP": "10.1.0.5"}, "10.1.0.6"),
            ("b", {CILIUM: "10.1.0.5"}, "10.1.0.5"),
            ("b", {CILIUM: "10.1.0.5,10.1.0.7"}, "10.1.0.5 10.1.0.7"),
            ("b", {}, "10.1.0.5 10.1.0.7"),
            ("b", {CILIUM: "10.1.0.7", "addresses": "10.1.0.8"}, "10.1.0.8"),
        ],
    ),
    "RequireDualStack with one static IP gets both families or none": (
        ranges("10.1.0.1-10.1.0.9", "fd00::1-fd00::2"),
        [
            ("a", {"addresses": "10.1.0.5", **REQUIRED}, "10.1.0.5 fd00::1"),
            ("b", {"addresses": "10.1.0.6"}, "10.1.0.6"),
            ("b", {"addresses": "10.1.0.6", **REQUIRED}, "10.1.0.6 fd00::2"),
            ("c", {"addresses": "10.1.0.7", **REQUIRED}, "Exhausted"),
            ("c", {"addresses": "10.1.0.7", **REQUIRED, "ipFamilyPolicy": "PreferDualStack"}, "10.1.0.7"),
            ("a", {"addresses": "10.1.0.6", **REQUIRED}, "10.1.0.5 fd00::1 AddressInUse"),
            ("b", {"addresses": "10.1.0.5", **REQUIRED}, "fd00::2 AddressInUse"),
            ("a", {"addresses": "10.1.0.6", **REQUIRED}, "10.1.0.6 fd00::1"),
            ("b", {"addresses": "10.1.0.5", **REQUIRED}, "10.1.0.5 fd00::2"),
        ],
    ),
    "sharing": (
        ranges("10.1.0.1-10.1.0.3"),
        [
            ("a", share("k", 53), "10.1.0.1"),
            ("b", share("k", 53, "UDP"), "10.1.0.1"),
            ("c", share("k", 53, addresses="10.1.0.1"), "PortConflict"),
            ("c", share("other", 80), "10.1.0.2"),
            ("d", share("other", 81, addresses="10.1.0.1"), "AddressInUse"),
            ("d", {"metallb.universe.tf/allow-shared-ip": "k"}, "10.1.0.1"),
            ("b", share("other", 53), "10.1.0.2"),
            ("d", {}, "10.1.0.3"),
            ("e", share("k", 1), "10.1.0.1"),
            ("f", share("new", 1), "Exhausted"),
        ],
    ),
    "one sharing key and one port": (
        ranges("10.1.0.1-10.1.0.3"),
        [
            ("a", share("k", 80), "10.1.0.1"),
            ("b", share("k", 80), "10.1.0.2"),
            ("c", share("k", 443), "10.1.0.1"),
            ("d", share("k", 443), "10.1.0.2"),
            ("b", {**share("k", 80), "re-evaluate": "true"}, "10.1.0.2"),
            ("e", share("k", 80, addresses="10.1.0.3"), "10.1.0.3"),
            ("f", share("k", 80), "Exhausted"),
            ("a", share("k", 81), "10.1.0.1"),
            ("f", share("k", 80), "10.1.0.1"),
        ],
    ),
    "a live Service gets a key whose port is in use": (
        DUAL,
        [("a", share("k", 80), "10.1.0.1"), ("b", {}, "10.1.0.2"), ("b", share("k", 80), "10.1.0.2")],
    ),
    "balancePools": (
        ranges("10.1.0.0/30", "10.2.0.0/30", balancePools=True),
        [
            ("a", {}, "10.1.0.0"),
            ("b", share("k", 1), "10.1.0.1"),
            ("c", {}, "10.2.0.0"),
            ("d", {}, "10.2.0.1"),
            ("e", {}, "10.1.0.2"),
            ("f", {"multi-pool": "true"}, "InvalidMultiPool"),
        ],
    ),
    "a local multiPool needs nodes": (
        ranges(*RACKS, multiPool=True),
        [
            ("a", {}, "10.1.0.1 10.3.0.1"),
            ("b", share("k", 1), "InvalidMultiPool"),
            ("b", {}, "10.1.0.2"),
            ("a", {"multi-pool": "False"}, "10.1.0.1"),
            ("b", {}, "10.1.0.2 10.3.0.1"),
        ],
    ),
    "a remote multiPool has all ranges": (
        ranges(*RACKS, kind="remote"),
        [("a", {"multi-pool": "true"}, "10.1.0.1 10.2.0.1 10.3.0.1")],
    ),
}


@pytest.mark.parametrize("case", CASES)
def test_addresses(case: str) -> None:
    """In each case, Services that are applied in order get the expected addresses or reasons to wait."""
    spec, steps = CASES[case]
    cluster = Cluster(default=spec)

    assert [cluster.apply(name, asks) for name, asks, _ in steps] == [expected for *_, expected in steps]


def test_a_changed_group_touches_no_address() -> None:
    """A Service moves only on its user's request, and its address is not reassigned in the meantime."""
    cluster = Cluster(default=ranges("10.1.0.0/30"))
    assert cluster.apply("a", {}) == "10.1.0.0"
    cluster.use()
    assert cluster.apply("a", {}) == "10.1.0.0"
    cluster.use(default=ranges("10.2.0.0/30"), old=ranges("10.1.0.0/30"))
    assert cluster.apply("a", {}) == "10.1.0.0"
    assert cluster.apply("b", {"metallb.io/address-pool": "old"}) == "10.1.0.1"
    assert cluster.apply("b", {"service-group": "missing"}) == "10.1.0.1 NoGroup"
    assert cluster.apply("b", {"service-group": "default"}) == "10.2.0.0"
    assert cluster.apply("a", {"re-evaluate": "true"}) == "10.2.0.1"


@pytest.mark.parametrize(
    ("first", "second", "asks", "expected"),
    [
        ({"namespaces": ["shop"]}, {}, {}, "10.1.0.0"),
        ({"namespaces": ["shop"]}, {}, {"namespace": "other", "service-group": "first"}, "10.1.0.0"),
        ({"namespaces": ["shop"]}, {}, {"service-group": "second"}, "10.2.0.0"),
        ({"namespaces": ["shop"]}, {"namespaces": ["shop"]}, {}, "10.0.0.0"),
        ({"namespaces": ["shop"]}, {"namespaces": ["shop"], "namespaceDefault": True}, {}, "10.2.0.0"),
        ({"namespaces": ["shop"], "enforceNamespaces": True}, {"namespaces": ["shop"]}, {}, "AmbiguousGroup"),
        (
            {"namespaces": ["shop"], "enforceNamespaces": True},
            {},
            {"addresses": "10.2.0.0"},
            "NamespaceDenied",
        ),
        (
            {"namespaces": ["shop"], "enforceNamespaces": True},
            {"namespaces": ["shop"]},
            {"namespace": "other", "service-group": "second"},
            "NamespaceDenied",
        ),
    ],
)
def test_namespaces(first: Object, second: Object, asks: Object, expected: str) -> None:
    """The annotation takes precedence over the namespace's group, and that over the group `default`."""
    groups = {"first": ranges("10.1.0.0/30") | first, "second": ranges("10.2.0.0/30") | second}

    assert Cluster((), default=ranges("10.0.0.0/30"), **groups).apply("a", asks) == expected


def test_a_pool_is_no_way_into_a_bound_group() -> None:
    """
    Services of other namespaces cannot use an overlapping pool to get a restricted group's addresses.

    They can neither request nor share such an address.
    """
    lan = {"name": "lan", "ranges": ["10.1.0.0/24"], "services": "local"}
    cluster = Cluster([lan], shop=ranges("10.1.0.8/30") | {"namespaces": ["shop"], "enforceNamespaces": True})
    other = {"namespace": "other", "weaveipam.io/pools": "lan"}

    assert cluster.apply("a", share("k", 80)) == "10.1.0.8"
    assert cluster.apply("b", share("k", 81, **other)) == "NamespaceDenied"
    assert cluster.apply("c", {**other, "addresses": "10.1.0.9"}) == "NamespaceDenied"
    assert cluster.apply("d", {**other, "addresses": "10.1.0.20"}) == "10.1.0.20"


def test_pools() -> None:
    """Pools with selectors come first, and reserved addresses are only given on request."""
    lan = {"name": "lan", "ranges": ["10.1.0.0/30"], "services": "local", "reserve": ["10.1.0.0"]}
    web = {"name": "web", "ranges": ["10.2.0.0/32"], "services": "remote", "service_selector": "app=web"}
    cluster = Cluster([lan, web])

    assert cluster.apply("a", {}) == "10.1.0.1"
    assert [cluster.apply(name, {"labels": {"app": "web"}}) for name in "bc"] == ["10.2.0.0", "10.1.0.2"]
    assert cluster.apply("d", {"weaveipam.io/addresses": "10.1.0.0"}) == "10.1.0.0"
    assert cluster.apply("e", {"weaveipam.io/pools": "web, lan"}) == "10.1.0.3"
    cluster.use([{**lan, "ranges": ["10.1.0.0/29"], "disabled": True}])
    assert [cluster.apply(name, {}) for name in "af"] == ["10.1.0.1", "PoolDisabled"]


@pytest.mark.parametrize(
    ("spec", "expected"),
    [
        ({}, "no addresses"),
        ({"local": {}, "remote": {}}, "local and remote"),
        (ranges(), "Add v4pools"),
        (ranges("10.1.0.9-10.1.0.1"), "ends before it starts"),
        (ranges("10.1.0.0/23"), "not inside the subnet"),
        ({"local": {"v6pool": {"pool": "10.1.0.0/30", "subnet": "10.1.0.0/24"}}}, "Move it to v4pools"),
        ({"local": {"pool": "10.1.0.0/30", "subnet": "10.1.0.0/24", "aggregation": "/33"}}, "up to /32"),
        (ranges("10.1.0.0/30") | {"enforceNamespaces": True}, "need spec.namespaces"),
        (ranges("10.0.0.3-10.0.0.9"), "overlaps 10.0.0.0/30 of group old"),
    ],
)
def test_wrong_groups(spec: Object, expected: str) -> None:
    """An invalid group reports why, and the other groups still work."""
    catalog = Catalog([group("new", spec, 1), group("old", ranges("10.0.0.0/30"))])

    assert expected in str(catalog.outcomes["purelb", "new"])
    assert list(catalog.groups) == ["old"]


@pytest.mark.parametrize(
    ("kind", "aggregation", "length"), [("local", "default", None), ("remote", "", 24), ("remote", "/32", 32)]
)
def test_aggregation(kind: str, aggregation: str, length: int | None) -> None:
    """By default, a routed address has the length of its subnet."""
    entry = {"pool": "10.1.0.0/30", "subnet": "10.1.0.0/24", "aggregation": aggregation}

    assert (
        source_from_group(group("a", {kind: {"v4pool": entry}})).announced(AddressRange.of("10.1.0.1")).length
        == length
    )


def test_a_remote_group_leaves_the_mode_to_the_nodes() -> None:
    """As in PureLB, one node announces an address in the nodes' subnet. A pool's `remote` mode is strict."""
    pool = {"name": "routed", "ranges": ["10.2.0.0/24"], "services": "remote"}
    cluster = Cluster([pool], default=ranges("10.1.0.8/30", kind="remote"))

    cluster.apply("a", {})
    cluster.apply("b", {"weaveipam.io/pools": "routed"})

    services = cluster.state.table.services.values()
    assert [entry.mode for it in services for entry in recorded(it.item)] == ["auto", "remote"]
    assert [it.annotations["purelb.io/pool-type"] for it in services] == ["remote", "remote"]


def test_a_key_fits_the_daemon() -> None:
    """Any text can be a sharing key, and maps to an allocation key that the daemon accepts."""
    about = {"namespace": "a", "name": "b", "annotations": {"purelb.io/allow-shared-ip": "ü/\n" * 500}}

    assert len(key_for(Service(reduce_service({"metadata": about})), AddressRange.of("10.1.0.1"))) < 100


async def test_a_free_address_calls_few_services() -> None:
    """A free address wakes only the first waiting Service, and the next one when the first stops waiting."""
    called: list[int] = []
    topic = topics.free(source_from_group(group("default", ranges("10.1.0.0/32"))), Family.V4)

    async def reconcile(number: int) -> Result:
        called.append(number)
        return DONE if number == 0 and called[1:] else Result(wait_for=[topic])

    queue = WorkQueue(reconcile, Clock(), lambda _key, _error: None)
    async with in_background(queue.run()):
        queue.add_all(range(1000))
        await async_wait_until(lambda: queue.is_idle)
        queue.wake(topic)
        await async_wait_until(lambda: queue.is_idle)

    assert called[1000:] == [0, 1]


def test_annotations_that_are_removed() -> None:
    """The stale annotation of PureLB's nodes is removed, but not one that GitOps tools would restore."""
    notes = {"purelb.io/announcing-IPv4": "node,eth0,10.1.0.1", "purelb.io/re-evaluate": "false"}
    service = Service(reduce_service({"metadata": {"namespace": "a", "name": "b", "annotations": notes}}))

    change = patches.metadata_change(service, ServicePlan(addresses={}))

    assert change == {"annotations": {"purelb.io/announcing-IPv4": None}}


def test_the_address_of_a_gateway() -> None:
    """A Service that already has a gateway's address keeps it. Others get it only once it is not in use."""
    cluster = Cluster(default=ranges("10.1.0.1-10.1.0.3"))
    cluster.apply("old", {})
    cluster.state.table.note_in_use({AddressRange.of(f"10.1.0.{last}"): "a gateway" for last in (1, 2)})

    assert ["10.1.0.1", "10.1.0.3", "Exhausted"] == [cluster.apply(name, {}) for name in ("old", "a", "b")]
    assert "AddressInUse" == cluster.apply("c", {"addresses": "10.1.0.2"})
    cluster.state.table.note_in_use({})
    assert "Exhausted" == cluster.apply("b", {}), "it is held for the Service that requests it"
    cluster.state.table.note(("shop", "c"), None)
    assert "10.1.0.2" == cluster.apply("b", {})


def test_the_addresses_that_a_link_reserves() -> None:
    """A Service that has such an address keeps it with a warning until it is moved, and no other gets it."""
    cluster = Cluster(default=ranges("10.1.0.0/29"))
    cluster.apply("old", {})
    role = f"{RESERVED_BY_LINK} 10.1.0.0/24 as its network address"

    assert cluster.state.table.note_in_use({AddressRange.of("10.1.0.0"): role}) == [("shop", "old")]
    assert cluster.apply("old", {}) == "10.1.0.0"
    assert [condition.reason for condition in cluster.plan.conditions] == ["AddressReserved"]
    assert cluster.apply("old", {"re-evaluate": "true"}) == "10.1.0.1"
    assert not cluster.plan.conditions
    assert cluster.apply("new", {}) == "10.1.0.2"


def test_the_family_without_a_static_ip() -> None:
    """The other family comes from the pool of the static IP if that has one, and else from the usual pool."""
    cluster = Cluster(
        default=ranges("fd00::1/128"), both=ranges("10.1.0.1/32", "fd01::1/128"), old=ranges("10.2.0.1/32")
    )

    assert cluster.apply("a", {"addresses": "10.1.0.1", **REQUIRED}) == "10.1.0.1 fd01::1"
    assert cluster.apply("b", {"addresses": "10.2.0.1", **REQUIRED}) == "10.2.0.1 fd00::1"


@pytest.mark.parametrize(
    ("asks", "expected"),
    [
        ({"externalIPs": ["10.1.0.5"]}, ["ExternalIPNotAnnounced"]),
        ({"externalIPs": ["10.1.0.5"], "addresses": "10.1.0.5"}, []),
        ({"externalIPs": ["10.1.0.200", "10.2.0.1", "10.9.9.9"]}, []),
        ({"kube-vip.io/serviceInterface": "eth1"}, ["AnnotationIgnored"]),
        ({"projectcalico.org/loadBalancerIPs": '["10.1.0.5"]'}, ["AnnotationIgnored"]),
        ({"purelb.io/node-affinity": "service-endpoints"}, ["AnnotationIgnored"]),
        ({"weaveipam.io/pool": "lan"}, ["AnnotationIgnored"]),
        ({"weaveipam.io/fence": "1"}, []),
        ({KUBE_VIP: DHCP}, ["AnnotationIgnored"]),
        ({CILIUM: "10.1.0.5", "addresses": "10.1.0.6"}, ["AnnotationIgnored"]),
        ({"kube-vip.io/egress": "false", "kube-vip.io/vipHost": "a", KUBE_VIP: "10.1.0.5"}, []),
    ],
)
def test_warnings(asks: Object, expected: list[str]) -> None:
    """Each part of a manifest that has no effect gets one event, unless the address is reachable anyway."""
    lan = {"name": "lan", "ranges": ["10.1.0.0/24"], "services": "local"}
    cluster = Cluster([lan, {"name": "routed", "ranges": ["10.2.0.0/24"], "services": "none"}])
    cluster.state.table.note_nodes({AddressRange.of("10.1.0.200"): "a"})

    cluster.apply("a", asks)

    assert [note.reason for note in cluster.plan.notes] == expected


PUBLIC = {"name": "public", "ranges": "10.1.0.1-10.1.0.2", "services": "local"}
FOR_SHOP = {**PUBLIC, "restricted": True, "namespace_selector": "team=shop"}


def test_a_manual_pool_serves_only_the_services_that_request_it() -> None:
    """A Service gets an address of a manual pool by name or as a static IP, but never automatically."""
    cluster = Cluster([{**PUBLIC, "manual": True}])

    assert cluster.apply("a", {}) == "NoPool"
    assert cluster.apply("b", {"addresses": "10.1.0.2"}) == "10.1.0.2"
    assert cluster.apply("c", {"weaveipam.io/pools": "public"}) == "10.1.0.1"


@pytest.mark.parametrize("others", [[], [{**PUBLIC, "name": "lan", "ranges": "10.2.0.1-10.2.0.2"}]])
@pytest.mark.parametrize("rule", [{"manual": True}, {"namespace_selector": "team=other"}, FOR_SHOP])
def test_a_new_rule_does_not_move_a_service_whose_sharing_key_changes(
    rule: Object, others: list[Object]
) -> None:
    """A Service stays in a pool that no longer selects it while its key is added, changed and removed."""
    cluster, ip = Cluster([PUBLIC]), AddressRange.of("10.1.0.1")
    table = cluster.state.table
    assert cluster.apply("a", {}) == "10.1.0.1"
    cluster.use([{**PUBLIC, **rule}, *others])

    for request in (share("k/1", 80), share("other", 80), {}):
        table.note_allocation(ip, key_for(table.services["shop", "a"], ip))
        assert cluster.apply("a", request) == "10.1.0.1"

    assert cluster.apply("a", {"re-evaluate": "true"}) == ("10.2.0.1" if others else "10.1.0.1 NoPool")


def test_a_service_leaves_a_manual_pool_if_it_asks_to() -> None:
    """A Service moves to the address of its new sharing key, and when it stops requesting the pool."""
    cluster = Cluster([PUBLIC])
    assert cluster.apply("a", {}) == "10.1.0.1"
    cluster.use([{**PUBLIC, "manual": True}, {**PUBLIC, "name": "lan", "ranges": "10.2.0.1-10.2.0.2"}])
    assert cluster.apply("b", share("k", 81)) == "10.2.0.1"
    assert cluster.apply("c", {"weaveipam.io/pools": "public"}) == "10.1.0.2"

    assert cluster.apply("a", share("k", 80)) == "10.2.0.1"
    assert cluster.apply("c", share("other", 80)) == "10.2.0.2"


def test_a_service_withholds_only_addresses_that_it_may_have() -> None:
    """A Service that nobody serves withholds a restricted address only while its namespace is selected."""
    cluster = Cluster([FOR_SHOP])
    cluster.state.namespaces = {"guest": {}}
    table, ip = cluster.state.table, AddressRange.of("10.1.0.1")
    spec = {"type": "LoadBalancer", "loadBalancerClass": "example.com/other", "loadBalancerIP": "10.1.0.1"}
    table.note(
        ("guest", "a"),
        Service(reduce_service({"metadata": {"namespace": "guest", "name": "a"}, "spec": spec})),
    )
    assert not table.is_withheld(ip)

    cluster.use([PUBLIC])
    assert table.is_withheld(ip)
    cluster.use([FOR_SHOP])
    assert not table.is_withheld(ip)
    cluster.state.namespaces["guest"] = {"team": "shop"}
    table.review("guest")
    assert table.is_withheld(ip)


def test_a_group_does_not_bypass_a_restricted_pool() -> None:
    """A group that overlaps a restricted pool assigns those addresses only to the pool's Services."""
    cluster = Cluster([FOR_SHOP], default=ranges("10.1.0.1-10.1.0.3"))
    cluster.state.namespaces = {"shop": {"team": "shop"}, "guest": {}}

    assert cluster.apply("a", {"namespace": "guest", "addresses": "10.1.0.1"}) == "PoolRestricted"
    assert cluster.apply("b", {"namespace": "guest"}) == "10.1.0.3"
    assert cluster.apply("c", {"namespace": "guest"}) == "PoolRestricted"
    assert cluster.apply("d", {"service-group": "default"}) == "10.1.0.1"


def test_a_pool_does_not_bypass_an_enforced_group() -> None:
    """A pool that overlaps a group with `enforceNamespaces` keeps those addresses from other namespaces."""
    team = {**ranges("10.1.0.1-10.1.0.1"), "namespaces": ["team"], "enforceNamespaces": True}
    cluster = Cluster([PUBLIC], team=team)

    assert [cluster.apply(name, {}) for name in "ab"] == ["10.1.0.2", "NamespaceDenied"]


def test_a_restricted_pool_serves_only_the_services_that_it_selects() -> None:
    """A rejected Service blocks no address, and one of an unknown namespace waits."""
    pool = {"name": "public", "ranges": "10.1.0.1-10.1.0.2", "services": "local", "restricted": True}
    cluster = Cluster([{**pool, "namespace_selector": "team=shop", "service_selector": "weaveipam.io/pool"}])
    cluster.state.namespaces = {"shop": {"team": "shop"}, "guest": {}}

    assert cluster.apply("a", {"namespace": "guest", "service-group": "public"}) == "PoolRestricted"
    assert cluster.apply("b", {"namespace": "guest", "addresses": "10.1.0.1"}) == "PoolRestricted"
    assert cluster.apply("c", {"namespace": "new", "service-group": "public"}) == "Starting"
    assert (
        cluster.apply("d", restored("10.1.0.2", namespace="guest") | {"service-group": "public"})
        == "PoolRestricted"
    )
    assert cluster.apply("e", {}) == "NoPool"
    assert cluster.apply("e", {"service-group": "public"}) == "10.1.0.1"
    assert cluster.apply("f", {"service-group": "public"}) == "10.1.0.2"
