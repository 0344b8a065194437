"""The `weaveipam import` commands, one for each IPAM or file format that can be imported."""

from __future__ import annotations

import functools
import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, TYPE_CHECKING, TypedDict, Unpack

import click

from weaveipam.cli import memory_budget
from weaveipam.cli.common import Failure, ask, common, failing_on
from weaveipam.cli.flags import combine_options
from weaveipam.cli.imports import lists
from weaveipam.cli.imports.addresses import ImportOptions, claim_all, show
from weaveipam.cli.imports.cluster_import import finish_import, import_cluster
from weaveipam.cli.imports.own_allocations import import_allocations, is_json
from weaveipam.cli.imports.service_pools import create_pools, print_templates
from weaveipam.cli.imports.workbooks import is_workbook
from weaveipam.cli.output import with_progress
from weaveipam.client import api
from weaveipam.integrations.migration import calico, hostlocal, metallb, whereabouts
from weaveipam.integrations.migration.entries import Findings, FormatError
from weaveipam.integrations.migration.weave import read_weave
from weaveipam.system.memory import available_bytes

if TYPE_CHECKING:
    from weaveipam.kube.client import Keep, Object

FILE_MIB_MAX = 256
"""The size limit for the file of another IPAM. Weave Net needs a few hundred bytes per address."""
LIST_MIB_DEFAULT = 64
"""The default size limit for a list of addresses, whose short lines need far more memory than disk space."""
LIST_BYTES_PER_MIB = 10 << 20
"""The memory for each MiB of a list until its rows are counted."""
METALLB_MIB_MIN = 4
"""The size of MetalLB's objects that is accepted under any memory limit."""
PARSED_BYTES_PER_MIB = 20 << 20
"""The memory for each MiB of Kubernetes objects in YAML, with a margin for a daemon in the same container."""
FILES_MAX = 1 << 20
"""The maximum number of files in a directory. host-local writes one file for each address on the host."""
_max_size = functools.partial(
    click.option,
    "--max-size",
    metavar="MIB",
    type=click.IntRange(min=1),
    show_default=True,
    help="The size limit of the file, in MiB. A larger file needs more memory.",
)

_cni_network = functools.partial(click.option, "--cni-network", metavar="NAME")
_ifname = functools.partial(
    click.option,
    "--ifname",
    metavar="NAME",
    show_default=True,
    help="Interface name to assume if the source does not record one.",
)
_options = combine_options(
    click.option("--network", metavar="NAME", help="The network to import into. Default: default."),
    click.option(
        "--pool",
        metavar="NAME",
        help="Import only addresses in this pool. Default: all pools of the network.",
    ),
    click.option("--dry-run", is_flag=True, help="Show the result for each address, without importing it."),
    click.option(
        "--durable/--no-durable",
        default=None,
        help="Whether the allocations survive a power failure and the loss of this host. Default: durable, "
        "except those of containers.",
    ),
)


class _Options(TypedDict):
    """The values of `_options`."""

    network: str | None
    pool: str | None
    durable: bool | None
    dry_run: bool


@common(remote=False)
@click.group("import")
def imports() -> None:
    """
    Import existing allocations from another IPAM.

    Each address is allocated to the key of its current user, as with `weaveipam claim`, so workloads keep
    their addresses. It is safe to repeat an import. Addresses that cannot be imported are listed with the
    reason, and the exit status is then 1.
    """


@common(
    "weaveipam import host-local /var/lib/cni/networks/pods --dry-run",
    "weaveipam import host-local /var/lib/cni/networks/pods",
    remote=False,
)
@imports.command("host-local")
@click.argument("directory", metavar="DIR", type=click.Path(path_type=Path, exists=True, file_okay=False))
@_cni_network(help="Name of the CNI network. Default: the name of the directory.")
@_ifname(default="eth0")
@_options
def from_host_local(
    *, directory: Path, cni_network: str | None, ifname: str, **options: Unpack[_Options]
) -> None:
    """
    Import addresses from the host-local CNI plugin.

    DIR is host-local's data directory for one network. The allocations get the keys that the weaveipam CNI
    plugin would use for the same containers, so deleting a container releases its addresses.
    """
    paths = with_progress(_list_files(directory), "files read")
    heads = ((path, _read_head(path, hostlocal.FILE_BYTES_MAX + 1)) for path in paths)
    findings = hostlocal.read_directory(
        (path.name, str(path), head) for path, head in heads if head is not None
    )
    _claim(findings, ImportOptions(cni_network or directory.resolve().name, ifname, **options))


@common(
    "weaveipam import weave /var/lib/weave/weave-netdata.db --dry-run",
    "curl -s http://127.0.0.1:6784/ip | weaveipam import weave -",
    remote=False,
)
@imports.command("weave")
@click.argument("file", metavar="FILE", type=click.File("rb"))
@_cni_network(default="weave", show_default=True, help="Name of the CNI network.")
@_ifname(default="eth0")
@_options
def from_weave(*, file: IO[bytes], cni_network: str, ifname: str, **options: Unpack[_Options]) -> None:
    """
    Import the addresses that Weave Net has allocated on this host.

    FILE, or - for standard input, is Weave Net's database weave-netdata.db, the response to its `GET /ip`, or
    the output of `weave ps`. Because `weave ps` truncates container IDs, addresses imported from it are not
    released when their containers are deleted. With the database or the JSON output of `weave report`, the
    command also prints the range to configure.
    """
    with failing_on(FormatError):
        findings = read_weave(_read_all(file), file.name)
    _claim(findings, ImportOptions(cni_network, ifname, **options))


@common(
    "weaveipam import addresses in-use.txt --dry-run",
    "ip -o -4 addr show scope global | awk '{print $4, $2}' | weaveipam import addresses -",
    remote=False,
)
@imports.command("addresses")
@click.argument("file", metavar="FILE", type=click.File("rb"))
@_options
@click.option(
    "--sheet",
    "sheets",
    metavar="NAME",
    multiple=True,
    help="Import this sheet of a workbook. Can be repeated. Default: the visible lists of hosts.",
)
@_max_size(default=LIST_MIB_DEFAULT)
def from_addresses(
    *, file: IO[bytes], sheets: Sequence[str], max_size: int, **options: Unpack[_Options]
) -> None:
    """
    Import a list of addresses from a text, CSV or JSON file, or an Excel or OpenDocument workbook.

    Each line contains an address and, optionally, its key. The default key is `imported/` followed by the
    address. A CIDR without host bits, such as 10.32.0.48/28, is imported as one block. In a CSV file, a
    header such as ip,name,comment identifies the columns, and title rows above the header are skipped. So
    are rows whose status or name says free, available or unused. The output of `weaveipam allocations -o
    json` is imported with its labels and sticky names. Use - as FILE for standard input.
    """
    advice = "raise the limit with --max-size, or import the file in parts"
    if (fitting := available_bytes() / LIST_BYTES_PER_MIB) < max_size:
        max_size, advice = max(int(fitting), 1), memory_budget.ADVICE
    content = _read_all(file, max_size, advice)
    import_options = ImportOptions(cni_network="", ifname="", **options)
    if sheets and not is_workbook(content):
        raise Failure(f"{file.name} is not a workbook, so it has no sheets. Remove --sheet")
    if is_json(content):
        import_allocations(content, file.name, import_options)
    else:
        _claim(lists.read(content, file.name, sheets, max_size, import_options), import_options)


_object_files = click.argument("files", metavar="[FILE]...", type=click.File("rb"), nargs=-1)
_node = click.option(
    "--node", metavar="NAME", help="This node's name in Kubernetes. Default: the daemon's name."
)


@common(
    "weaveipam import calico calico.json --dry-run",
    "weaveipam import calico calico.json --node node-1.example",
    remote=False,
)
@imports.command("calico")
@_object_files
@_node
@_cni_network(default="weaveipam", show_default=True, help="Name of the CNI network that replaces Calico's.")
@_ifname(default="eth0")
@_options
def from_calico(
    *,
    files: tuple[IO[bytes], ...],
    node: str | None,
    cni_network: str,
    ifname: str,
    **options: Unpack[_Options],
) -> None:
    """
    Import Calico's pools, and the addresses of this node's pods.

    Run the command on every node, because traffic for an address is routed to the node that imported it. Each
    FILE, or - for standard input, contains IPPool, IPReservation and IPAMBlock resources, as printed by
    kubectl. Without a file, the command reads them from the API server, using your kubeconfig or the pod's
    service account.
    """
    from weaveipam.cli.imports.host_overlaps import warn_about_overlaps  # noqa: PLC0415 - slow to import

    with _with_advice("calico"):
        cluster = calico.read_calico(_load_objects(files, dict.fromkeys(calico.KINDS, calico.API_VERSIONS)))
    warn_about_overlaps(cluster.pools)
    import_cluster(cluster, ImportOptions(cni_network, ifname, **options), node, "calico")


@common(
    "weaveipam import whereabouts whereabouts.json --dry-run",
    "weaveipam import whereabouts whereabouts.json pods.json",
    remote=False,
)
@imports.command("whereabouts")
@_object_files
@_node
@_cni_network(help="CNI network name to assume if the source does not record one.")
@_ifname(default="net1")
@_options
# Only for the kubectl plugin, because an input that lacks a node's pods would free their addresses.
@click.option("--finish", is_flag=True, hidden=True, help="Free the addresses that no pod in the input uses.")
def from_whereabouts(
    *,
    files: tuple[IO[bytes], ...],
    node: str | None,
    cni_network: str | None,
    ifname: str,
    finish: bool,
    **options: Unpack[_Options],
) -> None:
    """
    Import whereabouts ranges, and the addresses of this node's pods.

    Run the command on every node. Each FILE, or - for standard input, contains IPPool,
    NetworkAttachmentDefinition and Pod resources, as printed by kubectl. Without a file, the command reads
    them from the API server, using your kubeconfig or the pod's service account.

    First switch all nodes with `weaveipam cni install --replace-whereabouts`, so that the IPPools no longer
    change. Each network_name becomes a network, and --network applies to the ranges without one.

    To import on all nodes with one command: kubectl weaveipam import whereabouts --all-nodes
    """
    from cni.nad import read_nad  # noqa: PLC0415 - slow to import

    if finish and (options["dry_run"] or not files):
        raise click.UsageError("--finish needs a FILE with the pods of all nodes, and has no dry run")
    node = node or ask(api.STATUS)["name"]
    objects = _load_objects(files, whereabouts.API_VERSIONS, keep=whereabouts.strip_pod, pods_of=node)
    with _with_advice("whereabouts"):
        cluster = whereabouts.read_whereabouts(objects, read_nad)
    import_options = ImportOptions(cni_network or "", ifname, **options)
    if finish:
        finish_import(cluster, import_options)
    else:
        import_cluster(cluster, import_options, node, "whereabouts")


@common(
    "weaveipam import metallb metallb.yaml --bgp --dry-run",
    "weaveipam import metallb metallb.yaml --templates | kubectl apply -f -",
    "kubectl get ipaddresspools,l2advertisements,services -A -o yaml | weaveipam import metallb -",
    remote=False,
)
@imports.command("metallb")
@_object_files
@click.option("--dry-run", is_flag=True, help="Show the result for each pool, without creating it.")
@click.option(
    "--layer2/--local",
    default=True,
    help="The mode of layer 2 pools. Default: layer2, in which nodes add the addresses to no interface, as "
    "with MetalLB.",
)
@click.option(
    "--bgp/--remote",
    default=None,
    help="The mode of BGP pools: bgp uses FRR-K8s, and remote a BGP daemon on the nodes. No default.",
)
@click.option(
    "--templates",
    is_flag=True,
    help="Only print the FRRConfigurations that --bgp needs, for kubectl apply. They can contain passwords.",
)
@click.option("--wait", is_flag=True, help="Wait until weaveipam announces the addresses of all Services.")
@_max_size(help=f"The size limit of the file, in MiB. Default: {FILE_MIB_MAX}, or less under a memory limit.")
def from_metallb(
    *,
    files: tuple[IO[bytes], ...],
    dry_run: bool,
    layer2: bool,
    bgp: bool | None,
    templates: bool,
    wait: bool,
    max_size: int | None,
) -> None:
    """
    Import MetalLB's address pools as pools for Services.

    Run the command on one node. Services keep their addresses, and existing pools are not modified. Each
    FILE, or - for standard input, contains IPAddressPool, L2Advertisement, BGPAdvertisement and Service
    resources. Without a file, the command reads them from the API server, using your kubeconfig or the pod's
    service account. It lists the resources and settings that have no weaveipam equivalent, and the load
    balancer classes that you need to configure.

    The command also shows which node will announce each address, and exits with 1 if none will.
    """
    advice = "list only the Services of type LoadBalancer, or raise the limit with --max-size"
    if max_size is None:
        max_size = int(min(max(available_bytes() / PARSED_BYTES_PER_MIB, METALLB_MIB_MIN), FILE_MIB_MAX))
        if max_size < FILE_MIB_MAX:
            advice += ". Raise this container's memory limit first, because it is too low for the file"
    with _with_advice("metallb"):
        objects = _load_objects(files, dict.fromkeys(metallb.KINDS, metallb.VERSIONS), max_size, advice)
        if not files:
            with suppress(Failure):  # the output then says that the classes were not checked
                objects += _load_objects((), {"Service": ("v1",)})
                objects += _load_objects((), {metallb.L2_STATUS: metallb.VERSIONS})
        conversion = metallb.read_metallb(objects, layer2=layer2, bgp=templates or bgp)
    if templates:
        print_templates(conversion)
        return
    create_pools(conversion, dry_run=dry_run, wait=wait and not dry_run)


def _load_objects(
    files: Sequence[IO[bytes]],
    api_versions: Mapping[str, Sequence[str]],
    max_size_mib: int = FILE_MIB_MAX,
    *advice: str,
    keep: Keep = lambda item: item,
    pods_of: str = "",
) -> list[Object]:
    """
    Reads Kubernetes objects from the files, or from the API server if there are no files.

    `api_versions`, `keep` and `pods_of` are passed to `from_server`, and the others to `_read_all`.
    """
    from weaveipam.cli.imports.kubernetes_objects import from_files, from_server  # noqa: PLC0415 - slow to import

    if not files:
        return from_server(api_versions, keep, pods_of=pods_of)
    return from_files(files, lambda file: _read_all(file, max_size_mib, *advice))


@contextmanager
def _with_advice(source: str) -> Iterator[None]:
    """Converts a `FormatError` in the objects to a `Failure` that refers to the command's help."""
    try:
        yield
    except FormatError as error:
        advice = f"For the objects that are needed: weaveipam import {source} --help"
        raise Failure(str(error), advice) from None


def _claim(findings: Findings, options: ImportOptions) -> None:
    show(findings.facts, claim_all(findings, options), dry_run=options.dry_run, free=findings.free)


def _list_files(directory: Path) -> list[Path]:
    """Returns the sorted files of a directory. Raises `Failure` if it cannot be a host-local network."""
    try:
        paths = sorted(directory.iterdir())
    except OSError as error:
        raise Failure(f"cannot read {directory}: {error.strerror}") from None
    files = [path for path in paths if path.is_file()]
    if len(files) > FILES_MAX:
        raise Failure(f"{directory} has more than {FILES_MAX} files")
    if paths and not files:
        raise Failure(f"{directory} has no files. Specify the directory of one network, such as {paths[0]}")
    return files


def _read_head(path: Path, size_bytes: int) -> bytes | None:
    """Returns the first bytes of a file, or None if it is gone because its address was just released."""
    try:
        with path.open("rb") as file:
            return file.read(size_bytes)
    except FileNotFoundError:
        return None
    except OSError as error:
        raise Failure(f"cannot read {path}: {error.strerror}") from None


def _read_all(file: IO[bytes], max_size_mib: int = FILE_MIB_MAX, *advice: str) -> bytes:
    """
    Reads an entire file, and warns if it is empty.

    Raises:
        Failure: the file is unreadable, or larger than the limit. The latter error includes `advice`.
    """

    def check_size(size_bytes: int) -> None:
        if size_bytes > max_size_mib << 20:
            raise Failure(f"{file.name} is larger than the limit of {max_size_mib} MiB", *advice)

    with suppress(OSError):  # a pipe has no size
        check_size(os.fstat(file.fileno()).st_size)
    content = bytearray()
    try:
        while piece := file.read(1 << 20):
            content += piece
            check_size(len(content))
            if len(piece) < 1 << 20:
                break  # another read from a terminal would wait for a second Ctrl-D
    except OSError as error:
        raise Failure(f"cannot read {file.name}: {error.strerror}") from None
    if not content.strip():
        click.echo(
            f"{file.name} is empty. If it comes from a daemon, check that the daemon is running", err=True
        )
    return bytes(content)
