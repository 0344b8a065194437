"""
The options of `weaveipam netbox`.

They come from flags, environment variables, and the `[netbox]` table of the configuration file.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import partial
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network
from pathlib import Path
from typing import Any, TypeAlias

from weaveipam.config.options import REQUIRED, check_keys, choice, normalize, option, options_of, switch
from weaveipam.config.sections import Section, SharedConfig, parse_settings
from weaveipam.errors import ConfigError

Network: TypeAlias = IPv4Network | IPv6Network
_DEFAULT_BLOCK_LENGTH = {4: 24, 6: 64}
"""The default prefix length of a block, by IP version."""
_ADDRESS_FIELDS = ("custom_fields", "role", "dns_name", "owner", "comments")
_PREFIX_FIELDS = ("custom_fields", "role", "scope_type", "scope_id", "site", "vlan", "owner", "comments")
"""
The NetBox fields that users may set on addresses and prefixes, because weaveipam does not set them.

The names are validated here, because NetBox would silently ignore a misspelt field.
"""


def _parse_text(value: object) -> str:
    return str(normalize("text", value)).strip()


def _parse_name(value: object) -> str:
    from weaveipam.config.pool_settings import name_problem  # noqa: PLC0415 - keeps --help fast

    if problem := name_problem(value):
        raise ValueError(problem)
    return str(value)


def _parse_path(value: object) -> Path:
    return Path(_parse_text(value))


def _parse_prefix(value: object) -> Network:
    return ip_network(_parse_text(value))


def _parse_gateway(value: object) -> str:
    return "none" if value == "none" else str(ip_address(_parse_text(value)))


def _parse_seconds(value: object) -> float:
    seconds = float(normalize("number", value))
    if not 0 < seconds < float("inf"):
        raise ValueError(f"expected seconds above 0, not {value!r}")
    return seconds


def _parse_count(value: object) -> int:
    text = str(value).removeprefix("/")
    if not re.fullmatch(r"[0-9]{1,39}", text) or not int(text):
        raise ValueError(f"expected a whole number above 0, not {value!r}")
    return int(text)


def _parse_endpoint(value: object) -> tuple[str, int]:
    match = re.fullmatch(r"\[?(.*?)\]?:([0-9]{1,5})", _parse_text(value))
    if match is None or int(match[2]) >= 1 << 16:
        raise ValueError(f"expected HOST:PORT, such as 127.0.0.1:6789, not {value!r}")
    return match[1], int(match[2])


def _parse_pairs(texts: Iterable[str], example: str) -> dict[str, str]:
    pairs = {}
    for text in texts:
        key, equals, value = text.partition("=")
        if not equals:
            raise ValueError(f"expected {example}, not {text!r}")
        pairs[key.strip()] = value.strip()
    return pairs


def _parse_vrfs(value: object) -> dict[str, str]:
    if not isinstance(value, dict):
        texts = value.split(",") if isinstance(value, str) else normalize("texts", value)
        value = _parse_pairs(texts, "NETWORK=VRF")
    return {_parse_name(network): _parse_text(vrf) for network, vrf in value.items()}


def _parse_names(value: object) -> tuple[str, ...]:
    return tuple(normalize("texts", ",".join(normalize("texts", value))))


def _parse_fields(allowed_keys: tuple[str, ...], value: object) -> dict[str, Any]:
    expected = """expected a table such as {"custom_fields": {"team": "platform"}}, not """ + repr(value)
    try:
        # Convert TOML's date values to strings, which is how NetBox expects them.
        table = json.loads(value if isinstance(value, str) else json.dumps(value, default=str))
    except ValueError:
        raise ValueError(expected) from None
    if not isinstance(table, dict) or not isinstance(table.get("custom_fields", {}), dict):
        raise ValueError(expected)  # noqa: TRY004 - invalid input, not a programming error
    if problems := check_keys(table, allowed_keys):
        raise ValueError("; ".join(problems))
    return table


@dataclass(frozen=True, slots=True, kw_only=True)
class Source:
    """A NetBox prefix from which a pool gets blocks of addresses."""

    pool: str = option(REQUIRED, _parse_name)
    prefix: Network = option(REQUIRED, _parse_prefix)
    block: int = option(REQUIRED, _parse_count)
    """The prefix length of each block."""
    low: int = option(REQUIRED, _parse_count)
    """The pool gets another block when it has fewer free addresses than this."""
    subnet: str = choice("block", ("block", "prefix", "none"))
    """Which subnet an address belongs to: its `block`, the whole `prefix`, or `none`."""
    gateway: str | None = option(None, _parse_gateway)
    """The gateway for the whole prefix. None selects the first usable address of the prefix."""
    network: str = option(REQUIRED, _parse_name)
    """The pool's network. Like `manual`, it applies only if the pool does not exist yet."""
    manual: bool = switch()
    pods: bool = switch()
    """Whether a new pool is for the pods of a Kubernetes cluster."""


def _parse_sources(value: object) -> tuple[Source, ...]:
    entries = re.sub(r",\s+", ",", value).split() if isinstance(value, str) else value
    sources = tuple(map(_parse_source, entries if isinstance(entries, list | tuple) else [entries]))
    for index, source in enumerate(sources):
        if any((other.pool, other.prefix) == (source.pool, source.prefix) for other in sources[:index]):
            raise ValueError(f"pool {source.pool} has the prefix {source.prefix} twice")
    return sources


def _parse_source(entry: object) -> Source:
    from weaveipam.core.protocol.values import DEFAULT_NETWORK  # noqa: PLC0415 - keeps --help fast

    example = "pool=NAME,prefix=CIDR"
    table = entry if isinstance(entry, dict) else _parse_pairs(_parse_text(entry).split(","), example)
    problems = check_keys(table, tuple(_SOURCE_OPTIONS))
    problems += [f"{key} is missing, as in {example}" for key in ("pool", "prefix") if key not in table]
    settings = [(key, key, value) for key, value in table.items() if key in _SOURCE_OPTIONS]
    values = parse_settings(settings, problems, _SOURCE_OPTIONS)
    if problems:
        raise ValueError("; ".join(problems))
    prefix: Network = values["prefix"]
    block = values.setdefault("block", _DEFAULT_BLOCK_LENGTH[prefix.version])
    # A block that is its own subnet needs at least four addresses, to leave room for hosts.
    longest = prefix.max_prefixlen - (2 if values.get("subnet", "block") == "block" else 0)
    if not prefix.prefixlen < block <= longest:
        raise ValueError(
            f"block: /{block} does not fit {prefix}. Set a length above {prefix.prefixlen}, up to {longest}"
        )
    if "gateway" in values and values.get("subnet") != "prefix":
        raise ValueError("gateway: only a source with subnet=prefix has one gateway for all blocks")
    if values.get("gateway", "none") != "none" and ip_address(values["gateway"]) not in prefix:
        raise ValueError(f"gateway: {values['gateway']} is not in {prefix}")
    # By default, request another block when a quarter of a block is left.
    values.setdefault("low", max(1, (1 << (prefix.max_prefixlen - block)) // 4))
    values.setdefault("network", DEFAULT_NETWORK)
    return Source(**values)


@dataclass(frozen=True, slots=True, kw_only=True)
class NetBoxConfig(SharedConfig):
    """The configuration of the `weaveipam netbox` process."""

    url: str = option(REQUIRED, _parse_text, "URL", "Base URL of NetBox.")
    token_file: Path | None = option(
        None,
        _parse_path,
        "FILE",
        "Read the NetBox API token from this file. Default: the token in $NETBOX_TOKEN.",
        flag="--netbox-token-file",
    )
    ca_file: Path | None = option(
        None, _parse_path, "FILE", "CA certificates to trust. Default: the system's CAs."
    )
    cluster: str | None = option(
        None, _parse_name, "NAME", "The name that marks this cluster's records. Default: the cluster ID."
    )
    tenant: str | None = option(None, _parse_text, "SLUG", "The tenant of new records.")
    tags: tuple[str, ...] = option((), _parse_names, "SLUG", "A tag for new records. Can be repeated.")
    address_fields: Mapping[str, Any] = option(
        {},
        partial(_parse_fields, _ADDRESS_FIELDS),
        "JSON",
        "Additional fields for new IP addresses, such as custom_fields.",
    )
    prefix_fields: Mapping[str, Any] = option(
        {}, partial(_parse_fields, _PREFIX_FIELDS), "JSON", "Additional fields for new prefixes."
    )
    source: tuple[Source, ...] = option(
        (),
        _parse_sources,
        "pool=NAME,prefix=CIDR[,KEY=VALUE]",
        "A NetBox prefix from which a pool gets blocks. Can be repeated. Optional keys: block, low, subnet, "
        "gateway, network, manual, pods.",
    )
    mirror: tuple[str, ...] = option(
        (),
        _parse_names,
        "POOL",
        "Mirror this pool's allocations to NetBox, or * for all pools. Can be repeated.",
    )
    vrfs: Mapping[str, str] = option(
        {}, _parse_vrfs, "NETWORK=VRF", "Map a network to a NetBox VRF. Can be repeated.", kind="texts"
    )
    interval: float = option(5.0, _parse_seconds, "S", "Seconds between synchronizations. Default: {:g}.")
    verify_interval: float = option(
        600.0, _parse_seconds, "S", "Seconds between full reads of all records. Default: {:g}."
    )
    timeout: float = option(
        30.0, _parse_seconds, "S", "Timeout for each NetBox request, in seconds. Default: {:g}."
    )
    http: tuple[str, int] | None = option(
        None,
        _parse_endpoint,
        "HOST:PORT",
        "Serve /metrics and /healthz, which report the backlog, on this address.",
    )

    def vrf_of(self, network: str) -> str:
        """Returns the name of the NetBox VRF for a network, or an empty string for the global table."""
        from weaveipam.core.protocol.values import DEFAULT_NETWORK  # noqa: PLC0415 - keeps --help fast

        return self.vrfs.get(network, "" if network == DEFAULT_NETWORK else network)


def load_netbox(flags: Mapping[str, object], environ: Mapping[str, str], file: Path | None) -> NetBoxConfig:
    """
    Loads the configuration from flags, environment variables and a file, in that order of precedence.

    Empty environment variables are treated as unset.

    Raises:
        ConfigError: the configuration is invalid. The message has one line for each problem.
    """
    problems: list[str] = []
    variables = {name: text for name, text in environ.items() if text}
    values = NETBOX.read(flags, variables, file, problems)
    if not problems and not values.get("url"):
        problems.append("the URL of NetBox is missing: set --url, $WEAVEIPAM_NETBOX_URL, or url in [netbox]")
    if not problems and not values.get("source") and not values.get("mirror"):
        problems.append("there is nothing to do: specify pools with --mirror, or a prefix with --source")
    if problems:
        raise ConfigError("\n".join(problems))
    return NetBoxConfig(**values)


_SOURCE_OPTIONS = options_of(Source)
NETBOX = Section("netbox", options_of(NetBoxConfig))
