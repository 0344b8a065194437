"""Summarizes the problems of `weaveipam netbox sync`, and sends them to the daemon for `weaveipam check`."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from contextlib import suppress

from weaveipam.client.errors import DaemonError
from weaveipam.client.internal_client import InternalClient
from weaveipam.core.protocol.findings import NETBOX_STEPS, Problem
from weaveipam.integrations.netbox.entries import Discrepancy

FAILED = "failed"
"""The problem kind for an error. All other kinds are the same as in `weaveipam netbox diff`."""
SUMMARY_CHARACTERS_MAX = 900
"""The maximum length of a summary. Together with its steps, it fits the limit of the daemon's API."""


def summarise_blocked(blocked: Iterable[Discrepancy]) -> Iterator[Problem]:
    """Yields one summary for each kind of discrepancy that stops the mirror from writing records."""
    by_kind: dict[str, list[Discrepancy]] = {}
    for difference in blocked:
        by_kind.setdefault(difference.kind, []).append(difference)
    for kind, differences in by_kind.items():
        first = f"{differences[0].address} is {kind}: {differences[0].detail}"
        yield Problem(kind, f"cannot write {len(differences)} of the records. {first}")


async def publish(daemon: InternalClient, problems: Iterable[Problem], ttl_s: int) -> None:
    """Replaces the daemon's NetBox report with one that lasts `ttl_s` seconds. Ignores daemon errors."""
    by_kind: dict[str, list[str]] = {}
    for problem in dict.fromkeys(problems):
        by_kind.setdefault(problem.kind, []).append(problem.detail)
    details = {kind: _detail(kind, messages) for kind, messages in by_kind.items()}
    # The sync rounds already report an unreachable daemon.
    with suppress(DaemonError):
        await daemon.report_netbox(details, ttl_s)


def _detail(kind: str, messages: Iterable[str]) -> str:
    """Joins messages into one printable line. They can quote arbitrary text that users entered in NetBox."""
    text = "".join(character if character.isprintable() else "?" for character in "; ".join(messages))
    text = text[:SUMMARY_CHARACTERS_MAX].rstrip(".") + "."
    return text if kind == FAILED else " ".join((text, *NETBOX_STEPS))
