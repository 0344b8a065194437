"""
The files for `clusterctl init --ipam weaveipam`, as the provider contract of Cluster API asks.

The objects are those that `kubectl` installs for Cluster API, in a namespace of their own. Their names stay.
So a cluster has one binding for the rights to serve claims, and two controllers never serve the same claim.
"""

from __future__ import annotations

from typing import Any

import yaml

from tools.release import manifests
from tools.release.images import Image
from tools.release.version import CONTRACT, METADATA, ROOT

LABEL = "ipam-weaveipam"
NAMESPACE = "weaveipam"
"""`clusterctl delete` removes only those ClusterRoles and bindings whose names begin with this one."""
_GROUP = "ipam.cluster.x-k8s.io"

Object = dict[str, Any]


def files(image: Image) -> dict[str, str]:
    """The text of each file, by its name."""
    text = yaml.safe_dump_all(components(image), sort_keys=False)
    return {"metadata.yaml": (ROOT / METADATA).read_text(), "ipam-components.yaml": text}


def components(image: Image) -> list[Object]:
    """All objects, in an order in which they can be created."""
    names = (
        "claims/cluster-api.yaml",
        *manifests.resources("claims-webhook"),
        *manifests.resources("management"),
    )
    # clusterctl refuses short names of images.
    text = manifests.joined(*names, image=image.canonical())
    text = text.replace("namespace: kube-system\n", f"namespace: {NAMESPACE}\n")
    namespace = {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}}
    objects = [namespace, *filter(None, yaml.safe_load_all(text))]
    for item in objects:
        _adapt(item)
    return objects


def _adapt(item: Object) -> None:
    labels = item["metadata"].setdefault("labels", {})
    labels["cluster.x-k8s.io/provider"] = LABEL
    match item["kind"]:
        case "CustomResourceDefinition":
            versions = (version["name"] for version in item["spec"]["versions"])
            labels[f"cluster.x-k8s.io/{CONTRACT}"] = "_".join(versions)
        case "Deployment":
            for container in item["spec"]["template"]["spec"]["containers"]:
                if container["name"] == "controller":
                    container["name"] = "manager"
        case "ValidatingWebhookConfiguration":
            # Metal3's address manager is another provider, which can be installed beside this one.
            for webhook in item["webhooks"]:
                webhook["rules"] = [rule for rule in webhook["rules"] if rule["apiGroups"] == [_GROUP]]
            item["webhooks"] = [webhook for webhook in item["webhooks"] if webhook["rules"]]
