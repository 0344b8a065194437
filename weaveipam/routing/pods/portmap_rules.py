"""
Builds the iptables rules that the CNI plugin `portmap` installs for a pod. This module performs no I/O.

Names, comments and the order of matches are those of `portmap`, so that its CHECK and DEL find the rules.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from hashlib import sha512
from ipaddress import IPv4Address, ip_address
from typing import Any, NamedTuple

from weaveipam.routing.firewall.chains import HOST_PORTS, PARENTS
from weaveipam.routing.model import Address, Port, PortMapping

DISPATCH = PARENTS[HOST_PORTS][1]
"""The chain that jumps to the chain of each pod."""
POD_CHAINS = "CNI-DN-"
HOOKS = ("PREROUTING", "OUTPUT")
"""The built-in chains that jump to `DISPATCH`."""

_SET_MARK, _MASQUERADE = "CNI-HOSTPORT-SETMARK", "CNI-HOSTPORT-MASQ"
_DEFAULT_MARK_BIT = 13
_NAME_LENGTH, _PORTS_MAX = 28, 15


class Rule(NamedTuple):
    """A rule in the `nat` table."""

    chain: str
    arguments: Sequence[str]
    position: str = "-A"


class PodPorts(NamedTuple):
    """The host ports that lead to one address of a pod."""

    container: str
    address: Address
    chain: str
    mappings: Sequence[PortMapping]
    rules: Sequence[Rule]
    """All rules that the ports need, including shared ones. A chain is filled before a rule jumps to it."""


def pod_ports(container: str, address: Address, network: Mapping[str, Any]) -> PodPorts:
    """
    Returns the host ports in `network`, which is the input of the pod's ADD.

    Raises:
        AttributeError, KeyError, TypeError, ValueError: the input is malformed.
    """
    config = _fold_keys(network)
    mappings = [_fold_keys(entry) for entry in config["runtimeconfig"]["portMappings"]]
    chain = (POD_CHAINS + sha512((config["name"] + container).encode()).hexdigest())[:_NAME_LENGTH]
    sources, external = _masqueraded_sources(address, config), config.get("externalsetmarkchain")
    rules = _mark_rules(config.get("markmasqbit", _DEFAULT_MARK_BIT)) if sources and not external else []
    target = str(address) if isinstance(address, IPv4Address) else f"[{address}]"
    ports: list[PortMapping] = []
    for entry in mappings:
        host = ip_address(entry["hostip"]) if entry.get("hostip") else type(address)(0)
        if host.version != address.version:
            continue
        port = Port(entry["protocol"].lower(), entry["hostport"])
        ports.append(
            PortMapping(None if host.is_unspecified else host, port, address, entry["containerport"])
        )
        match = ["-p", port.protocol, "--dport", str(port.number)]
        if not host.is_unspecified:
            match += ["-d", str(host)]
        rules += [Rule(chain, [*match, "-s", source, "-j", external or _SET_MARK]) for source in sources]
        rules.append(Rule(chain, [*match, "-j", "DNAT", "--to", f"{target}:{entry['containerport']}"]))
    comment = _comment(f'dnat name: "{config["name"]}" id: "{container}"')
    conditions = config.get(f"conditionsv{address.version}", ())
    rules += [Rule(DISPATCH, [*comment, *match, *conditions, "-j", chain]) for match in _matches(mappings)]
    rules += [Rule(hook, ["-m", "addrtype", "--dst-type", "LOCAL", "-j", DISPATCH]) for hook in HOOKS]
    return PodPorts(container, address, chain, ports, rules)


def _fold_keys(document: Mapping[str, Any]) -> dict[str, Any]:
    """Ignores nulls and the case of keys, as Go does. containerd sends `HostPort` for `hostPort`."""
    return {key.lower(): value for key, value in document.items() if value is not None}


def _masqueraded_sources(address: Address, config: Mapping[str, Any]) -> list[str]:
    if not config.get("snat", True):
        return []
    if config.get("masqall"):
        return [f"{type(address)(0)}/0"]
    return [str(address), "127.0.0.1"] if isinstance(address, IPv4Address) else [str(address)]


def _mark_rules(bit: int) -> list[Rule]:
    mark = f"{1 << bit}/{1 << bit}"
    return [
        Rule(_SET_MARK, [*_comment("CNI portfwd masquerade mark"), "-j", "MARK", "--set-xmark", mark]),
        Rule(_MASQUERADE, ["-m", "mark", "--mark", mark, "-j", "MASQUERADE"]),
        Rule("POSTROUTING", [*_comment("CNI portfwd requiring masquerade"), "-j", _MASQUERADE], "-I"),
    ]


def _matches(mappings: Sequence[Mapping[str, Any]]) -> Iterator[list[str]]:
    """Yields `multiport` matches for the host ports, in the runtime's order."""
    for protocol in sorted({entry["protocol"] for entry in mappings}):
        numbers = [str(entry["hostport"]) for entry in mappings if entry["protocol"] == protocol]
        for start in range(0, len(numbers), _PORTS_MAX):
            yield ["-p", protocol, "-m", "multiport", "--dports", ",".join(numbers[start:][:_PORTS_MAX])]


def _comment(text: str) -> list[str]:
    return ["-m", "comment", "--comment", text]
