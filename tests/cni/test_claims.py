"""Annotations that name the IPAMClaim of an interface."""

from __future__ import annotations

import json
from collections.abc import Callable
from typing import Any

import pytest

from cni.add_request import read_request
from cni.claims import DEFAULT_NETWORK_ANNOTATION, claim_of, wants_to_restore
from cni.codes import CniError, Code
from cni.ipam import exact_want
from cni.virtual_machines import VM_ANNOTATION
from ring.address import Family, Range
from weaveipam.core.protocol.values import Allocation, Assigned
from weaveipam.daemon.kubernetes.pods import Pod
from weaveipam.kube.pod_addresses import NETWORKS

BLUE = {"name": "blue", "ipam-claim-reference": "vm1.blue"}


def pod(**annotations: Any) -> Pod:
    """A pod with these networks."""
    keys = {"networks": NETWORKS, "first": DEFAULT_NETWORK_ANNOTATION, "machine": VM_ANNOTATION}
    texts = {
        keys[name]: value if isinstance(value, str) else json.dumps(value)
        for name, value in annotations.items()
    }
    return Pod(
        "shop", "web", "1", {}, texts, (), host_network=False, has_current_addresses=False, deleted_at=""
    )


@pytest.mark.parametrize(
    ("networks", "interface"),
    [
        ([BLUE], "net1"),
        ([{"name": "red"}, BLUE], "net2"),
        ([{**BLUE, "interface": "pod7e0055a6880"}], "pod7e0055a6880"),
    ],
)
def test_an_interface_has_the_claim_of_its_element(networks: Any, interface: str) -> None:
    """An interface gets the claim of its network element. Multus numbers unnamed interfaces from 1."""
    assert ("shop", "vm1.blue", False) == claim_of(pod(networks=networks), interface)
    assert claim_of(pod(networks=networks), "net3") is None
    assert claim_of(pod(networks=networks), "eth0") is None


def test_the_first_interface_has_its_own_annotation() -> None:
    """The first interface has its own annotation, so two pods of a virtual machine can use its claim."""
    machine = pod(networks=[{"name": "red"}], first=[BLUE], machine="vm1")
    assert ("shop", "vm1.blue", True) == claim_of(machine, "eth0")
    assert claim_of(machine, "net1") is None


@pytest.mark.parametrize("networks", ["", "red,shop/blue@net1", "[", "{}", "[1]", '[{"name": "red"}]', "7"])
def test_other_forms_name_no_claim(networks: str) -> None:
    """Other forms of the networks annotation specify no claim. Multus rejects invalid ones itself."""
    assert claim_of(pod(networks=networks, first=networks), "net1") is None
    assert claim_of(pod(networks=networks, first=networks), "eth0") is None


@pytest.mark.parametrize("name", ["../pods/web", "a/b", "Blue", ".", "vm1?x=1"])
def test_names_that_no_claim_can_have_are_refused(name: str) -> None:
    """Invalid claim names are rejected, because they would lead to other objects on the API server."""
    with pytest.raises(CniError, match="of pod shop/web specifies the IPAMClaim") as caught:
        claim_of(pod(networks=[{"name": "blue", "ipam-claim-reference": name}]), "net1")
    assert Code.BAD_CONFIG == caught.value.code


def given(*addresses: tuple[Family, int]) -> Allocation:
    """An allocation of these addresses."""
    assigned = [
        Assigned("pods", family, Range(start, start + 1), family.bits, None) for family, start in addresses
    ]
    return Allocation("k", "default", tuple(assigned), durable=False)


def test_a_pod_asks_for_the_addresses_of_its_claim(conf: Callable[..., bytes]) -> None:
    """A pod that got other addresses requests its claim's, unless the configuration has static ones."""
    request = read_request(conf(), ())
    v4, v6 = (Family.V4, 0x0A200001), (Family.V6, 1)
    both = given(v4, v6)

    assert () == wants_to_restore(request, both, ())
    assert () == wants_to_restore(request, both, [(Family.V4, 0x0A200001)])
    assert (exact_want((Family.V4, 0x0A200002), ("pods",)), exact_want(v6, ("pods",))) == wants_to_restore(
        request, both, [(Family.V4, 0x0A200002)]
    )
    named = read_request(conf(ipam={"type": "weaveipam", "pools": ["blue"]}), ())
    assert (exact_want(v4, ("blue",)),) == wants_to_restore(
        named, given((Family.V4, 7)), [(Family.V4, 0x0A200001)]
    )
    fixed = read_request(conf(ipam={"type": "weaveipam", "addresses": [{"address": "10.32.0.9/16"}]}), ())
    assert () == wants_to_restore(fixed, both, [(Family.V4, 0x0A200002)])
