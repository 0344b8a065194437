"""Recognizes the pods in which KubeVirt runs virtual machines."""

from __future__ import annotations

import re

_LAUNCHER = re.compile(r"([^/]*/virt-launcher-.+-)[a-z0-9]{5}")
GENERATED_MAX = 63
"""The maximum length of a generated pod name. Kubernetes truncates the part before the random suffix."""


def machine_of(pod: str) -> str:
    """
    Returns a pattern that identifies a pod's virtual machine, or "" if the pod does not run one.

    KubeVirt runs a VM in a pod named `virt-launcher-MACHINE-` plus five random characters, and a VM has two
    such pods during a live migration. `pod` is `NAMESPACE/NAME`, and the pattern replaces its suffix with
    `*`.

    Names of the maximum length are ignored, because they may be truncated, and different VMs could then have
    the same pattern.
    """
    launcher = _LAUNCHER.fullmatch(pod)
    return f"{launcher[1]}*" if launcher and len(pod.partition("/")[2]) < GENERATED_MAX else ""
