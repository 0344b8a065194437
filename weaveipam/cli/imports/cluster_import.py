"""Takes over the pools of another cluster-wide address manager, and the addresses of one node."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Any

from ring.address import format_address, parse_address
from weaveipam.cli.common import Refused, ask, ask_entries, note
from weaveipam.cli.imports.addresses import ImportOptions, Outcome, claim_all, show
from weaveipam.cli.imports.pod_pools import PoolAdopter
from weaveipam.client.blocking import path_of, query_of
from weaveipam.core.protocol.requests import Reason
from weaveipam.core.protocol.values import DEFAULT_NETWORK
from weaveipam.integrations.migration.cluster import SourceCluster
from weaveipam.integrations.migration.entries import Address, Attachment, Findings, SourceEntry
from weaveipam.integrations.migration.range_index import Ranges

LOOP = """\
  for pod in $(kubectl -n kube-system get pod -l app.kubernetes.io/name=weaveipam -o name); do
    kubectl -n kube-system exec -i "$pod" -c weaveipam -- weaveipam import {source} - < {source}.json
  done"""
"""Imports the addresses of all nodes on Kubernetes."""


def import_cluster(found: SourceCluster, options: ImportOptions, node: str | None, source: str) -> None:
    """
    Creates the pools that are missing, claims the addresses in use on a node, and prints the results.

    Args:
        found: The pools and addresses of the other address manager.
        options: The options of the command.
        node: The name that this node has there; None if it is that of this daemon.
        source: The name of the other address manager, as in the command.

    Raises:
        Failure: a pool or an address could not be taken over, or the daemon is not ready.
    """
    name = node or ask("GET", "/v1/status")["name"]
    adopter = PoolAdopter(options)
    withheld = Ranges(adopter.withheld())
    others = _OtherNodes(
        (entry for entry in found.entries if entry.node != name and entry.address not in withheld),
        options.network or DEFAULT_NETWORK,
    )
    is_last = others.are_allocated()
    pools = [adopter.adopt(pool, is_last=is_last) for pool in found.pools]
    entries = _needed(found.at(name), Ranges(adopter.excluded()))
    rows = claim_all(Findings(entries, found.faults), options, adopter.planned)
    is_last = is_last or others.are_allocated()  # other nodes may have run the import at the same time
    failed = [row for row in (*rows, *pools) if row["outcome"] == Outcome.FAILED]
    is_complete = is_last and all(_is_unavailable(row, withheld) for row in failed)
    if is_complete:
        for pool in found.pools:
            adopter.release(pool)
    elsewhere = found.elsewhere(name)
    facts = {"node": name, **found.facts, **_facts(entries, elsewhere, is_last=is_last)}
    if elsewhere:
        _advise(elsewhere, options, source, "" if entries else name)
    more = {"node": name, "elsewhere": dict(elsewhere), "complete": is_complete}
    show(facts, rows, dry_run=options.dry_run, pools=pools, **more)


def _needed(entries: Iterable[SourceEntry], excluded: Ranges) -> tuple[SourceEntry, ...]:
    """Leaves out tunnels and the like whose address no pod can get anyway."""
    return tuple(
        entry for entry in entries if isinstance(entry.holder, Attachment) or entry.address not in excluded
    )


class _OtherNodes:
    """Addresses in use on other nodes."""

    def __init__(self, entries: Iterable[SourceEntry], network: str) -> None:
        nodes = {entry.address: entry.node for entry in entries}
        self._addresses = nodes.keys()
        self._network = network
        # One address of each node is enough to find most nodes without an import, and much quicker.
        self._samples = list({node: address for address, node in nodes.items()}.values())

    def are_allocated(self) -> bool:
        """Whether daemons have allocated all of these addresses."""
        while self._samples:
            if not _is_allocated(self._samples[-1], self._network):
                return False
            self._samples.pop()
        return not self._addresses or self._addresses <= _allocated(self._network)


def _is_unavailable(row: Mapping[str, Any], withheld: Ranges) -> bool:
    """Whether no new pod can get the address in a row, although the import has failed to take it over."""
    if row.get("address") is None:  # a pool, or an object that cannot be read
        return False
    return row["reason"] == Reason.IN_USE or parse_address(row["address"]) in withheld


def _is_allocated(address: Address, network: str) -> bool:
    target = path_of("v1", "cluster", "lookup", format_address(*address)) + query_of(network=network)
    try:
        return bool(ask("GET", target)["found"])
    except Refused:  # no pool has it
        return False


def _allocated(network: str) -> set[Address]:
    """All addresses that daemons have allocated. Those of daemons that do not answer are missing."""
    return {
        parse_address(address["address"])
        for kind, allocation in ask_entries(
            path_of("v1", "cluster", "allocations") + query_of(network=network)
        )
        if kind == "allocations"
        for address in allocation["addresses"]
    }


def _facts(
    entries: Collection[SourceEntry], elsewhere: Mapping[str, int], *, is_last: bool
) -> dict[str, str]:
    """Sentences about addresses that need attention."""
    facts: dict[str, str] = {}
    unnamed = sum(isinstance(entry.holder, str) for entry in entries)
    if unnamed:
        facts["no container"] = f"{unnamed}, as for tunnels; only weaveipam release --key frees them"
    nodes = sorted(filter(None, elsewhere))
    parts = []
    if nodes:
        where = f"on {nodes[0]}" if len(nodes) == 1 else f"on {len(nodes)} nodes"
        parts.append(f"{sum(elsewhere[node] for node in nodes)} addresses {where}")
    if elsewhere.get(""):
        parts.append(f"{elsewhere['']} addresses of pods that are on other nodes, or gone")
    if parts:
        state = "all are taken over" if is_last else "new pods do not get them. Import them there too"
        facts["other nodes"] = f"{', '.join(parts)}; {state}"
    return facts


def _advise(elsewhere: Mapping[str, int], options: ImportOptions, source: str, idle: str) -> None:
    """Says how to import the other addresses. `idle` is the node if it has none, otherwise empty."""
    if options.dry_run:
        loop = LOOP.format(source=source)
        note(f"run the import on every node. On Kubernetes:\n{loop}")
    if idle:
        other = min(filter(None, elsewhere), default="NAME")
        advice = f"If this node has another name there, add --node, for example --node {other}"
        note(f"no address is in use on node {idle}. {advice}")
