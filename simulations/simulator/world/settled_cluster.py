"""
Starts a large cluster in its steady state, in which every daemon owns a share and knows all other members.

Letting a thousand daemons join would take longer than most runs of that size. This module therefore writes
the records of an established cluster directly to their disks, and sends each daemon one packet that lists all
members.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from random import Random

from ring.ring import Peer, Run, Token
from simulations.simulator.world.disk import Disk
from simulations.simulator.world.machine import Machine
from simulations.simulator.world.world import World
from weaveipam.core.decisions.electors import next_electors
from weaveipam.core.gossip.member_digest import PLACES
from weaveipam.core.gossip.seal import SESSION_BYTES, Seal
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.decisions import ClusterConfig
from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.messages import Header
from weaveipam.core.protocol.messages.anti_entropy import MemberShare
from weaveipam.core.protocol.messages.membership import Rumour
from weaveipam.core.protocol.records import (
    Admitted,
    Born,
    ConfigRecord,
    Identity,
    KnownPeer,
    Owned,
    Record,
    RosterEntry,
)
from weaveipam.core.protocol.values import ClusterGenesis, Endpoint, MemberState, Pool, RingId

KNOWN_PEERS = 4
"""The number of peers on each daemon's disk, through which it can rejoin its cluster."""


class SteadyState:
    """
    The records and the membership gossip of a cluster that formed long ago.

    Args:
        genesis: The record of the cluster's formation, with its ID, its seeds and its initial pools.
        members: All members, with their endpoints.
        owned: The ownership records for all address ranges.
    """

    def __init__(
        self, genesis: ClusterGenesis, members: Sequence[tuple[Peer, Endpoint]], owned: Iterable[Owned]
    ) -> None:
        self.rumours = tuple(Rumour(peer, endpoint, MemberState.ALIVE, 0) for peer, endpoint in members)
        """For each member, the gossip entry that declares it alive."""
        self.known = [KnownPeer(peer, endpoint) for peer, endpoint in members]
        """For each member, the record through which another daemon can find it."""
        self._roster = [RosterEntry(peer) for peer, _ in members]
        self._electors = next_electors(frozenset(), frozenset(peer for peer, _ in members), {})
        config = ClusterConfig(1, self._electors, genesis.pools, by_majority=True)
        self.common: Sequence[Record] = (Born(genesis), ConfigRecord(config), Admitted(config.number), *owned)
        """The records that every member has on its disk."""

    def own(self, member: Peer) -> list[Record]:
        """Returns the records that are specific to a member's disk, apart from its peers' addresses."""
        return [Identity(member), *(self._roster if member in self._electors else ())]


def start_settled(world: World, machines: Sequence[Machine], rng: Random) -> None:
    """Starts new machines as the members of a cluster that formed long ago."""
    peers = [Peer(machine.name, 1 + rng.getrandbits(40)) for machine in machines]
    endpoints = [machine.settings.endpoint for machine in machines]
    seeds = tuple(sorted(peers[: world.layout.seeds]))
    genesis = ClusterGenesis(
        rng.randbytes(16), seeds, tuple(sorted(world.layout.pools, key=lambda pool: pool.name))
    )
    settled = SteadyState(genesis, [*zip(peers, endpoints, strict=True)], _divide_pools(genesis.pools, peers))
    common = _write_records(Disk(rng), settled.common)
    # A member list is divided into `PLACES` hash buckets. This message covers all of them.
    member_list = MemberShare(0, PLACES, False, settled.rumours)
    seal = Seal(world.layout.keyring, rng.randbytes(SESSION_BYTES))
    for number, machine in enumerate(machines):
        neighbours = [(number + 1 + other) % len(machines) for other in range(KNOWN_PEERS)]
        known = [settled.known[other] for other in neighbours if other != number]
        machine.disk = _write_records(
            common.copy(Random(rng.random())), [*settled.own(peers[number]), *known]
        )
        machine.start()
        header = Header(
            codec.cluster_id(genesis), peers[neighbours[0]], endpoints[neighbours[0]], codec.WIRE_VERSION
        )
        packet = seal.seal(codec.encode_content(header, (member_list,)), stream=True)
        machine.deliver(packet, header.endpoint)


def _write_records(disk: Disk, records: Sequence[Record]) -> Disk:
    """Writes records to a disk, and returns the disk."""
    disk.open()
    disk.write([Persist(tuple(records), (), Durability.HOST)])
    disk.close()
    return disk


def _divide_pools(pools: Sequence[Pool], owners: Sequence[Peer]) -> Iterator[Owned]:
    """Divides every range of every pool among the owners, as evenly as possible."""
    count = len(owners)
    for pool in pools:
        for addresses in pool.ranges:
            bounds = [
                addresses.range.start + addresses.range.size * number // count for number in range(count + 1)
            ]
            for owner, start, stop in zip(owners, bounds, bounds[1:], strict=False):
                if start < stop:
                    run = Run(start, stop, Token(0, 1), owner, owner)
                    yield Owned(RingId(pool.network, addresses.family), run)
