"""Ranges and addresses in use are read from the objects of whereabouts."""

from functools import partial
from typing import Any

import pytest

from cni.nad import read_nad
from ring.address import format_address, format_range
from support.cluster_objects import Object, attachment_definition, container, pod, range_pool
from weaveipam.core.protocol.values import NAD_NAMESPACE_LABEL
from weaveipam.integrations.migration import whereabouts
from weaveipam.integrations.migration.cluster import SourceCluster
from weaveipam.integrations.migration.entries import Attachment, FormatError
from weaveipam.integrations.migration.whereabouts import strip_pod

read_whereabouts = partial(whereabouts.read_whereabouts, read_nad=read_nad)

RANGE = {"type": "whereabouts", "range": "10.10.0.10-10.10.0.99/24"}
STORAGE = attachment_definition("db/storage", name="storage-net", ipam=RANGE)
USED = range_pool("10.10.0.0/24", {10: (1, "db/web-0"), 11: (2, "db/web-1"), 12: (3, "db/gone")})
PODS = [pod("db/web-0", "node-1"), pod("db/web-1", "node-2")]


def holders(found: SourceCluster) -> dict[str, Any]:
    """The holder of each address."""
    return {format_address(*entry.address): entry.holder for entry in found.entries}


def test_nodes_and_networks_come_from_other_objects() -> None:
    """An address whose pod is not there has no node."""
    found = read_whereabouts([USED, STORAGE, *PODS])
    assert {
        f"10.10.0.{number + 9}": Attachment(container(number), "", "storage-net") for number in (1, 2, 3)
    } == (holders(found))
    assert ["node-1", "node-2", ""] == [entry.node for entry in found.entries]
    assert {"namespace": "db", "pod": "web-0"} == dict(found.entries[0].labels)


def test_the_status_of_a_pod_decides_between_networks() -> None:
    """
    A pod's network status decides between two networks with one range.

    Multus records the interface there too, and adds a missing name.
    """
    backup = attachment_definition("db/backup", ipam=RANGE)
    status = {"name": "db/backup", "interface": "net2", "ips": ["10.10.0.10"], "mac": "02:00:00:00:00:01"}
    found = read_whereabouts([USED, STORAGE, backup, pod("db/web-0", "node-1", status)])
    assert Attachment(container(1), "net2", "backup") == holders(found)["10.10.0.10"]
    assert Attachment(container(2), "", "") == holders(found)["10.10.0.11"]


def test_new_releases_record_the_interface() -> None:
    """Newer whereabouts releases record the interface, so the import needs no pod status for it."""
    found = read_whereabouts([range_pool("fd00::/64", {5: (1, "db/web-0")}, ifname="net7"), *PODS])
    assert {"fd00::5": Attachment(container(1), "net7", "")} == holders(found)


def test_only_pools_with_a_nad_follow_the_nads() -> None:
    """A pool with NADs has the union of their ranges, and the first of their namespaces as a label."""
    other = attachment_definition("app/storage", ipam=RANGE | {"range": "10.10.0.90-10.10.0.120/24"})
    derived, plain = read_whereabouts([USED, STORAGE, other, range_pool("10.20.0.0/24", {}), *PODS]).pools
    ranges = [format_range(derived.family, part) for part in derived.assignable or ()]
    assert (["10.10.0.10-10.10.0.120"], {NAD_NAMESPACE_LABEL: "app"}) == (ranges, derived.settings["labels"])
    assert ((), None) == (plain.assignable, plain.settings.get("labels"))


def test_each_address_has_one_pool() -> None:
    """An IPPool inside another range, or for a node's slice, does not become a separate pool."""
    slices = {**USED, "kind": "NodeSlicePool", "metadata": {"name": "all"}, "spec": {"range": "10.20.0.0/16"}}
    inner = [range_pool(cidr, {}) for cidr in ("10.10.0.0/25", "10.20.3.0/24", "fd00::/64")]
    found = read_whereabouts([*inner, slices, USED, *PODS])
    assert {"10.10.0.0-24": "10.10.0.0/24", "all": "10.20.0.0/16", "fd00---64": "fd00::/64"} == {
        pool.name: format_range(pool.family, pool.range) for pool in found.pools
    }
    assert {"none"} == {pool.settings["gateway"] for pool in found.pools}


@pytest.mark.parametrize(
    ("name", "address"),
    [("10.10.0.40", "10.10.0.40"), ("lan-10.10.0.40", "10.10.0.40"), ("fd00--7", "fd00::7")],
)
def test_reservations_count_too(name: str, address: str) -> None:
    """Overlapping range reservations count as in use. They differ from the pools only after a crash."""
    reserved: Object = {
        "apiVersion": "whereabouts.cni.cncf.io/v1alpha1",
        "kind": "OverlappingRangeIPReservation",
        "metadata": {"name": name},
        "spec": {"containerid": container(9), "podref": "db/web-0", "ifname": "net1"},
    }
    found = read_whereabouts([USED, reserved, *PODS])
    assert Attachment(container(9), "net1", "") == holders(found)[address]


def test_two_networks_can_have_given_out_the_same_address() -> None:
    """Each `network_name` gets its own pool, because two networks can have allocated the same address."""
    other = {**range_pool("10.10.0.0/24", {10: (7, "db/web-1")}), "metadata": {"name": "lan-10.10.0.0-24"}}
    found = read_whereabouts([range_pool("10.10.0.0/24", {10: (1, "db/web-0")}), other, *PODS])
    assert [Attachment(container(1)), Attachment(container(7))] == [entry.holder for entry in found.entries]
    assert ["", "lan"] == [pool.network for pool in found.pools] == [each.network for each in found.entries]


def test_damaged_objects_are_reported() -> None:
    """Damaged objects are reported, and the other objects are read."""
    wrong = range_pool("10.10.1.0/24", {300: (1, "db/web-0"), 7: (2, "db/web-0")})
    broken = {**STORAGE, "spec": {"config": "{"}}
    found = read_whereabouts([wrong, broken, range_pool("10.10.2.0/99", {}), *PODS])
    assert ["10.10.1.7"] == list(holders(found))
    whys = " ".join(f"{fault.where}: {fault.detail}" for fault in found.faults)
    assert "'300' is not a position" in whys
    assert "NetworkAttachmentDefinition db/storage: the JSON in it is damaged" in whys
    assert "no prefix length" in whys


@pytest.mark.parametrize(("objects", "why"), [(PODS, "no IPPool"), ([USED], "no Pod")])
def test_missing_kinds_are_named(objects: list[Object], why: str) -> None:
    """Missing kinds are named, because the objects of whereabouts alone do not show an address's node."""
    with pytest.raises(FormatError, match=why):
        read_whereabouts(objects)


def test_pods_are_shortened_without_a_difference() -> None:
    """Shortening the pods does not change the result, so the command can read those of a large cluster."""
    status = {"name": "db/storage", "interface": "net1", "ips": ["10.10.0.10"]}
    objects = [USED, STORAGE, pod("db/web-0", "node-1", status)]
    assert read_whereabouts(objects) == read_whereabouts(
        [{"apiVersion": found["apiVersion"], "kind": found["kind"], **strip_pod(found)} for found in objects]
    )


def test_misspelt_keys_leave_no_address_free_unnoticed() -> None:
    """A misspelt key of a pool stops the import, and a misspelt key of an address is a fault."""
    pool, pods = range_pool("10.0.0.0/24", {1: (1, "a/b")}, ifName="net1"), pod("a/b", "node-1")
    assert ["Did you mean ifname?"] == [fault.detail[-20:] for fault in read_whereabouts([pool, pods]).faults]

    pool["spec"]["Allocations"] = pool["spec"].pop("allocations")
    with pytest.raises(FormatError, match="Did you mean allocations"):
        read_whereabouts([pool, pods])


@pytest.mark.parametrize(
    ("name", "network"), [("node-1", ""), ("red-node-1", "red"), ("red-2-node-1", "red-2")]
)
def test_a_node_name_is_no_network_name(name: str, network: str) -> None:
    """A node name is not taken for a network name, although the name of a slice's IPPool has both."""
    ipam = {"type": "whereabouts", "range": "10.10.0.0/16", "node_slice_size": "/24"}
    nads = [
        attachment_definition(f"db/n{each}", ipam=ipam | {"network_name": each})
        for each in ("", "red", "red-2")
    ]
    found = read_whereabouts([USED | {"metadata": {"name": f"{name}-10.10.0.0-24"}}, *nads, *PODS])
    assert {network} == {entry.network for entry in found.entries}
    assert ["10.10.0.0-16", "red-10.10.0.0-16", "red-2-10.10.0.0-16"] == [pool.name for pool in found.pools]


@pytest.mark.parametrize(
    ("phase", "ips", "node"),
    [
        ("Pending", None, ""),
        ("Pending", ["10.10.0.10"], "node-1"),
        ("Running", ["10.10.0.77"], ""),
        ("Running", [], "node-1"),
        ("Succeeded", ["10.10.0.10"], ""),
    ],
)
def test_a_pod_of_the_same_name_may_be_another_one(phase: str, ips: list[str] | None, node: str) -> None:
    """An entry is not matched to a later pod of the same name, because no DEL would ever release it."""
    status = [] if ips is None else [{"name": "db/storage", "ips": ips}]
    web = pod("db/web-0", "node-1", *status) | {"status": {"phase": phase}}
    assert node == read_whereabouts([USED, STORAGE, web]).entries[0].node


@pytest.mark.parametrize(
    ("change", "why"),
    [
        ({"rangeStrat": "10.10.0.5"}, "would reject its pods: ipam.rangeStrat"),
        ({"range": None, "configuration_path": "/etc/lan.conf"}, "it has no range"),
        ({"network": "red"}, "ignores ipam.network"),
        ({"network_name": "x" * 64}, "ipam.network_name"),
    ],
)
def test_nads_that_cannot_be_served_are_named(change: Object, why: str) -> None:
    """A NAD that the plugin cannot serve is reported, even without an IPPool."""
    (fault,) = read_whereabouts([attachment_definition("db/bad", ipam=RANGE | change), *PODS]).faults
    assert "NetworkAttachmentDefinition db/bad" == fault.where
    assert why in fault.detail


def test_a_network_name_from_the_defaults_file_is_noticed() -> None:
    """A `network_name` from the defaults file is detected from the name of the IPPool."""
    web = pod("db/web-0", "node-1", {"name": "db/storage", "ips": ["10.10.0.10"]})
    found = read_whereabouts([USED | {"metadata": {"name": "red-10.10.0.0-24"}}, STORAGE, web])
    assert "red" == found.entries[0].network
    assert "network_name 'red'" in found.faults[0].detail
