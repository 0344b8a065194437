"""A user of the real kubectl plugin, on an API server that has no kubelets."""

from __future__ import annotations

import json
import sys
from collections.abc import Mapping
from pathlib import Path

from simulations.testbeds.hosts.processes import Daemon
from support.cluster_objects import as_list, pod
from support.kubernetes_page import Kubectl
from weaveipam.cli import kubectl_plugin

_KUBECTL = """
[ "$2" = exec ] || exec {kubectl} "$@"
until [ "$2" = --container=weaveipam ]; do shift; done
socket=$(readlink "{directory}/$1")
shift 6
exec {python} -m weaveipam --socket "$socket" "$@"
"""
"""Runs the command of `kubectl exec` locally, with the socket that a link of the pod's name points to."""


def plugin_user(kubeconfig: Path, directory: Path, daemons: Mapping[str, Daemon]) -> Kubectl:
    """Creates a ready pod `daemon-NODE` for each daemon, and returns a user whose plugin reaches them."""
    user = Kubectl(kubeconfig, directory)
    kubectl = user.run("command -v kubectl").strip()
    for name, script in (
        ("kubectl", _KUBECTL.format(kubectl=kubectl, directory=directory, python=sys.executable)),
        ("kubectl-weaveipam", f'exec {sys.executable} -I -S {kubectl_plugin.__file__} "$@"'),
    ):
        (directory / name).write_text(f"#!/bin/sh\n{script}")
        (directory / name).chmod(0o755)
    running = {"name": "weaveipam", "state": {"running": {"startedAt": "2026-01-01T00:00:00Z"}}}
    status = {"conditions": [{"type": "Ready", "status": "True"}], "containerStatuses": [running]}
    pods = []
    for node, daemon in daemons.items():
        (directory / f"daemon-{node}").symlink_to(daemon.socket)
        item = pod(f"kube-system/daemon-{node}", node)
        item["metadata"]["labels"] = {"app.kubernetes.io/name": "weaveipam"}
        item["spec"]["initContainers"] = [{"name": "cni", "image": "cni", "args": ["--replace-whereabouts"]}]
        pods.append(item)
    (directory / "daemons.json").write_text(json.dumps(as_list(*pods)))
    user.run("kubectl apply -f daemons.json")
    user.run(f"kubectl patch -f daemons.json --subresource=status -p '{json.dumps({'status': status})}'")
    return user
