"""
Finds the Machines that may still use the address of a deleted claim. This module performs no I/O.

A deletion in the foreground reaches a Machine's claims first, and the Machine waits for them. So the claim
must go, but its address object stays without an owner, and records the Machines in the annotation `KEPT_FOR`.
"""

from __future__ import annotations

from collections.abc import Mapping

from weaveipam.controller.machine_claims.contract import CLUSTER_LABEL, label_of
from weaveipam.kube.client import Object
from weaveipam.kube.informer import Key
from weaveipam.kube.objects import only_identity
from weaveipam.kube.workqueue import Topic

KEPT_FOR = "weaveipam.io/kept-for-machines"
FOREGROUND = "foregroundDeletion"
"""The finalizer of an object that waits for its dependents."""


def strip_machine(item: Object) -> Object:
    """Strips a Machine to its identity, its finalizers and the name of its Cluster."""
    metadata = {**only_identity(item)["metadata"], "finalizers": item["metadata"].get("finalizers") or ()}
    return {"metadata": metadata | {"labels": {CLUSTER_LABEL: label_of(item, CLUSTER_LABEL)}}}


def machine_topic(namespace: str, name: str) -> Topic:
    """Returns the topic on which a kept address waits for a Machine."""
    return Topic("machine", (namespace, name))


def machines_before(claim: Object, cluster: str, machines: Mapping[Key, Object]) -> list[str]:
    """
    Returns the names of the Machines whose deletion in the foreground may have caused a claim's deletion.

    Providers put their own objects between the two. So unless the claim's owner is named like a Machine, the
    result has all such Machines of `cluster`, or of the namespace if that is empty.
    """
    namespace = claim["metadata"]["namespace"]
    owners = ((namespace, owner["name"]) for owner in claim["metadata"].get("ownerReferences") or ())
    candidates = [key for key in owners if key in machines] or [
        key for key in machines if key[0] == namespace
    ]
    return sorted(
        key[1]
        for key in candidates
        if FOREGROUND in machines[key]["metadata"]["finalizers"]
        and cluster in {"", label_of(machines[key], CLUSTER_LABEL)}
    )


def is_kept(address: Object) -> bool:
    """Returns whether an address object has outlived its claim."""
    return KEPT_FOR in (address["metadata"].get("annotations") or ())


def remaining_machine(address: Object, machines: Mapping[Key, Object]) -> Key | None:
    """Returns a Machine for which an address object is kept. A new one with the same name does not count."""
    metadata = address["metadata"]
    keys = ((metadata["namespace"], name) for name in metadata["annotations"][KEPT_FOR].split(","))
    return next(
        (key for key in keys if "deletionTimestamp" in machines.get(key, {}).get("metadata", ())), None
    )
