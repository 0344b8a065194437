"""Shell completion: the `completion` command, and callbacks that fetch candidate names from the daemon."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TypeAlias

import click
from click.shell_completion import BashComplete, FishComplete, ShellComplete, ZshComplete

from weaveipam.cli.common import ask, common
from weaveipam.client import api

Complete: TypeAlias = Callable[[click.Context, click.Parameter, str], list[str]]
"""The type of the `shell_complete` callback of an option or argument."""

SHOWN_MAX = 100
"""The maximum number of candidates that are offered to the shell."""
_SHELLS: dict[str, type[ShellComplete]] = {"bash": BashComplete, "zsh": ZshComplete, "fish": FishComplete}


@common(
    "weaveipam completion bash > /etc/bash_completion.d/weaveipam",
    "source <(weaveipam completion zsh)",
    "weaveipam completion fish > ~/.config/fish/completions/weaveipam.fish",
    remote=False,
)
@click.command()
@click.argument("shell", type=click.Choice(sorted(_SHELLS)))
def completion(shell: str) -> None:
    """Print a shell completion script."""
    script = _SHELLS[shell](click.get_current_context().command, {}, "weaveipam", "_WEAVEIPAM_COMPLETE")
    # Avoid `source()`, which would start the shell to check its version.
    print(script.source_template % script.source_vars())


def _complete(
    list_names: Callable[[str], list[str]], context: click.Context, _param: click.Parameter, prefix: str
) -> list[str]:
    """Returns the names that start with `prefix`. `list_names` gets the prefix, but may ignore it."""
    try:
        with context.scope(cleanup=False):  # gives `ask` access to --socket and --host
            names = dict.fromkeys(list_names(prefix))
    except click.ClickException:
        return []  # an error message would garble the line that the user is typing
    return [name for name in names if name.startswith(prefix)][:SHOWN_MAX]


def _list_keys(prefix: str) -> list[str]:
    return [entry["key"] for entry in ask(api.allocations().filtering(prefix=prefix, limit=SHOWN_MAX))]


def _list_pools(prefix: str) -> list[str]:
    return [pool["name"] for pool in ask(api.POOLS.filtering(prefix=prefix, limit=SHOWN_MAX))]


complete_pool: Complete = partial(_complete, _list_pools)
complete_member: Complete = partial(_complete, lambda _: [member["name"] for member in ask(api.MEMBERS)])
complete_network: Complete = partial(_complete, lambda _: [network["name"] for network in ask(api.NETWORKS)])
complete_key: Complete = partial(_complete, _list_keys)
