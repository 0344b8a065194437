"""Which requests a support bundle serves, and which it rejects."""

from __future__ import annotations

import io
import json
import tarfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from weaveipam.client.bundle import NOTES, Bundle, BundleError

NOTED = {"at": "2026-03-01T12:00:00Z", "node": "a", "missing": {"/v1/leave": "not-ready: no cluster yet"}}
MakeBundle = Callable[..., Bundle]


def allocation(key: str, node: str, *ranges: str, **labels: str) -> dict[str, Any]:
    """An allocation of a daemon."""
    addresses = [{"range": text, "pool": "p"} for text in ranges]
    return {
        "key": key,
        "network": "default",
        "addresses": addresses,
        "labels": labels,
        "node": node,
        "node_incarnation": "1",
    }


@pytest.fixture
def make_bundle(tmp_path: Path) -> MakeBundle:
    """Creates a bundle with these responses, by path."""

    def make(**answers: object) -> Bundle:
        path = tmp_path / "bundle.tar.gz"
        with tarfile.open(path, "w:gz") as archive:
            for name, document in {NOTES: NOTED, **answers}.items():
                content = json.dumps(document).encode()
                member = tarfile.TarInfo(f"weaveipam-a/{name}")
                member.size = len(content)
                archive.addfile(member, io.BytesIO(content))
        return Bundle(path)

    return make


def test_allocations_of_all_nodes_are_found(make_bundle: MakeBundle) -> None:
    """An address, also one inside of a block, a key and a pod lead to the node that has them."""
    found = [
        allocation("vm", "b", "10.0.0.8/30", "fd00::8"),
        allocation("cni/x", "c", "10.0.0.2", namespace="db", pod="web-0"),
    ]
    ring = [
        {"network": "default", "range": "10.0.0.0/28", "owner": "b", "owner_incarnation": "1"},
        {"network": "other", "range": "10.0.0.0/28", "owner": "x", "owner_incarnation": "1"},
    ]
    pools = [{"name": "p", "network": "default", "ranges": ["10.0.0.0/28"]}]
    silent = [{"name": "d"}]
    answers = {"v1/cluster/allocations.json": {"allocations": found, "unanswered": silent}}
    bundle = make_bundle(**answers, **{"v1/ring.json": ring, "v1/pools.json": pools})

    for subject, node in (("10.0.0.9", "b"), ("fd00::8", "b"), ("vm", "b"), ("db%2Fweb-0", "c")):
        document = bundle.ask("GET", f"/v1/cluster/lookup/{subject}?wait=2")
        assert [each["node"] for each in document["found"]] == [node]
    free = bundle.ask("GET", "/v1/cluster/lookup/10.0.0.3")
    assert (free["found"], free["pool"], free["owner"]) == ([], "p", "b")
    assert free["unanswered"] == silent
    with pytest.raises(BundleError, match=r"10\.1\.0\.1 is in no pool of network default"):
        bundle.ask("GET", "/v1/cluster/lookup/10.1.0.1")
    listed = bundle.ask("GET", "/v1/cluster/allocations?namespace=db")
    assert [each["key"] for each in listed["allocations"]] == ["cni/x"]
    listed = bundle.ask("GET", "/v1/cluster/allocations?node=b&network=default&range=10.0.0.8%2F30")
    assert [each["key"] for each in listed["allocations"]] == ["vm"]


def test_other_daemons_may_know_more(make_bundle: MakeBundle) -> None:
    """If the daemon could not ask the others for the bundle, a look-up names them."""
    own = allocation("vm", "a", "10.0.0.8", "fd00::8")
    own["addresses"][1]["pool"] = "six"
    members = [
        {"name": name, "incarnation": "1", "state": state, "seconds_in_state": 9.0, "self": name == "a"}
        for name, state in (("a", "alive"), ("b", "dead"), ("c", "left"))
    ]
    answers = {
        "v1/status.json": {"name": "a", "incarnation": "1"},
        "v1/members.json": [{**member, "removed": False} for member in members],
        "v1/allocations.json": [own],
    }
    bundle = make_bundle(**answers)

    found = bundle.ask("GET", "/v1/cluster/lookup/vm")

    assert ([each["node"] for each in found["found"]], found["pool"]) == (["a"], "p")
    assert [other["name"] for other in found["unanswered"]] == ["b"]
    assert [len(bundle.ask("GET", f"/v1/allocations?pool={pool}")) for pool in ("p", "six", "x")] == [1, 1, 0]


def test_a_missing_answer_has_its_reason(make_bundle: MakeBundle) -> None:
    """A response that is missing from the bundle raises an error with the reason that the daemon gave."""
    with pytest.raises(BundleError, match="contains no response for /v1/leave: not-ready: no cluster yet"):
        make_bundle().ask("GET", "/v1/leave")


def test_other_files_are_refused(make_bundle: MakeBundle, tmp_path: Path) -> None:
    """Files that are not support bundles are rejected, including other archives and damaged bundles."""
    make_bundle(big="x" * 100)
    whole = (tmp_path / "bundle.tar.gz").read_bytes()
    with tarfile.open(tmp_path / "other.tar.gz", "w:gz") as archive:
        archive.add(__file__, "weaveipam-a/test.py")
    (tmp_path / "cut.tar.gz").write_bytes(whole[: len(whole) // 2])

    for name in ("other.tar.gz", "cut.tar.gz", "missing.tar.gz", "."):
        with pytest.raises(BundleError, match="is not a support bundle"):
            Bundle(tmp_path / name)
