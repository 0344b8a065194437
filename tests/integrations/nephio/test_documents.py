"""Reading the documents of k8s-ipam."""

from __future__ import annotations

import re
from collections.abc import Callable
from ipaddress import ip_interface
from typing import Any

import pytest

from support.network_plans import instance
from weaveipam.integrations.nephio.documents import kind_of, read_claim, read_instance, read_query
from weaveipam.integrations.nephio.errors import PlanError, Reason
from weaveipam.integrations.nephio.values import Owner

API = "ipam.resource.nephio.org/v1alpha1"


def document(spec: dict[str, Any], kind: str = "IPClaim") -> dict[str, Any]:
    """A document for the instance `vpc`."""
    spec = {"networkInstance": {"name": "vpc"}, **spec}
    return {"apiVersion": API, "kind": kind, "metadata": {"name": "a"}, "spec": spec}


@pytest.mark.parametrize(
    ("spec", "said"),
    [
        ({"kind": "aggregate"}, "cannot be claimed dynamically"),
        ({"createPrefix": True}, "needs a length"),
        ({"prefixLength": 24}, "Set spec.createPrefix"),
        ({"kind": "pool"}, "kind pool needs a length"),
        ({"kind": "aggregate", "prefix": "10.0.0.1/32"}, "single address"),
        ({"prefix": "fd00::1/128"}, "length of its network"),
        ({"kind": "pool", "prefix": "10.0.0.1/24"}, "Write 10.0.0.0/24."),
        ({"kind": "loopback", "prefix": "10.0.0.1/32", "createPrefix": True}, "without createPrefix"),
        ({"prefix": "10.0.0.1"}, "spec.prefix is '10.0.0.1'"),
        ({"prefix": "10.0.0.1/24", "addressFamily": "ipv6"}, "is not IPv6"),
        ({"createPrefix": True, "prefixLength": 64, "addressFamily": "ipv4"}, "32 or less"),
        ({"kind": "subnet"}, "one of aggregate, network"),
        ({"index": -1}, "spec.index is -1"),
        ({"labels": {"nephio.org/gateway": True}}, "in quotes"),
        ({"labels": {"weaveipam.io/services": "local"}}, "does not begin with"),
        ({"selector": {"matchExpressions": [{"key": "a", "operator": "In"}]}}, "matchExpressions[0].values"),
        ({"selector": []}, "spec.selector is []"),
        ({"Prefix": "10.0.0.9/24"}, "spec.Prefix is unknown. Did you mean prefix?"),
        ({"selector": {"site": "paris"}}, "spec.selector.site is unknown. Use one of matchLabels, matchExp"),
        ({"selector": {"matchExpressions": [{"value": "a"}]}}, "[0].value is unknown. Did you mean values?"),
        ({"networkInstance": {"name": "a", "namespce": "b"}}, "Did you mean namespace?"),
        ({"network": "retired"}, "spec.network is unknown"),
        ({"labels": {"a": "b " * 250}}, "Shorten them"),
        ({"networkInstance": {}}, "networkInstance.name is missing"),
    ],
)
def test_wrong_claims(spec: dict[str, Any], said: str) -> None:
    """A wrong claim is refused with the field and what to do."""
    with pytest.raises(PlanError) as refused:
        read_claim(document(spec))
    assert refused.value.reason is Reason.INVALID
    assert said in str(refused.value)


@pytest.mark.parametrize(
    ("read", "change", "said"),
    [
        (read_claim, {"Status": {}}, "Status is unknown. Did you mean status?"),
        (read_claim, {"status": {"Prefix": "10.0.0.9/24"}}, "status.Prefix is unknown. Did you mean prefix?"),
        (read_query, {"metadata": {"name": "a", "anotations": {}}}, "Did you mean annotations?"),
        (read_instance, {"spec": {"prefix": "10.0.0.0/8"}}, "Did you mean prefixes?"),
        (read_instance, {"spec": {"prefixes": [{"prefix": "10.0.0.0/8", "label": {}}]}}, "mean labels?"),
    ],
)
def test_unknown_fields(read: Callable[[object], object], change: dict[str, Any], said: str) -> None:
    """An unknown field is refused in every part of a document."""
    with pytest.raises(PlanError, match=re.escape(said)):
        read(document({}) | change)


def test_family_in_the_selector() -> None:
    """A /32 of IPv6 is a prefix, also if only the selector names the family."""
    selector = {"matchLabels": {"nephio.org/address-family": "ipv6"}}
    claim = read_claim(
        document({"kind": "pool", "createPrefix": True, "prefixLength": 32, "selector": selector})
    )
    assert (claim.is_prefix, claim.family) == (True, 6)


def test_all_fronts_name_an_owner_alike() -> None:
    """The claims that Nokia's client makes of prefixes and instances have the owners of these documents."""
    spec = {"prefix": "10.0.1.1/24", "labels": {"site": "a"}}
    labels = {"site": "a", "nephio.org/owner-gvk": "IPPrefix.v1alpha1.ipam.resource.nephio.org"}
    sent = document({**spec, "createPrefix": True, "prefixLength": 24, "labels": labels})
    assert read_claim(sent) == read_claim(document(spec, "IPPrefix"))
    (aggregate,) = read_instance(instance("a", "fd00::/32")).aggregates
    kind = "NetworkInstance.v1alpha1.ipam.resource.nephio.org"
    assert aggregate.owner == Owner.of(kind, "", "fd00---32-a-aggregate", "default", "a")


def test_retired_reference_to_the_instance() -> None:
    """Some releases of k8s-ipam called the field networkInstanceRef."""
    spec = {"networkInstanceRef": {"namespace": "core", "name": "vpc"}}
    old = {"apiVersion": "ipam.nephio.org/v1alpha1", "kind": "IPAllocation", "metadata": {"name": "a"}}
    assert read_claim(old | {"spec": spec}).instance == ("core", "vpc")


def test_retired_allocation() -> None:
    """An IPAllocation names its instance in the selector, and needs no createPrefix."""
    old = {
        "apiVersion": "ipam.nephio.org/v1alpha1",
        "kind": "IPAllocation",
        "metadata": {"name": "a"},
        "spec": {
            "kind": "pool",
            "prefixLength": 16,
            "selector": {"matchLabels": {"nephio.org/network-instance": "vpc"}},
        },
        "status": {"allocatedPrefix": "10.1.0.0/16"},
    }
    claim = read_claim(old)
    assert (kind_of(old), kind_of({"kind": "IPClaim"})) == ("IPClaim", None)
    assert (claim.instance.name, claim.length, claim.hint) == ("vpc", 16, ip_interface("10.1.0.0/16"))
