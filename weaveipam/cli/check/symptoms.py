"""
Removes redundant problems from the output of a cluster-wide check.

Some problems are only *symptoms* of others. For example, if a pool is full, every node also reports that it
rejects requests. Such a symptom is dropped if the output contains its cause. Otherwise, identical symptoms
from several nodes are merged into one problem.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from weaveipam.core.protocol.symptoms import OBJECT_UNSERVED, REQUESTS_REFUSED, heading_of, is_explained

_CLUSTER_WIDE_CAUSES = ("pool-full", "routes-stopped", "address-not-announced", OBJECT_UNSERVED)
"""
The kinds of problem that can explain a symptom on any node.

Each daemon has already dropped the symptoms that its own problems explain.
"""


def drop_redundant(problems: Sequence[dict[str, Any]]) -> list[dict[str, Any]]:
    """Drops explained symptoms, and merges the nodes that reject the same requests into one problem."""
    causes = [(cause["kind"], cause["detail"]) for cause in problems if cause["kind"] in _CLUSTER_WIDE_CAUSES]
    remaining: list[dict[str, Any]] = []
    rejections_by_heading: dict[str, dict[str, Any]] = {}
    for problem in problems:
        if is_explained(problem["kind"], problem["detail"], causes):
            continue
        if problem["kind"] != REQUESTS_REFUSED:
            remaining.append(problem)
        elif first := rejections_by_heading.get(heading_of(problem["detail"])):
            # The count in the message is the first node's, so name that node before adding others.
            if len(first["nodes"]) == 1:
                first["detail"] = first["detail"].replace(" so far,", f" so far on {first['nodes'][0]},", 1)
            first["nodes"] = [*first["nodes"], *problem["nodes"]]
        else:
            remaining.append(rejections_by_heading.setdefault(heading_of(problem["detail"]), dict(problem)))
    return remaining
