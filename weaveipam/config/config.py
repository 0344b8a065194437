"""
The daemon's configuration: declares its options, and loads them into an immutable `Config`.

Loading does not stop at the first error. All errors are reported together, each with the flag, environment
variable or file setting that caused it.
"""

from __future__ import annotations

import ipaddress
import math
import re
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

from weaveipam.config.acknowledged import parse_acknowledged
from weaveipam.config.file_formats import read_table
from weaveipam.config.loopback import is_loopback
from weaveipam.config.netbox import NETBOX
from weaveipam.config.options import (
    CNI_SOCKET_NAME,
    DEFAULT_SOCKET,
    LOG_FORMATS,
    LOG_LEVELS,
    OptionValue,
    check_keys,
    choice,
    gather,
    normalize,
    option,
    options_of,
    switch,
)
from weaveipam.config.pool_printer import pool_table
from weaveipam.config.pool_settings import name_problem
from weaveipam.config.pool_warnings import ignored_settings, may_ignore_settings
from weaveipam.config.pools import parse_pools
from weaveipam.config.routes import ROUTES
from weaveipam.config.sections import parse_settings
from weaveipam.core.forming.election import CONSENSUS_MAX
from weaveipam.core.forming.other_daemons import JOIN_ONLY, Init
from weaveipam.core.gossip.settings import GossipSettings
from weaveipam.core.protocol.selectors import labels_problems, value_problem
from weaveipam.core.protocol.values import Endpoint, Pool
from weaveipam.core.settings import NodeSettings
from weaveipam.core.state.settings import AllocationSettings
from weaveipam.errors import ConfigError

SOCKET_PATH_BYTES_MAX = 107
"""The longest path of a Unix socket: the 108 bytes in unix(7), minus the terminating NUL."""
WILDCARDS = ("0.0.0.0", "::")  # noqa: S104 - only a constant; nothing binds here
"""The wildcard addresses. A daemon can bind to them, but peers cannot send to them."""
HOST_LABEL = "kubernetes.io/hostname"
"""The Kubernetes label that holds a node's name. Pools can use it to select nodes."""
INITIAL_WAIT_REASON = "asking the API server whether there is a cluster"
"""The initial reason that a daemon on Kubernetes reports for not being ready."""
NODE_ADDRESS = "NODE_ADDRESS"
"""The environment variable through which the manifests pass the node's IP address to the pod."""
HISTORY_DAYS, HISTORY_MB = 30.0, 64.0
"""The default limits of the allocation history: its age in days, and its size in megabytes."""

_NAME_CHARACTERS_MAX = 253
_PORT_MAX = 65535
_HISTORY_MAX = 10_000


def parse_endpoint(text: str, port_min: int = 1) -> Endpoint:
    """
    Parses `HOST:PORT` or `[IPv6]:PORT`.

    Raises:
        ValueError: the text is malformed. The message explains what was expected.
    """
    match = re.fullmatch(r"\[([0-9A-Fa-f:.]+)\]:(\d+)|([^\s:\[\]]+):(\d+)", text.strip(), re.ASCII)
    if match is None:
        bare = text.count(":") > 1 and "[" not in text
        hint = ". Write IPv6 addresses in brackets: [::1]:6783" if bare else ""
        raise ValueError(f"expected HOST:PORT, not {text!r}{hint}")
    host, port = match[1] or match[3], match[2] or match[4]
    if len(host) > _NAME_CHARACTERS_MAX:
        raise ValueError(f"the host is longer than {_NAME_CHARACTERS_MAX} characters")
    if not port_min <= int(port) <= _PORT_MAX:
        raise ValueError(f"expected a port from {port_min} to {_PORT_MAX}, not {port}")
    return Endpoint(host, int(port))


def _parse_node_name(text: str) -> str:
    if problem := name_problem(text, _NAME_CHARACTERS_MAX):
        raise ValueError(problem)
    return text


def _init(text: str) -> Init:
    """Parses the value of `--init`."""
    word, _, value = text.partition("=")
    if text == "observe":
        return JOIN_ONLY
    if word == "consensus":
        if not re.fullmatch(r"[0-9]{1,9}", value) or not 1 <= int(value) <= CONSENSUS_MAX:
            raise ValueError(
                f"consensus= takes how many daemons form the cluster, 1 to {CONSENSUS_MAX}, not {value!r}"
            )
        return Init(consensus=int(value))
    if word != "seeds":
        raise ValueError(f"expected consensus=N, seeds=A,B,C or observe, not {text!r}")
    seeds = [_parse_node_name(part.strip()) for part in value.split(",")]
    for seed in seeds:
        if seeds.count(seed) > 1:
            raise ValueError(f"names {seed} twice")
    return Init(tuple(sorted(seeds)))


def _parse_seconds(value: float) -> float:
    if not 0 <= value < math.inf:
        raise ValueError(f"expected a number of seconds, not {value:g}")
    return value


def _parse_history_limit(value: float) -> float:
    if value and not 1 <= value <= _HISTORY_MAX:
        raise ValueError(f"expected 1 to {_HISTORY_MAX}, or 0 for no history, not {value:g}")
    return value


def _ip_version(host: str) -> int | None:
    """Returns the IP version of a host (4 or 6), or None if it is a host name."""
    try:
        return ipaddress.ip_address(host).version
    except ValueError:
        return None


def _parse_bind(text: str) -> Endpoint:
    return parse_endpoint(text, port_min=0)


def _parse_advertise(text: str) -> Endpoint:
    endpoint = parse_endpoint(text)
    if _ip_version(endpoint.host) is not None and ipaddress.ip_address(endpoint.host).is_unspecified:
        raise ValueError(f"peers cannot send to {endpoint.host}. Use an address of this host")
    return endpoint


def _parse_path(text: str) -> Path:
    if not text or "\0" in text:
        raise ValueError("expected a path")
    return Path(text)


def _parse_socket_path(text: str) -> Path:
    path = _parse_path(text)
    cni_socket = path.with_name(CNI_SOCKET_NAME)
    if path == cni_socket:
        raise ValueError(f"{path} is the CNI socket. Choose another name")
    longest = max(len(str(candidate).encode()) for candidate in (path, cni_socket))
    if longest > SOCKET_PATH_BYTES_MAX:
        raise ValueError(
            f"the path of a unix socket can have {SOCKET_PATH_BYTES_MAX} bytes, not "
            f"{longest}. Use a shorter one"
        )
    return path


@dataclass(frozen=True, slots=True, kw_only=True)
class Config:
    """The daemon's complete configuration. The options are in the same order as in the reference manual."""

    name: str = option(
        "", _parse_node_name, "NAME", "The daemon's name, unique in the cluster. Default: the hostname."
    )
    data_dir: Path = option(Path("/var/lib/weaveipam"), _parse_path, "DIR", "Data directory. Default: {}.")
    socket: Path = option(Path(DEFAULT_SOCKET), _parse_socket_path)
    """The API socket. The CNI socket is in the same directory. `--socket` is a flag of every command."""
    bind: Endpoint = option(
        Endpoint(WILDCARDS[0], 6783),
        _parse_bind,
        "HOST:PORT",
        "Listen address for gossip (UDP and TCP). Default: {}.",
    )
    """Port 0 selects any free port."""
    advertise: Endpoint | None = option(
        None,
        _parse_advertise,
        "HOST:PORT",
        "The address at which peers reach this daemon. Default: derived from --bind.",
    )
    """If this is None, the daemon derives the address from `bind` and the host's addresses."""
    join: tuple[Endpoint, ...] = option(
        (),
        tuple,
        "HOST:PORT",
        "A peer to join. Can be repeated. DNS names are resolved again, so their addresses can change.",
    )
    init: Init = option(
        JOIN_ONLY,
        _init,
        "INIT",
        "How to bootstrap the cluster: seeds=A,B,C forms it with these daemons, consensus=N forms it with "
        "any N daemons, and observe only joins an existing cluster.",
    )
    kubernetes: bool = switch(
        "Discover peers and bootstrap the cluster through the Kubernetes API server. Default: off."
    )
    """Whether the daemon runs in a Kubernetes pod, and may contact the API server."""
    pools: tuple[Pool, ...] = option(
        (),
        tuple,
        "NAME=RANGE[,RANGE...]",
        "An initial pool for the cluster. Can be repeated.",
        kind="pools",
        key="pool",
    )
    """The configured pools, sorted by name."""
    labels: tuple[tuple[str, str], ...] = option(
        (), tuple, "KEY=VALUE", "A node label for pool selectors. Can be repeated.", key="label"
    )
    """The node's labels, sorted. They include `HOST_LABEL`, which defaults to the daemon's name."""
    preset: str = choice("lan", ("lan", "wan", "test"), "Gossip timing profile. Default: {}.")
    sync_wait: float | None = option(
        None,
        _parse_seconds,
        "SECONDS",
        "How long the daemon waits to sync with members after a restart. Default: depends on --preset.",
        kind="number",
    )
    keyring: Path | None = option(
        None,
        _parse_path,
        "FILE",
        "File with the keys that encrypt gossip. Default: keys in the data directory, or on Kubernetes the "
        "keys in a Secret.",
    )
    create_key: bool = switch(
        "Generate an encryption key for a new cluster, or wait for one. Off means that gossip is not "
        "encrypted unless a key is provided. Default: on.",
        default=True,
    )
    wait_for_api_server: bool = switch(
        "After a restart, make known pods wait for the API server too. Default: off."
    )
    http: Endpoint | None = option(
        None, parse_endpoint, "HOST:PORT", "Also serve the HTTP API on this TCP address. Default: off."
    )
    http_public: bool = switch("Serve health and metrics on --http without a token.")
    http_cleartext: bool = switch("Accept tokens from other hosts on --http without TLS. Default: off.")
    http_cert: Path | None = option(
        None, _parse_path, "FILE", "TLS certificate for --http, in PEM format. Default: no TLS."
    )
    http_key: Path | None = option(
        None,
        _parse_path,
        "FILE",
        "Private key for --http-cert, in PEM format. Both files are reloaded when they change.",
    )
    history_days: float = option(
        HISTORY_DAYS,
        _parse_history_limit,
        "DAYS",
        "How long to keep allocation history. 0 disables it. Default: {:g}.",
    )
    history_mb: float = option(
        HISTORY_MB, _parse_history_limit, "MB", "Maximum disk space for allocation history. Default: {:g}."
    )
    """History is disabled if either `history_days` or `history_mb` is zero."""
    acknowledged_findings: tuple[str, ...] = option(
        (),
        parse_acknowledged,
        "KIND[:SUBJECT]",
        "Omit this warning from checks and metrics. Repeatable.",
        flag="--acknowledge",
    )
    log_allocations: bool = switch("Log every allocation and release. Default: off.")
    log_format: str = choice(
        "json", LOG_FORMATS, "Log format. Default: console on a terminal, otherwise json."
    )
    log_level: str = choice("info", LOG_LEVELS, "Log level. Default: {}.")
    uvloop: bool = switch("Use the faster uvloop event loop. Default: on, if it is installed.", default=True)
    options: Mapping[str, OptionValue] = field(default_factory=dict, compare=False, repr=False)
    """The unparsed value and the source of each option, by key."""
    warnings: tuple[str, ...] = field(default=(), compare=False)
    """Messages about settings that are valid, but are probably a mistake."""
    pool_problems: tuple[str, ...] = field(default=(), compare=False)
    """
    The errors that caused the configured pools to be ignored.

    If there are any, the daemon may run only if its store already contains a cluster.
    """

    @property
    def cni_socket(self) -> Path:
        """The path of the socket for CNI calls."""
        return self.socket.with_name(CNI_SOCKET_NAME)

    @property
    def is_loopback_only(self) -> bool:
        """Whether only daemons on this host can reach the gossip port."""
        return is_loopback(self.bind.host) and (self.advertise is None or is_loopback(self.advertise.host))

    def forms_alone(self, endpoint: Endpoint) -> bool:
        """Returns whether the daemon at `endpoint` forms a cluster alone, and has no peer to join."""
        return self.init.is_alone(self.name) and {*self.join} <= {endpoint}

    def settings(self, endpoint: Endpoint) -> NodeSettings:
        """Returns the settings for the core's `Node`. `endpoint` is where peers can reach the daemon."""
        allocation = AllocationSettings.preset(self.preset)
        allocation = replace(allocation, node_labels=self.labels, guards_service_pools=self.kubernetes)
        if self.sync_wait is not None:
            allocation = replace(allocation, sync_wait_s=self.sync_wait)
        return NodeSettings(
            endpoint=endpoint,
            join=self.join,
            seeds=self.init.seeds,
            consensus=self.init.consensus,
            pools=self.pools,
            gossip=GossipSettings.preset(self.preset),
            allocation=allocation,
            waits_for=INITIAL_WAIT_REASON
            if self.kubernetes and self.options["init"].source == "default"
            else "",
            stays_out=self.kubernetes,
            on_kubernetes=self.kubernetes,
            common_options=(("preset", self.preset),),
        )


OPTIONS = options_of(Config)


def load(
    flags: Mapping[str, object],
    environ: Mapping[str, str],
    file: Path | None,
    *,
    host_name: str,
    on_terminal: bool = False,
    check: Callable[[Config], Iterable[str]] = lambda _: (),
    at_start: bool = False,
) -> Config:
    """
    Loads and validates the configuration from flags, environment variables and a file.

    Args:
        flags: The flag values by option key. None or an empty tuple means that the flag was not given.
        environ: The process's environment.
        file: A TOML, JSON or YAML configuration file, or None if there is none.
        host_name: The default for the `name` option.
        on_terminal: Whether the log goes to a terminal, which changes the default log format.
        check: Performs additional validation, and returns one message for each problem.
        at_start: Whether a daemon is starting with this configuration. If so, invalid pools are not fatal on
            Kubernetes, and are reported in `Config.pool_problems` instead.

    Raises:
        ConfigError: the configuration is invalid. The message has one line for each problem.
    """
    problems: list[str] = []
    checks = {section.name: section.problems for section in (ROUTES, NETBOX)}
    options = gather(OPTIONS, flags, environ, file, problems, checks)
    if options["name"].value is None:
        options["name"] = OptionValue("--name (by default the host name)", host_name)
    is_ipv6 = options["kubernetes"].value and ":" in environ.get(NODE_ADDRESS, "")
    bind = options["bind"].value
    if is_ipv6 and bind is None:
        options["bind"] = OptionValue(f"${NODE_ADDRESS}", "[::]:6783")
    elif isinstance(bind, str) and re.fullmatch(r":[0-9]+", bind):  # only a port: keep the default address
        options["bind"] = options["bind"]._replace(value=("[::]" if is_ipv6 else WILDCARDS[0]) + bind)
    config = _ConfigParser(options, problems).config()
    if on_terminal and options["log_format"].value is None:
        config = replace(config, log_format="console")
    problems += check(config)
    if problems and at_start and config.kubernetes and tuple(problems) == config.pool_problems:
        return replace(config, pools=(), options={**options, "pool": options["pool"]._replace(value=[])})
    if problems:
        raise ConfigError("\n".join(problems))
    warnings = (ignored_settings(pool_table(pool)) for pool in config.pools if may_ignore_settings(pool))
    config = replace(config, warnings=tuple(filter(None, warnings)))
    if file is None or config.kubernetes:  # on Kubernetes, flags and WeavePools can supply everything
        return config
    if any(option.source == "file" or option.overridden is not None for option in options.values()):
        return config
    return replace(
        config, warnings=(*config.warnings, f"{file} sets no option. Check that it is the right file")
    )


def pools_in(text: str, where: str) -> tuple[Pool, ...]:
    """
    Parses the text of a configuration file, and returns its pools sorted by name.

    `where` identifies the file in error messages.

    Raises:
        ConfigError: the file is invalid. The message has one line for each problem. Unknown options count as
            problems, because they may be misspellings of `pool`.
    """
    try:
        table = read_table(text.encode())
        raw_pools = table.get("pool", [])
        tables = normalize("pools", [raw_pools] if isinstance(raw_pools, dict) else raw_pools)
    except ValueError as error:
        raise ConfigError(f"{where}: {error}") from None
    allowed_keys = (*OPTIONS, ROUTES.name, NETBOX.name)
    problems = [f"{where}: {problem}" for problem in check_keys(table, allowed_keys)]
    pools = parse_pools(f"{where}: pool", tables, problems)
    if problems:
        raise ConfigError("\n".join(problems))
    return pools


def same_host(host: str, other: str) -> bool:
    """Returns whether two host names are equal, ignoring their domains and letter case."""
    first, second = (name.lower().split(".")[0] for name in (host, other))
    return first == second


class _ConfigParser:
    """Parses raw option values. It records each invalid value in `problems`, and uses the default instead."""

    def __init__(self, options: Mapping[str, OptionValue], problems: list[str]) -> None:
        self._options = options
        self._problems = problems

    def config(self) -> Config:
        """Builds the configuration, which must not be used if any problems were recorded."""
        name, bind, join = self._value("name"), self._value("bind"), self._parse_join()
        advertise, http = self._value("advertise"), self._value("http")
        self._check_http(bind, http)
        self._check_families(bind, advertise, join)
        values = {"name": name, "bind": bind, "join": join, "advertise": advertise, "http": http}
        values["init"] = self._init(name, join)
        pool_problems: list[str] = []
        lists: dict[str, Callable[[], object]]
        lists = {"pool": partial(self._pools, pool_problems), "label": partial(self._labels, name)}
        for key, declared in OPTIONS.items():
            if declared.field not in values:
                values[declared.field] = lists[key]() if key in lists else self._value(key)
        return Config(**values, options=self._options, pool_problems=tuple(pool_problems))

    def _value(self, key: str) -> Any:
        return self._parse_option(key).get(OPTIONS[key].field, OPTIONS[key].default)

    def _parse_option(self, key: str) -> dict[str, Any]:
        """Returns `{field: value}` for one option, or an empty dict if the option is unset or invalid."""
        return parse_settings(
            [(self._options[key].where, key, self._options[key].value)], self._problems, OPTIONS
        )

    def _parse_join(self) -> tuple[Endpoint, ...]:
        option = self._options["join"]
        endpoints = []
        for text in option.value or ():
            try:
                endpoints.append(parse_endpoint(text))
            except ValueError as error:
                self._problems.append(f"{option.where}: {error}")
        return tuple(dict.fromkeys(endpoints))

    def _pools(self, problems: list[str]) -> tuple[Pool, ...]:
        """Returns the valid pools. Their errors are also added to `problems`, which must be empty."""
        option = self._options["pool"]
        pools = parse_pools(option.where, option.value or [], problems)
        self._problems += problems
        return pools

    def _labels(self, name: str) -> tuple[tuple[str, str], ...]:
        """Returns the node's labels, which include `HOST_LABEL` if the name is a valid label value."""
        option = self._options["label"]
        labels = {} if value_problem(name) else {HOST_LABEL: name}
        for text in option.value or ():
            key, equals, value = text.partition("=")
            if not equals:
                self._problems.append(f"{option.where}: expected KEY=VALUE, not {text!r}")
            labels[key] = value
        self._problems += [f"{option.where}: {problem}" for problem in labels_problems(labels)]
        return tuple(sorted(labels.items()))

    def _init(self, name: str, join: tuple[Endpoint, ...]) -> Init:
        """
        Returns how to bootstrap the cluster.

        If `init` is not set, the daemon forms a cluster on its own, unless it can find peers to join.
        """
        can_find_peers = bool(join) or self._value("kubernetes")
        if self._options["init"].value is None:
            return JOIN_ONLY if can_find_peers else Init((name,))
        init: Init | None = self._parse_option("init").get("init")
        is_only_seed = (
            init is not None and not join and [same_host(seed, name) for seed in init.seeds] == [True]
        )
        if is_only_seed and self._options["name"].source == "default":
            return Init((name,))  # the host name may have gained or lost its domain
        if init is not None and not init.is_alone(name) and not can_find_peers:
            others = " or ".join(seed for seed in init.seeds if seed != name) or "a member of the cluster"
            if init.consensus:
                others = "another of those daemons"
            self._problems.append(f"{self._options['init'].where}: add --join with the address of {others}")
        return init or JOIN_ONLY

    def _check_families(self, bind: Endpoint, advertise: Endpoint | None, join: tuple[Endpoint, ...]) -> None:
        """
        Checks that `advertise` and `join` are usable with the address family of `bind`.

        A socket cannot send to addresses of the other family. Host names are accepted, because they may
        resolve to either family.
        """
        family = _ip_version(bind.host)
        for key, endpoints in (("advertise", () if advertise is None else (advertise,)), ("join", join)):
            versions = {_ip_version(endpoint.host) for endpoint in endpoints}
            if family is not None and versions and not versions & {None, family}:
                where = self._options[key].where
                self._problems.append(f"{where}: {endpoints[0]} is not IPv{family}, but --bind {bind} is")

    def _check_http(self, bind: Endpoint, http: Endpoint | None) -> None:
        for key, needs in (("http_cert", "http_key"), ("http_key", "http_cert"), ("http_cert", "http")):
            if self._options[key].value is not None and self._options[needs].value is None:
                self._problems.append(f"{self._options[key].where}: needs {self._options[needs].where}")
        if http is None:
            if self._value("http_public"):
                where = self._options["http_public"].where
                self._problems.append(f"{where}: needs --http HOST:PORT")
            return
        same_host = http.host == bind.host or {http.host, bind.host} & set(WILDCARDS)
        if same_host and http.port == bind.port:
            self._problems.append(
                f"{self._options['http'].where}: --bind {bind} uses {http} already. Choose another port"
            )
