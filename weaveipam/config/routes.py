"""
The settings of `weaveipam routes`: the table `[routes]` of the configuration file, variables and flags.

It imports little, because this process runs on every node beside the daemon.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network
from pathlib import Path
from typing import Any

from weaveipam.config.options import DEFAULT_SOCKET, ROUTES_TABLE, normal, one_of
from weaveipam.config.sections import Section
from weaveipam.errors import ConfigError


@dataclass(frozen=True, slots=True, kw_only=True)
class RoutesConfig:
    """All settings of the process. docs/reference/config.md has the defaults."""

    pools: tuple[str, ...] = ()
    """Names of the pools to route, or `*`."""
    mode: str = "auto"
    """`auto`, `direct` or `vxlan`."""
    node_address: IPv4Address | IPv6Address | None = None
    """Where other nodes send packets for this one. None: what the daemon advertises."""
    vni: int = 87
    port: int = 6785
    mtu: int | None = None
    """MTU of the tunnel and of pods. None: the largest that the network between nodes allows."""
    masquerade: bool = True
    """The default for pools without this setting."""
    masquerade_except: tuple[IPv4Network | IPv6Network, ...] = ()
    """Networks towards which pods keep their addresses."""
    forward_accept: bool = True
    close_ports: bool = True
    """Whether pods are kept from the ports of gossip and of the tunnel."""
    protocol: int = 87
    metric: int = 2087
    export_table: int | None = None
    """A routing table for this node's own ranges; None for no such table."""
    interfaces: tuple[str, ...] = ()
    """Regular expressions for the whole names of interfaces that get addresses of Services. Empty: all."""
    service_device: str = "kube-lb0"
    """The device for remote addresses of Services."""
    gratuitous: bool = True
    """Whether the node tells its neighbours when it takes an address of a Service."""
    probe: bool = True
    """Whether the node first asks if another host has that address."""
    ignore_exclude_label: bool = False
    """Whether the node announces although it has the label `exclude-from-external-load-balancers`."""
    remote_needs_endpoints: bool = False
    """Whether the node has a remote address only while one of its Services has a ready endpoint."""
    socket: str = DEFAULT_SOCKET
    log_format: str | None = None
    """`json` or `console`. None: depends on whether the log goes to a terminal."""
    log_level: str = "info"


def load_routes(
    flags: Mapping[str, object], environ: Mapping[str, str], file: Path | None, *, may_be_none: bool = False
) -> RoutesConfig:
    """
    Reads the settings. Flags override variables, and variables override the file.

    Args:
        flags: By the names of `RoutesConfig`. None and empty tuples mean that the flag is absent.
        environ: The whole environment. `$WEAVEIPAM_ROUTES_MODE` is `mode`.
        file: The daemon's configuration file; None: there is none.
        may_be_none: Whether `pools` may be empty.

    Raises:
        ConfigError: one line for each problem.
    """
    problems: list[str] = []
    values = Section(ROUTES_TABLE, _PARSERS).read(flags, environ, file, problems)
    if not problems and not values.get("pools") and not may_be_none:
        problems.append(
            "no pool is to be routed: name one with --pool, $WEAVEIPAM_ROUTES_POOLS, or pools in the table "
            "[routes] of the configuration file"
        )
    if problems:
        raise ConfigError("\n".join(problems))
    return RoutesConfig(**values)


def routes_problems(table: object, where: str) -> list[str]:
    """A sentence for each problem of a table `[routes]`. `where` is its place in the file."""
    return Section(ROUTES_TABLE, _PARSERS).problems(table, where)


def _whole(least: int, greatest: int) -> Callable[[object], int]:
    def parse(value: object) -> int:
        text = str(value) if isinstance(value, int | str) and not isinstance(value, bool) else ""
        if re.fullmatch(r"[0-9]{1,10}", text) and least <= int(text) <= greatest:
            return int(text)
        raise ValueError(f"expected a whole number of {least} to {greatest}, not {value!r}")

    return parse


def _patterns(value: object) -> tuple[str, ...]:
    patterns = tuple(value.split() if isinstance(value, str) else normal("texts", value))
    for pattern in patterns:
        try:
            re.compile(pattern)
        except re.error as error:
            raise ValueError(f"expected a name or a regular expression, not {pattern!r}: {error}") from None
    return patterns


def _networks(value: object) -> tuple[IPv4Network | IPv6Network, ...]:
    texts = (text for entry in normal("texts", value) for text in normal("texts", entry))
    return tuple(dict.fromkeys(map(_network, texts)))


def _network(text: str) -> IPv4Network | IPv6Network:
    try:
        network = ip_network(text, strict=False)
    except ValueError:
        network = None
    if network is None or "%" in text:
        raise ValueError(f"expected networks such as 10.0.0.0/8, not {text!r}")
    if network.network_address != ip_address(text.partition("/")[0]):
        raise ValueError(f"{text} has host bits. Did you mean {network}?")
    return network


def _device(value: object) -> str:
    if isinstance(value, str) and re.fullmatch(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,14}", value):
        return value
    raise ValueError(f"expected the name of a device, with up to 15 letters, digits and _.-, not {value!r}")


_PARSERS: Mapping[str, Callable[[object], Any]] = {
    "pools": lambda value: tuple(dict.fromkeys(normal("texts", value))),
    "mode": one_of("auto", "direct", "vxlan"),
    "node_address": lambda value: ip_address(str(value)),
    "vni": _whole(1, 2**24 - 1),
    "port": _whole(1, 65535),
    "mtu": _whole(576, 65535),
    "masquerade": partial(normal, "switch"),
    "masquerade_except": _networks,
    "forward_accept": partial(normal, "switch"),
    "close_ports": partial(normal, "switch"),
    "protocol": _whole(5, 255),
    "metric": _whole(1, 2**32 - 1),
    "export_table": _whole(1, 2**32 - 1),
    "interfaces": _patterns,
    "service_device": _device,
    "gratuitous": partial(normal, "switch"),
    "probe": partial(normal, "switch"),
    "ignore_exclude_label": partial(normal, "switch"),
    "remote_needs_endpoints": partial(normal, "switch"),
    "socket": partial(normal, "text"),
    "log_format": one_of("json", "console"),
    "log_level": one_of("debug", "info", "warning", "error"),
}
"""By the names of `RoutesConfig`."""
