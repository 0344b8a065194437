"""Command-line options for pools, converted to the table that a configuration file would have."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from typing import IO, Any, TypeVar

import click

from weaveipam.cli.common import Failure
from weaveipam.config.file_formats import read_table

F = TypeVar("F", bound=Callable[..., Any])

CLEARABLE = (
    *("gateway", "prefix_length", "set_aside", "exclude", "reserve", "dns", "routes", "vlan", "labels"),
    *("order", "node_selector", "namespace_selector", "pod_selector", "cooldown", "limit", "node_limit"),
    *("preallocate", "kind", "per_node", "block_size", "services", "service_selector", "masquerade"),
    *("announcer_selector", "announcer_interfaces"),
)
"""Keys that are optional in a pool."""

_OPTIONS = (
    click.option("--range", "ranges", metavar="R", multiple=True, help="A CIDR, first-last, or one address."),
    click.option(
        "--gateway",
        metavar="A",
        multiple=True,
        help="The gateway of the addresses on its link; `none` for no gateway.",
    ),
    click.option(
        "--prefix-length", type=int, metavar="L", help="Prefix length of the link that the ranges are on."
    ),
    click.option(
        "--set-aside/--no-set-aside",
        default=None,
        help="Never allocate network, broadcast and anycast addresses. Default: for CIDRs.",
    ),
    click.option("--exclude", metavar="R", multiple=True, help="Addresses that are never allocated."),
    click.option(
        "--reserve", metavar="R", multiple=True, help="Addresses that are only allocated on request."
    ),
    click.option("--dns", metavar="A", multiple=True, help="A name server for the users of the pool."),
    click.option("--domain", metavar="D", help="The domain of these users."),
    click.option("--search", metavar="D", multiple=True, help="A search domain of these users."),
    click.option("--route", metavar="DST[=GW]", multiple=True, help="A route for the users of the pool."),
    click.option("--vlan", type=int, metavar="V", help="The VLAN of the pool."),
    click.option("--kind", metavar="K", help="For nested pools: aggregate, network, pool or loopback."),
    click.option(
        "--label", metavar="K=V", multiple=True, help="A label, by which requests can select the pool."
    ),
    click.option("--order", metavar="spread|sequential", help="Which free address comes next."),
    click.option(
        "--manual/--no-manual", default=None, help="Use the pool only if a request names or selects it."
    ),
    click.option("--node-selector", metavar="S", help="Serve only these nodes, such as zone in (a,b)."),
    click.option("--namespace-selector", metavar="S", help="Serve only pods in these namespaces."),
    click.option("--pod-selector", metavar="S", help="Serve only these pods."),
    click.option(
        "--services", metavar="local|remote|auto", help="Serve Services of type LoadBalancer, and no pods."
    ),
    click.option("--service-selector", metavar="S", help="Serve only these Services."),
    click.option("--announcer-selector", metavar="S", help="Only these nodes announce its Services."),
    click.option(
        "--announcer-interfaces", metavar="REGEX", multiple=True, help="They announce only on these."
    ),
    click.option(
        "--masquerade/--no-masquerade",
        default=None,
        help="Packets of its pods to other networks leave with the node's address. Default: as in [routes].",
    ),
    click.option(
        "--cooldown", type=int, metavar="S", help="Seconds before a released address is allocated again."
    ),
    click.option("--limit", type=int, metavar="N", help="Allocate at most N addresses of each family."),
    click.option(
        "--node-limit",
        type=int,
        metavar="N",
        help="Allocate at most N addresses of each family on each node.",
    ),
    click.option(
        "--per-node",
        metavar="/L",
        multiple=True,
        help="Give each node a block of this prefix length. Repeat the option for IPv4 and IPv6.",
    ),
    click.option(
        "--pod-cidr/--no-pod-cidr",
        default=None,
        help="Give each node the block that Kubernetes assigned to it, its podCIDR.",
    ),
    click.option(
        "--block-size",
        metavar="/L",
        multiple=True,
        help="Exchange whole blocks of this prefix length between nodes. Repeat the option as above.",
    ),
    click.option("--preallocate", metavar="NAME=A", multiple=True, help="Keep this address for this name."),
    click.option(
        "--file",
        metavar="FILE",
        type=click.File("rb"),
        help="The pool's table in TOML, JSON or YAML, - for standard input; options override it.",
    ),
)

_CONVERTED = ("file", "dns", "domain", "search", "route", "label", "preallocate")
"""Options whose value is not that of a key in the table."""


def pool_options(command: F) -> F:
    """Adds the options for a pool to a command. `table_of_options` takes their values."""
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


def table_of_options(name: str, options: Mapping[str, Any]) -> dict[str, Any]:
    """
    Converts options to the table of a pool.

    Args:
        name: Name of the pool.
        options: Values of the options. None and empty tuples mean that the option is absent.

    Raises:
        Failure: the file cannot be read, or describes another pool.
    """
    table = {} if options["file"] is None else _read(options["file"])
    if table.setdefault("name", name) != name:
        raise Failure(f"{options['file'].name} describes pool {table['name']}, not {name}")
    dns = {"nameservers": options["dns"], "domain": options["domain"], "search": options["search"]}
    settings = {
        **{key: value for key, value in options.items() if key not in _CONVERTED},
        "dns": _given(dns),
        "routes": [_route(text) for text in options["route"]],
        "labels": dict(_label(text) for text in options["label"]),
        "preallocate": _preallocated(options["preallocate"]),
    }
    return table | _given(settings)


def _given(options: Mapping[str, Any]) -> dict[str, Any]:
    """The options that are present."""
    return {key: value for key, value in options.items() if value is not None and value not in ((), [], {})}


def _read(file: IO[bytes]) -> dict[str, Any]:
    """The table of the only pool in a file: plain, below `[[pool]]`, or as `pool show` prints it."""
    try:
        table = read_table(file.read())
        json.dumps(table)
    except (OSError, ValueError, TypeError) as error:  # TypeError: TOML has dates
        raise Failure(f"{file.name}: {error}") from None
    pools = table.get("pool")
    if isinstance(pools, list) and len(table) == 1:
        if len(pools) != 1 or not isinstance(pools[0], dict):
            raise Failure(f"{file.name} has {len(pools)} pools. Use a file with one pool")
        return pools[0]
    shown = table.get("definition", pools if len(table) == 1 else None)
    return shown if isinstance(shown, dict) else table


def _route(text: str) -> dict[str, str]:
    destination, _, gateway = text.partition("=")
    return {"dst": destination, "gw": gateway} if gateway else {"dst": destination}


def _label(text: str) -> tuple[str, str | None]:
    """Splits `K=V`. `K-` gives None, which removes the label."""
    key, equals, value = text.partition("=")
    if not equals and not text.endswith("-"):
        raise click.UsageError(f"--label takes K=V, or K- to remove one, not {text!r}")
    return (key, value) if equals else (text[:-1], None)


def _preallocated(texts: Sequence[str]) -> dict[str, list[str] | None]:
    """Groups `NAME=A` by name. `NAME=` gives None, which removes the addresses of this name."""
    names: dict[str, list[str] | None] = {}
    for text in texts:
        name, equals, address = text.rpartition("=")
        if not equals:
            raise click.UsageError(f"--preallocate takes NAME=ADDRESS, not {text!r}")
        names[name] = [*(names.get(name) or ()), address] if address else None
    return names
