"""Errors in a pod network are found and described."""

from __future__ import annotations

from dataclasses import replace

from ring.address import parse_range
from simulations.testbeds.kubernetes.findings import (
    SELF,
    NodeView,
    Pod,
    Run,
    duplicate_allocations,
    leaked_addresses,
    wrong_addresses,
    wrong_routes,
)


def run_of(text: str, owner: str) -> Run:
    """A range and its owner."""
    return Run(parse_range(text)[1], owner)


RUNS = (run_of("10.0.0.0/25", "node-1"), run_of("10.0.0.128/25", "node-2"))
ONE = Pod("default/one", "u1", "node-1", "10.0.0.1", is_ready=True)
OTHER = Pod("default/other", "u2", "node-2", "10.0.0.129", is_ready=True)
PODS = (ONE, OTHER)
NODES = {
    "node-1": NodeView(
        node="node-1",
        address="192.0.2.11",
        allocated={"10.0.0.1": "cni/pods/a/eth0"},
        runs=RUNS,
        lent=(),
        next_hops={"10.0.0.1": SELF, "10.0.0.129": "192.0.2.12"},
    ),
    "node-2": NodeView(
        node="node-2",
        address="192.0.2.12",
        allocated={"10.0.0.129": "cni/pods/b/eth0"},
        runs=RUNS,
        lent=(),
        next_hops={"10.0.0.1": "192.0.2.11", "10.0.0.129": SELF},
    ),
}


def test_a_sound_network_has_nothing_wrong() -> None:
    """If daemons know their pods' addresses, and routes lead to the right nodes, there is no finding."""
    assert [] == wrong_addresses(PODS, NODES) + leaked_addresses(PODS, NODES) + wrong_routes(PODS, NODES)


def test_an_address_that_two_pods_have_is_found() -> None:
    """An address that two pods have is reported with both pods and their nodes."""
    twin = OTHER._replace(address=ONE.address)

    assert "default/other on node-2 and default/one on node-1 both have 10.0.0.1" in wrong_addresses(
        [ONE, twin], NODES
    )


def test_an_address_that_two_daemons_have_allocated_is_found() -> None:
    """An address that two daemons have allocated is an error even before both pods are Ready."""
    allocated = {"node-1": ["10.0.0.1", "10.0.0.2"], "node-2": ["10.0.0.2"]}

    assert ["10.0.0.2 is allocated on node-1 and on node-2"] == duplicate_allocations(allocated)


def test_an_address_of_another_node_must_be_lent() -> None:
    """A pod with another node's address is an error, unless the owner has lent it to the pod's node."""
    moved = ONE._replace(address="10.0.0.130")
    first = replace(NODES["node-1"], allocated={"10.0.0.130": "cni/pods/a/eth0"})
    owner = replace(NODES["node-2"], lent=(run_of("10.0.0.130", "node-1"),))

    assert 1 == len(wrong_addresses([moved], {"node-1": first, "node-2": NODES["node-2"]}))
    assert [] == wrong_addresses([moved], {"node-1": first, "node-2": owner})


def test_an_address_that_its_daemon_does_not_know_is_found() -> None:
    """A pod address that its daemon does not know is an error, because it could be allocated again."""
    ignorant = NODES | {"node-1": replace(NODES["node-1"], allocated={})}

    assert ["the daemon of node-1 has not allocated 10.0.0.1, which default/one has"] == wrong_addresses(
        PODS, ignorant
    )


def test_an_allocation_without_a_pod_is_found() -> None:
    """An allocation without a pod is reported with the address, the node and the key."""
    assert [
        "10.0.0.129 is allocated on node-2 to cni/pods/b/eth0, and no pod there has it"
    ] == leaked_addresses([ONE], NODES)


def test_a_route_to_the_wrong_node_is_found() -> None:
    """Both a route to the wrong node and a missing route are reported."""
    lost = NODES | {"node-1": replace(NODES["node-1"], next_hops={"10.0.0.1": SELF})}

    assert [
        "node-1 sends packets for default/other (10.0.0.129) to nowhere, not to 192.0.2.12"
    ] == wrong_routes(PODS, lost)


def test_packets_for_a_lent_address_go_by_way_of_its_owner() -> None:
    """Other nodes send packets for a lent address to its owner, which forwards them to the pod's node."""
    moved = ONE._replace(address="10.0.0.130")
    hops = {"node-1": SELF, "node-2": "192.0.2.11", "node-3": "192.0.2.12"}
    lent = {"node-2": (run_of("10.0.0.130", "node-1"),)}
    nodes = {
        name: replace(
            NODES["node-1"],
            node=name,
            address=f"192.0.2.1{name[-1]}",
            lent=lent.get(name, ()),
            next_hops={"10.0.0.130": hop},
        )
        for name, hop in hops.items()
    }

    assert [] == wrong_routes([moved], nodes)
    nodes["node-3"] = replace(nodes["node-3"], next_hops={"10.0.0.130": "192.0.2.11"})
    assert 1 == len(wrong_routes([moved], nodes))
