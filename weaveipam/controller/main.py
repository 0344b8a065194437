"""
Runs the controller. Several can run, and one of them works.

Its rights at the API server:

| object | verbs | reason |
| --- | --- | --- |
| Lease `weaveipam-controller` | get, update, create, patch | elects one of several controllers |
| Nodes | list, watch | the daemons of deleted ones are removed |
| Pods | list | shows which pods have addresses of a lost disk, and which nodes have a daemon |
| Pods of its namespace | watch | shows on which nodes the routes are ready |
| status of Nodes | patch | clears the condition `NetworkUnavailable` there |
| ConfigMap `weaveipam-nodes` | get, update, create, patch | stores on which Node each daemon runs |
| ConfigMap `weaveipam-cluster` | get, update | allows another cluster once all nodes were deleted |
| ConfigMap `weaveipam` | list, watch | changes of its pools are applied |
| ConfigMap `weaveipam-pools` | get, update, create, patch | stores the pools that were last applied |
| DaemonSet `weaveipam` | get | its UID for the events, and how many nodes should have a daemon |
| Events | create, patch | messages for operators; a repeated one counts up |
| NetworkPolicies | list, watch | each gets a warning that it has no effect |
| WeavePools | list, watch, create, patch, delete; patch of their status | kept equal to the cluster's pools |
| WeaveReservations | list, watch; patch of their status | their addresses are reserved in pools |
| IPAMClaims | get, list, watch | the addresses of deleted ones are released |
| CustomResourceDefinitions of these three | get | shows whether objects are deleted by an uninstallation |

It also has the rights in `deploy/claims` if the cluster has claims of machines, and those in
`deploy/claims-webhook` if the cluster has the admission webhook. Those in `deploy/services` let it serve
Services of type LoadBalancer, and those in `deploy/nephio` network instances. `deploy/secondary-networks` has
those for NetworkAttachmentDefinitions, and `deploy/addon` removes those that only the pod network needs.

The manifest contains the Lease and the ConfigMap without data, so that an uninstallation deletes them. The
controller creates them if they are missing: Argo CD, for one, applies no Leases.
"""

from __future__ import annotations

import secrets
import socket
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack, aclosing
from dataclasses import dataclass
from functools import partial

from weaveipam.client.internal_client import InternalClient
from weaveipam.controller import daemon_check, ipam_claims, network_policies, stateful_sets, unserved
from weaveipam.controller.events import EventRecorder
from weaveipam.controller.health import serving
from weaveipam.controller.leader_election import LeaderElection
from weaveipam.controller.log import Log
from weaveipam.controller.machine_claims import controller as machine_claims
from weaveipam.controller.machine_claims.address_spaces import Separation
from weaveipam.controller.machine_claims.admission import AdmissionReviews
from weaveipam.controller.manager import Manager, in_background
from weaveipam.controller.network_instances import controller as network_instances
from weaveipam.controller.nodes import controller as nodes
from weaveipam.controller.nodes import network_condition
from weaveipam.controller.nodes.removal import GRACE_S
from weaveipam.controller.pools import controller as pools
from weaveipam.controller.secondary_networks import controller as secondary_networks
from weaveipam.controller.services import controller as services
from weaveipam.controller.webhook import server as webhook
from weaveipam.core.protocol.effects import Report
from weaveipam.kube.access import Access
from weaveipam.kube.client import Client
from weaveipam.system.clock import Clock

LEASE = "weaveipam-controller"


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """Settings of a controller."""

    access: Access
    socket: str
    """Of the daemon on this host."""
    namespace: str
    """The namespace of the Lease, the ConfigMaps and the DaemonSet."""
    grace_s: float = GRACE_S
    outside: Sequence[str] = ()
    """Patterns for the names of daemons on hosts outside this Kubernetes cluster."""
    only_claims: bool = False
    """Whether it only serves machines and network instances, with a daemon that nobody else uses."""
    pod_network: bool = True
    """False if another plugin is the pod network. Node conditions and NetworkPolicies are then its job."""
    secondary_networks: bool = False
    """Whether it creates pools for NetworkAttachmentDefinitions."""
    address_spaces: Separation = "shared"
    """For the pools of machines that have no annotation."""
    http: tuple[str, int] | None = None
    """Host and port for health checks; None for no port."""
    webhook_port: int = webhook.PORT
    """For the admission webhook, which is served if the cluster has its objects."""


async def run(settings: Settings, report: Callable[[Report], None], clock: Clock) -> None:
    """Takes part in the election, and works while leading, until cancelled."""
    log = Log(report, clock.now)
    identity = f"{socket.gethostname()}_{secrets.token_hex(4)}"
    async with AsyncExitStack() as stack:
        client = await stack.enter_async_context(Client(settings.access))
        election = LeaderElection(client, settings.namespace, LEASE, identity, log, clock)
        new_manager = partial(
            Manager,
            client=client,
            daemon=await stack.enter_async_context(aclosing(InternalClient(settings.socket))),
            namespace=settings.namespace,
            recorder=EventRecorder(client, settings.namespace, identity, log, clock),
            log=log,
            clock=clock,
            still_leads=election.still_leads,
        )
        if settings.http is not None:
            await stack.enter_async_context(serving(election, *settings.http))
        always = new_manager()
        webhook.register(always, AdmissionReviews(client).decide, settings.webhook_port)
        await stack.enter_async_context(in_background(always.run()))
        await election.run(lambda: _lead(new_manager(), settings))


async def _lead(manager: Manager, settings: Settings) -> None:
    register(manager, settings)
    await manager.run()


def register(manager: Manager, settings: Settings) -> None:
    """Adds the controllers of a leader. They resign if their daemon does not serve for long."""
    machine_claims.register(manager, settings.address_spaces)
    network_instances.register(manager, is_private=settings.only_claims)
    unserved.register(manager)
    if settings.only_claims:
        daemon_check.register(manager)
    else:
        nodes.register(manager, settings.grace_s, settings.outside)
        pools.register(manager, pod_network=settings.pod_network)
        ipam_claims.register(manager)
        stateful_sets.register(manager)
        services.register(manager)
        if settings.pod_network:
            network_condition.register(manager)
            network_policies.register(manager)
        if settings.secondary_networks:
            secondary_networks.register(manager)
