"""
Extracts pools and allocated addresses from the Kubernetes resources of whereabouts.

An `IPPool` lists the allocations of one range by their offset from its first address, each with a container
ID and a pod. It records neither the node nor the CNI network's name, so the importer also needs the pods and
Multus's `NetworkAttachmentDefinition` resources (NADs). A range's `network_name` is recorded only in the name
of its IPPool, which has the form `[NETWORK-][NODE-]RANGE`.

Source: `pkg/api` and `pkg/storage/kubernetes` of k8snetworkplumbingwg/whereabouts, and Multus's documentation
of `network-status`.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple, Protocol

from ring.address import Family, Range, format_range, parse_address, union
from weaveipam.core.protocol.values import NAD_NAMESPACE_LABEL, NAME_CHARACTERS_MAX
from weaveipam.integrations.migration.cluster import (
    Object,
    SourceCluster,
    SourcePool,
    SpecKeys,
    group_by_kind,
    list_field,
    mapping_field,
    name_of,
    parse_subnet,
)
from weaveipam.integrations.migration.entries import (
    Address,
    Attachment,
    Fault,
    FormatError,
    SourceEntry,
    quote_short,
)
from weaveipam.integrations.migration.fields import unknown_keys
from weaveipam.integrations.migration.range_index import RangeIndex, Ranges, as_range

_VERSION = "whereabouts.cni.cncf.io/v1alpha1"
_TYPE = "whereabouts"
_NAD = "NetworkAttachmentDefinition"
KINDS = {
    "IPPool": SpecKeys(("range", "allocations")),
    "NodeSlicePool": SpecKeys(("range",), ("sliceSize",)),
    "OverlappingRangeIPReservation": SpecKeys(("containerid", "podref", "ifname")),
}
API_VERSIONS: Mapping[str, tuple[str, ...]] = {
    **dict.fromkeys(KINDS, (_VERSION,)),
    _NAD: ("k8s.cni.cncf.io/v1",),
    "Pod": ("v1",),
}
"""Maps each kind of resource that the importer needs to its API versions."""
STATUS = "k8s.v1.cni.cncf.io/network-status"
"""The annotation in which Multus records a pod's networks."""


class _ParsedIpam(Protocol):
    """The fields of `cni.nad.NadIpam`, which cannot be imported here because it is in a higher layer."""

    @property
    def type(self) -> str: ...
    @property
    def network(self) -> str: ...
    @property
    def network_name(self) -> str: ...
    @property
    def addresses(self) -> Sequence[tuple[Family, Range]]: ...
    @property
    def error(self) -> str: ...


NadReader = Callable[[Object], Sequence[_ParsedIpam]]


class _Subnet(NamedTuple):
    """The CIDR of one range in a NAD."""

    nad: str
    """The NAD, as `NAMESPACE/NAME`."""
    family: Family
    range: Range
    network_name: str
    is_sliced: bool
    """Whether each node has its own IPPool for a slice of the CIDR."""
    usable: tuple[Range, ...]
    """The addresses that can be assigned to pods, or empty if the NAD is invalid."""


class _Interface(NamedTuple):
    """One entry in a pod's `network-status` annotation."""

    nad: str
    name: str
    addresses: tuple[Address, ...]


class _Pod(NamedTuple):
    node: str = ""
    phase: str = ""
    has_sandbox: bool = False
    interfaces: tuple[_Interface, ...] = ()

    def may_use(self, address: Address) -> bool:
        """
        Returns whether the pod may be using the address. It is False only if the pod's status rules that out.

        An allocation refers to its pod only by name. That is not enough, because a recreated StatefulSet pod
        has the same name as its predecessor, but possibly another address.
        """
        if self.phase in {"Succeeded", "Failed"}:
            return False
        if not self.interfaces:
            return self.phase != "Pending" or self.has_sandbox  # init containers run in that phase
        return any(address in interface.addresses or not interface.addresses for interface in self.interfaces)


@dataclass(slots=True)
class _Index:
    """Lookup tables for the pods and NADs in the input."""

    pods: dict[str, _Pod] = field(default_factory=dict)
    """The pods, by `NAMESPACE/NAME`."""
    cni_networks: dict[str, str] = field(default_factory=dict)
    """Maps each NAD's `NAMESPACE/NAME` to the name of its CNI network."""
    subnets: list[_Subnet] = field(default_factory=list)
    by_range: RangeIndex[_Subnet] = field(default_factory=RangeIndex)


def read_whereabouts(objects: Sequence[Object], read_nad: NadReader) -> SourceCluster:
    """
    Returns the pools and allocated addresses of whereabouts, taking each address's node from its pod.

    An address has no node if none of the given pods uses it, and its CNI network's name is empty if that is
    unknown. `read_nad` is the CNI plugin's NAD parser. Each NAD that the plugin could not serve is reported
    as a fault.

    Raises:
        FormatError: there is no range or no pod, or a kind, API version or key is misspelt.
    """
    faults: list[Fault] = []
    by_kind, facts = group_by_kind(objects, (_VERSION,), KINDS)
    index = _build_index(objects, read_nad, faults)
    if not (by_kind["IPPool"] or index.subnets or faults):
        raise FormatError("there is no IPPool of whereabouts, and no NetworkAttachmentDefinition of its type")
    if not index.pods:
        raise FormatError("there is no Pod. whereabouts does not record nodes, so add the pods of this node")
    slices = list(_read_slices(by_kind["NodeSlicePool"], index))
    pools = list(slices)
    entries: list[SourceEntry] = []
    for item in by_kind["IPPool"]:
        try:
            pool = _read_pool(item)
            pools.append(replace(pool, network=_find_network(pool, index, slices)))
            entries += _allocations(item, pools[-1], index, faults)
        except FormatError as error:
            faults.append(Fault(name_of(item), str(error)))
    pools += map(_pool_for_subnet, index.subnets)
    used = {(entry.network, entry.address) for entry in entries}
    networks = sorted({pool.network for pool in pools if pool.network}, key=lambda name: (-len(name), name))
    for item in by_kind["OverlappingRangeIPReservation"]:
        reserved = _reservation(item, networks, index, faults)
        entries += [entry for entry in reserved if (entry.network, entry.address) not in used]
    unrecorded = tuple(_compare_with_pods(entries, index, faults))
    selected = {
        index.cni_networks[subnet.nad]: subnet.network_name for subnet in index.subnets if subnet.network_name
    }
    merged = tuple(_merge_pools(pools, entries, index))
    return SourceCluster(merged, tuple(entries), tuple(dict.fromkeys(faults)), facts, unrecorded, selected)


def _build_index(objects: Iterable[Object], read_nad: NadReader, faults: list[Fault]) -> _Index:
    index = _Index()
    for item in objects:
        kind, metadata = item.get("kind"), mapping_field(item, "metadata")
        name = f"{metadata.get('namespace')}/{metadata.get('name')}"
        try:
            if kind == "Pod":
                _index_pod(name, item, index)
            elif kind == _NAD:
                _index_nad(name, item, read_nad(item), index)
        except FormatError as error:
            faults.append(Fault(f"{kind} {name}", str(error)))
    return index


def strip_pod(item: dict[str, Any]) -> dict[str, Any]:
    """
    Strips a pod down to the fields that the importer needs, because a full pod takes many kilobytes.

    Other objects are returned unchanged.
    """
    spec, metadata = item.get("spec") or {}, item.get("metadata") or {}
    if "containers" not in spec:
        return item
    annotations = {STATUS: (metadata.get("annotations") or {}).get(STATUS)}
    metadata = {
        "namespace": metadata.get("namespace"),
        "name": metadata.get("name"),
        "annotations": annotations,
    }
    status = {key: (item.get("status") or {}).get(key) for key in ("phase", "podIP")}
    return {"metadata": metadata, "spec": {"nodeName": spec.get("nodeName")}, "status": status}


def _index_pod(name: str, item: Object, index: _Index) -> None:
    pod = _Pod(
        str(mapping_field(item, "spec").get("nodeName") or ""),
        str(mapping_field(item, "status").get("phase")),
        bool(mapping_field(item, "status").get("podIP")),
    )
    index.pods[name] = pod  # keep the node even if the annotation turns out to be malformed
    interfaces = []
    for status in _decode_json(
        mapping_field(mapping_field(item, "metadata"), "annotations").get(STATUS), list
    ):
        if isinstance(status, dict):
            parsed = [parse_subnet(str(text).partition("/")[0]) for text in list_field(status, "ips")]
            addresses = tuple((family, single.start) for family, single in parsed)
            interfaces.append(
                _Interface(str(status.get("name")), str(status.get("interface") or ""), addresses)
            )
    index.pods[name] = pod._replace(interfaces=tuple(interfaces))


def _index_nad(name: str, item: Object, parsed: Iterable[_ParsedIpam], index: _Index) -> None:
    """Indexes a NAD's ranges, and then raises FormatError if weaveipam's CNI plugin could not serve it."""
    config = _decode_json(mapping_field(item, "spec").get("config"), dict)
    if not config:
        return  # the CNI configuration is in a file on each node
    index.cni_networks[name] = str(config.get("name") or name.partition("/")[2])  # as Multus does
    blocks = [block for block in parsed if block.type == _TYPE]
    usable = Ranges(part for block in blocks for part in block.addresses)
    for ipam in _ipam_blocks(config):
        network_name, is_sliced = str(ipam.get("network_name") or ""), bool(ipam.get("node_slice_size"))
        for family, cidr in _cidrs(ipam):
            subnet = _Subnet(name, family, cidr, network_name, is_sliced, usable.inside(family, cidr))
            index.subnets.append(subnet)
            index.by_range.add(family, cidr, subnet)
    for block in blocks:
        if block.error:
            raise FormatError(f"weaveipam would reject its pods: {block.error}")
        if not block.addresses:
            raise FormatError("it has no range. If the defaults file has the range, copy it into the NAD")
        if block.network not in {"", block.network_name}:
            raise FormatError(
                f"whereabouts ignores ipam.network {block.network}, but weaveipam does not. Remove it"
            )
        if len(block.network_name) > NAME_CHARACTERS_MAX:
            raise FormatError(f"ipam.network_name is longer than {NAME_CHARACTERS_MAX} characters")


def _ipam_blocks(config: Object) -> list[Object]:
    """Returns the `ipam` blocks of type whereabouts in a CNI configuration, with lower-case keys."""
    plugins = [config, *list_field(_fold_case(config), "plugins")]
    blocks = [_fold_case(_fold_case(plugin).get("ipam")) for plugin in plugins]
    return [block for block in blocks if block.get("type") == _TYPE]


def _cidrs(ipam: Object) -> list[tuple[Family, Range]]:
    """Returns the subnets of the ranges and static addresses in an `ipam` block."""
    parts = map(_fold_case, (ipam, *list_field(ipam, "ipranges"), *list_field(ipam, "addresses")))
    texts = [part.get("range") or part.get("address") for part in parts]
    return [parse_subnet(str(text).rpartition("-")[2]) for text in texts if text]


def _fold_case(value: object) -> Object:
    """Returns a mapping with lower-case keys, or {} for any other value. CNI plugins ignore key case."""
    return {key.lower(): inner for key, inner in value.items()} if isinstance(value, Mapping) else {}


def _decode_json(text: object, kind: type[Any]) -> Any:
    """Decodes a JSON string. Returns an empty `kind` if the value is missing or has another type."""
    try:
        value = json.loads(str(text or "null"))
    except (ValueError, RecursionError) as error:
        raise FormatError(f"the JSON in it is damaged: {error}") from None
    return value if isinstance(value, kind) else kind()


def _read_pool(item: Object) -> SourcePool:
    family, addresses = parse_subnet(mapping_field(item, "spec").get("range"))
    return SourcePool(str(mapping_field(item, "metadata").get("name")), family, addresses, {})


def _read_slices(slice_pools: Iterable[Object], index: _Index) -> Iterator[SourcePool]:
    """Yields a pool for each NodeSlicePool. Its name is the `network_name`, or else the CNI network's."""
    networks = {subnet.network_name for subnet in index.subnets}
    for item in slice_pools:
        with suppress(FormatError):  # the IPPools of its slices still list the addresses
            pool = _read_pool(item)
            yield replace(pool, network=pool.name if pool.name in networks else "")


def _pool_for_subnet(subnet: _Subnet) -> SourcePool:
    """Returns the pool that whereabouts would create for the first pod in a NAD's subnet."""
    name = f"{subnet.network_name}-{_name_of_range(subnet.family, subnet.range)}".lstrip("-")
    return SourcePool(name, subnet.family, subnet.range, {}, network=subnet.network_name)


def _name_of_range(family: Family, cidr: Range) -> str:
    return format_range(family, cidr).replace("/", "-").replace(":", "-")


def _find_network(pool: SourcePool, index: _Index, slices: Iterable[SourcePool]) -> str:
    """
    Extracts the `network_name` from an IPPool's name.

    Both network names and node names can contain dashes, so the name is compared with the known networks.
    """
    suffix = "-" + _name_of_range(pool.family, pool.range)
    if not pool.name.endswith(suffix):
        return ""
    prefix = pool.name.removesuffix(suffix)
    subnets = index.by_range.overlapping(pool.family, pool.range)
    if any(candidate.network_name == prefix for candidate in subnets):
        return prefix
    # An IPPool for one node's slice of a CIDR has the node's name in its prefix too. `node_slice_size` can be
    # set in whereabouts' defaults file, which is not available here, so assume that any larger CIDR may be
    # sliced.
    sliced = [
        candidate.network_name
        for candidate in subnets
        if candidate.is_sliced or candidate.range.size > pool.range.size
    ]
    sliced += [
        candidate.network
        for candidate in slices
        if candidate.family is pool.family and candidate.range.covers(pool.range)
    ]
    matching = [name for name in sliced if not name or prefix.startswith(f"{name}-")]
    return max(matching, key=len, default=prefix)


def _allocations(
    ip_pool: Object, pool: SourcePool, index: _Index, faults: list[Fault]
) -> Iterator[SourceEntry]:
    """Yields the allocated addresses of an IPPool, and appends its invalid entries to `faults`."""
    where = name_of(ip_pool)
    for offset, allocation in mapping_field(mapping_field(ip_pool, "spec"), "allocations").items():
        try:
            address = (pool.family, _address_at(offset, pool.range))
            holder = mapping_field({"": allocation}, "")
            unknown_keys(holder, ("id", "podref", "ifname"))
            yield _entry(f"{where}, address {offset}", pool.network, address, holder, index)
        except FormatError as error:
            faults.append(Fault(where, str(error)))


def _address_at(offset: str, addresses: Range) -> int:
    if not offset.isdecimal() or int(offset) >= addresses.size:
        raise FormatError(f"{quote_short(offset)} is not a position among its {addresses.size} addresses")
    return addresses.start + int(offset)


def _reservation(
    item: Object, networks: Iterable[str], index: _Index, faults: list[Fault]
) -> Iterator[SourceEntry]:
    """Yields the entry for an OverlappingRangeIPReservation, whose name is `[NETWORK-]ADDRESS`."""
    name = str(mapping_field(item, "metadata").get("name"))
    candidates = [
        (network_name, name.removeprefix(f"{network_name}-"))
        for network_name in networks
        if name.startswith(f"{network_name}-")
    ]
    for network, text in (*candidates, ("", name), ("", name.rpartition("-")[2])):
        try:
            address = parse_address(text.replace("-", ":"))
        except ValueError:
            continue
        spec = mapping_field(item, "spec")
        yield _entry(name_of(item), network, address, {**spec, "id": spec.get("containerid")}, index)
        return
    faults.append(Fault(name_of(item), "its name does not end with an address"))


def _entry(where: str, network: str, address: Address, allocation: Object, index: _Index) -> SourceEntry:
    """Builds the entry for one allocation, taking its node and CNI network from the pod and the NADs."""
    podref, ifname = str(allocation.get("podref") or ""), str(allocation.get("ifname") or "")
    pod = index.pods.get(podref, _Pod())
    nads = {candidate.nad for candidate in index.by_range.at(address) if candidate.network_name == network}
    if attached := [candidate for candidate in pod.interfaces if address in candidate.addresses]:
        # A pod can have the same address on two VLANs.
        interface = max(attached, key=lambda candidate: (candidate.name == ifname, candidate.nad in nads))
        ifname = ifname or interface.name
        if interface.nad in index.cni_networks:
            nads = {interface.nad}
    names = {index.cni_networks[nad] for nad in nads}
    holder = Attachment(str(allocation.get("id") or ""), ifname, names.pop() if len(names) == 1 else "")
    node = pod.node if pod.may_use(address) else ""
    return SourceEntry(where, address, holder, _labels(podref), node, network)


def _labels(podref: str) -> tuple[tuple[str, str], ...]:
    namespace, _, name = podref.partition("/")
    return (("namespace", namespace), ("pod", name)) if name else ()


def _compare_with_pods(
    entries: Iterable[SourceEntry], index: _Index, faults: list[Fault]
) -> Iterator[SourceEntry]:
    """
    Yields the addresses that pods report, but that whereabouts has no record of.

    An address that is recorded under a different `network_name` than its NAD's is appended to `faults`.
    """
    recorded: dict[object, set[str]] = {}
    for entry in entries:
        recorded.setdefault((entry.labels, entry.address), set()).add(entry.network)
    for podref, address, source in _addresses_of_pods(index):
        networks = recorded.get((_labels(podref), address))
        if networks is None:
            node = index.pods[podref].node
            yield SourceEntry(f"Pod {podref}", address, "", _labels(podref), node, source.network_name)
        elif source.network_name not in networks:
            detail = (
                f"its pods have addresses of network_name {min(networks)!r}, which may come from the "
                "defaults file. Set that network_name in each NAD that uses it"
            )
            faults.append(Fault(f"{_NAD} {source.nad}", detail))


def _addresses_of_pods(index: _Index) -> Iterator[tuple[str, Address, _Subnet]]:
    for podref, pod in index.pods.items():
        for interface in pod.interfaces:
            for address in filter(pod.may_use, interface.addresses):
                sources = [subnet for subnet in index.by_range.at(address) if subnet.nad == interface.nad]
                if sources:
                    yield podref, address, sources[0]


def _merge_pools(
    pools: Iterable[SourcePool], entries: Iterable[SourceEntry], index: _Index
) -> Iterator[SourcePool]:
    """Yields one pool for each range that is not contained in a larger range of the same network."""
    used: RangeIndex[SourceEntry] = RangeIndex()
    for entry in sorted(entries, key=lambda entry: entry.address):
        used.add(*as_range(entry.address), entry)
    # Larger ranges sort first, so a pool that starts before the end of the previous one lies inside it.
    ends: dict[tuple[str, Family], int] = {}
    for pool in sorted(pools, key=lambda pool: (pool.family, pool.range.start, -pool.range.size)):
        if pool.range.start < ends.get((pool.network, pool.family), 0):
            continue
        ends[pool.network, pool.family] = pool.range.stop
        inside = used.overlapping(pool.family, pool.range)
        busy = sorted({as_range(entry.address)[1] for entry in inside if entry.network == pool.network})
        subnets = index.by_range.overlapping(pool.family, pool.range)
        subnets = [subnet for subnet in subnets if subnet.network_name == pool.network]
        assignable = union(part for subnet in subnets for part in subnet.usable)
        if subnets and not assignable and not busy:
            continue  # all NADs for this range are invalid, and have been reported as faults
        # A manual pool serves only requests that specify it, so the pods' primary interfaces never get its
        # addresses.
        settings: dict[str, Any] = {"gateway": "none", "manual": True}
        if subnets:
            namespace = min(subnet.nad.partition("/")[0] for subnet in subnets)
            settings["labels"] = {NAD_NAMESPACE_LABEL: namespace}
        yield replace(pool, settings=settings, busy=tuple(busy), assignable=assignable)
