"""
Recognizes the pods in which KubeVirt runs virtual machines.

KubeVirt creates a *launcher* pod when a VM starts, and another one for each live migration. The target pod
exists before the guest moves, and the pod that the guest has left, or has failed to reach, then terminates
but is not deleted. The next migration waits until only one of the VM's pods is active.

Sources, in KubeVirt as of August 2026: pkg/virt-controller/services/template.go,
pkg/virt-controller/watch/migration/migration.go, pkg/network/namescheme and pkg/network/vmispec.
"""

from __future__ import annotations

import hashlib
import re

from weaveipam.daemon.kubernetes.pod_cache import GENERATE_NAME_MAX
from weaveipam.daemon.kubernetes.pods import Pod

VM_ANNOTATION = "kubevirt.io/domain"
"""The annotation with the name of the virtual machine that runs in a pod."""
INSTANCE_LABEL = "kubevirt.io/created-by"
"""The label with the UID of a pod's VirtualMachineInstance, which lasts from the VM's start to its stop."""
MIGRATION_LABEL = "kubevirt.io/migrationJobUID"
"""The label of a pod that was created as the target of a migration."""
POD_BRIDGE_ANNOTATION = "kubevirt.io/allow-pod-bridge-network-live-migration"
"""The annotation without which a guest that has its pod's primary address cannot migrate."""

_LAUNCHER = re.compile(r"(virt-launcher-.+)[a-z0-9]{5}")
_HASH_DIGITS = 11


def launcher_prefix(pod_name: str) -> str:
    """
    Returns a launcher's name without its random suffix, or "" for any other pod.

    All pods of a VM have the same prefix. So can those of other VMs, because Kubernetes truncates it.

    >>> launcher_prefix("virt-launcher-db-x7k2p")
    'virt-launcher-db-'
    """
    launcher = _LAUNCHER.fullmatch(pod_name)
    if launcher is None:
        return ""
    prefix = launcher[1]
    return prefix if prefix.endswith("-") or len(prefix) == GENERATE_NAME_MAX else ""


def machine_of(pod: str, vm_name: str = "") -> str:
    """
    Returns a pattern that identifies a pod's virtual machine, or "" if the pod does not run a known one.

    Args:
        pod: The pod, as `NAMESPACE/NAME`. The pattern replaces its random suffix with `*`.
        vm_name: The pod's `VM_ANNOTATION`, which completes a name that may have been truncated.
    """
    namespace, _, name = pod.partition("/")
    prefix = launcher_prefix(name)
    if len(prefix) >= GENERATE_NAME_MAX:
        complete = f"virt-launcher-{vm_name}-"
        prefix = complete if complete.startswith(prefix) else ""
    return f"{namespace}/{prefix}*" if prefix else ""


def vm_name_of(pod: Pod | None) -> str:
    """Returns the name of the virtual machine in a pod, or "" if there is none or the pod is unknown."""
    return "" if pod is None else pod.annotations.get(VM_ANNOTATION, "")


def is_first_launcher(pod: Pod) -> bool:
    """Returns whether a pod's labels show that its guest has booted in it, instead of migrating to it."""
    return INSTANCE_LABEL in pod.labels and MIGRATION_LABEL not in pod.labels


def interface_for(network: str) -> str:
    """
    Returns the pod interface of the secondary network that has this name in a VM's `spec.networks`.

    >>> interface_for("blue")
    'pod16477688c0e'
    """
    return "pod" + hashlib.sha256(network.encode()).hexdigest()[:_HASH_DIGITS]
