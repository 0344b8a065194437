"""The resources of FRR-K8s, and the names by which weaveipam recognizes its own among them."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from contextlib import suppress

from weaveipam.kube.client import CONFIG_MAPS, Client, ForbiddenError, Kind, NotFoundError, Object
from weaveipam.kube.service_status import SETTINGS

CONFIGURATIONS = Kind("frrconfigurations", "frrk8s.metallb.io", "v1beta1", "FRRConfiguration")
SESSION_STATES = Kind("bgpsessionstates", "frrk8s.metallb.io", "v1beta1", "BGPSessionState")
NODE_STATES = Kind("frrnodestates", "frrk8s.metallb.io", "v1beta1", "FRRNodeState")
SESSION_NODE_LABEL = "frrk8s.metallb.io/node"

NODE_KEY = "weaveipam.io/node"
"""The annotation with the name of a copy's node. The label with this key has a name of limited length."""
ROLE = "weaveipam-bgp"
"""The Role in `deploy/bgp`. It owns the copies, so that Kubernetes deletes them at an uninstall."""
NAMESPACE_KEY = "frr-k8s-namespace"
DEFAULT_NAMESPACE = "frr-k8s-system"
_LABEL_LENGTH_MAX = 63


def routers_of(spec: Object) -> Sequence[Object]:
    """Returns the routers in the spec of a template or a copy."""
    return (spec.get("bgp") or {}).get("routers") or ()


def copy_name(template: str, node: str) -> str:
    """Returns the name of a node's copy. The checksum distinguishes `a-b` and `c` from `a` and `b-c`."""
    return f"{f'{template}-{node}'[:240].rstrip('.')}-{_checksum(f'{template}/{node}')}"


def node_label(node: str) -> str:
    """Returns the label value that stands for a node."""
    return node if len(node) <= _LABEL_LENGTH_MAX else f"{node[:54]}-{_checksum(node)}"


def _checksum(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:8]


def is_down_in(pod: Object) -> bool:
    """
    Returns whether a pod belongs to FRR-K8s, and its container of FRR is not ready.

    The pod's own readiness would not do, because the sessions survive the failure of its other containers.
    """
    status = pod.get("status") or {}
    is_ready = {entry["name"]: entry.get("ready") for entry in status.get("containerStatuses") or ()}
    # MetalLB's speaker can have a container `frr` too, but has none called `controller`.
    return "controller" in is_ready and is_ready.get("frr") is False and status.get("phase") != "Failed"


async def find_namespace(client: Client) -> tuple[str, bool]:
    """Returns the namespace of FRR-K8s, and whether the client may read the FRRConfigurations in it."""
    data: dict[str, str] = {}
    with suppress(NotFoundError, ForbiddenError):
        data = (await client.get(CONFIG_MAPS, SETTINGS, client.access.namespace)).get("data") or {}
    namespace = data.get(NAMESPACE_KEY, "").strip() or DEFAULT_NAMESPACE
    return namespace, await client.may("list", CONFIGURATIONS, namespace=namespace)
