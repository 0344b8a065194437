"""
Finds the problems of a cluster by comparing its members.

A problem has `kind` and `detail`, like those that a daemon finds itself, and `nodes`, a list of names.
"""

from __future__ import annotations

import heapq
import json
import socket
import tempfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from itertools import islice
from typing import Any, NamedTuple, TypeAlias

from ring.address import parse_range
from weaveipam.cli.cluster_requests import short_names, state_of
from weaveipam.client.unanswered import advice_for, name_of

Problem: TypeAlias = dict[str, Any]

SORTED_AT_ONCE = 100_000
"""Addresses that are sorted in memory (about 50 MB). If there are more, each such part goes to a file."""


class RangeUse(NamedTuple):
    """Addresses that a key has on a node."""

    network: str
    family: int
    first: str
    """The first address in 32 hexadecimal digits, so that texts sort like numbers."""
    last: str
    range: str
    key: str
    node: str


def member_problems(checked: Mapping[str, Any]) -> Iterator[Problem]:
    """The problems that the members report, the silent members, and differences between the others."""
    reported: dict[tuple[str, str], list[str]] = {}
    for member in checked["members"]:
        for problem in member["problems"]:
            reported.setdefault((problem["kind"], problem["detail"]), []).append(member["name"])
    yield from (_problem(nodes, kind, detail) for (kind, detail), nodes in reported.items())
    yield from map(silent_problem, checked["unanswered"])
    members = checked["members"]
    yield from _differences(members, "version", lambda member: member["version"], "Upgrade the others.")
    for option in sorted({option for member in members for option in member["options"]}):
        advice = f"Start all daemons with the same --{option.replace('_', '-')}."
        yield from _differences(members, option, lambda member, o=option: member["options"].get(o), advice)
    advice = "Change the keys of the others as well: weaveipam keyring --help"
    yield from _differences(members, "keys", lambda member: ",".join(member["keys"]), advice)
    for key in sorted({key for member in members for key in member.get("routes", ())}):
        using = [member for member in members if key in member.get("routes", ())]
        advice = f"Set the same {key} in [routes] on all nodes."
        yield from _differences(using, f"routes.{key}", lambda member, k=key: member["routes"][k], advice)


def silent_problem(member: Mapping[str, Any]) -> Problem:
    """The problem of a member that has not answered."""
    name, detail = member["name"], f"no answer from {name_of(member)} ({state_of(member)})"
    if member["state"] == "alive":
        detail += ". Upgrade it if its release is older. If not, see its log."
    elif member["state"] == "suspect":
        detail += ". See its log."
    elif member["seconds_in_state"] is not None:
        detail += f"; {advice_for([member])}"
    return _problem([name], "no-answer", detail)


def _differences(
    members: Sequence[Mapping[str, Any]], what: str, value: Any, advice: str
) -> Iterator[Problem]:
    names: dict[str, list[str]] = {}
    for member in members:
        names.setdefault(str(value(member)), []).append(member["name"])
    if len(names) > 1:
        groups = sorted(names.items(), key=lambda group: -len(group[1]))
        listed = "; ".join(f"{found} on {short_names(nodes)}" for found, nodes in groups)
        detail = f"the members differ in {what}: {listed}. {advice}"
        nodes = [name for _, others in groups[1:] for name in others]
        yield _problem(nodes, f"different-{what.replace('_', '-').replace('.', '-')}", detail)


def _problem(nodes: Sequence[str], kind: str, detail: str) -> Problem:
    return {"nodes": list(nodes), "kind": kind, "detail": detail}


def full_pools(pools: Iterable[Mapping[str, Any]]) -> Iterator[Problem]:
    """The pools without a free address."""
    for pool in pools:
        # Pools for names, and for particular addresses only, are reserved as a whole.
        if pool["free"] or pool["cooling"] or pool["size"] <= pool["reserved"]:
            continue
        detail = f"pool {pool['name']} has no free IPv{pool['family']} address: {pool['used']} are in use"
        advice = f"Add a range: weaveipam pool change {pool['name']} --help"
        if pool["unreachable"]:
            detail += f", and {pool['unreachable']} belong to members that do not answer"
            advice = "To see which, and what helps: weaveipam check"
        nodes = [node["name"] for node in pool["nodes"]]
        yield _problem(nodes, "pool-full", f"{detail}. {advice}")


def used_twice(
    allocations: Iterable[Mapping[str, Any]], at_once: int = SORTED_AT_ONCE
) -> Iterator[tuple[RangeUse, RangeUse]]:
    """
    Pairs of allocations that share an address.

    Sorts all addresses, in temporary files if there are many. So the memory does not grow with the cluster.
    """
    uses = (json.dumps(use) + "\n" for allocation in allocations for use in _uses(allocation))
    with ExitStack() as stack:
        parts: list[Iterable[str]] = []
        while part := sorted(islice(uses, at_once)):
            if len(part) < at_once:
                parts.append(part)
                break
            file = stack.enter_context(tempfile.TemporaryFile("w+", encoding="ascii"))
            file.writelines(part)
            file.seek(0)
            parts.append(file)
        before: RangeUse | None = None
        for line in heapq.merge(*parts):
            use = RangeUse(*json.loads(line))
            if before is not None and before[:2] == use[:2] and use.first <= before.last:
                yield before, use
            if before is None or before[:2] != use[:2] or use.last > before.last:
                before = use


def twice_problem(uses: Sequence[RangeUse]) -> Problem:
    """The problem of a pair that `used_twice` has found."""
    users = " and ".join(f"{use.key} on {use.node}" for use in uses)
    detail = f"{uses[-1].range} is in use twice: by {users}. Release one of them: weaveipam release --help"
    return _problem([use.node for use in uses], "in-use-twice", detail)


def _uses(allocation: Mapping[str, Any]) -> Iterator[RangeUse]:
    for address in allocation["addresses"]:
        text = address["range"]
        place = allocation["network"], *_bounds(text), text
        yield RangeUse(*place, allocation["key"], allocation["node"])


def _bounds(text: str) -> tuple[int, str, str]:
    """The family, first and last address of a range."""
    if "/" in text or "-" in text:
        family, addresses = parse_range(text)
        return int(family), f"{addresses.start:032x}", f"{addresses.stop - 1:032x}"
    # Most ranges are single addresses, for which this takes a seventh of the time.
    is_v6 = ":" in text
    address = socket.inet_pton(socket.AF_INET6 if is_v6 else socket.AF_INET, text).hex().zfill(32)
    return 6 if is_v6 else 4, address, address
