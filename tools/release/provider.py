"""
Builds the files for `clusterctl init --ipam weaveipam`, according to the Cluster API provider contract.

The provider consists of the same objects as the `kubectl` installation for Cluster API, moved to their own
namespace. The objects keep their names, so a cluster has only one binding for the RBAC permissions to serve
claims, and two controllers never serve the same claim.
"""

from __future__ import annotations

from typing import Any

import yaml

from tools.release import manifests
from tools.release.images import Image
from tools.release.version import CONTRACT, METADATA, ROOT

LABEL = "ipam-weaveipam"
NAMESPACE = "weaveipam"
"""
The provider's namespace. `clusterctl delete` removes only ClusterRoles and bindings with this name prefix.
"""
_GROUP = "ipam.cluster.x-k8s.io"

Object = dict[str, Any]


def files(image: Image) -> dict[str, str]:
    """Returns the content of each provider file, by file name."""
    text = yaml.safe_dump_all(components(image), sort_keys=False)
    return {"metadata.yaml": (ROOT / METADATA).read_text(), "ipam-components.yaml": text}


def components(image: Image) -> list[Object]:
    """Returns all objects of the provider, in an order in which they can be created."""
    names = (
        "claims/cluster-api.yaml",
        *manifests.resources("claims-webhook"),
        *manifests.resources("management"),
    )
    # clusterctl rejects image references that are not fully qualified.
    text = manifests.joined(*names, image=image.canonical())
    text = text.replace("namespace: kube-system\n", f"namespace: {NAMESPACE}\n")
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}}
    objects = [namespace, *filter(None, yaml.safe_load_all(text))]
    for item in objects:
        _adapt(item)
    return objects


def _adapt(item: Object) -> None:
    """Adapts a Kubernetes object to the provider contract, in place."""
    labels = item["metadata"].setdefault("labels", {})
    labels["cluster.x-k8s.io/provider"] = LABEL
    match item["kind"]:
        case "CustomResourceDefinition":
            versions = (version["name"] for version in item["spec"]["versions"])
            labels[f"cluster.x-k8s.io/{CONTRACT}"] = "_".join(versions)
        case "Deployment":
            for container in item["spec"]["template"]["spec"]["containers"]:
                if container["name"] == "controller":
                    # clusterctl expects the provider's main container to have this name.
                    container["name"] = "manager"
        case "ValidatingWebhookConfiguration":
            # Keep only the Cluster API rules, because Metal3's IPAM is a separate provider that can be
            # installed alongside this one.
            for webhook in item["webhooks"]:
                webhook["rules"] = [rule for rule in webhook["rules"] if rule["apiGroups"] == [_GROUP]]
            item["webhooks"] = [webhook for webhook in item["webhooks"] if webhook["rules"]]
