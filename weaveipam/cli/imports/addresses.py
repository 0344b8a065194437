"""Claims addresses that another address manager has allocated, and prints the result for each."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, NamedTuple

from cni.keys import attachment_key
from ring.address import Family, Range, format_address, parse_address, parse_range
from weaveipam.cli.common import Failure, Refused, ask
from weaveipam.cli.output import StepCounter, Table, emit
from weaveipam.cli.records.listing import ready_status
from weaveipam.client.sync_transport import path_of, query_of
from weaveipam.core.protocol.keys import CNI
from weaveipam.core.protocol.values import DEFAULT_NETWORK
from weaveipam.integrations.migration.entries import Address, Attachment, Findings, ImportClaim, claims_of
from weaveipam.integrations.migration.range_index import Ranges

COLUMNS = "address key reason detail where"
POOL_COLUMNS = "name ranges outcome detail? network?"


class Outcome(StrEnum):
    """The result for an address."""

    TAKEN = "taken"
    """The address was allocated to its key. In a dry run: it would be requested."""
    HELD = "held"
    """The key had the address already."""
    FAILED = "failed"


class Obstacle(NamedTuple):
    """Why an address cannot be taken over."""

    reason: str
    """The `type` of a problem document."""
    detail: str


@dataclass(frozen=True, slots=True)
class ImportOptions:
    """The options of an import."""

    cni_network: str
    """Name of the CNI network, which is part of the keys of containers."""
    ifname: str
    """Interface of containers whose interface is not recorded."""
    network: str | None
    """The network; None for the default."""
    pool: str | None
    """The pool that the addresses must be in; None for any."""
    durable: bool
    dry_run: bool
    """Whether to claim nothing, and only predict the result."""


def claim_all(
    found: Findings, options: ImportOptions, planned: Sequence[tuple[Family, Range]] = ()
) -> list[dict[str, Any]]:
    """
    Claims the addresses that were found, and returns a row for each.

    Args:
        found: The addresses that another address manager has allocated. Without any, no daemon is needed.
        options: The options of the command.
        planned: Addresses of pools that do not exist yet, in a dry run.

    Raises:
        Failure: the daemon is not ready, or does not answer.
    """

    def key_of(entry: Attachment) -> str:
        network = entry.network or options.cni_network
        if not network:
            raise ValueError("the name of the CNI network is not recorded. Add --cni-network NAME")
        return attachment_key(network, entry.container_id, entry.ifname or options.ifname)

    claims, faults = claims_of(found.entries, key_of)
    rows = [
        _row(fault.address, None, Obstacle("invalid", fault.detail), fault.where)
        for fault in (*found.faults, *faults)
    ]
    if claims:
        claimer = Claimer(options, planned)
        progress = StepCounter(f"of {len(claims)} keys")
        for claim in claims:
            rows += claimer.take(claim)
            progress.step()
    return rows


class Claimer:
    """Claims addresses at the daemon on this host. Reads its members, allocations and pools once."""

    def __init__(self, options: ImportOptions, planned: Sequence[tuple[Family, Range]] = ()) -> None:
        """Asks the daemon for its state. The arguments and errors are those of `claim_all`."""
        self._options = options
        self._planned = Ranges(planned)
        self._network = {} if options.network is None else {"network": options.network}
        ready_status()
        self._alive = {
            (peer["name"], peer["incarnation"])
            for peer in ask("GET", "/v1/members")
            if peer["state"] in {"alive", "suspect"}
        }
        self._allocated = {
            allocation["key"]: _addresses(allocation)
            for allocation in ask("GET", "/v1/allocations")
            if allocation["network"] == (options.network or DEFAULT_NETWORK)
        }
        pools = ask("GET", "/v1/pools")
        self._disabled = {pool["name"] for pool in pools if pool["disabled"]}
        self._excluded = {pool["name"]: Ranges(map(parse_range, pool["excluded"])) for pool in pools}
        self._gateways = {pool["name"]: set(map(parse_address, pool["gateways"])) for pool in pools}

    def take(self, claim: ImportClaim) -> list[dict[str, Any]]:
        """
        Claims the addresses of one key, and returns a row for each.

        If some are refused the others are claimed all the same: an address in use that is not allocated here
        could be allocated to another key.

        Raises:
            Unreachable: the daemon does not answer any more.
        """
        allocated = self._allocated.get(claim.key, ())
        left = tuple(address for address in claim.addresses if address not in allocated)
        obstacles = {
            address: why for address in left if (why := self._obstacle(claim.key, address)) is not None
        }
        left = tuple(address for address in left if address not in obstacles)
        if allocated and left:
            has = ", ".join(format_address(*address) for address in allocated)
            obstacles |= dict.fromkeys(
                left, Obstacle("conflict", f"the key already has {has}. Release that first")
            )
        elif left and not self._options.dry_run:
            obstacles |= self._claim(claim, left)
        return [
            _row(place, claim.key, obstacles.get(place), where, is_held=place in allocated)
            for place, where in claim.places
        ]

    def _obstacle(self, key: str, address: Address) -> Obstacle | None:
        """The reason why an address cannot be claimed, as far as this daemon knows; None if there is none."""
        if address in self._planned:
            return None
        target = path_of("v1", "lookup", format_address(*address))
        try:
            found = ask("GET", target + query_of(**self._network))
        except Refused as refused:
            return Obstacle(refused.reason, refused.detail)
        allocation, pool, owner = found["allocation"], found["pool"], found["owner"]
        if allocation is not None and allocation["key"] != key:
            return Obstacle("in-use", f"key {allocation['key']} has it here")
        if pool is None:
            return Obstacle("not-found", "no pool contains it")
        if self._options.pool not in {None, pool}:
            return Obstacle("invalid", f"it is in pool {pool}")
        if address in self._excluded.get(pool, ()):
            return Obstacle("invalid", f"it is never allocated in pool {pool}")
        if key.startswith(CNI) and address in self._gateways.get(pool, ()):
            return Obstacle("invalid", f"it is the gateway of pool {pool}. Restart the pod")
        if pool in self._disabled:
            return Obstacle("invalid", f"pool {pool} is disabled")
        if owner is not None and (owner, found["owner_incarnation"]) not in self._alive:
            runs = any(name == owner for name, _ in self._alive)
            who = f"an earlier identity of {owner}" if runs else f"{owner}, which is unreachable"
            return Obstacle("not-owner", f"it is owned by {who}; run weaveipam check for advice")
        return None

    def _claim(self, claim: ImportClaim, addresses: tuple[Address, ...]) -> dict[Address, Obstacle]:
        """
        Claims several addresses of a key in one request, because a key cannot get more later.

        If only one of them is refused, the others are claimed.

        Returns:
            The reason for each address that was refused.
        """
        refused = self._refusal(claim, addresses)
        if refused is None:
            return {}
        if len(addresses) == 1:
            return {addresses[0]: refused}
        for address in addresses:
            others = tuple(other for other in addresses if other != address)
            if self._refusal(claim, others) is None:
                return {address: refused}
        return dict.fromkeys(addresses, refused)

    def _refusal(self, claim: ImportClaim, addresses: tuple[Address, ...]) -> Obstacle | None:
        body = {
            "key": claim.key,
            "addresses": [format_address(*address) for address in addresses],
            "pool": self._options.pool,
            "durable": self._options.durable,
            "labels": dict(claim.labels) or None,
            **self._network,
        }
        try:
            ask("POST", "/v1/allocations", body)
        except Refused as refused:
            return Obstacle(refused.reason, refused.detail)
        return None


def _addresses(allocation: Mapping[str, Any]) -> tuple[Address, ...]:
    """The single addresses of an allocation, sorted. Imports never claim blocks."""
    single = [
        address["address"] for address in allocation["addresses"] if address["range"] == address["address"]
    ]
    return tuple(sorted(parse_address(text) for text in single))


def _row(
    address: Address | None, key: str | None, why: Obstacle | None, where: str, *, is_held: bool = False
) -> dict[str, Any]:
    outcome = Outcome.HELD if is_held else Outcome.TAKEN if why is None else Outcome.FAILED
    return {
        "address": None if address is None else format_address(*address),
        "key": key,
        "outcome": str(outcome),
        "reason": None if why is None else why.reason,
        "detail": None if why is None else why.detail,
        "where": where,
    }


def show(
    facts: Mapping[str, str],
    rows: list[dict[str, Any]],
    *,
    dry_run: bool,
    pools: list[dict[str, Any]] | None = None,
    **more: object,
) -> None:
    """
    Prints the results.

    Args:
        facts: Lines to print above the tables.
        rows: One for each address.
        dry_run: Whether nothing was changed.
        pools: Rows of the pools, if the import creates pools.
        more: Further fields of the document.

    Raises:
        Failure: an address or a pool could not be taken over.
    """
    counts = Counter(row["outcome"] for row in rows)
    counted = {str(outcome): counts[outcome] for outcome in Outcome}
    document = {"dry_run": dry_run, "addresses": rows, "facts": dict(facts), **counted, **more}
    failed = [row for row in rows if row["outcome"] == Outcome.FAILED]
    names = (
        ("would be taken", "held already", "would fail") if dry_run else ("taken", "held already", "failed")
    )
    shown = dict(zip(names, counted.values(), strict=True))
    tables = [Table(COLUMNS, failed)] if failed else []
    if pools is not None:
        document["pools"] = pools
        tables.insert(0, Table(POOL_COLUMNS, pools))
    emit(document, *tables, facts={**facts, **shown})
    refused = [pool["name"] for pool in pools or () if pool["outcome"] == Outcome.FAILED]
    sentences = [f"{len(failed)} of {len(rows)} could not be imported"] if failed else []
    sentences += [f"these pools were not created: {', '.join(refused)}"] if refused else []
    if sentences:
        raise Failure(*sentences)
