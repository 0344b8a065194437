"""
Reads from a Service object which addresses it requests, and which it has.

A Service requests addresses through our own annotations, or through those of PureLB, MetalLB, Cilium or
kube-vip. It can specify addresses, pools, or a PureLB ServiceGroup (a *group*). Addresses that a group got
from an external IPAM, such as NetBox, are called *managed*.

The controller records each assignment in status conditions (the *records*), which users cannot write, and
copies it to annotations. `reduce_service` discards all other fields, so that the informer's cache stays
small.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any

from ring.address import Family
from weaveipam.controller.free_list import AddressRange
from weaveipam.kube import service_status
from weaveipam.kube.client import Object
from weaveipam.kube.informer import Key, key_of
from weaveipam.kube.objects import condition_of

_METALLB = ("metallb.io/", "metallb.universe.tf/")
ADDRESSES = (
    "weaveipam.io/addresses",
    "purelb.io/addresses",
    *(f"{prefix}loadBalancerIPs" for prefix in _METALLB),
)
GROUP = ("purelb.io/service-group", *(f"{prefix}address-pool" for prefix in _METALLB))
SHARING = tuple(f"{prefix}allow-shared-ip" for prefix in ("weaveipam.io/", "purelb.io/", *_METALLB))
"""Each of these three tuples lists equivalent annotations. The first one that a Service has is used."""
_KUBE_VIP_ADDRESSES = "kube-vip.io/loadbalancerIPs"
_CILIUM_ADDRESSES = ("lbipam.cilium.io/ips", "io.cilium/lb-ipam-ips")
FOREIGN_ADDRESSES = (_KUBE_VIP_ADDRESSES, *_CILIUM_ADDRESSES)
"""The address annotations of kube-vip and Cilium, which apply unless the Service has one of `ADDRESSES`."""
_CILIUM = ("lbipam.cilium.io/", "io.cilium/lb-ipam-")
_CILIUM_SHARING = tuple(f"{prefix}sharing-key" for prefix in _CILIUM)
CROSS_NAMESPACE = tuple(f"{prefix}sharing-cross-namespace" for prefix in _CILIUM)
"""Cilium's sharing key applies only in the Service's namespace, and in those that these annotations list."""
POOLS = "weaveipam.io/pools"
_USE_INTERFACES = "Select the interface with announcerInterfaces in the pool"
_USE_NODES = "Select the announcing nodes with announcerSelector in the pool"
_USE_DNS = "It sends no name to a DHCP server, so create the DNS record in another way"
IGNORED = {
    "purelb.io/node-affinity": "To keep the address on a node with a pod, set externalTrafficPolicy to Local",
    "kube-vip.io/ignore": "To leave the Service to another load balancer, set its loadBalancerClass",
    "kube-vip.io/serviceInterface": _USE_INTERFACES,
    "kube-vip.io/serviceVLAN": "Create the VLAN interface on the nodes, with an address in the pool's subnet",
    "kube-vip.io/leaseName": "Services stay on one node only if they share an address",
    "kube-vip.io/egress": "Outgoing connections of the pods do not use the Service's address",
    "kube-vip.io/forwardUPNP": "Forward the ports on the router",
    "kube-vip.io/loadbalancerHostname": _USE_DNS,
    "kube-vip.io/ddns": _USE_DNS,
    "service.cilium.io/node": _USE_NODES,
    "service.cilium.io/node-selector": _USE_NODES,
    "projectcalico.org/loadBalancerIPs": f"Use {ADDRESSES[0]}",
    "projectcalico.org/ipv4pools": f"Use {POOLS}",
    "projectcalico.org/ipv6pools": f"Use {POOLS}",
}
"""The annotations with which other load balancers choose or announce an address, each with our advice."""
MULTI_POOL = "purelb.io/multi-pool"
ALLOW_LOCAL = "purelb.io/allow-local"
RE_EVALUATE = ("weaveipam.io/re-evaluate", "purelb.io/re-evaluate")

ALLOCATED_BY = "purelb.io/allocated-by"
ALLOCATED_FROM = "purelb.io/allocated-from"
POOL_TYPE = "purelb.io/pool-type"
SKIP_DAD = "purelb.io/skip-ipv6-dad"
ALLOCATED_FOR = "weaveipam.io/allocated-for"
"""The annotation that stores the digest `Service.request` from when the addresses were chosen."""
REQUEST_RECORD = "weaveipam.io/AssignedFor"
"""
The condition whose message is the same digest, because other controllers may remove the annotation.

Its reason is `Service.static_request`. That digest must never become part of the message,
because a message that differs from the stored one counts as a new request, and would move the Service.
"""
_OLD_REQUEST_REASON = "Assigned"
"""COMPAT(0.5.0, stored): the reason that this release writes into `REQUEST_RECORD`."""
MANAGED = "weaveipam.io/managed"
"""
The annotation that lists the groups whose external IPAMs may hold addresses for the Service.

Its value is a JSON object that maps each group name to the addresses that are known so far.
"""
MANAGED_RECORD = "weaveipam.io/Managed"
"""The condition with the same JSON, for the addresses in the status. Users cannot change or remove it."""
NOT_ANNOUNCED = "weaveipam.io/NotAnnounced"
"""The condition on a Service that has an address which no node announces."""
FINALIZER = "weaveipam.io/release-addresses"

_PREFIXES = ("weaveipam.io/", "purelb.io/", *_METALLB, *_CILIUM, *FOREIGN_ADDRESSES, *IGNORED)
_DHCP_PLACEHOLDERS = ("0.0.0.0", "::")  # noqa: S104 - no socket
"""The placeholder addresses that make kube-vip obtain an address through DHCP."""
_IDENTITY_FIELDS = ("namespace", "name", "uid", "resourceVersion")
_METADATA_FIELDS = ("creationTimestamp", "deletionTimestamp", "labels", "finalizers")
_SPEC_FIELDS = (
    *("type", "clusterIP", "ipFamilies", "ipFamilyPolicy", "loadBalancerClass", "loadBalancerIP"),
    *("externalTrafficPolicy", "selector", "externalIPs"),
)
_FAMILIES = {"IPv4": Family.V4, "IPv6": Family.V6}


def reduce_service(item: Object) -> Object:
    """
    Returns a Service object with only the fields that `Service` reads.

    A Service of another type than LoadBalancer keeps only its identity, unless it has external IPs,
    conditions, or annotations or a finalizer that concern this controller.
    """
    metadata, spec = item["metadata"], item.get("spec") or {}
    annotations = {
        key: text for key, text in (metadata.get("annotations") or {}).items() if key.startswith(_PREFIXES)
    }
    may_concern_us = (
        annotations
        or (item.get("status") or {}).get("conditions")
        or FINALIZER in metadata.get("finalizers", ())
    )
    if spec.get("type") != "LoadBalancer" and not may_concern_us and not spec.get("externalIPs"):
        return {"metadata": _pick(metadata, _IDENTITY_FIELDS)}
    return {
        "metadata": {
            **_pick(metadata, (*_IDENTITY_FIELDS, *_METADATA_FIELDS)),
            "annotations": annotations,
            "generation": 0,
        },
        "spec": {**_pick(spec, _SPEC_FIELDS), "ports": service_status.ports_of(item)},
        "status": item.get("status") or {},
        "writer": _writer(metadata),
    }


def _writer(metadata: Object) -> str:
    """Returns the field manager that wrote the addresses in the status, according to `managedFields`."""
    for entry in metadata.get("managedFields") or ():
        if "f:ingress" in (entry.get("fieldsV1") or {}).get("f:status", {}).get("f:loadBalancer", {}):
            return str(entry.get("manager", ""))
    return ""


def _pick(fields: Mapping[str, Any], keys: Iterable[str]) -> Object:
    return {key: fields[key] for key in keys if fields.get(key)}


class Service:
    """A read-only view of one version of a Service object."""

    __slots__ = ("addresses", "annotations", "is_replaced", "item", "key", "metadata", "spec")

    def __init__(self, item: Object) -> None:
        """Wraps a Service object, which must be a result of `reduce_service`."""
        self.item = item
        self.key: Key = key_of(item)
        self.metadata: Object = item["metadata"]
        self.spec: Object = item.get("spec") or {}
        self.annotations: Mapping[str, str] = self.metadata.get("annotations") or {}
        written = self.written
        assigned = (
            parse_ips(entry.address for entry in service_status.recorded(item))
            if self.is_load_balancer
            else ()
        )
        self.is_replaced = bool(assigned) and (
            set(assigned) != set(written) or len(written) != len(self.ingress)
        )
        """Whether the addresses in the status differ from those that this controller assigned."""
        self.addresses = assigned if self.is_replaced else written
        """The addresses that this controller assigned, or those in the status if it has assigned none."""

    @property
    def written(self) -> tuple[AddressRange, ...]:
        """The addresses in `status.loadBalancer`, regardless of which controller wrote them."""
        return parse_ips(entry.get("ip", "") for entry in self.ingress)

    def has_lost(self, ip: AddressRange) -> bool:
        """Returns whether this controller assigned an address that is no longer in the status."""
        return self.is_replaced and ip in self.addresses and ip not in self.written

    @property
    def writer(self) -> str:
        """The field manager that wrote `status.loadBalancer`, or an empty string if it is unknown."""
        return str(self.item.get("writer", ""))

    def without_record(self) -> Service:
        """Returns a copy without our `AnnounceAs` condition, as if another controller had served it."""
        status = self.item["status"]
        conditions = [
            condition for condition in status["conditions"] if condition["type"] != service_status.RECORD
        ]
        return Service({**self.item, "status": {**status, "conditions": conditions}})

    def without_addresses(self) -> Service:
        """Returns a copy with an empty `status.loadBalancer`."""
        return Service({**self.item, "status": {**self.item["status"], "loadBalancer": {}}})

    @property
    def name(self) -> str:
        """The qualified name, `NAMESPACE/NAME`."""
        return "/".join(self.key)

    @property
    def ingress(self) -> Sequence[Mapping[str, Any]]:
        """The entries of `status.loadBalancer.ingress`."""
        return ((self.item.get("status") or {}).get("loadBalancer") or {}).get("ingress") or ()

    @property
    def is_load_balancer(self) -> bool:
        """Whether the Service is of type LoadBalancer."""
        return self.spec.get("type") == "LoadBalancer"

    @property
    def class_name(self) -> str:
        """The `loadBalancerClass`, or an empty string if the Service has none."""
        return str(self.spec.get("loadBalancerClass", ""))

    @property
    def may_move_name(self) -> bool:
        """Whether a condition or annotation shows that weaveipam or PureLB has assigned addresses."""
        if condition_of(self.item, service_status.RECORD):
            return True
        return any(key in self.annotations for key in (ALLOCATED_BY, service_status.ANNOTATION, MANAGED))

    @property
    def is_announced(self) -> bool:
        """Whether this controller has assigned the Service's addresses, and still serves its class."""
        return condition_of(self.item, service_status.RECORD).get("status") == "True"

    @property
    def is_inherited(self) -> bool:
        """Whether PureLB assigned the Service's addresses, and its request has not changed since."""
        if record := condition_of(self.item, service_status.RECORD):
            return record.get("reason") == service_status.INHERITED and not self.request_changed
        return bool(self.addresses) and ALLOCATED_BY in self.annotations and not self.request_changed

    @property
    def has_finalizer(self) -> bool:
        """Whether the Service has our finalizer, so that its deletion waits for this controller."""
        return FINALIZER in self.metadata.get("finalizers", ())

    @property
    def families(self) -> tuple[Family, ...]:
        """The IP families in `spec.ipFamilies`, in order. Old API servers leave the field empty."""
        return tuple(_FAMILIES[name] for name in self.spec.get("ipFamilies", ()) if name in _FAMILIES)

    @property
    def unspecified_families(self) -> list[Family]:
        """The IP families of a `RequireDualStack` Service for which it requests no specific address."""
        if self.spec.get("ipFamilyPolicy") != "RequireDualStack":
            return []
        specified = {ip.family for ip in parse_ips(self.specified_addresses)}
        return [family for family in self.families if family not in specified]

    @property
    def fallback_families(self) -> tuple[Family, Family]:
        """
        The order in which to try IP families if `families` is empty.

        The family of the cluster IP comes first, or IPv6 if the Service has no cluster IP.
        """
        return (Family.V4, Family.V6) if "." in self.spec.get("clusterIP", "") else (Family.V6, Family.V4)

    @property
    def ports(self) -> Sequence[str]:
        """The ports with their protocols, such as `80/TCP`."""
        ports: Sequence[str] = self.spec.get("ports", ())
        return ports

    @property
    def specified_addresses(self) -> list[str]:
        """
        The specific addresses that the Service requests, as the user wrote them.

        kube-vip's annotation overrides `spec.loadBalancerIP`, whereas Cilium's adds to it.
        """
        if annotated := self._first_annotation(ADDRESSES):
            return _split_commas(annotated)
        if kube_vip := _split_static(self.annotations.get(_KUBE_VIP_ADDRESSES, "")):
            return kube_vip
        field, cilium = self.spec.get("loadBalancerIP", ""), self._first_annotation(_CILIUM_ADDRESSES)
        return _split_static(f"{field},{cilium}")

    @property
    def _primary_addresses(self) -> list[str]:
        """The addresses that `request` covers, which omit those of kube-vip and Cilium."""
        return _split_commas(self._first_annotation(ADDRESSES) or self.spec.get("loadBalancerIP", ""))

    @property
    def requested(self) -> tuple[AddressRange, ...]:
        """The specific addresses that a LoadBalancer Service requests."""
        return parse_ips(self.specified_addresses) if self.is_load_balancer else ()

    @property
    def external_ips(self) -> tuple[AddressRange, ...]:
        """The addresses in `spec.externalIPs`, whose traffic kube-proxy sends to the Service in any case."""
        return parse_ips(self.spec.get("externalIPs", ()))

    @property
    def previous(self) -> tuple[AddressRange, ...]:
        """
        The addresses that the Service had before it was restored from a backup without its status.

        They come from an annotation, so users can forge them.
        """
        if self.addresses or self.specified_addresses or not self.is_load_balancer:
            return ()
        try:
            entries = json.loads(self.annotations.get(service_status.ANNOTATION, "[]"))
            return parse_ips(str(entry["address"]) for entry in entries)
        except (ValueError, TypeError, KeyError, RecursionError):
            return ()

    def unused_annotations(self, ips: Collection[AddressRange]) -> list[str]:
        """Returns the kube-vip and Cilium annotations that request anything other than these addresses."""
        return [
            key
            for key in FOREIGN_ADDRESSES
            if any(
                set(ips).isdisjoint(parse_ips([text]))
                for text in _split_commas(self.annotations.get(key, ""))
            )
        ]

    @property
    def uses_load_balancer_ip(self) -> bool:
        """Whether the requested address comes from the deprecated field `spec.loadBalancerIP`."""
        return "loadBalancerIP" in self.spec and not self._first_annotation((*ADDRESSES, _KUBE_VIP_ADDRESSES))

    @property
    def names(self) -> list[str]:
        """The name of the group, or the names of the pools, that the Service's annotations specify."""
        if group := self._first_annotation(GROUP):
            return [group]
        return _split_commas(self.annotations.get(POOLS, ""))

    @property
    def names_group(self) -> bool:
        """Whether `names` comes from a group annotation rather than the pools annotation."""
        return bool(self._first_annotation(GROUP))

    @property
    def sharing_key(self) -> str:
        """The key that lets Services share an address, or an empty string if the Service has none."""
        return self._first_annotation(SHARING) or self._first_annotation(_CILIUM_SHARING)

    @property
    def sharing_namespaces(self) -> list[str]:
        """The namespaces whose Services may share this Service's address. `*` means all namespaces."""
        if self._first_annotation(SHARING):
            return ["*"]
        return [self.key[0], *_split_commas(self._first_annotation(CROSS_NAMESPACE))]

    def flag(self, annotation: str) -> bool | None:
        """Returns whether a Boolean annotation is `true`, or None if it is not set."""
        text = self.annotations.get(annotation, "").strip().lower()
        return text == "true" if text else None

    @property
    def request(self) -> str:
        """A digest of the annotations that determine the addresses, used to detect changes to them."""
        return self._digest(self.sharing_key)

    def was_served_with_key(self, sharing_key: str) -> bool:
        """Returns whether the addresses were chosen for the current request, but with this sharing key."""
        return self.served_request == self._digest(sharing_key)

    def _digest(self, sharing_key: str) -> str:
        return _digest_of([self._primary_addresses, self.names, sharing_key, self.flag(MULTI_POOL)])

    @property
    def static_request(self) -> str:
        """A digest of `specified_addresses`, in a form that is valid as the reason of a condition."""
        return f"{_OLD_REQUEST_REASON}:{_digest_of(self.specified_addresses)}"

    @property
    def served_static_request(self) -> str:
        """The value of `static_request` when the addresses were chosen, or else its current value."""
        reason = condition_of(self.item, REQUEST_RECORD).get("reason", _OLD_REQUEST_REASON)
        return self.static_request if reason == _OLD_REQUEST_REASON else str(reason)

    @property
    def served_request(self) -> str:
        """The value of `request` when the addresses were chosen, or the current value if that is unknown."""
        if recorded := condition_of(self.item, REQUEST_RECORD):
            if recorded["reason"] == _OLD_REQUEST_REASON and self._was_judged_differently:
                return self.request
            return str(recorded["message"])
        annotated = self.annotations.get(ALLOCATED_FOR)
        # COMPAT(0.3.0, stored): that release's digest omits Cilium's sharing key, and an upgrade must not
        # move any Service.
        if annotated is None or annotated == self._digest(self._first_annotation(SHARING)):
            return self.request
        return annotated

    @property
    def _was_judged_differently(self) -> bool:
        """
        Whether 0.5.0 may have rejected a change of address that this release would carry out.

        COMPAT(0.5.0, stored): such a request counts as served, because an upgrade must not move any Service.
        """
        reason = condition_of(self.item, service_status.ASSIGNED).get("reason")
        return reason == "SharingConflict" or self._primary_addresses not in ([], self.specified_addresses)

    @property
    def wants_re_evaluation(self) -> bool:
        """Whether a user has asked the controller to select the addresses again."""
        return any(map(self.flag, RE_EVALUATE))

    @property
    def re_evaluate_command(self) -> str:
        """The command that makes the controller choose the Service's addresses again."""
        return f"kubectl -n {self.key[0]} annotate service {self.key[1]} {RE_EVALUATE[0]}=true"

    @property
    def request_changed(self) -> bool:
        """
        Whether the request has changed since the addresses were assigned, or re-evaluation is forced.

        Removing the annotation of kube-vip or Cilium is no change, so that users can tidy up safely.
        """
        if self.wants_re_evaluation or self.served_request != self.request:
            return True
        return bool(self.specified_addresses) and self.served_static_request != self.static_request

    @property
    def managed(self) -> dict[str, tuple[AddressRange, ...]]:
        """
        The addresses that external IPAMs may hold for the Service, by group name.

        This combines the `MANAGED` annotation with the corresponding condition.
        """
        groups = _parse_managed(self.annotations.get(MANAGED, "{}"))
        for name, ips in self._recorded_managed.items():
            groups[name] = tuple(dict.fromkeys((*groups.get(name, ()), *ips)))
        return groups

    @property
    def has_lost_managed(self) -> bool:
        """Whether the `MANAGED` annotation lacks entries of the condition, as after `kubectl replace`."""
        return self.managed != _parse_managed(self.annotations.get(MANAGED, "{}"))

    @property
    def managers(self) -> dict[AddressRange, str]:
        """
        For each of the Service's addresses that came from an external IPAM, the name of its group.

        COMPAT(0.1.0, stored): users can write the `MANAGED` annotation, so it is trusted only for addresses
        that the `AnnounceAs` condition does not record.
        """
        groups = {ip: name for name, ips in self._recorded_managed.items() for ip in ips}
        if annotated := _parse_managed(self.annotations.get(MANAGED, "{}")):
            recorded = parse_ips(entry.address for entry in service_status.recorded(self.item))
            groups |= {ip: name for name in annotated for ip in annotated[name] if ip not in recorded}
        return {ip: name for ip, name in groups.items() if ip in self.addresses}

    @property
    def has_source_record(self) -> bool:
        """Whether the `AnnounceAs` condition shows that the addresses came from a known group or pool."""
        return any(entry.subnet or entry.mode != "auto" for entry in service_status.recorded(self.item))

    @property
    def _recorded_managed(self) -> dict[str, tuple[AddressRange, ...]]:
        return _parse_managed(condition_of(self.item, MANAGED_RECORD).get("message", "{}"))

    def _first_annotation(self, keys: Iterable[str]) -> str:
        """Returns the value of the first of these annotations that is set, or an empty string."""
        return next((text for key in keys if (text := self.annotations.get(key, "").strip())), "")


def parse_ips(texts: Iterable[str]) -> tuple[AddressRange, ...]:
    """Parses addresses, and drops duplicates and strings that are not valid addresses."""
    ips: dict[AddressRange, None] = {}
    for text in texts:
        with suppress(ValueError):
            ips[AddressRange.of(text)] = None
    return tuple(ips)


def _parse_managed(text: str) -> dict[str, tuple[AddressRange, ...]]:
    """Parses the JSON format of `MANAGED` into the addresses of each group."""
    try:
        return {group: parse_ips(texts) for group, texts in json.loads(text).items()}
    except (ValueError, TypeError, AttributeError, RecursionError):
        return {}  # a user has corrupted the annotation


def _digest_of(fields: Sequence[object]) -> str:
    return hashlib.sha256(json.dumps(fields).encode()).hexdigest()[:12]


def _split_static(text: str) -> list[str]:
    """Splits a list of addresses, and drops the placeholders for DHCP."""
    return [part for part in _split_commas(text) if part not in _DHCP_PLACEHOLDERS]


def _split_commas(text: str) -> list[str]:
    return [part.strip() for part in text.split(",") if part.strip()]
