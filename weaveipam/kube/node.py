"""What a daemon learns from its Node: whether it was created again or is cordoned, and its `podCIDRs`."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Iterable
from dataclasses import replace
from pathlib import Path

from ring.address import Family, Range, format_range, parse_cidr
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.requests import Ask, Refusal
from weaveipam.core.protocol.requests.settings import Join, SetNodeLabels, SetPodCidrs, Setting
from weaveipam.core.settings import NodeSettings
from weaveipam.errors import ConfigError
from weaveipam.kube.access import Access
from weaveipam.kube.client import NODES, ApiError, Client, Object, UnreachableError
from weaveipam.system import files
from weaveipam.system.clock import Backoff

FILE_NAME = "node-uid"
"""Name of the file in the data directory with the UID of the Node."""
POD_CIDRS_NAME = "pod-cidrs"
"""Name of the file in the data directory with the `podCIDRs`, one a line."""
FIRST_S, LONGEST_S = 5.0, 300.0
"""Seconds between attempts to read the Node, at first and later."""
DELETION_TAINTS = frozenset(("ToBeDeletedByClusterAutoscaler", "karpenter.sh/disrupted"))
"""Taints with which autoscalers announce that they will drain and delete a node."""


def taints_of(node: Object) -> set[str]:
    """The keys of the taints of a Node."""
    return {taint["key"] for taint in (node.get("spec") or {}).get("taints") or ()}


def is_cordoned(node: Object) -> bool:
    """Whether a Node may go soon: it is unschedulable, chosen by an autoscaler, or being deleted."""
    is_closed = (node.get("spec") or {}).get("unschedulable") or node["metadata"].get("deletionTimestamp")
    return bool(is_closed or taints_of(node) & DELETION_TAINTS)


async def notice_new_node(
    name: str,
    file: Path,
    access: Access,
    ask: Ask,
    report: Callable[[Report], None],
) -> None:
    """
    Makes a daemon that has left its cluster join again if its Node is a new one since the last start.

    Returns when the Node's UID is stored: a new Node gets new pods, and so another process.

    Args:
        name: Of the Node.
        file: Has the UID from the last start.
        access: To the API server.
        ask: Sends requests to the node.
        report: Gets a warning if the API server refuses to show the Node.
    """
    before = await asyncio.to_thread(_read, file)
    uid = str((await _node(name, access, report))["metadata"]["uid"])
    if uid == before:
        return
    # Stored only now: if the daemon is killed before, the next process joins.
    if before and isinstance(await ask(Join()), Refusal):
        return
    await _store(file, uid)


async def learn_pod_cidrs(
    name: str, data_dir: Path, access: Access, ask: Ask, report: Callable[[Report], None]
) -> None:
    """
    Tells a daemon the `podCIDRs` of its Node, and stores them for `with_pod_cidrs`.

    Returns when Kubernetes has assigned them: they never change for one Node. Arguments as for
    `notice_new_node`.
    """
    backoff = Backoff(FIRST_S, LONGEST_S)
    while True:
        cidrs = (await _node(name, access, report)).get("spec", {}).get("podCIDRs")
        if cidrs:
            break
        await asyncio.sleep(backoff.next_s())
    ranges = _parsed(cidrs)
    text = "".join(f"{format_range(*part)}\n" for part in ranges)
    await tell(SetPodCidrs(ranges), ask, data_dir / POD_CIDRS_NAME, text)


async def tell(
    request: SetNodeLabels | SetPodCidrs, ask: Ask, file: Path, text: str, pause_s: float = FIRST_S
) -> None:
    """
    Stores a setting as text for the next start, and repeats the request until the daemon accepts it.

    It refuses all requests while its disk is full. `pause_s` is the time between two requests.
    """
    await _store(file, text)
    await tell_until_accepted(request, ask, pause_s)


async def tell_until_accepted(request: Setting, ask: Ask, pause_s: float = FIRST_S) -> None:
    """As `tell`, for a setting that is not stored."""
    while True:
        if not isinstance(await ask(request), Refusal):
            return
        await asyncio.sleep(pause_s)


def with_pod_cidrs(settings: NodeSettings, data_dir: Path) -> NodeSettings:
    """The settings of a node, with the `podCIDRs` that were stored last."""
    try:
        ranges = _parsed(_read(data_dir / POD_CIDRS_NAME).split())
    except (OSError, ValueError):  # it is read from the API server again
        return settings
    return replace(settings, allocation=replace(settings.allocation, pod_cidrs=ranges))


def _parsed(cidrs: Iterable[str]) -> tuple[tuple[Family, Range], ...]:
    return tuple(parse_cidr(cidr)[:2] for cidr in cidrs)


def _read(file: Path) -> str:
    return file.read_text().strip() if file.exists() else ""


async def _store(file: Path, text: str) -> None:
    with contextlib.suppress(OSError):  # of a full disk: the next start asks the API server
        await asyncio.to_thread(files.replace, file, text.encode(), 0o600)


async def _node(name: str, access: Access, report: Callable[[Report], None]) -> Object:
    """Waits until the API server returns the Node."""
    backoff, is_reported = Backoff(FIRST_S, LONGEST_S), False
    async with Client(access) as client:
        while True:
            try:
                return await client.get(NODES, name)
            except (ApiError, ConfigError) as error:
                if not isinstance(error, UnreachableError) and not is_reported:
                    is_reported = True
                    report(Report.warning("node-unread", node=name, detail=str(error)))
            await asyncio.sleep(backoff.next_s())
