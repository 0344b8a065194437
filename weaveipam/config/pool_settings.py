"""
Declares every pool setting.

The parser, the printer, the CLI flags, the WeavePool CRD and the tables in the manual are all derived from
these declarations. `README.md` in this directory explains how to add a setting.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import KW_ONLY, dataclass
from enum import Enum, auto
from typing import Any

from ring.address import Family
from weaveipam.config.tables import Table
from weaveipam.core.protocol.nesting import PrefixKind
from weaveipam.core.protocol.selectors import parse_selector
from weaveipam.core.protocol.values import DEFAULT_NETWORK, NAME_CHARACTERS_MAX

NAME = re.compile(r"[A-Za-z0-9]([A-Za-z0-9._-]*[A-Za-z0-9])?")


class Type(Enum):
    """The type of a setting's value."""

    NAME = auto()
    TEXT = auto()
    TEXTS = auto()
    SELECTOR = auto()
    SWITCH = auto()
    NUMBER = auto()
    RANGES = auto()
    GATEWAYS = auto()
    PREFIX_LENGTHS = auto()
    DNS = auto()
    ROUTES = auto()
    LABELS = auto()
    ADDRESSES_BY_NAME = auto()


@dataclass(frozen=True, slots=True)
class Setting:
    """The declaration of one setting in a pool's table."""

    key: str
    type: Type
    flag: str = ""
    """The flag for `pool create` and `pool change`, followed by the placeholder for its value."""
    help: str = ""
    _: KW_ONLY
    default: Any = None
    bounds: tuple[int, int] = (0, 0)
    """The minimum and maximum value of a number."""
    choices: tuple[str, ...] = ()
    """The allowed values of a string. If this is empty, any string is allowed."""
    field: str = ""
    """The name of the `Pool` field, if it differs from the key."""

    @property
    def attribute(self) -> str:
        """The name of the `Pool` attribute that holds the value."""
        return self.field or self.key

    @property
    def is_simple(self) -> bool:
        """Whether `read` supports the setting's type."""
        return self.type in {Type.SWITCH, Type.NUMBER, Type.TEXTS, Type.TEXT, Type.NAME, Type.SELECTOR}

    def read(self, table: Table) -> Any:
        """
        Returns the setting's value in a table, or its default if the key is absent.

        An invalid value is recorded as a problem in the table, and the result must then not be used. Only
        simple types are supported: switches, numbers, strings, lists of strings, names and selectors. The
        other types have their own parsers, which `pools` calls.
        """
        match self.type:
            case Type.SWITCH:
                value: Any = table.switch(self.key)
            case Type.NUMBER:
                value = table.number(self.key, *self.bounds)
            case Type.TEXTS:
                value = tuple(table.texts(self.key))
            case Type.TEXT:
                value = table.text(self.key, self.default or "")
                self.check_choice(table, value)
            case Type.NAME:
                value = self.default if table.get(self.key) is None else table.get(self.key)
                if problem := name_problem(value):
                    table.reject(self.key, problem)
            case Type.SELECTOR:
                try:
                    value = str(parse_selector(table.text(self.key)))
                except ValueError as error:
                    table.reject(self.key, str(error))
                    value = ""
            case _:
                raise AssertionError(f"{self.key} needs a reader of its own in pools.py")
        return self.default if value is None else value

    def check_choice(self, table: Table, text: str) -> None:
        """Records a problem in the table if `text` is neither the default nor one of the choices."""
        if self.choices and text not in (*self.choices, self.default or ""):
            *others, last = self.choices if self.default else (*self.choices, "nothing")
            table.reject(self.key, f"expected {', '.join(others)} or {last}, not {text!r}")


def name_problem(value: object, characters_max: int = NAME_CHARACTERS_MAX) -> str:
    """Returns why a value is not a valid pool, network or daemon name, or an empty string if it is valid."""
    if isinstance(value, str) and len(value) <= characters_max and NAME.fullmatch(value):
        return ""
    return f"expected a name of 1 to {characters_max} letters, digits and ._- between them, not {value!r}"


RANGE_SETTINGS = (
    Setting(
        "gateway",
        Type.GATEWAYS,
        "--gateway A",
        "Gateway for the addresses in its subnet, or `none` for no gateway.",
    ),
    Setting(
        "prefix_length",
        Type.NUMBER,
        "--prefix-length L",
        "Prefix length of the subnet that contains the ranges.",
        bounds=(0, Family.V6.bits),
    ),
    Setting(
        "set_aside",
        Type.SWITCH,
        "--set-aside",
        "Never allocate the network, broadcast and anycast addresses. Default: on for CIDR ranges.",
    ),
    Setting("exclude", Type.RANGES, "--exclude R", "Addresses that are never allocated."),
    Setting(
        "reserve",
        Type.RANGES,
        "--reserve R",
        "Addresses that are allocated only when a request specifies them.",
    ),
    Setting("dns", Type.DNS),
    Setting("routes", Type.ROUTES, "--route DST[=GW]", "A route to return with each allocation."),
    Setting("vlan", Type.NUMBER, "--vlan V", "VLAN ID of the pool.", bounds=(1, 4094)),
)
"""The settings that can be set on a pool or on a single range. They are stored in each `PoolRange`."""
_SETTINGS = (
    Setting("name", Type.NAME),
    Setting("network", Type.NAME, default=DEFAULT_NETWORK),
    Setting("ranges", Type.RANGES, "--range R", "An address range: a CIDR, first-last, or a single address."),
    *RANGE_SETTINGS,
    Setting("disabled", Type.SWITCH, default=False),
    Setting("labels", Type.LABELS, "--label K=V", "A label that requests can use to select the pool."),
    Setting(
        "order",
        Type.TEXT,
        "--order spread|sequential",
        "The order in which free addresses are allocated.",
        default="spread",
        choices=("spread", "sequential"),
    ),
    Setting(
        "restricted",
        Type.SWITCH,
        "--restricted",
        "Enforce the selectors even when a pod or Service explicitly requests the pool or one of its "
        "addresses.",
        default=False,
    ),
    Setting(
        "manual",
        Type.SWITCH,
        "--manual",
        "Use the pool only when a request specifies it by name or selector.",
        default=False,
    ),
    Setting(
        "pods",
        Type.SWITCH,
        "--pods",
        "Route the pool as a pod network, and use it for pods that request no pool. Default: on, except "
        "that `pool create` on Kubernetes needs this flag.",
        default=True,
    ),
    Setting(
        "node_selector",
        Type.SELECTOR,
        "--node-selector S",
        "Serve only nodes that match this label selector, such as zone in (a,b).",
    ),
    Setting(
        "namespace_selector",
        Type.SELECTOR,
        "--namespace-selector S",
        "Serve only pods in namespaces that match this label selector.",
    ),
    Setting(
        "pod_selector", Type.SELECTOR, "--pod-selector S", "Serve only pods that match this label selector."
    ),
    Setting(
        "cooldown",
        Type.NUMBER,
        "--cooldown S",
        "Seconds before a released address is reused.",
        bounds=(0, 86_400 * 365),
        field="cooldown_s",
    ),
    Setting(
        "limit",
        Type.NUMBER,
        "--limit N",
        "Allocate at most N addresses of each family.",
        bounds=(1, Family.V6.size),
    ),
    Setting(
        "node_limit",
        Type.NUMBER,
        "--node-limit N",
        "Allocate at most N addresses of each family on each node.",
        bounds=(1, Family.V6.size),
    ),
    Setting(
        "preallocate",
        Type.ADDRESSES_BY_NAME,
        "--preallocate NAME=A",
        "Reserve an address for requests with this name.",
    ),
    Setting(
        "kind",
        Type.TEXT,
        "--kind K",
        "Role in a hierarchy of nested pools: aggregate, network, pool or loopback.",
        choices=tuple(map(str, PrefixKind)),
    ),
    Setting(
        "per_node",
        Type.PREFIX_LENGTHS,
        "--per-node /L",
        "Assign each node a block with this prefix length. Repeat the option for IPv4 and IPv6.",
    ),
    Setting(
        "block_size",
        Type.PREFIX_LENGTHS,
        "--block-size /L",
        "Transfer addresses between nodes in blocks with this prefix length. Repeat the option for IPv4 and "
        "IPv6.",
    ),
    Setting(
        "pod_cidr",
        Type.SWITCH,
        "--pod-cidr",
        "Use each node's Kubernetes podCIDR as its block.",
        default=False,
    ),
    Setting(
        "services",
        Type.TEXT,
        "--services layer2|bgp|local|remote|auto|none",
        "Use the pool for LoadBalancer Services instead of pods. With layer2, one node responds to ARP and "
        "NDP for each address. With bgp, nodes advertise it through FRR-K8s. local is like layer2, but adds "
        "the address to an interface. Use remote with a BGP daemon on the hosts, or auto for local and "
        "remote addresses. "
        "With none, Services get addresses that no node announces.",
        choices=("layer2", "bgp", "local", "remote", "auto", "none"),
    ),
    Setting(
        "service_selector",
        Type.SELECTOR,
        "--service-selector S",
        "Serve only Services that match this label selector.",
    ),
    Setting(
        "announcer_selector",
        Type.SELECTOR,
        "--announcer-selector S",
        "Announce the pool's Services only from nodes that match this label selector.",
    ),
    Setting(
        "announcer_interfaces",
        Type.TEXTS,
        "--announcer-interfaces REGEX",
        "Announce the pool's Services only on matching interfaces.",
    ),
    Setting(
        "preferred_announcers",
        Type.SELECTOR,
        "--preferred-announcers S",
        "Announce layer 2 addresses from nodes that match this label selector, whenever one of them can.",
    ),
    Setting(
        "rebalance",
        Type.SWITCH,
        "--rebalance",
        "Move layer 2 addresses back to their home nodes, if that breaks no connection. Default: on.",
        default=True,
    ),
    Setting(
        "fast_failover",
        Type.SWITCH,
        "--fast-failover",
        "Fail over after a node is unresponsive for 0.5 s instead of 2.6 s. That resets connections.",
        default=False,
    ),
    Setting(
        "masquerade",
        Type.SWITCH,
        "--masquerade",
        "Masquerade (SNAT) traffic from the pool's pods to other networks. Default: the setting in [routes].",
    ),
)
SETTINGS: Mapping[str, Setting] = {setting.key: setting for setting in _SETTINGS}
"""All pool settings by key, in the order in which messages and the help list them."""
DNS_SETTINGS = (
    Setting("nameservers", Type.TEXTS, "--dns A", "A DNS server to return with each allocation."),
    Setting("domain", Type.TEXT, "--domain D", "The DNS domain to return with each allocation."),
    Setting("search", Type.TEXTS, "--search D", "A DNS search domain to return with each allocation."),
    Setting("options", Type.TEXTS),
)
"""The settings in the nested `dns` table."""
