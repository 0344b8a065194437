"""Recognises the pods of virtual machines."""

from __future__ import annotations

import re

_LAUNCHER = re.compile(r"([^/]*/virt-launcher-.+-)[a-z0-9]{5}")
GENERATED_MAX = 63
"""Characters of a generated name. Kubernetes shortens the part before the random characters."""


def machine_of(pod: str) -> str:
    """
    The virtual machine of a pod, as the pattern `NAMESPACE/NAME*` for all its pods; empty for other pods.

    KubeVirt runs a machine in a pod that Kubernetes names `virt-launcher-MACHINE-` with five random
    characters.  While the machine moves to another node it has two such pods.

    Names of the full length are ignored, because machines with long names could have the same pattern.
    """
    launcher = _LAUNCHER.fullmatch(pod)
    return f"{launcher[1]}*" if launcher and len(pod.partition("/")[2]) < GENERATED_MAX else ""
