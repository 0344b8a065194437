"""Finds out whether a controller leads. Its Lease decides that, and its Deployment and pods explain it."""

from __future__ import annotations

import asyncio
from typing import NamedTuple

from weaveipam.daemon.kubernetes.check.object_helpers import age_s, get_or_none, seconds_since
from weaveipam.daemon.kubernetes.check.pods import PULL_S, Phase, advice, read_pods
from weaveipam.kube.client import DEPLOYMENTS, LEASES, Client, Object

NAME = "weaveipam-controller"
"""Of the Lease, the Deployment, and the label of its pods."""
CHANGE_S = 45.0
"""Seconds without a leader that are normal. Another controller takes over after 20 s at most."""
RENEWAL_S = 3.0
"""Seconds in which a leader renews its Lease at least once."""
_PAUSE_S = 1.0

APPLY = "Apply the manifests of weaveipam again, or upgrade its chart"


class ControllerState(NamedTuple):
    """What is known of the controller. With the defaults, one is about to lead, or nothing is known."""

    leads_s: float | None = None
    """Seconds since the present leader took over. None: none leads."""
    cure: str = ""
    """Not empty if none leads, and none is about to."""
    why: str = ""
    """Why none leads, as the end of a sentence."""
    is_wanted: bool = True
    """False if the cluster has no trace of a controller."""


async def read_controller(client: Client) -> ControllerState:
    """The present state. Takes up to `RENEWAL_S` longer if none leads. Raises as `Client`."""
    namespace = client.access.namespace
    deployment = await get_or_none(client, DEPLOYMENTS, NAME, namespace)
    lease = await _read_lease(client)
    is_off = deployment is not None and deployment["spec"].get("replicas") == 0
    holder, renewed_s = (lease or {}).get("holderIdentity"), seconds_since((lease or {}).get("renewTime"))
    if deployment is None and lease is None:
        return ControllerState(None, f"{APPLY}.", f"there is no Deployment {NAME}", is_wanted=False)
    if lease and holder and not is_off and abs(renewed_s) < CHANGE_S:
        return _leading(lease)
    if (holder or not is_off) and (renewed := await _renewed(client, lease)):
        return _leading(renewed)
    kubectl = f"kubectl -n {namespace}"
    if deployment is None:
        cure = f"{APPLY}. If you want no controller, run `{kubectl} delete lease {NAME}`."
        return ControllerState(None, cure, f"there is no Deployment {NAME}")
    if is_off:
        cure = f"Run `{kubectl} scale deployment {NAME} --replicas=2`."
        return ControllerState(None, cure, "its Deployment is scaled to 0")
    return await explain(client, deployment, lease)


async def explain(client: Client, deployment: Object, lease: Object | None) -> ControllerState:
    """Why no pod of the Deployment leads, unless that is normal for now. `lease` is its `spec`."""
    namespace, pods = client.access.namespace, await read_pods(client, NAME)
    patience_s = PULL_S if any(pod.phase is Phase.STARTING for pod in pods) else CHANGE_S
    if min(abs(seconds_since((lease or {}).get("renewTime"))), age_s(deployment)) < patience_s:
        return ControllerState()
    pod = max(pods, key=lambda pod: pod.phase.value)  # one is enough to lead
    if pod.phase is not Phase.RUNNING:
        cure, state = advice(pod, f"deployment/{NAME}", namespace)
        return ControllerState(None, cure, f"its pod {state}")
    log = f"`kubectl -n {namespace} logs {pod.name}`"
    if lease is not None:
        return ControllerState(None, f"Correct the error in {log}.", "its pod does not renew the Lease")
    cure = f"{APPLY}. If that does not help, see {log}."
    return ControllerState(None, cure, f"its pod runs, but there is no Lease {NAME}")


def _leading(lease: Object) -> ControllerState:
    return ControllerState(leads_s=seconds_since(lease.get("acquireTime")))


async def _read_lease(client: Client) -> Object | None:
    """Its `spec`."""
    lease = await get_or_none(client, LEASES, NAME, client.access.namespace)
    return None if lease is None else lease.get("spec") or {}


async def _renewed(client: Client, before: Object | None) -> Object | None:
    """The Lease as soon as it is renewed; None if it is not. So a wrong clock causes no finding."""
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
            return lease
    return None
