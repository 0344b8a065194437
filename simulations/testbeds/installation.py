"""
Installs weaveipam's Kubernetes objects on a bare API server, to test the daemons' API requests.

No controller manager runs there, so this module also writes what Kubernetes' controllers normally would: the
Service's EndpointSlice and the DaemonSet's status.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import yaml

from simulations.testbeds.waiting import async_wait_until
from weaveipam.kube.client import (
    CONFIG_MAPS,
    DAEMON_SETS,
    IPAM_CLAIMS,
    LEASES,
    Client,
    ExistsError,
    Kind,
    NotFoundError,
)
from weaveipam.kube.discovery import DAEMON_SET, SERVICE, SLICES
from weaveipam.kube.objects import DEFINITIONS

NAMESPACE = "kube-system"
ACCOUNT = "weaveipam"
MANIFESTS = Path("deploy/kubernetes").absolute()
"""The manifest directory. Tests and benchmarks are expected to start in the root of the checkout."""

_ACCOUNTS = Kind("serviceaccounts")
_RBAC = "rbac.authorization.k8s.io"
_LABELS = {"app.kubernetes.io/name": "weaveipam"}
_KINDS = {
    "ServiceAccount": _ACCOUNTS,
    "ClusterRole": Kind("clusterroles", _RBAC),
    "ClusterRoleBinding": Kind("clusterrolebindings", _RBAC),
    "Role": Kind("roles", _RBAC),
    "RoleBinding": Kind("rolebindings", _RBAC),
    "Lease": LEASES,
    "ConfigMap": CONFIG_MAPS,
    "DaemonSet": DAEMON_SETS,
    "Deployment": Kind("deployments", "apps"),
    "Secret": Kind("secrets"),
    "Service": Kind("services"),
    "ValidatingWebhookConfiguration": Kind("validatingwebhookconfigurations", "admissionregistration.k8s.io"),
    "CustomResourceDefinition": DEFINITIONS,
}


async def install(client: Client, addresses: Mapping[str, str]) -> str:
    """
    Creates all the objects that the daemons on the given nodes need.

    Args:
        client: A client with administrator credentials.
        addresses: The IP address of each node, keyed by node name.

    Returns:
        A token for the daemons' service account, which has the RBAC permissions from the manifests.
    """
    await apply(client, MANIFESTS / "cluster.yaml")
    template = {
        "metadata": {"labels": _LABELS},
        "spec": {"containers": [{"name": "weaveipam", "image": "weaveipam"}]},
    }
    daemon_set = {
        "metadata": {"name": DAEMON_SET},
        "spec": {"selector": {"matchLabels": _LABELS}, "template": template},
    }
    await _create(client, DAEMON_SETS, daemon_set, NAMESPACE)
    await schedule(client, len(addresses))
    await _create(client, SLICES[0], slice_of(addresses), NAMESPACE)
    await apply(client, MANIFESTS / "rbac.yaml")
    return await _token(client, ACCOUNT)


async def install_controller(client: Client, manifests: Path, kubeconfig: str) -> str:
    """
    Creates the controller's objects, and the CRDs for the resources that it manages.

    Args:
        client: A client with administrator credentials.
        manifests: The directory that contains `controller.yaml` and `objects.yaml`.
        kubeconfig: The text of the administrator's kubeconfig.

    Returns:
        The text of a kubeconfig for the controller's service account.
    """
    await apply(client, manifests / "objects.yaml", manifests / "controller.yaml")
    config = yaml.safe_load(kubeconfig)
    config["users"][0]["user"] = {"token": await _token(client, "weaveipam-controller")}
    return str(yaml.safe_dump(config))


async def apply(client: Client, *files: Path) -> None:
    """
    Creates all objects in the given manifest files. CRDs that already exist are left unchanged.

    Leases are marked as released, as if a controller had shut down cleanly, because a Lease without a spec
    would make the next controller wait.
    """
    for file in files:
        for item in yaml.load_all(file.read_text(), yaml.CSafeLoader):
            kind = _KINDS[item["kind"]]
            if kind is LEASES:
                item["spec"] = {"holderIdentity": ""}
            if kind is DEFINITIONS:
                await define(client, item)
            else:
                await _create(client, kind, item, item["metadata"].get("namespace"))


async def define(client: Client, *definitions: dict[str, Any]) -> None:
    """
    Creates any missing CRDs, and waits until the API server serves them.

    Raises:
        TimeoutError: a CRD was not served in time.
    """
    for definition in definitions:
        with contextlib.suppress(ExistsError):  # reuse it, because deleting a CRD is slow
            await client.create(DEFINITIONS, definition)
    for definition in definitions:
        spec = (await client.get(DEFINITIONS, definition["metadata"]["name"]))["spec"]
        for version in spec["versions"]:
            if version["served"]:
                await wait_served(client, Kind(spec["names"]["plural"], spec["group"], version["name"]))


async def wait_served(client: Client, kind: Kind) -> None:
    """Waits until the API server serves a resource kind."""
    await async_wait_until(lambda: client.listing(kind), f"{kind.plural} are served", ignoring=NotFoundError)


def claims_definition() -> dict[str, Any]:
    """Returns the IPAMClaim CRD, as defined by upstream version 0.5.1."""
    text = {"type": "string"}
    condition = {"type": "object", "x-kubernetes-preserve-unknown-fields": True}
    status = {
        "ips": {"type": "array", "items": text},
        "ownerPod": {"type": "object", "properties": {"name": text}},
        "conditions": {"type": "array", "items": condition},
    }
    fields = {
        "spec": {
            "type": "object",
            "properties": {"network": text, "interface": text},
            "required": ["interface", "network"],
        },
        "status": {"type": "object", "properties": status, "required": ["ips"]},
    }
    version = {
        "name": IPAM_CLAIMS.version,
        "served": True,
        "storage": True,
        "subresources": {"status": {}},
        "schema": {"openAPIV3Schema": {"type": "object", "properties": fields}},
    }
    plural, group = IPAM_CLAIMS.plural, IPAM_CLAIMS.group
    names = {"plural": plural, "singular": "ipamclaim", "kind": IPAM_CLAIMS.name}
    spec = {"group": group, "scope": "Namespaced", "names": names, "versions": [version]}
    metadata = {
        "name": f"{plural}.{group}",
        "annotations": {"api-approved.kubernetes.io": "unapproved, for a test"},
    }
    return {"metadata": metadata, "spec": spec}


async def schedule(client: Client, count: int) -> None:
    """Sets the desired number of pods in the DaemonSet's status."""
    status = {
        "observedGeneration": 1,
        "desiredNumberScheduled": count,
        "currentNumberScheduled": count,
        "numberMisscheduled": 0,
        "numberReady": 0,
    }
    await client.patch(DAEMON_SETS, f"{DAEMON_SET}/status", {"status": status}, NAMESPACE)


def slice_of(addresses: Mapping[str, str]) -> dict[str, Any]:
    """Builds the EndpointSlice for the daemons' Service. `addresses` maps node names to IP addresses."""
    return {
        "metadata": {"name": f"{SERVICE}-1", "labels": {"kubernetes.io/service-name": SERVICE}},
        "addressType": "IPv4",
        "ports": [{"name": "gossip-udp", "port": 6783, "protocol": "UDP"}],
        "endpoints": [{"addresses": [address], "nodeName": name} for name, address in addresses.items()],
    }


async def _create(client: Client, kind: Kind, item: dict[str, Any], namespace: str | None) -> None:
    """Creates an object, replacing any copy that an earlier test has left on the same API server."""
    try:
        await client.create(kind, item, namespace)
    except ExistsError:
        name = item["metadata"]["name"]
        # Patch service accounts and roles in place. The API server caches them, and would briefly reject
        # requests if they were deleted and recreated.
        if kind is _ACCOUNTS or kind.group == _RBAC:
            await client.patch(kind, name, item, namespace)
        else:
            await client.delete(kind, name, namespace)
            await client.create(kind, item, namespace)


async def _token(client: Client, account: str) -> str:
    response = await client.create(Kind(f"serviceaccounts/{account}/token"), {"spec": {}}, NAMESPACE)
    return str(response["status"]["token"])
