"""
Reads the command-line flags of Kubernetes components, and of the servers of K3s and RKE2.

This module is part of the kubectl plugin's script, so it must run on Python 3.9 without dependencies.
"""

from __future__ import annotations

import json
from collections.abc import Sequence


def parse_flags(arguments: Sequence[str]) -> dict[str, list[str]]:
    """Returns the values of each long flag, by its name without dashes. A switch has the value `true`."""
    flags: dict[str, list[str]] = {}
    for index, argument in enumerate(arguments):
        if argument.startswith("--"):
            name, equals, value = argument[2:].partition("=")
            if not equals:
                following = arguments[index + 1] if arguments[index + 1 :] else "--"
                value = "true" if following.startswith("-") else following
            flags.setdefault(name, []).append(value)
    return flags


def is_true(text: str) -> bool:
    """Returns whether Go's flags or YAML 1.1 read a value as true."""
    return text.lower() in {"true", "t", "1", "yes", "y", "on"}


def parse_server_flags(node_args: str) -> dict[str, list[str]] | None:
    """
    Returns the flags in a Node's `node-args` annotation, or None unless that Node is a K3s or RKE2 server.

    The annotation also lists the keys of the server's configuration file as flags.

    >>> parse_server_flags('["server", "--disable", "traefik", "--disable-network-policy"]')
    {'disable': ['traefik'], 'disable-network-policy': ['true']}
    """
    try:
        arguments = [str(argument) for argument in json.loads(node_args)]
    except (ValueError, TypeError):
        return None
    return parse_flags(arguments) if "server" in arguments else None
