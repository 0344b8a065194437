"""
A large cluster that looks as if it was formed long ago, observed only by its measurements.

It is made for thousands of nodes. Each starts with all members in its table, without announcing them, and all
disks share one copy of the rings. There are no checkers, and no trace.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from ipaddress import IPv4Address
from random import Random

from ring.ring import Peer, Run, Token
from simulations.scale.policies import Policy
from simulations.scale.traffic import CountingNetwork
from simulations.simulator.disk import Disk, Opened, commit_s
from simulations.simulator.machine import Machine
from simulations.simulator.network import Quality
from simulations.simulator.settled_cluster import ACQUAINTANCES, Settled
from simulations.simulator.timeline import Timeline
from simulations.simulator.trace import Trace
from weaveipam.config.pools import parse_pools
from weaveipam.core.gossip.gossip import Gossip
from weaveipam.core.gossip.seal import SESSION_BYTES, Seal
from weaveipam.core.gossip.settings import GossipSettings
from weaveipam.core.node.node import Node
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.keyring import UNSEALED, Key, KeyRing
from weaveipam.core.protocol.messages import Header, Message
from weaveipam.core.protocol.messages.anti_entropy import Ownership
from weaveipam.core.protocol.messages.membership import Rumour
from weaveipam.core.protocol.records import (
    Owned,
    Record,
)
from weaveipam.core.protocol.requests.status import GetRing, RingView
from weaveipam.core.protocol.values import ClusterGenesis, Endpoint, Pool, RingId
from weaveipam.core.settings import NodeSettings
from weaveipam.core.state.settings import AllocationSettings

PRESET = "lan"
RANGES = "10.0.0.0/8"
FIRST_HOST = int(IPv4Address("172.16.0.1"))
FIRST_LOOPBACK_HOST = int(IPv4Address("127.1.0.1"))
PORT = 6783
FORMED_MS = 1_700_000_000_000
"""Incarnation time of the first node, in milliseconds since 1970; a second before the next one."""
KEYRING = KeyRing((Key(b"sixteen bytes..."),))
FOREIGN_RUN_ADDRESSES = 64
FOREIGN_OWNERS = 1000
"""Lost identities that own the additional runs, beyond one run for each node."""
SETTLE_S = 12.0
"""Virtual seconds from the start until every node has sent its initial messages."""


@dataclass(frozen=True, slots=True)
class Shape:
    """The parameters of a cluster."""

    nodes: int
    runs_count: int = 0
    """Number of runs in the ring, at least one for each node."""
    policy: str = "ours"
    """How its nodes gossip: a name in `simulations.scale.policies`."""
    loopback: bool = False
    """Whether its endpoints are addresses that every Linux machine has; packets are not sealed then."""
    joiners: int = 0
    """How many more nodes a measurement starts."""


class _Silence(Trace):
    """A trace that records nothing."""

    def note(self, machine: str, event: str, detail: object = "") -> None:
        """Do nothing."""


class _ThinDisk(Disk):
    """
    A disk on which commits take the usual time, and store nothing.

    Every start finds the same records. This is enough for measurements that do not need earlier statements
    after a restart.
    """

    def __init__(self, rng: Random, common: Sequence[Record], own: Sequence[Record]) -> None:
        super().__init__(rng)
        self.common = common
        """Records that all disks share."""
        self.own = own
        """Further records of this disk."""

    def open(self) -> Opened:
        """Open the store for one process."""
        self._open = True
        return Opened((*self.common, *self.own), "", torn=False)

    def begin(self, persists: Sequence[Persist]) -> float:
        """Seconds that the commit takes."""
        durability = max((persist.durability for persist in persists), default=Durability.PROCESS)
        self._begun = ((), durability)
        return commit_s(durability, self._rng, self.slowness)

    def finish(self) -> None:
        """Finish the commit."""
        self._begun = None


class Host(Machine):
    """A machine whose node's statements and members can be observed."""

    gossip: Gossip
    """The gossip of the latest start."""
    on_owned: Callable[[Host, Owned], None] = staticmethod(lambda _host, _owned: None)
    """Called when a commit with that record is done."""
    delayed: Callable[[], float] = staticmethod(float)
    """Called for each packet: returns the seconds until the node receives it; 0 for at once."""

    def deliver(self, packet: bytes, source: Endpoint) -> None:
        """As of `Machine`, or later."""
        delay_s = self.delayed()
        if delay_s > 0:
            self._timeline.after(delay_s, self._late, packet, source)
        else:
            super().deliver(packet, source)

    def know(self, policy: Policy, roster: Sequence[Rumour]) -> None:
        """Let nodes that start here from now on use this policy, and know these members from the start."""

        def made(  # arguments as of `Gossip`
            me: Peer,
            endpoint: Endpoint,
            settings: GossipSettings,
            rng: Random,
            now: float,
            *,
            size: Callable[[Message], int],
        ) -> Gossip:
            self.gossip = policy.gossip(me, endpoint, settings, rng, now, size=size)
            for rumour in roster:
                self.gossip.members.hear(rumour, now)
            return self.gossip

        self._restore = partial(policy.node.restore, gossip=made)

    def _late(self, packet: bytes, source: Endpoint) -> None:
        if self.running:
            super().deliver(packet, source)

    def _wrote(self, persists: Sequence[Persist]) -> None:
        for persist in persists:
            for record in persist.put:
                if type(record) is Owned:
                    self.on_owned(self, record)

    @property
    def ballots(self) -> int:
        """Number of ballots that its node has started, as far as its records go."""
        assert isinstance(self.node, Node)
        return self.node._decisions.proposer._round  # noqa: SLF001 - no operator asks for it

    @property
    def fingerprint(self) -> int:
        """A fingerprint of all ownership that its node knows; equal where that is equal."""
        assert isinstance(self.node, Node)
        return self.node._local.rings.fingerprint  # noqa: SLF001 - asked a thousand times; any question to a node builds a ring

    @property
    def runs_count(self) -> int:
        """Number of runs in all rings that its node knows."""
        assert isinstance(self.node, Node)
        return sum(len(table.ring) for _, table in self.node._local.rings.tables())  # noqa: SLF001 - as above


class Fleet:
    """
    Many hosts on one network in virtual time, each with a node that serves and knows all others.

    Args:
        shape: The cluster's parameters.
        policy: How its nodes gossip.
        seed: Of all random numbers.
        timeline: Its virtual time; events planned there already happen during the construction.
    """

    def __init__(self, shape: Shape, policy: Policy, seed: str, timeline: Timeline | None = None) -> None:
        self.shape = shape
        self.timeline = timeline or Timeline()
        self._rng = Random(f"{seed}/network")
        self.network = CountingNetwork(self.timeline, self._rng, Quality())
        self.hosts: dict[str, Host] = {}
        self._trace = _Silence(lambda: 0.0)
        self._seed = seed
        self._policy = policy
        self._seal = Seal(UNSEALED if shape.loopback else KEYRING, bytes(SESSION_BYTES))
        self._epochs: dict[str, int] = {}
        self._numbers: dict[str, int] = {}
        self._lives = [Peer(f"node-{number:04}", _incarnation(number)) for number in range(shape.nodes)]
        self._genesis = ClusterGenesis(Random(seed).randbytes(16), (self._lives[0],), _pools())
        self.ring = RingId(self._genesis.pools[0].network, self._genesis.pools[0].ranges[0].family)
        self._stop = self._genesis.pools[0].ranges[0].range.stop
        self._season()

    def _season(self) -> None:
        """Start all hosts, and let them settle."""
        members = [(identity, self._endpoint(number)) for number, identity in enumerate(self._lives)]
        settled = Settled(self._genesis, members, (Owned(self.ring, run) for run in self._runs()))
        rng = Random(f"{self._seed}/fleet")
        for identity, endpoint in members:
            host = self._host(identity.name, endpoint, ())
            own = settled.own(identity)
            disk = _ThinDisk(Random(rng.random()), settled.common, (*own, *settled.known))
            host.disk = disk
            host.know(self._policy, settled.rumours)
            host.start()
            host.know(self._policy, ())
            disk.own = (*own, *rng.sample(settled.known, min(ACQUAINTANCES, len(members))))
        self.run(SETTLE_S)

    def _host(self, name: str, endpoint: Endpoint, join: tuple[Endpoint, ...]) -> Host:
        settings = NodeSettings(
            endpoint=endpoint,
            join=join,
            gossip=GossipSettings.preset(PRESET),
            keyring=self._seal.ring,
            allocation=AllocationSettings.preset(PRESET),
        )
        host = Host(name, settings, self.timeline, self.network, self._trace, f"{self._seed}/{name}")
        self.hosts[name] = host
        return host

    def _endpoint(self, number: int) -> Endpoint:
        first = FIRST_LOOPBACK_HOST if self.shape.loopback else FIRST_HOST
        return Endpoint(str(IPv4Address(first + number)), PORT)

    def _runs(self) -> Iterator[Run]:
        """A share for each node; from the middle on, small runs of lost owners."""
        (one,) = self._genesis.pools[0].ranges
        whole, count = one.range, len(self._lives)
        foreign = max(0, self.shape.runs_count - count)
        size = whole.size // 2 // count
        for number, identity in enumerate(self._lives):
            start = whole.start + number * size
            self._numbers[identity.name] = number
            self._epochs[identity.name] = 1
            yield Run(start, start + size, Token(0, 1), identity, identity)
        gone = [Peer(f"gone-{number:04}", _incarnation(number)) for number in range(FOREIGN_OWNERS)]
        for number in range(foreign):
            start = whole.start + whole.size // 2 + number * FOREIGN_RUN_ADDRESSES
            owner = gone[number % FOREIGN_OWNERS]
            yield Run(
                start, start + FOREIGN_RUN_ADDRESSES, Token(0, 1 + number // FOREIGN_OWNERS), owner, owner
            )

    # Operations for measurements

    @property
    def now(self) -> float:
        """Virtual seconds since the start."""
        return self.timeline.now

    def run(self, seconds: float) -> None:
        """Let this much virtual time pass."""
        self.timeline.run(self.timeline.now + seconds)

    def run_until(self, done: Callable[[], bool], within_s: float, step_s: float = 0.01) -> bool:
        """Let time pass until `done` is true, checked at every step; False if it never was."""
        until = self.now + within_s
        while not done():
            if self.now >= until:
                return False
            self.run(step_s)
        return True

    def reseed(self, seed: str) -> None:
        """Change all random numbers from now on, beginning with the network's."""
        self._rng.seed(seed)

    def runs(self, host: Host) -> tuple[Run, ...]:
        """The runs of the ring that a node knows."""
        response = host.show(GetRing(self.ring))
        assert isinstance(response, RingView)
        return response.runs

    def running(self) -> list[Host]:
        """Hosts whose node runs, in order."""
        return [host for host in self.hosts.values() if host.running]

    def packet(self, peer: Peer, endpoint: Endpoint, messages: Sequence[Message]) -> bytes:
        """A packet of a member of the cluster."""
        header = Header(codec.cluster_id(self._genesis), peer, endpoint, codec.WIRE_VERSION)
        return self._seal.seal(codec.encode_content(header, messages), stream=False)

    def state(self, host: Host) -> tuple[int, int]:
        """
        Let a node spread a new statement, now; returns the start of its run, and its epoch.

        The statement is about a lost owner, because a node rejects unknown statements about itself.  Another
        member sends it to the node, which learns, stores and spreads it as it would its own statements.
        """
        name = host.name
        self._epochs[name] += 1
        start = self._stop - (1 + self._numbers[name]) * FOREIGN_RUN_ADDRESSES
        gone = Peer(f"late-{name}", 1)
        run = Run(start, start + FOREIGN_RUN_ADDRESSES, Token(0, self._epochs[name]), gone, gone)
        teller = next(other for other in self.hosts.values() if other is not host)
        endpoint = teller.settings.endpoint
        host.deliver(self.packet(teller.life, endpoint, (Ownership(self.ring, (run,)),)), endpoint)
        return run.start, run.token.epoch

    def newcomer(self) -> Host:
        """Add a host, without starting it, whose node joins by the first three."""
        number = len(self.hosts)
        join = tuple(host.settings.endpoint for host in [*self.hosts.values()][:3])
        host = self._host(f"node-{number:04}", self._endpoint(number), join)
        host.know(self._policy, ())
        return host


def _incarnation(number: int) -> int:
    """An incarnation as `weaveipam` makes them: milliseconds, and 20 random bits."""
    return FORMED_MS + 1000 * number << 20 | Random(number).getrandbits(20)


def _pools() -> tuple[Pool, ...]:
    problems: list[str] = []
    pools = parse_pools("pool", [{"name": "default", "ranges": [RANGES]}], problems)
    assert not problems, problems
    return pools
