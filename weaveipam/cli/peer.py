"""
The `weaveipam peer remove` command, which removes daemons that are permanently gone.

A removal applies to an *identity*, which is written `NAME#INCARNATION`. One name can have several identities,
because a daemon takes a new incarnation number when it loses its disk.

The command repeats its request until the removal is complete. Each response reports the progress in these
lists:

- `fenced`: the identities whose removal is in progress.
- `closed`: the fenced identities whose removal has been decided, but whose addresses are not yet freed.
- `removed`: the identities whose removal is complete.
- `awaited`: the members from which the removal still needs a response.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Sequence
from typing import TYPE_CHECKING

import click

from weaveipam.cli.common import Failure, ask, common, note
from weaveipam.cli.completion import complete_member
from weaveipam.cli.flags import timeout_option
from weaveipam.cli.kept_allocations import release_kept, report_kept
from weaveipam.cli.output import Table, emit, print_progress
from weaveipam.client import api

if TYPE_CHECKING:
    from weaveipam.client import responses

POLL_S = 0.5
"""Seconds between progress polls."""

REMOVED_COLUMNS = "name incarnation"

CONTINUES_MESSAGE = "the removal continues in the background. Repeat the command to see its progress"

CLOSED_MESSAGE = (
    "nothing else is blocked. This continues in the background, so you need not repeat the command"
)

DATA_LOSS_WARNING = (
    "durable allocations and sticky names may be lost if only the removed daemons had replicas of them. "
    "If you have a backup, restore it now: weaveipam backup restore FILE"
)

FORCE_WARNING = """\
--force removes these daemons even though they responded recently.
If one of them is still running, it and the daemons that reclaim its addresses may allocate
duplicate IPs until they are in contact again. Its pods keep addresses that other daemons own.
"""


@common()
@click.group()
def peer() -> None:
    """Remove daemons that are permanently gone."""


@common(
    "weaveipam peer remove node-7",
    "weaveipam peer remove node-7 node-8 node-9",
    "weaveipam peer remove node-1 node-2 --survivors node-3",
    "weaveipam peer remove node-7 --timeout 0",
)
@peer.command("remove")
@click.argument("names", metavar="NAME...", shell_complete=complete_member, nargs=-1, required=True)
@click.option(
    "--survivors",
    metavar="NAME,...",
    help="The names of all remaining daemons. Required if you remove half or more of the electors.",
)
@click.option(
    "--force",
    is_flag=True,
    help="Remove the daemons even if they responded recently. You must retype their names to confirm.",
)
@click.option(
    "--release-durable",
    is_flag=True,
    help="Also release their durable allocations. Use this only if the machines that had those addresses are "
    "gone too.",
)
@timeout_option(60.0, "Seconds to wait for the removal to complete.")
def remove(
    *, names: tuple[str, ...], survivors: str | None, force: bool, release_durable: bool, timeout: float
) -> None:
    """
    Remove daemons that are permanently gone, and reclaim their addresses.

    First make sure that the daemons and their containers are no longer running. The request is rejected if
    any member has recently heard from one of the daemons. Their durable allocations and sticky names are
    kept, and move to another daemon.

    A removal has two stages. First, a quorum of the electors (voting members) ends the daemons' membership.
    Their addresses are then freed once all other members have responded, and only then does the command exit
    with status 0. It lists the members that have not responded. If one of those is also gone, add its name to
    the command.

    NAME#INCARNATION specifies one identity of a daemon that has lost its disk. A removal waits for such an
    identity until you remove it too. Before you do, delete the pods that got their addresses from it.

    The removal continues if you interrupt the command. Run it again to see the progress or to add more
    daemons. Reclaimed addresses are reused after their cooldown.
    """
    if not all(names):
        raise click.UsageError("a NAME is empty. Check the variables of your script")
    if force:
        _confirm(names)
    options: dict[str, bool | list[str]] = {"force": force}
    if survivors is not None:
        options["survivors"] = [name for name in survivors.split(",") if name]
    deadline = time.monotonic() + timeout
    last_message = ""
    identities = names
    while True:
        try:
            response = ask(api.remove_members(identities, options))
        except Failure as failure:
            # Retry only if the daemon has responded before. It may be restarting, in which case it does not
            # know all member names yet.
            if not last_message or time.monotonic() >= deadline:
                raise
            last_message = print_progress(f"weaveipam: {failure.message}; retrying", last_message)
        else:
            identities = _identities_of(identities, response["fenced"])
            if _is_done(response, identities):
                if _finish(names, response["removed"], deadline):
                    _handle_durable(
                        response["removed"], release=release_durable, had_survivors=bool(survivors)
                    )
                    return
                identities = names  # a newer identity has just stopped too, so remove it once it is dead
            last_message = _report(
                response, names, identities, last_message, timed_out=time.monotonic() >= deadline
            )
        time.sleep(POLL_S)


def _handle_durable(removed: Sequence[responses.Identity], *, release: bool, had_survivors: bool) -> None:
    """Releases the durable allocations of the removed daemons, or reports where they have moved."""
    names = sorted({member["name"] for member in removed})
    if release:
        release_kept(names)
        return
    report_kept(names)
    if had_survivors:
        note(DATA_LOSS_WARNING)


def _report(
    response: responses.RollCall,
    names: Sequence[str],
    identities: Sequence[str],
    last_message: str,
    *,
    timed_out: bool,
) -> str:
    """
    Prints the progress and the daemon's advice unless the text equals `last_message`, and returns the text.

    Raises:
        Failure: `timed_out` is set, which means that the timeout has expired.
    """
    advice = [response["advice"]] if response.get("advice") else []
    if _is_decided(response, identities):
        progress = final = f"{_describe_decided(response, names)}; {CLOSED_MESSAGE}"
    else:
        progress = _describe_undecided(response)
        final = f"{progress}; {_next_step(response, names)}"
    if timed_out:
        raise Failure(f"not removed yet: {final}", *advice)
    return print_progress("\n".join(f"weaveipam: {line}" for line in (progress, *advice)), last_message)


def _confirm(names: Sequence[str]) -> None:
    print(FORCE_WARNING, file=sys.stderr, end="")
    typed = click.prompt("Type the names again to confirm", err=True, default="", show_default=False)
    if typed.split() != list(names):
        raise Failure("the names do not match, so nothing was done")


def _identities_of(names: Sequence[str], fenced: Sequence[responses.Identity]) -> tuple[str, ...]:
    """
    Replaces each name with the identities of that name that are being removed, if any are known yet.

    Later requests then refer only to those identities. This matters because the daemon may already be running
    again with a new identity while the removal of its earlier one is still in progress.
    """
    identities: dict[str, list[str]] = {}
    for member in fenced:
        identities.setdefault(member["name"], []).append(_identity(member))
    return tuple(member for name in names for member in identities.get(name, [name]))


def _is_done(response: responses.RollCall, identities: Sequence[str]) -> bool:
    """Returns whether all `identities` are removed, and no newer identity of theirs is pending."""
    pending = _names_and_identities(response["fenced"]).union(response["awaited"])
    return _names_and_identities(response["removed"]) >= set(identities) and pending.isdisjoint(identities)


def _is_decided(response: responses.RollCall, identities: Sequence[str]) -> bool:
    """Returns whether the removal of all `identities` is decided, but some addresses are not yet freed."""
    closed, removed = (
        _names_and_identities(response.get("closed", ())),
        _names_and_identities(response["removed"]),
    )
    is_newer_awaited = not set(identities).isdisjoint(response["awaited"])
    return not closed.isdisjoint(identities) and closed | removed >= set(identities) and not is_newer_awaited


def _newer_identities(names: Sequence[str], removed: Sequence[responses.Identity]) -> list[responses.Member]:
    """Returns the members that have one of these names, but an identity that has not been removed."""
    removed_incarnations = {member["incarnation"] for member in removed}
    return [
        member
        for member in ask(api.MEMBERS)
        if member["name"] in names
        and member["state"] != "left"
        and member["incarnation"] not in removed_incarnations
    ]


def _finish(names: Sequence[str], removed: Sequence[responses.Identity], deadline: float) -> bool:
    """
    Prints the removed identities, and returns True.

    Returns False without printing if a newer identity is not responding either, and there is still time to
    remove it before `deadline`.
    """
    newer = _newer_identities(names, removed)
    if any(member["state"] != "alive" for member in newer) and time.monotonic() < deadline:
        return False
    emit(removed, Table(REMOVED_COLUMNS, removed))
    _report_newer_identities(newer)
    return True


def _report_newer_identities(newer: Sequence[responses.Member]) -> None:
    """Warns about newer identities that remain. Raises `Failure` if one of them is not responding either."""
    for member in newer:
        remedy = f"weaveipam peer remove {_identity(member)}"
        if member["state"] != "alive":
            raise Failure(
                f"only an earlier identity was removed. The newer identity of {member['name']} is not "
                "responding either. Run weaveipam check there. Only if its host is permanently down: "
                f"{remedy}"
            )
        note(
            f"{member['name']} has a newer identity, which is not removed. If its host is down too: {remedy}"
        )


def _names_and_identities(identities: Sequence[responses.Identity]) -> set[str]:
    """Returns both forms of each identity: `NAME` and `NAME#INCARNATION`."""
    return {name for member in identities for name in (member["name"], _identity(member))}


def _identity(member: responses.Identity) -> str:
    return f"{member['name']}#{member['incarnation']}"


def _next_step(response: responses.RollCall, names: Sequence[str]) -> str:
    """Returns what the user should do about a removal that has not completed in time."""
    if response.get("needs_survivors"):
        return "repeat the command with all remaining daemons in --survivors"
    # A pool change can also be waiting for a daemon whose removal has not begun, so an awaited name implies a
    # newer identity only if an earlier one is fenced or removed.
    has_earlier = _names_and_identities([*response["fenced"], *response["removed"]])
    newer = ", ".join(name for name in names if name in response["awaited"] and name in has_earlier)
    if newer:
        return f"{newer} has a newer identity, which is not removed. If its host is down, repeat the command"
    if any("#" in name for name in response["awaited"]):
        return (
            "NAME#NUMBER is an earlier identity, which cannot respond. Once no pod has an address from it, "
            "add it to the command"
        )
    others = set(response["awaited"]).difference(names)
    return CONTINUES_MESSAGE if others or response["agreed"] else "repeat the command to continue"


def _describe_decided(response: responses.RollCall, names: Sequence[str]) -> str:
    """Describes the progress of a removal that is decided, but has not yet freed the addresses."""
    closed = f"the removal of {', '.join(names)} is decided"
    if not response["awaited"]:
        return f"{closed}, and the addresses are being freed"
    return f"{closed}. The addresses will be freed after a response from {', '.join(response['awaited'])}"


def _describe_undecided(response: responses.RollCall) -> str:
    """Describes the progress of a removal that is not yet decided."""
    parts = []
    if response["agreed"]:
        parts.append("the removal is agreed")
    if response["awaited"]:
        parts.append(f"waiting for {', '.join(response['awaited'])}")
    if response["detail"]:
        parts.append(response["detail"])
    return "; ".join(parts) or "waiting for the other members to agree"
