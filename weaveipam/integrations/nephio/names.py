"""The names and labels under which the daemons store a plan. Stored data depends on them."""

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
from weaveipam.integrations.nephio.fields import OWN_LABELS, free_texts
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
"""The label of all pools of the planner."""
KIND = f"{OWN_LABELS}kind"
STATIC = f"{OWN_LABELS}static"
EXPIRES = f"{OWN_LABELS}expires"
REFERS = f"{OWN_LABELS}refers-to"
HOST = f"{OWN_LABELS}host"
"""A pool's label for the host part that its prefix was written with, as a number."""
GATEWAY = f"{OWN_LABELS}gateway"
"""A pool's label for the host part of the gateway that an address claim has."""

_NAMES = IPv6Network("100::/64")
"""The range for keys of the whole cluster."""
RECORDS = IPv6Network("100:0:0:1::/64")
"""The range for references and times to live. These are allocations whose address means nothing."""
OWN_RANGES = RECORDS.supernet()
"""Both ranges. No prefix of a user may overlap them."""

_OWNER_LABELS = tuple(f"{OWN_LABELS}owner-{field}" for field in ("kind", "namespace", "name", "for"))
_INSTANCE_LABELS = (f"{OWN_LABELS}instance-namespace", f"{OWN_LABELS}instance-name")
_TEXTS = f"{OWN_LABELS}texts"
"""The labels of a document whose values the daemons refuse, such as `link prefix`, as JSON."""
_PLAIN_KEY = re.compile(r"plan/\w+/[^/]{1,63}/[^/]{1,253}")


def digest(*values: object) -> str:
    """16 hexadecimal digits that differ for other values."""
    return hashlib.sha256(json.dumps(values, sort_keys=True).encode()).hexdigest()[:16]


def network_of(instance: InstanceName) -> str:
    """`NAMESPACE.NAME` if that is a valid name. It is never `default`."""
    name = f"{instance.namespace}.{instance.name}"
    return _named(name, instance) if value_problem(name) or "." in instance.namespace else name


def pool_of(instance: InstanceName, owner: Owner) -> str:
    """The pool for the prefix of an owner."""
    return _named(owner.name, instance, owner)


def records_pool_of(instance: InstanceName) -> str:
    """The pool of an instance for `RECORDS`."""
    return _named("records", instance)


def own_pools_of(instance: InstanceName) -> list[tuple[str, Block, Mapping[str, str]]]:
    """Name, range and labels of the pools that every instance has. The last one marks it as complete."""
    return [
        (records_pool_of(instance), RECORDS, {}),
        (_named("names", instance), _NAMES, instance_labels(instance)),
    ]


def key_of(owner: Owner) -> str:
    """The key for the address of an owner."""
    key = f"plan/{owner.kind}/{owner.namespace}/{owner.name}"
    return key if _PLAIN_KEY.fullmatch(key) and not owner.made_for else f"{key[:300]}/{digest(owner)}"


def timer_key_of(owner: Owner) -> str:
    """The key of the record that ends with the time of a claim."""
    return f"until/{key_of(owner)}"


def owner_labels(owner: Owner) -> dict[str, str]:
    """Labels from which `owner_in` reads the owner."""
    return _packed(dict(zip(_OWNER_LABELS, owner, strict=True)))


def owner_in(labels: Mapping[str, str]) -> Owner | None:
    """The owner of a pool or an allocation. None: no planner has made it."""
    owner = Owner(*(_unpacked(labels, name) for name in _OWNER_LABELS))
    return owner if owner.kind else None


def instance_labels(instance: InstanceName) -> dict[str, str]:
    """Labels from which `instance_in` reads the instance."""
    return _packed(dict(zip(_INSTANCE_LABELS, instance, strict=True)))


def instance_in(labels: Mapping[str, str]) -> InstanceName | None:
    """The instance whose existence a pool stands for, if it is such a pool."""
    instance = InstanceName(*(_unpacked(labels, name) for name in _INSTANCE_LABELS))
    return instance if instance.name else None


def stored_labels(labels: Mapping[str, str]) -> dict[str, str]:
    """Valid labels from which `users_labels` reads those of a document."""
    valid = {name: value for name, value in labels.items() if not value_problem(value)}
    return valid | _packed({_TEXTS: free_texts(labels)})


def users_labels(labels: Mapping[str, str]) -> dict[str, str]:
    """The stored labels that came from a document."""
    found = {name: value for name, value in labels.items() if not name.startswith(OWN_LABELS)}
    if texts := _unpacked(labels, _TEXTS):
        with suppress(ValueError, TypeError):  # somebody has changed the labels by hand
            found.update(json.loads(texts))
    return found


def system_labels(instance: InstanceName, owner: Owner, kind: PrefixKind, subnet: Block) -> dict[str, str]:
    """The labels that k8s-ipam gives every entry. They are computed, and only selectors see them."""
    namespace, _, name = (owner.made_for or f"{owner.namespace}/{owner.name}").partition("/")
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
    """The value of the label `nephio.org/subnet`."""
    return str(subnet).replace("/", "-").replace(":", "-")


def _named(text: str, *identity: object) -> str:
    readable = re.sub(r"[^a-z0-9]+", "-", text.lower())[:40].strip("-")
    return f"{readable}-{digest(*identity)}".lstrip("-")


def _packed(texts: Mapping[str, str]) -> dict[str, str]:
    """Valid labels for any texts. One that is no valid value is stored in base 32, in numbered parts."""
    labels = {}
    for name, text in texts.items():
        if value_problem(text):
            coded = base64.b32encode(text.encode()).decode().rstrip("=")
            for number, start in enumerate(range(0, len(coded), NAME_CHARACTERS_MAX)):
                labels[f"{name}.{number}"] = coded[start : start + NAME_CHARACTERS_MAX]
        elif text:
            labels[name] = text
    return labels


def _unpacked(labels: Mapping[str, str], name: str) -> str:
    coded = "".join(takewhile(bool, (labels.get(f"{name}.{number}", "") for number in count())))
    try:
        return labels.get(name) or base64.b32decode(coded + "=" * (-len(coded) % 8)).decode()
    except ValueError:  # somebody has changed the labels by hand
        return ""
