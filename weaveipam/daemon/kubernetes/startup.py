"""Starts the components of a daemon that use the Kubernetes API server. They all share one client."""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from contextlib import AsyncExitStack
from functools import partial
from typing import NamedTuple

from weaveipam.client.responses import AnnouncementPreview, CalicoDetection
from weaveipam.config.config import Config
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.requests import Ask, Response
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.daemon.check.cluster import (
    ClusterChecks,
)
from weaveipam.daemon.kubernetes.bgp.advertiser import Advertiser
from weaveipam.daemon.kubernetes.bootstrap import Bootstrap
from weaveipam.daemon.kubernetes.check.checker import Checker
from weaveipam.daemon.kubernetes.disk_witness import confirm_disk
from weaveipam.daemon.kubernetes.ledger_writer import LedgerWriter
from weaveipam.daemon.kubernetes.node_address import addresses_in_pools
from weaveipam.daemon.kubernetes.node_events import report_wait_reason
from weaveipam.daemon.kubernetes.node_watch import NodeWatch, stored_node_uid
from weaveipam.daemon.kubernetes.pod_cache import PodCache
from weaveipam.daemon.kubernetes.pod_locator import PodLocator
from weaveipam.daemon.kubernetes.pods import FILE_NAME as PODS_FILE
from weaveipam.daemon.kubernetes.policies.enforcer import Enforcer
from weaveipam.daemon.kubernetes.registration import Registration
from weaveipam.daemon.kubernetes.services.calico import detections
from weaveipam.daemon.kubernetes.services.driver import ElectionDriver
from weaveipam.daemon.kubernetes.services.host_ports import host_port_conflicts
from weaveipam.daemon.kubernetes.services.preview import preview
from weaveipam.daemon.kubernetes.shared_keys import SharedKeys
from weaveipam.daemon.kubernetes.workloads import WorkloadReader
from weaveipam.daemon.reload import Reloader
from weaveipam.daemon.transport.advertise import AdvertisedEndpoint
from weaveipam.kube.access import from_pod
from weaveipam.kube.client import Client
from weaveipam.kube.service_cidrs import ServiceCidr, read_service_cidrs
from weaveipam.system.tasks import Work, keep_running, stop_with


class KubernetesParts(NamedTuple):
    """
    The hooks through which the rest of the daemon uses its Kubernetes components.

    The defaults are for a daemon that runs without `--kubernetes`.
    """

    allocate: Callable[[Allocate], Awaitable[Response]]
    """Serves a client's allocation request, with the help of the Service ledger if necessary."""
    pods: PodCache | None = None
    election: ElectionDriver | None = None
    findings: Callable[[], Iterable[Problem]] = tuple
    """Returns the problems with this daemon's Node, for `weaveipam check`."""
    tasks: Mapping[str, Work] = {}
    """The tasks that change the node's state, by name. Run them only while the driver is running."""
    checks: ClusterChecks | None = None
    count_unannounced: Callable[[], int | None] = lambda: None
    """Returns the number of Service addresses that no node announces, or None if it is unknown."""
    note_revision: Callable[[], None] | None = None
    """The callback for `Driver.on_revision`."""
    preview: Callable[..., Awaitable[list[AnnouncementPreview]]] | None = None
    find_pods: Callable[[str, Collection[str], float], Awaitable[list[str]]] | None = None
    workloads: WorkloadReader | None = None
    enforcer: Enforcer | None = None
    service_cidrs: Callable[[], Awaitable[list[ServiceCidr]]] | None = None


def _calico_detections(node: NodeWatch, pods: PodCache) -> list[CalicoDetection] | None:
    """Returns how Calico detects this node's addresses, or None until the Node and its pods are read."""
    variables = pods.calico_pods()
    if node.calico is None or variables is None:
        return None
    return detections(node.calico, variables)


def _create_election(
    client: Client, config: Config, ask: Ask, node: NodeWatch, pods: PodCache
) -> ElectionDriver:
    """Returns the Service election, which reads this Node and its pods."""
    election = ElectionDriver(
        client,
        config.name,
        config.data_dir,
        ask,
        lambda: node.addresses,
        pods.is_daemon_ready,
        lambda: node.is_cordoned,
    )
    election.calico = lambda: _calico_detections(node, pods)
    return election


def _create_advertiser(
    client: Client, name: str, election: ElectionDriver, node: NodeWatch, pods: PodCache
) -> Advertiser:
    """Returns the BGP advertiser. It and the election run again whenever this Node or its pods change."""
    bgp = Advertiser(client, name, election.wake, pods.is_frr_down, lambda: node.is_network_unavailable)
    election.advertise, election.bgp_faults = bgp.advertise, lambda: bgp.health.faults

    def wake() -> None:
        election.wake()
        bgp.wake()

    node.on_change = pods.on_change = wake
    return bgp


async def start_kubernetes(
    stack: AsyncExitStack,
    reloader: Reloader,
    ask: Ask,
    report: Callable[[Report], None],
    advertised: AdvertisedEndpoint,
    keys: SharedKeys | None,
) -> KubernetesParts:
    """Opens the API client, and watches pods and Services until `stack` is closed."""
    config = reloader.running
    if not config.kubernetes:
        return KubernetesParts(allocate=ask)
    client = await stack.enter_async_context(Client(from_pod(os.environ)))
    node = NodeWatch(client, config.name, config.data_dir, ask, report)
    pods_file = None if config.wait_for_api_server else config.data_dir / PODS_FILE
    pods = PodCache(client, config.name, report, file=pods_file)
    services = _create_election(client, config, ask, node, pods)
    bgp = _create_advertiser(client, config.name, services, node, pods)
    advertised.is_service_address = services.has
    checker = Checker(client, keys, ask, services.announcing, refreshes_fast=config.preset == "test")
    stack.callback(checker.close)
    ledger = LedgerWriter(client, config.name, ask)
    enforcer = Enforcer(pods, config.data_dir, config.socket.parent)
    watches = {
        "pod cache": pods.follow,
        "Services": services.follow,
        "BGP": bgp.run,
        "policies": enforcer.run,
    }
    for name, work in watches.items():
        stop_with(stack, keep_running(name, work))

    def findings() -> list[Problem]:
        problems = addresses_in_pools(node.addresses, advertised.endpoint.host, config.socket)
        if ports := pods.crio_ports():
            problems += host_port_conflicts(config.name, ports, services.held())
        return [*problems, *services.findings(), *bgp.health.findings, *enforcer.findings()]

    tasks: dict[str, Work] = {
        **({"encryption keys": partial(keys.follow, client, ask)} if keys else {}),
        "bootstrap": lambda: Bootstrap(client, config, ask, report, lambda: reloader.running.join).run(keys),
        "registration": Registration(client, ask, stored_node_uid(config.data_dir)).run,
        "Node watch": node.run,
        "Service ledger": ledger.run,
        "disk confirmation": partial(confirm_disk, client, ask, report),
        "Node events": partial(report_wait_reason, client, config.name, ask),
    }

    def note_revision() -> None:
        services.note_revision()
        ledger.wake()

    return KubernetesParts(
        ledger.allocate,
        pods,
        services,
        findings,
        tasks,
        checker,
        services.outages,
        note_revision,
        partial(preview, client, services.read_view),
        PodLocator(client).find,
        WorkloadReader(client),
        enforcer,
        partial(read_service_cidrs, client),
    )
