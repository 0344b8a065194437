"""
The program and its list of commands. A command's module is imported when the command runs.

Help must be quick: it imports neither aiohttp nor rich nor the daemon.
"""

from __future__ import annotations

import importlib
from collections.abc import Mapping

import click

from weaveipam.cli.common import common

COMMANDS: Mapping[str, tuple[str, str]] = {
    "agent": ("agent", "Run the daemon in the foreground."),
    "allocate": ("allocate", "Allocate addresses, or return what the key already has."),
    "allocations": ("allocations", "List the allocations of this daemon, or of others."),
    "announcements": (
        "announcements",
        "Show which node announces each address of a Service, or why none does.",
    ),
    "backup": ("backup.commands", "Back up the cluster's pools and durable allocations, or restore them."),
    "check": ("check.command", "Check this daemon, and what it knows of the others."),
    "claim": ("allocate", "Allocate exactly this address."),
    "cni": ("cni", "Install or remove the CNI program."),
    "completion": ("completion", "Print a script that completes commands in your shell."),
    "config": ("config", "Print the configuration that the daemon runs with."),
    "conflicts": ("conflicts", "List addresses that are in use twice, foreign or lent."),
    "controller": (
        "controller",
        "Serve a Kubernetes cluster: its nodes, pools, Services, machines and network instances.",
    ),
    "demo": ("demo", "Show a cluster of three daemons that is cut in two and heals."),
    "docker": ("docker", "Give addresses to Docker's containers, beside the daemon on this host."),
    "events": ("events", "Show what happened to members, pools and addresses, as this daemon saw it."),
    "fill": ("fill", "Allocate addresses for the claims in resource files, and write them into the files."),
    "grpc": ("grpc", "Serve the gRPC API, beside the daemon on this host."),
    "history": ("history", "Show who had an address, or which addresses a key, pod or container had."),
    "idle-names": ("idle_names", "List the sticky names that nothing uses, or free them."),
    "import": ("imports.commands", "Take over the addresses that another address manager has given out."),
    "join": ("leave", "Join the cluster again after a leave."),
    "keyring": ("keyring", "Manage the keys that seal packets between daemons."),
    "leave": ("leave", "Leave the cluster for good, and end the daemon."),
    "lookup": ("allocations", "Find who has an address, or the addresses of a key or pod."),
    "members": ("status", "List the daemons of the cluster, as this daemon sees them."),
    "netbox": ("netbox", "Take blocks from NetBox, and write allocations back."),
    "network": ("network", "Create, delete and list networks."),
    "peer": ("peer", "Remove daemons that are gone for good."),
    "pool": ("pool", "Create, change and delete pools."),
    "pools": ("status", "List the pools, and how full they are in the whole cluster."),
    "release": ("allocate", "Release the addresses of a key, or an address."),
    "reload": ("config", "Have the daemon read its configuration again."),
    "restored": ("restored", "Mark the data directory as restored from a snapshot or backup."),
    "ring": ("status", "Show which daemon owns which addresses."),
    "routes": ("routes", "Keep this host's routes to pods on other nodes."),
    "status": ("status", "Show the state of this daemon."),
    "support-bundle": (
        "support_bundle",
        "Write the state of this daemon and of the cluster to an archive, without keys and tokens.",
    ),
    "token": ("tokens", "Create, list and revoke tokens for clients on other hosts."),
    "ui": ("ui", "Show the whole cluster in a browser, on this host only."),
    "uninstall": ("uninstall", "Remove everything that weaveipam has put on this host."),
}
"""Module and description of each command."""


class LazyGroup(click.Group):
    """A group that imports its commands when they are needed."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        """The names of the commands, sorted."""
        return sorted((*COMMANDS, *super().list_commands(ctx)))

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Imports a command."""
        if cmd_name not in COMMANDS:
            return super().get_command(ctx, cmd_name)
        module = importlib.import_module(f"weaveipam.cli.{COMMANDS[cmd_name][0]}")
        commands = (value for value in vars(module).values() if isinstance(value, click.Command))
        return next(command for command in commands if command.name == cmd_name)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:  # noqa: ARG002 - click's
        """Writes the list of commands for the help, without importing them."""
        with formatter.section("Commands"):
            formatter.write_dl([(name, COMMANDS[name][1]) for name in sorted(COMMANDS)])


@common()
@click.group(
    cls=LazyGroup, context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 110}
)
def program() -> None:
    """
    IP addresses for a cluster, with no central store.

    Most commands ask the daemon on this host, through its socket, or another one with --host. Exit status: 0
    done, 1 refused or failed, 2 wrong usage, 3 the daemon cannot be reached, 4 a check found problems.
    """
