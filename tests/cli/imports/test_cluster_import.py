"""
`weaveipam import calico` with a real daemon.

tests/e2e/test_cluster_imports.py has an API server too.
"""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.hosts import forks
from support.cluster_objects import (
    Object,
    as_list,
    attachment_definition,
    block,
    calico_pool,
    owner,
    pod,
    pod_owner,
    range_pool,
    reservation,
)
from weaveipam.cli.imports.addresses import Outcome
from weaveipam.cli.imports.pod_pools import CREATED, EXISTS
from weaveipam.client.sync_transport import Transport
from weaveipam.core.protocol.values import DIGEST_LABEL

pytestmark = pytest.mark.slow


def run(socket: Path, *words: str, said: str = "") -> tuple[int, Any, str]:
    """Returns the exit status, JSON output and standard error of a command."""
    ran = forks.run("--socket", str(socket), "-o", "json", *words, typed=said)
    return ran.returncode, json.loads(ran.stdout) if ran.stdout else None, ran.stderr


def imported(socket: Path, *objects: Object, more: tuple[str, ...] = ()) -> tuple[int, Any, str]:
    """Imports these objects, and returns the exit status, JSON output and standard error."""
    return run(socket, "import", "calico", "-", *more, said=json.dumps(as_list(*objects)))


def results(answer: Any) -> dict[str, str]:
    """The result for each pool."""
    return {pool["name"]: pool["outcome"] for pool in answer["pools"]}


def test_new_pools_have_the_settings_of_calico(place: Path) -> None:
    """New pools get Calico's settings. A dry run creates none, but knows their addresses can be imported."""
    objects = (
        calico_pool("new", "10.70.0.0/24", namespaceSelector="team == 'x'"),
        block("10.70.0.0/26", "n1", {0: pod_owner(1, "n1", "db/web-0")}),
        reservation("10.70.0.128/25"),
    )
    for more, exists in ((("--dry-run",), False), ((), True)):
        status, answer, _ = imported(place, *objects, more=more)
        assert (0, {"new": CREATED}, 1) == (status, results(answer), answer["taken"])
        assert exists is (run(place, "pool", "show", "new")[0] == 0)
    gateway = {"gateway": "10.70.0.127"}
    kept = {"set_aside": False, "reserve": ["10.70.0.0", "10.70.0.128/25"]}
    ranges = [{"range": "10.70.0.0/24", **gateway, **kept}]
    definition = {"name": "new", "ranges": ranges, "namespace_selector": "team=x", "block_size": ["/26"]}
    created = run(place, "pool", "show", "new")[1]["definition"]
    assert [DIGEST_LABEL] == list(created.pop("labels"))
    assert definition == created
    status, answer, _ = imported(place, *objects)
    assert (0, {"new": EXISTS}, 1) == (status, results(answer), answer["held"])


def test_the_preview_warns_about_a_pool_with_a_node(place: Path) -> None:
    """A dry run warns about a pool that cannot be routed, and about no other."""
    pools = calico_pool("hosts", "127.0.0.0/8"), calico_pool("apart", "203.0.113.0/24")
    _, _, errors = imported(place, *pools, more=("--dry-run",))
    assert "warning: pool hosts: its range 127.0.0.0/8 contains 127." in errors
    assert "apart" not in errors


def test_pools_that_overlap_are_explained(place: Path) -> None:
    """A Calico pool inside the existing pool p is not created, and one that contains p is rejected."""
    status, answer, said = imported(
        place, calico_pool("all", "10.32.0.0/16"), calico_pool("in", "10.32.0.0/26")
    )
    assert (1, {"all": Outcome.FAILED, "p": EXISTS}) == (status, results(answer))
    assert "weaveipam: these pools were not created: all\n" == said
    detail = answer["pools"][0]["detail"]
    assert "pool p has a part of these addresses: 10.32.0.0/24" in detail
    assert "pool change p --add-range 10.32.1.0" in detail


def test_reservations_are_added_to_existing_pools(place: Path) -> None:
    """Calico's reservations are added to an existing pool, which keeps those that it already has."""
    pools = calico_pool("low", "10.32.0.0/25"), calico_pool("high", "10.32.0.128/25")
    service = block("10.32.0.64/26", "", {1: owner("lb-1", service="shop", namespace="web")})
    for _ in range(2):
        assert 0 == imported(place, *pools, reservation("10.32.0.9", "10.32.0.130"), service)[0]
    kept = run(place, "pool", "show", "p")[1]["definition"]["ranges"][0]["reserve"]
    assert ["10.32.0.9", "10.32.0.65", "10.32.0.130"] == kept


def reserved(socket: Path, pool: str) -> list[str]:
    """The addresses that a pool reserves."""
    ranges = run(socket, "pool", "show", pool)[1]["definition"]["ranges"]
    return [text for part in ranges if isinstance(part, dict) for text in part.get("reserve", ())]


def test_addresses_are_reserved_until_they_are_allocated(place: Path) -> None:
    """
    Addresses stay reserved until they are allocated, even if two nodes run the import concurrently.

    An address that cannot be imported needs no reservation if another key has it, or if no client can get it.
    """
    run(place, "claim", "10.32.0.40", "--key", "vm")
    blocks = [
        block("10.32.0.0/27", "n1", {1: pod_owner(20, "n1", "db/a"), 20: pod_owner(21, "n1", "db/b")}),
        block("10.32.0.32/27", "n2", {8: pod_owner(22, "n2", "db/c"), 9: pod_owner(23, "n2", "db/d")}),
    ]
    objects = calico_pool("p", "10.32.0.0/24"), *blocks
    run(place, "pool", "change", "p", "--clear", "reserve")
    status, answer, _ = imported(place, *objects)
    assert (1, 1, False) == (status, answer["taken"], answer["complete"])
    assert ["10.32.0.41"] == reserved(place, "p"), "n2 is no member, so only its address stays reserved"
    with ThreadPoolExecutor() as threads:
        both = threads.map(lambda node: imported(place, *objects, more=("--node", node)), ("n1", "n2"))
    assert {"invalid", "in-use"} == {row["reason"] for each in both for row in each[1]["addresses"]} - {None}
    assert [] == reserved(place, "p")


def test_blocks_that_an_earlier_import_reserved_are_found(place: Path) -> None:
    """An import finds the blocks that an earlier import reserved, even if Calico now uses the next one."""
    run(place, "pool", "change", "p", "--clear", "reserve")
    used = {1: pod_owner(40, "n1", "db/f")}
    early = block("10.32.0.128/27", "n1", {**used, 2: pod_owner(41, "n2", "db/g")})
    assert not imported(place, calico_pool("p", "10.32.0.0/24"), early)[1]["complete"]
    assert ["10.32.0.130"] == reserved(place, "p")
    run(place, "pool", "change", "p", "--reserve", "10.32.0.128/27")  # as if n2 were a member
    late = (
        block("10.32.0.128/27", "n1", used),
        block("10.32.0.160/27", "n1", {1: pod_owner(42, "n1", "db/h")}),
    )
    assert imported(place, calico_pool("p", "10.32.0.0/24"), *late)[1]["complete"]
    assert [] == reserved(place, "p")


def test_an_import_keeps_the_reservations_of_a_pool(place: Path) -> None:
    """An import keeps a pool's own reservations, even inside a Calico block."""
    run(place, "pool", "change", "p", "--reserve", "10.32.0.70")
    used = block("10.32.0.64/26", "n1", {7: pod_owner(30, "n1", "db/e")})
    assert imported(place, calico_pool("p", "10.32.0.0/24"), used)[1]["complete"]
    assert ["10.32.0.70"] == reserved(place, "p")
    run(place, "pool", "change", "p", "--clear", "reserve")


def test_a_gateway_is_not_taken_over_for_a_pod(place: Path) -> None:
    """A gateway address that Calico assigned to a pod is not imported, so the pod needs another address."""
    status, answer, _ = imported(place, block("10.32.0.0/26", "n1", {1: pod_owner(5, "n1", "db/web-5")}))
    assert (1, "invalid") == (status, answer["addresses"][0]["reason"])
    assert answer["addresses"][0]["detail"].endswith(" is the gateway of pool p. Restart the pod")


def test_the_node_can_have_another_name(place: Path) -> None:
    """If no address is in use under the node's name, the command says so and suggests `--node`."""
    used = block("10.32.0.0/26", "n1.example", {7: pod_owner(7, "n1.example", "db/web-7")})
    status, answer, said = imported(place, used)
    assert (0, {"n1.example": 1}, []) == (status, answer["elsewhere"], answer["addresses"])
    assert "no address is in use on node n1" in said
    assert "add --node, for example --node n1.example" in said
    assert 1 == imported(place, used, more=("--node", "n1.example"))[1]["taken"]


def test_other_objects_are_refused(place: Path) -> None:
    """Input without the expected Calico objects is rejected with a message that says what is missing."""
    status, answer, said = imported(place, range_pool("10.10.0.0/24", {}))
    assert (1, None) == (status, answer)
    assert "there is no IPPool and no IPAMBlock of Calico" in said


def test_a_new_pool_never_offers_an_address_that_a_pod_uses(place: Path) -> None:
    """An address without an entry is reserved in the decision that creates the pool, like those with one."""
    nad = attachment_definition("db/lan", ipam={"type": "whereabouts", "range": "10.10.0.0/24"})
    running = pod("db/web", "n1", {"name": "db/lan", "interface": "net1", "ips": ["10.10.0.9"]})
    objects = as_list(range_pool("10.10.0.0/24", {}), nad, running)
    daemon = Transport(str(place))
    before = daemon.ask("GET", "/v1/decisions")["decisions"]

    run(place, "import", "whereabouts", "-", said=json.dumps(objects))

    assert ["10.10.0.9"] == reserved(place, "10.10.0.0-24")
    assert before + 1 == daemon.ask("GET", "/v1/decisions")["decisions"]
