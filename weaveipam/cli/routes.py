"""
The `weaveipam routes` command, which maintains, checks or removes the routes to pods on other nodes.

The routing logic is in `weaveipam.routing`. This module starts it and, with `--install-cni`, installs the CNI
configuration once the node is ready for pods.
"""

from __future__ import annotations

import os
import signal
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path

import click

from weaveipam.cli.cni import (
    conf_dir_option,
    explain_unused_conflist,
    install_routed_conflist,
    keep_plugins_installed,
    offers_1_1,
)
from weaveipam.cli.common import Failure, common, load_or_fail, socket_flag
from weaveipam.cli.flags import config_option, flags_of, log_format_of
from weaveipam.config.routes import ROUTES, RoutesConfig, load_routes
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.reports import Level, LoggedProblem, Report
from weaveipam.errors import ConfigError
from weaveipam.routing.lazy_imports import hide_openssl, import_messages_only, reveal_ssl
from weaveipam.system.log import PlainLog

ConflistInstaller = Callable[[int], Path | None]
"""
A function that writes the CNI configuration for a given MTU.

It is `install_routed_conflist`, with all other arguments bound.
"""


@common(
    "weaveipam routes --pool pods",
    "weaveipam routes --config /etc/weaveipam/config.toml",
    "weaveipam routes --remove",
    remote=False,
)
@click.command()
@config_option(
    "The daemon's configuration file, with a [routes] table. Flags and WEAVEIPAM_ROUTES_ variables override "
    "it."
)
@flags_of(ROUTES.options.values(), without=["cni_version"])
@click.option(
    "--remove",
    is_flag=True,
    help="Remove all routes, rules and interfaces that this command created, and exit.",
)
@click.option(
    "--install-cni", is_flag=True, help="Write the CNI configuration once the node is ready for pods."
)
@click.option(
    "--cni-network",
    type=click.Choice(["routed", "veth"]),
    default="routed",
    show_default=True,
    help="Network type for --install-cni, as in cni install --network.",
)
@flags_of([ROUTES.options["cni_version"]])
@conf_dir_option
@click.option(
    "--restore-plugins",
    metavar="DIR",
    type=click.Path(path_type=Path),
    help="Reinstall the CNI plugins of --cni-network in DIR whenever one is missing.",
)
@click.option(
    "--migration-labels",
    metavar="FILE",
    type=click.Path(path_type=Path),
    help="Delay --install-cni until the Node labels in FILE include weaveipam.io/pod-network=true.",
)
@click.option(
    "--check",
    is_flag=True,
    help="Readiness check: exit with status 0 if the process is running and all routes are installed.",
)
def routes(  # noqa: PLR0913 - one for each option
    *,
    config: Path | None,
    remove: bool,
    check: bool,
    install_cni: bool,
    cni_network: str,
    conf_dir: Path,
    restore_plugins: Path | None,
    migration_labels: Path | None,
    **flags: object,
) -> None:
    """
    Maintain this host's routes to pods on other nodes, and announce Service addresses.

    The command runs in the foreground, and requires the NET_ADMIN capability and a local daemon. Routes stay
    in place when it exits, so you can restart it at any time.
    """
    if migration_labels and not install_cni:
        raise click.UsageError("--migration-labels needs --install-cni")
    if restore_plugins and not install_cni:
        raise click.UsageError("--restore-plugins needs --install-cni")
    values = {**flags, "socket": socket_flag()}
    loaded = load_or_fail(lambda: load_routes(values, os.environ, config, allow_no_pools=remove or check))
    if check:
        _check(loaded)
    elif remove:
        _remove(loaded)
    elif install_cni:
        if not loaded.pod_network:
            raise Failure("--install-cni installs a pod network, but routes.pod_network is off. Remove one")
        with_1_1 = offers_1_1(loaded.cni_version, cni_network, "--cni-network")
        installer = partial(
            install_routed_conflist, conf_dir, Path(loaded.socket), network=cni_network, with_1_1=with_1_1
        )
        restore = partial(keep_plugins_installed, restore_plugins, cni_network) if restore_plugins else None
        _run_routes(loaded, conf_dir, installer, migration_labels, restore)
    else:
        _run_routes(loaded, conf_dir, None)


def _check(config: RoutesConfig) -> None:
    from weaveipam.routing.state import read_state  # noqa: PLC0415 - readiness probes must be fast

    state = read_state(config.socket)
    if not state.ready:
        raise Failure(f"not ready: {state.detail}")
    print(f"ready: {state.detail}")


def _remove(config: RoutesConfig) -> None:
    from weaveipam.routing.check.server import remove_socket  # noqa: PLC0415 - slow to import
    from weaveipam.routing.cleanup import undo  # noqa: PLC0415 - slow to import
    from weaveipam.routing.state import StateFile  # noqa: PLC0415 - slow to import

    try:
        if not StateFile(config.socket).lock():
            raise Failure(
                "weaveipam routes is running on this host and would restore the routes. Stop it first"
            )
        remove_socket(config.socket)
        for sentence in undo(config):
            print(sentence)
    except OSError as error:
        raise Failure(f"cannot remove routes: {error.strerror}") from None


def _run_routes(
    config: RoutesConfig,
    conf_dir: Path,
    installer: ConflistInstaller | None,
    labels: Path | None = None,
    restore: Callable[[PlainLog], None] | None = None,
) -> None:
    """
    Runs the routing loop until SIGTERM or SIGINT.

    If `installer` is not None, it is called once the node is ready for pods. `labels` is the file from
    `--migration-labels`, which delays that call until the node is labelled for migration. `restore` runs in a
    thread of its own, and the process exits if it raises an exception.
    """
    hide_openssl()
    import_messages_only()
    from weaveipam.routing.main import RoutesLoop, exit_on_thread_error  # noqa: PLC0415 - slow to import

    log = PlainLog(log_format_of(config.log_format), Level[config.log_level.upper()], sys.stderr)
    exit_on_thread_error()
    ready: Callable[[int], None] | None = partial(_install, installer, conf_dir, log) if installer else None
    if restore:
        threading.Thread(target=restore, args=(log,), name="plugins", daemon=True).start()
    checks: list[Callable[[], list[Problem]]] = [partial(_cni_findings, config, conf_dir)]
    if ready and labels:
        from cni.migration import NetworkSwitch  # noqa: PLC0415 - only needed here

        switch = NetworkSwitch(conf_dir, labels, ready, log)
        switch.start()
        ready = switch.set_ready
        checks.append(switch.findings)
    routes_loop = RoutesLoop(
        config,
        log,
        ready,
        lambda: [report for check in checks for report in check()],
        is_migrating=bool(labels),
    )
    for signal_number in (signal.SIGTERM, signal.SIGINT):
        signal.signal(signal_number, lambda *_: routes_loop.end())
    try:
        routes_loop.run(_has_successor)
    except OSError as error:
        raise Failure(f"cannot maintain routes: {error.strerror}") from None


def _has_successor() -> bool:
    """Returns whether this process is being stopped for a rollout of its DaemonSet, not an uninstall."""
    if "KUBERNETES_SERVICE_HOST" not in os.environ:
        return False
    reveal_ssl()
    import asyncio  # noqa: PLC0415 - needs much memory, and only at the exit

    from weaveipam.kube import access, rollout  # noqa: PLC0415 - as above

    with suppress(ConfigError):  # the pod has no service account
        return asyncio.run(rollout.will_be_replaced(access.from_pod(os.environ), "routes"))
    return False


def _cni_findings(config: RoutesConfig, conf_dir: Path) -> list[Problem]:
    """Returns a warning if weaveipam provides the pod network, but the runtime uses another configuration."""
    problem = explain_unused_conflist(conf_dir) if config.pod_network else None
    return [] if problem is None else [problem]


def _install(installer: ConflistInstaller, conf_dir: Path, log: PlainLog, mtu: int) -> None:
    """Writes the CNI configuration unless it was edited manually, and logs the outcome."""
    try:
        path = installer(mtu)
    except OSError as error:
        why = f"{error.filename}: {error.strerror}"
        log.update("cni", LoggedProblem("cni-not-installed", why, level=Level.ERROR))
        return
    if path is None:
        why = f"the configuration in {conf_dir} was edited manually, so it is kept"
        log.update("cni", Report.warning("cni-not-installed", why=why))
    else:
        log.update("cni", Report.info("cni-installed", path=str(path), mtu=mtu))
