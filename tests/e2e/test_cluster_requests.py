"""Any daemon serves HTTP requests about the whole cluster."""

from __future__ import annotations

import pytest

from simulations.testbeds.hosts.cluster import Cluster

pytestmark = pytest.mark.slow


@pytest.mark.essential("http")
def test_any_daemon_finds_and_releases(trio: Cluster) -> None:
    """Another daemon finds an allocation by address, key and pod, and releases it."""
    labels = {"namespace": "db", "pod": "web-0"}
    given = trio.daemons["a"].ask("POST", "/v1/allocations", {"key": "web/eth0", "labels": labels})
    address = given["addresses"][0]["address"]
    ask = trio.daemons["c"].ask

    for subject in (address, "web/eth0", "db/web-0"):
        answer = ask("GET", f"/v1/cluster/lookup/{subject}")
        assert [("a", "web/eth0")] == [(found["node"], found["key"]) for found in answer["found"]]
        assert answer["unanswered"] == []
        assert answer["found"][0]["since"].startswith("20")
    for place, keys in ((address, ["web/eth0"]), ("10.32.0.250-10.32.0.254", [])):
        listed = ask("GET", f"/v1/cluster/allocations?range={place}")
        assert keys == [row["key"] for row in listed["allocations"]]
    listed = ask("GET", "/v1/cluster/allocations?namespace=db")
    assert [("a", given["addresses"])] == [(row["node"], row["addresses"]) for row in listed["allocations"]]
    for label, keys in (("pod%3Dweb-0", ["web/eth0"]), ("pod%3Dweb", [])):
        listed = ask("GET", f"/v1/cluster/allocations?label={label}")
        assert keys == [row["key"] for row in listed["allocations"]]
    released = ask("DELETE", "/v1/cluster/allocations/web/eth0?node=a")
    assert ["web/eth0"] == [row["key"] for row in released["released"]]

    assert {"allocations": [], "unanswered": []} == ask("GET", "/v1/cluster/allocations")


def test_a_lost_daemon_is_named(trio: Cluster) -> None:
    """While a daemon is down, responses are marked as incomplete."""
    trio.daemons["b"].kill()

    for path in ("lookup/k", "allocations"):
        answer = trio.daemons["a"].ask("GET", f"/v1/cluster/{path}?wait=3")
        assert ["b"] == [member["name"] for member in answer["unanswered"]]


def test_the_whole_cluster_is_counted(trio: Cluster) -> None:
    """All daemons report the same totals. The addresses of a lost daemon are unreachable."""
    trio.daemons["a"].ask("POST", "/v1/allocations", {"key": "k"})
    for name in "abc":
        (pool,) = trio.daemons[name].ask("GET", "/v1/cluster/pools")["pools"]
        assert (pool["used"], pool["cooling"], pool["unreachable"]) == (1, 0, 0)
        assert pool["free"] + pool["set_apart"] == pool["size"] - 1
        assert ["a", "b", "c"] == [node["name"] for node in pool["nodes"]]
    trio.daemons["c"].kill()

    (less,) = trio.daemons["a"].ask("GET", "/v1/cluster/pools?wait=3")["pools"]
    assert less["unreachable"] == pool["nodes"][2]["owned"]
    checked = trio.daemons["a"].ask("GET", "/v1/cluster/check?wait=3")
    assert (["a", "b"], ["c"]) == tuple(
        [member["name"] for member in checked[part]] for part in ("members", "unanswered")
    )
