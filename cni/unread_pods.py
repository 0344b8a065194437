"""
Decides whether a pod can get addresses although the daemon could not read it from the API server.

Labels and annotations choose a pod's addresses, so a pod normally waits until the daemon knows those of the
pod and of its namespace. There are two exceptions:

- A static pod, because the API server itself may depend on it.
- A pod with a static IP, because nothing about its namespace could choose another address.

For both, the container runtime can supply the pod's annotations, but not its labels.
"""

from __future__ import annotations

import json
from collections.abc import Mapping

from cni.annotations import OWN_PREFIX, read_annotations
from cni.codes import CniError, Code
from cni.conflists import ANNOTATIONS_CAPABILITY
from cni.netconf import read_document
from cni.virtual_machines import vm_name_of
from weaveipam.daemon.kubernetes.pods import Pod, PodLookup, is_static_uid

_SOURCE_ANNOTATION = "kubernetes.io/config.source"
"""Where the kubelet got a pod from: `api`, `file` or `http`. It overwrites the value in a pod's manifest."""


def split_annotations(stdin: bytes) -> tuple[bytes, Mapping[str, str] | None]:
    """
    Separates a network configuration from the pod's annotations, which are None unless the runtime sent them.

    The remaining configuration is the same for most pods, so that its parsed form can be cached.
    """
    if ANNOTATIONS_CAPABILITY.encode() not in stdin:
        return stdin, None
    document = read_document(stdin)
    runtime = document.table("runtimeConfig")
    if ANNOTATIONS_CAPABILITY not in runtime.values:
        return stdin, None
    sent = runtime.table(ANNOTATIONS_CAPABILITY).values
    others = {key: value for key, value in runtime.values.items() if key != ANNOTATIONS_CAPABILITY}
    remaining = json.dumps({**document.values, "runtimeConfig": others}).encode()
    return remaining, {key: value for key, value in sent.items() if isinstance(value, str)}


def pod_from_runtime(labels: Mapping[str, str], annotations: Mapping[str, str]) -> Pod:
    """Returns what a runtime has said about a pod. `labels` are those of `Arguments`."""
    namespace, name, uid = (labels.get(key, "") for key in ("namespace", "pod", "uid"))
    return Pod(namespace, name, uid, {}, annotations, (), False, False, "", has_known_labels=False)


def require_enough_facts(lookup: PodLookup, uid: str, ifname: str) -> None:
    """
    Lets an ADD continue unless its addresses could depend on something that `lookup` has missed.

    Raises:
        CniError: code 11; the pod must wait for the API server.
    """
    if not lookup.error or is_static_pod(lookup.pod, uid) or _has_only_static_ips(lookup.pod, ifname):
        return
    raise CniError(
        Code.TRY_LATER,
        f"the daemon cannot read this pod or its namespace from the API server: {lookup.error}",
        "their labels and annotations choose the pod's addresses, so the pod starts when they can be read",
    )


def is_static_pod(pod: Pod | None, uid: str) -> bool:
    """Returns whether the kubelet runs a pod without the API server. `uid` is the runtime's."""
    source = pod.annotations.get(_SOURCE_ANNOTATION) if pod and not pod.has_known_labels else None
    return source in {"file", "http"} or is_static_uid(uid)


def _has_only_static_ips(pod: Pod | None, ifname: str) -> bool:
    """Returns whether a pod requests static IPs, without a sticky name, which would depend on its owner."""
    if pod is None or vm_name_of(pod) or any(key.endswith(f"{OWN_PREFIX}sticky") for key in pod.annotations):
        return False
    return read_annotations(PodLookup(pod, None), ifname).addresses is not None
