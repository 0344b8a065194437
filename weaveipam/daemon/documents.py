"""
Converts the node's responses to the JSON documents that `weaveipam.client.responses` declares.

Addresses, ranges and endpoints are strings. Incarnations and cluster IDs are 16 hexadecimal digits. Families
are the numbers 4 and 6. Address counts are plain JSON numbers, which can exceed 2^53 for IPv6.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from types import MappingProxyType
from typing import Any, Final, TypeAlias, assert_never, cast

from ring.address import Range, format_address, format_range, subtract
from ring.ring import Peer, Run
from weaveipam.client import responses
from weaveipam.client.cluster_problems import problem_document
from weaveipam.config.pool_holds import hold_of
from weaveipam.config.pool_printer import attributes_table, pool_table
from weaveipam.config.pool_warnings import ignored_settings
from weaveipam.config.range_drafts import written_of
from weaveipam.core.protocol.decisions import RecordPage
from weaveipam.core.protocol.name_pools import is_automatic
from weaveipam.core.protocol.node_profile import NodeProfile, decode_profile
from weaveipam.core.protocol.requests import Reason, Refusal, Response
from weaveipam.core.protocol.requests.allocation import Allocated, Allocations, LookupResult, Released
from weaveipam.core.protocol.requests.conflicts import (
    Check,
    Conflicts,
    ForeignRange,
    KeyHolder,
)
from weaveipam.core.protocol.requests.history import History
from weaveipam.core.protocol.requests.membership import DecisionProgress, LeaveProgress
from weaveipam.core.protocol.requests.pledges import Pledge
from weaveipam.core.protocol.requests.pools import (
    NetworkChanged,
    Networks,
    NetworkView,
    PoolChanged,
    PoolList,
    PoolUse,
)
from weaveipam.core.protocol.requests.remote import ClaimResults, MemberReport, MemberResponses
from weaveipam.core.protocol.requests.routing import MemberAddresses, RoutingView
from weaveipam.core.protocol.requests.settings import Keyring
from weaveipam.core.protocol.requests.status import (
    FormationStatus,
    MemberList,
    MemberView,
    RingView,
    ServicePools,
    Status,
)
from weaveipam.core.protocol.values import NAMES, Allocation, Assigned, Pool, PoolRange, RingId

Document: TypeAlias = Mapping[str, Any] | list[Any]
"""A JSON object or array that can be passed to `json.dumps`."""

PROBLEMS: Final[Mapping[Reason, tuple[int, str]]] = MappingProxyType(
    {
        Reason.EXHAUSTED: (409, "No free address"),
        Reason.IN_USE: (409, "Address in use"),
        Reason.NOT_OWNER: (409, "Owned by another daemon"),
        Reason.NO_SUCH_POOL: (404, "No such pool"),
        Reason.NOT_READY: (503, "Not ready"),
        Reason.NOT_FOUND: (404, "Not found"),
        Reason.CONFLICT: (409, "Conflict"),
        Reason.INVALID: (400, "Invalid request"),
        Reason.OVERLOADED: (503, "Overloaded"),
    }
)
"""The HTTP status and problem title for each refusal reason."""


def response_document(response: Response, at: datetime | None = None) -> Document:  # noqa: C901, PLR0912 - one case for each response type
    """
    Converts a response from the node to a JSON document. A refusal becomes a problem document.

    Args:
        response: The node's response.
        at: When the node responded, which is the base for expiry times. The default is now.
    """
    at = at or datetime.now(UTC)
    match response:
        case Refusal():
            return problem(response)
        case Allocated(allocation, left_s, node):
            return allocation_document(allocation, left_s, at, node)
        case Allocations(allocations, left_s):
            pairs = zip(allocations, left_s or (None,) * len(allocations), strict=True)
            return [allocation_document(allocation, lifetime_s, at) for allocation, lifetime_s in pairs]
        case Released(allocations):
            return responses.Released(released=[*map(allocation_document, allocations)])
        case LookupResult():
            return finding_document(response, at)
        case Status():
            return _status(response)
        case PoolList(uses):
            return pool_documents(uses)
        case MemberList(members):
            return [*map(_member, members)]
        case Networks(networks):
            return [*map(_network, networks)]
        case Keyring(keys):
            return [responses.Key(id=key.id, used=key.used, members=list(key.members)) for key in keys]
        case Check(problems):
            return [*map(problem_document, problems)]
        case RingView():
            return [_run(response.ring, run) for whole in response.runs for run in _without_names(whole)]
        case PoolChanged():
            return pool_changed_document(response)
        case DecisionProgress():
            return _decision_progress(response)
        case Conflicts():
            return _conflicts(response)
        case NetworkChanged():
            return responses.NetworkChanged(name=response.name, exists=response.exists)
        case LeaveProgress():
            return _departure(response)
        case RoutingView():
            return without_version(_routing_view(response))
        case (
            MemberResponses()
            | MemberReport()
            | History()
            | ServicePools()
            | RecordPage()
            | ClaimResults()
            | Pledge()
        ):
            raise AssertionError("no route returns this response directly; its handler must convert it")
        case FormationStatus():
            names = [other.peer.name for other in response.unformed_peers]
            return {"cluster_id": response.cluster_id, "answered": names}
        case _:
            assert_never(response)


def problem(refusal: Refusal) -> responses.Refusal:
    """Returns the problem document (RFC 9457) for a refusal."""
    status, title = PROBLEMS[refusal.reason]
    document = responses.Refusal(type=refusal.reason.value, title=title, status=status, detail=refusal.detail)
    if refusal.cause:
        document["cause"] = str(refusal.cause)
    if refusal.subject:
        document["subject"] = refusal.subject
    return document


def without_version(document: responses.RoutingView) -> dict[str, object]:
    """Returns a document without its `version` field, which `replies.add_version` computes from the rest."""
    return {name: value for name, value in document.items() if name != "version"}


def identity(peer: Peer) -> responses.Identity:
    """Returns the JSON fields that identify a daemon: its name and incarnation."""
    return {"name": peer.name, "incarnation": incarnation_of(peer)}


def incarnation_of(peer: Peer) -> str:
    """Formats a daemon's incarnation number as 16 hexadecimal digits."""
    return f"{peer.incarnation:016x}"


def finding_document(result: LookupResult, at: datetime) -> responses.Finding:
    """Converts the result of a lookup to JSON. `at` is the time of the lookup."""
    allocation, owner = result.allocation, result.owner
    return {
        "allocation": None
        if allocation is None
        else allocation_document(allocation, result.expires_in_s, at),
        "owner": None if owner is None else owner.name,
        "owner_incarnation": None if owner is None else incarnation_of(owner),
        "pool": result.pool,
    }


def state_document(status: Status) -> responses.DaemonState:
    """Returns the status fields that describe the daemon's readiness and its cluster."""
    return {
        "state": status.state,
        "why_not_ready": status.why_not_ready,
        "cluster_id": status.cluster_id,
        "members_alive": status.members_alive,
        "members_total": status.members_total,
    }


def _status(status: Status) -> responses.Status:
    return {
        **identity(status.peer),
        "ready": status.ready,
        **state_document(status),
        "pending": status.pending,
        "outgoing": status.outgoing,
        "conflicts": list(status.conflicts),
        "version": status.version,
        "sealed": status.sealed,
        "disk_confirmed": status.disk_confirmed,
        "foreign": status.foreign,
        "unadopted": status.unprotected,
        "lent": status.lent,
        "twice": status.duplicates,
        "closed": [*map(identity, status.closed)],
        "pools": pool_documents(status.pools),
    }


def _network(network: NetworkView) -> responses.Network:
    return {
        "name": network.name,
        "pools": list(network.pools),
        "size": network.size,
        "owned": network.owned,
        "used": network.used,
        "families": [int(ring.family) for ring in network.rings],
    }


def _decision_progress(progress: DecisionProgress) -> responses.RollCall:
    return {
        "decisions": progress.number,
        "busy": progress.busy,
        "fenced": [*map(identity, progress.fenced)],
        "awaited": list(progress.awaited),
        "agreed": progress.agreed,
        "detail": progress.detail,
        "electors": [*map(identity, progress.electors)],
        "removed": [*map(identity, progress.removed)],
        "absent": [*map(identity, progress.absent)],
        "closed": [*map(identity, progress.closed)],
        "reclaims": [
            {"closed": [*map(identity, reclaim.closed)], "awaited": [*map(identity, reclaim.awaited)]}
            for reclaim in progress.reclaims
        ],
        "advice": progress.advice,
        "stalled": progress.stalled,
        "needs_survivors": progress.needs_survivors,
    }


def _departure(leave: LeaveProgress) -> responses.Departure:
    return {
        **identity(leave.peer),
        "state": leave.state,
        "why": leave.why,
        "obstacles": [*map(allocation_document, leave.obstacles)],
        "addresses": leave.addresses,
        "ranges": leave.ranges,
        "gifts": [
            {"heir": gift.heir.name, **_range_fields(gift.ring, gift.range), "leases": gift.allocations}
            for gift in leave.transfers
            if not NAMES.covers(gift.range)
        ],
        "unacknowledged": dict(leave.unacknowledged),
        "unheard": list(leave.unheard),
    }


def _conflicts(conflicts: Conflicts) -> responses.Conflicts:
    return {
        "foreign": [*map(_foreign, conflicts.foreign)],
        "lent": [{**_range_fields(lent.ring, lent.range), **_holder(lent.holder)} for lent in conflicts.lent],
        "twice": [
            {**_range_fields(twice.ring, twice.range), "holders": [_holder(twice.one), _holder(twice.other)]}
            for twice in conflicts.duplicates
        ],
    }


def _foreign(foreign: ForeignRange) -> responses.ForeignAddresses:
    return {
        **_range_fields(foreign.ring, foreign.range),
        "owner": foreign.owner.name,
        "owner_incarnation": incarnation_of(foreign.owner),
        "key": foreign.key,
        "adopted": foreign.adopted,
    }


def _routing_view(view: RoutingView) -> responses.RoutingView:
    return {
        "version": "",
        "name": view.name,
        "state": view.state,
        "known": view.known,
        "unrouted": dict(view.unrouted),
        "members": [*map(member_addresses_document, view.members)],
        "missing": list(view.missing),
        "draining": [format_range(*part) for part in view.draining],
        "ready": view.state == "ready",
        "pools": [*map(_routed_pool, view.pools)],
    }


def member_addresses_document(member: MemberAddresses) -> responses.MemberAddresses:
    """Converts an entry of a routing view to JSON."""
    owned, lent = ([format_range(*part) for part in ranges] for ranges in (member.owned, member.lent))
    return {"name": member.name, "host": member.host, "owned": owned, "lent": lent}


def _range_fields(ring: RingId, addresses: Range) -> responses.Place:
    return {
        "network": ring.network,
        "family": int(ring.family),
        "range": format_range(ring.family, addresses),
        "size": addresses.size,
    }


def allocation_document(
    allocation: Allocation, left_s: float | None = None, at: datetime | None = None, node: Peer | None = None
) -> responses.Allocation:
    """
    Converts an allocation to JSON.

    Args:
        allocation: The allocation.
        left_s: Seconds until the allocation expires, or None if it has no expiry time.
        at: The time from which `left_s` is measured. If it is None, `expires_at` is null.
        node: The daemon that holds the allocation, or None to omit the `node` fields.
    """
    ends_at = None if left_s is None or at is None else at.astimezone(UTC) + timedelta(seconds=left_s)
    document: responses.Allocation = {
        "key": allocation.key,
        "network": allocation.network,
        "addresses": [_assigned(assigned) for assigned in allocation.client_addresses],
        "name": None if allocation.cluster_wide else allocation.name or None,
        "cluster_key": allocation.cluster_wide,
        "durable": allocation.durable,
        "labels": dict(allocation.labels),
        "ttl": allocation.ttl_s,
        "since": time_text(allocation.since) if allocation.since else None,
        "expires_in": None if left_s is None else round(left_s, 3),
        "expires_at": None if ends_at is None else f"{ends_at:%Y-%m-%dT%H:%M:%SZ}",
    }
    if node is not None:
        document["node"], document["node_incarnation"] = node.name, incarnation_of(node)
    return document


def time_text(seconds: int) -> str:
    """Formats a Unix time as an RFC 3339 timestamp in UTC."""
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%SZ}"


def _assigned(assigned: Assigned) -> responses.Address:
    document: responses.Address = {
        "address": format_address(assigned.family, assigned.range.start),
        "range": format_range(assigned.family, assigned.range),
        "family": int(assigned.family),
        "prefix_length": assigned.prefix_length,
        "gateway": _gateway(assigned),
        "pool": assigned.pool,
    }
    document.update(cast("responses.Address", attributes_table(assigned.attributes)))  # the pool's settings
    return document


def _gateway(assigned: Assigned | PoolRange) -> str | None:
    return None if assigned.gateway is None else format_address(assigned.family, assigned.gateway)


def _member(member: MemberView) -> responses.Member:
    return {
        **identity(member.peer),
        "endpoint": str(member.endpoint) if member.endpoint.host else "",
        "state": member.state.name.lower(),
        "seconds_in_state": round(member.seconds_in_state, 3),
        "owned": member.owned,
        "self": member.is_self,
        "removed": member.removed,
        "closed": member.closed,
        "interface_addresses": list(_interface_addresses(member.profile)),
    }


@lru_cache(maxsize=1 << 13)
def _interface_addresses(profile: bytes) -> tuple[str, ...]:
    """Returns the interface addresses in an encoded node profile, or none if it is empty or invalid."""
    links = (decode_profile(profile) or NodeProfile()).links
    return tuple(str(own.ip) for link in links for own in link.addresses)


def _run(ring: RingId, run: Run) -> responses.Run:
    """Converts a run of the ring to JSON: a range, its owner, and the daemon that assigned that owner."""
    return {
        **_range_fields(ring, Range(run.start, run.stop)),
        "owner": run.owner.name,
        "owner_incarnation": incarnation_of(run.owner),
        "generation": run.token.generation,
        "epoch": run.token.epoch,
        "author": run.author.name,
        "author_incarnation": incarnation_of(run.author),
    }


def pool_changed_document(changed: PoolChanged, warning: str = "") -> responses.PoolChanged:
    """Returns the result of a pool change, with the given warning and one about ignored settings, if any."""
    pool = None if changed.pool is None else _pool_settings(changed.pool)
    document = responses.PoolChanged(pool=pool)
    ignored = ignored_settings(pool["definition"]) if pool else ""
    if warnings := [text for text in (warning, ignored) if text]:
        document["warnings"] = warnings
    return document


def _pool_settings(pool: Pool) -> responses.ChangedPool:
    ranges = pool.ranges
    return {
        "name": pool.name,
        "network": pool.network,
        "ranges": [format_range(part.family, part.range) for part in ranges],
        "excluded": [format_range(part.family, hole) for part in ranges for hole in part.excluded],
        "gateways": list(dict.fromkeys(gateway for part in ranges if (gateway := _gateway(part)))),
        "reserved": [
            format_range(part.family, reserved_range) for part in ranges for reserved_range in part.reserved
        ],
        "disabled": pool.disabled,
        "kind": pool.kind or None,
        "definition": pool_table(pool),
        "hold": [format_range(*held) for held in hold_of(pool)],
    }


def pool_documents(uses: Iterable[PoolUse]) -> list[responses.Pool]:
    """Converts pools and their usage to JSON, omitting the internal pools for sticky names."""
    return [_pool(use) for use in uses if not is_automatic(use.pool)]


def _without_names(run: Run) -> list[Run]:
    """
    Returns the parts of a run that are real IP addresses.

    The ring also assigns owners to sticky names, by mapping each name to a pseudo-address in the range
    `NAMES`. Clients must not see that range.
    """
    return [run.clipped(part.start, part.stop) for part in subtract([Range(run.start, run.stop)], [NAMES])]


def _pool(use: PoolUse) -> responses.Pool:
    blocks: dict[str, list[str]] = {}
    for block in use.blocks:
        blocks.setdefault(block.peer.name, []).append(format_range(block.family, block.range))
    return {
        **_pool_settings(use.pool),
        "size": use.size,
        "owned": use.owned,
        "used": use.used,
        "cooling": use.cooling,
        "unreachable": use.unreachable,
        "withheld": use.withheld,
        "spare": use.spare,
        "set_apart": use.reserved,
        "free": use.free,
        "parent": use.parent or None,
        "blocks": blocks or None,
    }


def _routed_pool(pool: Pool) -> responses.RoutedPool:
    ranges: list[responses.RoutedRange] = [
        {
            "family": int(part.family),
            "range": format_range(part.family, part.range),
            "prefix_length": part.prefix_length,
            "gateway": _gateway(part),
        }
        for part in pool.ranges
    ]
    reserve = [
        format_range(part.family, reserved_range)
        for part in pool.ranges
        for reserved_range in written_of(part).reserve
    ]
    return {
        "name": pool.name,
        "network": pool.network,
        "ranges": ranges,
        "reserve": reserve,
        "masquerade": pool.masquerade,
        "manual": pool.manual,
        "services": pool.services or None,
    }


def _holder(holder: KeyHolder) -> responses.Holder:
    return {"key": holder.key, "holder": holder.peer.name, "holder_incarnation": incarnation_of(holder.peer)}
