"""
Formats the response to `POST /v1/cluster/probe` for `weaveipam check --network`.

Each node probes other nodes with a small and a large packet, and reports the round-trip times. A time of None
means that the packet was lost.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, TypedDict

from weaveipam.cli.output import Table
from weaveipam.client.cluster_problems import ClusterProblem
from weaveipam.client.silent_members import short_names, state_of

if TYPE_CHECKING:
    from weaveipam.client import responses

    _Sender = TypedDict("_Sender", {"from": str})

    class SentProbe(responses.Probe, _Sender):
        """A probe, and the node that has sent it."""


class NetworkDocument(TypedDict):
    """The JSON output: all probes, and the nodes that could not be tested, each with the reason."""

    probes: list[SentProbe]
    untested: list[dict[str, str]]


MATRIX_NODES_MAX = 7
"""
The largest cluster that is shown as a matrix.

In a larger cluster, each node probes only some of the others, so the table has one summary row per node.
"""
_STATES = {
    "no-routes": "weaveipam routes is not running",
    "unfinished": "did not finish in time",
}
"""Why a node sent no probes, by the `probing` field of its report."""
_KIND = "not-probed"
_NO_ROUTES = ClusterProblem(
    _KIND,
    "weaveipam routes is not running, so the node is untested.",
    steps=("Start it, or omit --wait if the node needs no routes.",),
)


def network_document(response: responses.ClusterCheck) -> NetworkDocument:
    """Converts the daemon's response to the JSON output."""
    members = response["members"]
    probes: list[SentProbe] = [
        {"from": member["name"], **probe} for member in members for probe in member["probes"]
    ]
    untested = {member["name"]: _STATES.get(member["probing"]) for member in members}
    for member in response["unanswered"]:
        untested.setdefault(member["name"], f"no response ({state_of(member)})")
    return {
        "probes": probes,
        "untested": [{"node": name, "why": why} for name, why in sorted(untested.items()) if why],
    }


def probe_problems(response: responses.ClusterCheck, *, need_all: bool = False) -> Iterator[ClusterProblem]:
    """
    Yields a `not-probed` problem for the nodes that should have sent probes but could not.

    Lost packets are not included, because the nodes report those as their own problems.

    With `need_all`, that includes the nodes without `weaveipam routes`. They cannot be told from nodes that
    are about to start it.
    """
    probing_nodes = {member["name"] for member in response["members"] if member["probing"] == "done"}
    nodes: dict[ClusterProblem, dict[str, None]] = {}
    for member in response["members"]:
        reasons = [
            ClusterProblem(_KIND, probe["skipped"])
            for probe in member["probes"]
            if probe["skipped"] and probe["to"] in probing_nodes
        ]
        if member["probing"] == "unfinished":
            reasons = [
                ClusterProblem(
                    _KIND,
                    "The probes did not finish in time.",
                    steps=("Check the log of weaveipam routes, and try again.",),
                )
            ]
        if member["probing"] == "no-routes" and need_all and len(response["members"]) > 1:
            reasons = [_NO_ROUTES]
        for problem in reasons:
            nodes.setdefault(problem, {})[member["name"]] = None
    return (replace(problem, nodes=tuple(senders)) for problem, senders in nodes.items())


def probe_tables(document: NetworkDocument) -> list[Table]:
    """Returns a table of round-trip times for each IP family, followed by a table of the untested nodes."""
    probes, untested = document["probes"], document["untested"]
    names = sorted(
        {
            *(end for probe in probes for end in (probe["from"], probe["to"])),
            *(row["node"] for row in untested),
        }
    )
    tables = []
    for family in sorted({probe["family"] for probe in probes}):
        selected = [probe for probe in probes if probe["family"] == family]
        build_table = _matrix_table if len(names) <= MATRIX_NODES_MAX else _summary_table
        tables.append(build_table(f"ipv{family}_from", selected, names))
    if untested:
        tables.append(Table("untested why", [{"untested": row["node"], **row} for row in untested]))
    return tables


def _matrix_table(first_column: str, probes: Sequence[SentProbe], names: Sequence[str]) -> Table:
    """Returns a table with a row for each sender and a column for each target."""
    rows: dict[str, dict[str, str]] = {}
    for probe in probes:
        rows.setdefault(probe["from"], {first_column: probe["from"]})[f"to_{probe['to']}"] = _format_times(
            probe
        )
    return Table(" ".join([first_column, *(f"to_{name}" for name in names)]), list(rows.values()))


def _summary_table(first_column: str, probes: Sequence[SentProbe], _names: Sequence[str]) -> Table:
    """Returns a table with a row for each sender, which shows its slowest probe and its losses."""
    probes_by_sender: dict[str, list[SentProbe]] = {}
    for probe in probes:
        if not probe["skipped"]:
            probes_by_sender.setdefault(probe["from"], []).append(probe)
    rows = []
    for name, sent in probes_by_sender.items():
        passed = [probe for probe in sent if probe["full_ms"] is not None]
        lost = [probe for probe in sent if probe["full_ms"] is None]
        rows.append(
            {
                first_column: name,
                "reached": f"{len(passed)} of {len(sent)}",
                "slowest": _format_times(max(passed, key=lambda probe: probe["full_ms"] or 0.0))
                if passed
                else None,
                "lost": short_names([probe["to"] for probe in lost if probe["small_ms"] is None]),
                "large_lost": short_names([probe["to"] for probe in lost if probe["small_ms"] is not None]),
            }
        )
    return Table(f"{first_column} reached slowest lost? large_lost?", rows)


def _format_times(probe: SentProbe) -> str:
    """Formats the round-trip times of a probe's small and large packet."""
    if probe["skipped"]:
        return "untested"
    if probe["full_ms"] is None:
        return "LOST" if probe["small_ms"] is None else f"{probe['small_ms']:.2f} ms / LOST"
    small = "LOST" if probe["small_ms"] is None else f"{probe['small_ms']:.2f}"
    return f"{small} / {probe['full_ms']:.2f} ms"
