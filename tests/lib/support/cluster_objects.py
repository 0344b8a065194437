"""Objects in the formats of Calico, whereabouts and Multus, for tests of imports."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

Object = dict[str, Any]


def container(number: int) -> str:
    """An id as container runtimes give it."""
    return f"{number:064x}"


def owner(handle: str, **attributes: str) -> Object:
    """An entry in `attributes` of a block of Calico."""
    return {"handle_id": handle, "secondary": attributes}


def pod_owner(number: int, node: str, pod: str) -> Object:
    """Returns a pod's entry in the `attributes` of a Calico block. The pod is given as `NAMESPACE/NAME`."""
    namespace, _, name = pod.partition("/")
    return owner(f"k8s-pod-network.{container(number)}", namespace=namespace, pod=name, node=node)


def block(cidr: str, node: str, owners: Mapping[int, Object], size: int = 64) -> Object:
    """An `IPAMBlock` of Calico, with the owners of addresses by their position."""
    places = {position: index for index, position in enumerate(owners)}
    return {
        "apiVersion": "crd.projectcalico.org/v1",
        "kind": "IPAMBlock",
        "metadata": {"name": cidr.replace(".", "-").replace(":", "-").replace("/", "-")},
        "spec": {
            "affinity": f"host:{node}" if node else "virtual:load-balancer",
            "allocations": [places.get(position) for position in range(size)],
            "attributes": list(owners.values()),
            "cidr": cidr,
            "deleted": False,
            "strictAffinity": False,
            "unallocated": [position for position in range(size) if position not in places],
        },
    }


def calico_pool(name: str, cidr: str, **spec: object) -> Object:
    """An `IPPool` of Calico."""
    usual = {"blockSize": 26, "nodeSelector": "all()", "vxlanMode": "Always", "natOutgoing": True}
    return {
        "apiVersion": "crd.projectcalico.org/v1",
        "kind": "IPPool",
        "metadata": {"name": name},
        "spec": {"cidr": cidr} | usual | spec,
    }


def reservation(*cidrs: str) -> Object:
    """An `IPReservation`, as `calicoctl` prints it."""
    return {
        "apiVersion": "projectcalico.org/v3",
        "kind": "IPReservation",
        "metadata": {"name": "printers"},
        "spec": {"reservedCIDRs": list(cidrs)},
    }


def range_pool(cidr: str, allocations: Mapping[int, tuple[int, str]], **more: str) -> Object:
    """An `IPPool` of whereabouts, with the container and pod of each position."""
    return {
        "apiVersion": "whereabouts.cni.cncf.io/v1alpha1",
        "kind": "IPPool",
        "metadata": {"name": cidr.replace("/", "-").replace(":", "-"), "namespace": "kube-system"},
        "spec": {
            "range": cidr,
            "allocations": {
                str(position): {"id": container(number), "podref": pod, **more}
                for position, (number, pod) in allocations.items()
            },
        },
    }


def pod(name: str, node: str, *networks: Object) -> Object:
    """A pod, given as `NAMESPACE/NAME`, with the networks that Multus has noted."""
    namespace, _, short_name = name.partition("/")
    status = {"k8s.v1.cni.cncf.io/network-status": json.dumps(networks)} if networks else {}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"namespace": namespace, "name": short_name, "annotations": status},
        "spec": {"nodeName": node, "containers": [{"name": "main", "image": "busybox"}]},
    }


def attachment_definition(name: str, /, **config: object) -> Object:
    """A `NetworkAttachmentDefinition` of Multus, given as `NAMESPACE/NAME`."""
    namespace, _, short_name = name.partition("/")
    return {
        "apiVersion": "k8s.cni.cncf.io/v1",
        "kind": "NetworkAttachmentDefinition",
        "metadata": {"namespace": namespace, "name": short_name},
        "spec": {"config": json.dumps({"cniVersion": "0.3.1", "type": "macvlan"} | config)},
    }


def as_list(*objects: Object) -> Object:
    """A list, as `kubectl get` prints it."""
    return {"apiVersion": "v1", "kind": "List", "metadata": {"resourceVersion": ""}, "items": list(objects)}
