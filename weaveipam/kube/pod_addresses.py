"""Reads the addresses that Kubernetes and Multus report for a pod."""

from __future__ import annotations

import json
import re
from contextlib import suppress
from typing import NamedTuple

from ring.address import Family, parse_address
from weaveipam.kube.client import Object
from weaveipam.kube.objects import condition_of

NETWORKS = "k8s.v1.cni.cncf.io/networks"
"""The annotation that requests secondary interfaces for a pod from Multus."""
NETWORK_STATUS = "k8s.v1.cni.cncf.io/network-status"
"""The annotation in which Multus reports the addresses of all of a pod's interfaces."""

TERMINAL_PHASES = ("Succeeded", "Failed")
"""The phases in which a pod's status still shows addresses that the pod no longer has."""

_REQUESTS = ("weaveipam.io/addresses", "cni.projectcalico.org/ipAddrs", "ipam.antrea.io/pod-ips", NETWORKS)
_ADDRESS = re.compile(r"[0-9a-fA-F:.]+")


class PodAddress(NamedTuple):
    """An IP address on one of a pod's interfaces."""

    pod: str
    """The pod, as `NAMESPACE/NAME`."""
    family: Family
    address: int
    nad: str = ""
    """The network that Multus reports, usually a NAD's `NAMESPACE/NAME`. Empty for `status.podIPs`."""


def has_current_addresses(pod: Object) -> bool:
    """
    Returns whether a pod certainly has the addresses in its status.

    The status is out of date while the pod starts or terminates, and while its sandbox is being replaced.
    """
    is_running = (pod.get("status") or {}).get("phase") == "Running"
    return is_running and "deletionTimestamp" not in pod["metadata"] and may_have_sandbox(pod)


def may_have_sandbox(pod: Object) -> bool:
    """Returns False if a pod's status shows that its sandbox is gone, or is about to be removed."""
    status = pod.get("status") or {}
    containers = status.get("containerStatuses") or ()
    has_exited = containers and all("terminated" in (each.get("state") or {}) for each in containers)
    has_sandbox = condition_of(pod, "PodReadyToStartContainers").get("status")
    # A pod with a duplicate IP often crashes, and keeps its sandbox while its containers are restarted.
    restarts = has_sandbox == "True" and (pod.get("spec") or {}).get("restartPolicy") == "Always"
    is_ending = status.get("phase") in TERMINAL_PHASES or (has_exited and not restarts)
    return has_sandbox != "False" and not is_ending


def requested_addresses(pod: Object) -> list[str]:
    """Returns the text that looks like addresses in the annotations with which pods request static IPs."""
    annotations = pod["metadata"].get("annotations") or {}
    return _ADDRESS.findall(" ".join(text for key, text in annotations.items() if key.endswith(_REQUESTS)))


def addresses_of(pod: Object) -> list[PodAddress]:
    """Returns the addresses that a pod uses. Terminated pods and `hostNetwork` pods have none."""
    if pod["spec"].get("hostNetwork") or pod["status"].get("phase") in TERMINAL_PHASES:
        return []
    metadata = pod["metadata"]
    name = f"{metadata['namespace']}/{metadata['name']}"
    addresses = [PodAddress(name, *parse_address(entry["ip"])) for entry in pod["status"].get("podIPs") or ()]
    with suppress(ValueError, TypeError, AttributeError, RecursionError):  # the annotation is user input
        for interface in json.loads((metadata.get("annotations") or {}).get(NETWORK_STATUS, "[]")):
            nad = str(interface.get("name", ""))
            addresses += (PodAddress(name, *parse_address(text), nad) for text in interface.get("ips") or ())
    return addresses
