"""A description while it is being built, and the parts that all kinds of description share."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from contextlib import suppress
from heapq import nsmallest
from typing import TypeVar

from ring.address import parse_address, parse_range
from weaveipam.client import responses
from weaveipam.client.cluster_problems import ClusterProblem
from weaveipam.client.silent_members import names_of
from weaveipam.core.protocol.findings import NOT_READY
from weaveipam.core.protocol.keys import IDLE_NAME_PREFIX, User, interface_of
from weaveipam.core.protocol.requests.history import GetHistory, History
from weaveipam.core.protocol.requests.network import Inspection
from weaveipam.core.protocol.requests.status import GetMembers, GetServicePools, MemberList, ServicePools
from weaveipam.core.protocol.values import (
    DEFAULT_NETWORK,
    INTERFACE_LABEL,
    MANAGED_BY_SERVICES,
    MemberState,
    Pool,
)
from weaveipam.core.protocol.wording import NAMED_MAX
from weaveipam.daemon.documents import allocation_document, time_text
from weaveipam.daemon.kubernetes.check.cluster_scan import UNCHECKED
from weaveipam.daemon.kubernetes.check.nodes import DAEMON_MISSING
from weaveipam.daemon.kubernetes.services.model import ServedAddress
from weaveipam.daemon.kubernetes.workloads import WorkloadReader
from weaveipam.daemon.paging import in_chunks, yield_to_clients
from weaveipam.daemon.queries.describe.relevance import Concerns
from weaveipam.daemon.queries.history import find_gaps
from weaveipam.daemon.queries.holders import Holders, user_in, user_named
from weaveipam.daemon.queries.refusals import expect_response
from weaveipam.daemon.queries.reports import Checked, check_cluster
from weaveipam.daemon.queries.sources import Sources
from weaveipam.errors import ConfigError
from weaveipam.kube.client import ApiError

T = TypeVar("T")

ROWS_MAX = 20
"""The length of a shortened list of addresses or matches, which leaves room for the rest on one screen."""
FULL_ROWS_MAX = 10_000
"""The length of a full list. A description is built in the daemon's memory, so it must not be unlimited."""
EARLIER_MAX = 3
"""The length of a shortened list of earlier allocations."""
KUBERNETES_TIMEOUT_S = 5.0
"""Seconds to wait for the API server."""
HOLDING_S = 60.0
"""Seconds for which a node's kernel keeps its Service addresses without a daemon."""
_ROWS_PER_TURN = 200


class Report:
    """
    The description for one request. Its attributes are the fields of `responses.Description`.

    Args:
        sources: What the description is read from.
        wait_s: Seconds to wait for the members.
        is_full: Whether the client wants long lists in full.
        is_cached: Whether a recent scan of Kubernetes is sufficient for the findings.
    """

    def __init__(self, sources: Sources, wait_s: float, *, is_full: bool, is_cached: bool) -> None:
        self.sources = sources
        self.holders = Holders(sources, wait_s)
        self.ask = sources.ask
        self.is_full = is_full
        self._is_cached = is_cached
        self.facts: list[responses.Fact] = []
        self.addresses: list[responses.AddressUse] = []
        self.earlier: list[responses.EarlierUse] = []
        self.findings: list[ClusterProblem] = []
        self.missing: list[str] = []
        self.more = False

    def document(self, subject: User | None, matches: Sequence[User] = ()) -> responses.Description:
        """Returns the finished description of `subject`, or a list of `matches` to choose from."""
        if unanswered := self.holders.unanswered:
            self.missing.append(
                f"There is no response from {names_of(unanswered)}, so allocations, history and findings "
                "from there may be missing."
            )
        return {
            "subject": subject and _subject(subject),
            "matches": [*map(_subject, self.shorten(matches))],
            "facts": self.facts,
            "addresses": self.shorten(self.addresses),
            "earlier": self.shorten(self.earlier, EARLIER_MAX),
            "more": self.more,
            "findings": [finding.document() for finding in self.findings],
            "missing": [*dict.fromkeys(self.missing)],
            "unanswered": unanswered,
        }

    def shorten(self, items: Sequence[T], length: int = ROWS_MAX) -> list[T]:
        """Returns the first items of a list, unless the client wants all of them."""
        length = FULL_ROWS_MAX if self.is_full else length
        if len(items) > length:
            self.note_omission()
        return [*items[:length]]

    def note_omission(self) -> None:
        """Records that a list has more items than the description shows."""
        if self.is_full:
            self.missing.append(
                f"A list ends after {FULL_ROWS_MAX:,} entries. To list all addresses, run `weaveipam "
                "allocations` with `--all`, `--node` or `--pool`."
            )
        else:
            self.more = True

    @property
    def rows_max(self) -> int:
        """The most addresses that the description shows."""
        return FULL_ROWS_MAX if self.is_full else ROWS_MAX

    def join(self, texts: Sequence[str]) -> str:
        """Joins the texts of a list with commas, and counts those that `shorten` omits."""
        shown = self.shorten(texts, 2 * NAMED_MAX)
        return ", ".join(shown) + (f" and {len(texts) - len(shown)} more" if len(shown) < len(texts) else "")

    def say(self, label: str, text: str) -> None:
        """Adds a fact, unless its text is empty."""
        if text:
            self.facts.append({"label": label, "text": text})

    async def read_kubernetes(self, read: Callable[[WorkloadReader], Awaitable[T]]) -> T | None:
        """Returns what `read` reads, or None outside Kubernetes or if the API server does not respond."""
        if (reader := self.sources.workloads) is None:
            return None
        try:
            async with asyncio.timeout(KUBERNETES_TIMEOUT_S):
                return await read(reader)
        except (ApiError, ConfigError, TimeoutError) as error:
            why = str(error) or f"no response within {KUBERNETES_TIMEOUT_S:g} s"
            self.missing.append(f"What only Kubernetes knows is missing, because it cannot be read: {why}")
            return None

    async def rows(
        self, allocations: Iterable[responses.Allocation], served: dict[str, ServedAddress] | None = None
    ) -> list[responses.AddressUse]:
        """
        Returns a row for each address, in order.

        `served` has Service addresses to include even if their allocations are unknown, as they are while the
        daemon that has them is down.
        """
        allocations = [*allocations]
        served = await self.holders.served(allocations) | (served or {})
        pools = await self.service_pools() if served else ()
        rows: dict[tuple[str, str], responses.AddressUse] = {}
        async for chunk in in_chunks([*served.items()], _ROWS_PER_TURN):
            for text, entry in chunk:
                row = _service_row(text, await self._with_absent_holder(entry), pool_with(pools, text))
                rows[DEFAULT_NETWORK, text] = row
        for count, allocation in enumerate(allocations, 1):
            if count % _ROWS_PER_TURN == 0:
                await yield_to_clients()
            for address in allocation["addresses"]:
                place = allocation["network"], address["range"]
                row = rows.get(place) or await self._allocation_row(allocation, address["range"])
                rows[place] = {**row, "pool": address["pool"], "since": allocation["since"]}
        if self.holders.election and (why := self.holders.election.why_outdated) and served:
            self.missing.append(f"The announcements may be outdated: {why}.")
        return sorted(rows.values(), key=lambda row: parse_range(row["address"] or ""))

    async def service_pools(self) -> Sequence[Pool]:
        """Returns the pools for Services, including the one for the ranges of ServiceGroups."""
        return (await expect_response(self.ask, GetServicePools(with_groups=True), ServicePools)).pools

    async def _allocation_row(self, allocation: responses.Allocation, address: str) -> responses.AddressUse:
        users = await self.holders.users_of(allocation)
        row = new_row(address, users)
        if users[0].kind == "service":
            if MANAGED_BY_SERVICES not in allocation["labels"].items():
                return row
            election = self.holders.election
            why = election.why_outdated if election else "this daemon runs without --kubernetes"
            return {**row, "state": "unknown", "why": why or "this daemon sees no Service with the address"}
        interface = interface_of(allocation["key"]) or allocation["labels"].get(INTERFACE_LABEL, "")
        row["interface"] = interface.rpartition("/")[2]
        row["assignment"] = "sticky" if allocation["name"] else ""
        if allocation["key"].startswith(IDLE_NAME_PREFIX):
            return {**row, "state": "kept"}
        if allocation["cluster_key"] or users[0].kind == "claim":
            return row  # the daemon that has the allocation is not where the address is used
        return {**row, "nodes": [allocation["node"]], "node_count": 1}

    async def read_ended(self, query: GetHistory) -> list[tuple[int, responses.Allocation]]:
        """Returns the end times and allocations in the history, and notes whose history is lost."""
        replies = await self.holders.ask(query)
        gaps = find_gaps(query, replies, await expect_response(self.ask, GetMembers(), MemberList))
        self.missing += [gap["detail"] for gap in gaps if gap["reason"] == "departed"]
        return [
            (entry.until, allocation_document(entry.allocation))
            for member in replies.responses
            if isinstance(member.response, History)
            for entry in member.response.entries
            if entry.until is not None
        ]

    async def add_earlier(self, query: GetHistory, kind: str = "", networks: Iterable[str] = ()) -> None:
        """Adds the ended allocations of a user of some `kind`, or of an address in some `networks`."""
        ended = await self.read_ended(query)
        ended = [pair for pair in ended if not query.user or user_named(pair[1], query.user, [kind])]
        has_several = len({*networks, *(allocation["network"] for _, allocation in ended)}) > 1
        self.earlier += [
            {
                "address": address["range"],
                "network": allocation["network"] if has_several else None,
                "users": [_subject(user_in(allocation))],
                "since": allocation["since"],
                "until": time_text(until),
            }
            for until, allocation in sorted(ended, key=lambda pair: -pair[0])
            for address in allocation["addresses"]
            if query.address is None or contains(address["range"], query.address)
        ]

    async def check_cluster(
        self,
        only_services: Collection[str] | None = None,
        hosts: Collection[str] | None = None,
        *,
        only_pools: tuple[str, ...] | None = None,
    ) -> Checked:
        """
        Returns the problems that `check --all` reports.

        Args:
            only_services: The only Services whose problems are needed, which makes the check quick.
            hosts: The only members whose silence makes the description incomplete.
            only_pools: The only pools whose problems are needed.
        """
        checked = await check_cluster(
            self.sources,
            Inspection(),
            self.holders.wait_s,
            rescans=not self._is_cached,
            only_services=only_services,
            only_pools=only_pools,
        )
        silent = checked.document["unanswered"]
        self.holders.note_unanswered(it for it in silent if hosts is None or it["name"] in hosts)
        self.missing += [problem.summary for problem in checked.problems if problem.kind == UNCHECKED]
        return checked

    async def add_findings(self, concerns: Concerns) -> Checked:
        """Adds the findings about some things, about the rows' addresses and users, and about their nodes."""
        users = [user for row in self.addresses for user in row["users"]]
        concerns = Concerns(
            concerns.pools,
            {*concerns.services, *(user["name"] for user in users if user["kind"] == "service")},
            {*concerns.pods, *(user["name"] for user in users if user["kind"] == "pod")},
            {*concerns.addresses, *(row["address"] for row in self.addresses if row["address"])},
            {*concerns.hosts, *(node for row in self.addresses for node in row["nodes"])},
        )
        checked = await self.check_cluster(
            sorted(concerns.services)[:ROWS_MAX], concerns.hosts, only_pools=tuple(concerns.pools)
        )
        self.findings += filter(concerns.include, checked.problems)
        return checked

    def silent_nodes(self) -> set[str]:
        """Returns the nodes that have no working daemon, according to the queries and findings so far."""
        silent = {member["name"] for member in self.holders.unanswered if not member["earlier"]}
        return silent.union(*(it.nodes for it in self.findings if it.kind in (NOT_READY, DAEMON_MISSING)))

    async def _with_absent_holder(self, served: ServedAddress) -> ServedAddress:
        """Marks an address as unknown while it may stay on a node whose daemon has just stopped."""
        if not served.absent_holders or served.reason != "NoNode":
            return served
        for member in (await expect_response(self.ask, GetMembers(), MemberList)).members:
            is_recent = member.state is not MemberState.ALIVE and member.seconds_in_state < HOLDING_S
            if is_recent and member.peer.name in served.absent_holders:
                why = (
                    f"the daemon on {member.peer.name} is down, and that node may keep it for up to a minute"
                )
                return served._replace(why=why, is_unknown=True)
        return served


def new_row(address: str | None, users: Iterable[User], why: str = "") -> responses.AddressUse:
    """Returns a row for an address that is in use, or for a pending Service if the address is None."""
    return {
        "address": address,
        "pool": None,
        "users": [*map(_subject, users)],
        "state": "in-use" if address else "pending",
        "why": why,
        "nodes": [],
        "node_count": 0,
        "standby": [],
        "standby_count": 0,
        "interface": "",
        "assignment": "",
        "since": None,
    }


def _service_row(address: str, served: ServedAddress, pool: str | None) -> responses.AddressUse:
    state = "unannounced" if served.reason or not served.nodes else "announced"
    if served.is_unknown:
        state = "unknown"
    return {
        **new_row(address, [User("service", name) for name in served.services], served.why),
        "pool": pool,
        "state": "in-use" if served.mode == "none" else state,
        # These lists are always short, because 1,000 nodes can each announce 2,000 addresses.
        "nodes": nsmallest(NAMED_MAX, served.nodes),
        "node_count": len(served.nodes),
        "standby": nsmallest(NAMED_MAX, served.standby),
        "standby_count": len(served.standby),
        "interface": served.device,
    }


def pool_with(pools: Iterable[Pool], text: str) -> str | None:
    """Returns the name of the pool that contains an address. None if there is none, or for other text."""
    with suppress(ValueError):
        address = parse_address(text)
        return next((pool.name for pool in pools if pool.range_with(*address)), None)
    return None


def _subject(user: User) -> responses.Thing:
    return {"kind": user.kind, "name": user.name}


def contains(text: str, address: tuple[int, int]) -> bool:
    """Returns whether an address or block, given as text, contains an address."""
    family, addresses = parse_range(text)
    return family == address[0] and address[1] in addresses
