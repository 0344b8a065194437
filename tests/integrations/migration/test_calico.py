"""Pools and addresses in use are read from Calico's objects."""

import re

import pytest

from ring.address import format_address, format_range
from support.cluster_objects import (
    Object,
    block,
    calico_pool,
    container,
    owner,
    pod_owner,
    reservation,
)
from weaveipam.integrations.migration.calico import read_calico
from weaveipam.integrations.migration.entries import Attachment, FormatError
from weaveipam.kube.manifests import read_objects

USED = block(
    "10.244.1.0/26",
    "node-1",
    {0: pod_owner(1, "node-1", "db/web-0"), 5: pod_owner(2, "node-2", "db/web-1")},
)


def settings_of(**spec: object) -> dict[str, object]:
    """The pool settings for an `IPPool` with addresses in use, apart from those that all pools have."""
    (pool,) = read_calico([calico_pool("main", "10.244.0.0/16", **spec), USED]).pools
    return {
        key: value
        for key, value in pool.settings.items()
        if key not in {"set_aside", "reserve", "gateway", "block_size"}
    }


def notes_of(**spec: object) -> str:
    """The notes about the settings of an `IPPool` that have no equivalent."""
    (pool,) = read_calico([calico_pool("main", "10.244.0.0/16", **spec), USED]).pools
    return ". ".join(pool.notes)


def test_pods_have_their_container_node_and_name() -> None:
    """An address that a node has borrowed from another one's block belongs to the node of the pod."""
    found = read_calico([USED])
    assert {
        "10.244.1.0": (Attachment(container(1)), "node-1", {"namespace": "db", "pod": "web-0"}),
        "10.244.1.5": (Attachment(container(2)), "node-2", {"namespace": "db", "pod": "web-1"}),
    } == {
        format_address(*entry.address): (entry.holder, entry.node, dict(entry.labels))
        for entry in found.entries
    }
    assert (1, {"node-2": 1}) == (len(found.at("node-1")), found.elsewhere("node-1"))


def test_addresses_without_a_container_have_other_keys() -> None:
    """Tunnels and virtual machines keep their addresses under other keys. Released addresses are free."""
    owners = {
        0: owner("vxlan-tunnel-addr-node-1", node="node-1", type="vxlanTunnelAddress"),
        1: owner(
            f"k8s-pod-network.vmi.{container(7)}", node="node-1", namespace="db", pod="virt-launcher-a-x"
        ),
        2: owner(f"k8s-pod-network.{container(3)}\r\neth0", namespace="db", pod="web-3"),
        3: {"releasedAt": "2026-12-01T10:00:00Z"},
        4: {"handle_id": None, "secondary": None},
    }
    found = read_calico([block("fd00:1::/122", "node-1", owners)])
    assert {
        "fd00:1::": "imported/vxlan-tunnel-addr-node-1",
        "fd00:1::1": f"imported/k8s-pod-network.vmi.{container(7)}",
        "fd00:1::2": Attachment(container(3)),
        "fd00:1::4": "imported/fd00:1::4",
    } == {format_address(*entry.address): entry.holder for entry in found.entries}
    assert {"node-1"} == {entry.node for entry in found.entries}


def test_addresses_of_no_node_are_reserved() -> None:
    """Service addresses belong to no node, so they are reserved on whichever node the import runs."""
    service = owner("lb-123", namespace="web", service="shop", type="LoadBalancer")
    found = read_calico(
        [
            calico_pool("main", "10.244.0.0/16"),
            calico_pool("small", "10.1.0.0/30"),
            block("10.244.9.0/26", "", {2: service}),
            reservation("10.244.7.0/24", "10.244.3.9", "10.1.0.1/32", "fd00::/64"),
        ]
    )
    reserved = {
        pool.name: [format_range(pool.family, part) for part in pool.reserved] for pool in found.pools
    }
    assert {"main": ["10.244.3.9", "10.244.7.0/24", "10.244.9.2"], "small": ["10.1.0.1"]} == reserved
    assert () == found.entries
    assert "1, such as those of Services" in found.facts["of no node"]


def test_the_gateway_is_an_address_that_calico_does_not_use() -> None:
    """The gateway is an unused address, because Calico has no gateway and gives pods every address."""
    last = block(
        "10.9.0.192/26", "node-1", {62: pod_owner(1, "node-1", "a/b"), 63: pod_owner(2, "node-1", "a/c")}
    )
    pools = [calico_pool("main", "10.9.0.0/24"), calico_pool("full", "10.9.0.192/26")]
    main, full = read_calico([*pools, last, reservation("10.9.0.253")]).pools
    kept = {"set_aside": False, "reserve": ["10.9.0.0", "10.9.0.255"]}
    assert {**kept, "gateway": "10.9.0.191", "block_size": "/26"} == main.settings
    assert "10.9.0.252" == full.settings["gateway"]
    assert ["10.9.0.192/26"] == [format_range(main.family, part) for part in main.busy]
    (tiny,) = read_calico([calico_pool("tiny", "10.9.1.1/32")]).pools
    assert "none" == tiny.settings["gateway"]


def test_settings_of_pools_are_translated() -> None:
    """A translated pool serves the same pods as it did in Calico."""
    assert {} == settings_of(allowedUses=["Workload", "Tunnel"], assignmentMode="Automatic")
    assert {"manual": True} == settings_of(assignmentMode="Manual")
    assert {"manual": True} == settings_of(allowedUses=["LoadBalancer"])
    assert {"manual": True} == settings_of(nodeSelector="!all()")
    assert {"node_selector": "rack=a", "namespace_selector": "team in (x,y)"} == settings_of(
        nodeSelector="rack == 'a'", namespaceSelector="team in {'x', 'y'}"
    )


def test_nodes_have_blocks_of_the_same_size() -> None:
    """Nodes get blocks of the same size as in Calico, which has a default for each family."""
    pools = [calico_pool("a", "10.1.0.0/16", blockSize=28), calico_pool("b", "10.2.0.0/16", blockSize=None)]
    found = read_calico(
        [
            *pools,
            calico_pool("c", "fd00::/64", blockSize=None),
            calico_pool("d", "10.3.0.0/30"),
            calico_pool("wrong", "10.4.0.0/16", blockSize=64),
        ]
    )
    assert {"a": "/28", "b": "/26", "c": "/122", "d": None, "wrong": None} == {
        pool.name: pool.settings.get("block_size") for pool in found.pools
    }


def test_settings_without_an_equivalent_are_explained() -> None:
    """A setting without an equivalent is explained, and its pool serves only requests that name it."""
    unlike = {"nodeSelector": "rack contains 'a'"}
    assert {"manual": True} == settings_of(**unlike)
    assert "nodeSelector \"rack contains 'a'\" is left out" in notes_of(**unlike)


def test_a_disabled_pool_stays_open_for_the_import() -> None:
    """A disabled pool stays open for the import, or its addresses in use could not be taken over."""
    assert {"manual": True} == settings_of(disabled=True)
    assert "disable it here too" in notes_of(disabled=True)
    (unused,) = read_calico(
        [calico_pool("old", "10.7.0.0/16", disabled=True), block("10.7.0.0/26", "a", {})]
    ).pools
    assert unused.settings["disabled"] is True


@pytest.mark.parametrize("cidr", ["172.20.0.0/16", "10.0.0.0/8", "fd00::/8"])
def test_a_pool_that_only_prevents_nat_becomes_a_setting(cidr: str) -> None:
    """A disabled pool without blocks of its own is not created, even if it contains the pod pool."""
    found = read_calico([calico_pool("main", "10.244.0.0/16"), calico_pool("lan", cidr, disabled=True), USED])
    assert ["main"] == [pool.name for pool in found.pools]
    assert f'masquerade_except = ["{cidr}"]' in found.facts["without NAT"]


@pytest.mark.parametrize(
    ("wrong", "why"),
    [
        ({"cidr": "10.244.1.0/99"}, "no prefix length"),
        ({"attributes": {}}, "attributes is '{}', and must be a list"),
        ({"allocations": [7]}, "its owner has number 7, and there are 2"),
        ({"attributes": ["x", "y"]}, "must be an object"),
    ],
)
def test_damaged_blocks_are_reported(wrong: Object, why: str) -> None:
    """Damaged blocks are reported, and the other blocks are read."""
    damaged = {**USED, "spec": {**USED["spec"], **wrong}}
    found = read_calico([damaged, block("10.3.0.0/26", "node-1", {1: pod_owner(1, "node-1", "a/b")})])
    assert 1 == len(found.entries)
    assert re.search(re.escape(why), found.faults[0].detail)
    assert "IPAMBlock 10-244-1-0-26" in found.faults[0].where


def test_objects_of_others_are_not_calico() -> None:
    """The `IPPool` kind of whereabouts is not mistaken for Calico's."""
    other = {"apiVersion": "whereabouts.cni.cncf.io/v1alpha1", "kind": "IPPool", "metadata": {}, "spec": {}}
    with pytest.raises(FormatError, match="no IPPool and no IPAMBlock"):
        read_calico([other])


@pytest.mark.parametrize(("word", "disabled"), [("False", False), ("no", False), ("TRUE", True)])
def test_each_spelling_of_a_switch_counts(word: str, disabled: object) -> None:
    """Every YAML spelling of a boolean is accepted, because people also write manifests by hand."""
    head = "apiVersion: projectcalico.org/v3\nkind: IPPool\nmetadata: {name: a}\n"
    found = read_calico(read_objects(f"{head}spec: {{cidr: 10.0.0.0/24, disabled: {word}}}".encode()))
    assert ("without NAT" in found.facts) is disabled


@pytest.mark.parametrize(
    "spec", [{"disabled": "false"}, {"assignmentMode": "manual"}, {"allowedUses": ["workload"]}]
)
def test_an_unknown_value_is_a_fault(spec: Object) -> None:
    """An unknown value is a fault, and the pool is not created with a guess."""
    found = read_calico([calico_pool("main", "10.244.0.0/16", **spec)])
    assert ((), [next(iter(spec))]) == (found.pools, [fault.detail.split()[0] for fault in found.faults])


def test_a_pool_without_a_name_is_a_fault() -> None:
    """A pool without a name is a fault, and does not get an invented name."""
    found = read_calico([calico_pool("main", "10.244.0.0/16") | {"metadata": {}}])
    assert ((), ["metadata.name is missing"]) == (found.pools, [fault.detail for fault in found.faults])


@pytest.mark.parametrize(
    ("item", "why"),
    [
        (calico_pool("a", "10.0.0.0/24", nodeselector="x"), "IPPool a: .*Did you mean nodeSelector"),
        (calico_pool("a", "10.0.0.0/24", disable=True), "Did you mean disabled"),
        (reservation() | {"spec": {"reservedCIDR": ["10.0.0.1"]}}, "Did you mean reservedCIDRs"),
        (reservation() | {"Spec": {}}, "Did you mean spec"),
        (reservation() | {"kind": "IpReservation"}, "Did you mean IPReservation"),
        (reservation() | {"apiVersion": "projectcalico.org/v1"}, "must be crd.projectcalico.org/v1 or"),
        (reservation() | {"apiVersion": None}, "apiVersion is ''"),
    ],
)
def test_a_misspelt_name_stops_the_import(item: Object, why: str) -> None:
    """A misspelt name stops the import, or pools would be created without a selector or a reservation."""
    with pytest.raises(FormatError, match=why):
        read_calico([USED, item])


def test_other_unknown_keys_are_named() -> None:
    """Other unknown keys are listed but do not stop the import, because later Calico releases add keys."""
    found = read_calico([calico_pool("a", "10.0.0.0/24", awsSubnetID="x", natOutgoing=True)])
    assert (1, {"ignored_keys": "'awsSubnetID' in IPPool"}) == (len(found.pools), found.facts)


@pytest.mark.parametrize(
    ("spec", "masquerade"),
    [
        ({"natOutgoing": True}, None),
        ({"nat-outgoing": True}, None),
        ({"natOutgoing": False}, False),
        ({}, False),
    ],
)
def test_pods_keep_their_addresses_without_nat_outgoing(spec: dict[str, bool], masquerade: object) -> None:
    """Without `natOutgoing`, pods keep their source addresses, as Calico omits the key if it is false."""
    (pool,) = read_calico([{**calico_pool("a", ""), "spec": {"cidr": "10.0.0.0/24", **spec}}]).pools
    assert pool.settings.get("masquerade") is masquerade
