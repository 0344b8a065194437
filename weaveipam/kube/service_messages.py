"""
The messages in a Service's conditions that another process reads, each with the function that parses it.

A condition has no other fields than a reason and a message, so these facts have to cross it as text.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from contextlib import suppress
from datetime import datetime
from ipaddress import ip_address
from typing import NamedTuple

from weaveipam.kube.service_status import FOREIGN_STATUS, TWO_CONTROLLERS

NO_POOL_SERVES = "no pool serves this Service"
"""The start of the message in `ASSIGNED` if a Service requests no pool, and none selects it."""
CREATE_POOL = "Create a WeavePool with `services: layer2`"
"""The start of the advice in that message."""

_NO_FREE_ADDRESS = " has no free "
_POOL = re.compile(r"\bpool ([\w.-]*\w)")
_WORD = re.compile(r"[\w.:]*\w")
_QUOTING_OTHERS = (FOREIGN_STATUS, TWO_CONTROLLERS, "Exhausted", "ManagerFailed", "ManagerRefused")
"""The reasons whose messages can end with another program's text."""
_ADVICE = {
    TWO_CONTROLLERS: "The addresses return within 5 minutes after the other controller has stopped",
    FOREIGN_STATUS: "Clear the status that another controller left, or leave the Service to that controller",
    "Exhausted": "Add a range, or delete a Service",
    "AddressInUse": "Request another address",
    "DaemonsNotReady": "Wait until all daemons respond",
    "ManagerFailed": "Repair the address manager of the group",
    "ManagerRefused": "Repair the address manager of the group",
}
"""The advice for those reasons, and for messages that do not end with their own."""
_OTHER_ADVICE = "Correct the Service, or its pool or group"
_NO_NODE = "no node"
_TENURE = re.compile(
    rf"(\S+) is announced by ({_NO_NODE}|\S+) since (\S+Z)(?:\. It last left (\S+), because (.+))?"
)


class Rejection(NamedTuple):
    """Why the controller has not assigned an address."""

    cause: str
    advice: str
    pools: tuple[str, ...] = ()
    """The pools that the cause names. A Service that no pool serves has none."""
    addresses: tuple[str, ...] = ()
    """The addresses that the cause names."""
    full_pools: tuple[str, ...] = ()


def source_name(kind: str, name: str) -> str:
    """Returns how messages refer to a `pool` or a `group`."""
    return f"{kind} {name}"


def exhausted_message(sources: Iterable[str], families: str) -> str:
    """Returns the start of the message in `ASSIGNED` if some sources, given by `source_name`, are full."""
    return f"{', '.join(sources)}{_NO_FREE_ADDRESS}{families} address"


def parse_rejection(reason: str, message: str) -> Rejection:
    """
    Parses the `ASSIGNED` condition of a Service that has no address.

    Only the last sentence can become advice, because earlier ones can quote the Service's annotations.

    >>> parse_rejection("Exhausted", exhausted_message(["pool lan", "group dmz"], "IPv4")).full_pools
    ('lan',)
    """
    if message.startswith(NO_POOL_SERVES):
        cause, found, rest = message.rpartition(f". {CREATE_POOL}")
        return Rejection(cause, CREATE_POOL + rest) if found else Rejection(message, CREATE_POOL)
    cause, found, advice = message.rpartition(". ")
    if not found or reason in _QUOTING_OTHERS or "`" in advice:
        advice = _ADVICE.get(reason, _OTHER_ADVICE)
        cause = message.removesuffix(f". {advice}")
    addresses = []
    for word in _WORD.findall(cause):
        with suppress(ValueError):
            addresses.append(str(ip_address(word)))
    sources, is_exhausted, _ = message.partition(_NO_FREE_ADDRESS)
    full_pools = tuple(_POOL.findall(sources)) if is_exhausted else ()
    pools = tuple(dict.fromkeys(_POOL.findall(cause)))
    return Rejection(cause, advice.removesuffix("."), pools, tuple(addresses), full_pools)


class Tenure(NamedTuple):
    """The period during which a node has announced a layer 2 address."""

    address: str
    node: str
    """The node, or empty while no node announces the address."""
    since: str
    """When the controller noticed it, as an RFC 3339 timestamp in UTC."""
    previous: str = ""
    """The node that the address last left, or empty if it has never moved."""
    why: str = ""
    """Why the address left `previous`, as a clause."""

    def __str__(self) -> str:
        text = f"{self.address} is announced by {self.node or _NO_NODE} since {self.since}"
        return f"{text}. It last left {self.previous}, because {self.why}" if self.previous else text


def tenures_message(tenures: Iterable[Tenure]) -> str:
    """Returns the message of the `ANNOUNCED_BY` condition."""
    return "; ".join(str(tenure).replace(";", ",") for tenure in tenures)


def parse_tenures(message: str) -> list[Tenure]:
    """
    Reverses `tenures_message`, and skips what it cannot read.

    >>> tenures = [Tenure("::1", "", "2027-01-08T10:00:00Z", "n2", "its daemon was down")]
    >>> parse_tenures(tenures_message(tenures)) == tenures
    True
    """
    matches = filter(None, map(_TENURE.fullmatch, message.split("; ")))
    tenures = (Tenure(*match.groups("")) for match in matches if _is_timestamp(match[3]))
    return [tenure._replace(node="") if tenure.node == _NO_NODE else tenure for tenure in tenures]


def _is_timestamp(text: str) -> bool:
    try:
        datetime.fromisoformat(text)
    except ValueError:
        return False
    return True
