"""
Start a large cluster as if it had run for long: every daemon owns a share, and knows all others.

Joining a thousand daemons would take longer than most runs that begin with a thousand. So this module writes
their disks, and tells each daemon once who the members are.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from random import Random

from ring.ring import Peer, Run, Token
from simulations.simulator.disk import Disk
from simulations.simulator.machine import Machine
from simulations.simulator.world import World
from weaveipam.core.gossip.member_digest import PLACES
from weaveipam.core.gossip.seal import SESSION_BYTES, Seal
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.decisions import ELECTORS_MAX, ClusterConfig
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
from weaveipam.core.protocol.values import Birth, MemberState, Pool, RingId

ACQUAINTANCES = 4
"""Other daemons that each daemon has on its disk, to find its cluster again."""


def season(world: World, machines: Sequence[Machine], rng: Random) -> None:
    """Start new machines as a cluster that was formed long ago."""
    lives = {machine.name: Peer(machine.name, 1 + rng.getrandbits(40)) for machine in machines}
    seeds = tuple(sorted(lives[machine.name] for machine in machines[: world.layout.seeds]))
    birth = Birth(rng.randbytes(16), seeds, tuple(sorted(world.layout.pools, key=lambda pool: pool.name)))
    electors = tuple(sorted(lives.values())[: min(ELECTORS_MAX, len(lives))])
    charter = ClusterConfig(1, electors, birth.pools)  # as many as a cluster chooses once it can
    decided: list[Record] = [ConfigRecord(charter), Admitted(charter.number)]
    common = _written(Disk(rng), [Born(birth), *decided, *_shares(birth.pools, list(lives.values()))])
    roster = [RosterEntry(life) for life in lives.values()]
    news = [
        Rumour(lives[machine.name], machine.settings.endpoint, MemberState.ALIVE, 0) for machine in machines
    ]
    told = MemberShare(0, PLACES, False, tuple(news))
    teller = Seal(world.layout.keyring, rng.randbytes(SESSION_BYTES))
    for number, machine in enumerate(machines):
        met = [machines[(number + 1 + other) % len(machines)] for other in range(ACQUAINTANCES)]
        own = [KnownPeer(lives[other.name], other.settings.endpoint) for other in met if other is not machine]
        seed = Random(rng.random())
        enrolled = roster if lives[machine.name] in electors else []
        machine.disk = _written(common.copy(seed), [Identity(lives[machine.name]), *own, *enrolled])
        machine.start()
        header = Header(
            codec.cluster_id(birth), lives[met[0].name], met[0].settings.endpoint, codec.WIRE_VERSION
        )
        packet = teller.seal(codec.encode_content(header, (told,)), stream=True)
        machine.deliver(packet, header.endpoint)


def _written(disk: Disk, records: Sequence[Record]) -> Disk:
    """The disk, with those records added."""
    disk.open()
    disk.write([Persist(tuple(records), (), Durability.HOST)])
    disk.close()
    return disk


def _shares(pools: Sequence[Pool], owners: Sequence[Peer]) -> Iterator[Owned]:
    """Every range of every pool, in shares as even as possible."""
    count = len(owners)
    for pool in pools:
        for addresses in pool.ranges:
            cuts = [
                addresses.range.start + addresses.range.size * number // count for number in range(count + 1)
            ]
            for owner, start, stop in zip(owners, cuts, cuts[1:], strict=False):
                if start < stop:
                    run = Run(start, stop, Token(0, 1), owner, owner)
                    yield Owned(RingId(pool.network, addresses.family), run)
