"""Decodes other programs' iptables rules from the output of `iptables -S`."""

from __future__ import annotations

import os
import re
import socket
from collections.abc import Collection, Iterator
from contextlib import suppress
from ipaddress import ip_network

from weaveipam.routing.kernel import rules
from weaveipam.routing.kernel.iptables import Iptables, IptablesError, in_use
from weaveipam.routing.kernel.rules import Action, Match, Rule, Verdict, is_equal

_WORD = re.compile(r'"(?:\\.|[^"\\])*"|\S+')
_ACTIONS: dict[str, Action] = {"ACCEPT": "accept", "DROP": "drop", "REJECT": "drop", "RETURN": "return"}
_ACTIONS |= {"MASQUERADE": "snat", "SNAT": "snat", "DNAT": "dnat"}
_WITHOUT_VERDICT = frozenset({"LOG", "NFLOG", "MARK", "CONNMARK", "TCPMSS", "AUDIT", "SET"})
_MODULES = frozenset({"tcp", "udp", "multiport", "comment", "conntrack", "state", "addrtype", "mark"})
"""The match extensions whose result depends only on their options."""
_PROTOCOLS = {"tcp": socket.IPPROTO_TCP, "udp": socket.IPPROTO_UDP}
"""Only packets of these protocols are ever tested, so all other names can share a number."""
_STATES = {"INVALID": 1, "ESTABLISHED": 2, "RELATED": 4, "NEW": rules.CT_NEW, "UNTRACKED": rules.CT_UNTRACKED}
_STATUSES = {"SNAT": rules.IPS_SRC_NAT, "DNAT": rules.IPS_DST_NAT}


class IptablesTable:
    """A listed table. Rules are decoded only on demand, because there can be very many."""

    def __init__(self, listing: str) -> None:
        self._lines: dict[str, list[str]] = {}
        self.policies: dict[str, str] = {}
        """The policy of each chain, which is empty unless the chain is built in."""
        for line in listing.splitlines():
            name, _, rest = line[3:].partition(" ")
            if line.startswith(("-P ", "-N ")):
                self.policies[name] = rest
            elif line.startswith("-A "):
                self._lines.setdefault(name, []).append(rest)

    def rules(self, chain: str) -> Iterator[Rule]:
        return map(_decode, self._lines.get(chain, ()))


def list_table(iptables: Iptables, version: int, table: str, *chain: str) -> IptablesTable:
    """Lists a table or one of its chains, which is empty if it is missing. Can raise IptablesError."""
    return IptablesTable(iptables.run(version, ["-t", table, "-S", *chain]) or "")


def iptables_chain(version: int, table: str, chain: str) -> Iterator[Rule]:
    """Yields the rules of a chain in both variants of iptables, as far as they can be listed."""
    for iptables in in_use():
        with suppress(IptablesError):
            yield from list_table(iptables, version, table, chain).rules(chain)


def target_verdict(name: str) -> Verdict | None:
    """Returns the verdict of `-j NAME`. An unknown extension looks like a jump to a missing chain."""
    if name in _WITHOUT_VERDICT:
        return None
    return Verdict(_ACTIONS[name]) if name in _ACTIONS else Verdict("jump", name)


def state_match(names: Collection[str], *, is_negated: bool = False) -> Match:
    """Returns the match `--ctstate NAMES`."""
    state, status = (rules.word(sum(bits.get(name, 0) for name in names)) for bits in (_STATES, _STATUSES))
    has_none = is_equal(bytes(8), rules.CT_STATE.masked(state), rules.CT_STATUS.masked(status))
    return has_none._replace(is_negated=not is_negated)


def _decode(line: str) -> Rule:
    rule = Rule([])
    words = _WORD.findall(line)
    for before, option, value in zip(["", *words], words, [*words[1:], ""], strict=False):
        if not option.startswith("-") or before == "--comment" or (option == "-m" and value in _MODULES):
            continue
        rule.uses_connection |= bool(re.match(r"--ct(?!state)|-m conn|-j CONN", f"{option} {value}"))
        if option in {"-j", "-g"}:
            rule.verdict = target_verdict(value) if option == "-j" else Verdict("goto", value)
            break
        if option == "--comment":
            rule.comment = value.strip('"')
            continue
        try:
            match = _decode_match(option, value)
        except ValueError:
            match = Match()
        rule.matches.append(match._replace(is_negated=match.is_negated != (before == "!")))
    return rule


def _decode_match(option: str, value: str) -> Match:
    match option:
        case "-s" | "-d":
            prefix = ip_network(value)
            field = (rules.SOURCE if option == "-s" else rules.DESTINATION)[prefix.version]
            return is_equal(prefix[0].packed, field.masked(prefix.netmask.packed))
        case "-i" | "-o":
            name = value[:-1] if value.endswith("+") else f"{value}\0"
            return is_equal(os.fsencode(name), rules.IN_NAME if option == "-i" else rules.OUT_NAME)
        case "-p":
            number = int(value) if value.isdigit() else _PROTOCOLS.get(value, socket.IPPROTO_RAW)
            return is_equal(bytes([number]), rules.IP_PROTOCOL)
        case "--dport" | "--dports" | "--sport" | "--sports":
            spans = ([int(port).to_bytes(2) for port in span.split(":")] for span in value.split(","))
            field = rules.DESTINATION_PORT if option.startswith("--d") else rules.SOURCE_PORT
            return Match((field,), field.size, [(span[0], span[-1]) for span in spans])
        case "--ctstate" | "--state":
            return state_match(value.split(","))
        case "--dst-type":
            types = (bytes([name == "LOCAL"]) for name in value.split(",") if name in {"LOCAL", "UNICAST"})
            return Match((rules.IS_LOCAL,), 1, [(it, it) for it in types])
        case "--mark":
            bits, mask = (rules.word(int(part, 0)) for part in value.split("/"))
            return is_equal(bits, rules.MARK.masked(mask))
    return Match()
