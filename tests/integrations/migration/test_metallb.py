"""Translating MetalLB's pools and advertisements into pool tables."""

from __future__ import annotations

from typing import Any

import pytest

from weaveipam.config.pools import parse_pool
from weaveipam.daemon.kubernetes.bgp.templates import read_template
from weaveipam.integrations.migration.entries import FormatError
from weaveipam.integrations.migration.metallb import (
    BGP,
    LAYER_2,
    POOL,
    read_metallb,
)
from weaveipam.kube.frr import routers_of

Object = dict[str, Any]


def made(kind: str, name: str, labels: Object | None = None, **spec: Any) -> Object:
    """An object of MetalLB."""
    about = {"name": name, "labels": labels}
    return {"apiVersion": "metallb.io/v1beta1", "kind": kind, "metadata": about, "spec": spec or None}


def pool(name: str = "lan", labels: Object | None = None, **spec: Any) -> Object:
    """An IPAddressPool."""
    return made(POOL, name, labels, **{"addresses": ["192.0.2.0/28"], **spec})


def match(**labels: str) -> Object:
    """A label selector."""
    return {"matchLabels": labels}


def read(*objects: Object) -> tuple[dict[str, Object], dict[tuple[str, str], str]]:
    """The valid tables by name, and the gaps by object and setting."""
    setup = read_metallb(objects, bgp=False)
    tables = {parse_pool(table).name: table for table in setup.pools}
    return tables, {gap[:2]: gap.detail for gap in setup.gaps}


def test_the_usual_setup_has_no_gaps() -> None:
    """An advertisement without a spec covers all pools. Ranges are read as MetalLB reads them."""
    addresses = ["192.0.2.240 - 192.0.2.250", "198.51.100.9/24", "2001:DB8::1-2001:db8::9", "203.0.113.1/32"]
    ranges = ["192.0.2.240-192.0.2.250", "198.51.100.0/24", "2001:db8::1-2001:db8::9", "203.0.113.1"]
    tables, gaps = read(pool(addresses=addresses), made(LAYER_2, "all"), pool(addresses=addresses))
    assert (tables, gaps) == ({"lan": {"name": "lan", "ranges": ranges, "services": "layer2"}}, {})
    assert not any(part.excluded or part.gateway for part in parse_pool(tables["lan"]).ranges)


@pytest.mark.parametrize(
    ("text", "excluded"),
    [
        ("10.0.0.0/23", ["10.0.0.0", "10.0.0.255-10.0.1.0", "10.0.1.255"]),
        ("10.0.0.250-10.0.1.0", ["10.0.0.255-10.0.1.0"]),
        ("10.0.0.16/28", None),
        ("fd00::/119", None),
    ],
)
def test_buggy_addresses(text: str, excluded: list[str] | None) -> None:
    """With `avoidBuggyIPs`, only .0 and .255 are excluded, wherever the range begins and ends."""
    assert read(pool(addresses=[text], avoidBuggyIPs=True))[0]["lan"].get("exclude") == excluded


def test_advertisements_choose_mode_nodes_and_interfaces() -> None:
    """Names and selectors of pools add up, and so do the nodes and interfaces of several advertisements."""
    tables, gaps = read(
        *(pool(name) for name in ("named", "routed", "both", "silent")),
        pool("labelled", {"zone": "dmz"}),
        made(
            LAYER_2, "a", ipAddressPools=["named", "both", "lost"], ipAddressPoolSelectors=[match(zone="dmz")]
        ),
        made(LAYER_2, "b", ipAddressPools=["named"], interfaces=["eth1"]),
        made(BGP, "c", ipAddressPools=["routed", "both"], aggregationLength=32, communities=["65535:1"]),
        made("BGPPeer", "router", myASN=64500),
    )
    modes = {"both": "auto", "labelled": "layer2", "named": "layer2", "routed": "remote", "silent": "none"}
    assert {name: table["services"] for name, table in tables.items()} == modes
    assert "announcer_interfaces" not in tables["named"]
    assert "announcer_selector" not in tables["silent"]
    assert gaps.keys() == {
        *((f"{BGP} c", ""), (f"{BGP} c", "communities"), ("BGPPeer router", "")),
        *(
            (f"{LAYER_2} a", "ipAddressPools"),
            (f"{POOL} both", ""),
        ),
    }

    tables, gaps = read(
        pool(),
        made(LAYER_2, "a", nodeSelectors=[match(rack="1"), match(edge="yes")], interfaces=["eth0.7"]),
        made(LAYER_2, "b", nodeSelectors=[match(rack="2")], interfaces=["br-lan"]),
    )
    assert tables["lan"]["announcer_selector"] == "rack in (1,2)"
    assert tables["lan"]["announcer_interfaces"] == ["br-lan", r"eth0\.7"]
    assert "Left out: 'edge=yes'" in gaps[f"{POOL} lan", "nodeSelectors"]
    assert (f"{POOL} lan", "interfaces") in gaps


def test_services_are_chosen_as_before() -> None:
    """`serviceAllocation` restricts a pool. Without `autoAssign`, a Service must also request the pool."""
    allocation = {
        "priority": 5,
        "namespaces": ["shop", "blog"],
        "namespaceSelectors": [match(team="x")],
        "serviceSelectors": [match(app="a"), match(app="b")],
    }
    tables, gaps = read(
        pool(serviceAllocation=allocation),
        pool("manual", autoAssign=False, serviceAllocation=allocation),
        made(LAYER_2, "all"),
    )
    assert tables["lan"]["namespace_selector"] == "kubernetes.io/metadata.name in (blog,shop)"
    assert (tables["lan"]["service_selector"], tables["manual"]["service_selector"]) == (
        "app in (a,b)",
        "app in (a,b),weaveipam.io/pool",
    )
    assert all(tables[name]["restricted"] for name in ("lan", "manual"))
    settings = {"serviceAllocation.priority", "serviceAllocation.namespaceSelectors"}
    assert gaps.keys() == {
        *((f"{POOL} lan", key) for key in settings),
        (f"{POOL} manual", "serviceAllocation.namespaceSelectors"),
    }


@pytest.mark.parametrize(
    ("objects", "said"),
    [
        ([made(LAYER_2, "all")], "there is no IPAddressPool"),
        ([pool(addresses=["192.0.2.9-192.0.2.1"])], "IPAddressPool lan: addresses: .* ends before"),
        ([pool(addresses="192.0.2.0/24")], "must be a list"),
        ([pool(addresses=[])], "addresses is empty"),
        ([pool(autoAssign="false")], "must be true or false"),
        ([pool(autoassign=False)], "Did you mean autoAssign"),
        ([pool(serviceAllocation={"namespace": ["a"]})], "Did you mean namespaces"),
        ([pool(addresses=["10.0.0.0/8"], avoidBuggyIPs=True)], "too large"),
        ([pool(), pool(autoAssign=False)], "two different objects"),
        ([pool(), made(LAYER_2, "a", nodeSelector=[])], "L2Advertisement a: .*Did you mean nodeSelectors"),
    ],
)
def test_wrong_objects_are_refused(objects: list[Object], said: str) -> None:
    """Invalid objects are rejected, so no pool is created with other settings than its author meant."""
    with pytest.raises(FormatError, match=said):
        read_metallb(objects)


def test_classes_of_services() -> None:
    """Each class that needs a setting is named once. Without Services, the result asks for them."""
    classes = {"a": "metallb", "b": "metallb", "c": "weaveipam.io/weaveipam", "d": None}
    services = [
        {**made("Service", name, loadBalancerClass=text), "apiVersion": "v1"}
        for name, text in classes.items()
    ]
    found = read_metallb([pool(), made(LAYER_2, "all"), *services])

    (gap,) = found.gaps
    assert [name for name in classes if f"default/{name}" in gap.object] == ["a", "b"]
    assert "add metallb to other-classes" in gap.detail
    assert "classes" not in found.facts
    assert "kubectl get services" in read_metallb([pool()]).facts["classes"]


ROUTER: dict[str, Any] = {"myASN": 64512, "peerASN": 64500, "peerAddress": "192.0.2.1"}


def test_bgp_objects_become_templates() -> None:
    """Each peer gets the pools of its advertisements in its own IP version, and both timers."""
    secured: Object = {"password": "secret", "holdTime": "1m30s", "bfdProfile": "fast"}
    own: Object = {
        "peerAddress": "2001:db8::1",
        "nodeSelectors": [match(rack="a")],
        "sourceAddress": "2001:db8::2",
    }
    objects = [
        pool(addresses=["198.51.100.0-198.51.100.2", "2001:db8:1::/120"]),
        made(BGP, "all", communities=["private", "large:1:2:3"], aggregationLength=32),
        made(BGP, "preferred", peers=["rack"], localPref=200),
        made("Community", "names", communities=[{"name": "private", "value": "65535:65282"}]),
        made("BFDProfile", "fast", receiveInterval=100),
        made("BGPPeer", "core", **ROUTER, **secured),
        made("BGPPeer", "rack", **{**ROUTER, **own}),
    ]
    v4, v6 = ["198.51.100.0/31", "198.51.100.2/32"], ["2001:db8:1::/120"]

    conversion = read_metallb(objects, bgp=True)

    core, rack = (template["spec"] for template in conversion.templates)
    assert [table["services"] for table in conversion.pools] == ["bgp"]
    assert {gap.setting for gap in conversion.gaps} == {"sourceAddress"}
    assert core["bgp"]["bfdProfiles"] == [{"name": "fast", "receiveInterval": 100}]
    communities = [{"community": it, "prefixes": v4} for it in ("65535:65282", "large:1:2:3")]
    neighbor = {
        "address": "192.0.2.1",
        "asn": 64500,
        "password": "secret",
        "bfdProfile": "fast",
        "holdTime": "1m30s",
        "keepaliveTime": "30s",
        "toAdvertise": {"allowed": {"prefixes": v4}, "withCommunity": communities},
    }
    assert core["bgp"]["routers"] == [{"asn": 64512, "prefixes": v4, "neighbors": [neighbor]}]
    assert rack["nodeSelector"] == {"matchLabels": {"rack": "a", "weaveipam.io/template": "true"}}
    advertised = rack["bgp"]["routers"][0]["neighbors"][0]["toAdvertise"]
    assert advertised["withLocalPref"] == [{"localPref": 200, "prefixes": v6}]


@pytest.mark.parametrize(
    ("peer", "advertisement", "said"),
    [
        ({"bfdProfile": "fast"}, {}, "BGPPeer core: there is no BFDProfile"),
        ({"holdTime": 90}, {}, "is not a duration"),
        ({"myASN": None}, {}, "needs myASN"),
        ({}, {"communities": ["private"]}, "BGPAdvertisement all: no Community defines"),
    ],
)
def test_incomplete_bgp_objects_are_refused(peer: Object, advertisement: Object, said: str) -> None:
    """A template that differs from MetalLB's configuration would be refused in the middle of a migration."""
    objects = [pool(), made(BGP, "all", **advertisement), made("BGPPeer", "core", **{**ROUTER, **peer})]

    with pytest.raises(FormatError, match=said):
        read_metallb(objects, bgp=True)


@pytest.mark.parametrize(
    ("second", "said"),
    [
        ({"serviceSelectors": [match(public="yes")]}, "second has serviceSelectors"),
        ({"aggregationLength": 28}, "second: aggregationLength is 28"),
        ({"localPref": 100}, "second: localPref is 100, but another advertisement has 200"),
    ],
)
def test_inexact_advertisements_are_refused(second: Object, said: str) -> None:
    """No peer gets a route that MetalLB did not send, and no template is invalid."""
    advertisements = [made(BGP, "first", localPref=200), made(BGP, "second", **second)]

    with pytest.raises(FormatError, match=said):
        read_metallb([pool(), made("BGPPeer", "core", **ROUTER), *advertisements], bgp=True)


def test_service_selectors_are_refused_on_layer_2() -> None:
    """A selector is acceptable only if it matches every Service, or its advertisement has no pool."""
    with pytest.raises(FormatError, match="some has serviceSelectors"):
        read(pool(), made(LAYER_2, "some", serviceSelectors=[match(public="yes")]))

    unused = made(LAYER_2, "unused", ipAddressPools=["gone"], serviceSelectors=[match(public="yes")])
    tables, _ = read(pool(), made(LAYER_2, "all", serviceSelectors=[{}]), unused)
    assert tables["lan"]["services"] == "layer2"


@pytest.mark.parametrize(
    ("labels", "expected"),
    [
        ({"room": "a"}, {("192.0.2.1", 200), ("192.0.2.3", 200)}),
        ({"room": "b"}, {("192.0.2.1", 100)}),
        ({"room": "b", "edge": "y"}, {("192.0.2.1", 100), ("192.0.2.2", None)}),
        ({"room": "c"}, set()),
    ],
)
def test_advertisements_keep_their_nodes(labels: dict[str, str], expected: set[object]) -> None:
    """A node advertises to the same peers as its speaker did, with the same local preference."""
    edge = {"matchExpressions": [{"key": "edge", "operator": "Exists"}], **match(room="b")}
    objects = [
        pool(),
        made("BGPPeer", "core", **ROUTER),
        made("BGPPeer", "provider", **{**ROUTER, "peerAddress": "192.0.2.2"}),
        made("BGPPeer", "rack", **{**ROUTER, "peerAddress": "192.0.2.3"}, nodeSelectors=[match(room="a")]),
        made(BGP, "a", peers=["core", "rack"], localPref=200, nodeSelectors=[match(room="a")]),
        made(BGP, "b", peers=["core", "rack"], localPref=100, nodeSelectors=[match(room="b")]),
        made(BGP, "edge", peers=["provider"], nodeSelectors=[edge]),
    ]

    conversion = read_metallb(objects, bgp=True)

    templates = filter(None, (read_template(dict(item)) for item in conversion.templates))
    routers = [router for it in templates if it.nodes.matches(labels) for router in routers_of(it.spec)]
    assert expected == {
        (neighbor["address"], entry.get("localPref"))
        for router in routers
        for neighbor in router["neighbors"]
        if neighbor["toAdvertise"]["allowed"]["prefixes"]
        for entry in neighbor["toAdvertise"].get("withLocalPref", [{}])
    }


def test_a_pool_with_both_advertisements_cannot_use_frr_k8s() -> None:
    """Otherwise its routes would silently end with the speakers."""
    with pytest.raises(FormatError, match="IPAddressPool lan: it has both kinds"):
        read_metallb([pool(), made(BGP, "all"), made(LAYER_2, "all")], bgp=True)
