"""
Test cases for the k8s-ipam rules about which kinds of prefixes and addresses can be nested.

Each case has its own network instance, with one aggregate. One document is applied in it, and then a second
one, which is accepted or rejected.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

VERSION = "ipam.resource.nephio.org/v1alpha1"

BELOW = """
new               aggregate  network  pool  loopback
aggregate         yes        no       no    no
network           yes        no       no    no
network-address   no         yes      no    no
pool              yes        no       yes   no
loopback          yes        no       no    no
loopback-address  yes        no       no    yes
"""
"""Whether a new prefix or address is accepted below a parent of the kind in the column."""

ABOVE = """
new        aggregate  network  network-address  pool  loopback  loopback-address
aggregate  yes        yes      yes              yes   yes       yes
network    no         no       yes              no    no        no
pool       no         no       no               no    no        no
loopback   no         no       no               no    no        no
"""
"""Whether a new prefix is accepted above a child of the kind in the column."""

PREFIXES = {
    "instance": ("10.0.0.0/8", "2001:db8::/32"),
    "outer": ("10.0.0.0/16", "2001:db8::/48"),
    "outer network": ("10.0.9.1/16", "2001:db8:0:9::1/48"),
    "inner": ("10.0.2.0/24", "2001:db8:0:2::/64"),
    "inner network": ("10.0.2.1/24", "2001:db8:0:2::1/64"),
    "network-address": ("10.0.2.10/16", "2001:db8:0:2::10/48"),
    "loopback-address": ("10.0.2.10/32", "2001:db8:0:2::10/128"),
}
"""The prefixes in IPv4 and in IPv6. All instances have the same addresses."""

Document = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Case:
    """Three documents that are applied one after the other. The first two are always accepted."""

    name: str
    instance: Document
    existing: Document
    new: Document
    accepted: bool


def document(kind: str, name: str, /, **spec: Any) -> Document:
    """A resource in the namespace `default`."""
    return {
        "apiVersion": VERSION,
        "kind": kind,
        "metadata": {"name": name, "namespace": "default"},
        "spec": spec,
    }


def cases(front: str, side: str, family: int) -> list[Case]:
    """All cells of the table `below` or `above`. The names of their objects begin with `front`."""
    table = {"below": BELOW, "above": ABOVE}[side]
    (_, *columns), *rows = (line.split() for line in table.strip().splitlines())
    return [
        _case(front, new, side, existing, family, cell)
        for new, *cells in rows
        for existing, cell in zip(columns, cells, strict=True)
    ]


def _case(front: str, new: str, side: str, existing: str, family: int, cell: str) -> Case:
    name = f"{front}-{new}-{side}-{existing}-v{family}"
    prefixes = {place: both[family == 6] for place, both in PREFIXES.items()}

    def entry(role: str, kind: str, place: str) -> Document:
        spec = {"kind": kind.removesuffix("-address"), "networkInstance": {"name": name}}
        if kind == "network-address" and side == "above":
            # Only a dynamic claim can get such an address where no network is.
            selector = {"matchLabels": {"nephio.org/prefix-kind": "aggregate"}}
            return document("IPClaim", f"{name}-{role}", **spec, index=10, selector=selector)
        if kind.endswith("-address"):
            return document("IPClaim", f"{name}-{role}", **spec, prefix=prefixes[kind])
        return document(
            "IPPrefix", f"{name}-{role}", **spec, prefix=prefixes.get(f"{place} {kind}", prefixes[place])
        )

    first, second = ("outer", "inner") if side == "below" else ("inner", "outer")
    instance = document("NetworkInstance", name, prefixes=[{"prefix": prefixes["instance"]}])
    return Case(name, instance, entry("old", existing, first), entry("new", new, second), cell == "yes")
