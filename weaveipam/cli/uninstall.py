"""The `weaveipam uninstall` command, which removes weaveipam's files and network setup from a host."""

from __future__ import annotations

import shutil
import time
from collections.abc import Iterator, Sequence
from pathlib import Path

import click

from cni import install
from cni.attached_pods import attached_pods
from weaveipam.cli.common import Failure, common, failing_on
from weaveipam.cli.output import print_progress
from weaveipam.client import api
from weaveipam.client.errors import RefusedError, UnreachableError
from weaveipam.client.sync_transport import Transport
from weaveipam.config.options import CNI_SOCKET_NAME, DEFAULT_SOCKET
from weaveipam.config.routes import RoutesConfig

CNI_DIRECTORIES = (
    ("opt/cni/bin", "etc/cni/net.d"),
    ("var/lib/cni/bin", "run/multus/cni/net.d"),
    ("var/snap/microk8s/current/opt/cni/bin", "var/snap/microk8s/current/args/cni-network"),
    ("var/lib/rancher/k3s/data/cni", "var/lib/rancher/k3s/agent/etc/cni/net.d"),
)
"""Pairs of CNI plugin and configuration directories: the default, OpenShift's, MicroK8s's and K3s's."""
DATA_DIR = Path("/var/lib/weaveipam")
"""The daemon's default data directory."""
NAMES_SHOWN_MAX = 5
_PAUSE_S = 2.0
"""Seconds between checks with `--wait`."""


@common("weaveipam uninstall", "weaveipam uninstall --root /host --wait", remote=False)
@click.command()
@click.option(
    "--root",
    metavar="DIR",
    type=click.Path(path_type=Path, exists=True, file_okay=False),
    default=Path("/"),
    help="Mount point of the host's file system, if you run the command in a host-network container.",
)
@click.option("--wait", is_flag=True, help="Wait until the daemon and the pods have stopped.")
@click.option(
    "--force",
    is_flag=True,
    help="Also remove a manually edited CNI configuration, and continue if dockerd is down.",
)
@click.option(
    "--bin-dir", metavar="DIR", default="", help="A nonstandard CNI plugin directory. Requires --conf-dir."
)
@click.option(
    "--conf-dir",
    metavar="DIR",
    default="",
    help="A nonstandard CNI configuration directory. Requires --bin-dir.",
)
def uninstall(*, root: Path, wait: bool, force: bool, bin_dir: str, conf_dir: str) -> None:
    """
    Remove weaveipam's files and network configuration from this host.

    The command removes the CNI configuration and plugins, routes, the tunnel, firewall rules, and the
    daemon's data. It fails without removing anything if the daemon is running, or if pods or containers have
    addresses from it.

    With --wait, it waits for them instead. In the meantime, it restores a missing CNI configuration so that
    pods can be deleted, and removes CNI 1.1.0 from the configuration so that the node stays ready.
    """
    if bool(bin_dir) != bool(conf_dir):
        raise click.UsageError("--bin-dir and --conf-dir must be used together")
    cni_dirs = [(bin_dir.strip("/"), conf_dir.strip("/"))] if bin_dir else CNI_DIRECTORIES
    last = ""
    with failing_on(OSError):
        while (
            obstacle := _find_obstacle(root, cni_dirs) or _find_docker_obstacle(root, force=force)
        ) is not None:
            if not wait:
                raise Failure(obstacle)
            last = print_progress(f"waiting: {obstacle}", last)
            _restore_cni_config(root, cni_dirs)
            _keep_node_ready(root, cni_dirs)
            time.sleep(_PAUSE_S)
        for message in _remove_all(root, cni_dirs, force=force):
            print(message.replace(f"{root}/", "/") if root != Path("/") else message, flush=True)


def _find_obstacle(root: Path, cni_dirs: Sequence[tuple[str, str]]) -> str | None:
    """Describes a process or pod that must stop first, or returns None if nothing blocks the uninstall."""
    from weaveipam.routing.state import NAME, StateFile  # noqa: PLC0415 - slow to import

    socket = _host_path(root, DEFAULT_SOCKET)
    if _daemon_responds(socket):
        return "the daemon is running on this host. Stop it first"
    if socket.with_name(NAME).exists() and not StateFile(str(socket)).lock():
        return "weaveipam routes is running on this host. Stop it first"
    pods = attached_pods(root, [root / plugin_dir for plugin_dir, _ in cni_dirs])
    return f"pods have addresses from weaveipam: {_list_names(pods)}. Delete them first" if pods else None


def _find_docker_obstacle(root: Path, *, force: bool) -> str | None:
    """
    Describes the Docker containers that must stop first, or returns None if there are none.

    With `--live-restore`, containers keep running while dockerd is down. In that case, they are looked up in
    the daemon's database, unless `force` is set.
    """
    import asyncio  # noqa: PLC0415 - slow to import

    from weaveipam.cli.docker_containers import running_containers, stored_containers  # noqa: PLC0415 - slow
    from weaveipam.daemon.storage.store import STORE_NAME  # noqa: PLC0415 - slow to import

    names, advice = asyncio.run(running_containers(root / "run")), "Stop them first"
    if names is None and not force:
        names = stored_containers(_host_path(root, DATA_DIR) / STORE_NAME)
        advice = "Start dockerd, and stop them. If they are gone, use --force"
    if not names:
        return None
    return f"Docker's containers have addresses from weaveipam: {_list_names(names)}. {advice}"


def _list_names(names: Sequence[str]) -> str:
    more = f" and {len(names) - NAMES_SHOWN_MAX} more" if len(names) > NAMES_SHOWN_MAX else ""
    return ", ".join(names[:NAMES_SHOWN_MAX]) + more


def _restore_cni_config(root: Path, cni_dirs: Sequence[tuple[str, str]]) -> None:
    """Restores a missing CNI configuration, without which the container runtime cannot delete our pods."""
    # Secondary interfaces do not mean that weaveipam is the pod network.
    if not attached_pods(root, with_multus=False):
        return
    socket = Path(DEFAULT_SOCKET).with_name(CNI_SOCKET_NAME)
    for plugin_dir, config_dir in cni_dirs:
        if install.restore_conflist(root / plugin_dir, root / config_dir, socket):
            print(
                f"put a network configuration into /{config_dir}: runtimes need it to delete pods", flush=True
            )


def _keep_node_ready(root: Path, cni_dirs: Sequence[tuple[str, str]]) -> None:
    """
    Removes CNI 1.1.0 from the configuration while the daemon is down, so that runtimes stop calling STATUS.

    Those calls fail without the daemon, which makes Kubernetes evict the running pods.
    """
    if _daemon_responds(_host_path(root, DEFAULT_SOCKET)):
        return
    for _, config_dir in cni_dirs:
        if install.withdraw_1_1(root / config_dir):
            print(f"took CNI 1.1.0 out of /{config_dir}, so the node stays ready", flush=True)


def _daemon_responds(socket: Path) -> bool:
    """Returns whether a daemon responds on this socket, even if only with an error."""
    try:
        Transport(str(socket)).ask(api.STATUS.method, api.STATUS.target)
    except UnreachableError:
        return False
    except RefusedError:
        pass
    return True


def _remove_all(root: Path, cni_dirs: Sequence[tuple[str, str]], *, force: bool) -> Iterator[str]:
    """Removes all files and network configuration, and yields a message about each item."""
    from weaveipam.routing.cleanup import undo_kernel  # noqa: PLC0415 - slow to import

    for plugin_dir, config_dir in cni_dirs:
        removed, kept = install.uninstall(root / plugin_dir, root / config_dir, force=force)
        yield from (f"removed {path}" for path in removed)
        yield from (f"kept {path}: {reason}. To remove it, use --force" for path, reason in kept.items())
    yield from undo_kernel(RoutesConfig())
    for directory in (_host_path(root, DATA_DIR), _host_path(root, DEFAULT_SOCKET).parent):
        paths = list(directory.iterdir()) if directory.is_dir() else []
        for path in paths:
            if path.is_dir() and not path.is_symlink():
                shutil.rmtree(path)
            else:
                path.unlink()
        if paths:
            yield f"removed all files in {directory}"


def _host_path(root: Path, path: str | Path) -> Path:
    """Returns the location of an absolute host path when the host's file system is mounted at `root`."""
    return root / Path(path).relative_to("/")
