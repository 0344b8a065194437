"""
The ConfigMap in which the controller publishes the problems of NetworkAttachmentDefinitions (NADs).

It exists while secondary networks are enabled. Daemons read it to explain why a pod gets no address.
"""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import NamedTuple

from weaveipam.kube.client import Object
from weaveipam.kube.events import MESSAGE_MAX

NAME = "weaveipam-secondary-networks"
SIZE_MAX_BYTES = 256 * 1024
"""The size limit: a quarter of a ConfigMap's maximum, because every daemon may read it every few seconds."""
EARLIER = "may-use-pod-pools"
"""
The key with the names of the CNI networks that may draw from the pod network's pools without naming them.

COMPAT(0.12.0, stored): they are the networks without a range or pool that existed before the upgrade.
"""
POOL_PENDING = "PoolPending"
"""The reason for a valid NAD whose pool the daemons cannot create yet."""


class NadProblem(NamedTuple):
    """The current warning about one `ipam` block of a NAD."""

    nad: str
    """The NAD, as `NAMESPACE/NAME`."""
    fingerprint: str
    """The block's `NadIpam.fingerprint`. A CNI call contains the configuration, but not the NAD's name."""
    reason: str
    message: str


class NadProblems(NamedTuple):
    """The content of the ConfigMap."""

    problems: tuple[NadProblem, ...]
    omitted: int = 0
    """The number of problems that exceeded the size limit."""
    earlier: tuple[str, ...] | None = None
    """The value of `EARLIER`, or None until the controller has updated a ConfigMap of 0.12.0 or earlier."""


def encode_problems(problems: Iterable[NadProblem]) -> dict[str, str]:
    """Returns the `data` of the ConfigMap: one JSON object per line, regardless of the input order."""
    ordered = sorted(set(problems))
    lines: list[str] = []
    size_bytes = 0
    for problem in ordered:
        line = json.dumps({**problem._asdict(), "message": problem.message[:MESSAGE_MAX]}) + "\n"
        size_bytes += len(line)
        if size_bytes > SIZE_MAX_BYTES:
            break
        lines.append(line)
    return {"problems": "".join(lines), "omitted": str(len(ordered) - len(lines))}


def decode_problems(config_map: Object) -> NadProblems | None:
    """Parses the ConfigMap, ignoring unknown fields. Returns None if it is malformed."""
    data = config_map.get("data") or {}
    try:
        rows = [json.loads(line) for line in data.get("problems", "").splitlines()]
        problems = tuple(NadProblem(*(str(row[field]) for field in NadProblem._fields)) for row in rows)
        earlier = tuple(data[EARLIER].split()) if EARLIER in data else None
        return NadProblems(problems, int(data.get("omitted", 0)), earlier)
    except (ValueError, LookupError, TypeError):
        return None
