"""The settings of the controller process."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from weaveipam.controller.machine_claims.address_spaces import Separation
from weaveipam.controller.nodes.removal import GRACE_S
from weaveipam.controller.webhook import server as webhook
from weaveipam.kube.access import Access


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """The settings of the controller process."""

    access: Access
    socket: str
    """The path of the local daemon's socket."""
    namespace: str
    """The namespace of the Lease, the ConfigMaps and the DaemonSet."""
    grace_s: float = GRACE_S
    outside: Sequence[str] = ()
    """Name patterns for the daemons that run on hosts outside this Kubernetes cluster."""
    only_claims: bool = False
    """Whether to serve only machine claims and network instances, with a daemon that has no other clients."""
    pod_network: bool = True
    """False if another plugin provides the pod network and handles Node conditions and NetworkPolicies."""
    secondary_networks: bool = False
    """Whether to create pools for NetworkAttachmentDefinitions."""
    address_spaces: Separation = "shared"
    """How machine pools without an annotation are divided into address spaces."""
    http: tuple[str, int] | None = None
    """The host and port for health checks. None disables them."""
    webhook_port: int = webhook.PORT
    """The port of the admission webhook, which is only served if its objects are installed."""
