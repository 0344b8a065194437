"""
Checks whether one of the controller's replicas is the leader, and explains why if none is.

The replicas elect their leader through a Kubernetes Lease, so that Lease shows whether there is a leader. If
there is none, the controller's Deployment and pods show why.
"""

from __future__ import annotations

import asyncio
from typing import NamedTuple

from weaveipam.daemon.kubernetes.check.object_helpers import age_s, get_or_none, seconds_since
from weaveipam.daemon.kubernetes.check.pods import IMAGE_PULL_S, Phase, advice, read_pods
from weaveipam.kube.client import DEPLOYMENTS, LEASES, Client, Object

NAME = "weaveipam-controller"
"""The name of the controller's Lease and Deployment, and the `app.kubernetes.io/name` label of its pods."""
LEADER_CHANGE_S = 45.0
"""Seconds for which it is normal to have no leader. Another replica takes over within 20 s."""
RENEWAL_S = 3.0
"""Seconds within which a leader renews its Lease at least once."""
_PAUSE_S = 1.0

APPLY = "Apply the manifests of weaveipam again, or upgrade its chart"


class ControllerState(NamedTuple):
    """
    The state of the controller.

    The defaults mean that a leader is expected soon, or that the state is unknown.
    """

    has_leader: bool = False
    cure: tuple[str, ...] = ()
    """How to fix the controller if it has no leader and none is expected soon. Otherwise empty."""
    why: str = ""
    """Why there is no leader, as a clause that ends a sentence."""
    is_installed: bool = True
    """False if the cluster has neither the controller's Deployment nor its Lease."""


async def read_controller(client: Client) -> ControllerState:
    """
    Returns the controller's current state. API client errors propagate.

    If the Lease looks expired, the call waits up to `RENEWAL_S` for a renewal.
    """
    namespace = client.access.namespace
    deployment = await get_or_none(client, DEPLOYMENTS, NAME, namespace)
    lease = await _read_lease(client)
    is_scaled_down = deployment is not None and deployment["spec"].get("replicas") == 0
    holder, renewed_s = (lease or {}).get("holderIdentity"), seconds_since((lease or {}).get("renewTime"))
    if deployment is None and lease is None:
        return ControllerState(cure=(f"{APPLY}.",), why=f"there is no Deployment {NAME}", is_installed=False)
    if holder and not is_scaled_down and abs(renewed_s) < LEADER_CHANGE_S:
        return ControllerState(has_leader=True)
    if (holder or not is_scaled_down) and await _wait_for_renewal(client, lease):
        return ControllerState(has_leader=True)
    kubectl = f"kubectl -n {namespace}"
    if deployment is None:
        cure: tuple[str, ...] = (
            f"{APPLY}.",
            f"If you want no controller, run `{kubectl} delete lease {NAME}`.",
        )
        return ControllerState(cure=cure, why=f"there is no Deployment {NAME}")
    if is_scaled_down:
        cure = (f"Run `{kubectl} scale deployment {NAME} --replicas=2`.",)
        return ControllerState(cure=cure, why="its Deployment is scaled to 0")
    return await explain(client, deployment, lease)


async def explain(client: Client, deployment: Object, lease: Object | None) -> ControllerState:
    """
    Explains why no pod of the Deployment is the leader. `lease` is the `spec` of the Lease.

    Returns the default state if the Deployment is so new, or the Lease so recent, that a leader is still
    expected.
    """
    namespace, pods = client.access.namespace, await read_pods(client, NAME)
    grace_s = IMAGE_PULL_S if any(pod.phase is Phase.STARTING for pod in pods) else LEADER_CHANGE_S
    if min(abs(seconds_since((lease or {}).get("renewTime"))), age_s(deployment)) < grace_s:
        return ControllerState()
    pod = max(pods, key=lambda pod: pod.phase.value)  # one working pod is enough for a leader
    if pod.phase is not Phase.RUNNING:
        cure, state = advice(pod, f"deployment/{NAME}", namespace)
        return ControllerState(cure=cure, why=f"its pod {state}")
    log = f"`kubectl -n {namespace} logs {pod.name}`"
    if lease is not None:
        return ControllerState(cure=(f"Correct the error in {log}.",), why="its pod does not renew the Lease")
    cure = (f"{APPLY}.", f"If that does not help, see {log}.")
    return ControllerState(cure=cure, why=f"its pod runs, but there is no Lease {NAME}")


async def leads_elsewhere(client: Client, host: str) -> bool:
    """Returns whether a controller on another host than `host` renews the Lease. It can take `RENEWAL_S`."""
    lease = await _read_lease(client)
    holder = (lease or {}).get("holderIdentity")
    return bool(holder) and not str(holder).startswith(f"{host}_") and await _wait_for_renewal(client, lease)


async def _read_lease(client: Client) -> Object | None:
    """Returns the `spec` of the controller's Lease, or None if there is no Lease."""
    lease = await get_or_none(client, LEASES, NAME, client.access.namespace)
    return None if lease is None else lease.get("spec") or {}


async def _wait_for_renewal(client: Client, before: Object | None) -> bool:
    """
    Returns whether the Lease is renewed within `RENEWAL_S`.

    A renewal proves that there is a leader even if a clock is wrong, so clock skew causes no finding.
    """
    clock = asyncio.get_running_loop().time
    until = clock() + RENEWAL_S
    while clock() < until:
        await asyncio.sleep(_PAUSE_S)
        lease = await _read_lease(client)
        if (
            lease
            and lease.get("holderIdentity")
            and lease.get("renewTime") != (before or {}).get("renewTime")
        ):
            return True
    return False
