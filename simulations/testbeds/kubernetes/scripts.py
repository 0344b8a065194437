"""Writes the wrapper scripts through which developers and tests access a test cluster."""

from __future__ import annotations

import shlex
import sys
from pathlib import Path

from simulations.testbeds.kubernetes.layout import Layout
from simulations.testbeds.kubernetes.network import Network
from simulations.testbeds.kubernetes.programs import find, program
from weaveipam.cli import kubectl_plugin

HELM, KUBECTL, NODE = "helm", "kubectl", "node"


def write(layout: Layout, network: Network) -> None:
    """
    Writes the scripts `kubectl`, `kubectl-weaveipam`, `node` and, if Helm is installed, `helm`.

    The `node` script runs a command on a node.
    """
    # All clusters have the same API server address, so each needs its own kubectl cache.
    enter = [
        "env",
        f"KUBECACHEDIR={layout.directory / 'cache'}",
        f"KUBECONFIG={layout.kubeconfig()}",  # kubectl accepts no flags before a plugin's name
        program("nsenter"),
        f"--net={network.control}",
    ]
    for name, path in {KUBECTL: program("kubectl"), HELM: find("helm")}.items():
        if path is not None:
            search = f'PATH={shlex.quote(str(layout.directory))}:"$PATH"'
            _write(layout.directory / name, f'{search} exec {shlex.join([*enter, path])} "$@"\n')
    plugin = shlex.join([sys.executable, "-I", "-S", kubectl_plugin.__file__])
    _write(layout.directory / "kubectl-weaveipam", f'exec {plugin} "$@"\n')
    _write(
        layout.directory / NODE,
        "# node NUMBER [COMMAND...]: runs a command on a node, or a shell\n"
        f"read -r pid _ < {shlex.quote(str(layout.directory))}/node-$1/processes/init || exit 1\n"
        "shift; [ $# -gt 0 ] || set -- sh\n"
        f'exec {program("nsenter")} "--target=$pid" --mount --uts --net --pid -- "$@"\n',
    )


def usage(layout: Layout) -> str:
    """Returns the usage hints that are printed when a cluster is up."""
    return (
        f"  {layout.directory / KUBECTL} get nodes\n"
        f"  {layout.directory / NODE} 1 ip route          a command on node-1; without one, a shell\n"
        f"  {layout.logs}, {layout.directory}/node-*/log"
    )


def _write(path: Path, text: str) -> None:
    path.write_text(f"#!/bin/sh\n{text}")
    path.chmod(0o755)
