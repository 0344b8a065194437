"""Tells a daemon the labels of its Node object, by which pools select nodes, and whether it is cordoned."""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.requests import Ask
from weaveipam.core.protocol.requests.settings import SetCordoned, SetNodeLabels
from weaveipam.core.settings import NodeSettings
from weaveipam.errors import ConfigError
from weaveipam.kube.access import Access
from weaveipam.kube.client import NODES, ApiError, Client, ForbiddenError, Object
from weaveipam.kube.node import is_cordoned, tell, tell_until_accepted
from weaveipam.kube.watch import watch

LABELS_NAME = "node-labels"
"""Name of the file in the data directory with the labels, as a JSON object."""

Labels = tuple[tuple[str, str], ...]
"""Sorted by name."""
NoteAddresses = Callable[[Sequence[str]], None]
"""Takes the addresses of the type `InternalIP` in the status of a Node."""


async def follow_labels(
    name: str,
    data_dir: Path,
    access: Access,
    ask: Ask,
    report: Callable[[Report], None],
    addresses: NoteAddresses = lambda _: None,
) -> None:
    """
    Tells a daemon the labels of its Node, and stores them for `with_labels`. Runs until it is cancelled.

    It also tells whether the Node is cordoned. That is not stored: a daemon that starts without the API
    server should have addresses.

    Args:
        name: Of the Node.
        data_dir: The daemon's data directory.
        access: To the API server. Needs the rights to list and watch nodes.
        ask: Sends requests to the daemon.
        report: Gets a warning if a right is missing.
        addresses: Is called at each change of the Node.
    """
    is_reported = False

    def fail(error: ApiError | ConfigError) -> None:
        nonlocal is_reported
        if isinstance(error, ForbiddenError) and not is_reported:
            is_reported = True
            report(Report.warning("node-unread", node=name, detail=str(error)))

    known: Labels | None = None
    async with Client(access) as client:
        fields = f"metadata.name={name}"
        async for nodes in watch(client, NODES, fields=fields, keep=_reduced, failed=fail):
            for node in nodes.values():
                addresses(node["addresses"])
                labels: Labels = tuple(sorted(node["metadata"]["labels"].items()))
                if labels != known:
                    known = labels
                    text = json.dumps(dict(labels))
                    await tell(SetNodeLabels(labels), ask, data_dir / LABELS_NAME, text)
                # At each change of the Node, as a daemon that takes a new identity forgets it.
                await tell_until_accepted(SetCordoned(is_cordoned(node)), ask)


def with_labels(settings: NodeSettings, data_dir: Path) -> NodeSettings:
    """The settings of a daemon, with the labels that were stored last."""
    try:
        labels = tuple(sorted(json.loads((data_dir / LABELS_NAME).read_text()).items()))
    except (OSError, ValueError, AttributeError):  # they are read from the API server again
        return settings
    return replace(settings, allocation=replace(settings.allocation, object_labels=labels))


def _reduced(node: Object) -> Object:
    """A Node with only its labels and addresses, and what `is_cordoned` reads."""
    about = node["metadata"]
    kept = {key: about.get(key) for key in ("uid", "resourceVersion", "deletionTimestamp")}
    spec = {key: (node.get("spec") or {}).get(key) for key in ("unschedulable", "taints")}
    entries = (node.get("status") or {}).get("addresses") or ()
    # A kubelet finds only these by itself. An operator may give a Service's address as an `ExternalIP`.
    addresses = [entry["address"] for entry in entries if entry["type"] == "InternalIP"]
    return {"metadata": {**kept, "labels": about.get("labels") or {}}, "spec": spec, "addresses": addresses}
