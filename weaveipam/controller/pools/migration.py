"""
Updates a WeavePool that an older controller has written, before it is reconciled.

COMPAT(0.12.0, stored): a controller that does not know a setting copies its reserved label into the spec (see
`pool_labels`). The label would override later edits, because applying a manifest does not remove labels that
the manifest never had.
"""

from __future__ import annotations

from collections.abc import Mapping

from weaveipam.core.protocol.pool_labels import BGP_LABEL, LAYER2_LABEL, MANUAL_LABEL, PODS_LABEL
from weaveipam.kube.client import Object

_SETTING_LABELS = (LAYER2_LABEL, BGP_LABEL, MANUAL_LABEL, PODS_LABEL)


def is_outdated(item: Object) -> bool:
    """Returns whether the spec of a WeavePool has reserved labels in place of settings."""
    labels = (item.get("spec") or {}).get("labels", ())
    return any(label in labels for label in _SETTING_LABELS)


def spec_migration(item: Object, configured: Mapping[str, object]) -> Object:
    """
    Returns the merge patch that replaces the reserved labels in an outdated spec with fields.

    Args:
        item: The WeavePool. The patch counts as an edit, so its pool then gets the spec.
        configured: The pool's table in the daemons' configuration.
    """
    before, labels = item["spec"], item["spec"]["labels"]
    spec: Object = {"labels": dict.fromkeys(_SETTING_LABELS)}
    if labels.get(BGP_LABEL) == "true" and before.get("services") == "none":
        spec["services"] = "bgp"
    if labels.get(MANUAL_LABEL) == "true" and before.get("services"):
        spec["manual"] = before.get("manual", True)
    if labels.get(PODS_LABEL) == "false":
        spec["pods"] = before.get("pods", False)
    # The mode `layer2` may have been the reason for a rollback, so it returns only if it is still configured.
    if LAYER2_LABEL in labels and configured.get("services") == "layer2":
        spec["services"] = "layer2"
    return {"spec": spec}
