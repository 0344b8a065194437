"""A small cluster of real nodes in virtual time. Its network can lose, delay and duplicate packets."""

from __future__ import annotations

import heapq
import math
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from random import Random
from typing import Any, TypeAlias

from ring.address import parse_cidr
from ring.ring import Peer
from weaveipam.core.gossip.settings import GossipSettings
from weaveipam.core.node.former_member import restore
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.effects import (
    Channel,
    Durability,
    Effect,
    Notify,
    Persist,
    Reply,
    Report,
    Restart,
    Send,
    Stop,
)
from weaveipam.core.protocol.keyring import UNSEALED, KeyRing
from weaveipam.core.protocol.messages import Message
from weaveipam.core.protocol.notifications import Notification
from weaveipam.core.protocol.records import Born, ConfigRecord, Identity, RecordKey, StoredName
from weaveipam.core.protocol.requests import Request
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated
from weaveipam.core.protocol.requests.settings import SetEndpoint
from weaveipam.core.protocol.requests.status import (
    GetMembers,
    GetRing,
    GetStatus,
    MemberList,
    RingView,
    Status,
)
from weaveipam.core.protocol.values import (
    Allocation,
    Endpoint,
    MemberState,
    Pool,
    PoolRange,
    RingId,
)
from weaveipam.core.settings import NodeSettings
from weaveipam.core.state.settings import AllocationSettings

DELAY_S = 0.001
LATE_S = 2.0
"""The longest delay of a packet that other packets overtake."""
WAKES_MAX = 500
"""The most timers of a daemon at one moment. With more, a timer is always due."""

MakeCluster: TypeAlias = "Callable[..., Cluster]"
MakePool: TypeAlias = "Callable[..., Pool]"


def pool(name: str, cidr: str, network: str = "default") -> Pool:
    """A pool with one CIDR and no excluded addresses."""
    family, what, length = parse_cidr(cidr)
    return Pool(name, network, (PoolRange(family, what, length),))


def messages(send: Send) -> tuple[Message, ...]:
    """The messages in an unencrypted packet."""
    return codec.decode_packet(send.packet)[1]


@dataclass
class Host:
    """A host: its disk, and its node if the daemon runs."""

    settings: NodeSettings
    peer: Peer
    disk: dict[RecordKey, bytes] = field(default_factory=dict)
    synced: dict[RecordKey, bytes] = field(default_factory=dict)
    """What the disk holds after a power failure."""
    node: Any = None
    """A `Machine`, or None if the daemon is down. Tests read its internal state."""
    boots: int = 1
    clock_lag_s: float = 0.0
    """How far the host's clock is behind the cluster's, because the host was reverted with its memory."""


class Cluster:
    """Hosts by name, virtual time, and all responses and reports."""

    def __init__(self, seed: int = 1, *, loss: float = 0.0, keyring: KeyRing = UNSEALED) -> None:
        self.now = 100.0
        self.ended: set[str] = set()
        """The names of daemons that have exited on their own."""
        self.rng = Random(seed)
        self.loss = loss
        self.keyring = keyring
        """The keys with which daemons start."""
        self.preset = "test"
        """The timing preset of daemons that are added."""
        self.has_boot_ids = False
        """Whether daemons can tell a boot from a restart, and so keep a boot reserve."""
        self.late = 0.0
        """The probability that a packet is late."""
        self.hosts: dict[str, Host] = {}
        self.cut: set[str] = set()
        self.responses: dict[int, Any] = {}
        self.reports: list[tuple[str, Report]] = []
        self.notifications: list[tuple[str, Notification]] = []
        self.sent: list[tuple[str, Send]] = []
        self.drop: Callable[[str, Send], bool] = lambda _name, _send: False
        self.delay: Callable[[str, Send], float] = lambda _name, _send: 0.0
        """Additional seconds that a packet takes."""
        self.dies: Callable[[str], bool] = lambda _name: False
        """Whether a daemon crashes before its next effect."""
        self._queue: list[tuple[float, int, str, bytes, Endpoint]] = []
        self._count = 0
        self._starts = 0
        self._wake_at: dict[str, float] = {}
        self._changed: set[str] = set()
        """The names of hosts whose next wake-up may have changed."""

    def add(
        self,
        name: str,
        *,
        seeds: str = "",
        consensus: int = 0,
        join: str = "",
        pools: tuple[Pool, ...] = (),
        stays_out: bool = False,
    ) -> None:
        """Start a daemon with an empty disk. `seeds` and `join` are names separated by commas."""
        settings = NodeSettings(
            endpoint=Endpoint(name, 1),
            join=tuple(Endpoint(host, 1) for host in join.split(",") if host),
            seeds=tuple(sorted(seed for seed in seeds.split(",") if seed)),
            consensus=consensus,
            pools=pools,
            gossip=GossipSettings.preset(self.preset),
            # Only the tests that reinstall seeds let them listen for an existing cluster.
            allocation=replace(AllocationSettings.preset(self.preset), seeds_listen_s=0.0),
            keyring=self.keyring,
            stays_out=stays_out,
        )
        host = Host(settings, Peer(name, 1))
        self.hosts[name] = host
        self.start(name)

    def form(self, names: Sequence[str], *pools: Pool) -> None:
        """Start daemons with empty disks, which form a cluster together."""
        everybody = ",".join(names)
        for name in names:
            self.add(name, seeds=everybody, join=everybody, pools=pools)

    def start(self, name: str) -> None:
        """Start or restart a daemon from its disk."""
        self._changed.add(name)
        host = self.hosts[name]
        records = [codec.decode_record(data) for data in host.disk.values()]
        host.peer = next((record.peer for record in records if isinstance(record, Identity)), host.peer)
        self._starts += 1
        settings = replace(host.settings, session=self._starts.to_bytes(8, "little"))
        if self.has_boot_ids:
            settings = replace(settings, allocation=replace(settings.allocation, boot=str(host.boots)))
        host.node = restore(host.peer, settings, Random(self.rng.random()), records, self._local_now(name))

    def crash(self, name: str) -> None:
        """Stop the daemon and keep its disk."""
        self._changed.add(name)
        self.hosts[name].node = None

    def lose_power(self, name: str) -> None:
        """Stop the daemon. Its disk keeps only what was synced."""
        self.crash(name)
        self.hosts[name].disk = dict(self.hosts[name].synced)
        self.hosts[name].boots += 1

    def upgrade_from_0_1(self) -> None:
        """Start all daemons again, on disks as 0.1.0 leaves them. The next decision needs all members."""
        for name, host in self.hosts.items():
            for key, record in [(key, codec.decode_record(data)) for key, data in host.disk.items()]:
                match record:
                    case StoredName():
                        del host.disk[key]
                    case Born(genesis):
                        host.disk[key] = codec.encode_record(Born(replace(genesis, by_majority=False)))
                    case ConfigRecord(config):
                        old = replace(config, by_majority=False, statements=(), kept=())
                        host.disk[key] = codec.encode_record(ConfigRecord(old))
            host.synced = dict(host.disk)
            self.start(name)

    def readdress(self, host: str, to: str) -> None:
        """Change a host's address. If its daemon runs, it gets the new address."""
        moved = self.hosts.pop(host)
        moved.settings = replace(moved.settings, endpoint=Endpoint(to, 1))
        self.hosts[to] = moved
        if moved.node is not None:
            self.ask(to, SetEndpoint(Endpoint(to, 1)))

    def lose_disk(self, name: str) -> None:
        """Stop the daemon and delete its disk. The next daemon gets a new identity."""
        host = self.hosts[name]
        host.node, host.disk = None, {}
        host.peer = Peer(name, host.peer.incarnation + 1)

    def running(self, name: str) -> Any:
        """The node of a running daemon."""
        node = self.hosts[name].node
        assert node is not None, f"{name} does not run"
        return node

    def ask(self, name: str, request: Request, wait_s: float = 0.0) -> int:
        """Send a request to a daemon and let time pass. Returns the request's number in `responses`."""
        number = self.submit(name, request)
        self.run(wait_s)
        return number

    def submit(self, name: str, request: Request) -> int:
        """Send a request like `ask`, but fire no timer and deliver no packet afterwards."""
        self._count += 1
        number = self._count
        self._perform(name, self.running(name).request(number, request, self._local_now(name)))
        return number

    def lose(self, *kinds: type, of: str = "") -> None:
        """Drop all packets with such messages from now on: those of one daemon, or of all."""
        self.drop = lambda name, send: (
            of in ("", name) and any(isinstance(message, kinds) for message in messages(send))
        )

    def cancel(self, name: str, number: int) -> None:
        """Cancel a request, as if its client had disconnected."""
        self._perform(name, self.running(name).cancel(number, self._local_now(name)))

    def answer(self, name: str, request: Request, wait_s: float = 10.0) -> Any:
        """Returns the response to a request. Virtual time passes until it arrives."""
        number = self.ask(name, request)
        until = self.now + wait_s
        while number not in self.responses and self.now < until:
            self.run(0.05)
        return self.responses[number]

    def allocate(self, name: str, key: str, request: Allocate | None = None) -> Allocation:
        """Returns the allocation of a key. Any other response fails the test."""
        answer = self.answer(name, request or Allocate(key))
        assert isinstance(answer, Allocated), answer
        return answer.allocation

    def run(self, seconds: float, stop: Callable[[], bool] = lambda: False) -> None:
        """Let virtual time pass. It stops early after the first input that makes `stop` true."""
        self._changed = set(self.hosts)  # tests may have changed hosts directly
        self._wake_at = {}
        self.resume(seconds, stop)

    def resume(self, seconds: float, stop: Callable[[], bool]) -> None:
        """Like `run`, but faster. Since the last `run`, only requests may have changed the hosts."""
        until = self.now + seconds
        wakes: Counter[tuple[str, float]] = Counter()
        wake_at = self._wake_at
        while not stop():
            for name in self._changed:
                host = self.hosts.get(name)
                wake_at[name] = (
                    math.inf if host is None or host.node is None else host.node.wake_at + host.clock_lag_s
                )
            self._changed.clear()
            due = ((max(at, self.now), name) for name, at in wake_at.items())
            timer_at, timer = min(due, default=(math.inf, ""))
            if self._queue and self._queue[0][0] <= min(timer_at, until):
                at, _, name, packet, source = heapq.heappop(self._queue)
                self.now = max(self.now, at)
                node = self.hosts[name].node if name in self.hosts else None
                if node is not None:
                    self._perform(name, node.receive(packet, source, self._local_now(name)))
            elif timer_at <= until:
                self.now = timer_at
                wakes[timer, self.now] += 1
                assert wakes[timer, self.now] < WAKES_MAX, f"{timer} wakes for ever at {self.now}"
                self._perform(timer, self.running(timer).wake(self._local_now(timer)))
            else:
                self.now = until
                return

    def status(self, name: str) -> Status:
        """The status of a daemon."""
        answer = self.answer(name, GetStatus())
        assert isinstance(answer, Status)
        return answer

    def ring(self, name: str, ring: RingId) -> RingView:
        """A ring as a daemon sees it."""
        answer = self.answer(name, GetRing(ring))
        assert isinstance(answer, RingView), answer
        return answer

    def states(self, name: str) -> dict[str, MemberState]:
        """The states of all members in the gossip of one daemon."""
        answer = self.answer(name, GetMembers())
        assert isinstance(answer, MemberList)
        return {member.peer.name: member.state for member in answer.members if member.is_in_gossip}

    def events(self, name: str = "") -> set[str]:
        """The names of reported events: those of one daemon, or of all."""
        return {report.event for who, report in self.reports if name in ("", who)}

    def _local_now(self, name: str) -> float:
        lag_s = self.hosts[name].clock_lag_s
        return self.now - lag_s + 1e-9 if lag_s else self.now  # rounding must not leave a timer undue

    def _perform(self, name: str, effects: tuple[Effect, ...]) -> None:
        self._changed.add(name)
        for effect in effects:
            if self.dies(name):
                self.crash(name)
                return
            match effect:
                case Persist():
                    self._commit(name, effect)
                case Reply():
                    assert effect.request_id not in self.responses, "a request is answered once"
                    self.responses[effect.request_id] = effect.response
                case Report():
                    self.reports.append((name, effect))
                case Notify():
                    self.notifications.append((name, effect.notification))
                case Restart():
                    self.start(name)
                case Send():
                    self._send(name, effect)
                case Stop():
                    self.ended.add(name)
                    self.crash(name)
                    return

    def _commit(self, name: str, persist: Persist) -> None:
        for key in persist.delete:
            self.hosts[name].disk.pop(key, None)
        for record in persist.put:
            self.hosts[name].disk[record.record_key] = codec.encode_record(record)
        if persist.durability is Durability.HOST:
            self.hosts[name].synced = dict(self.hosts[name].disk)

    def _send(self, name: str, send: Send) -> None:
        self.sent.append((name, send))
        target = send.target.host
        lost = self.rng.random() < self.loss and send.channel is Channel.DATAGRAM
        apart = (name in self.cut) != (target in self.cut)
        if target not in self.hosts or lost or apart or self.drop(name, send):
            return
        copies = 2 if self.loss and self.rng.random() < self.loss else 1
        for _ in range(copies):
            self._count += 1
            at = self.now + DELAY_S * (0.5 + self.rng.random()) + self.delay(name, send)
            if self.late and self.rng.random() < self.late:
                at += LATE_S * self.rng.random()
            heapq.heappush(self._queue, (at, self._count, target, send.packet, Endpoint(name, 1)))
