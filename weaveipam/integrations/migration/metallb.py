"""
Converts MetalLB's address pools and advertisements to weaveipam pools for Services.

Any object or setting that has no equivalent in weaveipam is reported to the user as a `Gap`.

Source: `api/v1beta1`, `internal/config/config.go` and `internal/allocator` of metallb/metallb.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from ipaddress import ip_address, summarize_address_range
from typing import Any, NamedTuple

from ring.address import Family, Range, format_address, format_range, format_ranges, parse_range
from weaveipam.config.pool_definition import PoolDefinition
from weaveipam.core.access import BY_NAME_LABEL
from weaveipam.core.protocol.selectors import Selector
from weaveipam.core.protocol.wording import listed
from weaveipam.integrations.migration.cluster import (
    Object,
    SpecKeys,
    group_by_kind,
    list_field,
    mapping_field,
    name_of,
    parse_subnet,
    prefix_errors,
)
from weaveipam.integrations.migration.entries import FormatError, quote_short
from weaveipam.integrations.migration.fields import unknown_keys
from weaveipam.integrations.migration.label_selectors import (
    LabelIndex,
    label_text,
    merge_alternatives,
    one_of,
    read_selectors,
)
from weaveipam.integrations.migration.metallb_bgp import (
    PEER_KEYS,
    PROFILE_KEYS,
    UNUSED_PEER_KEYS,
    Advertised,
    make_templates,
)
from weaveipam.kube.service_classes import CLASSES, how_to_serve

VERSIONS = ("metallb.io/v1beta2", "metallb.io/v1beta1")
POOL, LAYER_2, BGP = "IPAddressPool", "L2Advertisement", "BGPAdvertisement"
L2_STATUS = "ServiceL2Status"
_ADVERTISEMENT_KEYS = ("ipAddressPools", "ipAddressPoolSelectors", "nodeSelectors", "serviceSelectors")
_BGP_DEFAULTS = {
    "aggregationLength": 32,
    "aggregationLengthV6": 128,
    "localPref": 0,
    "communities": [],
    "peers": [],
}
"""The BGP-specific keys of a BGPAdvertisement, with their default values."""
_KINDS = {
    POOL: SpecKeys(("addresses", "autoAssign", "avoidBuggyIPs", "serviceAllocation")),
    LAYER_2: SpecKeys((*_ADVERTISEMENT_KEYS, "interfaces", "preferredNodeSelectors")),
    BGP: SpecKeys((*_ADVERTISEMENT_KEYS, *_BGP_DEFAULTS)),
}
PEER, PROFILE, COMMUNITY = "BGPPeer", "BFDProfile", "Community"
_BGP_KINDS = {
    PEER: SpecKeys(PEER_KEYS),
    PROFILE: SpecKeys(PROFILE_KEYS),
    COMMUNITY: SpecKeys(("communities",)),
}
KINDS = (*_KINDS, *_BGP_KINDS)
_ALLOCATION_KEYS = ("priority", "namespaces", "namespaceSelectors", "serviceSelectors")

BUGGY_BLOCKS_MAX = 4096
"""The most /24 blocks in a range with `avoidBuggyIPs`, because each block needs its own excluded range."""
_BLOCK = 256
_NAMESPACE_LABEL = "kubernetes.io/metadata.name"
_PREPARATION_ADVICE = (
    "in this mode, nodes add the addresses to an interface, which can disrupt MicroK8s, Talos and Calico. "
    'First follow "Prepare nodes for local and remote mode" in the manual'
)
_BGP_ADVICE = "import with --bgp to use FRR-K8s, or set this in a BGP daemon on the nodes, such as BIRD"
_TEMPLATES_ADVICE = "nodes advertise nothing until you apply the output of `import metallb --templates`"


class Gap(NamedTuple):
    """A MetalLB object or setting that has no equivalent in weaveipam."""

    object: str
    """The object's kind and name."""
    setting: str
    """The affected setting, or empty if the whole object is affected."""
    detail: str
    """The consequence, and what the user should do."""


class Conversion(NamedTuple):
    """The pools that replace MetalLB's objects, and the gaps that remain."""

    pools: list[dict[str, Any]]
    """The pool definitions in the format of the configuration file, sorted by name."""
    gaps: list[Gap]
    facts: Mapping[str, str]
    speakers: Mapping[str, str]
    """The node that announces each Service on layer 2, by `NAMESPACE/NAME`."""
    templates: Sequence[Object] = ()
    """The FRRConfigurations for the pools in `bgp` mode. They can contain passwords."""


class _Advertisement(NamedTuple):
    name: str
    is_layer_2: bool
    pools: Sequence[str]
    pool_selectors: Sequence[Selector]
    nodes: Sequence[Selector]
    """One or more node selectors, any of which may match."""
    interfaces: frozenset[str]
    """The interfaces on which to announce, or empty for all interfaces."""
    selects_services: bool
    """Whether it applies to only some Services of its pools."""


def read_metallb(objects: Sequence[Object], *, layer2: bool = True, bgp: bool | None = None) -> Conversion:
    """
    Converts MetalLB's objects, checks the `loadBalancerClass` of Services, and ignores other objects.

    Pools with only L2Advertisements get the mode `layer2` if that argument is set, and otherwise `local`.
    Likewise, pools with BGPAdvertisements get `bgp` or `remote`. They are rejected if `bgp` is None.

    Raises:
        FormatError: there is no pool, an object is invalid, or weaveipam would advertise addresses or routes
            that MetalLB does not. MetalLB also rejects its entire configuration if one object is invalid.
    """
    has_chosen, bgp = bgp is not None, bool(bgp)
    by_kind, facts = group_by_kind(objects, VERSIONS, _KINDS | _BGP_KINDS if bgp else _KINDS)
    pools = _by_name(by_kind[POOL])
    if not pools:
        raise FormatError(f"there is no {POOL}. MetalLB has this kind since version 0.13")
    services = [item for item in objects if (item.get("apiVersion"), item.get("kind")) == ("v1", "Service")]
    if not services:
        facts["classes"] = "not checked. Import the output of `kubectl get services -A -o yaml` too"
    gaps = [*_unsupported_objects(objects, bgp=bgp), *_unserved_classes(services)]
    advertisements = []
    for item in (*_by_name(by_kind[LAYER_2]).values(), *_by_name(by_kind[BGP]).values()):
        with prefix_errors(item):
            advertisements.append(_advertisement(item))
            gaps += _advertisement_gaps(item, pools, bgp=bgp)
    tables, by_pool = [], _by_pool(advertisements, pools)
    for name, item in pools.items():
        with prefix_errors(item):
            settings: PoolDefinition = {
                **_address_settings(item),
                **_allocation_settings(item, gaps),
                **_announcement_settings(item, by_pool[name], gaps, bgp=bgp),
            }
        if settings["services"] == "local" and layer2:
            settings["services"] = "layer2"
        elif settings["services"] in {"remote", "auto"} and not has_chosen:
            raise FormatError(
                f"{name_of(item)} is advertised with BGP. Add --bgp to advertise it through FRR-K8s, or "
                "--remote to add its addresses to an interface of each node, for a BGP daemon such as BIRD"
            )
        elif settings["services"] == "bgp":
            facts["templates"] = _TEMPLATES_ADVICE
        elif settings["services"] != "none":
            facts["mode" if settings["services"] == "local" else "BGP"] = _PREPARATION_ADVICE
        tables.append({"name": name, **{key: value for key, value in settings.items() if value}})
    templates = _templates(by_kind, tables, by_pool, gaps) if bgp else []
    return Conversion(tables, list(dict.fromkeys(gaps)), facts, dict(_speakers(objects)), templates)


def _templates(
    by_kind: Mapping[str, Sequence[Object]],
    tables: Sequence[Mapping[str, Any]],
    by_pool: Mapping[str, Sequence[_Advertisement]],
    gaps: list[Gap],
) -> list[Object]:
    """Returns the templates for the pools in `bgp` mode, and adds the gaps of the peers."""
    items = {name_of(item): item for item in by_kind[BGP]}
    advertised = []
    for table in (table for table in tables if table["services"] == "bgp"):
        advertisements, prefixes = by_pool[table["name"]], list(_cidrs(table["ranges"]))
        # If the advertisements have the same nodes, the pool's announcer selector is sufficient.
        is_uniform = len({frozenset(it.nodes) for it in advertisements}) == 1
        for it in advertisements:
            nodes = [Selector()] if is_uniform else it.nodes
            advertised.append(Advertised(items[it.name], prefixes, nodes))
    peers = _by_name(by_kind[PEER])
    if advertised and not peers:
        gaps.append(Gap(PEER, "", "none was read, so there is no template. Import these objects too"))
    detail = "MetalLB does not pass it to FRR-K8s. If you need it, add it to the template after the migration"
    for item in peers.values():
        gaps += [Gap(name_of(item), key, detail) for key in UNUSED_PEER_KEYS if item.get("spec", {}).get(key)]
    return make_templates(peers, _by_name(by_kind[PROFILE]), by_kind[COMMUNITY], advertised)


def _cidrs(ranges: Iterable[str]) -> Iterator[str]:
    for family, addresses in map(parse_range, ranges):
        ends = (ip_address(format_address(family, it)) for it in (addresses.start, addresses.stop - 1))
        yield from map(str, summarize_address_range(*ends))


def _speakers(objects: Iterable[Object]) -> Iterator[tuple[str, str]]:
    for item in objects:
        if item.get("kind") == L2_STATUS:
            with prefix_errors(item):
                status = mapping_field(item, "status")
            if node := status.get("node"):
                yield f"{status.get('serviceNamespace')}/{status.get('serviceName')}", str(node)


def _by_pool(
    advertisements: Iterable[_Advertisement], pools: Mapping[str, Object]
) -> dict[str, list[_Advertisement]]:
    """
    Maps each pool's name to its advertisements, in their original order.

    An advertisement that has neither pool names nor pool selectors applies to all pools.
    """
    index = LabelIndex({name: _labels(item) for name, item in pools.items()})
    result: dict[str, list[_Advertisement]] = {name: [] for name in pools}
    for advertisement in advertisements:
        names = set(advertisement.pools).union(*map(index.matching, advertisement.pool_selectors))
        for name in names if advertisement.pools or advertisement.pool_selectors else pools:
            if name in result:
                result[name].append(advertisement)
    return result


def _labels(item: Object) -> dict[str, str]:
    with prefix_errors(item):
        return {
            key: label_text(value)
            for key, value in mapping_field(mapping_field(item, "metadata"), "labels").items()
        }


def _by_name(objects: Iterable[Object]) -> dict[str, Object]:
    """Indexes objects of one kind by name, in sorted order. Several files may contain the same object."""
    result: dict[str, Object] = {}
    for item in objects:
        with prefix_errors(item):
            name = label_text(mapping_field(item, "metadata").get("name"))
            if not name:
                raise FormatError("metadata.name is missing")
            if mapping_field(result.setdefault(name, item), "spec") != mapping_field(item, "spec"):
                raise FormatError(
                    "two different objects have this name. Leave out the one that is not in use"
                )
    return dict(sorted(result.items()))


def _unsupported_objects(objects: Iterable[Object], *, bgp: bool) -> Iterator[Gap]:
    for item in objects:
        if str(item.get("apiVersion")).startswith("metallb.io/"):
            if item.get("kind") in _BGP_KINDS and not bgp:
                yield Gap(name_of(item), "", _BGP_ADVICE)
            elif item.get("kind") == "AddressPool":
                yield Gap(name_of(item), "", f"this old kind is not read. Write it as an {POOL}")


def _unserved_classes(services: Iterable[Object]) -> Iterator[Gap]:
    """Yields a gap for each `loadBalancerClass` that weaveipam does not serve by default."""
    users: dict[str, set[str]] = {}
    for item in services:
        with prefix_errors(item):
            metadata, name = (
                mapping_field(item, "metadata"),
                mapping_field(item, "spec").get("loadBalancerClass"),
            )
        if name and name not in CLASSES:
            users.setdefault(str(name), set()).add(
                f"{metadata.get('namespace', 'default')}/{metadata.get('name')}"
            )
    for name, names in sorted(users.items()):
        detail = f"the class {name} needs a setting. If it is MetalLB's, {how_to_serve(name)}"
        yield Gap(f"Service {listed(sorted(names))}", "loadBalancerClass", detail)


def _advertisement(item: Object) -> _Advertisement:
    spec, is_layer_2 = mapping_field(item, "spec"), item["kind"] == LAYER_2
    services = read_selectors(spec, "serviceSelectors")
    return _Advertisement(
        name_of(item),
        is_layer_2,
        [label_text(name) for name in list_field(spec, "ipAddressPools")],
        read_selectors(spec, "ipAddressPoolSelectors"),
        read_selectors(spec, "nodeSelectors") or [Selector()],
        frozenset(map(label_text, list_field(spec, "interfaces") if is_layer_2 else ())),
        bool(services) and Selector() not in services,
    )


def _advertisement_gaps(item: Object, pools: Mapping[str, Object], *, bgp: bool) -> Iterator[Gap]:
    spec, name = mapping_field(item, "spec"), name_of(item)
    if missing := [pool for pool in map(label_text, list_field(spec, "ipAddressPools")) if pool not in pools]:
        yield Gap(name, "ipAddressPools", f"there is no {POOL} {', '.join(missing)}")
    if spec.get("preferredNodeSelectors"):
        yield Gap(name, "preferredNodeSelectors", "nodes with a ready endpoint are preferred instead")
    for key, default in _BGP_DEFAULTS.items():
        if not bgp and spec.get(key) not in (None, default):
            yield Gap(name, key, _BGP_ADVICE)


def _read_bool(spec: Object, key: str, *, default: bool) -> bool:
    value = spec.get(key)
    if value is not None and not isinstance(value, bool):
        raise FormatError(f"{key} is {quote_short(str(value))}, and must be true or false, without quotes")
    return default if value is None else value


def _address_settings(item: Object) -> PoolDefinition:
    """Returns a pool's `ranges` and `exclude` settings. Only `avoidBuggyIPs` excludes addresses."""
    spec = mapping_field(item, "spec")
    ranges = [_parse_range(str(text)) for text in list_field(spec, "addresses")]
    if not ranges:
        raise FormatError("spec.addresses is empty")
    avoids = _read_bool(spec, "avoidBuggyIPs", default=False)
    buggy = [
        excluded
        for family, addresses in ranges
        if avoids and family is Family.V4
        for excluded in _buggy_addresses(addresses)
    ]
    return {"ranges": [format_range(*entry) for entry in ranges], "exclude": format_ranges(Family.V4, buggy)}


def _parse_range(text: str) -> tuple[Family, Range]:
    """Parses a range or a CIDR. A CIDR with host bits stands for its whole subnet."""
    try:
        return parse_range(text) if "-" in text else parse_subnet(text.strip())
    except ValueError as error:
        raise FormatError(f"addresses: {error}") from None


def _buggy_addresses(addresses: Range) -> list[Range]:
    """Returns the addresses in a range that end in .255 or .0."""
    if addresses.size > BUGGY_BLOCKS_MAX * _BLOCK:
        text = format_range(Family.V4, addresses)
        raise FormatError(f"{text} is too large for avoidBuggyIPs. Make it a /12 or smaller")
    # Each address that ends in .0 forms one range with the .255 just before it.
    zeros = range(addresses.start - addresses.start % _BLOCK, addresses.stop + 1, _BLOCK)
    return [overlap for zero in zeros if (overlap := addresses.meet(Range(max(zero - 1, 0), zero + 1)))]


def _allocation_settings(item: Object, gaps: list[Gap]) -> PoolDefinition:
    """Returns the pool settings that determine which Services the pool serves."""
    spec, name = mapping_field(item, "spec"), name_of(item)
    allocation = mapping_field(spec, "serviceAllocation")
    unknown = unknown_keys(allocation, _ALLOCATION_KEYS)
    gaps += [Gap(name, f"serviceAllocation.{key}", "this key is not known") for key in unknown]
    names = list_field(allocation, "namespaces")
    namespaces = [one_of(_NAMESPACE_LABEL, names)] if names else []
    namespaces += read_selectors(allocation, "namespaceSelectors")
    services = read_selectors(allocation, "serviceSelectors")
    namespace_selector = _merge_selectors(namespaces, name, "serviceAllocation.namespaceSelectors", gaps)
    service_selector = _merge_selectors(services, name, "serviceAllocation.serviceSelectors", gaps)
    settings: PoolDefinition = {
        "namespace_selector": namespace_selector,
        "restricted": bool(namespace_selector or service_selector),
    }
    if not _read_bool(spec, "autoAssign", default=True):
        service_selector = ",".join(filter(None, (service_selector, BY_NAME_LABEL)))
    elif allocation.get("priority"):
        detail = "pools with selectors are tried first, and in the order of their names"
        gaps.append(Gap(name, "serviceAllocation.priority", detail))
    return {**settings, "service_selector": service_selector}


def _announcement_settings(
    item: Object, advertisements: Sequence[_Advertisement], gaps: list[Gap], *, bgp: bool
) -> PoolDefinition:
    """Returns the pool settings for announcing (mode, nodes and interfaces), given its advertisements."""
    if not advertisements:
        return {"services": "none"}
    if selective := next((it.name for it in advertisements if it.selects_services), None):
        raise FormatError(
            f"{selective} has serviceSelectors, but weaveipam would announce every Service of the pool. "
            "Split the pool so that the addresses of the selected Services have their own IPAddressPool, and "
            "replace serviceSelectors with ipAddressPools"
        )
    name = name_of(item)
    layer_2 = [advertisement for advertisement in advertisements if advertisement.is_layer_2]
    gaps += [
        Gap(
            advertisement.name,
            "",
            "nodes have its addresses on kube-lb0. Export them with a BGP daemon, such as BIRD",
        )
        for advertisement in advertisements
        if not (advertisement.is_layer_2 or bgp)
    ]
    if len(layer_2) == len(advertisements):
        mode = "local"
    elif not layer_2:
        mode = "bgp" if bgp else "remote"
    elif bgp:
        raise FormatError(
            "it has both kinds of advertisement, but a pool has one mode. Limit the ipAddressPools of the "
            "advertisements, so that it has either layer 2 or BGP"
        )
    else:
        mode = "auto"
        detail = "it has both kinds of advertisement. Addresses in the nodes' networks get ARP, others BGP"
        gaps.append(Gap(name, "", detail))
    interfaces = {advertisement.interfaces for advertisement in layer_2}
    if len(interfaces) > 1 and len({tuple(advertisement.nodes) for advertisement in layer_2}) > 1:
        detail = "its advertisements differ. Each of their nodes may now use the interfaces of all of them"
        gaps.append(Gap(name, "interfaces", detail))
    names = sorted(frozenset().union(*interfaces)) if all(interfaces) else []
    nodes = [selector for advertisement in advertisements for selector in advertisement.nodes]
    return {
        "services": mode,
        "announcer_selector": _merge_selectors(nodes, name, "nodeSelectors", gaps),
        "announcer_interfaces": [re.escape(text).replace("\\-", "-") for text in names],
    }


def _merge_selectors(selectors: Sequence[Selector], name: str, setting: str, gaps: list[Gap]) -> str:
    """Merges alternative selectors into one string, and adds a gap for any that cannot be merged."""
    merged, left_out = merge_alternatives(selectors)
    if left_out:
        others = " or ".join(f"'{selector}'" for selector in left_out)
        detail = (
            f"a pool has one selector: '{merged}'. Left out: {others}. Select a label that all of them have"
        )
        gaps.append(Gap(name, setting, detail))
    return str(merged)
