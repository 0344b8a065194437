"""Warns before a daemon reaches the memory limit of its container."""

from __future__ import annotations

from pathlib import Path

from weaveipam.core.protocol.findings import Problem
from weaveipam.system.memory import limit_bytes, resident_bytes

USED_SHARE_MAX = 0.7
"""The share of the limit above which the rest may be too little for a leave, or for a command."""


def memory_problems(root: Path = Path("/")) -> list[Problem]:
    """
    Returns a finding if this process uses most of its cgroup's memory limit.

    Other processes do not count, because `weaveipam check` itself may run in the same container.
    """
    used, limit = resident_bytes(root), limit_bytes(root)
    if used <= USED_SHARE_MAX * limit:
        return []
    summary = (
        f"the daemon uses {used >> 20} MiB of its memory limit of {int(limit) >> 20} MiB, so a leave, a "
        "removal or a command in its container could get it killed."
    )
    step = (
        "Every elector stores all durable allocations of the cluster, so double the limit of all daemons (on "
        "Kubernetes, the Helm value resources.weaveipam.limits.memory), or release unused durable "
        "allocations and restart the daemon"
    )
    return [Problem("memory-low", summary, steps=(step,))]
