"""
Reads the pod and namespace annotations that choose a pod's addresses.

The equivalent annotations of other network plugins are supported too, and `ANNOTATIONS` lists them all. A
pod's annotations override its namespace's, and earlier entries in the list override later ones.

Sources for the other plugins' annotations: cni-plugin/pkg/k8s/k8s.go in Calico 3.30,
pkg/ipam/metadata/manager.go in Cilium 1.18, docs/antrea-ipam.md in Antrea, and docs/reference/annotation.md
in Spiderpool.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from typing import Literal, NamedTuple

from cni.codes import CONFIGURATION_REMEDIES, CniError, Code, manifest_error
from cni.interfaces import Interface, secondary_interfaces
from cni.virtual_machines import machine_of, vm_name_of
from ring.address import Family, parse_address, parse_cidr
from weaveipam.core.protocol.values import Pool
from weaveipam.core.protocol.wording import did_you_mean
from weaveipam.daemon.kubernetes.pods import Pod, PodLookup

OWN_PREFIX = "weaveipam.io/"
"""
The prefix of weaveipam's annotations.

For a secondary interface, it becomes `NAME.weaveipam.io/`, with any name that `Interface.is_called` accepts.
"""
PRIMARY_INTERFACE = "eth0"
"""The name of a pod's primary interface, which the kubelet requests."""
TIED_TO_STATEFULSET = "statefulset"
"""The value of the `sticky` annotation for addresses that are released together with their StatefulSet."""
QUOTED_CHARACTERS_MAX = 200
"""The maximum number of characters of a value that an error message quotes."""
ADDRESSES_MAX = 16
"""The maximum number of addresses in an annotation. The allocator has the same limit."""


class Syntax(NamedTuple):
    """The syntax of an annotation's value."""

    read: Callable[[str], object]
    """Parses a value into a list of strings. Any other result, or a ValueError, means that it is invalid."""
    expected: str
    """A description of the syntax for error messages. It completes a sentence that begins with "write"."""


def _split_commas(text: str) -> list[str]:
    return [part.strip() for part in text.split(",")]


def _parse_sticky(text: str) -> list[str] | None:
    return [text.lower()] if text in ("true", "false") or text.lower() == TIED_TO_STATEFULSET else None


def _parse_families(text: str) -> object:
    value = json.loads(text)
    return value if isinstance(value, list) and all(item in ("IPv4", "IPv6") for item in value) else None


def _member_parser(name: str) -> Callable[[str], object]:
    """Returns a parser that extracts the member `name` from a JSON object."""

    def read(text: str) -> object:
        value = json.loads(text)
        return value.get(name) or [] if isinstance(value, dict) else None

    return read


NAMES = Syntax(_split_commas, "names of pools, separated by commas: fast,slow")
NAME = Syntax(lambda text: [text], "the name of a pool: fast")
NAMES_JSON = Syntax(json.loads, 'names or CIDRs of pools as a JSON list: ["fast"]')
ADDRESSES = Syntax(_split_commas, "addresses, separated by commas: 10.32.0.9,fd00::9")
ADDRESSES_JSON = Syntax(json.loads, 'addresses as a JSON list: ["10.32.0.9"]')
FAMILIES = Syntax(_parse_families, 'address families as a JSON list: ["IPv4", "IPv6"]')
STICKINESS = Syntax(
    _parse_sticky,
    f'"true" or "false", or "{TIED_TO_STATEFULSET}" for addresses that are released with the StatefulSet',
)
_SPIDERPOOL = 'names of pools as JSON: {"ipv4": ["fast"], "ipv6": ["fast6"]}'

BOTH = (Family.V4, Family.V6)
V4, V6 = (Family.V4,), (Family.V6,)


@dataclass(frozen=True, slots=True)
class Annotation:
    """The definition of an annotation that chooses addresses."""

    key: str
    chooses: Literal["pools", "addresses", "families", "sticky"]
    form: Syntax
    families: tuple[Family, ...] = BOTH
    """The address families for which the annotation chooses pools."""
    on: tuple[str, ...] = ("pod", "namespace")
    """The kinds of objects on which the annotation has an effect."""


ANNOTATIONS = (
    Annotation(f"{OWN_PREFIX}pools", "pools", NAMES),
    Annotation(f"{OWN_PREFIX}addresses", "addresses", ADDRESSES, on=("pod",)),
    Annotation(f"{OWN_PREFIX}sticky", "sticky", STICKINESS),
    # Calico
    Annotation("cni.projectcalico.org/ipv4pools", "pools", NAMES_JSON, V4),
    Annotation("cni.projectcalico.org/ipv6pools", "pools", NAMES_JSON, V6),
    Annotation("cni.projectcalico.org/ipAddrs", "addresses", ADDRESSES_JSON, on=("pod",)),
    Annotation("cni.projectcalico.org/ipFamilies", "families", FAMILIES),
    # Cilium
    Annotation("ipam.cilium.io/ipv4-pool", "pools", NAME, V4),
    Annotation("ipam.cilium.io/ipv6-pool", "pools", NAME, V6),
    Annotation("ipam.cilium.io/ip-pool", "pools", NAME),
    # Antrea
    Annotation("ipam.antrea.io/ippools", "pools", NAMES),
    Annotation("ipam.antrea.io/pod-ips", "addresses", ADDRESSES, on=("pod",)),
    # Spiderpool
    Annotation(
        "ipam.spidernet.io/ippool", "pools", Syntax(_member_parser("ipv4"), _SPIDERPOOL), V4, ("pod",)
    ),
    Annotation(
        "ipam.spidernet.io/ippool", "pools", Syntax(_member_parser("ipv6"), _SPIDERPOOL), V6, ("pod",)
    ),
    Annotation("ipam.spidernet.io/default-ipv4-ippool", "pools", NAMES_JSON, V4, ("namespace",)),
    Annotation("ipam.spidernet.io/default-ipv6-ippool", "pools", NAMES_JSON, V6, ("namespace",)),
)
_OWN_NAMES = tuple(
    entry.key.removeprefix(OWN_PREFIX) for entry in ANNOTATIONS if entry.key.startswith(OWN_PREFIX)
)


@dataclass(frozen=True, slots=True)
class AnnotationValue:
    """The parsed value of an annotation on a pod or namespace."""

    text: str
    """A description for messages, with the key, the value, and the pod or namespace."""
    values: tuple[str, ...]
    """The items of the value. Never empty."""
    owner: str
    """The kind of the annotated object: `pod` or `namespace`."""
    families: tuple[Family, ...] = BOTH

    def error(self, problem: str, remedy: str = "correct the annotation") -> CniError:
        """Returns the error that rejects this value."""
        return manifest_error(f"{self.text}: {problem}", remedy)


@dataclass(frozen=True, slots=True)
class Choice:
    """The annotations of a pod and its namespace that apply to one interface."""

    pools: Mapping[Family, AnnotationValue] = field(default_factory=dict)
    """The annotation that chooses the pools for each family. One annotation can apply to both families."""
    addresses: AnnotationValue | None = None
    families: AnnotationValue | None = None
    sticky: AnnotationValue | None = None

    def explain(self, error: CniError) -> CniError:
        """
        Returns the error with a description of the annotations that may have caused it.

        Advice about the network configuration is dropped, because the daemon's message explains what to do.
        """
        candidates = (*self.pools.values(), self.addresses, self.families, self.sticky)
        texts = dict.fromkeys(parsed.text for parsed in candidates if parsed is not None)
        if not texts or error.code is Code.TRY_LATER:
            return error
        remedy = "" if error.details in CONFIGURATION_REMEDIES else error.details
        chooses_addresses = self.pools or self.addresses or self.families
        blame = error.blame_for_manifest_request() if chooses_addresses else error.blame
        message = f"{' and '.join(texts)}: {error.message}"
        return CniError(error.code, message, remedy, error.findings, blame=blame)


NO_CHOICE = Choice()


def read_annotations(lookup: PodLookup, interface: str) -> Choice:
    """
    Reads the annotations of a pod and its namespace that apply to one interface.

    Raises:
        CniError: code 7; an annotation is invalid. The message gives its key, its value and the expected
            syntax.
    """
    pools: dict[Family, AnnotationValue] = {}
    others: dict[str, AnnotationValue] = {}
    for annotation, parsed in _annotation_values(lookup, interface):
        if annotation.chooses == "pools":
            if parsed.owner == "namespace" and "addresses" in others:
                continue  # the pod's static IPs can be in any pool
            for family in annotation.families:
                pools.setdefault(family, parsed)
        else:
            others.setdefault(annotation.chooses, parsed)
    if "sticky" in others and not _applies(others["sticky"], lookup.pod):
        del others["sticky"]
    if not pools and not others:
        return NO_CHOICE
    return Choice(pools, others.get("addresses"), others.get("families"), others.get("sticky"))


def _applies(sticky: AnnotationValue, pod: Pod | None) -> bool:
    """
    Returns whether a `sticky` annotation can apply to a pod.

    It cannot if no later pod will have the same name, or if it requires a StatefulSet and the pod has none.
    """
    if sticky.values == (TIED_TO_STATEFULSET,):
        return pod is not None and pod.is_stateful
    if sticky.values == ("false",) or pod is None:
        return True
    # A virtual machine's pods have generated names, but keep their addresses under the machine's name.
    return pod.has_stable_name or bool(machine_of(f"{pod.namespace}/{pod.name}", vm_name_of(pod)))


def _annotation_values(lookup: PodLookup, interface: str) -> Iterator[tuple[Annotation, AnnotationValue]]:
    """Yields the non-empty annotations for an interface with their values, in order of precedence."""
    owners: list[tuple[str, str, Mapping[str, str]]] = []
    if lookup.pod is not None:
        owners.append(("pod", f"{lookup.pod.namespace}/{lookup.pod.name}", lookup.pod.annotations))
    if lookup.namespace is not None:
        owners.append(("namespace", lookup.namespace.name, lookup.namespace.annotations))
    for kind, name, values in owners:
        for prefix in _prefixes_for(interface, lookup.pod, values):
            yield from _values_with_prefix(prefix, values, kind, name)


def _prefixes_for(interface: str, pod: Pod | None, annotations: Mapping[str, str]) -> list[str]:
    """Returns the prefixes of the annotations for an interface, beginning with the most specific one."""
    if interface == PRIMARY_INTERFACE:
        return [""]
    interfaces = secondary_interfaces(pod)
    own = next((it for it in interfaces if it.name == interface), Interface(interface))
    others = [it._replace(nad="") for it in interfaces if it.name != interface]
    names = {name for name in map(_name_in, annotations) if name and own.is_called(name)}
    # The name of a NAD yields to another interface, or another network of a VM, that has the same name.
    if own.nad != interface and any(other.is_called(own.nad) for other in others):
        names.discard(own.nad)
    return [f"{name}." for name in sorted(names, key=lambda name: (name != interface, name == own.nad))]


def _name_in(key: str) -> str:
    """Returns the NAME in an annotation key of the form `NAME.weaveipam.io/...`, and otherwise ""."""
    name, separator, _ = key.partition(f".{OWN_PREFIX}")
    return name if separator else ""


def find_unused(pod: Pod, interface: str) -> list[str]:
    """Returns the keys of a pod's annotations that refer to neither `interface` nor one that it requests."""
    keys = [key for key in pod.annotations if _name_in(key) and key.partition("/")[2] in _OWN_NAMES]
    if not keys:
        return []
    interfaces = secondary_interfaces(pod)
    if interface != PRIMARY_INTERFACE:
        interfaces.append(Interface(interface))
    return sorted(key for key in keys if not any(it.is_called(_name_in(key)) for it in interfaces))


def _values_with_prefix(
    prefix: str, values: Mapping[str, str], kind: str, name: str
) -> Iterator[tuple[Annotation, AnnotationValue]]:
    """Yields the non-empty annotations with one prefix of the pod or namespace `name`."""
    _reject_misspelled(values, prefix, f"{kind} {name}")
    for annotation in ANNOTATIONS:
        is_own = annotation.key.startswith(OWN_PREFIX)
        key = f"{prefix}{annotation.key}"
        value = values.get(key, "").strip()
        if not value or (prefix and not is_own):
            continue
        text = f"annotation {key} of {kind} {name} is {value[:QUOTED_CHARACTERS_MAX]}"
        if kind in annotation.on:
            if chosen := _parse_value(annotation.form, value, text):
                yield annotation, AnnotationValue(text, chosen, kind, annotation.families)
        elif is_own:
            raise AnnotationValue(text, (), kind).error(f"it has no effect on a {kind}", "set it on a pod")


def _parse_value(form: Syntax, value: str, text: str) -> tuple[str, ...]:
    try:
        values = form.read(value)
    except (ValueError, RecursionError):
        values = None
    if not isinstance(values, list) or not all(isinstance(item, str) and item for item in values):
        raise manifest_error(f"{text}, which has the wrong form", f"write {form.expected}")
    return tuple(values)


def _reject_misspelled(annotations: Mapping[str, str], prefix: str, owner: str) -> None:
    """Rejects misspelled annotations, because ignoring them would give the pod the wrong addresses."""
    start = f"{prefix}{OWN_PREFIX}"
    for key in annotations:
        name = key.removeprefix(start)
        if key.startswith(start) and name not in _OWN_NAMES and (meant := did_you_mean(name, _OWN_NAMES)):
            raise manifest_error(f"annotation {key} of {owner} is unknown.{meant}")


def addresses_of(parsed: AnnotationValue) -> tuple[tuple[Family, int], ...]:
    """
    Parses the addresses in an annotation, and drops duplicates.

    Raises:
        CniError: code 7; an item is not an IP address, or there are too many.
    """
    if len(parsed.values) > ADDRESSES_MAX:
        raise parsed.error(f"at most {ADDRESSES_MAX} addresses can be requested")
    try:
        return tuple(dict.fromkeys(map(parse_address, parsed.values)))
    except ValueError as error:
        raise parsed.error(str(error)) from None


def has_cidrs(choice: Choice) -> bool:
    """Returns whether any pool is specified by CIDR, as Calico allows (see `resolve_cidrs`)."""
    return any("/" in value for parsed in choice.pools.values() for value in parsed.values)


def resolve_cidrs(choice: Choice, pools: tuple[Pool, ...]) -> Choice:
    """
    Returns the choice with each CIDR replaced by the name of the pool that has that range.

    Raises:
        CniError: code 7; a CIDR is invalid, or no pool has that range.
    """

    def name_of(parsed: AnnotationValue, value: str) -> str:
        if "/" not in value:
            return value
        try:
            family, addresses, _ = parse_cidr(value)
        except ValueError as error:
            raise parsed.error(str(error)) from None
        for pool in pools:
            if any((part.family, part.range) == (family, addresses) for part in pool.ranges):
                return pool.name
        raise parsed.error(f"no pool has the range {value}. To list the pools: weaveipam pools")

    def resolve(parsed: AnnotationValue) -> AnnotationValue:
        return replace(parsed, values=tuple(name_of(parsed, value) for value in parsed.values))

    return replace(choice, pools={family: resolve(parsed) for family, parsed in choice.pools.items()})
