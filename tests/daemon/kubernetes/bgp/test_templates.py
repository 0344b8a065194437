"""Which FRRConfigurations are templates, and what their copies contain."""

from __future__ import annotations

from ipaddress import ip_address

import pytest

from weaveipam.core.protocol.selectors import Selector, value_problem
from weaveipam.daemon.kubernetes.bgp.templates import Template, read_template
from weaveipam.kube.client import Object
from weaveipam.kube.frr import copy_name, node_label

MARKER = "weaveipam.io/template"


def expressions(*pairs: tuple[str, str]) -> Object:
    """A node selector with these keys and operators."""
    return {"matchExpressions": [{"key": key, "operator": operator} for key, operator in pairs]}


@pytest.mark.parametrize(
    ("selector", "racks"),
    [
        ({}, None),
        (expressions((MARKER, "DoesNotExist")), None),
        (expressions((MARKER, "Exists")), "ab"),
        ({"matchLabels": {MARKER: "", "rack": "a"}}, "a"),
        (expressions((MARKER, "Exists"), ("rack", "Equals")), ""),
    ],
)
def test_node_selectors(selector: Object, racks: str | None) -> None:
    """Only a configuration that no node can match is a template. Its other conditions choose the nodes."""
    template = read_template({"metadata": {"name": "t"}, "spec": {"nodeSelector": selector}})

    assert racks == (template and "".join(it for it in "ab" if template.nodes.matches({"rack": it})))


def test_every_prefix_is_replaced() -> None:
    """Attributes apply only to the addresses that a neighbour gets, and unknown fields are kept."""
    whole, low, high = ["10.0.0.0/24"], ["10.0.0.0/25"], ["10.0.0.128/25"]
    attributes = {
        "withCommunity": [{"community": "1:1", "prefixes": whole}],
        "withLocalPref": [{"localPref": 9, "prefixes": high}],
    }
    neighbors = [
        {"later": 1, "toAdvertise": {"allowed": {"prefixes": low}, **attributes}},
        {"toAdvertise": {"allowed": {"mode": "all"}, "withLocalPref": [{"localPref": 9, "prefixes": high}]}},
        {},
    ]
    template = Template("t", Selector(), {"bgp": {"routers": [{"prefixes": whole, "neighbors": neighbors}]}})

    spec = template.spec_for("host", [ip_address(it) for it in ("10.0.0.1", "10.0.0.200", "10.0.1.1", "::1")])

    (router,) = spec["bgp"]["routers"]
    first, second = ["10.0.0.1/32"], ["10.0.0.200/32"]
    restricted = {"withCommunity": [{"community": "1:1", "prefixes": first}], "withLocalPref": []}
    assert router["prefixes"] == first + second
    assert router["neighbors"] == [
        {"later": 1, "toAdvertise": {"allowed": {"prefixes": first}, **restricted}},
        {
            "toAdvertise": {
                "allowed": {"mode": "all"},
                "withLocalPref": [{"localPref": 9, "prefixes": second}],
            }
        },
        {},
    ]
    assert template.spec["bgp"]["routers"][0]["prefixes"] == whole


def test_a_router_advertises_the_prefixes_that_it_imports() -> None:
    """The importing router may come first, and need not list any prefix itself."""
    whole = ["10.0.0.0/24"]
    neighbors = [{"toAdvertise": {"allowed": {"prefixes": whole}}}]
    routers = [{"vrf": "red", "imports": [{"vrf": "default"}], "neighbors": neighbors}, {"prefixes": whole}]

    spec = Template("t", Selector(), {"bgp": {"routers": routers}}).spec_for("host", [ip_address("10.0.0.1")])

    red, default = spec["bgp"]["routers"]
    assert red["neighbors"][0]["toAdvertise"]["allowed"]["prefixes"] == default["prefixes"] == ["10.0.0.1/32"]
    assert red["prefixes"] == []


def test_names_are_distinct_and_valid() -> None:
    """Node names can have 253 characters, but label values only 63."""
    long = "n" * 250

    assert copy_name("a-b", "c") != copy_name("a", "b-c")
    assert len(copy_name(long, long)) <= 253
    assert node_label(f"{long}1") != node_label(f"{long}2")
    assert value_problem(node_label(long)) is None
