"""
Imports the pools of a cluster-wide IPAM (Calico or whereabouts), and the addresses of one node.

An address must be allocated on the node that runs its pod, so the operator runs the import once on every
node. Each run claims the addresses of its own node. The addresses of the other nodes stay reserved until
their own import has run (see `pod_pools`).

- The *source* is the IPAM that is being replaced.
- An *entry* is an address that the source has allocated, together with its node and its container.
- An address is *unrecorded* if a pod uses it although the source has no entry for it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from ring.address import format_address, parse_address
from weaveipam.cli.common import Failure, ask, ask_with_consensus, note, stream_allocations
from weaveipam.cli.imports.addresses import AddressRow, ImportOptions, Outcome, PoolRow, claim_all, show
from weaveipam.cli.imports.pod_pools import CONSENSUS_TIMEOUT_S, PoolAdopter
from weaveipam.cli.output import emit
from weaveipam.client import api
from weaveipam.config.pool_settings import name_problem
from weaveipam.core.protocol.keys import CNI
from weaveipam.core.protocol.requests import Reason
from weaveipam.core.protocol.values import DEFAULT_NETWORK
from weaveipam.core.protocol.wording import listed
from weaveipam.integrations.migration.cluster import SourceCluster
from weaveipam.integrations.migration.entries import Address, Attachment, Fault, Findings, SourceEntry
from weaveipam.integrations.migration.range_index import Ranges

if TYPE_CHECKING:
    from weaveipam.client import responses

IMPORT_LOOP = """\
  for node in $(kubectl get nodes -l kubernetes.io/os=linux -o name | cut -d/ -f2); do
    kubectl weaveipam --node "$node" import {source} - < {source}.json
  done"""
"""The shell loop that is suggested for running the import on every Kubernetes node."""

_UNRECORDED_MESSAGE = (
    "the pod uses this address, but the input has no entry for it. Export and import again. If the entry is "
    "still missing, restart the pod"
)


@dataclass(slots=True)
class _Results:
    """The results of the import, accumulated over all networks."""

    addresses: list[AddressRow]
    pools: list[PoolRow] = field(default_factory=list)
    claimed: list[SourceEntry] = field(default_factory=list)
    released: int = 0
    """The number of this node's entries that were skipped because their containers no longer exist."""
    reserved: dict[str, list[str]] = field(default_factory=dict)
    """The addresses that remain reserved for a later import, as ranges by pool name."""
    others_are_imported: bool = True
    """Whether all entries of the other nodes have already been imported."""
    is_protected: bool = True
    """Whether every address that failed to import is nevertheless unavailable to new pods."""


def import_cluster(cluster: SourceCluster, options: ImportOptions, node: str | None, source: str) -> None:
    """
    Creates the missing pools, claims the addresses in use on a node, and prints the results.

    Args:
        cluster: The pools and addresses of the source.
        options: The options of the command.
        node: This node's name in the source, or None if it is the same as the daemon's name.
        source: The name of the source, as written in the `weaveipam import` command.

    Raises:
        Failure: a pool or an address could not be imported, or the daemon is not ready.
    """
    name = node or ask(api.STATUS)["name"]
    parts = _split_by_network(cluster, options)
    results = _Results(claim_all(Findings((), cluster.faults), options), is_protected=not cluster.faults)
    for network, part in parts.items():
        _import_network(part, replace(options, network=network), name, results)
    counts_elsewhere = cluster.elsewhere(name)
    facts = {"node": name, **cluster.facts, **_summarize(results, counts_elsewhere)}
    if counts_elsewhere:
        _print_next_steps(counts_elsewhere, options, source, "" if cluster.at(name) else name)
    show(
        facts,
        results.addresses,
        dry_run=options.dry_run,
        pools=results.pools,
        node=name,
        elsewhere=dict(counts_elsewhere),
        complete=results.others_are_imported and results.is_protected,
    )


def finish_import(cluster: SourceCluster, options: ImportOptions) -> None:
    """
    Frees the imported and reserved addresses that no pod uses, after the import has succeeded on all nodes.

    `cluster` must have been read from the current pods of all nodes, so an entry without a node is unused.

    Raises:
        Failure: an address in use has not been imported, or a daemon does not respond.
    """
    freed: list[Address] = []
    for network, part in _split_by_network(cluster, options).items():
        adopter = PoolAdopter(replace(options, network=network), part.pools, part.entries, ())
        reserved, allocated = adopter.reserved_by_import(), _allocated_addresses(network)
        for entry in (*part.entries, *part.unrecorded):
            if entry.address in reserved and entry.address not in allocated:
                if entry.node:
                    raise Failure(f"{entry.where} is in use on {entry.node}, but not imported. Import again")
                freed.append(entry.address)
        freed += _release_unused(part.entries, network)
        adopter.finish()
    texts = [format_address(*address) for address in freed]
    emit({"freed": texts}, facts={"freed": len(texts)})


def _release_unused(entries: Sequence[SourceEntry], network: str) -> list[Address]:
    """Releases the imported allocations of containers that are gone, and returns their addresses."""
    unused = {entry.address: entry for entry in entries if not entry.node}
    released: list[Address] = []
    for allocation in list(_list_allocations(network)):
        key, node = allocation["key"], allocation["node"]
        addresses = [parse_address(assigned["address"]) for assigned in allocation["addresses"]]
        if addresses and all(address in unused and _is_key_of(unused[address], key) for address in addresses):
            if ask(api.release_at(node, key, network))["unanswered"]:
                raise Failure(f"{node} did not respond. Import again when it is reachable")
            released += addresses
    return released


def _split_by_network(cluster: SourceCluster, options: ImportOptions) -> dict[str, SourceCluster]:
    """Creates the missing networks, and returns the pools and addresses of each, sorted by its name."""
    networks = _create_networks(cluster, options)
    return {
        network: SourceCluster(
            tuple(pool for pool in cluster.pools if networks[pool.network] == network),
            tuple(entry for entry in cluster.entries if networks[entry.network] == network),
            unrecorded=tuple(entry for entry in cluster.unrecorded if networks[entry.network] == network),
        )
        for network in sorted(set(networks.values()))
    }


def _create_networks(cluster: SourceCluster, options: ImportOptions) -> dict[str, str]:
    """
    Creates a network for each of the source's named address spaces (`network_name` in whereabouts).

    This must happen before any pool is created, because the CNI plugin uses the default network until the
    named one exists.

    Returns:
        The name of our network for each address space. The key for the unnamed address space is "".
    """
    names = {pool.network for pool in cluster.pools if pool.network}
    networks = {"": options.network or DEFAULT_NETWORK} | {name: name for name in names}
    missing = names - {network["name"] for network in ask(api.NETWORKS)}
    if not missing:
        return networks
    keys = (allocation["key"] for allocation in _list_allocations(DEFAULT_NETWORK))
    # A container's key starts with `cni/NAME/`, where NAME is its CNI network.
    in_default = {cluster.cni_networks.get(key.split("/")[1]) for key in keys if key.startswith(CNI)}
    for name in sorted(missing):
        if name in in_default:  # a new network would assign these addresses a second time
            note(f"network_name {name} stays in network {DEFAULT_NETWORK}, where its pods have addresses")
        if name in in_default or name_problem(name):
            networks[name] = DEFAULT_NETWORK
        elif not options.dry_run:
            ask_with_consensus(api.create_network(name, CONSENSUS_TIMEOUT_S))
    return networks


def _import_network(cluster: SourceCluster, options: ImportOptions, node: str, results: _Results) -> None:
    """Imports the pools and the node's entries into `options.network`, and adds the outcome to `results`."""
    network = options.network or DEFAULT_NETWORK
    unrecorded = [
        entry for entry in cluster.unrecorded if entry.node == node and not _is_allocated_here(entry, network)
    ]
    adopter = PoolAdopter(options, cluster.pools, cluster.entries, (entry.address for entry in unrecorded))
    pools = adopter.create_pools(lambda entry: entry.node == node and not _is_container_gone(entry, network))
    adopter.reserve()

    local = _without_excluded(cluster.at(node), adopter.addresses("excluded"))
    entries = _without_released(local, network, adopter.addresses("reserved"))
    faults = tuple(Fault(entry.where, _UNRECORDED_MESSAGE, entry.address) for entry in unrecorded)
    rows = claim_all(Findings(entries, faults), options, adopter.planned)

    members = {peer["name"] for peer in ask(api.MEMBERS)}
    allocated = adopter.release(lambda: _allocated_addresses(network), members - {node})
    never_allocated = adopter.addresses("excluded", "gateways")
    failed = [row for row in rows if row["outcome"] == Outcome.FAILED]
    others = [entry.address for entry in cluster.entries if entry.node != node]
    imported = adopter.imported()
    results.others_are_imported &= all(
        address in allocated or address in imported or address in never_allocated for address in others
    )
    results.is_protected &= all(_is_unavailable(row, never_allocated) for row in failed)
    results.is_protected &= all(pool["outcome"] != Outcome.FAILED for pool in pools)
    results.addresses += rows
    results.pools += [{**pool, "network": network} for pool in pools]
    results.claimed += entries
    results.released += len(local) - len(entries)
    results.reserved |= adopter.still_reserved(allocated)


def _without_excluded(entries: Iterable[SourceEntry], excluded: Ranges) -> tuple[SourceEntry, ...]:
    """Drops the entries without a container, such as tunnel addresses, if a pool excludes them."""
    return tuple(
        entry for entry in entries if isinstance(entry.holder, Attachment) or entry.address not in excluded
    )


def _without_released(
    entries: Sequence[SourceEntry], network: str, reserved: Ranges
) -> tuple[SourceEntry, ...]:
    """
    Drops the entries of containers that no longer exist.

    The source still lists a container that was deleted after the switch to weaveipam, because the source
    never saw its CNI DEL. In case of doubt, an entry is kept, because a leak does less harm than a duplicate
    IP.
    """
    live_holders = {
        candidate.holder
        for candidate in entries
        if candidate.address in reserved or not _is_container_gone(candidate, network)
    }
    return tuple(entry for entry in entries if entry.holder in live_holders)


def _is_container_gone(entry: SourceEntry, network: str) -> bool:
    """
    Returns whether this daemon's history shows that the entry's container no longer exists.

    That is the case if an earlier import claimed the address and it has since been released, or if the
    address now belongs to a newer sandbox of the same pod.
    """
    history = _read_history(entry.address, network)
    own_records = [record for record in history if _is_key_of(entry, record["allocation"]["key"])]
    if own_records:
        return all(record["ended"] in {"released", "collected", "rebooted"} for record in own_records)
    return any(record["until"] is None and _is_pod_of(entry, record) for record in history)


def _is_allocated_here(entry: SourceEntry, network: str) -> bool:
    """Returns whether the entry's pod got its address from this daemon."""
    return any(_is_pod_of(entry, record) for record in _read_history(entry.address, network))


def _is_key_of(entry: SourceEntry, key: str) -> bool:
    """Returns whether `key` is the allocation key that an import gives to the entry."""
    if isinstance(entry.holder, Attachment):
        return f"/{entry.holder.container_id}/" in key
    return key == entry.holder


def _is_pod_of(entry: SourceEntry, record: responses.HistoryEntry) -> bool:
    """Returns whether a history record has all the labels that identify the entry's pod."""
    return bool(entry.labels) and set(entry.labels) <= set(record["allocation"]["labels"].items())


def _read_history(address: Address, network: str) -> list[responses.HistoryEntry]:
    """Returns the current and past allocations of an address on this node."""
    history = ask(api.history(format_address(*address), local=True))
    return [record for record in history["entries"] if record["allocation"]["network"] == network]


def _is_unavailable(row: AddressRow, never_allocated: Ranges) -> bool:
    """Returns whether the address in a failed row is nevertheless unavailable to new pods."""
    if row["address"] is None:  # the row is about an unreadable object
        return False
    return row["reason"] == Reason.IN_USE or parse_address(row["address"]) in never_allocated


def _list_allocations(network: str) -> Iterator[responses.Allocation]:
    """Yields the allocations in a network, from all daemons that respond."""
    return stream_allocations(api.cluster_allocations(network=network), unanswered=[])


def _allocated_addresses(network: str) -> set[Address]:
    """Returns the addresses in a network that are allocated on the daemons that respond."""
    allocations = _list_allocations(network)
    return {
        parse_address(address["address"]) for allocation in allocations for address in allocation["addresses"]
    }


def _summarize(results: _Results, counts_elsewhere: Mapping[str, int]) -> dict[str, str]:
    """Returns the summary lines about addresses that need the user's attention, by label."""
    facts: dict[str, str] = {}
    if results.released:
        facts["skipped"] = f"{results.released}, which were released after the export"
    unnamed = sum(isinstance(entry.holder, str) for entry in results.claimed)
    if unnamed:
        facts["no container"] = (
            f"{unnamed}, such as tunnel addresses; only weaveipam release --key frees them"
        )
    nodes = sorted(filter(None, counts_elsewhere))
    parts = []
    if nodes:
        where = f"on {nodes[0]}" if len(nodes) == 1 else f"on {len(nodes)} nodes"
        parts.append(f"{sum(counts_elsewhere[node] for node in nodes)} addresses {where}")
    if counts_elsewhere.get(""):
        parts.append(f"{counts_elsewhere['']} addresses of pods that are on other nodes, or gone")
    if parts:
        state = (
            "all are imported"
            if results.others_are_imported
            else "each stays reserved until its node imports it"
        )
        facts["other nodes"] = f"{', '.join(parts)}; {state}"
    if results.reserved:
        pools = [f"{listed(ranges)} in pool {pool}" for pool, ranges in results.reserved.items()]
        facts["still reserved"] = "; ".join(pools)
    return facts


def _print_next_steps(
    counts_elsewhere: Mapping[str, int], options: ImportOptions, source: str, unmatched_node: str
) -> None:
    """
    Prints how to import the addresses of the other nodes.

    `unmatched_node` is the name of this node if the source has no address on it, and is empty otherwise.
    """
    if options.dry_run and "" in counts_elsewhere:
        note("run the import on every node, each time with the pods of that node")
    elif options.dry_run:
        loop = IMPORT_LOOP.format(source=source)
        note(f"run the import on every node. On Kubernetes:\n{loop}")
    if unmatched_node:
        other = min(filter(None, counts_elsewhere), default="NAME")
        advice = f"If this node has another name there, add --node, for example --node {other}"
        note(f"no address is in use on node {unmatched_node}. {advice}")
