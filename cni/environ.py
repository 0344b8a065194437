"""
Parses and validates the `CNI_` environment variables of a call.

Sources: sections 2 and 5 of the CNI specification 1.1.0, and for `CNI_ARGS`, CONVENTIONS.md and libcni's
`LoadArgs`.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum

from cni.codes import CniError, Code

IFNAME_BYTES_MAX = 15
"""The maximum length of an interface name: the kernel's IFNAMSIZ, minus the terminating NUL."""

CONTAINER_ID_MAX = 256
"""
The maximum length of a container ID. Runtimes use 64 characters.

Even with the longest network name, an allocation key then has at most 512 characters.
"""

LABEL_BYTES_MAX = 253
"""The maximum length of a Kubernetes name (a DNS subdomain)."""

IDENTIFIER = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]*", re.ASCII)
"""The format of container IDs and network names."""

_IFNAME = re.compile(r"[^/:\s\0]+")
_LABELS: Mapping[str, str] = {
    "K8S_POD_NAME": "pod",
    "K8S_POD_NAMESPACE": "namespace",
    "K8S_POD_UID": "uid",
}
_KNOWN_ARGS = frozenset({*_LABELS, "IgnoreUnknown", "IP", "K8S_POD_INFRA_CONTAINER_ID"})
_BOOLEANS = {"1": True, "true": True, "0": False, "false": False}


class Verb(StrEnum):
    """A CNI command, as the runtime passes it in `CNI_COMMAND`."""

    ADD = "ADD"
    DEL = "DEL"
    CHECK = "CHECK"
    GC = "GC"
    STATUS = "STATUS"
    VERSION = "VERSION"


_VERBS: Mapping[str, Verb] = {verb.value: verb for verb in Verb}


@dataclass(frozen=True, slots=True)
class Arguments:
    """The parts of `CNI_ARGS` that affect address allocation."""

    ips: tuple[str, ...] = ()
    """The requested static IPs as text, unsorted and not yet validated."""
    labels: tuple[tuple[str, str], ...] = ()
    """The `namespace`, `pod` and `uid` that Kubernetes runtimes pass, as pairs sorted by key."""


@dataclass(frozen=True, slots=True)
class Environment:
    """The validated variables of a call."""

    verb: Verb
    container_id: str
    """The container's ID. Empty for GC, STATUS and VERSION."""
    ifname: str
    """The name of the interface in the container. Empty for GC, STATUS and VERSION."""
    args: Arguments
    """The content of `CNI_ARGS`. Empty unless the command is ADD."""


def parse_environment(environ: Mapping[str, str]) -> Environment:
    """
    Parses and validates the variables of a call.

    Raises:
        CniError: variables are missing or invalid (code 4, with a list of all of them), or an ADD targets the
            host's own network namespace (code 8).
    """
    command = environ.get("CNI_COMMAND", "")
    verb = _VERBS.get(command)
    if verb is None:
        commands = ", ".join(Verb)
        raise CniError(
            Code.BAD_ENVIRONMENT, f"CNI_COMMAND={command} is not a CNI command", f"one of {commands}"
        )
    problems = list(_find_problems(verb, environ))
    args = Arguments()
    if verb is Verb.ADD:
        try:
            args = parse_args(environ.get("CNI_ARGS", ""))
        except ValueError as error:
            problems.append(f"CNI_ARGS: {error}")
    if problems:
        raise CniError(Code.BAD_ENVIRONMENT, "; ".join(problems), "the runtime sets these variables")
    _reject_host_namespace(verb, environ)
    has_attachment = verb in (Verb.ADD, Verb.DEL, Verb.CHECK)
    container_id = environ["CNI_CONTAINERID"] if has_attachment else ""
    return Environment(verb, container_id, environ["CNI_IFNAME"] if has_attachment else "", args)


def _find_problems(verb: Verb, environ: Mapping[str, str]) -> list[str]:
    """Returns a message for each variable that is missing or invalid."""
    problems: list[str] = []
    if verb in (Verb.ADD, Verb.DEL, Verb.CHECK):
        container_id, ifname = environ.get("CNI_CONTAINERID", ""), environ.get("CNI_IFNAME", "")
        if not container_id:
            problems.append("CNI_CONTAINERID is missing")
        elif not IDENTIFIER.fullmatch(container_id) or len(container_id) > CONTAINER_ID_MAX:
            problems.append(f"CNI_CONTAINERID={container_id[:CONTAINER_ID_MAX]} is not a container id")
        if not ifname:
            problems.append("CNI_IFNAME is missing")
        elif not is_ifname(ifname):
            problems.append(f"CNI_IFNAME={ifname[:CONTAINER_ID_MAX]} is not an interface name")
    if verb in (Verb.ADD, Verb.CHECK) and not environ.get("CNI_NETNS"):
        problems.append("CNI_NETNS is missing")
    if verb is Verb.GC and not environ.get("CNI_PATH"):
        problems.append("CNI_PATH is missing")
    return problems


def is_ifname(text: str) -> bool:
    """Returns whether the kernel would accept `text` as an interface name."""
    size = len(text.encode("utf-8", "surrogateescape"))
    return size <= IFNAME_BYTES_MAX and text not in (".", "..") and _IFNAME.fullmatch(text) is not None


def _reject_host_namespace(verb: Verb, environ: Mapping[str, str]) -> None:
    """
    Rejects an ADD that would put addresses on the host itself, as libcni's skel does.

    The CNI binary compares the namespaces, because their paths exist only where the runtime runs, and passes
    the result in `WEAVEIPAM_NETNS`. The runtime cannot set that variable, because the binary forwards only
    variables that start with `CNI_`.
    """
    if (
        verb is Verb.ADD
        and environ.get("WEAVEIPAM_NETNS") == "host"
        and not _is_override(environ.get("CNI_NETNS_OVERRIDE", ""))
    ):
        raise CniError(
            Code.BAD_NETNS,
            f"CNI_NETNS={environ['CNI_NETNS']} is the host's own network namespace",
            "specify the container's namespace, or set CNI_NETNS_OVERRIDE=1 if this is intended",
        )


def _is_override(value: str) -> bool:
    """Returns whether a `CNI_NETNS_OVERRIDE` value allows the host's namespace, as in libcni's skel."""
    return value == "1" or value.upper() == "TRUE"


def parse_args(text: str) -> Arguments:
    """
    Parses `CNI_ARGS`, which has the format `KEY=VALUE;KEY=VALUE` with the keys in any order.

    Raises:
        ValueError: a part is malformed, or a key is unknown and `IgnoreUnknown` is not set.
    """
    if not text:
        return Arguments((), ())
    pairs: dict[str, str] = {}
    for part in text.split(";"):
        key, equals, value = part.partition("=")
        if not key or not equals or "=" in value:
            raise ValueError(f"{part!r} is not KEY=VALUE")
        pairs[key] = value
    ignore = _BOOLEANS.get(pairs.get("IgnoreUnknown", "0").lower())
    if ignore is None:
        raise ValueError(f"IgnoreUnknown={pairs['IgnoreUnknown']} is neither true nor false")
    unknown = sorted(pairs.keys() - _KNOWN_ARGS)
    if unknown and not ignore:
        raise ValueError(f"{', '.join(unknown)}: not known, and IgnoreUnknown is not set")
    ips = tuple(ip.strip() for ip in pairs.get("IP", "").split(",") if ip.strip())
    labels = sorted((_LABELS[key], value) for key, value in pairs.items() if key in _LABELS and value)
    for name, value in labels:
        if not value.isprintable() or len(value.encode()) > LABEL_BYTES_MAX:
            raise ValueError(f"the pod's {name} is not UTF-8 text of at most {LABEL_BYTES_MAX} bytes")
    return Arguments(ips, tuple(labels))
