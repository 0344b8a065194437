"""Evaluates the rules in the output of `iptables -S` for a test packet. This module performs no I/O."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Sequence
from functools import partial
from ipaddress import ip_address, ip_network

from weaveipam.routing.check.verdicts import Action, Packet, Step, admits_other_clients, dropping_chain

_ACTIONS: dict[str, Action] = {"ACCEPT": "accept", "DROP": "drop", "REJECT": "drop", "RETURN": "return"}
_WITHOUT_VERDICT = frozenset({"", "LOG", "NFLOG", "MARK", "CONNMARK", "TCPMSS", "AUDIT", "SET"})
_MODULES = frozenset({"tcp", "udp", "multiport", "comment", "conntrack", "state", "addrtype", "mark"})
"""The match extensions whose result depends only on their options."""
_SOURCE = re.compile(r"(?:! )?-s ([\da-f.:]+)")
_KUBE_PROXY_MARK = "0x4000/0x4000"
"""kube-proxy's masquerade mark, which only packets to Services have."""


class FilterTable:
    """The `filter` table of one IP version. Rules are parsed only when a packet enters their chain."""

    def __init__(self, listed: str) -> None:
        self._rules: dict[str, list[str]] = {}
        self._policies: dict[str, str] = {}
        for line in listed.splitlines():
            if line.startswith(("-P ", "-N ")):
                name, _, policy = line[3:].partition(" ")
                self._policies[name] = policy
            elif line.startswith("-A "):
                name, _, rule = line[3:].partition(" ")
                self._rules.setdefault(name, []).append(rule)

    def has(self, chain: str) -> bool:
        """Returns whether a chain exists."""
        return chain in self._policies

    def dropping_chain(self, packet: Packet) -> str | None:
        """Returns the name of the chain that drops or rejects a packet, or None if the packet may pass."""
        chain = self._trace(packet)
        matches = (_SOURCE.match(rule) for rules in self._rules.values() for rule in rules)
        named = (ip_address(match[1]) for match in matches if match)
        return None if chain is None or admits_other_clients(packet, named, self._trace) else chain

    def _trace(self, packet: Packet) -> str | None:
        base = packet.hook.upper()
        return dropping_chain(
            partial(self._steps, packet), base, policy_drops=self._policies.get(base) == "DROP"
        )

    def passes_rules(self, packet: Packet) -> bool:
        """Returns whether the rules alone may let a packet pass, regardless of the base chain's policy."""
        return dropping_chain(partial(self._steps, packet), packet.hook.upper(), policy_drops=False) is None

    def _steps(self, packet: Packet, chain: str) -> Iterator[Step]:
        for rule in self._rules.get(chain, ()):
            try:
                step = self._step(packet, shlex.split(rule) if '"' in rule else rule.split())
            except (ValueError, IndexError):
                step = Step("accept", is_certain=False)
            if step is not None:
                yield step

    def _step(self, packet: Packet, words: Sequence[str]) -> Step | None:
        """Returns the verdict of a rule, or None if the rule does not match or has no verdict."""
        is_certain, target, jump_option = True, "", "-j"
        for is_negated, option, value in _options(words):
            if option in {"-j", "-g"}:
                jump_option, target = option, value
                break
            matches = _matches(packet, option, value)
            # The rule does not apply if a plain option does not match, or if a negated option does. An
            # unknown result (None) only makes the verdict uncertain.
            if matches is is_negated:
                return None
            is_certain &= matches is not None
        if self.has(target):
            return Step("jump" if jump_option == "-j" else "goto", is_certain, target)
        # Assume that unknown targets, such as NFQUEUE, accept the packet.
        return None if target in _WITHOUT_VERDICT else Step(_ACTIONS.get(target, "accept"), is_certain)


def _options(words: Sequence[str]) -> Iterator[tuple[bool, str, str]]:
    """Yields each option of a rule as: whether it is negated with `!`, its name, and the following word."""
    for index, word in enumerate(words):
        if word.startswith("-") and (index == 0 or words[index - 1] != "--comment"):
            yield (
                index > 0 and words[index - 1] == "!",
                word,
                words[index + 1] if index + 1 < len(words) else "",
            )


def _matches(packet: Packet, option: str, value: str) -> bool | None:  # noqa: C901 - a case for each option
    """Returns whether an option matches the packet, or None if that cannot be determined."""
    match option:
        case "-s" | "-d":
            return (packet.source if option == "-s" else packet.destination) in ip_network(value)
        case "-i" | "-o":
            name = (packet.incoming if option == "-i" else packet.outgoing).name
            return name.startswith(value[:-1]) if value.endswith("+") else name == value
        case "-p":
            return None if value.isdigit() else value in {packet.protocol, "all"}
        case "--dport" | "--dports":
            return None if packet.is_dnat else _has_port(value, packet.port)
        case "--sport" | "--sports":
            return _has_port(value, packet.source_port)
        case "--ctstate" | "--state":
            return "NEW" in value.split(",") or (packet.is_dnat and "DNAT" in value.split(","))
        case "--dst-type":
            return ("LOCAL" if packet.hook == "input" else "UNICAST") in value.split(",")
        case "--mark":
            return False if value == _KUBE_PROXY_MARK and not packet.is_dnat else None
        case "--comment":
            return True
        case "-m":
            return value in _MODULES or None
    return None


def _has_port(ports: str, port: int) -> bool:
    spans = (span.split(":") for span in ports.split(","))
    return any(int(span[0]) <= port <= int(span[-1]) for span in spans)
