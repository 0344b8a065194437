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

import asyncio
import secrets
import signal
import socket
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass
from functools import partial

from weaveipam.client.blocking import Client as Daemon
from weaveipam.controller.events import EventRecorder
from weaveipam.controller.health import serving
from weaveipam.controller.ipam_claims import IpamClaims
from weaveipam.controller.leader_election import Election
from weaveipam.controller.log import Log
from weaveipam.controller.machine_claims.controller import MachineClaims
from weaveipam.controller.machine_claims.reviews import Reviews
from weaveipam.controller.machine_claims.spaces import Separation
from weaveipam.controller.network_instances.controller import serve_plans
from weaveipam.controller.network_policies import warn_of_policies
from weaveipam.controller.nodes.controller import Keeper
from weaveipam.controller.nodes.network_condition import clear_network_unavailable
from weaveipam.controller.nodes.removal import GRACE_S, Deletions
from weaveipam.controller.own_daemon import until_useless
from weaveipam.controller.parts import Part, run_beside, running
from weaveipam.controller.pool_cache import ClusterPools
from weaveipam.controller.pools.controller import WeavePools
from weaveipam.controller.services.access import Access as ServicesAccess
from weaveipam.controller.services.controller import serve_services
from weaveipam.controller.webhook.rotation import SharedCertificate
from weaveipam.controller.webhook.server import PORT, Webhook
from weaveipam.core.protocol.effects import Report
from weaveipam.kube.access import Access
from weaveipam.kube.client import Client

LEASE = "weaveipam-controller"


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """Settings of a controller."""

    access: Access
    daemon: Daemon
    """Connected to the daemon on this host."""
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


async def run(settings: Settings, report: Callable[[Report], None]) -> None:
    """Takes part in the election, and works while leading, until SIGTERM or SIGINT."""
    task = asyncio.current_task()
    assert task is not None, "this is a coroutine"
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, task.cancel)
    log = Log(report)
    identity = f"{socket.gethostname()}_{secrets.token_hex(4)}"
    with suppress(asyncio.CancelledError):
        async with AsyncExitStack() as stack:
            client = await stack.enter_async_context(Client(settings.access))
            election = Election(client, settings.namespace, LEASE, identity, log)
            recorder = EventRecorder(client, settings.namespace, identity, log)
            if settings.http is not None:
                await stack.enter_async_context(serving(election, *settings.http))

            async def keep() -> None:
                deletions = Deletions(grace_s=settings.grace_s, outside=settings.outside)
                keeper = Keeper(client, settings.daemon, settings.namespace, deletions, recorder, log)
                await keeper.run()

            async def watch_daemon() -> None:
                await until_useless(settings.daemon, log)

            async def keep_pools() -> None:
                await WeavePools(client, ClusterPools(settings.daemon), recorder, log).run()

            async def keep_claims() -> None:
                await IpamClaims(client, settings.daemon, log).run()

            async def serve_machines() -> None:
                await MachineClaims(
                    client, settings.daemon, recorder, log, election.still_leads, settings.address_spaces
                ).run()

            async def serve_webhook() -> None:
                certificate = SharedCertificate(client, settings.namespace)
                await Webhook(certificate, Reviews(client).decide, log, settings.webhook_port).run()

            await stack.enter_async_context(running({"webhook": serve_webhook}, log))
            others: dict[str, Part] = {"pools": keep_pools, "claims": keep_claims, "machines": serve_machines}
            access = ServicesAccess(
                client, settings.daemon, settings.namespace, recorder, log, election.still_leads
            )
            others["services"] = partial(serve_services, access)
            others["policies"] = partial(warn_of_policies, client, settings.namespace, recorder, log)
            others["network"] = partial(clear_network_unavailable, client, settings.namespace, log)
            if settings.only_claims:
                others = {"machines": serve_machines}
            others["plans"] = partial(
                serve_plans,
                client,
                settings.daemon.path,
                recorder,
                log,
                election.still_leads,
                is_private=settings.only_claims,
            )
            main = watch_daemon if settings.only_claims else keep
            await election.run(lambda: run_beside(main, others, log))
