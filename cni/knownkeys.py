"""
Lists the known keys of the objects in an `ipam` block, and rejects unknown keys that look like mistakes.

Unknown keys are normally ignored, as in plugins written in Go. But if a key's name suggests that it should
affect the allocated addresses or their settings, the network configuration is rejected. Otherwise pods would
get the wrong addresses, which would be noticed only much later.

Sources for other plugins' keys: host-local, static and dhcp (containernetworking/plugins 1.9), whereabouts
0.9, calico-ipam 3.30, and `IPAMRange` in nerdctl 2.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, replace
from difflib import SequenceMatcher
from functools import lru_cache

from cni.fields import Block

SIMILARITY_MIN = 0.8
"""The minimum similarity, from 0 to 1, at which a key counts as a misspelling of a known key."""

NAME_CHARACTERS_MAX = 64
"""The maximum length of a key that is compared with the known keys, because the comparison is slow."""

NAMES_MAX = 256
"""The number of key names whose result is cached. Runtimes send the same keys for every container."""

_WORD = re.compile(r"[A-Z]?[a-z]+|[A-Z]+(?![a-z])|[0-9]+")


@dataclass(frozen=True, slots=True, eq=False)
class KnownKeys:
    """The keys of one kind of object. Compared by identity, because there is one instance for each kind."""

    known: tuple[str, ...]
    """The keys that have an effect."""
    harmless: frozenset[str] = frozenset()
    """Keys of other plugins that can safely be ignored, in lower case."""
    words: Mapping[str, str] | None = None
    """
    The suspicious words that an unknown key must not contain, each with the known key to suggest.

    The words are in lower case and singular.
    """


IPAM = KnownKeys(
    known=(
        *("type", "socket", "network", "pools", "family", "sticky", "skipDad"),
        *("ranges", "subnet", "rangeStart", "rangeEnd", "gateway", "routes", "resolvConf"),
        *("range", "range_start", "range_end", "exclude", "ipRanges", "network_name"),
        *("addresses", "dns"),
    ),
    harmless=frozenset(
        (
            *("name", "datadir"),
            *("datastore", "kubernetes", "configuration_path", "log_file", "log_level"),
            *("etcd_host", "etcd_username", "etcd_password"),
            *("etcd_key_file", "etcd_cert_file", "etcd_ca_cert_file"),
            *("leader_lease_duration", "leader_renew_deadline", "leader_retry_period"),
            *("reconciler_cron_expression", "sleep_for_race"),
            *("enable_overlapping_ranges", "node_slice_size"),
            # Keys of the main plugin, nested one level too deep. The main plugin ignores them here too.
            *("isgateway", "isdefaultgateway", "forceaddress"),
        )
    ),
    words={
        **dict.fromkeys(("pool", "ippool"), "pools"),
        **dict.fromkeys(("subnet", "cidr", "network", "net", "netmask", "mask", "prefix"), "subnet"),
        **dict.fromkeys(("range", "block"), "range"),
        **dict.fromkeys(("address", "addr"), "addresses"),
        **dict.fromkeys(("gateway", "gw", "router"), "gateway"),
        **dict.fromkeys(("exclude", "excluded", "exclusion", "reserve", "reserved"), "exclude"),
        **dict.fromkeys(("family", "ipv4", "ipv6", "ipv", "dual", "stack"), "family"),
        **dict.fromkeys(("sticky", "static", "fixed", "persistent"), "sticky"),
        "start": "rangeStart",
        "end": "rangeEnd",
        "route": "routes",
        "dns": "dns",
        "nameserver": "dns",
        "resolv": "resolvConf",
    },
)

RANGE = KnownKeys(("subnet", "rangeStart", "rangeEnd", "gateway", "exclude"), words=IPAM.words)
"""The keys of an entry in `ranges`."""
BOUNDED_RANGE = replace(RANGE, harmless=frozenset(("iprange",)))
"""The keys of a range with `rangeStart` and `rangeEnd`. nerdctl adds the CIDR from which it derives both."""
WHEREABOUTS_RANGE = KnownKeys(("range", "range_start", "range_end", "exclude"), words=IPAM.words)
"""The keys of an entry in `ipRanges`."""
ADDRESS = KnownKeys(("address", "gateway"), frozenset(("version",)), IPAM.words)
"""The keys of an entry in `addresses`."""
ROUTE = KnownKeys(
    ("dst", "gw", "mtu", "advmss", "priority", "table", "scope"),
    words={
        **dict.fromkeys(("destination", "to", "subnet", "cidr", "network", "prefix"), "dst"),
        **dict.fromkeys(("gateway", "via", "nexthop", "hop", "router"), "gw"),
        "metric": "priority",
    },
)
DNS = KnownKeys(
    ("nameservers", "domain", "search", "options"),
    words={"nameserver": "nameservers", "server": "nameservers", "domain": "domain", "searche": "search"},
)


def reject_unknown_keys(block: Block, keys: KnownKeys) -> None:
    """
    Rejects any unknown key in `block` that seems intended to have an effect.

    Raises:
        CniError: code 7; the message gives the key and the closest known key.
    """
    for name, value in block.values.items():
        if value is not None and name not in keys.known and (meant := _suggest_key(name, keys)):
            block.reject(name, f"there is no such key; the nearest one is {meant}")


@lru_cache(NAMES_MAX)
def _suggest_key(name: str, keys: KnownKeys) -> str:
    """Returns the known key that was probably meant, or "" if `name` is known, harmless or unrelated."""
    known, words, folded = {key.lower(): key for key in keys.known}, keys.words or {}, name.lower()
    if len(name) > NAME_CHARACTERS_MAX or not name[:1].isalnum():
        return ""
    if folded in known or folded in keys.harmless:
        return ""
    closest = max(known, key=lambda candidate: SequenceMatcher(None, folded, candidate).ratio())
    if SequenceMatcher(None, folded, closest).ratio() >= SIMILARITY_MIN:
        return known[closest]
    if folded.removesuffix("s") == "ip" and "addresses" in known:
        return "addresses"
    for word in reversed(_WORD.findall(name)):  # the last word is the most significant
        suggestion = words.get(word.lower()) or words.get(word.lower().removesuffix("s"))
        if suggestion:
            return suggestion if suggestion.lower() in known else known[closest]
    return ""
