"""
Builds a large simulated cluster that behaves as if it had formed long ago.

Forming a cluster of thousands of nodes in the normal simulator would take too long, so a `Fleet` takes
shortcuts. Each node starts with all members already in its membership table, and all disks share one copy of
the ring. There are also no invariant checkers and no trace.

A *run* is an entry of the ring: a range of consecutive addresses with one owner. Each node owns one run. To
make the ring larger, further runs are assigned to fictitious former members, and these are called *foreign*
runs.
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
from simulations.simulator.world.disk import Disk, Opened, commit_s
from simulations.simulator.world.machine import Machine
from simulations.simulator.world.network import Quality
from simulations.simulator.world.settled_cluster import KNOWN_PEERS, SteadyState
from simulations.simulator.world.timeline import Timeline
from simulations.simulator.world.trace import NullTrace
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
"""When the first node was created, in Unix milliseconds. Each further node was created one second later."""
KEYRING = KeyRing((Key(b"sixteen bytes..."),))
FOREIGN_RUN_ADDRESSES = 64
"""The number of addresses in each run that does not belong to a running node."""
FOREIGN_OWNERS = 1000
"""The number of former members that own the additional runs, beyond the one run of each node."""
SETTLE_S = 12.0
"""Virtual seconds from the start until every node has sent its initial messages."""


@dataclass(frozen=True, slots=True)
class Shape:
    """The parameters of a simulated cluster."""

    nodes: int
    runs_count: int = 0
    """The number of runs in the ring. Each node has one run even if this number is smaller."""
    policy: str = "ours"
    """The gossip variant of the nodes, as a key of `simulations.scale.policies.POLICIES`."""
    loopback: bool = False
    """
    Whether the nodes use loopback addresses, so that they can open real sockets. This disables encryption.
    """
    joiners: int = 0
    """The number of additional nodes that the measurement starts."""


class _ThinDisk(Disk):
    """
    A disk whose commits take the usual time but store nothing, which saves memory.

    Every start therefore finds the same records. This is sufficient for measurements in which a restarted
    node does not need its earlier ownership changes.
    """

    def __init__(self, rng: Random, common: Sequence[Record], own: Sequence[Record]) -> None:
        super().__init__(rng)
        self.common = common
        """The records that all disks share."""
        self.own = own
        """The records that only this disk has."""

    def open(self) -> Opened:
        """Opens the store, and returns the fixed records."""
        self._open = True
        return Opened((*self.common, *self.own), "", torn=False)

    def begin(self, persists: Sequence[Persist]) -> float:
        """Starts a commit, and returns the seconds that it will take."""
        durability = max((persist.durability for persist in persists), default=Durability.PROCESS)
        self._in_progress = ((), durability)
        return commit_s(durability, self._rng, self.slowness)

    def finish(self) -> None:
        self._in_progress = None


class Host(Machine):
    """A simulated machine that lets measurements observe its node's membership view and ring."""

    gossip: Gossip
    """The gossip component of the most recently started node."""
    on_owned: Callable[[Host, Owned], None] = staticmethod(lambda _host, _owned: None)
    """Called for each ownership record after the host has committed it."""
    next_delay_s: Callable[[], float] = staticmethod(float)
    """Called for each incoming packet. Returns the seconds by which to delay it, or 0 for no delay."""

    def deliver(self, packet: bytes, source: Endpoint) -> None:
        """Passes a packet to the node, after the delay that `next_delay_s` returns."""
        delay_s = self.next_delay_s()
        if delay_s > 0:
            self._timeline.after(delay_s, self._deliver_delayed, packet, source)
        else:
            super().deliver(packet, source)

    def configure(self, policy: Policy, roster: Sequence[Rumour]) -> None:
        """Sets the gossip policy and the initially known members for future starts of this host's node."""

        def make_gossip(  # takes the same arguments as `Gossip`
            me: Peer,
            endpoint: Endpoint,
            settings: GossipSettings,
            rng: Random,
            now: float,
        ) -> Gossip:
            self.gossip = policy.gossip(me, endpoint, settings, rng, now)
            for rumour in roster:
                self.gossip.members.hear(rumour, now)
            return self.gossip

        self._restore = partial(policy.node.restore, gossip=make_gossip)

    def _deliver_delayed(self, packet: bytes, source: Endpoint) -> None:
        if self.running:
            super().deliver(packet, source)

    def _after_write(self, persists: Sequence[Persist]) -> None:
        for persist in persists:
            for record in persist.put:
                if type(record) is Owned:
                    self.on_owned(self, record)

    @property
    def ballots(self) -> int:
        """The number of ballots that the node has started, according to its proposer's round counter."""
        assert isinstance(self.node, Node)
        return self.node._decisions.proposer._round  # noqa: SLF001 - no request exposes it

    @property
    def fingerprint(self) -> int:
        """A hash of the node's rings. Nodes that agree on all ownership have the same fingerprint."""
        assert isinstance(self.node, Node)
        return self.node._local.rings.fingerprint  # noqa: SLF001 - polled often, and a request would build a whole ring

    @property
    def runs_count(self) -> int:
        """The total number of runs in the node's rings."""
        assert isinstance(self.node, Node)
        return sum(len(table.ring) for _, table in self.node._local.rings.tables())  # noqa: SLF001 - as above


class Fleet:
    """
    A cluster of simulated hosts in virtual time, whose nodes are all ready and know each other.

    Args:
        shape: The cluster's parameters.
        policy: The gossip variant that the nodes use.
        seed: The seed of all random number generators.
        timeline: The virtual clock to use. Events that are already scheduled on it run while the cluster is
            built.
    """

    def __init__(self, shape: Shape, policy: Policy, seed: str, timeline: Timeline | None = None) -> None:
        self.shape = shape
        self.timeline = timeline or Timeline()
        self._rng = Random(f"{seed}/network")
        self.network = CountingNetwork(self.timeline, self._rng, Quality())
        self.hosts: dict[str, Host] = {}
        self._trace = NullTrace()
        self._seed = seed
        self._policy = policy
        self._seal = Seal(UNSEALED if shape.loopback else KEYRING, bytes(SESSION_BYTES))
        self._epochs: dict[str, int] = {}
        """The epoch of the latest change that each node has published, keyed by node name."""
        self._numbers: dict[str, int] = {}
        """The index of each initial node, keyed by node name."""
        self._identities = [Peer(f"node-{number:04}", _incarnation(number)) for number in range(shape.nodes)]
        self._genesis = ClusterGenesis(Random(seed).randbytes(16), (self._identities[0],), _pools())
        self.ring = RingId(self._genesis.pools[0].network, self._genesis.pools[0].ranges[0].family)
        self._stop = self._genesis.pools[0].ranges[0].range.stop
        """The exclusive end of the pool."""
        self._start_settled()

    def _start_settled(self) -> None:
        """Starts all hosts from prepared disks, and lets the cluster settle."""
        members = [(identity, self._endpoint(number)) for number, identity in enumerate(self._identities)]
        settled = SteadyState(self._genesis, members, (Owned(self.ring, run) for run in self._runs()))
        rng = Random(f"{self._seed}/fleet")
        for identity, endpoint in members:
            host = self._host(identity.name, endpoint, ())
            own = settled.own(identity)
            disk = _ThinDisk(Random(rng.random()), settled.common, (*own, *settled.known))
            host.disk = disk
            # Only the first start gets the full member table. After a restart, the node knows just the few
            # members on its disk, like a real daemon.
            host.configure(self._policy, settled.rumours)
            host.start()
            host.configure(self._policy, ())
            disk.own = (*own, *rng.sample(settled.known, min(KNOWN_PEERS, len(members))))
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
        """Yields one run per node in the pool's lower half, and small runs of former members in the rest."""
        (pool_range,) = self._genesis.pools[0].ranges
        whole, count = pool_range.range, len(self._identities)
        foreign_count = max(0, self.shape.runs_count - count)
        # A power of two, because the nodes would otherwise spend minutes on aligning their boundaries.
        size = whole.size // 2 >> (count - 1).bit_length()
        for number, identity in enumerate(self._identities):
            start = whole.start + number * size
            self._numbers[identity.name] = number
            self._epochs[identity.name] = 1
            yield Run(start, start + size, Token(0, 1), identity, identity)
        former_members = [Peer(f"gone-{number:04}", _incarnation(number)) for number in range(FOREIGN_OWNERS)]
        for number in range(foreign_count):
            start = whole.start + whole.size // 2 + number * FOREIGN_RUN_ADDRESSES
            owner = former_members[number % FOREIGN_OWNERS]
            yield Run(
                start, start + FOREIGN_RUN_ADDRESSES, Token(0, 1 + number // FOREIGN_OWNERS), owner, owner
            )

    # Operations for measurements

    @property
    def now(self) -> float:
        """Virtual seconds since the start."""
        return self.timeline.now

    def run(self, seconds: float) -> None:
        """Advances virtual time by `seconds`."""
        self.timeline.run(self.timeline.now + seconds)

    def run_until(self, done: Callable[[], bool], within_s: float, step_s: float = 0.01) -> bool:
        """Advances virtual time until `done` returns true, or returns False after `within_s` seconds."""
        until = self.now + within_s
        while not done():
            if self.now >= until:
                return False
            self.run(step_s)
        return True

    def reseed(self, seed: str) -> None:
        """Reseeds the network's random number generator, so that copies of the cluster diverge."""
        self._rng.seed(seed)

    def runs(self, host: Host) -> tuple[Run, ...]:
        """Returns the runs in the host's copy of the ring."""
        response = host.show(GetRing(self.ring))
        assert isinstance(response, RingView)
        return response.runs

    def running(self) -> list[Host]:
        """Returns the hosts whose node is running, in the order of their creation."""
        return [host for host in self.hosts.values() if host.running]

    def packet(self, peer: Peer, endpoint: Endpoint, messages: Sequence[Message]) -> bytes:
        """Returns a packet with these messages, as the member `peer` would send it."""
        header = Header(codec.cluster_id(self._genesis), peer, endpoint, codec.WIRE_VERSION)
        return self._seal.seal(codec.encode_content(header, messages), stream=False)

    def publish_change(self, host: Host) -> tuple[int, int]:
        """
        Makes a node spread a new ownership change. Returns the first address and the epoch of the run.

        The change names a fictitious owner, because a node rejects unknown changes to its own ranges. It is
        delivered as if another member had sent it, and the node then persists and spreads it like a change of
        its own.
        """
        name = host.name
        self._epochs[name] += 1
        # Each node has its own small range for these changes, counted from the end of the pool.
        start = self._stop - (1 + self._numbers[name]) * FOREIGN_RUN_ADDRESSES
        owner = Peer(f"late-{name}", 1)
        run = Run(start, start + FOREIGN_RUN_ADDRESSES, Token(0, self._epochs[name]), owner, owner)
        sender = next(other for other in self.hosts.values() if other is not host)
        endpoint = sender.settings.endpoint
        host.deliver(self.packet(sender.identity, endpoint, (Ownership(self.ring, (run,)),)), endpoint)
        return run.start, run.token.epoch

    def newcomer(self) -> Host:
        """Adds a host that will join through the first three hosts, and returns it without starting it."""
        number = len(self.hosts)
        join = tuple(host.settings.endpoint for host in [*self.hosts.values()][:3])
        host = self._host(f"node-{number:04}", self._endpoint(number), join)
        host.configure(self._policy, ())
        return host


def _incarnation(number: int) -> int:
    """Returns an incarnation number in the daemon's format: a time in milliseconds and 20 random bits."""
    return FORMED_MS + 1000 * number << 20 | Random(number).getrandbits(20)


def _pools() -> tuple[Pool, ...]:
    problems: list[str] = []
    pools = parse_pools("pool", [{"name": "default", "ranges": [RANGES]}], problems)
    assert not problems, problems
    return pools
