"""
Converts MetalLB's BGP objects to templates: the FRRConfigurations from which the daemons derive their own.

During a migration, FRR-K8s merges the copies with the configurations of MetalLB's speakers, and refuses them
unless the session settings are equal. So this module sets exactly what a speaker sets.

Source: `internal/bgp/frrk8s/frrk8s.go` and `internal/config/config.go` of metallb/metallb.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import product
from typing import Any, NamedTuple

from weaveipam.config.cluster_facts import TEMPLATE_LABEL
from weaveipam.core.protocol.selectors import Selector
from weaveipam.integrations.migration.cluster import Object, list_field, mapping_field, prefix_errors
from weaveipam.integrations.migration.entries import FormatError, quote_short
from weaveipam.integrations.migration.label_selectors import (
    format_selector,
    intersect,
    label_text,
    read_selectors,
)

_NEIGHBOR_KEYS = {
    "peerAddress": "address",
    "peerASN": "asn",
    "peerPort": "port",
    **{key: key for key in ("interface", "dynamicASN", "password", "passwordSecret", "connectTime")},
    **{key: key for key in ("bfdProfile", "ebgpMultiHop", "enableGracefulRestart")},
    **{key: key for key in ("dualStackAddressFamily", "disableMP")},
}
"""The key of a neighbour for each key of a BGPPeer."""
_ROUTER_KEYS = {"myASN": "asn", "routerID": "id", "vrf": "vrf"}
UNUSED_PEER_KEYS = ("sourceAddress", "localASN")
"""The keys of a BGPPeer that a speaker does not pass to FRR-K8s."""
PEER_KEYS = (*_NEIGHBOR_KEYS, *_ROUTER_KEYS, *UNUSED_PEER_KEYS, "holdTime", "keepaliveTime", "nodeSelectors")
PROFILE_KEYS = (
    *("receiveInterval", "transmitInterval", "detectMultiplier"),
    *("echoInterval", "echoMode", "passiveMode", "minimumTtl"),
)
_UNIT_SECONDS = {"h": 3600, "m": 60, "s": 1, "ms": 0.001}
_DURATION_PART = re.compile(r"(\d+(?:\.\d+)?)(ms|h|m|s)")
_KEEPALIVES_PER_HOLD_TIME = 3


class Advertised(NamedTuple):
    """A BGPAdvertisement, with the CIDRs of one of its pools."""

    item: Object
    prefixes: Sequence[str]
    nodes: Sequence[Selector]
    """Which of the pool's announcers it applies to. Any of the selectors may match."""


class _Session(NamedTuple):
    """A BGPPeer, and what one template advertises to it."""

    peer: Object
    advertised: list[Advertised]


def make_templates(
    peers: Mapping[str, Object],
    profiles: Mapping[str, Object],
    communities: Iterable[Object],
    advertised: Sequence[Advertised],
) -> list[Object]:
    """
    Returns one template for each node selector of the peers. Raises FormatError.

    An advertisement that applies to only some of a pool's announcers gets further templates for its nodes.
    FRR-K8s merges the copies on each node, so the node advertises exactly what its speaker did.
    """
    aliases = dict(alias for item in communities for alias in _aliases(item))
    templates: list[Object] = []
    for number, (nodes, sessions) in enumerate(_group_by_nodes(peers, advertised).items(), 1):
        group = [session.peer for session in sessions.values()]
        selector = dict(format_selector(nodes))
        selector["matchLabels"] = {**mapping_field(selector, "matchLabels"), TEMPLATE_LABEL: "true"}
        bgp = {"routers": _routers(sessions.values(), aliases)}
        if used := _used_profiles(group, profiles):
            bgp["bfdProfiles"] = used
        metadata = {
            "name": "bgp" if number == 1 else f"bgp-{number}",
            "namespace": mapping_field(group[0], "metadata").get("namespace", "metallb-system"),
        }
        kind = {"apiVersion": "frrk8s.metallb.io/v1beta1", "kind": "FRRConfiguration"}
        templates.append({**kind, "metadata": metadata, "spec": {"nodeSelector": selector, "bgp": bgp}})
    return templates


def _group_by_nodes(
    peers: Mapping[str, Object], advertised: Sequence[Advertised]
) -> dict[Selector, dict[str, _Session]]:
    """Returns the sessions of each template by the peer's name, indexed by the template's node selector."""
    groups: dict[Selector, dict[str, _Session]] = {}
    peer_selectors = []
    for name, peer in peers.items():
        with prefix_errors(peer):
            for selector in read_selectors(mapping_field(peer, "spec"), "nodeSelectors") or [Selector()]:
                groups.setdefault(selector, {})[name] = _Session(peer, [])
                peer_selectors.append((name, selector))
    for entry in advertised:
        with prefix_errors(entry.item):
            names = [label_text(name) for name in list_field(mapping_field(entry.item, "spec"), "peers")]
        for (name, selector), nodes in product(peer_selectors, entry.nodes):
            if (not names or name in names) and (both := intersect(selector, nodes)) is not None:
                session = groups.setdefault(both, {}).setdefault(name, _Session(peers[name], []))
                session.advertised.append(entry)
    return groups


def _aliases(item: Object) -> Iterator[tuple[str, str]]:
    with prefix_errors(item):
        for entry in list_field(mapping_field(item, "spec"), "communities"):
            if not isinstance(entry, Mapping):
                raise FormatError("each of its communities needs a name and a value")
            yield label_text(entry.get("name")), label_text(entry.get("value"))


def _used_profiles(peers: Sequence[Object], profiles: Mapping[str, Object]) -> list[Object]:
    used = {}
    for peer in peers:
        with prefix_errors(peer):
            if name := label_text(peer["spec"].get("bfdProfile")):
                if name not in profiles:
                    raise FormatError(f"there is no BFDProfile {quote_short(name)}")
                spec = mapping_field(profiles[name], "spec")
                used[name] = {"name": name, **{key: spec[key] for key in PROFILE_KEYS if key in spec}}
    return list(used.values())


def _routers(sessions: Iterable[_Session], aliases: Mapping[str, str]) -> list[Object]:
    routers: dict[str, dict[str, Any]] = {}
    for peer, advertised in sessions:
        with prefix_errors(peer):
            spec = mapping_field(peer, "spec")
            if not spec.get("myASN") or not (spec.get("peerAddress") or spec.get("interface")):
                raise FormatError("it needs myASN, and either peerAddress or interface")
            neighbor = {**_renamed(spec, _NEIGHBOR_KEYS), **_timers(spec)}
        neighbor["toAdvertise"] = _to_advertise(peer, advertised, aliases)
        settings = _renamed(spec, _ROUTER_KEYS)
        router = routers.setdefault(str(settings), {**settings, "prefixes": [], "neighbors": []})
        router["prefixes"] = sorted({*router["prefixes"], *neighbor["toAdvertise"]["allowed"]["prefixes"]})
        router["neighbors"].append(neighbor)
    return list(routers.values())


def _renamed(spec: Object, keys: Mapping[str, str]) -> Object:
    return {new: spec[old] for old, new in keys.items() if spec.get(old)}


def _timers(spec: Object) -> dict[str, str]:
    """Returns both timers or none, because FRR-K8s does not derive one from the other."""
    hold, keepalive = spec.get("holdTime"), spec.get("keepaliveTime")
    if not (hold or keepalive):
        return {}
    return {
        "holdTime": hold or f"{int(_seconds(keepalive) * _KEEPALIVES_PER_HOLD_TIME)}s",
        "keepaliveTime": keepalive or f"{int(_seconds(hold) / _KEEPALIVES_PER_HOLD_TIME)}s",
    }


def _seconds(duration: object) -> float:
    if _DURATION_PART.sub("", str(duration)):
        raise FormatError(f"{quote_short(str(duration))} is not a duration, such as 90s")
    return sum(float(number) * _UNIT_SECONDS[unit] for number, unit in _DURATION_PART.findall(str(duration)))


def _to_advertise(peer: Object, advertised: Sequence[Advertised], aliases: Mapping[str, str]) -> Object:
    """Returns the prefixes that a peer gets, with their attributes."""
    allowed: set[str] = set()
    by_community: dict[str, set[str]] = {}
    by_preference: dict[Any, set[str]] = {}
    for item, all_prefixes, _ in advertised:
        with prefix_errors(item):
            spec = mapping_field(item, "spec")
            prefixes = [prefix for prefix in all_prefixes if _carries(peer["spec"], prefix)]
            if not prefixes:
                continue
            _require_host_routes(spec, prefixes)
            allowed.update(prefixes)
            for text in map(label_text, list_field(spec, "communities")):
                if ":" not in (community := aliases.get(text, text)):
                    raise FormatError(f"no Community defines {quote_short(text)}. Import that object too")
                by_community.setdefault(community, set()).update(prefixes)
            if preference := spec.get("localPref"):
                by_preference.setdefault(preference, set()).update(prefixes)
                if others := [
                    key for key, it in by_preference.items() if key != preference and it & {*prefixes}
                ]:
                    raise FormatError(
                        f"localPref is {preference}, but another advertisement has {others[0]} for the same "
                        "pool, peer and nodes, which FRR-K8s rejects. Remove one of the two values"
                    )
    attributes = {
        "withCommunity": [{"community": key, "prefixes": sorted(it)} for key, it in by_community.items()],
        "withLocalPref": [{"localPref": key, "prefixes": sorted(it)} for key, it in by_preference.items()],
    }
    return {"allowed": {"prefixes": sorted(allowed)}, **{key: it for key, it in attributes.items() if it}}


def _require_host_routes(spec: Object, prefixes: Iterable[str]) -> None:
    """Raises FormatError if an advertisement aggregates these prefixes."""
    for prefix in prefixes:
        key, length = ("aggregationLengthV6", 128) if ":" in prefix else ("aggregationLength", 32)
        if spec.get(key) not in (None, length):
            raise FormatError(
                f"{key} is {spec[key]}, but weaveipam advertises only host routes. If its peers should get "
                f"host routes, remove {key}. Otherwise advertise the aggregate with an ordinary "
                "FRRConfiguration, and then delete this advertisement"
            )


def _carries(peer: Object, prefix: str) -> bool:
    """Returns whether a session carries the prefix's IP version."""
    is_dual_stack = peer.get("interface") or peer.get("dualStackAddressFamily")
    return bool(is_dual_stack) or (":" in prefix) == (":" in str(peer["peerAddress"]))
