"""
Detects a live migration from another pod network to weaveipam, and which nodes have been switched.

During a migration, the operator switches nodes one at a time by labelling them.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

LABEL = "weaveipam.io/pod-network"
"""During a migration, new pods use weaveipam only on Nodes where this label is `true`."""
_FLAG = "--migration-labels"
"""The flag of `weaveipam routes` that deploy/presets/migration adds."""


def is_switched(labels: Mapping[str, str]) -> bool:
    """Returns whether a Node with these labels has been switched to weaveipam."""
    return labels.get(LABEL) == "true"


def is_migrating(pod_spec: Mapping[str, Any]) -> bool:
    """Returns whether a daemon pod with this spec installs its CNI configuration only on labelled Nodes."""
    arguments = (text for container in pod_spec.get("containers", ()) for text in container.get("args") or ())
    return any(text.partition("=")[0] == _FLAG for text in arguments)
