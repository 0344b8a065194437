"""
The settings of `weaveipam routes`: the table `[routes]` of the configuration file, variables and flags.

It imports little, because this process runs on every node beside the daemon.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network
from pathlib import Path
from typing import Annotated

from weaveipam.config.options import CNI_VERSIONS, DEFAULT_SOCKET, ROUTES_TABLE, normal, one_of
from weaveipam.config.sections import LogFormat, LogLevel, Section, Socket, Switch, parsers_of
from weaveipam.errors import ConfigError


@dataclass(frozen=True, slots=True, kw_only=True)
class RoutesConfig:
    """All settings of the process. docs/routes.md describes them."""

    pools: Annotated[tuple[str, ...], _names] = ()
    """Names of the pools to route, or `*`."""
    mode: Annotated[str, one_of("auto", "direct", "vxlan")] = "auto"
    node_address: Annotated[IPv4Address | IPv6Address | None, _address] = None
    """The address to which other nodes send packets. None: the address that the daemon advertises."""
    vni: Annotated[int, _whole(1, 2**24 - 1)] = 87
    port: Annotated[int, _whole(1, 65535)] = 6785
    mtu: Annotated[int | None, _whole(576, 65535)] = None
    """MTU of the tunnel and of pods. None: the largest that the network between nodes allows."""
    masquerade: Switch = True
    """The default for pools without this setting."""
    masquerade_except: Annotated[tuple[IPv4Network | IPv6Network, ...], _networks] = ()
    """Networks towards which pods keep their addresses."""
    forward_accept: Switch = True
    close_ports: Switch = True
    """Whether pods are kept from the ports of gossip and of the tunnel."""
    protocol: Annotated[int, _whole(5, 255)] = 87
    metric: Annotated[int, _whole(1, 2**32 - 1)] = 2087
    export_table: Annotated[int | None, _whole(1, 2**32 - 1)] = None
    """A routing table for this node's own ranges; None for no such table."""
    interfaces: Annotated[tuple[str, ...], _patterns] = ()
    """Regular expressions for the whole names of interfaces that get addresses of Services. Empty: all."""
    service_device: Annotated[str, _device] = "kube-lb0"
    """The device for remote addresses of Services."""
    gratuitous: Switch = True
    """Whether the node tells its neighbours when it takes an address of a Service."""
    probe: Switch = True
    """Whether the node first asks if another host has that address."""
    ignore_exclude_label: Switch = False
    """Whether the node announces although it has the label `exclude-from-external-load-balancers`."""
    remote_needs_endpoints: Switch = False
    """Whether the node has a remote address only while one of its Services has a ready endpoint."""
    cni_version: Annotated[str, one_of(*CNI_VERSIONS)] = CNI_VERSIONS[0]
    """The latest version in the network configuration that `--install-cni` writes."""
    socket: Socket = DEFAULT_SOCKET
    log_format: LogFormat = None
    log_level: LogLevel = "info"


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
    values = _SECTION.read(flags, environ, file, problems)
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
    return _SECTION.problems(table, where)


def _whole(least: int, greatest: int) -> Callable[[object], int]:
    def parse(value: object) -> int:
        text = str(value) if isinstance(value, int | str) and not isinstance(value, bool) else ""
        if re.fullmatch(r"[0-9]{1,10}", text) and least <= int(text) <= greatest:
            return int(text)
        raise ValueError(f"expected a whole number of {least} to {greatest}, not {value!r}")

    return parse


def _names(value: object) -> tuple[str, ...]:
    return tuple(dict.fromkeys(normal("texts", value)))


def _address(value: object) -> IPv4Address | IPv6Address:
    return ip_address(str(value))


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


_SECTION = Section(ROUTES_TABLE, parsers_of(RoutesConfig))
