"""
Derives a node's copy from a template. This module performs no I/O.

Everything except the node selector and the prefixes is copied as it is, so later fields of FRR-K8s work too.
"""

from __future__ import annotations

import copy
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from ipaddress import ip_network
from typing import NamedTuple

from ring.address import Family, Range, subtract, union
from weaveipam.config.cluster_facts import TEMPLATE_LABEL
from weaveipam.core.protocol.node_profile import Address, Network
from weaveipam.core.protocol.selectors import Operator, Selector
from weaveipam.core.protocol.values import Pool
from weaveipam.kube.client import Object
from weaveipam.kube.frr import routers_of
from weaveipam.kube.label_selectors import requirements_of

HOSTNAME_LABEL = "kubernetes.io/hostname"
"""The label by which a copy selects its node. Its value can differ from the node's name."""


class Template(NamedTuple):
    """An FRRConfiguration that requires `TEMPLATE_LABEL`."""

    name: str
    nodes: Selector
    """The other conditions of its node selector."""
    spec: Object

    def ranges(self, family: Family) -> list[Range]:
        """Returns the addresses in the prefixes of the template's routers."""
        networks = (it for router in routers_of(self.spec) for it in _networks(router.get("prefixes")))
        return [*union(Range(int(it[0]), int(it[-1]) + 1) for it in networks if it.version == family)]

    def serves(self, pools: Iterable[Pool]) -> bool:
        """Returns whether the template lists any address of these pools."""
        parts = (part for pool in pools for part in pool.ranges)
        return any(listed.meet(part.range) for part in parts for listed in self.ranges(part.family))

    def spec_for(self, hostname: str, addresses: Sequence[Address]) -> Object:
        """Returns the spec of a node's copy, in which each prefix is replaced by the addresses inside it."""
        spec = {**copy.deepcopy(self.spec), "nodeSelector": {"matchLabels": {HOSTNAME_LABEL: hostname}}}
        for router in routers_of(spec):
            _replace_prefixes(router, addresses)
        by_prefix = {_host_prefix(address): address for address in addresses}
        for router in routers_of(spec):
            available = set(available_prefixes(router, spec))
            announced = [address for prefix, address in by_prefix.items() if prefix in available]
            for neighbor in router.get("neighbors") or ():
                _restrict(neighbor.get("toAdvertise") or {}, announced)
        return spec


def read_template(item: Object) -> Template | None:
    """Returns an FRRConfiguration as a template, or None if it is an ordinary one."""
    spec = item.get("spec") or {}
    requirements = list(requirements_of(spec.get("nodeSelector") or {}))
    markers = [it for it in requirements if it.key == TEMPLATE_LABEL]
    if not any(it.operator in {Operator.IN, Operator.EXISTS} for it in markers):
        return None
    nodes = Selector(tuple(it for it in requirements if it.key != TEMPLATE_LABEL))
    return Template(item["metadata"]["name"], nodes, spec)


def uncovered(pool: Pool, templates: Sequence[Template]) -> Iterator[tuple[Family, Range]]:
    """Yields the ranges of a pool that no template lists."""
    for part in pool.ranges:
        listed = union(entry for template in templates for entry in template.ranges(part.family))
        yield from ((part.family, rest) for rest in subtract([part.range], listed))


def available_prefixes(router: Object, spec: Object) -> list[str]:
    """Returns the prefixes that a router can advertise: its own, and those of the VRFs that it imports."""
    imported = {entry.get("vrf") or "default" for entry in router.get("imports") or ()}
    sources = (it for it in routers_of(spec) if it is router or (it.get("vrf") or "default") in imported)
    return [prefix for source in sources for prefix in source.get("prefixes") or ()]


def _networks(prefixes: Iterable[str] | None) -> Iterator[Network]:
    for text in prefixes or ():
        with suppress(ValueError):  # the pool is then reported as uncovered
            yield ip_network(text, strict=False)


def _replace_prefixes(entry: Object, addresses: Sequence[Address]) -> list[Address]:
    """Replaces the `prefixes` of an entry with the addresses inside them, and returns those."""
    networks = list(_networks(entry.get("prefixes")))
    inside = [address for address in addresses if any(address in network for network in networks)]
    entry["prefixes"] = [_host_prefix(address) for address in inside]
    return inside


def _host_prefix(address: Address) -> str:
    return f"{address}/{address.max_prefixlen}"


def _restrict(advertise: Object, addresses: Sequence[Address]) -> None:
    """Replaces the prefixes in a neighbour's `toAdvertise`."""
    allowed = advertise.get("allowed") or {}
    if allowed.get("mode") == "all":
        allowed.pop("prefixes", None)
    else:
        addresses = _replace_prefixes(allowed, addresses)
    # FRR-K8s refuses an attribute without prefixes, or for a prefix that the neighbour does not get.
    for key in advertise.keys() & {"withCommunity", "withLocalPref"}:
        advertise[key] = [entry for entry in advertise[key] if _replace_prefixes(entry, addresses)]
