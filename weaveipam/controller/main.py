"""
Runs the controller. Several can run, and one of them works.

Its rights at the API server:

| object | verbs | reason |
| --- | --- | --- |
| Lease `weaveipam-controller` | get, update | elects one of several controllers |
| Nodes | list, watch | the daemons of deleted ones are removed |
| Pods | list | a daemon that lost its disk is removed when no pod has its addresses |
| Pods of its namespace | watch | shows on which nodes the routes are ready |
| status of Nodes | patch | clears the condition `NetworkUnavailable` there |
| ConfigMap `weaveipam-nodes` | get, update | stores on which Node each daemon runs |
| ConfigMap `weaveipam-cluster` | get, update | allows another cluster once all nodes were deleted |
| DaemonSet `weaveipam` | get | its UID, so that `kubectl describe` shows the events |
| Events | create, patch | messages for operators; a repeated one gets a new time |
| NetworkPolicies | list, watch | each gets a warning that it has no effect |
| WeavePools | list, watch, create, patch, delete; patch of their status | kept equal to the cluster's pools |
| WeaveReservations | list, watch; patch of their status | their addresses are reserved in pools |
| IPAMClaims | get, list, watch | the addresses of deleted ones are released |
| CustomResourceDefinitions of these three | get | shows whether objects are deleted by an uninstallation |

It also has the rights in `deploy/claims` if the cluster has claims of machines, and those in
`deploy/claims-webhook` if the cluster has the admission webhook. Those in `deploy/services` let it serve
Services of type LoadBalancer, and those in `deploy/nephio` network instances.

The manifest contains the Lease and the ConfigMap without data, because a right to create objects would apply
to all names. If they are missing, the controller tries to create them.
"""

from __future__ import annotations

import secrets
import socket
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack, aclosing
from dataclasses import dataclass
from functools import partial

from weaveipam.client.asynchronous import Daemon
from weaveipam.client.blocking import Client as Blocking
from weaveipam.controller import daemon_check, ipam_claims, network_policies
from weaveipam.controller.cluster_pools import ClusterPools
from weaveipam.controller.events import EventRecorder
from weaveipam.controller.health import serving
from weaveipam.controller.leader_election import LeaderElection
from weaveipam.controller.log import Log
from weaveipam.controller.machine_claims.controller import MachineClaims
from weaveipam.controller.machine_claims.reviews import Reviews
from weaveipam.controller.machine_claims.spaces import Separation
from weaveipam.controller.manager import Controller, Manager, in_background
from weaveipam.controller.network_instances.controller import serve_plans
from weaveipam.controller.nodes import network_condition
from weaveipam.controller.nodes.controller import NodeController
from weaveipam.controller.nodes.removal import GRACE_S, RemovalPlanner
from weaveipam.controller.pools.controller import WeavePools
from weaveipam.controller.services.access import Access as ServicesAccess
from weaveipam.controller.services.controller import serve_services
from weaveipam.controller.webhook.rotation import SharedCertificate
from weaveipam.controller.webhook.server import PORT, Webhook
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
    address_spaces: Separation = "shared"
    """For the pools of machines that have no annotation."""
    http: tuple[str, int] | None = None
    """Host and port for health checks; None for no port."""
    webhook_port: int = PORT
    """For the admission webhook, which is served if the cluster has its objects."""


async def run(settings: Settings, report: Callable[[Report], None], clock: Clock) -> None:
    """Takes part in the election, and works while leading, until cancelled."""
    log = Log(report, clock.now)
    identity = f"{socket.gethostname()}_{secrets.token_hex(4)}"
    async with AsyncExitStack() as stack:
        client = await stack.enter_async_context(Client(settings.access))
        election = LeaderElection(client, settings.namespace, LEASE, identity, log)
        new_manager = partial(
            Manager,
            client=client,
            daemon=await stack.enter_async_context(aclosing(Daemon(settings.socket))),
            namespace=settings.namespace,
            recorder=EventRecorder(client, settings.namespace, identity, log, clock),
            log=log,
            clock=clock,
            still_leads=election.still_leads,
        )
        if settings.http is not None:
            await stack.enter_async_context(serving(election, *settings.http))
        always = new_manager()
        webhook = Webhook(
            SharedCertificate(client, settings.namespace), Reviews(client).decide, log, settings.webhook_port
        )
        always.add("webhook", lambda _: webhook.run())
        await stack.enter_async_context(in_background(always.run()))
        await election.run(lambda: lead(new_manager(), settings))


async def lead(manager: Manager, settings: Settings) -> None:
    """Runs the controllers of a leader, until cancelled or until its daemon is of no use."""
    client, recorder, log, blocking = manager.client, manager.recorder, manager.log, Blocking(settings.socket)

    async def keep_nodes(_: Controller) -> None:
        deletions = RemovalPlanner(grace_s=settings.grace_s, outside=settings.outside)
        await NodeController(client, blocking, settings.namespace, deletions, recorder, log).run()
        manager.resign()

    machines = MachineClaims(client, blocking, recorder, log, manager.still_leads, settings.address_spaces)
    manager.add("machines", lambda _: machines.run())

    plans = partial(serve_plans, client, settings.socket, recorder, log, manager.still_leads)
    manager.add("plans", lambda _: plans(is_private=settings.only_claims))

    if settings.only_claims:
        daemon_check.register(manager)
    else:
        manager.add("nodes", keep_nodes)
        network_condition.register(manager)
        manager.add("pools", lambda _: WeavePools(client, ClusterPools(blocking), recorder, log).run())
        ipam_claims.register(manager)
        access = ServicesAccess(client, blocking, settings.namespace, recorder, log, manager.still_leads)
        manager.add("services", lambda _: serve_services(access))
        network_policies.register(manager)
    await manager.run()
