"""
Extracts pools, reservations and allocated addresses from Calico's Kubernetes resources.

Calico divides each pool into blocks. The `allocations` list of an `IPAMBlock` has one entry per address,
which is either null or the index of the address's owner in `attributes`. `IPAMHandle` resources are not
needed, because they only list each owner's blocks.

Source: `api/pkg/apis/projectcalico/v3`, `libcalico-go/lib/backend/model/block.go` and `design/ipam` of
projectcalico/calico, and "Resource definitions" in its documentation.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from ring.address import Family, Range, format_address, format_range, format_ranges, subtract, union
from weaveipam.core.protocol.wording import nearest
from weaveipam.integrations.migration.address_cells import PREFIX
from weaveipam.integrations.migration.calico_selectors import translate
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
from weaveipam.integrations.migration.range_index import Ranges

API_VERSIONS = ("crd.projectcalico.org/v1", "projectcalico.org/v3")
"""The API version of the stored resources, and the one that `calicoctl` and Calico's API server use."""
KINDS = {
    "IPPool": SpecKeys(
        (
            "cidr",
            "blockSize",
            "disabled",
            "allowedUses",
            "assignmentMode",
            "nodeSelector",
            "namespaceSelector",
            "natOutgoing",
            "nat-outgoing",
        ),
        ("vxlanMode", "ipipMode", "ipip", "disableBGPExport"),
    ),
    "IPReservation": SpecKeys(("reservedCIDRs",)),
    "IPAMBlock": SpecKeys(
        ("cidr", "affinity", "allocations", "attributes"),
        (
            *("unallocated", "deleted", "strictAffinity", "affinityClaimTime"),
            *("sequenceNumber", "sequenceNumberForAllocation"),
        ),
    ),
}

BLOCK_LENGTHS = {Family.V4: 26, Family.V6: 122}
"""The default prefix length of a block, for pools that do not set `blockSize`."""

_POD_HANDLE = re.compile(r".+(?<!\.vmi)\.([0-9a-f]{64})")
"""Matches a pod's IPAM handle, which consists of the CNI network's name and the container ID."""
_HOST = "host:"
_EDGES_MIN = 4
"""The size of the smallest pool that gets a gateway, and whose first and last addresses are reserved."""


class _UsedAddress(NamedTuple):
    """An address that Calico has allocated, with its location in the input (`where`) for messages."""

    where: str
    address: Address
    attribute: Object
    """The block's entry in `attributes` for the address, which has its handle and its owner."""
    node: str
    """The node that uses the address, or empty if there is none, as for a Service address."""


class _Addresses(NamedTuple):
    """The address ranges that Calico has reserved, divided into blocks, and allocated."""

    reserved: Ranges
    blocks: Ranges
    """The IPAM blocks, from which Calico allocates addresses."""
    used: Ranges


def read_calico(objects: Iterable[Object]) -> SourceCluster:
    """
    Returns the pools and allocated addresses in Calico's resources, and ignores other objects.

    Raises:
        FormatError: there is neither a pool nor a block, or a kind, API version or key is misspelt.
    """
    by_kind, facts = group_by_kind(objects, API_VERSIONS, KINDS)
    if not by_kind["IPPool"] and not by_kind["IPAMBlock"]:
        raise FormatError("there is no IPPool and no IPAMBlock of Calico")
    faults: list[Fault] = []
    uses = [use for block in by_kind["IPAMBlock"] for use in _used_addresses(block, faults)]
    # An address without a node belongs to no pod, but for example to a Service. No node imports it, so it is
    # reserved in its pool instead.
    nodeless = [(use.address[0], Range(use.address[1], use.address[1] + 1)) for use in uses if not use.node]
    reserved = [*_reservations(by_kind["IPReservation"], faults), *nodeless]
    used = Ranges((family, Range(start, start + 1)) for family, start in (use.address for use in uses))
    addresses = _Addresses(Ranges(reserved), Ranges(_blocks(by_kind["IPAMBlock"])), used)
    parsed = [(item, pool) for item in by_kind["IPPool"] for pool in _pools(item, addresses, faults)]
    pools = [pool for _, pool in parsed]
    exempt = [pool for item, pool in parsed if _is_nat_exemption(item, pool, pools)]
    if exempt:
        facts["without NAT"] = _exemption_message(exempt)
        pools = [pool for pool in pools if pool not in exempt]
    pools.sort(key=lambda pool: (pool.family, -pool.range.size, pool.range.start))
    if nodeless:
        facts["of no node"] = f"{len(nodeless)}, such as those of Services; reserved in their pools"
    return SourceCluster(tuple(pools), tuple(_entry(use) for use in uses if use.node), tuple(faults), facts)


def _is_nat_exemption(ip_pool: Object, pool: SourcePool, pools: Iterable[SourcePool]) -> bool:
    """
    Returns whether an `IPPool` stands for an external network, which routing it would make unreachable.

    Calico does not masquerade traffic to any of its pools, so users exempt a network with a disabled pool.
    Unlike a retired pod pool, it has no selector, and no blocks apart from those of the pools inside it.
    """
    if not ip_pool["spec"].get("disabled") or pool.settings.keys() & {"node_selector", "namespace_selector"}:
        return False
    smaller = [
        other.range for other in pools if other.family is pool.family and other.range.size < pool.range.size
    ]
    return not subtract(pool.busy, smaller)


def _exemption_message(exempt: Sequence[SourcePool]) -> str:
    names = ", ".join(pool.name for pool in exempt)
    cidrs = json.dumps([format_range(pool.family, pool.range) for pool in exempt])
    return (
        f"{names}: disabled and unused, so no pool is created. Pods keep their source addresses for these "
        f"networks only if [routes] has masquerade_except = {cidrs}. Leave the names out of routes.pools"
    )


def _reservations(reservations: Iterable[Object], faults: list[Fault]) -> Iterator[tuple[Family, Range]]:
    for item in reservations:
        try:
            yield from [
                parse_subnet(text) for text in list_field(mapping_field(item, "spec"), "reservedCIDRs")
            ]
        except FormatError as error:
            faults.append(Fault(name_of(item), str(error)))


def _blocks(blocks: Iterable[Object]) -> Iterator[tuple[Family, Range]]:
    for block in blocks:
        with suppress(FormatError):  # `_used_addresses` reports it
            yield parse_subnet(mapping_field(block, "spec").get("cidr"))


def _used_addresses(block: Object, faults: list[Fault]) -> Iterator[_UsedAddress]:
    """Yields the allocated addresses of an `IPAMBlock`, and appends its invalid entries to `faults`."""
    where = name_of(block)
    try:
        spec = mapping_field(block, "spec")
        family, addresses = parse_subnet(spec.get("cidr"))
        attributes = list_field(spec, "attributes")
        numbered = list(enumerate(list_field(spec, "allocations")[: addresses.size]))
    except FormatError as error:
        faults.append(Fault(where, str(error)))
        return
    affinity = str(spec.get("affinity") or "")
    host = affinity.removeprefix(_HOST) if affinity.startswith(_HOST) else ""
    for ordinal, index in numbered:
        if index is None:
            continue
        address = (family, addresses.start + ordinal)
        try:
            attribute = _attribute(attributes, index)
            if not any(key.lower() == "releasedat" for key in attribute):  # skip addresses in cooldown
                yield _UsedAddress(f"{where}, address {ordinal}", address, attribute, _node(attribute, host))
        except FormatError as error:
            faults.append(Fault(where, str(error), address))


def _attribute(attributes: list[Any], index: object) -> Object:
    if type(index) is not int or not 0 <= index < len(attributes):
        raise FormatError(f"its owner has number {index!r}, and there are {len(attributes)}")
    attribute = mapping_field({"attributes": attributes[index]}, "attributes")
    unknown_keys(attribute, ("handle_id", "secondary"))
    return attribute


def _node(attribute: Object, host: str) -> str:
    """Returns the name of the node that uses an address, or "" if there is none."""
    owner = mapping_field(attribute, "secondary")
    # Old Calico releases did not record the node. In that case, the pod is on the block's node.
    return "" if owner.get("service") else str(owner.get("node") or host)


def _entry(use: _UsedAddress) -> SourceEntry:
    # Calico's own migration from host-local leaves carriage returns in handles.
    handle = str(use.attribute.get("handle_id") or "").split("\r")[0]
    owner = mapping_field(use.attribute, "secondary")
    sandbox = _POD_HANDLE.fullmatch(handle)
    holder = Attachment(sandbox[1]) if sandbox else PREFIX + (handle or format_address(*use.address))
    labels = tuple((key, str(owner[key])) for key in ("namespace", "pod") if owner.get(key))
    return SourceEntry(use.where, use.address, holder, labels, use.node)


def _pools(ip_pool: Object, source_ranges: _Addresses, faults: list[Fault]) -> Iterator[SourcePool]:
    """Yields the pool for an `IPPool`, or appends to `faults` if the resource is invalid."""
    try:
        spec = mapping_field(ip_pool, "spec")
        family, cidr = parse_subnet(spec.get("cidr"))
        reserved, busy = (
            union(source_ranges.reserved.inside(family, cidr)),
            source_ranges.blocks.inside(family, cidr),
        )
        used = union(source_ranges.used.inside(family, cidr))
        settings, notes = _settings(spec, in_use=bool(used))
        length = spec.get("blockSize") or BLOCK_LENGTHS[family]
        if type(length) is int and 0 <= family.bits - length < cidr.size.bit_length():
            settings["block_size"] = f"/{length}"
        edges = (cidr.start, cidr.stop - 1) if cidr.size >= _EDGES_MIN else ()
        gateway = _free_gateway(cidr, [*reserved, *used], busy) if edges else None
        defaults = {
            # weaveipam normally excludes a subnet's first and last addresses, but existing Calico pods may
            # have them. So they are only reserved, which lets those pods keep them and withholds them from
            # new pods.
            "set_aside": False,
            "reserve": format_ranges(family, (Range(start, start + 1) for start in edges)),
            "gateway": "none" if gateway is None else format_address(family, gateway),
        }
        if not (name := mapping_field(ip_pool, "metadata").get("name")):
            raise FormatError("metadata.name is missing")  # noqa: TRY301 - like the errors of the calls above
        yield SourcePool(str(name), family, cidr, {**defaults, **settings}, reserved, busy, tuple(notes))
    except FormatError as error:
        faults.append(Fault(name_of(ip_pool), str(error)))


def _free_gateway(cidr: Range, taken: Sequence[Range], busy: Sequence[Range]) -> int | None:
    """
    Chooses a gateway address, because Calico pools have none. Returns None if all addresses are taken.

    The result is the highest free address, excluding the pool's first and last. If possible, it lies outside
    Calico's blocks (`busy`), where Calico could still assign it to a pod.
    """
    inner = [Range(cidr.start + 1, cidr.stop - 1)]
    free = subtract(inner, [*taken, *busy]) or subtract(inner, taken)
    return free[-1].stop - 1 if free else None


def _settings(spec: Object, *, in_use: bool) -> tuple[dict[str, Any], list[str]]:
    """Translates an `IPPool` spec to pool settings, plus notes about settings that have no equivalent."""
    settings: dict[str, Any] = {}
    notes: list[str] = []
    uses = list_field(spec, "allowedUses")
    _check_choice("assignmentMode", spec.get("assignmentMode") or None, ("Automatic", "Manual"))
    _check_choice("disabled", spec.get("disabled"), (True, False))
    if misspelt := [use for use in uses if use != "Workload" and nearest(str(use), ["Workload"])]:
        raise FormatError(f"allowedUses has {quote_short(misspelt[0])}. Did you mean Workload?")
    if spec.get("assignmentMode") == "Manual" or (uses and "Workload" not in uses):
        settings["manual"] = True
    for key, setting in (("nodeSelector", "node_selector"), ("namespaceSelector", "namespace_selector")):
        text = str(spec.get(key) or "")
        try:
            selector = translate(text)
        except ValueError as error:
            notes.append(
                f"{key} {text!r} is left out, so only requests that specify the pool get an address from "
                f"it: {error}"
            )
            selector = None
        if selector is None:
            settings["manual"] = True
        elif selector:
            settings[setting] = selector
    _check_choice("natOutgoing", spec.get("natOutgoing"), (True, False))
    if not (spec.get("natOutgoing") or spec.get("nat-outgoing")):
        settings["masquerade"] = False
    if spec.get("disabled") and in_use:
        settings["manual"] = True
        notes.append("it is disabled in Calico. After the import on all nodes, disable it here too")
    elif spec.get("disabled"):
        settings["disabled"] = True
    return settings, notes


def _check_choice(key: str, value: object, choices: Sequence[object]) -> None:
    if value is not None and value not in choices:
        written = " or ".join(json.dumps(choice) for choice in choices)
        raise FormatError(f"{key} is {quote_short(str(value))}, and must be {written}")
