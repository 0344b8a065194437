"""
Converts answers to JSON documents. `tools/openapi/answers.py` describes them for users.

Addresses, ranges and endpoints are strings. Incarnations and cluster ids have 16 hexadecimal digits. Families
are the numbers 4 and 6.  Counts of addresses are plain JSON numbers, which can exceed 2^53 for IPv6.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import fields, replace
from datetime import UTC, datetime, timedelta
from functools import lru_cache
from types import MappingProxyType
from typing import Any, Final, TypeAlias, assert_never

from ring.address import Range, format_address, format_range, subtract
from ring.ring import Peer, Run
from weaveipam.config.pool_printer import attributes_table, pool_table
from weaveipam.config.range_drafts import written_of
from weaveipam.core.protocol.abilities import Abilities, abilities_in
from weaveipam.core.protocol.name_pools import is_automatic
from weaveipam.core.protocol.requests import Answer, Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocated, Allocations, LookupResult, Released
from weaveipam.core.protocol.requests.conflicts import (
    Check,
    Conflicts,
    Foreign,
    KeyHolder,
    LentOut,
    Problem,
    Resolution,
    UsedTwice,
)
from weaveipam.core.protocol.requests.history import History
from weaveipam.core.protocol.requests.membership import DecisionProgress, LeaveProgress, PlannedTransfer
from weaveipam.core.protocol.requests.pools import (
    NetworkChanged,
    Networks,
    NetworkView,
    PoolChanged,
    PoolList,
    PoolUse,
)
from weaveipam.core.protocol.requests.remote import MemberAnswers, MemberReport
from weaveipam.core.protocol.requests.routing import MemberAddresses, RoutingView
from weaveipam.core.protocol.requests.settings import Keyring, KeyView
from weaveipam.core.protocol.requests.status import (
    Forming,
    MemberList,
    MemberView,
    RingView,
    ServicePools,
    Status,
)
from weaveipam.core.protocol.values import NAMES, Allocation, Assigned, Pool, PoolRange, RingId

Document: TypeAlias = dict[str, Any] | list[Any]
"""A value for `json.dumps`."""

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
"""HTTP status and title for every reason."""


def answer_document(answer: Answer, at: datetime | None = None) -> Document:  # noqa: C901, PLR0912 - one case for each answer
    """
    Converts any answer. For a refusal, this is its problem document.

    Args:
        answer: The node's answer.
        at: When the node answered, from which times of day in the document are calculated. None: now.
    """
    at = at or datetime.now(UTC)
    match answer:
        case Refusal():
            return problem(answer)
        case Allocated(allocation, left_s, node):
            elsewhere = {} if node is None else peer_document(node, "node")
            return {**allocation_document(allocation, left_s, at), **elsewhere}
        case Allocations(allocations, left_s):
            pairs = zip(allocations, left_s or (None,) * len(allocations), strict=True)
            return [allocation_document(allocation, each_s, at) for allocation, each_s in pairs]
        case Released(allocations):
            return {"released": _plain(allocations)}
        case LookupResult(allocation, owner, pool, left_s):
            document = None if allocation is None else allocation_document(allocation, left_s, at)
            return {"allocation": document, **peer_document(owner, "owner"), "pool": pool}
        case Status():
            pools = _listed(answer.pools)
            return {**peer_document(answer.peer), **_fields(answer, "peer", "pools"), "pools": pools}
        case PoolList(uses):
            return _listed(uses)
        case MemberList(views) | Networks(views) | Keyring(views) | Check(views):
            return [_plain(view) for view in views]
        case RingView():
            return [_run(answer.ring, run) for whole in answer.runs for run in _without_names(whole)]
        case PoolChanged(pool):
            return {"pool": None if pool is None else _pool_of(pool)}
        case DecisionProgress():
            return {"decisions": answer.number, **_fields(answer, "number")}
        case Conflicts():
            return {"contested": [], **_fields(answer)}
        case NetworkChanged() | Resolution():
            return _fields(answer)
        case LeaveProgress():
            waits = dict(answer.unacknowledged)
            shown = replace(
                answer, gifts=tuple(gift for gift in answer.gifts if not NAMES.covers(gift.range))
            )
            return {**peer_document(answer.peer), **_fields(shown, "peer"), "unacknowledged": waits}
        case RoutingView():
            unrouted = dict(answer.unrouted)
            pools = [_routed_pool(pool) for pool in answer.pools]
            ready = answer.state == "ready"
            return {**_fields(answer, "pools"), "ready": ready, "pools": pools, "unrouted": unrouted}
        case MemberAnswers() | MemberReport() | History() | ServicePools():
            raise AssertionError("no route returns it as it is: `api.cluster` writes the answers of members")
        case Forming():
            names = [other.peer.name for other in answer.answered]
            return {"cluster_id": answer.cluster_id, "answered": names}
        case _:
            assert_never(answer)


def _plain(value: Any) -> Any:  # noqa: C901 - one case for each kind of value
    """Converts a part of an answer."""
    match value:
        case Peer():
            return peer_document(value)
        case Allocation():
            return allocation_document(value)
        case MemberView():
            return _member(value)
        case NetworkView():
            return {**_fields(value, "rings"), "families": [int(ring.family) for ring in value.rings]}
        case PlannedTransfer():
            return {"heir": value.heir.name, **_place(value.ring, value.range), "leases": value.leases}
        case Foreign():
            more = {"key": value.key, "adopted": value.adopted}
            return {**_place(value.ring, value.range), **peer_document(value.owner, "owner"), **more}
        case LentOut():
            return {**_place(value.ring, value.range), **_holder(value.holder)}
        case UsedTwice():
            holders = [_holder(value.one), _holder(value.other)]
            return {**_place(value.ring, value.range), "holders": holders}
        case MemberAddresses():
            owned, lent = (
                [format_range(family, addresses) for family, addresses in ranges]
                for ranges in (value.owned, value.lent)
            )
            return {"name": value.name, "host": value.host, "owned": owned, "lent": lent}
        case Problem() | KeyView():
            return _fields(value)
        case tuple():
            return [_plain(item) for item in value]
    return value


def problem(refusal: Refusal) -> dict[str, Any]:
    """The problem document (RFC 9457) of a refusal."""
    status, title = PROBLEMS[refusal.reason]
    document = {"type": refusal.reason.value, "title": title, "status": status, "detail": refusal.detail}
    optional = {"cause": refusal.cause, "subject": refusal.subject}
    return document | {name: str(value) for name, value in optional.items() if value}


def _fields(view: Any, *others: str) -> dict[str, Any]:
    """The fields of a dataclass, whose names are therefore part of the API. `others` are left out."""
    return {
        field.name: _plain(getattr(view, field.name)) for field in fields(view) if field.name not in others
    }


def peer_document(peer: Peer | None, role: str = "") -> dict[str, str | None]:
    """
    Name and incarnation of a daemon.

    With a role they are called, for example, `owner` and `owner_incarnation`.
    """
    names = (role, f"{role}_incarnation") if role else ("name", "incarnation")
    return dict(
        zip(names, (None, None) if peer is None else (peer.name, f"{peer.incarnation:016x}"), strict=True)
    )


def _place(ring: RingId, addresses: Range) -> dict[str, Any]:
    return {
        "network": ring.network,
        "family": int(ring.family),
        "range": format_range(ring.family, addresses),
        "size": addresses.size,
    }


def allocation_document(
    allocation: Allocation, left_s: float | None = None, at: datetime | None = None
) -> dict[str, Any]:
    """An allocation. `left_s` are the seconds until it expires, if it has a time limit."""
    ends_at = None if left_s is None or at is None else at.astimezone(UTC) + timedelta(seconds=left_s)
    return {
        "key": allocation.key,
        "network": allocation.network,
        "addresses": [_assigned(assigned) for assigned in allocation.given],
        "name": None if allocation.cluster_wide else allocation.name or None,
        "cluster_key": allocation.cluster_wide,
        "durable": allocation.durable,
        "labels": dict(allocation.labels),
        "ttl": allocation.ttl_s,
        "since": time_text(allocation.since),
        "expires_in": None if left_s is None else round(left_s, 3),
        "expires_at": None if ends_at is None else f"{ends_at:%Y-%m-%dT%H:%M:%SZ}",
    }


def time_text(seconds: int | None) -> str | None:
    """Seconds since 1970 as in RFC 3339. None for no time, which can be zero."""
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%dT%H:%M:%SZ}" if seconds else None


def _assigned(given: Assigned) -> dict[str, Any]:
    return {
        "address": format_address(given.family, given.range.start),
        "range": format_range(given.family, given.range),
        "family": int(given.family),
        "prefix_length": given.prefix_length,
        "gateway": _gateway(given),
        "pool": given.pool,
        **attributes_table(given.attributes),
    }


def _gateway(given: Assigned | PoolRange) -> str | None:
    return None if given.gateway is None else format_address(given.family, given.gateway)


def _member(member: MemberView) -> dict[str, Any]:
    return {
        **peer_document(member.peer),
        "endpoint": str(member.endpoint),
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
    """The node's own addresses in a profile. An empty or damaged profile has none."""
    links = (abilities_in(profile) or Abilities()).links
    return tuple(str(own.ip) for link in links for own in link.addresses)


def _run(ring: RingId, run: Run) -> dict[str, Any]:
    """The owner of a range, and the daemon that has set it."""
    token = {"generation": run.token.generation, "epoch": run.token.epoch}
    place = _place(ring, Range(run.start, run.stop))
    return {**place, **peer_document(run.owner, "owner"), **token, **peer_document(run.author, "author")}


def _pool_of(pool: Pool) -> dict[str, Any]:
    ranges = pool.ranges
    return {
        "name": pool.name,
        "network": pool.network,
        "ranges": [format_range(part.family, part.range) for part in ranges],
        "excluded": [format_range(part.family, hole) for part in ranges for hole in part.excluded],
        "gateways": list(dict.fromkeys(gateway for part in ranges if (gateway := _gateway(part)))),
        "reserved": [format_range(part.family, kept) for part in ranges for kept in part.reserved],
        "disabled": pool.disabled,
        "kind": pool.kind or None,
        "definition": pool_table(pool),
    }


def _listed(uses: Iterable[PoolUse]) -> list[dict[str, Any]]:
    """All pools except the automatic ones for names."""
    return [_pool(use) for use in uses if not is_automatic(use.pool)]


def _without_names(run: Run) -> list[Run]:
    """The parts of a run whose addresses do not stand for names."""
    return [run.clipped(part.start, part.stop) for part in subtract([Range(run.start, run.stop)], [NAMES])]


def _pool(use: PoolUse) -> dict[str, Any]:
    blocks: dict[str, list[str]] = {}
    for block in use.blocks:
        blocks.setdefault(block.peer.name, []).append(format_range(block.family, block.range))
    return {
        **_pool_of(use.pool),
        **_fields(use, "pool", "reserved", "parent", "blocks"),
        "set_apart": use.reserved,
        "free": use.free,
        "parent": use.parent or None,
        "blocks": blocks or None,
    }


def _routed_pool(pool: Pool) -> dict[str, Any]:
    ranges = [
        {
            "family": int(part.family),
            "range": format_range(part.family, part.range),
            "prefix_length": part.prefix_length,
            "gateway": _gateway(part),
        }
        for part in pool.ranges
    ]
    settings = {"masquerade": pool.masquerade, "manual": pool.manual}
    reserve = [format_range(part.family, kept) for part in pool.ranges for kept in written_of(part).reserve]
    return {"name": pool.name, "network": pool.network, "ranges": ranges, "reserve": reserve, **settings}


def _holder(holder: KeyHolder) -> dict[str, Any]:
    return {"key": holder.key, **peer_document(holder.peer, "holder")}
