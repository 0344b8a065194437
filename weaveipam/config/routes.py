"""
The options of `weaveipam routes`.

They come from flags, environment variables, and the `[routes]` table of the configuration file. This module
keeps its imports to a minimum, because the process runs on every node in addition to the daemon.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address, ip_network
from pathlib import Path

from weaveipam.config.options import CNI_VERSIONS, choice, normalize, option, options_of, switch
from weaveipam.config.sections import Section, SharedConfig
from weaveipam.errors import ConfigError


def _integer_parser(least: int, greatest: int) -> Callable[[object], int]:
    """Returns a parser for integers in this inclusive range."""

    def parse(value: object) -> int:
        text = str(value) if isinstance(value, int | str) and not isinstance(value, bool) else ""
        if re.fullmatch(r"[0-9]{1,10}", text) and least <= int(text) <= greatest:
            return int(text)
        raise ValueError(f"expected a whole number from {least} to {greatest}, not {value!r}")

    return parse


def _parse_names(value: object) -> tuple[str, ...]:
    return tuple(dict.fromkeys(normalize("texts", value)))


def _parse_ports(value: object) -> tuple[int, ...]:
    entries = value if isinstance(value, list | tuple) else [value]
    texts = (text for entry in entries for text in normalize("texts", str(entry)))
    return tuple(dict.fromkeys(map(_integer_parser(1, 65535), texts)))


def _parse_address(value: object) -> IPv4Address | IPv6Address:
    return ip_address(str(value))


def _parse_patterns(value: object) -> tuple[str, ...]:
    patterns = tuple(value.split() if isinstance(value, str) else normalize("texts", value))
    for pattern in patterns:
        try:
            re.compile(pattern)
        except re.error as error:
            raise ValueError(f"expected a name or a regular expression, not {pattern!r}: {error}") from None
    return patterns


def _parse_networks(value: object) -> tuple[IPv4Network | IPv6Network, ...]:
    texts = (text for entry in normalize("texts", value) for text in normalize("texts", entry))
    return tuple(dict.fromkeys(map(_parse_network, texts)))


def _parse_network(text: str) -> IPv4Network | IPv6Network:
    try:
        network = ip_network(text, strict=False)
    except ValueError:
        network = None
    if network is None or "%" in text:
        raise ValueError(f"expected networks such as 10.0.0.0/8, not {text!r}")
    if network.network_address != ip_address(text.partition("/")[0]):
        raise ValueError(f"{text} has host bits. Did you mean {network}?")
    return network


def _parse_device(value: object) -> str:
    if isinstance(value, str) and re.fullmatch(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,14}", value):
        return value
    raise ValueError(f"expected the name of a device, with up to 15 letters, digits and _.-, not {value!r}")


@dataclass(frozen=True, slots=True, kw_only=True)
class RoutesConfig(SharedConfig):
    """The configuration of the `weaveipam routes` process. docs/routes.md describes the options."""

    pools: tuple[str, ...] = option(
        (), _parse_names, "NAME", "A pool whose addresses to route. Can be repeated.", flag="--pool"
    )
    """The names of the pools to route, or `*` for all pools."""
    pod_network: bool = switch("Route pod traffic. If disabled, only announce Services.", default=True)
    """False if another CNI plugin provides the pod network. No pool is routed then, regardless of `pools`."""
    mode: str = choice(
        "auto", ("auto", "direct", "vxlan"), "How pod traffic reaches other nodes. Default: {}."
    )
    node_address: IPv4Address | IPv6Address | None = option(
        None,
        _parse_address,
        "ADDRESS",
        "This node's IP address. Default: the address that its daemon advertises.",
    )
    vni: int = option(87, _integer_parser(1, 2**24 - 1), "N", "VNI of the VXLAN tunnel. Default: {}.")
    port: int = option(6785, _integer_parser(1, 65535), "N", "UDP port of the tunnel. Default: {}.")
    track_tunnel: str = choice(
        "auto", ("auto", "always", "never"), "When conntrack tracks the tunnel's outer packets. Default: {}."
    )
    mtu: int | None = option(
        None,
        _integer_parser(576, 65535),
        "BYTES",
        "MTU of the tunnel and of pod interfaces. Default: the largest that fits.",
    )
    masquerade: bool = switch(
        "Masquerade (SNAT) pod traffic to other networks behind the node's address.", default=True
    )
    """The default for pools that have no `masquerade` setting of their own."""
    masquerade_except: tuple[IPv4Network | IPv6Network, ...] = option(
        (), _parse_networks, "CIDR", "Do not masquerade traffic to this CIDR. Can be repeated."
    )
    random_fully: bool = switch("Give each masqueraded connection a random source port.", default=True)
    forward_accept: bool = switch("Accept pod traffic in the firewall's FORWARD chain.", default=True)
    close_ports: bool = switch("Block pods from reaching the gossip and tunnel ports.", default=True)
    close_tcp_ports: tuple[int, ...] = option(
        (), _parse_ports, "N", "Also block pods from reaching this TCP port on hosts. Can be repeated."
    )
    monitor_paths: bool = switch("Continuously probe the pods' path to a few other nodes.", default=True)
    protocol: int = option(87, _integer_parser(5, 255), "N", "Protocol number of the routes. Default: {}.")
    metric: int = option(2087, _integer_parser(1, 2**32 - 1), "N", "Metric of the routes. Default: {}.")
    export_table: int | None = option(
        None,
        _integer_parser(1, 2**32 - 1),
        "N",
        "Export this node's ranges to this routing table, for a BGP daemon. Default: none.",
    )
    """The routing table to which this node's ranges are exported, or None to disable the export."""
    interfaces: tuple[str, ...] = option(
        (), _parse_patterns, "REGEX", "Announce Services only on matching interfaces. Can be repeated."
    )
    """
    Regular expressions for the interfaces that may get Service addresses.

    Each must match a whole interface name. If there are none, all interfaces are eligible.
    """
    service_device: str = option(
        "kube-lb0", _parse_device, "NAME", "Interface for Service addresses in remote mode. Default: {}."
    )
    gratuitous: bool = switch(
        "Send gratuitous ARP or NDP when a Service address moves to this node.", default=True
    )
    probe: bool = switch(
        "Check that no other host uses a Service address before announcing it.", default=True
    )
    ignore_exclude_label: bool = switch(
        "Announce even if the node has the label exclude-from-external-load-balancers."
    )
    remote_needs_endpoints: bool = switch(
        "In remote mode, withdraw an address while its Service has no ready endpoints."
    )
    cni_version: str = choice(
        CNI_VERSIONS[0],
        CNI_VERSIONS,
        "The highest CNI version for --install-cni, as in cni install. Default: {}.",
    )
    """The highest CNI version in the conflist that `--install-cni` writes."""


def load_routes(
    flags: Mapping[str, object],
    environ: Mapping[str, str],
    file: Path | None,
    *,
    allow_no_pools: bool = False,
) -> RoutesConfig:
    """
    Loads the configuration from flags, environment variables and a file, in that order of precedence.

    At least one pool is required, unless `allow_no_pools` is true or the pod network is disabled.

    Raises:
        ConfigError: the configuration is invalid. The message has one line for each problem.
    """
    problems: list[str] = []
    values = ROUTES.read(flags, environ, file, problems)
    needs_pools = values.get("pod_network", True) and not allow_no_pools
    if not problems and needs_pools and not values.get("pools"):
        problems.append(
            "there is no pool to route: specify one with --pool, $WEAVEIPAM_ROUTES_POOLS, or pools in the "
            "table [routes] of the configuration file. To announce only Services, use --no-pod-network"
        )
    if problems:
        raise ConfigError("\n".join(problems))
    return RoutesConfig(**values)


ROUTES = Section("routes", options_of(RoutesConfig))
