"""
The root command, `weaveipam`, and the list of its subcommands.

A subcommand's module is imported only when the subcommand is used. `--help` must be fast, so it must not
import aiohttp, rich or the daemon.
"""

from __future__ import annotations

import importlib
from collections.abc import Mapping

import click

from weaveipam.cli.common import common

COMMANDS: Mapping[str, tuple[str, str]] = {
    "agent": ("agent", "Run the daemon in the foreground."),
    "allocate": ("allocate", "Allocate addresses for a key."),
    "allocations": (
        "allocations",
        "List the allocations of this daemon, another daemon, or the whole cluster.",
    ),
    "announcements": (
        "announcements",
        "Show which node announces each Service address, or why no node does.",
    ),
    "backup": ("backup.commands", "Back up the cluster's pools and durable allocations, or restore them."),
    "check": ("check.command", "Diagnose problems with this daemon or the whole cluster."),
    "claim": ("allocate", "Allocate a specific address (a static IP)."),
    "cni": ("cni", "Install or uninstall the CNI plugin."),
    "completion": ("completion", "Print a shell completion script."),
    "config": ("config", "Print the running daemon's effective configuration."),
    "confirm-disk": ("disk", "Confirm the disk of a host that has booted without its peers."),
    "conflicts": ("conflicts", "List duplicate IPs, and addresses in use on a node that does not own them."),
    "controller": (
        "controller",
        "Run the Kubernetes controller for nodes, pools, Services, machines and network instances.",
    ),
    "demo": ("demo", "Run a three-node cluster through a network partition."),
    "describe": ("describe", "Show all about a pool, Service, pod, node, address, claim, container or key."),
    "docker": ("docker", "Run the Docker IPAM driver."),
    "events": ("events", "Show this daemon's recent events about members, pools and addresses."),
    "fill": ("fill", "Allocate addresses for the claims in manifests, and write them into the files."),
    "grpc": ("grpc", "Run the gRPC API server."),
    "history": ("history", "Show the allocation history of an address, key, pod or container."),
    "idle-names": ("idle_names", "List or release unused sticky names."),
    "import": ("imports.commands", "Import existing allocations from another IPAM."),
    "join": ("leave", "Rejoin the cluster after a leave."),
    "keyring": ("keyring", "Manage the keys that encrypt gossip between daemons."),
    "leave": ("leave", "Leave the cluster permanently, and stop the daemon."),
    "lookup": ("allocations", "Look up an allocation by address, key, pod or Service."),
    "members": ("status", "List the cluster's members, as seen by this daemon."),
    "netbox": ("netbox", "Get address blocks from NetBox, and record allocations in it."),
    "network": ("network", "Create, delete and list networks."),
    "peer": ("peer", "Remove daemons that are permanently gone."),
    "pool": ("pool", "Create, change, delete and list pools."),
    "pools": ("status", "List the pools and their cluster-wide usage."),
    "release": ("allocate", "Release an allocation by key or by address."),
    "reload": ("config", "Reload the daemon's configuration."),
    "restored": ("disk", "Mark the data directory as restored from a snapshot or backup."),
    "ring": ("status", "Show which daemon owns each address range."),
    "routes": (
        "routes",
        "Maintain this host's routes to pods on other nodes, and announce Service addresses.",
    ),
    "status": ("status", "Show the health of this daemon and its cluster."),
    "support-bundle": (
        "support_bundle",
        "Collect diagnostics from this daemon and the cluster into an archive.",
    ),
    "token": ("tokens", "Create, list and revoke API tokens for remote clients."),
    "ui": ("ui", "Serve a read-only web UI for the cluster on localhost."),
    "uninstall": ("uninstall", "Remove weaveipam's files and network configuration from this host."),
    "version": ("version", "Print the version of this program."),
}
"""For each command, its module in `weaveipam.cli` and its summary for the help."""
ALIASES: Mapping[str, str] = {"nodes": "members", "peers": "members"}
"""Alternative names that users tend to try, mapped to the real command, whose help mentions them."""
SECTIONS: Mapping[str, str] = {
    "Inspect the cluster": (
        "status check describe members pools lookup allocations announcements history events conflicts ring "
        "ui support-bundle"
    ),
    "Allocate addresses": "allocate claim release idle-names fill import",
    "Manage the cluster": (
        "pool network peer leave join backup restored confirm-disk keyring token config reload"
    ),
    "Run or install a component": "agent controller routes cni docker grpc netbox uninstall",
    "Other commands": "demo completion version",
}
"""The commands under each heading of the help, separated by spaces, with the most common ones first."""


class LazyGroup(click.Group):
    """A group that imports its commands when they are needed."""

    def list_commands(self, ctx: click.Context) -> list[str]:
        """Returns the sorted names of all commands."""
        return sorted((*COMMANDS, *super().list_commands(ctx)))

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        """Imports and returns the command with this name or alias, or returns None if there is none."""
        cmd_name = ALIASES.get(cmd_name, cmd_name)
        if cmd_name not in COMMANDS:
            return super().get_command(ctx, cmd_name)
        module = importlib.import_module(f"weaveipam.cli.{COMMANDS[cmd_name][0]}")
        commands = (value for value in vars(module).values() if isinstance(value, click.Command))
        return next(command for command in commands if command.name == cmd_name)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Finds a command, and suggests one for a mistyped name. click suggests only imported commands."""
        name = args[0]
        if not name.startswith("-") and not ctx.resilient_parsing and self.get_command(ctx, name) is None:
            from weaveipam.core.protocol.wording import did_you_mean  # noqa: PLC0415 - only an error needs it

            ctx.fail(f"No such command {name!r}.{did_you_mean(name, (*COMMANDS, *ALIASES))}")
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:  # noqa: ARG002 - overrides click
        """Writes the command sections of the help, without importing the commands."""
        width = max(map(len, COMMANDS))
        for title, names in SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), COMMANDS[name][1]) for name in names.split()])


@common()
@click.group(
    cls=LazyGroup, context_settings={"help_option_names": ["-h", "--help"], "max_content_width": 110}
)
def program() -> None:
    """
    Decentralized IP address management (IPAM) for Kubernetes, containers and hosts.

    Most commands connect to the local daemon through its Unix socket. Use --host for a remote daemon.

    Exit status: 0 success, 1 the request was rejected or failed, 2 usage error or invalid configuration, 3
    the daemon is unreachable, 4 a check found problems.
    """
