"""
Reads pools and addresses in use from the objects of whereabouts.

An `IPPool` has the addresses of a range by their distance from its first one, each with the container and the
pod. It says neither the node nor the name of the CNI network. So the pods are needed too, and the
`NetworkAttachmentDefinition` objects of Multus.
Source: `pkg/api` and `pkg/storage/kubernetes` of k8snetworkplumbingwg/whereabouts, and the documentation of
Multus about `network-status`.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from ring.address import Range, format_address, parse_address
from weaveipam.integrations.migration.cluster import (
    Object,
    SourceCluster,
    SourcePool,
    SpecKeys,
    items,
    name_of,
    sorted_by_kind,
    subnet,
    table,
)
from weaveipam.integrations.migration.entries import (
    Address,
    Attachment,
    Fault,
    FormatError,
    SourceEntry,
    short,
)
from weaveipam.integrations.migration.fields import unknown_keys
from weaveipam.integrations.migration.range_index import RangeIndex, Ranges

_VERSION = "whereabouts.cni.cncf.io/v1alpha1"
KINDS = {
    "IPPool": SpecKeys(("range", "allocations")),
    "NodeSlicePool": SpecKeys(("range",), ("sliceSize",)),
    "OverlappingRangeIPReservation": SpecKeys(("containerid", "podref", "ifname")),
}
PLACES: Mapping[str, tuple[str, ...]] = {
    **dict.fromkeys(KINDS, (_VERSION,)),
    "NetworkAttachmentDefinition": ("k8s.cni.cncf.io/v1",),
    "Pod": ("v1",),
}
"""The API versions of all kinds that are needed."""
STATUS = "k8s.v1.cni.cncf.io/network-status"
"""The annotation in which Multus writes the networks of a pod."""


@dataclass(slots=True)
class _Pods:
    """The nodes and networks of pods, from the objects of pods and of Multus."""

    nodes: dict[str, str] = field(default_factory=dict)
    """By `NAMESPACE/NAME` of the pod."""
    attached: dict[tuple[str, str], tuple[str, str]] = field(default_factory=dict)
    """Network, as `NAMESPACE/NAME` of its definition, and interface, by pod and address."""
    names: dict[str, str] = field(default_factory=dict)
    """The names of CNI networks, by definition."""
    ranges: RangeIndex[str] = field(default_factory=RangeIndex)
    """The range of each definition, with the name of the CNI network."""


def read_whereabouts(objects: Sequence[Object]) -> SourceCluster:
    """
    The pools and used addresses in the objects of whereabouts, with the nodes of the given pods.

    An address whose pod is missing has no node. If the name of the CNI network is not known, it is empty.

    Raises:
        FormatError: there is no pool or no pod, or a name in an object is misspelt.
    """
    faults: list[Fault] = []
    found, facts = sorted_by_kind(objects, (_VERSION,), KINDS)
    known = _pods(objects, faults)
    if not found["IPPool"]:
        raise FormatError("there is no IPPool of whereabouts")
    if not known.nodes:
        raise FormatError("there is no Pod. whereabouts does not record nodes, so add the pods of this node")
    entries = [entry for item in found["IPPool"] for entry in _allocations(item, known, faults)]
    used = {entry.address for entry in entries}
    for item in found["OverlappingRangeIPReservation"]:
        entries += [entry for entry in _reservation(item, known, faults) if entry.address not in used]
    pools = _pools([*found["NodeSlicePool"], *found["IPPool"]], {entry.address for entry in entries})
    return SourceCluster(pools, tuple(entries), tuple(faults), facts)


def _pods(objects: Iterable[Object], faults: list[Fault]) -> _Pods:
    known = _Pods()
    for item in objects:
        kind = str(item.get("kind"))
        try:
            if kind == "Pod":
                _note_pod(item, known)
            elif kind == "NetworkAttachmentDefinition":
                _note_network(item, known)
        except FormatError as error:
            faults.append(Fault(name_of(item), str(error)))
    return known


def shortened(found: dict[str, Any]) -> dict[str, Any]:
    """An object without the parts that are not needed. A pod can have many kilobytes."""
    spec, about = found.get("spec") or {}, found.get("metadata") or {}
    if "containers" not in spec:
        return found
    annotations = {STATUS: (about.get("annotations") or {}).get(STATUS)}
    about = {"namespace": about.get("namespace"), "name": about.get("name"), "annotations": annotations}
    return {"metadata": about, "spec": {"nodeName": spec.get("nodeName")}}


def _note_pod(found: Object, known: _Pods) -> None:
    about = table(found, "metadata")
    pod = f"{about.get('namespace')}/{about.get('name')}"
    known.nodes[pod] = str(table(found, "spec").get("nodeName") or "")
    for network in _decoded(table(about, "annotations").get(STATUS), list):
        if isinstance(network, dict):
            place = str(network.get("name")), str(network.get("interface") or "")
            known.attached |= {(pod, str(address)): place for address in items(network, "ips")}


def _note_network(found: Object, known: _Pods) -> None:
    about = table(found, "metadata")
    config = _decoded(table(found, "spec").get("config"), dict)
    if not config:
        return  # the configuration is a file on each node
    name = str(config.get("name") or about.get("name"))  # Multus adds a missing name
    known.names[f"{about.get('namespace')}/{about.get('name')}"] = name
    for plugin in [config, *items(config, "plugins")]:
        ipam = table(plugin, "ipam") if isinstance(plugin, dict) else {}
        if ipam.get("type") == "whereabouts":
            parts = [ipam, *(table({"": part}, "") for part in items(ipam, "ipRanges"))]
            cidrs = [str(part["range"]).rpartition("-")[2] for part in parts if part.get("range")]
            for family, addresses in [subnet(cidr) for cidr in cidrs]:
                known.ranges.add(family, addresses, name)


def _decoded(text: object, kind: type[Any]) -> Any:
    """The JSON in a text; empty if there is none."""
    try:
        value = json.loads(str(text or "null"))
    except (ValueError, RecursionError) as error:
        raise FormatError(f"the JSON in it is damaged: {error}") from None
    return value if isinstance(value, kind) else kind()


def _allocations(found: Object, known: _Pods, faults: list[Fault]) -> Iterator[SourceEntry]:
    """The addresses of a pool that are in use."""
    where = name_of(found)
    try:
        spec = table(found, "spec")
        family, addresses = subnet(spec.get("range"))
        allocations = table(spec, "allocations")
    except FormatError as error:
        faults.append(Fault(where, str(error)))
        return
    for offset, allocation in allocations.items():
        try:
            address = (family, _position(offset, addresses))
            holder = table({"": allocation}, "")
            unknown_keys(holder, ("id", "podref", "ifname"))
            yield _entry(f"{where}, address {offset}", address, holder, known)
        except FormatError as error:
            faults.append(Fault(where, str(error)))


def _position(offset: str, addresses: Range) -> int:
    if not offset.isdecimal() or int(offset) >= addresses.size:
        raise FormatError(f"{short(offset)} is no position among its {addresses.size} addresses")
    return addresses.start + int(offset)


def _reservation(found: Object, known: _Pods, faults: list[Fault]) -> Iterator[SourceEntry]:
    """The address of a reservation. Its name is the address, maybe after the name of a network."""
    name = str(table(found, "metadata").get("name"))
    for text in (name.replace("-", ":"), name.rpartition("-")[2]):
        try:
            address = parse_address(text)
        except ValueError:
            continue
        spec = table(found, "spec")
        yield _entry(name_of(found), address, {**spec, "id": spec.get("containerid")}, known)
        return
    faults.append(Fault(name_of(found), "its name does not end with an address"))


def _entry(where: str, address: Address, allocation: Mapping[str, Any], known: _Pods) -> SourceEntry:
    pod = str(allocation.get("podref") or "")
    network, interface = known.attached.get((pod, format_address(*address)), ("", ""))
    name = known.names.get(network, "") or _network_of(address, known)
    ifname = str(allocation.get("ifname") or interface)
    namespace, _, short_name = pod.partition("/")
    labels = (("namespace", namespace), ("pod", short_name)) if short_name else ()
    holder = Attachment(str(allocation.get("id") or ""), ifname, name)
    return SourceEntry(where, address, holder, labels, known.nodes.get(pod, ""))


def _network_of(address: Address, known: _Pods) -> str:
    """The only network with a range that contains the address; empty if there are several, or none."""
    names = set(known.ranges.at(address))
    return names.pop() if len(names) == 1 else ""


def _pools(found: Iterable[Object], used: Iterable[Address]) -> tuple[SourcePool, ...]:
    """The ranges that are in no larger one."""
    pools: list[SourcePool] = []
    for item in found:
        try:
            family, addresses = subnet(table(item, "spec").get("range"))
        except FormatError:
            continue  # the same error is reported with the addresses
        name = str(table(item, "metadata").get("name"))
        # Only networks that name the range may use it, and no pod network.
        pools.append(SourcePool(name, family, addresses, {"gateway": "none", "manual": True}))
    pools.sort(key=lambda pool: (pool.family, pool.range.start, -pool.range.size))
    largest: list[SourcePool] = []
    for pool in pools:
        last = largest[-1] if largest else None
        if last is None or last.family is not pool.family or last.range.stop <= pool.range.start:
            largest.append(pool)
    busy = Ranges((family, Range(at, at + 1)) for family, at in used)
    return tuple(replace(pool, busy=busy.inside(pool.family, pool.range)) for pool in largest)
