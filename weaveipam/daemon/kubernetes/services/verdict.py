"""
Turns the detectors' evidence into the faults that this node publishes, and into findings.

Evidence makes the node unfit, so that it takes no new address. Once the evidence is *confirmed*, the fault
has its full effect, and `weaveipam check` reports it. This module performs no I/O.

To add a cause, describe it in `CAUSES`, and let a detector return a `Fault` of its kind.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import NamedTuple, TypeAlias

from weaveipam.core.protocol import fitness
from weaveipam.core.protocol.findings import CONCERNED_MAX, Problem
from weaveipam.core.protocol.fitness import Fault

HOLD_DOWN_S = 20.0
"""
Seconds for which a node stays unfit after a confirmed fault has ended.

If an operator repairs all nodes, the first to notice would otherwise take the addresses of the others.
"""


class Cause(NamedTuple):
    """How to treat the evidence for one kind of fault."""

    steps: tuple[str, ...]
    """The finding's steps, in which `{device}` is replaced. Without any, the detector reports instead."""
    confirm_s: float = 0.0
    """Seconds until the evidence is confirmed. By then, all nodes with the same fault must have noticed."""
    delay_s: float = 0.0
    """Seconds for which the evidence is ignored."""


_FORGET = "delete the file {} in the daemon's data directory, and restart the node's weaveipam pod"
CAUSES: Mapping[str, Cause] = {
    fitness.ADDRESS_FILTERED: Cause(
        (
            "Allow the pool's addresses on every node's port.",
            (
                "Look for port security or allowed address pairs in the cloud, an IP filter in the "
                "hypervisor, and dynamic ARP inspection or IP source guard in the switch."
            ),
            "If the addresses have moved away, then restart the node's weaveipam pod to end this finding",
        ),
        confirm_s=20,
    ),
    fitness.BRIDGE_DROPS: Cause(
        (
            (
                "Set net.bridge.bridge-nf-call-iptables and -ip6tables to 0, unless your pods are on a "
                "bridge too."
            ),
            "Otherwise let the pod network use a tunnel, or give the Services externalTrafficPolicy: Local",
        ),
        confirm_s=20,
    ),
    fitness.LINK_DEAD: Cause(
        ("Check the VLANs of the switch port, and any bond or bridge below {device}",), 20
    ),
    # calico-node sets this condition during each of its restarts, while the node's pods keep working.
    fitness.NETWORK_UNAVAILABLE: Cause((), confirm_s=45),
    fitness.NOT_WATCHING: Cause(
        (
            "Run `weaveipam announcements` on that node to see the error.",
            "The daemon normally uses the cluster IP of the API server, so check kube-proxy or Cilium there",
        ),
        confirm_s=45,
        delay_s=5,
    ),
    fitness.PROXY_DOWN: Cause(
        (
            "See that program's log, and restart it.",
            f"If you have removed it or moved its health port, {_FORGET.format('kube-proxy or cilium')}",
        )
    ),
    fitness.ROUTE_LOST: Cause(
        (
            "Check the node's network configuration and its DHCP lease or router advertisements.",
            f"If the node is meant to have no default route, {_FORGET.format('prerequisites')}",
        ),
        confirm_s=20,
        delay_s=2,
    ),
    # kube-proxy restores deleted chains within its default `syncPeriod` of 30 seconds.
    fitness.RULES_LOST: Cause(
        (
            "Restart kube-proxy on that node, because it can take an hour to notice.",
            f"If another program has replaced it, {_FORGET.format('prerequisites')}",
        ),
        confirm_s=40,
    ),
}


class Evidence(NamedTuple):
    """A fault that a detector sees now. The times replace those of its `Cause`."""

    fault: Fault
    confirm_s: float | None = None
    delay_s: float | None = None


_Key: TypeAlias = tuple[str, str, int, str]
"""The kind and the scope of a fault."""


class _Record(NamedTuple):
    fault: Fault
    since: float
    counts_at: float
    confirmed_at: float


class OwnVerdict:
    """The faults of the node `me`."""

    def __init__(self, me: str) -> None:
        self._me = me
        self._records: dict[_Key, _Record] = {}
        self._confirmed: dict[_Key, Fault] = {}
        self._ended: dict[_Key, float] = {}
        """When the hold-down of each ended fault is over."""

    @property
    def deadlines(self) -> list[float]:
        """The times at which `update` may have a new result for the same evidence."""
        records = self._records.values()
        return [*self._ended.values(), *(at for it in records for at in (it.counts_at, it.confirmed_at))]

    def hold_down(self, faults: Iterable[Fault], now: float) -> None:
        """Keeps the node unfit for `HOLD_DOWN_S` wherever these faults applied."""
        self._ended |= dict.fromkeys(map(_key_of, faults), now + HOLD_DOWN_S)

    def update(self, evidence: Iterable[Evidence], now: float) -> tuple[Fault, ...]:
        """Takes all current evidence, and returns the faults to publish."""
        self._records = dict(self._record(it, now) for it in evidence)
        confirmed = {key: it.fault for key, it in self._records.items() if now >= it.confirmed_at}
        self.hold_down((fault for key, fault in self._confirmed.items() if key not in confirmed), now)
        self._confirmed = confirmed
        self._ended = {key: at for key, at in self._ended.items() if now < at}
        faults = {key: Fault(key[0], "was recently unfit", "degraded", *key[1:]) for key in self._ended}
        faults |= {key: _unconfirmed(it.fault) for key, it in self._records.items() if now >= it.counts_at}
        return tuple(fault for _, fault in sorted((faults | confirmed).items()))

    def findings(self, matters: Callable[[Fault], bool]) -> list[Problem]:
        """Returns a finding for each confirmed fault that `matters`."""
        problems = []
        for fault in self._confirmed.values():
            steps = tuple(step.format(device=fault.device) for step in _cause_of(fault).steps)
            if steps and matters(fault):
                subject = fault.device and min(fault.addresses, default=fault.device)
                summary, addresses = f"{self._me} {fault.why}", tuple(sorted(fault.addresses)[:CONCERNED_MAX])
                problems.append(Problem(fault.kind, summary, subject, steps=steps, addresses=addresses))
        return problems

    def _record(self, evidence: Evidence, now: float) -> tuple[_Key, _Record]:
        fault, cause = evidence.fault, _cause_of(evidence.fault)
        key = _key_of(fault)
        since = self._records[key].since if key in self._records else now
        delay_s = cause.delay_s if evidence.delay_s is None else evidence.delay_s
        confirm_s = cause.confirm_s if evidence.confirm_s is None else evidence.confirm_s
        return key, _Record(fault, since, since + delay_s, since + confirm_s)


def _key_of(fault: Fault) -> _Key:
    return fault.kind, fault.device, fault.version, fault.mode


def _cause_of(fault: Fault) -> Cause:
    return CAUSES.get(fault.kind, Cause(()))


def _unconfirmed(fault: Fault) -> Fault:
    """Returns a fault that breaks no address yet. The detector of a `degraded` one times that itself."""
    return fault if fault.effect == "degraded" else fault._replace(effect="degraded", addresses=frozenset())
