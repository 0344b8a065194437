"""
The `python -m simulations kubernetes` command and its subcommands.

The other modules are imported inside the functions, so that `--help` stays fast.
"""

from __future__ import annotations

import secrets
import signal
import sys
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypeVar

import click

from simulations.options import NO_FAULTS, CommandError, examples

if TYPE_CHECKING:
    from simulations.testbeds.kubernetes.runner import Plan

F = TypeVar("F", bound=Callable[..., object])

_DEFAULT_NAME = "test"
_RANDOM_SEED_LIMIT = 10**9


def _cluster_name(_context: click.Context, _option: click.Parameter, name: str) -> str:
    from simulations.testbeds.kubernetes.layout import valid_name  # noqa: PLC0415 - keeps --help fast

    if not valid_name(name):
        raise click.BadParameter(f"{name!r} must consist of at most 31 lowercase letters, digits and hyphens")
    return name


def name_option(function: F) -> F:
    """Adds the `--name` option to a command."""
    return click.option(
        "--name",
        metavar="NAME",
        default=_DEFAULT_NAME,
        callback=_cluster_name,
        help=f"The cluster's name; clusters with different names run side by side. Default: {_DEFAULT_NAME}.",
    )(function)


def images_option(function: F) -> F:
    """Adds the `--images` option to a command."""
    return click.option(
        "--images",
        type=click.Path(exists=True, file_okay=False, path_type=Path),
        metavar="DIR",
        help="The directory with base.tar: pause and busybox. Default: they are built from busybox.",
    )(function)


def proxy_mode_option(function: F) -> F:
    """Adds the `--proxy-mode` option to a command."""
    return click.option(
        "--proxy-mode",
        type=click.Choice(["iptables", "nftables"]),
        default="iptables",
        help="The mode of kube-proxy. Default: iptables.",
    )(function)


def _fault_names(
    _context: click.Context, _option: click.Parameter, text: str | None
) -> tuple[str, ...] | None:
    if text is None:
        return None
    if text == NO_FAULTS:
        return ()
    from simulations.testbeds.kubernetes.faults import FAULTS  # noqa: PLC0415 - keeps --help fast

    names = tuple(sorted({name.strip() for name in text.split(",")}))
    for name in names:
        if name not in FAULTS:
            raise click.BadParameter(
                f"there is no fault {name!r}. Use {NO_FAULTS}, or one or more of {', '.join(FAULTS)}."
            )
    return names


@examples(
    "kubernetes                                 random faults",
    "kubernetes --seed 7 --faults daemon,partition --count 6 --nodes 5",
    "kubernetes up                              a cluster to work with",
    "kubernetes down",
)
@click.group(invoke_without_command=True)
@click.option("--seed", type=click.IntRange(min=0), metavar="S", help="Random seed. Default: a new seed.")
@click.option(
    "--nodes", type=click.IntRange(1, 200), default=3, metavar="N", help="Number of nodes. Default: 3."
)
@click.option(
    "--faults",
    metavar="A,B,C",
    callback=_fault_names,
    help=f"Inject only these faults, or {NO_FAULTS}. Default: all.",
)
@click.option(
    "--count",
    type=click.IntRange(min=0),
    default=4,
    metavar="N",
    help="Number of faults. Default: 4.",
)
@click.option(
    "--manifests",
    type=click.Path(exists=True, path_type=Path),
    metavar="PATH",
    help="The kustomization or file to apply. Default: deploy/kubernetes of this checkout.",
)
@images_option
@proxy_mode_option
@click.option("--keep", is_flag=True, help="If the run fails, keep the cluster until `down`.")
@click.option("--measure", is_flag=True, help="Measure times, memory and lost packets, without faults.")
@click.option("--clean", is_flag=True, help="Remove the leftovers of killed runs, and exit.")
@click.pass_context
def kubernetes(
    context: click.Context, /, *, clean: bool, measure: bool, keep: bool, images: Path | None, **options: Any
) -> None:
    """
    Run weaveipam on a real Kubernetes cluster on this machine, and inject random faults.

    A run starts a cluster and installs weaveipam from its manifests. After each fault it compares pods,
    daemons and kernel routes, and sends packets between all pods and to a Service. Use `up` to start a
    development cluster instead.

    Each node has its own namespaces, containerd, kubelet and kube-proxy. Requires root on Linux.
    $KUBEBUILDER_ASSETS is the directory with kube-apiserver, kube-controller-manager, kube-scheduler,
    kubelet, kube-proxy and kubectl. Other binaries, such as containerd, come from Debian's packages unless
    that directory contains them.

    A cluster's directory is /var/tmp/weaveipam-kubernetes/NAME. It contains two scripts for accessing the
    cluster: `kubectl ...` and `node NUMBER COMMAND...`.
    """
    if context.invoked_subcommand is None:
        _remove_leftovers()
        if not clean:
            from simulations.testbeds.kubernetes.session import run_plan  # noqa: PLC0415 - keeps --help fast

            _require_available(images)
            sys.exit(run_plan(_plan(images=images, **options), measuring=measure, keep=keep))


def _plan(*, seed: int | None, faults: tuple[str, ...] | None, manifests: Path | None, **others: Any) -> Plan:
    """Builds the plan for a run from the command's options, filling in the defaults."""
    from simulations.testbeds.kubernetes.faults import FAULTS  # noqa: PLC0415 - keeps --help fast
    from simulations.testbeds.kubernetes.install import shipped_manifests  # noqa: PLC0415 - as above
    from simulations.testbeds.kubernetes.programs import CannotStartError  # noqa: PLC0415 - as above
    from simulations.testbeds.kubernetes.runner import Plan  # noqa: PLC0415 - as above

    try:
        return Plan(
            seed=secrets.randbelow(_RANDOM_SEED_LIMIT) if seed is None else seed,
            faults=tuple(FAULTS) if faults is None else faults,
            manifests=manifests or shipped_manifests(),
            **others,
        )
    except CannotStartError as error:
        raise CommandError(str(error)) from None


@examples(
    "kubernetes up                              three nodes, until Ctrl-C",
    "kubernetes up --name mine --nodes 5 --detach",
)
@kubernetes.command()
@name_option
@click.option(
    "--nodes", type=click.IntRange(1, 200), default=3, metavar="N", help="Number of nodes. Default: 3."
)
@click.option("--detach", is_flag=True, help="Return when the cluster is up; it stays until `down`.")
@click.option(
    "--load", "with_image", is_flag=True, help="Also load the weaveipam image, like the `load` command."
)
@images_option
@proxy_mode_option
@click.option("--dual-stack", "is_dual_stack", is_flag=True, help="Enable IPv6 for nodes and Services too.")
def up(*, name: str, nodes: int, detach: bool, with_image: bool, images: Path | None, **variant: Any) -> None:
    """
    Start a cluster without a pod network, and print how to use it.

    Its nodes stay NotReady until you install a network.
    """
    from simulations.testbeds.kubernetes import scripts  # noqa: PLC0415 - keeps --help fast
    from simulations.testbeds.kubernetes.cluster import Cluster  # noqa: PLC0415 - as above
    from simulations.testbeds.kubernetes.layout import Variant  # noqa: PLC0415 - as above
    from simulations.testbeds.kubernetes.programs import CannotStartError  # noqa: PLC0415 - as above
    from simulations.testbeds.kubernetes.session import progress  # noqa: PLC0415 - as above

    _require_available(images)
    _remove_leftovers()
    cluster = Cluster(name)
    if cluster.exists:
        raise CommandError(f"the cluster {name} already exists; `kubernetes down --name {name}` removes it")
    is_detached = False
    try:
        cluster.start(nodes, progress(), images, with_image=with_image, variant=Variant(**variant))
        print(f"The cluster {name} is up:\n{scripts.usage(cluster.layout)}", flush=True)
        if detach:
            cluster.detach()
            is_detached = True
            return
        print("Ctrl-C removes it.", flush=True)
        signal.pause()
    except CannotStartError as error:
        raise CommandError(str(error)) from None
    except KeyboardInterrupt:
        print("removing the cluster", file=sys.stderr)
    finally:
        if not is_detached:
            cluster.stop()


@examples("kubernetes down --name mine", "kubernetes down --all")
@kubernetes.command()
@name_option
@click.option("--all", "everything", is_flag=True, help="Remove all clusters on this machine.")
def down(*, name: str, everything: bool) -> None:
    """Stop a cluster, and remove it."""
    from simulations.testbeds.kubernetes.cluster import Cluster, all_clusters  # noqa: PLC0415 - keeps --help fast

    for cluster in all_clusters() if everything else [Cluster(name)]:
        if not cluster.exists:
            raise CommandError(f"there is no cluster {name}")
        cluster.stop()


@examples(
    "kubernetes load --name mine",
    "kubernetes load --image docker.io/library/weaveipam:next",
)
@kubernetes.command()
@name_option
@click.option("--image", metavar="IMAGE", help="Full image name. Default: the image in the manifests.")
def load(*, name: str, image: str | None) -> None:
    """
    Build weaveipam's image from this installation, and load it into all nodes of a cluster.

    Only new pods use it, so restart the DaemonSet. This takes a few seconds and needs no container builder.
    The image has the entry point and paths of deploy/Dockerfile.
    """
    from simulations.testbeds.kubernetes.cluster import Cluster  # noqa: PLC0415 - keeps --help fast
    from simulations.testbeds.kubernetes.image import NAME  # noqa: PLC0415 - as above
    from simulations.testbeds.kubernetes.programs import CannotStartError  # noqa: PLC0415 - as above

    cluster = Cluster(name)
    if not cluster.exists:
        raise CommandError(f"there is no cluster {name}; `kubernetes up --name {name}` starts it")
    try:
        cluster.load(image or NAME)
    except CannotStartError as error:
        raise CommandError(str(error)) from None


def _require_available(images: Path | None) -> None:
    """Raises `CommandError` with the reason if this machine cannot run a cluster."""
    from simulations.testbeds.kubernetes.programs import why_unavailable  # noqa: PLC0415 - keeps --help fast

    reason = why_unavailable(images)
    if reason is not None:
        raise CommandError(reason)


def _remove_leftovers() -> None:
    """Removes the clusters that killed commands have left behind."""
    from simulations.testbeds.kubernetes.cluster import remove_leftovers  # noqa: PLC0415 - keeps --help fast

    for name in remove_leftovers():
        print(f"removed the cluster {name}: the command that started it was killed", file=sys.stderr)
