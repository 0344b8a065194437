"""Summarizes the problems of `weaveipam netbox sync`, and sends them to the daemon for `weaveipam check`."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress

from weaveipam.client.errors import DaemonError
from weaveipam.client.internal_client import InternalClient
from weaveipam.core.protocol.findings import Problem
from weaveipam.integrations.netbox.entries import Discrepancy

FAILED = "failed"
"""The problem kind for an error. All other kinds are the same as in `weaveipam netbox diff`."""
SUMMARY_CHARACTERS_MAX = 900
"""The maximum length of a summary. Together with its steps, it fits the limit of the daemon's API."""
_STEPS = ("`weaveipam netbox diff` lists all differences.",)


def summarise_blocked(blocked: Iterable[Discrepancy]) -> Iterator[Problem]:
    """Yields one summary for each kind of discrepancy that stops the mirror from writing records."""
    by_kind: dict[str, list[Discrepancy]] = {}
    for difference in blocked:
        by_kind.setdefault(difference.kind, []).append(difference)
    for kind, differences in by_kind.items():
        first = f"{differences[0].address} is {kind}: {differences[0].detail}"
        summary = f"cannot write {len(differences)} of the records. {first}"
        yield Problem(kind, summary, addresses=addresses_of(differences))


def addresses_of(differences: Iterable[Discrepancy]) -> tuple[str, ...]:
    """Returns the single addresses that discrepancies are about, without the ranges and prefixes."""
    return tuple(it.address for it in differences if "-" not in it.address and "/" not in it.address)


async def publish(daemon: InternalClient, problems: Iterable[Problem], ttl_s: int) -> None:
    """Replaces the daemon's NetBox report with one that lasts `ttl_s` seconds. Ignores daemon errors."""
    by_kind: dict[str, list[Problem]] = {}
    for problem in problems:
        by_kind.setdefault(problem.kind, []).append(problem)
    # The sync rounds already report an unreachable daemon.
    with suppress(DaemonError):
        await daemon.report_netbox([_merge(kind, by_kind[kind]) for kind in sorted(by_kind)], ttl_s)


def _merge(kind: str, problems: Sequence[Problem]) -> Problem:
    """Joins problems into one printable line. They can quote arbitrary text that users entered in NetBox."""
    messages = "; ".join(dict.fromkeys(problem.summary for problem in problems))
    text = "".join(character if character.isprintable() else "?" for character in messages)
    return Problem(
        kind,
        text[:SUMMARY_CHARACTERS_MAX].rstrip(".") + ".",
        steps=() if kind == FAILED else _STEPS,
        pools=tuple(dict.fromkeys(pool for problem in problems for pool in problem.pools)),
        addresses=tuple(dict.fromkeys(address for problem in problems for address in problem.addresses)),
    )
