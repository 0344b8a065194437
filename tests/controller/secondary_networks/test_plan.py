"""Which addresses the pools gain for a NetworkAttachmentDefinition, and which pool gets them."""

from __future__ import annotations

from typing import Any

import pytest

from cni.nad import read_nad
from ring.address import parse_address
from support.cluster_objects import attachment_definition
from weaveipam.config.pool_definition import PoolDefinition
from weaveipam.config.pools import parse_pool
from weaveipam.controller.address_set import AddressSet, texts_of
from weaveipam.controller.pools.derived import extend_ranges
from weaveipam.controller.secondary_networks.nads import Layout, Nad
from weaveipam.controller.secondary_networks.plan import Planner, RunningPods
from weaveipam.controller.secondary_networks.static_ips import advise_pool, static_ips_of
from weaveipam.core.protocol.values import MANAGED_BY_LABEL, NAD_NAMESPACE_LABEL
from weaveipam.kube.pod_addresses import NETWORKS, PodAddress

DERIVED = {NAD_NAMESPACE_LABEL: "bank"}
WHOLE, REST = "10.0.0.30-10.0.0.70", "10.0.0.41-10.0.0.70"
NEW = ("nad.shop.lan", "default", WHOLE)


def nad(name: str = "lan", **ipam: Any) -> Nad:
    """A NAD in the namespace `shop`, by default for `WHOLE`."""
    ipam = {"type": "weaveipam", "range": f"{WHOLE}/24", **ipam}
    return Nad("shop", name, *read_nad(attachment_definition(f"shop/{name}", cniVersion="1.0.0", ipam=ipam)))


def pool(ranges: str = "10.0.0.30-10.0.0.40", name: str = "p", **more: Any) -> Any:
    """A manual pool, by default for the first part of `WHOLE`."""
    return {"name": name, "ranges": [ranges], "manual": True} | more


def layout_of(nads: list[Nad], *pools: PoolDefinition) -> Layout:
    """The layout in which exactly the networks of these pools exist."""
    return Layout(nads, {it["name"]: it for it in pools}, {it.get("network", "default") for it in pools})


def plan(nads: list[Nad], *pools: PoolDefinition, has_whereabouts: bool = False) -> tuple[str, ...]:
    """For the first NAD: the pool, its network and its new ranges, if any; then the reasons of events."""
    planner = Planner(layout_of(nads, *pools), has_whereabouts=has_whereabouts)
    missing, events = planner.plan(nads[0])
    change: tuple[str, ...] = ()
    if missing:
        table = planner.pool_for(nads[0])
        change = (
            table["name"],
            parse_pool({**table, "ranges": extend_ranges(table, missing, AddressSet())}).network,
        )
    return *change, *texts_of(missing), *(event.reason for event in events)


@pytest.mark.parametrize(
    ("pools", "expected"),
    [
        ([], NEW),
        ([pool("10.0.0.200-10.0.0.219", services="local")], NEW),
        ([pool("10.0.0.0/24", network="red")], NEW),
        ([pool("10.9.0.0/24", "nad.shop.lan", labels=DERIVED)], NEW),
        ([pool("10.0.0.0/24")], ()),
        ([pool("10.0.0.0/26", labels=DERIVED), pool("10.0.0.64/26", "q")], ()),
        ([pool(labels=DERIVED)], ("p", "default", REST)),
        ([pool()], ("nad.shop.lan", "default", REST)),
        ([pool(labels=DERIVED, manual=False)], ("nad.shop.lan", "default", REST)),
        ([pool(labels=DERIVED, restricted=True)], ("nad.shop.lan", "default", REST)),
        ([pool(services="local")], ("nad.shop.lan", "default", REST, "PoolConflict")),
        ([pool(labels={MANAGED_BY_LABEL: "claims"})], ("nad.shop.lan", "default", REST, "PoolConflict")),
        ([pool("10.0.0.0/24", services="local")], ("PoolConflict",)),
    ],
)
def test_a_derived_pool_gets_what_no_pool_has(pools: list[Any], expected: tuple[str, ...]) -> None:
    """An administrator's pool never changes, and an overlap with Services costs only that part."""
    assert expected == plan([nad()], *pools)


@pytest.mark.parametrize("name", ["lan", "x" * 45 + "-" + "y" * 100])
def test_a_name_does_not_give_access_to_a_pool(name: str) -> None:
    """If an administrator's pool has the name, the NAD gets another valid one."""
    taken = plan([nad(name)])[0]

    assert taken != plan([nad(name)], pool("10.9.0.0/24", taken))[0]


def test_no_new_network_moves_a_nad_that_the_default_network_serves() -> None:
    """
    A NAD that the default network serves never moves to a new network.

    Otherwise its new pods would get addresses that its earlier pods still have.
    """
    served, shared = nad(network_name="red"), pool("10.0.0.0/24")

    assert "red" == plan([served])[1]
    assert ("SharedPool",) == plan([served], shared)
    assert ("PoolConflict",) == plan([nad("other", network="red"), served], shared)
    assert "default" == plan([nad("other", range="10.1.0.0/24", network_name="red"), served], shared)[1]


def test_ranges_of_whereabouts_are_left_alone_while_it_is_installed() -> None:
    """While whereabouts is installed, its ranges are left alone, but the rest of the subnet can be used."""
    theirs, wider = nad(type="whereabouts"), nad("ours", range="10.0.0.60-10.0.0.90/24")

    assert ("NotImported",) == plan([theirs], has_whereabouts=True)
    assert ("PoolConflict",) == plan([nad("ours"), theirs], has_whereabouts=True)
    assert ("10.0.0.71-10.0.0.90", "PoolConflict") == plan([wider, theirs], has_whereabouts=True)[2:]
    assert plan([theirs]) == NEW


def test_nads_without_usable_ranges_get_no_pool() -> None:
    """A NAD without usable ranges gets no pool, and an invalid range is reported."""
    assert () == plan([nad(pools=["mine"])])
    assert ("InvalidConfig",) == plan([nad(range="10.0.0.0/33")])
    assert ("PoolConflict",) == plan([nad(range="::/1")])


@pytest.mark.parametrize(
    ("source", "expected"),
    [("shop/lan", [REST]), ("shop/deleted", [REST]), ("shop/host-local", []), ("", []), ("cbr0", [])],
)
def test_no_pool_gains_the_address_of_a_running_pod(source: str, expected: list[str]) -> None:
    """No pool gains a running pod's address, or any of a range in which another IPAM plugin still assigns."""
    layout = layout_of([nad(range="10.0.0.40-10.0.0.70/24")])
    running = RunningPods(
        [PodAddress("shop/web", *parse_address("10.0.0.40"), source)], layout, {"shop/host-local"}
    )

    missing, (event,) = running.limit("default", Planner(layout, has_whereabouts=False).plan(layout.nads[0]))

    assert (expected, "AddressesInUse") == (texts_of(missing), event.reason)


@pytest.mark.parametrize(
    ("ipam", "annotation", "pools", "expected"),
    [
        ({}, "lan", [], '["CIDR"]'),
        ({}, "lan", [pool()], None),
        ({"gateway": "10.70.0.1", "network": "iot"}, "[1]", [pool()], '["10.70.0.0/24"]'),
        ({"gateway": "10.0.0.1"}, "", [pool()], None),
        ({"routes": [{"dst": "::/0", "gw": "fe80::1"}]}, "", [pool()], None),
        (
            {},
            '[{"name": "lan", "ips": ["10.70.1.21/23", "fd00::5"]}]',
            [pool()],
            '["10.70.0.0/23", "fd00::/64"]',
        ),
        ({}, '[{"name": "lan", "ips": ["10.0.0.31/24"]}]', [pool(labels=DERIVED)], None),
    ],
)
def test_a_nad_without_ranges_is_told_which_pool_it_lacks(
    ipam: dict[str, Any], annotation: str, pools: list[Any], expected: str | None
) -> None:
    """A NAD without ranges is told which pool it needs, from its pods' requests or else from its gateways."""
    rangeless = nad(range=None, **ipam)
    requested = static_ips_of({"metadata": {"namespace": "shop", "annotations": {NETWORKS: annotation}}})

    event = advise_pool(layout_of([rangeless], *pools), rangeless, requested)

    assert expected == (event and event.message.partition('"ranges": ')[2].partition(', "manual"')[0])


def test_a_derived_pool_that_is_given_to_services_is_not_widened() -> None:
    """The pool keeps its name, its label and `manual`, but no longer follows its NAD."""
    name, *_ = plan([nad()], pool("10.9.0.0/24", "nad.shop.lan", labels=DERIVED, services="layer2"))
    assert name.startswith("nad.shop.lan-")


def test_a_pass_parses_only_the_pools_that_have_changed() -> None:
    """A layout that follows another reuses its parsed ranges, and has none of a changed or deleted pool."""
    nads = [nad(f"n{index}", range=f"10.0.{index}.30-10.0.{index}.70/24") for index in range(3)]
    kept, narrowed, deleted = (pool(f"10.0.{index}.0/24", f"p{index}") for index in range(3))
    earlier = layout_of(nads, kept, narrowed, deleted)

    layout = Layout(nads, {"p0": kept, "p1": pool("10.0.1.0-10.0.1.40", "p1")}, (), earlier)

    assert layout.addresses_of([kept]) is earlier.addresses_of([kept])
    planner = Planner(layout, has_whereabouts=False)
    missing = [texts_of(planner.plan(it).missing) for it in nads]
    assert missing == [[], ["10.0.1.41-10.0.1.70"], ["10.0.2.30-10.0.2.70"]]
