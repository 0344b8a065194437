"""The notices that `weaveipam check` prints about differences that may be intentional."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from weaveipam.cli.common import Failure, ask
from weaveipam.client import api
from weaveipam.core.protocol.wording import listed

if TYPE_CHECKING:
    from weaveipam.client import responses

_HOST_ADVICE = "See weaveipam reload --dry-run. Edit the file, or apply it with weaveipam reload"
_KUBERNETES_ADVICE = (
    "The controller applies changes to the file, and keeps other edits. See kubectl describe weavepools. "
    "To make them match, edit your Helm values or the WeavePool"
)


def notices() -> Iterator[str]:
    """Yields the text of each notice that applies to the daemon."""
    if differing := _differing_pools():
        on_kubernetes = ask(api.CONFIG)["options"]["kubernetes"]["value"]
        yield (
            "the configuration file differs from the cluster's pools, which remain in effect: "
            f"{listed(differing)}. {_KUBERNETES_ADVICE if on_kubernetes else _HOST_ADVICE}"
        )


def _differing_pools() -> list[str]:
    """
    Describes each pool that differs between the configuration file and the cluster.

    The list is empty if a dry run of a reload is not possible, for example with a support bundle.
    """
    try:
        preview = ask(api.reload(dry_run=True))
    except Failure:
        return []
    outcomes = ("created", "changed", "refused")
    return [_difference(pool) for pool in preview["pools"] if pool["outcome"] in outcomes]


def _difference(pool: responses.PoolOutcome) -> str:
    if pool["outcome"] == "created":
        return f"{pool['name']} (only in the file)"
    keys = ", ".join(change["key"] for change in pool["changes"])
    return f"{pool['name']} ({keys})" if keys else pool["name"]
