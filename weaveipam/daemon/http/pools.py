"""
The routes that create, change and delete pools.

Each change is proposed to the cluster together with the version of the pool that it is based on, so that
concurrent changes are detected.

Besides its settings, a pool can have a *hold*. This is a set of addresses that `weaveipam backup restore` is
about to restore, and that must not be allocated to anyone else in the meantime.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
from collections.abc import Awaitable, Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any

from aiohttp import web

from ring.address import Family, Range, format_range, parse_range
from ring.limits import NAME_BYTES_MAX
from weaveipam.config.file_formats import parse_body
from weaveipam.config.freed_addresses import freed_addresses, freed_as_side_effect
from weaveipam.config.pool_holds import why_hold_is_lost, with_held_blocks, with_hold
from weaveipam.config.pool_patch import apply_patch, apply_replacement, without_unset
from weaveipam.config.pool_settings import name_problem
from weaveipam.config.pools import parse_pool
from weaveipam.config.tables import Table
from weaveipam.core.protocol.nesting import PrefixKind
from weaveipam.core.protocol.refusals import Cause
from weaveipam.core.protocol.requests import Ask, Reason, Refusal, Response
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated
from weaveipam.core.protocol.requests.pools import ChangePool, GetPools, PoolChanged, PoolList
from weaveipam.core.protocol.requests.status import GetStatus, Status
from weaveipam.core.protocol.values import HeldBlock, Pool
from weaveipam.core.protocol.wording import listed
from weaveipam.daemon.documents import pool_changed_document
from weaveipam.daemon.http.fields import Fields
from weaveipam.daemon.http.kubernetes_pools import reject_service_cidrs, with_purpose
from weaveipam.daemon.http.operations import routes_of
from weaveipam.daemon.http.replies import as_json, reply
from weaveipam.daemon.http.schema import allocate_request
from weaveipam.daemon.queries.refusals import NodeRefusalError
from weaveipam.errors import RequestError

HOLD = "hold"
"""The body field that replaces the pool's hold. It is not a setting, so other changes preserve the hold."""
HELD_BLOCKS = "held_blocks"
"""
The body field that replaces `Pool.held_blocks`, the blocks that a restore is keeping for specific nodes.

An entry looks like `node-1=10.42.0.0/27`.
"""
BLOCK_ATTEMPTS_MAX = 3
"""
The most attempts to create a pool from a free block of its parent pool.

Finding a free block does not reserve it, so another client can allocate from it before the new pool exists.
"""

_Check = Callable[[Pool], Awaitable[None]]
"""Raises RequestError if a pool must not be created."""


def routes(ask: Ask) -> list[web.RouteDef]:
    """Returns the routes under `/v1/pools` that modify pools."""
    handlers = _Handlers(ask)
    return routes_of(
        create_pool=handlers.create,
        replace_pool=handlers.replace,
        change_pool=handlers.patch,
        delete_pool=handlers.delete,
        disable_pool=handlers.disable,
        enable_pool=handlers.enable,
    )


@dataclass(frozen=True, slots=True)
class _Handlers:
    ask: Ask

    async def create(self, request: web.Request, query: Fields) -> web.Response:
        """Creates a pool. The request is idempotent."""
        wait_s, _ = query["wait"], query["drain"]  # `drain` is only read to validate it
        body = parse_body(await request.read())
        listing = await self.ask(GetPools((str(body.get("name")),)))
        current = next((use.pool for use in listing.pools), None) if isinstance(listing, PoolList) else None
        settings = without_unset(with_purpose(request, body, current))
        length = bare_prefix_length(settings)
        create = self._create if length is None else functools.partial(self._create_from_parent, length)
        # A restore brings back pools that were serving, and a repeated request adds no range.
        check = (
            None if HOLD in settings or current else functools.partial(reject_service_cidrs, request, None)
        )
        return await reply(await create(settings, wait_s, check))

    async def _create(
        self, settings: Mapping[str, Any], wait_s: float, check: _Check | None = None
    ) -> Response:
        with _as_request_error():
            # Parse in a thread, so that other clients are served in the meantime.
            pool = await asyncio.to_thread(_parse_with_hold, parse_pool, settings)
        if check is not None:
            await check(pool)
        response = await self.ask(ChangePool(pool.name, None, pool, wait_s=wait_s))
        if isinstance(response, Refusal) and response.reason is Reason.CONFLICT:
            current = await self._get_pool(pool.name)
            if current is not None and await asyncio.to_thread(_has_settings, current, settings):
                return await self.ask(ChangePool(pool.name, None, current, wait_s=wait_s))
        return response

    async def _create_from_parent(
        self, length: int, settings: Mapping[str, Any], wait_s: float, check: _Check | None
    ) -> Response:
        """Creates a pool from a free block of a parent pool, with the prefix length `length`."""
        dry_run = block_request(settings, length, wait_s)
        response: Response = Refusal(Reason.IN_USE, "")
        for _ in range(BLOCK_ATTEMPTS_MAX):
            current = await self._get_pool(dry_run.key)
            if current is not None:
                return await self._create(settings_with_block(settings, *block_of(current, length)), wait_s)
            proposal = await self.ask(dry_run)
            if not isinstance(proposal, Allocated):
                return proposal
            (block,) = proposal.allocation.addresses
            response = await self._create(
                settings_with_block(settings, block.family, block.range), wait_s, check
            )
            if not isinstance(response, Refusal) or response.reason not in {Reason.IN_USE, Reason.CONFLICT}:
                break  # otherwise part of the block was taken in the meantime, so try again
        return response

    async def replace(self, request: web.Request, query: Fields) -> web.Response:
        """Replaces all settings of a pool."""
        return await self._edit(request, query, apply_replacement)

    async def patch(self, request: web.Request, query: Fields) -> web.Response:
        """Changes some settings of a pool."""
        return await self._edit(request, query, apply_patch)

    async def _edit(
        self, request: web.Request, query: Fields, edit: Callable[[Pool, Mapping[str, Any]], Pool]
    ) -> web.Response:
        settings, may_free = await _read_settings(request), query["free_addresses"]

        def change(current: Pool) -> Pool:
            stated = settings if edit is apply_patch else with_purpose(request, settings, current)
            updated = _parse_with_hold(functools.partial(edit, current), stated)
            if HOLD not in settings:
                _protect_hold(current, updated)
            if not may_free:
                _protect_kept_out(current, updated, settings if edit is apply_patch else {})
            return updated

        return await self._change(request, query, change, is_restore=HOLD in settings)

    async def disable(self, request: web.Request, query: Fields) -> web.Response:
        """Stops allocating addresses from a pool."""
        return await self._change(request, query, functools.partial(replace, disabled=True))

    async def enable(self, request: web.Request, query: Fields) -> web.Response:
        """Resumes allocating addresses from a pool."""
        return await self._change(request, query, functools.partial(replace, disabled=False))

    async def _change(
        self, request: web.Request, query: Fields, change: Callable[[Pool], Pool], *, is_restore: bool = False
    ) -> web.Response:
        wait_s, drain = query["wait"], query["drain"]
        name = request.match_info["name"]
        current, wait_s = await self._latest_pool(name, wait_s)
        if current is None:
            return await self._unknown_pool_reply(name)
        with _as_request_error():
            updated = await asyncio.to_thread(change, current)
        if not is_restore:
            await reject_service_cidrs(request, current, updated)
        response = await self.ask(ChangePool(name, current, updated, drain, wait_s))
        if isinstance(response, PoolChanged):
            freed = await asyncio.to_thread(freed_addresses, current, updated)
            return as_json(pool_changed_document(response, freed))
        return await reply(response)

    async def delete(self, request: web.Request, query: Fields) -> web.Response:
        """Deletes a pool. It also succeeds if the pool does not exist."""
        wait_s, drain = query["wait"], query["drain"]
        name = request.match_info["name"]
        current, wait_s = await self._latest_pool(name, wait_s)
        if current is not None:
            _protect_hold(current, None)
        return await reply(await self.ask(ChangePool(name, current, None, drain, wait_s)))

    async def _latest_pool(self, name: str, wait_s: float) -> tuple[Pool | None, float]:
        """Catches up with missed decisions, and returns the pool (or None) and the remainder of `wait_s`."""
        clock = asyncio.get_running_loop().time
        deadline = clock() + wait_s
        return await self._get_pool(name, wait_s), max(0.0, deadline - clock())

    async def _get_pool(self, name: str, wait_s: float = 0.0) -> Pool | None:
        response = await self.ask(GetPools((name,), wait_s))
        if isinstance(response, Refusal):
            raise NodeRefusalError(response)
        assert isinstance(response, PoolList)
        return next((use.pool for use in response.pools if use.pool.name == name), None)

    async def _unknown_pool_reply(self, name: str) -> web.Response:
        """Returns the error response for an unknown pool, or `not-ready` if there is no cluster yet."""
        status = await self.ask(GetStatus(only_pools=()))
        if isinstance(status, Status) and not status.cluster_id:
            return await reply(Refusal(Reason.NOT_READY, status.why_not_ready))
        detail = f"there is no pool {name}. To list the pools: weaveipam pools"
        return await reply(Refusal(Reason.NO_SUCH_POOL, detail))


def _parse_with_hold(read: Callable[[Mapping[str, Any]], Pool], body: Mapping[str, Any]) -> Pool:
    """Parses a body's settings with `read`, and applies its hold fields to the pool. Raises ValueError."""
    fields = (HOLD, HELD_BLOCKS)
    pool = read({key: value for key, value in body.items() if key not in fields})
    problems: list[str] = []
    table = Table(without_unset({key: body.get(key) for key in fields}), fields, problems)
    hold, blocks = table.parsed(HOLD, parse_range), table.parsed(HELD_BLOCKS, _parse_held_block)
    if problems:
        raise ValueError("\n".join(problems))
    if HOLD in body:
        pool = with_hold(pool, hold)
    return with_held_blocks(pool, blocks) if HELD_BLOCKS in body else pool


def _parse_held_block(text: str) -> HeldBlock:
    node, _, block = text.rpartition("=")
    if not node or len(node.encode()) > NAME_BYTES_MAX:
        raise ValueError(f"{text!r} is not a node name with its block, such as node-1=10.42.0.0/27")
    return HeldBlock(node, *parse_range(block))


def _protect_hold(current: Pool, updated: Pool | None) -> None:
    """
    Rejects a change that would accidentally remove addresses from the pool's hold.

    A controller can request such a change if the Kubernetes objects that define the pool have not been
    restored yet.
    """
    if detail := why_hold_is_lost(current, updated):
        raise NodeRefusalError(Refusal(Reason.IN_USE, detail))


def _protect_kept_out(current: Pool, updated: Pool, patch: Mapping[str, Any]) -> None:
    """Rejects a change that would free an excluded or reserved address, or a gateway, as a side effect."""
    if freed := freed_as_side_effect(current, updated, patch):
        detail = (
            f"this change would let any client get {listed(freed)}, which pool {current.name} excludes, "
            "reserves or uses as a gateway. To keep these addresses out of use, list them too, or append "
            "with --add-exclude and --add-reserve. If nothing uses them any more, add --free-addresses, or "
            "free_addresses=true in the HTTP API."
        )
        raise NodeRefusalError(Refusal(Reason.CONFLICT, detail, Cause.FREES_ADDRESSES, current.name))


def _has_settings(current: Pool, settings: Mapping[str, Any]) -> bool:
    """
    Returns whether an existing pool already has the given settings.

    Default gateways, which only new pools get, are ignored in the comparison.
    """
    try:
        return _parse_with_hold(functools.partial(parse_pool, current=current), settings) == current
    except ValueError:
        return False


async def _read_settings(request: web.Request) -> dict[str, Any]:
    """Returns the pool settings in a request's body, and rejects an attempt to rename the pool."""
    settings = parse_body(await request.read())
    name = request.match_info["name"]
    if settings.get("name", name) != name:
        raise RequestError(f"name: you cannot rename pool {name}")
    return settings


@contextlib.contextmanager
def _as_request_error() -> Iterator[None]:
    """Converts a ValueError from invalid settings to a RequestError, which is reported to the client."""
    try:
        yield
    except ValueError as error:
        raise RequestError("; ".join(str(error).splitlines())) from None


SOURCE_KEYS = ("parent", "selector")
"""The settings that select the parent pool from which a new pool gets its block, by name or by labels."""


def bare_prefix_length(settings: Mapping[str, Any]) -> int | None:
    """
    Returns the prefix length if `ranges` is only a length such as `/26`, and otherwise None.

    Raises:
        RequestError: the length is invalid, or the settings have both explicit addresses and a parent pool.
    """
    ranges = settings.get("ranges")
    text = ranges[0] if isinstance(ranges, list) and len(ranges) == 1 else ranges
    if not isinstance(text, str) or not text.startswith("/") or not text[1:].isdecimal():
        for key in SOURCE_KEYS:
            if key in settings:
                raise RequestError(f"{key}: needs a range that is only a prefix length, such as /26")
        return None
    if int(text[1:]) > Family.V6.bits:
        raise RequestError(
            f"ranges: {text} is longer than any address. Use a length up to /{Family.V6.bits}."
        )
    return int(text[1:])


def block_request(settings: Mapping[str, Any], length: int, wait_s: float) -> Allocate:
    """
    Returns a dry-run request that finds a free block of the given prefix length in the parent pool.

    Raises:
        RequestError: a field is missing or invalid.
    """
    problem = name_problem(settings.get("name"))
    if problem:
        raise RequestError(f"name: {problem}")
    if ("parent" in settings) == ("selector" in settings):
        raise RequestError(f"parent: specify the pool that provides a free /{length}, or set selector")
    body = {
        "key": settings["name"],
        "network": settings.get("network"),
        "pool": settings.get("parent"),
        "selector": settings.get("selector"),
        "kind": settings.get("kind", PrefixKind.POOL.value),
        "prefix_length": length,
        "family": int(Family.V6) if length > Family.V4.bits else None,
    }
    return replace(allocate_request(body), dry_run=True, wait_s=wait_s)


def settings_with_block(settings: Mapping[str, Any], family: Family, block: Range) -> dict[str, Any]:
    """Returns the settings with `block` as the pool's range, and without `parent` and `selector`."""
    other_settings = {key: value for key, value in settings.items() if key not in SOURCE_KEYS}
    return {"kind": PrefixKind.POOL.value, **other_settings, "ranges": format_range(family, block)}


def block_of(pool: Pool, length: int) -> tuple[Family, Range]:
    """
    Returns the first block with this prefix length in a pool.

    If the pool was created with this prefix length, the block is the whole pool.
    """
    first = pool.ranges[0]
    size = 1 << max(0, first.family.bits - length)
    start = first.range.start // size * size
    return first.family, Range(start, start + size)
