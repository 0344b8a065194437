"""
The `weaveipam cni` commands, which install and uninstall the CNI plugin.

A conflist is the network configuration file that the container runtime reads. `weaveipam routes` also uses
this module, to install the conflist and to check that the runtime uses it.
"""

from __future__ import annotations

import os
import signal
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NoReturn

import click

from weaveipam.cli.common import Failure, common, failing_on, socket_flag
from weaveipam.cli.flags import log_format_of
from weaveipam.config.options import CNI_SOCKET_NAME, CNI_VERSIONS, DEFAULT_SOCKET
from weaveipam.core.protocol.findings import CNI_NOT_FIRST, Problem
from weaveipam.core.protocol.reports import Level, LoggedProblem, Report
from weaveipam.errors import ConfigError, WeaveipamError
from weaveipam.system.log import PlainLog

if TYPE_CHECKING:
    from cni.install import Example

PLUGINS_S = 10.0
"""Seconds between two checks for missing CNI plugins."""

_directory = partial(click.option, metavar="DIR", type=click.Path(path_type=Path), show_default=True)
_bin_dir = _directory(
    "--bin-dir", default=Path("/opt/cni/bin"), help="The container runtime's CNI plugin directory."
)
conf_dir_option = _directory(
    "--conf-dir", default=Path("/etc/cni/net.d"), help="The container runtime's CNI configuration directory."
)


@common(remote=False)
@click.group()
def cni() -> None:
    """Install or uninstall the CNI plugin."""


@common(
    "weaveipam cni install",
    "weaveipam cni install --bin-dir /usr/lib/cni --pool pods",
    "weaveipam cni install --network veth --pool pods",
    remote=False,
)
@cni.command("install")
@_bin_dir
@conf_dir_option
@click.option(
    "--network",
    type=click.Choice(["bridge", "routed", "veth"]),
    help="Type of pod network. bridge (the default) connects the pods on one node. routed and veth connect "
    "pods across nodes.",
)
@click.option(
    "--pool",
    "pools",
    metavar="NAME",
    multiple=True,
    help="Allocate only from this pool. If repeated, the pools are tried in order.",
)
@click.option(
    "--mtu",
    metavar="BYTES",
    type=click.IntRange(1280, 65535),
    help="MTU of pod interfaces. Default for routed and veth: the largest that fits in the VXLAN tunnel.",
)
@click.option(
    "--cni-version",
    type=click.Choice(CNI_VERSIONS),
    help="The highest CNI version in the conflist. 1.1.0 requires veth, and makes the node NotReady while "
    "its daemon is down.",
)
@click.option("--no-conflist", is_flag=True, help="Install only the binaries.")
@click.option(
    "--replace-whereabouts", is_flag=True, help="Also install the plugin in place of the whereabouts binary."
)
@click.option("--force", is_flag=True, help="Overwrite the conflist even if it was edited manually.")
@click.option("--watch", is_flag=True, help="Keep running, and reinstall the binaries if they are deleted.")
def install(  # noqa: PLR0913 - one for each option
    *,
    bin_dir: Path,
    conf_dir: Path,
    network: str | None,
    pools: tuple[str, ...],
    mtu: int | None,
    cni_version: str | None,
    no_conflist: bool,
    replace_whereabouts: bool,
    force: bool,
    watch: bool,
) -> None:
    """
    Install the CNI plugin and an example network configuration (conflist).

    With --network routed, pods can reach each other across nodes, provided that weaveipam routes or another
    program maintains the routes. This type requires the standard plugins ptp, portmap and loopback, which are
    copied from /usr/lib/cni if --bin-dir lacks them. --network veth builds the same network, but pods start
    faster because the weaveipam plugin sets up their interfaces itself.

    The conflist refers to the CNI socket in the same directory as --socket. A manually edited conflist is not
    overwritten. To upgrade, run the command again: unless you use --network or --force, the conflist keeps
    the settings that you do not specify. If there are several configurations, container runtimes use the
    first in alphabetical order, and the command prints which one that is.
    """
    from cni import install as files  # noqa: PLC0415 - keeps --help fast

    api = socket_flag() or os.environ.get("WEAVEIPAM_SOCKET")
    socket = Path(api or DEFAULT_SOCKET).absolute().with_name(CNI_SOCKET_NAME)
    example = files.Example(socket, pools, files.NetworkKind(network or "bridge"), mtu)
    with _explain_errors(conf_dir, "--conf-dir"):
        installed = None if force or network else files.installed_example(conf_dir)
    if installed is not None:
        socket = socket if api else installed.socket
        example = installed._replace(socket=socket, pools=pools or installed.pools, mtu=mtu or installed.mtu)
    if cni_version is not None:
        example = example._replace(offers_1_1=offers_1_1(cni_version, example.network, "--network"))
    with _explain_errors(bin_dir, "--bin-dir"):
        for path in files.install_programs(bin_dir, example.network, replace_whereabouts=replace_whereabouts):
            print(path)
    if not no_conflist:
        _install_conflist(conf_dir, example, force=force)
    if watch:
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(0))  # process 1 has no default handler
        sys.stdout.flush()
        keep_plugins_installed(
            bin_dir, example.network.value, PlainLog(log_format_of(None), Level.INFO, sys.stderr)
        )


def _install_conflist(conf_dir: Path, example: Example, *, force: bool) -> None:
    """Writes the conflist, and prints the outcome."""
    from cni import install as files  # noqa: PLC0415 - keeps --help fast

    with _explain_errors(conf_dir, "--conf-dir"):
        placed = files.install_conflist(conf_dir, example, force=force)
    config = files.conflist_path(conf_dir)
    if placed is None:
        click.echo(f"kept {config}, which was edited manually. To overwrite it, use --force", err=True)
    else:
        print(placed)
    _warn_about_other_configs(config, files.config_files(conf_dir))


@common("weaveipam cni uninstall", "weaveipam cni uninstall --bin-dir /usr/lib/cni --force", remote=False)
@cni.command("uninstall")
@_bin_dir
@conf_dir_option
@click.option("--force", is_flag=True, help="Also remove files that were modified or are still in use.")
def uninstall(*, bin_dir: Path, conf_dir: Path, force: bool) -> None:
    """
    Remove the CNI plugin, the example conflist, and the standard plugins that were copied with them.

    First delete the pods that have addresses from weaveipam, because the runtime needs the plugin to delete
    them. The command keeps a manually edited conflist, and binaries that another configuration uses. It
    succeeds even if the files do not exist.
    """
    from cni.install import uninstall as remove  # noqa: PLC0415 - only needed here

    with failing_on(OSError):
        removed, kept = remove(bin_dir, conf_dir, force=force)
    for path in removed:
        print(f"removed {path}")
    for path, reason in kept.items():
        click.echo(f"kept {path}: {reason}. To remove it, use --force", err=True)
    if not removed and not kept:
        click.echo(f"there is nothing to remove in {bin_dir} and {conf_dir}", err=True)


def offers_1_1(cni_version: str, network: str, option: str) -> bool:
    """
    Returns whether the conflist should offer CNI 1.1.0.

    Args:
        cni_version: The highest CNI version that the user has requested.
        network: The type of pod network.
        option: The command-line option that sets `network`, for the error message.

    Raises:
        click.UsageError: CNI 1.1.0 was requested, but this type of network does not support it.
    """
    if cni_version == "1.1.0" and network != "veth":
        raise click.UsageError(f"CNI version 1.1.0 needs {option} veth, not {network}")
    return cni_version == "1.1.0"


def install_routed_conflist(
    conf_dir: Path, api: Path, mtu: int, network: str, *, with_1_1: bool
) -> Path | None:
    """
    Writes the example conflist for a routed pod network, unless the file was edited manually.

    Args:
        conf_dir: The container runtime's CNI configuration directory.
        api: The path of the daemon's API socket.
        mtu: The MTU of pod interfaces, in bytes.
        network: `routed` or `veth`.
        with_1_1: Whether the conflist offers CNI 1.1.0.

    Returns:
        The path of the conflist, or None if a manually edited file was kept.

    Raises:
        OSError: the file cannot be written.
    """
    from cni.install import Example, NetworkKind, install_conflist  # noqa: PLC0415 - keeps --help fast

    socket = api.absolute().with_name(CNI_SOCKET_NAME)
    return install_conflist(conf_dir, Example(socket, (), NetworkKind(network), mtu, with_1_1))


def keep_plugins_installed(bin_dir: Path, network: str, log: PlainLog) -> NoReturn:
    """
    Reinstalls a network's plugins whenever one is missing.

    Raises:
        Failure: `bin_dir` is a mount of a deleted directory, which only a restart of the container replaces.
    """
    from cni import install as files  # noqa: PLC0415 - keeps --help fast

    kind = files.NetworkKind(network)
    names: list[str] = []
    while True:
        try:
            names = names or files.needed_programs(bin_dir, kind)
            if missing := files.restore_programs(bin_dir, kind, names):
                log(Report.info("cni-plugins-restored", plugins=", ".join(missing)))
            log.update("plugins", None)
        except (OSError, ConfigError) as error:
            if isinstance(error, FileNotFoundError) and not any(bin_dir.glob("*")):
                raise Failure(f"{bin_dir} was deleted. Restart the container to mount it again") from None
            summary = f"cannot reinstall a missing CNI plugin: {error}."
            step = "Delete this node's weaveipam pod"
            log.update(
                "plugins", LoggedProblem("cni-not-installed", summary, steps=(step,), level=Level.ERROR)
            )
        time.sleep(PLUGINS_S)


def explain_unused_conflist(conf_dir: Path) -> Problem | None:
    """
    Explains why the container runtime ignores our conflist, and how to fix that.

    Returns None if the runtime uses weaveipam, if our conflist is not installed, or if the files cannot be
    read.
    """
    from cni.install import config_files, conflist_path  # noqa: PLC0415 - keeps --help fast

    try:
        files, ours = config_files(conf_dir), conflist_path(conf_dir)
        if ours not in files or files[0] == ours:
            return None
        text = files[0].read_bytes()
    except OSError:
        return None
    if b"weaveipam" in text or b"multus" in text:  # Multus delegates to the next configuration
        return None
    return Problem(
        CNI_NOT_FIRST,
        (
            f"the container runtime uses the first CNI configuration file, which is {files[0].name} and not "
            f"{ours.name}."
        ),
        steps=(
            (
                "If pods use that network, migrate them without an outage: set the Helm value "
                "podNetwork.migration=true, and follow the manual."
            ),
            (
                "Otherwise remove that plugin, and run this in the runtime's directory, usually "
                f"/etc/cni/net.d: mv {files[0].name} {files[0].name}.off"
            ),
        ),
    )


@contextmanager
def _explain_errors(directory: Path, option: str) -> Iterator[None]:
    """Converts errors to a `Failure` with a remedy. `option` is the flag that sets `directory`."""
    try:
        yield
    except WeaveipamError as error:
        raise Failure(str(error)) from None
    except PermissionError as error:
        raise Failure(f"cannot write to {directory}: {error.strerror}. Run the command as root") from None
    except OSError as error:
        exists = isinstance(error, (FileExistsError, NotADirectoryError))
        reason = "it is not a directory" if exists else error.strerror
        remedy = f"If the runtime uses another directory, specify it with {option}"
        raise Failure(f"cannot write to {directory}: {reason}. {remedy}") from None


def _warn_about_other_configs(config: Path, files: Sequence[Path]) -> None:
    """
    Warns which configuration the runtime uses if `config` is not the only one.

    `files` are all the configuration files, in the order in which the runtime considers them.
    """
    others = [file for file in files if file.name != config.name]
    if not others:
        return
    if files[0] in others:
        click.echo(
            f"warning: container runtimes use {files[0]}, not {config}, because they use the first file in "
            "alphabetical order. To use weaveipam, remove that file, or set its ipam type to weaveipam",
            err=True,
        )
        return
    names = ", ".join(other.name for other in others)
    click.echo(
        f"warning: container runtimes now use {config} instead of {names}, because they use the first file "
        "in alphabetical order. To revert, run weaveipam cni uninstall",
        err=True,
    )
