"""
Defines the names, keys and labels under which the daemons store k8s-ipam resources.

A network instance is stored as a network, a prefix as a pool, and an address as an allocation with a
cluster-wide key. Stored data depends on these formats, so they must not change. This module uses the
following terms:

- An *owner* is the identity of a claim (see `values.Owner`).
- A *reference* stands for a claim that uses another claim's address instead of having its own.
- An *expiry timer* is an allocation with a TTL. When the daemon releases it, its claim has expired.
- A *record* is a reference or an expiry timer. Both are stored as allocations of dummy addresses.
"""

from __future__ import annotations

import base64
import hashlib
import json
import re
from collections.abc import Mapping
from contextlib import suppress
from ipaddress import IPv6Network
from itertools import count, takewhile

from weaveipam.core.protocol.nesting import PrefixKind
from weaveipam.core.protocol.selectors import NAME_CHARACTERS_MAX, value_problem
from weaveipam.integrations.nephio.fields import OWN_LABELS, encode_free_text_labels
from weaveipam.integrations.nephio.values import (
    CLAIM,
    GROUP,
    INSTANCE,
    PREFIX,
    VERSION,
    Block,
    InstanceName,
    Owner,
)

MANAGED = (f"{OWN_LABELS}managed-by", "network-plan")
"""The key and value of the label that marks every pool that the planner creates."""
KIND = f"{OWN_LABELS}kind"
"""The allocation label that stores the claim's `PrefixKind`."""
STATIC = f"{OWN_LABELS}static"
"""The allocation label that marks a static address."""
EXPIRES = f"{OWN_LABELS}expires"
"""The label that marks a claim with a time to live."""
REFERS = f"{OWN_LABELS}refers-to"
"""The allocation label that marks a reference to another claim's address, and stores that address."""
INHERITED = f"{OWN_LABELS}inherited"
"""The label with the mark of a prefix or address that was imported from k8s-ipam (see `inheritance`)."""
HOST = f"{OWN_LABELS}host"
"""The pool label that stores the host part of a prefix as an integer, such as 1 for 10.0.1.1/24."""
GATEWAY = f"{OWN_LABELS}gateway"
"""The pool label that stores the gateway's host part, if the gateway was claimed as a separate address."""

_NAMES = IPv6Network("100::/64")
"""The range of dummy addresses with which the daemons keep cluster-wide keys unique."""
RECORDS = IPv6Network("100:0:0:1::/64")
"""The range for records (references and expiry timers), which are allocations of dummy addresses."""
OWN_RANGES = RECORDS.supernet()
"""The prefix that covers `_NAMES` and `RECORDS`. No user prefix may overlap it."""

_OWNER_LABELS = tuple(f"{OWN_LABELS}owner-{field}" for field in ("kind", "namespace", "name", "for"))
_INSTANCE_LABELS = (f"{OWN_LABELS}instance-namespace", f"{OWN_LABELS}instance-name")
_TEXTS = f"{OWN_LABELS}texts"
"""The label that stores, as JSON, user labels whose values the daemons reject, such as `link prefix`."""
_PLAIN_KEY = re.compile(r"plan/\w+/[^/]{1,63}/[^/]{1,253}")


def digest(*values: object) -> str:
    """Returns a hash of JSON-serializable values, as 16 hexadecimal digits."""
    return hashlib.sha256(json.dumps(values, sort_keys=True).encode()).hexdigest()[:16]


def network_of(instance: InstanceName) -> str:
    """
    Returns the name of an instance's network, which is never `default`.

    The name is `NAMESPACE.NAME` if that is valid and unambiguous, and otherwise ends with a hash.
    """
    name = f"{instance.namespace}.{instance.name}"
    return _hashed_name(name, instance) if value_problem(name) or "." in instance.namespace else name


def pool_of(instance: InstanceName, owner: Owner) -> str:
    """Returns the name of the pool that stores an owner's prefix."""
    return _hashed_name(owner.name, instance, owner)


def records_pool_of(instance: InstanceName) -> str:
    """Returns the name of an instance's pool for the `RECORDS` range."""
    return _hashed_name("records", instance)


def own_pools_of(instance: InstanceName) -> list[tuple[str, Block, Mapping[str, str]]]:
    """
    Returns the name, range and labels of each internal pool that an instance needs.

    The last pool marks the instance as fully created, so the pools must be created in this order.
    """
    return [
        (records_pool_of(instance), RECORDS, {}),
        (_hashed_name("names", instance), _NAMES, instance_labels(instance)),
    ]


def key_of(owner: Owner) -> str:
    """Returns the allocation key for an owner's address."""
    key = f"plan/{owner.kind}/{owner.namespace}/{owner.name}"
    return key if _PLAIN_KEY.fullmatch(key) and not owner.on_behalf_of else f"{key[:300]}/{digest(owner)}"


def timer_key_of(owner: Owner) -> str:
    """Returns the key of a claim's expiry timer, a record that is released when its time to live ends."""
    return f"until/{key_of(owner)}"


def owner_labels(owner: Owner) -> dict[str, str]:
    """Encodes an owner as labels. `owner_in` decodes them."""
    return _pack(dict(zip(_OWNER_LABELS, owner, strict=True)))


def owner_in(labels: Mapping[str, str]) -> Owner | None:
    """Decodes the owner from a pool's or allocation's labels, or returns None if no planner created it."""
    owner = Owner(*(_unpack(labels, name) for name in _OWNER_LABELS))
    return owner if owner.kind else None


def instance_labels(instance: InstanceName) -> dict[str, str]:
    """Encodes an instance name as labels. `instance_in` decodes them."""
    return _pack(dict(zip(_INSTANCE_LABELS, instance, strict=True)))


def instance_in(labels: Mapping[str, str]) -> InstanceName | None:
    """Returns the instance that a pool's labels mark as created, or None for any other pool."""
    instance = InstanceName(*(_unpack(labels, name) for name in _INSTANCE_LABELS))
    return instance if instance.name else None


def stored_labels(labels: Mapping[str, str]) -> dict[str, str]:
    """Encodes a document's labels in a form that the daemons accept. `user_labels` decodes them."""
    valid = {name: value for name, value in labels.items() if not value_problem(value)}
    return valid | _pack({_TEXTS: encode_free_text_labels(labels)})


def user_labels(labels: Mapping[str, str]) -> dict[str, str]:
    """Recovers a document's original labels from the stored labels."""
    result = {name: value for name, value in labels.items() if not name.startswith(OWN_LABELS)}
    if texts := _unpack(labels, _TEXTS):
        with suppress(ValueError, TypeError):  # the labels were edited manually
            result.update(json.loads(texts))
    return result


def system_labels(instance: InstanceName, owner: Owner, kind: PrefixKind, subnet: Block) -> dict[str, str]:
    """
    Returns the labels that k8s-ipam adds to every prefix and address.

    These labels are computed rather than stored, and only selectors see them.
    """
    namespace, _, name = (owner.on_behalf_of or f"{owner.namespace}/{owner.name}").partition("/")
    is_ours = owner.kind in {CLAIM, PREFIX, INSTANCE}
    labels = {
        "gvk": f"{CLAIM}.{VERSION}.{GROUP}",
        "nsn-namespace": owner.namespace,
        "nsn-name": owner.name,
        "owner-gvk": f"{owner.kind}.{VERSION}.{GROUP}" if is_ours else owner.kind,
        "owner-nsn-namespace": namespace,
        "owner-nsn-name": name,
        "network-instance": instance.name,
        "prefix-kind": kind.value,
        "address-family": f"ipv{subnet.version}",
        "subnet": subnet_name(subnet),
    } | ({"pool": "true"} if kind is PrefixKind.POOL else {})
    return {f"nephio.org/{key}": value for key, value in labels.items()}


def subnet_name(subnet: Block) -> str:
    """Returns the value of the `nephio.org/subnet` label for a subnet."""
    return str(subnet).replace("/", "-").replace(":", "-")


def _hashed_name(text: str, *identity: object) -> str:
    """Returns a valid name that consists of a readable form of `text` and a hash of `identity`."""
    readable = re.sub(r"[^a-z0-9]+", "-", text.lower())[:40].strip("-")
    return f"{readable}-{digest(*identity)}".lstrip("-")


def _pack(texts: Mapping[str, str]) -> dict[str, str]:
    """Encodes arbitrary strings as labels. Invalid values are stored as base32, in numbered labels."""
    labels = {}
    for name, text in texts.items():
        if value_problem(text):
            encoded = base64.b32encode(text.encode()).decode().rstrip("=")
            for number, start in enumerate(range(0, len(encoded), NAME_CHARACTERS_MAX)):
                labels[f"{name}.{number}"] = encoded[start : start + NAME_CHARACTERS_MAX]
        elif text:
            labels[name] = text
    return labels


def _unpack(labels: Mapping[str, str], name: str) -> str:
    """Decodes the string that `_pack` stored under `name`. Returns "" if it is missing or damaged."""
    encoded = "".join(takewhile(bool, (labels.get(f"{name}.{number}", "") for number in count())))
    try:
        return labels.get(name) or base64.b32decode(encoded + "=" * (-len(encoded) % 8)).decode()
    except ValueError:  # the labels were edited manually
        return ""
