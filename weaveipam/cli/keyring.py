"""The `weaveipam keyring` commands, which manage the keys that encrypt gossip."""

from __future__ import annotations

import secrets
from typing import IO, TYPE_CHECKING

import click

from weaveipam.cli.common import Failure, ask, common, note
from weaveipam.cli.output import Table, emit
from weaveipam.client import api
from weaveipam.client.silent_members import short_names
from weaveipam.core.protocol.keyring import KEY_BYTES, Key, format_keyring
from weaveipam.core.protocol.text import decode_text

if TYPE_CHECKING:
    from weaveipam.client import responses

FILE_BYTES_MAX = 1 << 16
"""The maximum number of bytes to read from a key file. A full keyring is far smaller."""
KEY_COLUMNS = "id used members"


@common()
@click.group()
def keyring() -> None:
    """
    Manage the keys that encrypt gossip between daemons.

    On Kubernetes, rotate replaces the key for the whole cluster. The other subcommands affect only the local
    daemon. To rotate manually, add the new key, use it, and remove the old key, completing each step on all
    hosts before you start the next. In a cluster that is not yet encrypted, the old key is called plain.
    """


@common(
    "weaveipam keyring list",
    "weaveipam keyring list -o json | jq -r '.[] | select(.members != []) | .id'",
)
@keyring.command("list")
def list_() -> None:
    """
    List the key IDs, and the members that still use another key.

    MEMBERS lists the members that have not yet sent a packet with the active key. You can safely remove a key
    once no daemon lists any members for it.
    """
    _show(ask(api.KEYS))


@common(
    "weaveipam keyring generate > new.key",
    "weaveipam keyring generate | tee new.key | weaveipam keyring add",
    remote=False,
)
@keyring.command("generate")
def generate() -> None:
    """Generate and print a new key. No daemon is required."""
    print(format_keyring([Key(secrets.token_bytes(KEY_BYTES[0]))]), end="")


@common(
    "weaveipam keyring add < new.key",
    "ssh host-7 weaveipam keyring add < new.key",
    "echo plain | weaveipam keyring add",
    remote=False,
)
@keyring.command("add")
@click.argument("file", type=click.File("rb"), default="-")
def add(*, file: IO[bytes]) -> None:
    """
    Add a key that the daemon accepts for incoming packets.

    The command reads the first key in FILE, or in standard input by default. You cannot pass the key as an
    argument, because arguments are visible to all users of the host.
    """
    try:
        text = decode_text(file.readline() if file.isatty() else file.read(FILE_BYTES_MAX))
    except ValueError as error:
        raise Failure(f"{file.name}: {error}") from None
    lines = (line.partition("#")[0].strip() for line in text.split("\n"))
    _show(ask(api.add_key(next(filter(None, lines), ""))))


@common("weaveipam keyring use 3fa1c8", remote=False)
@keyring.command("use")
@click.argument("key_id", metavar="ID")
def use(*, key_id: str) -> None:
    """Encrypt outgoing packets with this key. Add the key to all other daemons first."""
    _show(ask(api.use_key(key_id)))
    _warn_about_dead_members()


@common("weaveipam keyring remove 3fa1c8", remote=False)
@keyring.command("remove")
@click.argument("key_id", metavar="ID")
def remove(*, key_id: str) -> None:
    """Stop accepting a key. The command succeeds even if the key does not exist."""
    _show(ask(api.remove_key(key_id)))
    _warn_about_dead_members()


@common("weaveipam keyring reload", remote=False)
@keyring.command("reload")
def reload() -> None:
    """Reload the daemon's key file after another program has modified it."""
    _show(ask(api.RELOAD_KEYS))


@common(
    "weaveipam keyring rotate",
    "kubectl weaveipam keyring rotate",
    remote=False,
)
@keyring.command("rotate")
@click.option(
    "--timeout",
    type=click.FloatRange(min=0),
    default=300,
    metavar="SECONDS",
    help="Seconds to wait for all members at each step. Default: 300.",
)
def rotate(*, timeout: float) -> None:
    """
    Rotate the encryption key of a cluster on Kubernetes, or create its first key.

    Run the command in a daemon pod. It updates the Secret in three steps, and waits for all members after
    each step so that none is locked out. Dead members are reported immediately. If the command is
    interrupted, the cluster keeps working, and you can run it again.
    """
    from weaveipam.cli import key_rotation  # noqa: PLC0415 - slow to import

    key_rotation.rotate(timeout)
    _show(ask(api.KEYS))


def _warn_about_dead_members() -> None:
    """Warns about dead members, which may have missed a step of the key rotation."""
    dead = [
        member["name"]
        for member in ask(api.MEMBERS)
        if member["state"] == "dead" and not member.get("removed") and not member.get("closed")
    ]
    if dead:
        note(
            f"no response from {short_names(dead)}. A daemon without the active key is locked out, "
            "so copy the key file to its host before you start it"
        )


def _show(document: list[responses.Key]) -> None:
    emit(document, Table(KEY_COLUMNS, document))
