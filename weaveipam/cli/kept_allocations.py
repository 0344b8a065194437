"""
Reports or releases the durable allocations of daemons that `weaveipam peer remove` has removed.

A durable allocation belongs to a machine that may outlive the daemon, such as a VM. Removing a daemon
therefore *keeps* its durable allocations, by moving them to other members. Each one is labelled with the name
of the removed daemon (`KEPT_FROM_LABEL`) until a client requests it again.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from sys import intern
from typing import TYPE_CHECKING

from weaveipam.cli.cluster_requests import stream_cluster
from weaveipam.cli.common import Failure, ask, note, stream_allocations
from weaveipam.cli.output import print_progress
from weaveipam.client import api
from weaveipam.client.silent_members import names_of, short_names
from weaveipam.core.protocol.values import GUEST_LABEL, KEPT_FROM_LABEL, MANAGED_BY_LABEL

if TYPE_CHECKING:
    from weaveipam.client import responses

COUNTED_MAX = 10
"""The maximum number of removed daemons to count allocations for. Each count queries all members."""
PROGRESS_EVERY = 500
"""How many allocations are released between progress messages."""


def report_kept(names: Sequence[str]) -> None:
    """Prints how many durable allocations of each removed daemon were kept, and which members have them."""
    if len(names) > COUNTED_MAX:
        note(f"durable allocations of these daemons are kept, with the label {KEPT_FROM_LABEL}")
        return
    for name in names:
        with suppress(Failure):  # the removal has succeeded, so a failed count is not an error
            if kept := Counter(it["node"] for it in stream_cluster(_list_kept(name))):
                heirs = short_names(sorted(kept))
                note(
                    f"kept {_describe(kept.total())} of {name}, now on {heirs}. Only if their machines are "
                    f"gone too, release them: weaveipam peer remove {name} --release-durable"
                )


def release_kept(names: Sequence[str]) -> None:
    """
    Releases the durable allocations of removed daemons, unless a client has requested them again.

    Those of the controller and of migrated virtual machines are skipped, because they are released with their
    Kubernetes objects.

    Raises:
        Failure: a member that may have some of the allocations did not respond.
    """
    for name in names:
        unanswered: list[responses.SilentMember] = []
        kept = [
            (intern(allocation["node"]), allocation["key"], intern(allocation["network"]))
            for allocation in stream_allocations(_list_kept(name), unanswered)
            if allocation["labels"].keys().isdisjoint({MANAGED_BY_LABEL, GUEST_LABEL})
        ]
        _require_complete(unanswered)
        for count, (node, key, network) in enumerate(kept, 1):
            _require_complete(ask(api.release_at(node, key, network))["unanswered"])
            if count % PROGRESS_EVERY == 0:
                print_progress(f"weaveipam: released {count:,} of {len(kept):,}", "")
        note(f"released {_describe(len(kept))} of {name}")


def _list_kept(name: str) -> api.Call[responses.ClusterAllocations]:
    return api.cluster_allocations(label=f"{KEPT_FROM_LABEL}={name}")


def _require_complete(unanswered: Sequence[responses.SilentMember]) -> None:
    """Raises `Failure` if some member did not respond to a cluster-wide request."""
    if unanswered:
        raise Failure(
            f"the daemons are removed, but {names_of(unanswered)} did not respond, so some "
            "durable allocations may not be released. Repeat the command when all members are reachable"
        )


def _describe(count: int) -> str:
    return f"{count:,} durable allocation{'' if count == 1 else 's'}"
