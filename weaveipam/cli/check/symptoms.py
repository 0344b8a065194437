"""Removes the general findings that repeat a specific one, or each other."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from weaveipam.core.protocol.symptoms import OBJECT_UNSERVED, REQUESTS_REFUSED, heading_of, is_explained

_CLUSTER_WIDE_CAUSES = ("pool-full", "routes-stopped", "address-not-announced", OBJECT_UNSERVED)
"""Kinds that explain a symptom on any node. Each daemon has already applied its own causes."""


def without_repeats(problems: Sequence[dict[str, Any]]) -> list[dict[str, Any]]:
    """Drops explained symptoms, and merges the nodes that refuse the same requests into one problem."""
    causes = [(it["kind"], it["detail"]) for it in problems if it["kind"] in _CLUSTER_WIDE_CAUSES]
    kept: list[dict[str, Any]] = []
    refused: dict[str, dict[str, Any]] = {}
    for problem in problems:
        if is_explained(problem["kind"], problem["detail"], causes):
            continue
        if problem["kind"] != REQUESTS_REFUSED:
            kept.append(problem)
        elif first := refused.get(heading_of(problem["detail"])):
            if len(first["nodes"]) == 1:
                first["detail"] = first["detail"].replace(" so far,", f" so far on {first['nodes'][0]},", 1)
            first["nodes"] = [*first["nodes"], *problem["nodes"]]
        else:
            kept.append(refused.setdefault(heading_of(problem["detail"]), dict(problem)))
    return kept
