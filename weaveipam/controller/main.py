"""
The entry point of the controller process. Several replicas can run, but only the leader reconciles.

The process needs these RBAC permissions:

| Resource | Verbs | Purpose |
| --- | --- | --- |
| Lease `weaveipam-controller` | get, update, create, patch | elect the leader |
| Nodes | list, watch | remove the daemons of deleted Nodes |
| Pods | list | find pods with addresses from a lost disk, and nodes that have a daemon |
| Pods in its own namespace | watch | see on which nodes the routes are ready |
| Node status | patch | clear the `NetworkUnavailable` condition on those nodes |
| ConfigMap `weaveipam-nodes` | get, list, watch, update, create, patch | record the Node of each daemon |
| ConfigMap `weaveipam-cluster` | get, update | allow a new cluster to form once all nodes were deleted |
| ConfigMap `weaveipam` | list, watch | apply changes to the configured pools |
| ConfigMap `weaveipam-pools` | get, update, create, patch | record the last applied pools |
| DaemonSet `weaveipam` | get, list, watch | read its UID, its annotations and its number of pods |
| Events | create, patch | report to operators, and count repeated events |
| NetworkPolicies | list, watch | warn that a policy has no effect |
| WeavePools | list, watch, create, patch, delete; patch status | sync them with the cluster's pools |
| WeaveReservations | list, watch; patch status | reserve their addresses in the pools |
| IPAMClaims | get, list, watch | release the addresses of deleted claims |
| the CRDs of the last three kinds | get | detect that objects are being deleted by an uninstall |
| the CRDs, ConfigMap and webhook of optional features | list, watch | notice when a feature is installed |

Optional features bring their own permissions: `deploy/claims` for machine claims, `deploy/claims-webhook` for
the admission webhook, `deploy/services` for Services of type LoadBalancer, `deploy/nephio` for network
instances, and `deploy/secondary-networks` for NetworkAttachmentDefinitions. `deploy/addon` removes the
permissions that only the pod network needs.

The manifest contains the Lease and the ConfigMap as empty objects, so that an uninstall deletes them. The
controller creates them if they are missing, because some tools, such as Argo CD, do not apply Leases.
"""

from __future__ import annotations

import asyncio
import importlib
import secrets
import socket
from collections.abc import Callable
from contextlib import AsyncExitStack, aclosing
from functools import partial
from pathlib import Path

from weaveipam.client.internal_client import InternalClient
from weaveipam.controller.events import EventRecorder
from weaveipam.controller.health import serve_health
from weaveipam.controller.leader_election import LeaderElection
from weaveipam.controller.log import Log
from weaveipam.controller.machine_claims.admission import AdmissionReviews
from weaveipam.controller.manager import Manager
from weaveipam.controller.settings import Settings
from weaveipam.controller.webhook import server as webhook
from weaveipam.core.protocol.effects import Report
from weaveipam.kube.client import Client
from weaveipam.kube.discovery import LEASE, Discovery
from weaveipam.system.clock import Clock
from weaveipam.system.tasks import in_background, supervising


async def run(settings: Settings, report: Callable[[Report], None], clock: Clock) -> None:
    """Takes part in the leader election and runs the controllers while leading, until it is cancelled."""
    log = Log(report, clock.now)
    identity = f"{socket.gethostname()}_{secrets.token_hex(4)}"
    async with AsyncExitStack() as stack:
        stack.enter_context(supervising(report))
        client = await stack.enter_async_context(Client(settings.access))
        discovery = None if settings.only_claims else Discovery(client, settings.namespace)
        election = LeaderElection(client, settings.namespace, LEASE, identity, log, clock, discovery)
        new_manager = partial(
            Manager,
            client=client,
            daemon=await stack.enter_async_context(aclosing(InternalClient(settings.socket))),
            namespace=settings.namespace,
            recorder=EventRecorder(client, settings.namespace, identity, log, clock),
            log=log,
            clock=clock,
            still_leads=election.still_leads,
            failing_until={},  # shared, so that the leader also reports its webhook
        )
        if settings.http is not None:
            await stack.enter_async_context(
                serve_health(election, Path(settings.socket), clock, *settings.http)
            )
        # Every replica serves the webhook, so it has a manager that is independent of the election.
        webhook_manager = new_manager()
        webhook.register(webhook_manager, AdmissionReviews(client).decide, settings.webhook_port)
        await stack.enter_async_context(in_background(webhook_manager.run(), "webhook"))
        await election.run(lambda: _lead(new_manager(), settings))


async def _lead(manager: Manager, settings: Settings) -> None:
    # A standby saves the memory of these modules. The thread keeps the Lease renewals going meanwhile.
    leader = await asyncio.to_thread(importlib.import_module, "weaveipam.controller.leader")
    leader.register(manager, settings)
    await manager.run()
