"""
Decides from which addresses the tunnel accepts packets. `tunnel_filter` defines claims and proofs.

The members' advertised addresses are always admitted. A member's packets can also come from another address,
because of NAT or its `node_address`. So a claim causes a probe of the member that it names, and the address
from which the proof arrives is admitted too. That needs only the member's kernel, so it works with every
release. A forged claim gains nothing, because the proof then comes from the member's own address.

A new process first probes all members, in its *survey*, to learn which inherited addresses are still needed.

This module performs no I/O.
"""

from __future__ import annotations

import math
from collections import ChainMap
from collections.abc import Collection, Iterator, Mapping
from enum import Enum, auto
from typing import NamedTuple

from ring.address import Family
from weaveipam.core.protocol.findings import Problem
from weaveipam.routing.model import Address
from weaveipam.routing.pods.tunnel_filter import Sighting, tag_of

SURVEY_ROUNDS = 3
PATIENCE_S = 10.0
"""Seconds after which an unexplained claim is reported. From then on, it is probed at this interval."""
FORGET_S = 600.0
"""Seconds after the last packet at which an unexplained claim is forgotten."""
_CLAIMS_MAX, _OTHER_ADDRESSES_MAX = 256, 8
"""The most unexplained claims, and the most admitted addresses of a member besides its advertised one."""
_KIND = "tunnel-source-unexpected"


class _Phase(Enum):
    SURVEY = auto()
    """All members are being probed, and the addresses of the previous process stay admitted."""
    CLAIMS = auto()
    """Only the members that a claim names are probed."""


class _Member(NamedTuple):
    name: str
    address: Address


class _Claim(NamedTuple):
    first_at: float
    last_at: float


class Admission:
    """
    The addresses that the tunnel admits, and the members to probe.

    Args:
        inherited: The result of `TunnelFilter.read_admitted` when this process started.
    """

    def __init__(self, inherited: frozenset[Address] = frozenset()) -> None:
        self._inherited = inherited
        self._rounds = 0
        self._owners: dict[bytes, _Member] = {}
        """The other members in the routing view, by tag."""
        self._advertised: Mapping[int, frozenset[Address]] = dict.fromkeys(Family, frozenset())
        """The addresses of `_owners`, by IP version."""
        self._unlisted: dict[bytes, _Member] = {}
        """The members that have sent packets although they own no addresses, so that the view lacks them."""
        self._proven: dict[bytes, list[Address]] = {}
        """The unexpected addresses from which each member has responded, by tag, with the latest last."""
        self._claims: dict[Sighting, _Claim] = {}
        """The claims that no proof has explained yet."""
        self._slow_round_at = -math.inf

    @property
    def _phase(self) -> _Phase:
        return _Phase.SURVEY if self._rounds <= SURVEY_ROUNDS else _Phase.CLAIMS

    @property
    def _members(self) -> Mapping[bytes, _Member]:
        return ChainMap(self._owners, self._unlisted)

    def set_owners(self, addresses: Mapping[str, Address]) -> None:
        """Sets the advertised addresses of the other members in the routing view, by name."""
        self._owners = _by_tag(addresses)
        self._advertised = {
            family: frozenset(it.address for it in self._owners.values() if it.address.version == family)
            for family in Family
        }

    def forget_tunnel(self) -> None:
        """Notes that the host has no tunnel, so that a new one admits only advertised addresses."""
        self._proven, self._claims = {}, {}

    def admitted(self, version: int) -> frozenset[Address]:
        """Returns the admitted addresses of an IP version."""
        unlisted = (member.address for member in self._unlisted.values())
        proven = (address for tag, known in self._proven.items() if tag in self._members for address in known)
        inherited = self._inherited if self._phase is _Phase.SURVEY else ()
        others = {address for address in (*unlisted, *proven, *inherited) if address.version == version}
        return self._advertised[version] | others if others else self._advertised[version]

    def needs_members(self, claims: Collection[Sighting], now: float) -> bool:
        """Returns whether the next round needs the addresses of all members."""
        is_slow_round = now >= self._slow_round_at
        return is_slow_round and bool(self._unlisted or any(it.tag not in self._owners for it in claims))

    def run_round(
        self,
        claims: Collection[Sighting],
        proofs: Collection[Sighting],
        listed: Mapping[str, Address] | None,
        now: float,
    ) -> set[str]:
        """Takes in the sightings, and returns the members to probe. See `needs_members` for `listed`."""
        is_slow_round = now >= self._slow_round_at
        if listed is not None:
            tags = {*self._unlisted, *(claim.tag for claim in claims)} - self._owners.keys()
            self._unlisted = {tag: it for tag, it in _by_tag(listed).items() if tag in tags}
        members = self._members
        self._note_proofs(proofs, members)
        self._note_claims(claims, proofs, members, now)
        due = {it.tag for it, claim in self._claims.items() if is_slow_round or not _is_overdue(claim, now)}
        if is_slow_round and (due or listed is not None):
            self._slow_round_at = now + PATIENCE_S
        self._rounds += 1
        if self._phase is _Phase.SURVEY:
            due = members.keys() - {proof.tag for proof in proofs}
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

    def problems(self, now: float) -> Iterator[Problem]:
        """Yields the findings about unexpected addresses."""
        members = self._members
        for tag, sources in self._proven.items():
            for source in sources if tag in members else ():
                summary = (
                    f"{_describe(members[tag], source)}, so the tunnel accepts every host with that address"
                )
                yield Problem(
                    _KIND,
                    summary,
                    members[tag].name,
                    steps=(
                        (
                            "Exempt the tunnel's port from NAT, or make that node's `advertise` and "
                            "`node_address` agree with it."
                        ),
                        f"If it is intended, acknowledge `{_KIND}:{members[tag].name}`.",
                    ),
                )
        for (tag, source), claim in self._claims.items():
            if tag in members and _is_overdue(claim, now):
                summary = (
                    f"{_describe(members[tag], source)}, and no probe confirms that, so they are dropped"
                )
                yield Problem(
                    _KIND,
                    summary,
                    members[tag].name,
                    steps=(
                        (
                            "If the address is that node's, advertise it, or let the node send ICMP errors "
                            "to pods."
                        ),
                        "Otherwise another host is sending packets in its name.",
                    ),
                )


def _by_tag(addresses: Mapping[str, Address]) -> dict[bytes, _Member]:
    return {tag_of(address): _Member(name, address) for name, address in addresses.items()}


def _is_overdue(claim: _Claim, now: float) -> bool:
    return now >= claim.first_at + PATIENCE_S


def _describe(member: _Member, source: Address) -> str:
    return f"The tunnel packets of {member.name} come from {source} instead of {member.address}"
