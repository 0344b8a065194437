"""
Decides whether a client may have an address of a pool.

Every component that allocates, reserves or withholds an address for a client calls `why_denied`: the daemon
for pods, their gateways and API clients, and the controller for Services and machine claims. The rules that
concern single addresses (`exclude`, `reserve`, `preallocate`, `limit`) and `disabled` are not decided here,
because they do not depend on who the client is. `protocol.kept_out` lists the addresses that they concern.

If a request does not include the labels of its pod or namespace, they are unknown rather than absent. A
selector that needs an unknown label does not match, and the denial is then *pending*.

The daemon caches verdicts under a key from `VerdictKeys`. If a rule reads a label or a name of the client
other than through `_selectors`, add that label to `label_keys`, or one client gets the verdict of another.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Iterator, Mapping
from contextlib import suppress
from enum import Enum, auto
from functools import lru_cache
from typing import NamedTuple

from weaveipam.core.protocol.requests.allocation import Subject
from weaveipam.core.protocol.selectors import parse_selector
from weaveipam.core.protocol.values import Pool

NAMESPACE_LABEL = "kubernetes.io/metadata.name"
"""The label that Kubernetes sets on every namespace, with the namespace's name as its value."""
POD_NAMESPACE_LABEL = "io.kubernetes.pod.namespace"
"""The label by which Cilium's pools select a pod's namespace. weaveipam implies it for every pod."""
POD_NAME_LABEL = "io.kubernetes.pod.name"
"""The label by which Cilium's pools select a pod's name. weaveipam implies it for every pod."""
BY_NAME_LABEL = "weaveipam.io/pool"
"""
A virtual label that every Service has when it requests a pool explicitly.

A pool whose selector requires this label is therefore never assigned automatically.
"""

_parse_cached = lru_cache(4096)(parse_selector)


class Kind(Enum):
    """A kind of client."""

    POD = auto()
    CONTAINER = auto()
    """A CNI container without a pod name. It is like `OTHER`, except that `pods = false` applies to it."""
    SERVICE = auto()
    MACHINE = auto()
    """A claim of Cluster API or Metal3. It is served despite a denial, but gets a warning."""
    OTHER = auto()
    """
    A client of the HTTP API, gRPC or Docker. If it specifies a pool, only its token or socket limits it.
    """


class Specified(Enum):
    """What a client has specified about a pool."""

    NOTHING = auto()
    RANGE = auto()
    """A range that implies the pool. That overrides `manual`, but not the selectors."""
    POOL = auto()
    """
    The pool, by name or by its labels, or one of its addresses.

    That overrides `manual`. Unless the pool is `restricted`, it also overrides all selectors except that for
    namespaces.
    """


class Labels(NamedTuple):
    """The known labels of a node, a namespace or a client."""

    known: Mapping[str, str]
    complete: bool = True
    """Whether `known` contains all of the object's labels."""


class Client(NamedTuple):
    """The facts about a client that a pool's rules depend on."""

    kind: Kind
    namespace: Labels
    own: Labels
    node: Labels | None = None
    """None for a client that runs on no node, which `node_selector` does not apply to."""


_ANY_CLIENT = Client(Kind.OTHER, Labels({}), Labels({}))
_ANY_POD = Client(Kind.POD, Labels({}), Labels({}), Labels({}))
_ANY_SERVICE = Client(Kind.SERVICE, Labels({}), Labels({}))


class Denial(NamedTuple):
    """The reason why a pool does not serve a client."""

    why: str
    """The end of a sentence whose subject is the pool."""
    is_pending: bool = False
    """Whether the pool might serve the client once all its labels are known."""


def why_denied(pool: Pool, client: Client, specified: Specified) -> Denial | None:
    """Returns why a pool does not serve a client, or None if the client may have its addresses."""
    if client.kind is Kind.POD and pool.holds_services:
        return Denial("is for Services, not pods")
    if specified is Specified.POOL:
        return _why_restricted(pool, client)
    is_opt_in = pool.manual if client.kind is Kind.SERVICE else pool.is_opt_in
    if is_opt_in and specified is Specified.NOTHING:
        return Denial("serves only requests that specify it")
    if client.kind in {Kind.POD, Kind.CONTAINER} and not pool.pods and specified is Specified.NOTHING:
        return Denial("is not for pods, unless they specify it")
    return _why_unselected(pool, client)


def has_selectors(pool: Pool) -> bool:
    """Returns whether a pool serves only certain nodes, namespaces, pods or Services."""
    return bool(pool.node_selector or pool.namespace_selector or pool.pod_selector or pool.service_selector)


def limits_requests(pool: Pool) -> bool:
    """Returns whether a pool's selectors can deny a pod or Service that specifies the pool."""
    return pool.restricted or bool(pool.namespace_selector)


def describe_access(pool: Pool) -> str:
    """Returns which clients a pool serves automatically, and which on request, as `why_denied` decides."""
    client, anybody = _ANY_POD, "any client"
    if pool.holds_services:
        client, anybody = _ANY_SERVICE, "any Service"
    selectors = {noun: it for noun, it, _ in _selectors(pool, client) if it not in ("", BY_NAME_LABEL)}
    binding = {noun: it for noun, it in selectors.items() if noun in _binding_nouns(pool, client)}
    selected, admitted = (
        " and ".join(f"{noun} with {selector}" for noun, selector in some.items())
        for some in (selectors, binding)
    )
    on_request = f"only {admitted}" if admitted else anybody
    is_manual = pool.manual if pool.holds_services else pool.is_opt_in
    if is_manual or pool.service_selector == BY_NAME_LABEL:
        return f"{on_request}, on request (manual)"
    text = on_request if selected == admitted else f"{selected} automatically, and {on_request} on request"
    return text if pool.pods or pool.holds_services else f"{text} (pods only on request)"


def _binding_nouns(pool: Pool, client: Client) -> set[str]:
    """Returns the nouns of the `_selectors` that a pod or Service must match although it specifies a pool."""
    return {noun for noun, _, _ in _selectors(pool, client) if pool.restricted or noun == "namespaces"}


def label_keys(pool: Pool) -> frozenset[str]:
    """
    Returns the keys of the labels of a client and its namespace that `why_denied` reads for a pool.

    Their names count as labels too: `NAMESPACE_LABEL`, `POD_NAMESPACE_LABEL` and `POD_NAME_LABEL`.
    """
    keys: set[str] = set()
    for _, selector, _ in _selectors(pool, _ANY_CLIENT):
        if not selector:
            continue
        with suppress(ValueError):  # such a selector matches no client, whatever its labels
            keys.update(requirement.key for requirement in _parse_cached(selector).requirements)
    return frozenset(keys)


class VerdictKeys:
    """Makes cache keys that two requests share only if `why_denied` treats them alike in some pools."""

    def __init__(self, pools: Iterable[Pool]) -> None:
        """`pools` may omit those that have no `label_keys`."""
        self._read_for_pods: set[str] = set()
        self._read_for_others: set[str] = set()
        for pool in pools:
            keys = label_keys(pool)
            self._read_for_others |= keys
            if not pool.holds_services:  # such a pool denies every pod before it reads a label
                self._read_for_pods |= keys

    def key_of(self, subject: Subject, node_labels: Mapping[str, str] | None) -> Hashable:
        """Returns the key for the arguments of `request_client`. It omits what no rule reads."""
        kind = _kind_of(subject)
        node = None if node_labels is None else frozenset(node_labels.items())
        keys = self._read_for_pods if kind is Kind.POD else self._read_for_others
        if not keys:
            return kind, node
        return (
            kind,
            node,
            _only(keys, subject.labels),
            _only(keys, subject.namespace_labels),
            subject.namespace if NAMESPACE_LABEL in keys or POD_NAMESPACE_LABEL in keys else "",
            subject.name if POD_NAME_LABEL in keys else "",
        )


def _only(keys: set[str], labels: Iterable[tuple[str, str]] | None) -> Hashable:
    """Returns the labels that have one of these keys, or None if the labels are unknown."""
    if labels is None:
        return None
    return tuple([label for label in labels if label[0] in keys])


def request_client(subject: Subject, node_labels: Mapping[str, str]) -> Client:
    """Returns the client of a request to a daemon, which is a pod if the request names one."""
    own = dict(subject.labels or ())
    if subject.namespace:
        own.setdefault(POD_NAMESPACE_LABEL, subject.namespace)
    if subject.name:
        own.setdefault(POD_NAME_LABEL, subject.name)
    namespace_labels = None if subject.namespace_labels is None else dict(subject.namespace_labels)
    return Client(
        _kind_of(subject),
        labels_of_namespace(subject.namespace, namespace_labels),
        Labels(own, complete=subject.labels is not None),
        Labels(node_labels),
    )


def _kind_of(subject: Subject) -> Kind:
    if subject.name:
        return Kind.POD
    return Kind.CONTAINER if subject.is_container else Kind.OTHER


def labels_of_namespace(name: str, labels: Mapping[str, str] | None) -> Labels:
    """Returns the labels of a namespace, which include its name even if the others are unknown (None)."""
    implied = {NAMESPACE_LABEL: name} if name else {}
    return Labels({**implied, **(labels or {})}, complete=labels is not None)


def _why_restricted(pool: Pool, client: Client) -> Denial | None:
    """Returns why a client may not use a pool that it has specified."""
    if client.kind in {Kind.OTHER, Kind.CONTAINER}:
        return None
    if not pool.restricted:
        if client.kind is Kind.MACHINE or not pool.namespace_selector:
            return None
        return _why_mismatched("namespaces", pool.namespace_selector, client.namespace)
    if client.kind is Kind.SERVICE:
        client = client._replace(own=Labels({BY_NAME_LABEL: pool.name, **client.own.known}))
    denial = _why_unselected(pool, client)
    if denial is None:
        return None
    return denial._replace(why=f"is restricted, and {denial.why}")


def _why_unselected(pool: Pool, client: Client) -> Denial | None:
    """Returns the first selector that does not match, or else the first that needs an unknown label."""
    pending = None
    for noun, selector, labels in _selectors(pool, client):
        denial = _why_mismatched(noun, selector, labels) if selector else None
        if denial is None:
            continue
        if not denial.is_pending:
            return denial
        pending = pending or denial
    return pending


def _why_mismatched(noun: str, selector: str, labels: Labels) -> Denial | None:
    mismatch = _mismatch(selector, labels)
    return mismatch and mismatch._replace(why=f"serves only {noun} with {selector} ({mismatch.why})")


def _selectors(pool: Pool, client: Client) -> Iterator[tuple[str, str, Labels]]:
    """Yields each selector that applies to a client, between a plural noun and the labels to match."""
    if client.node is not None:
        yield "nodes", pool.node_selector, client.node
    yield "namespaces", pool.namespace_selector, client.namespace
    if pool.services:
        yield "Services", pool.service_selector, client.own
    else:
        yield "pods", pool.pod_selector, client.own


def _mismatch(text: str, labels: Labels) -> Denial | None:
    """Returns why the selector `text` does not match, as a clause about the labels. None if it matches."""
    try:
        requirements = _parse_cached(text).requirements
    except ValueError:  # possibly the syntax of a later release
        return Denial("this daemon cannot read that selector")
    decidable = [it for it in requirements if labels.complete or it.key in labels.known]
    if not all(requirement.matches(labels.known) for requirement in decidable):
        keys = sorted({requirement.key for requirement in requirements} & labels.known.keys())
        return Denial(f"this one has {', '.join(f'{key}={labels.known[key]}' for key in keys) or 'none'}")
    if unknown := [requirement.key for requirement in requirements if requirement not in decidable]:
        return Denial(f"the request does not contain its label {', '.join(unknown)}", is_pending=True)
    return None
