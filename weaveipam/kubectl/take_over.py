"""The command `take-over`, which removes the status and finalizers that another load balancer has left."""

from __future__ import annotations

import argparse
import json
import re
import signal
from collections.abc import Collection, Iterator

from weaveipam.kube.service_classes import served_classes
from weaveipam.kube.service_finalizers import leftover_finalizers
from weaveipam.kubectl.invocation import PROGRAM, Invocation, PluginError, note, printable
from weaveipam.kubectl.objects import list_objects, qualified_name, read_json
from weaveipam.kubectl.pods import choose_pod
from weaveipam.kubectl.preflight.cluster import Cluster
from weaveipam.kubectl.preflight.reader import Object, Reader
from weaveipam.kubectl.renumbering import call_service, renumber
from weaveipam.kubectl.take_over_check import AnnouncementCheck
from weaveipam.kubectl.take_over_plan import KUBE_VIP_CLASS, ServiceStep, TakeOverPlanner

_HOW_TO_STOP = {
    "ServiceLB": "Restart all K3s servers with --disable=servicelb",
    "kube-vip": "Set svc_enable=false in its manifest",
    "PureLB": "Delete its Deployment and its DaemonSet",
    "Cilium's LB-IPAM": "Disable it",
}


def take_over(invocation: Invocation) -> int:
    """Runs the command, and returns its exit status. Raises PluginError."""
    options, cluster = _parse_take_over(invocation), Cluster(Reader(invocation))
    settings = _read_config_map(invocation, "weaveipam-services", "confirm that Services are enabled")
    addresses = cluster.node_addresses
    pod = choose_pod(invocation).name
    check = AnnouncementCheck(invocation, pod)
    planner = TakeOverPlanner(
        _read_service_pools(invocation, pod),
        served_classes(settings),
        addresses,
        options.renumber,
        cluster.control_plane_addresses,
    )
    services = [
        it for it in list_objects(invocation, "/api/v1/services") if it["spec"]["type"] == "LoadBalancer"
    ]
    steps = [planner.plan(service) for service in _select_services(services, options.names, planner.classes)]
    obstacles = [*planner.find_conflicts(steps), *planner.find_shortages(steps, services)]
    if not obstacles:  # otherwise the prediction would repeat them for each Service
        obstacles += check.find_obstacles(steps, services, addresses)
    for step in steps:
        line = printable(f"{qualified_name(step.service)} {step.text}")
        if step.is_blocked:
            obstacles.append(line)
        else:
            print(
                line,
                *(f"remove finalizer {it}" for it in leftover_finalizers(step.service)),
                sep="; ",
                flush=True,
            )
    obstacles += _find_cluster_obstacles(invocation, cluster)
    if obstacles:
        raise PluginError("\n- ".join(["nothing was changed, because:", *map(printable, obstacles)]))
    if options.dry_run:
        note("this was a dry run, so nothing was changed")
        return 0
    _apply_steps(invocation, steps, check)
    return 0


def _parse_take_over(invocation: Invocation) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        "kubectl weaveipam take-over",
        description="Take over the LoadBalancer Services of K3s's ServiceLB or kube-vip: replace node IPs "
        "with addresses from a pool, and remove the old finalizers. If no node announces a new address, "
        "its Service gets the old one back. It is safe to repeat the command.",
        allow_abbrev=False,
    )
    parser.add_argument("names", nargs="*", metavar="NAMESPACE/NAME", help="default: all Services")
    parser.add_argument("--dry-run", action="store_true", help="show the result, and change nothing")
    parser.add_argument("--renumber", action="store_true", help="replace every address that is in no pool")
    return parser.parse_args(invocation.arguments_after(1))


def _read_config_map(invocation: Invocation, name: str, purpose: str) -> dict[str, str]:
    return dict(read_json(invocation.kubectl("get", "configmap", name, "-ojson"), purpose).get("data", {}))


def _read_service_pools(invocation: Invocation, pod: str) -> list[Object]:
    """Returns the pools for Services, including the pool for the ranges of service groups."""
    command = invocation.in_pod(pod, *PROGRAM, "--output=json", "pools")
    return [
        pool
        for pool in read_json(command, "list the pools")
        if pool["definition"].get("services")
        or pool["definition"].get("labels", {}).get("weaveipam.io/managed-by") == "services"
    ]


def _select_services(services: list[Object], names: list[str], classes: Collection[str]) -> list[Object]:
    """Returns the named Services, or all that belong to no third load balancer. Raises PluginError."""
    eligible = {
        qualified_name(service): service
        for service in services
        if service["spec"].get("loadBalancerClass", "") in {*classes, KUBE_VIP_CLASS}
    }
    if unknown := [name for name in names if name not in eligible]:
        raise PluginError(
            f"{unknown[0]} is not the NAMESPACE/NAME of a LoadBalancer Service that weaveipam serves"
        )
    return [service for name, service in eligible.items() if not names or name in names]


def _find_cluster_obstacles(invocation: Invocation, cluster: Cluster) -> Iterator[str]:
    for name in cluster.load_balancers:
        if name in _HOW_TO_STOP:
            yield f"{name} still serves Services. {_HOW_TO_STOP[name]}"
    if cluster.metallb_controller:
        yield "MetalLB still assigns addresses. To keep them, use: kubectl weaveipam import metallb"
    for item in list_objects(invocation, "/apis/apps/v1/deployments"):
        if "kube-vip-cloud-provider" in item["metadata"]["name"] and item["spec"]["replicas"]:
            yield f"the Deployment {qualified_name(item)} still assigns addresses. Scale it to 0 replicas"
    if cluster.nodes and len(cluster.excluded_nodes) == len(cluster.nodes):
        config = _read_config_map(invocation, "weaveipam", "read the configuration").get("config.toml", "")
        if not re.search(r"^[^#\n]*\bignore_exclude_label\s*=\s*true", config, re.MULTILINE):
            yield "no node may announce addresses. Set the Helm value services.announceFromControlPlane=true"
    if forbidden := ", ".join(cluster.reader.forbidden):
        yield f"you need RBAC permissions to read {forbidden}, which show whether another load balancer runs"


def _apply_steps(invocation: Invocation, steps: list[ServiceStep], check: AnnouncementCheck) -> None:
    """Takes over one Service at a time, so that a failure affects only one. Raises PluginError."""
    if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:
        signal.signal(signal.SIGHUP, signal.default_int_handler)  # a lost terminal needs the undo too
    check.wait([step.service for step in steps if step.keeps])
    for step in steps:
        if step.renumbers:
            renumber(invocation, step.service, check)
        if finalizers := leftover_finalizers(step.service):
            patch = json.dumps({"metadata": {"$deleteFromPrimitiveList/finalizers": finalizers}})
            call_service(invocation, "patch", step.service, f"--patch={patch}")
