"""
Decides from which addresses the tunnel accepts packets. `tunnel_filter` defines claims and proofs.

The members' advertised addresses are always admitted. A member's packets can also come from another address,
because of NAT or its `node_address`. So a claim causes a probe of the member that it names, and the address
from which the proof arrives is admitted too. That needs only the member's kernel, so it works with every
release. A forged claim gains nothing, because the proof then comes from the member's own address.

A new process first probes all members, in its *survey*. If it has found a tunnel without a filter, as after
an upgrade, it drops nothing until the survey has ended and every claim is explained.
"""

from __future__ import annotations

import math
import os
import random
from collections import ChainMap
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from ring.address import Family
from weaveipam.core.protocol.findings import Problem
from weaveipam.routing.check.flows import Flow, send_flow
from weaveipam.routing.check.transit import Sources, largest_ranges, random_address
from weaveipam.routing.kernel.own_table import NftChain
from weaveipam.routing.model import Address, Prefix, View
from weaveipam.routing.pods.tunnel import TunnelPlan
from weaveipam.routing.pods.tunnel_filter import NONCE_BYTES, FilterPlan, Sighting, TunnelFilter, tag_of
from weaveipam.system.log import PlainLog

ROUND_S = 1.0
"""Seconds between two rounds of probes, and between two looks at the claims and proofs."""
SURVEY_ROUNDS = 3
PATIENCE_S = 10.0
"""Seconds after which an unexplained claim is reported. From then on, it is probed at this interval."""
FORGET_S = 600.0
"""Seconds after the last packet at which an unexplained claim is forgotten."""
_CLAIMS_MAX, _OTHER_ADDRESSES_MAX = 256, 8
"""The most unexplained claims, and the most admitted addresses of a member besides its advertised one."""
_NONCE_S = 60.0
"""The age in seconds at which a nonce is replaced before it is sent again."""
_PROBE_BYTES = 100
_KIND = "tunnel-source-unexpected"


class _Member(NamedTuple):
    name: str
    address: Address


class _Claim(NamedTuple):
    first_at: float
    last_at: float


class TunnelSources:
    """
    The reconciler for the tunnel's filter.

    Args:
        tunnel_filter: The table in the kernel.
        sources: Supplies the source addresses of probes.
        list_members: Asks the daemon for the addresses of all members, by name.
        log: Receives the findings.
        had_tunnel: Whether the tunnel existed when this process started.
    """

    def __init__(
        self,
        tunnel_filter: TunnelFilter,
        sources: Sources,
        list_members: Callable[[], Mapping[str, Address]],
        log: PlainLog,
        *,
        had_tunnel: bool,
    ) -> None:
        self._filter = tunnel_filter
        self._sources = sources
        self._list_members = list_members
        self._log = log
        inherited = tunnel_filter.read_admitted()
        self._drops = inherited is not None or not had_tunnel
        self._inherited = inherited or frozenset()
        """The addresses that the previous process had admitted. They stay so until the survey has ended."""
        self._surveys_left = SURVEY_ROUNDS + 1
        """The rounds until the survey ends. The last one only reads the proofs."""
        self._nodes: Mapping[str, Address | None] = {}
        self._owners: dict[bytes, _Member] = {}
        """The other members in `_nodes`, by tag."""
        self._advertised: Mapping[int, frozenset[Address]] = {}
        """The addresses of `_owners`, by IP version."""
        self._unlisted: dict[bytes, _Member] = {}
        """The members that have sent packets although they own no addresses, so that the view lacks them."""
        self._proven: dict[bytes, list[Address]] = {}
        """The unexpected addresses from which each member has responded, by tag, with the latest last."""
        self._claims: dict[Sighting, _Claim] = {}
        """The claims that no proof has explained yet."""
        self._nonce, self._nonce_at = os.urandom(NONCE_BYTES), -math.inf
        self._round_at = self._slow_round_at = -math.inf

    def reconcile(
        self,
        tunnel: TunnelPlan | None,
        view: View,
        prefixes: Sequence[Prefix],
        exemption: Sequence[NftChain],
        now: float,
    ) -> None:
        """
        Updates the filter and the findings, and sends the probes that are due.

        Args:
            tunnel: The tunnel's settings, or None if the host has no tunnel.
            view: The routing view.
            prefixes: The routed prefixes.
            exemption: The chains of `tunnel_tracking`.
            now: The monotonic time.
        """
        try:
            if tunnel is None:
                self._drops, self._proven, self._claims = True, {}, {}
                self._filter.remove()
            else:
                self._follow(view)
                targets = self._start_round(now) if now >= self._round_at else ()
                plan = FilterPlan(tunnel, self._nonce, self._drops, exemption)
                self._filter.apply(plan, self._admitted(tunnel.node.version), now)
                self._probe(targets, view, prefixes)
            problems = [*self._problems(now)]
        except OSError as error:
            why = f"cannot close the tunnel to other hosts: {error.strerror}. The kernel needs nftables"
            problems = [Problem("firewall-incomplete", why)]
        self._log.update_all("tunnel sources", {problem.detail: problem for problem in problems})

    def _follow(self, view: View) -> None:
        if view.nodes is not self._nodes:
            self._nodes = view.nodes
            self._owners = _by_tag({name: it for name, it in view.nodes.items() if it and name != view.name})
            addresses = [member.address for member in self._owners.values()]
            self._advertised = {
                family: frozenset(it for it in addresses if it.version == family) for family in Family
            }

    @property
    def _members(self) -> Mapping[bytes, _Member]:
        return ChainMap(self._owners, self._unlisted)

    def _admitted(self, version: int) -> frozenset[Address]:
        unlisted = (member.address for member in self._unlisted.values())
        proven = (address for tag, known in self._proven.items() if tag in self._members for address in known)
        others = {address for address in (*unlisted, *proven, *self._inherited) if address.version == version}
        return self._advertised[version] | others if others else self._advertised[version]

    def _start_round(self, now: float) -> Collection[str]:
        """Takes in the claims and proofs, and returns the names of the members to probe."""
        is_slow_round = now >= self._slow_round_at
        self._round_at = now + ROUND_S
        claims, proofs = self._filter.read_sightings()
        if is_slow_round and (self._unlisted or any(claim.tag not in self._owners for claim in claims)):
            tags = {*self._unlisted, *(claim.tag for claim in claims)} - self._owners.keys()
            self._unlisted = {tag: it for tag, it in _by_tag(self._list_members()).items() if tag in tags}
            self._slow_round_at = now + PATIENCE_S
        members = self._members
        self._note_proofs(proofs, members)
        self._note_claims(claims, proofs, members, now)
        due = {it.tag for it, claim in self._claims.items() if is_slow_round or not _is_overdue(claim, now)}
        if is_slow_round and due:
            self._slow_round_at = now + PATIENCE_S
        self._surveys_left = max(0, self._surveys_left - 1)
        if self._surveys_left:
            due = members.keys() - {proof.tag for proof in proofs}
        else:
            self._inherited = frozenset()
            self._drops = self._drops or not self._claims
        if due and now >= self._nonce_at + _NONCE_S:
            self._nonce, self._nonce_at = os.urandom(NONCE_BYTES), now
        return {members[tag].name for tag in due}

    def _note_proofs(self, proofs: Collection[Sighting], members: Mapping[bytes, _Member]) -> None:
        self._proven = {tag: addresses for tag, addresses in self._proven.items() if tag in members}
        for tag, source in proofs:
            if tag not in members:
                continue
            if Sighting(tag, members[tag].address) in proofs:
                self._proven.pop(tag, None)
            elif source not in (known := self._proven.get(tag, [])):
                self._proven[tag] = [*known, source][-_OTHER_ADDRESSES_MAX:]

    def _note_claims(
        self,
        claims: Collection[Sighting],
        proofs: Collection[Sighting],
        members: Mapping[bytes, _Member],
        now: float,
    ) -> None:
        for claim in claims:
            if claim in self._claims or len(self._claims) < _CLAIMS_MAX:
                self._claims[claim] = self._claims.get(claim, _Claim(now, now))._replace(last_at=now)

        responded = {proof.tag for proof in proofs}

        def is_explained(claim: Sighting) -> bool:
            if claim.tag not in members or claim.tag in responded:
                return True
            return claim.source in (members[claim.tag].address, *self._proven.get(claim.tag, ()))

        self._claims = {
            claim: times
            for claim, times in self._claims.items()
            if now < times.last_at + FORGET_S and not is_explained(claim)
        }

    def _probe(self, names: Collection[str], view: View, prefixes: Sequence[Prefix]) -> None:
        """Probes these members in each family, because a member may use the tunnel for only one."""
        for family in Family if names else ():
            ranges = largest_ranges(view, prefixes, family)
            if view.name not in ranges:
                continue
            targets = [*ranges.keys() & names]
            random.shuffle(targets)  # if a burst overflows a queue, the next one loses other probes
            for source in self._sources.take(family, ranges[view.name], 1):
                for name in targets:
                    target = random_address(family, ranges[name])
                    with suppress(OSError):  # the next round tries again
                        send_flow(Flow(name, source, target, _PROBE_BYTES, payload=self._nonce))

    def _problems(self, now: float) -> Iterator[Problem]:
        members = self._members
        for tag, sources in self._proven.items():
            for source in sources if tag in members else ():
                summary = (
                    f"{_describe(members[tag], source)}, so the tunnel accepts every host with that address"
                )
                yield Problem(_KIND, summary, members[tag].name).with_advice(
                    "Exempt the tunnel's port from NAT, or make that node's `advertise` and `node_address` "
                    f"agree with it. If it is intended, acknowledge `{_KIND}:{members[tag].name}`."
                )
        for (tag, source), claim in self._claims.items():
            if tag in members and _is_overdue(claim, now):
                effect = "so they are dropped" if self._drops else "so the tunnel still accepts all hosts"
                summary = f"{_describe(members[tag], source)}, and no probe confirms that, {effect}"
                yield Problem(_KIND, summary, members[tag].name).with_advice(
                    "If the address is that node's, advertise it, or let the node send ICMP errors to pods. "
                    "Otherwise another host is sending packets in its name."
                )


def _by_tag(addresses: Mapping[str, Address]) -> dict[bytes, _Member]:
    return {tag_of(address): _Member(name, address) for name, address in addresses.items()}


def _is_overdue(claim: _Claim, now: float) -> bool:
    return now >= claim.first_at + PATIENCE_S


def _describe(member: _Member, source: Address) -> str:
    return f"The tunnel packets of {member.name} come from {source} instead of {member.address}"
