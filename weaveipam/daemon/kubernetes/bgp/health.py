"""
Finds out which of a node's `bgp` addresses do not reach a router, and why. This module performs no I/O.

The causes become warnings, because other nodes may still advertise the addresses. The addresses become a
fault in the node's profile, from which every daemon concludes whether an address has any node left.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from ipaddress import ip_address
from typing import NamedTuple

from ring.address import format_range
from weaveipam.config.cluster_facts import TEMPLATE_LABEL
from weaveipam.core.protocol.findings import BGP_STATUS_UNKNOWN, CONCERNED_MAX, Problem
from weaveipam.core.protocol.fitness import NETWORK_UNAVAILABLE, NOT_ADVERTISING, Fault
from weaveipam.core.protocol.wording import listed
from weaveipam.daemon.kubernetes.bgp.templates import Template, available_prefixes, uncovered
from weaveipam.daemon.kubernetes.services.model import Advertising
from weaveipam.kube.client import Object
from weaveipam.kube.frr import routers_of

GRACE_S = 150.0
"""
Seconds for which a session may seem down.

FRR-K8s reads the sessions when it has loaded a configuration, which is before they are established, and then
only every two minutes.
"""
ADDRESSES_MAX = 20
"""The most addresses that a fault lists, because it is gossiped."""
_UNAVAILABLE = Fault(NETWORK_UNAVAILABLE, "has the condition NetworkUnavailable", "broken", mode="bgp")
_STATES_UNKNOWN = Problem(
    BGP_STATUS_UNKNOWN,
    "the state of the BGP sessions is unknown, because the daemons cannot list BGPSessionStates.",
    steps=("Upgrade FRR-K8s to 0.0.18 or later, which MetalLB 0.15 includes",),
)


class Peer(NamedTuple):
    """A BGP neighbour, by its address or its interface."""

    name: str
    vrf: str = ""

    def __str__(self) -> str:
        return f"{self.name} in the VRF {self.vrf}" if self.vrf else self.name


class Observation(NamedTuple):
    """The state of FRR-K8s after this node has tried to update its copies."""

    templates: Sequence[Template] = ()
    copies: Sequence[Object] = ()
    """This node's copies, as they are stored."""
    session_states: Sequence[Object] | None = ()
    """None if they cannot be read, as with an FRR-K8s that lacks the kind."""
    refusals: Mapping[str, str] = {}
    """Why a copy could not be written, by its name."""
    failure: str = ""
    """Why FRR-K8s has not applied all of this node's configuration, as when a Secret is missing."""
    running: Collection[str] = ()
    """The addresses that FRR has during a `failure`. After a refused line, it applies all other lines."""
    why_unavailable: str = ""
    """What keeps the daemon from reading FRRConfigurations, and what to do."""
    is_frr_down: bool = False
    """Whether the container of FRR is not ready. FRR-K8s then keeps the last state of each session."""
    is_network_unavailable: bool = False
    """Whether the Node has the condition `NetworkUnavailable`, so that its copies gain no address."""


class Health:
    """The `findings` and `faults` of the node `me`, as of the latest `update`."""

    def __init__(self, me: str) -> None:
        self._me = me
        self._down_at: dict[Peer, float] = {}
        """When each session that is not established starts to count as down."""
        self.findings: Sequence[Problem] = ()
        self.faults: tuple[Fault, ...] = ()
        self.due_at = math.inf
        """When `update` may have a new result for the same arguments."""

    def update(self, wanted: Advertising, seen: Observation, now: float) -> None:
        """Compares what the node should advertise with what it does."""
        sessions = [session for item in seen.copies for session in _sessions(item["spec"])]
        states = {} if seen.is_frr_down else dict(map(_read_state, seen.session_states or ()))
        pending = (peer for peer, _ in sessions if states.get(peer) != "Established")
        self._down_at = {peer: self._down_at.get(peer, now + GRACE_S) for peer in pending}
        self.due_at = min((at for at in self._down_at.values() if at > now), default=math.inf)
        down = {peer: states.get(peer) for peer, at in self._down_at.items() if at <= now}
        unknown = []
        if down and seen.session_states is None:
            down, unknown = {}, [_STATES_UNKNOWN]
        advertised = {address for peer, addresses in sessions if peer not in down for address in addresses}
        refusals = dict(seen.refusals)
        if seen.failure:
            refusals[self._me] = seen.failure
            advertised.intersection_update(seen.running)
        why = "has a BGP session that is down" if down else "has no FRRConfiguration for some BGP addresses"
        if seen.is_network_unavailable:
            why = _UNAVAILABLE.why
        self.faults = tuple(_faults(wanted.addresses, advertised, why))
        if seen.is_network_unavailable and wanted.pools:
            self.faults += (_UNAVAILABLE,)
        self.findings = (
            *_setup_findings(wanted, seen),
            *(self._refusal_finding(*entry) for entry in refusals.items()),
            *(self._session_finding(*entry, is_frr_down=seen.is_frr_down) for entry in down.items()),
            *unknown,
        )

    def _refusal_finding(self, name: str, error: str) -> Problem:
        advice = ("Correct the template, its Secret or a conflicting FRRConfiguration, or start the webhook",)
        cause = f"the routes of {self._me} may not follow the Services, because {error.rstrip('.')}"
        return Problem("bgp-copy-refused", cause, name, steps=advice)

    def _session_finding(self, peer: Peer, state: str | None, *, is_frr_down: bool) -> Problem:
        if is_frr_down:
            cause = f"{self._me} has no BGP session with {peer}, because FRR is not running there"
            advice: tuple[str, ...] = ("See the log of the container frr in that node's FRR-K8s pod",)
        elif state:
            cause = f"the BGP session of {self._me} with {peer} is in the state {state}"
            advice = ("Compare the addresses, AS numbers and password with those on the router",)
        else:
            cause = f"FRR-K8s reports no BGP session of {self._me} with {peer}"
            advice = (
                (
                    "If it has no pod there, let it tolerate the node's taints, or exclude the node in the "
                    "template's nodeSelector."
                ),
                f"Otherwise see `kubectl get frrnodestate {self._me} -o yaml`",
            )
        return Problem("bgp-session-down", cause, str(peer), steps=advice)


def _setup_findings(wanted: Advertising, seen: Observation) -> Iterator[Problem]:
    if seen.why_unavailable:
        if names := tuple(pool.name for pool in wanted.pools):
            summary = f"no node can advertise pool {listed(names)}: {seen.why_unavailable}"
            yield Problem("bgp-unavailable", summary, pools=names[:CONCERNED_MAX])
        return
    for pool in wanted.pools:
        if ranges := listed([format_range(*entry) for entry in uncovered(pool, seen.templates)]):
            summary = f"no BGP template lists {ranges} of pool {pool.name}."
            step = (
                "Add the pool to the prefixes of an FRRConfiguration whose nodeSelector requires the label "
                f"{TEMPLATE_LABEL}"
            )
            yield Problem("bgp-pool-uncovered", summary, pool.name, steps=(step,), pools=(pool.name,))


def _faults(wanted: Collection[str], advertised: Collection[str], why: str) -> Iterator[Fault]:
    for version in (4, 6):
        addresses = {address for address in wanted if _version(address) == version}
        missing = addresses.difference(advertised)
        fault = Fault(NOT_ADVERTISING, why, "broken", version=version, mode="bgp")
        if missing and missing == addresses:
            yield fault
        elif missing:
            yield fault._replace(effect="selective", addresses=frozenset(sorted(missing)[:ADDRESSES_MAX]))


def _sessions(spec: Object) -> Iterator[tuple[Peer, list[str]]]:
    """Yields the neighbours in a copy, each with the addresses that it gets."""
    for router in routers_of(spec):
        for neighbor in router.get("neighbors") or ():
            allowed = (neighbor.get("toAdvertise") or {}).get("allowed") or {}
            prefixes = allowed.get("prefixes") or ()
            if allowed.get("mode") == "all":
                prefixes = available_prefixes(router, spec)
            addresses = [prefix.partition("/")[0] for prefix in prefixes]
            if (address := neighbor.get("address")) and not neighbor.get("dualStackAddressFamily"):
                addresses = [it for it in addresses if _version(it) == _version(address)]
            yield _peer(address or neighbor.get("interface", ""), router.get("vrf", "")), addresses


def _read_state(item: Object) -> tuple[Peer, str]:
    status = item.get("status") or {}
    return _peer(status.get("peer", ""), status.get("vrf", "")), status.get("bgpStatus", "")


def _peer(name: str, vrf: str) -> Peer:
    with suppress(ValueError):  # a BGPSessionState has hyphens in place of an IPv6 address's colons
        name = str(ip_address(name.replace("-", ":")))
    return Peer(name, "" if vrf == "default" else vrf)


def _version(address: str) -> int:
    return 6 if ":" in address else 4
