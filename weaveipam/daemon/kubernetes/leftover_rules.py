"""
Decides whether the state in a daemon's data directory may be used in this Kubernetes cluster.

The state records the ID of a weaveipam cluster, and so does the ConfigMap `weaveipam-cluster`. If the IDs
differ, the state may be left over from an earlier installation, and should then be *set aside*: moved out of
the way, so that the daemon starts as a new member.

But different IDs alone prove nothing. After an etcd restore, it can be the ConfigMap that is outdated, and
all daemons would then drop the allocations of running pods. So the state is set aside only on evidence that
no restore can produce:

- The state was last used in another Kubernetes cluster.
- The ConfigMap records that the state's cluster has ended, and contains the ID of its successor.

As a result, a rebuilt Kubernetes cluster starts a new weaveipam cluster with the pools of its own
configuration. Without such evidence, the daemon resumes the cluster in its state if the ConfigMap has no
cluster ID and no daemon is ready. It writes its own ID into the ConfigMap before it serves requests, so hosts
from two different clusters cannot both resume.

This module performs no I/O.
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto
from typing import NamedTuple

from weaveipam.kube.discovery import Entry


class Action(Enum):
    """What the daemon does with its state."""

    KEEP = auto()
    ADOPT = auto()
    """Write the state's cluster ID into the ConfigMap, and keep the state if that succeeds."""
    SET_ASIDE = auto()
    WAIT = auto()
    """Check again later, because the ConfigMap should name a cluster soon."""
    ASK_OPERATOR = auto()
    """Wait for the operator, because either the state or the ConfigMap is outdated."""


class Verdict(NamedTuple):
    """An action, with its reason as a clause for messages."""

    action: Action
    reason: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Evidence:
    """What a daemon knows about its state and about the API server."""

    name: str
    """The name of the daemon."""
    cluster: str
    """The cluster ID in the state. Empty if the daemon has left its cluster."""
    entry: Entry | None
    """The content of the ConfigMap, or None if the ConfigMap does not exist."""
    is_restart: bool
    """Whether the state was last used with the same ServiceAccount and the same Node object."""
    is_same_kubernetes: bool
    """Whether the state is known to have been last used in this Kubernetes cluster."""
    has_moved: bool = False
    """
    Whether the state is known to come from another Kubernetes cluster.

    If the state's origin was never recorded, both this field and `is_same_kubernetes` are false.
    """
    joins_outside: bool = False
    """Whether the daemon is configured to join hosts outside Kubernetes, whose cluster survives a rebuild."""
    ready_daemons: int = 0
    """The number of ready daemons. They are counted only if `is_same_kubernetes` is false."""


def judge(evidence: Evidence) -> Verdict:
    """Returns what to do with the state."""
    if not evidence.cluster:
        if evidence.is_same_kubernetes:
            return Verdict(Action.KEEP)
        return Verdict(Action.SET_ASIDE, "the daemon has left a cluster in another Kubernetes cluster")
    if evidence.entry is not None and evidence.entry.cluster:
        return _judge_with_cluster_id(evidence, evidence.entry)
    return _judge_without_cluster_id(evidence)


def _judge_with_cluster_id(evidence: Evidence, entry: Entry) -> Verdict:
    """Returns the verdict when the ConfigMap names a cluster."""
    if entry.cluster == evidence.cluster:
        return Verdict(Action.KEEP)
    differs = f"the state belongs to cluster {evidence.cluster}, but the nodes here form {entry.cluster}"
    if entry.ended == evidence.cluster or not evidence.is_same_kubernetes:
        return Verdict(Action.SET_ASIDE, differs)
    if evidence.is_restart:
        return Verdict(Action.KEEP)
    return Verdict(Action.ASK_OPERATOR)


def _judge_without_cluster_id(evidence: Evidence) -> Verdict:
    """Returns the verdict when the ConfigMap is missing or names no cluster."""
    entry = evidence.entry
    has_ended = entry is not None and entry.ended == evidence.cluster
    if evidence.is_restart or (evidence.is_same_kubernetes and not has_ended):
        return Verdict(Action.KEEP)
    if entry is None:
        return Verdict(Action.WAIT, "the ConfigMap is missing. Apply the manifest of weaveipam again")
    # A recreated namespace looks like another Kubernetes cluster, so daemons that are ready take precedence.
    if evidence.has_moved and not evidence.joins_outside and (has_ended or not evidence.ready_daemons):
        moved = f"the state belongs to cluster {evidence.cluster}, which ran in another Kubernetes cluster"
        return Verdict(Action.SET_ASIDE, moved)
    # A founder without an incarnation was chosen by an operator, and has not started to form a cluster.
    founder, has_started, _ = entry.founder.partition("#")
    if has_started and founder != evidence.name:
        return Verdict(Action.WAIT, f"{founder} is forming a cluster")
    if evidence.ready_daemons and not has_ended:
        return Verdict(
            Action.WAIT,
            "other daemons are ready, and will record their cluster in the ConfigMap within minutes",
        )
    return Verdict(Action.ADOPT)
