"""
Thousands of mock members that real daemons can join, at the cost of a single `Node`.

Each mock member has its own identity, sockets, encryption session, profile and address ranges. One real
`Node`, the *responder*, handles the packets that are sent to any of them, and its replies are relabelled with
the member that was addressed. The responder is itself the first member, and owns all addresses that no other
member does.

A real daemon therefore sees the tables and the traffic of a large cluster, with two exceptions. It hears of
each change only once or twice, and only the responder ever grants it addresses.
"""

from __future__ import annotations

import asyncio
import resource
import time
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, replace
from functools import cached_property, partial
from itertools import count
from random import Random

from ring.ring import Peer, Run, Token
from simulations.scale.fleet import FORMED_MS, KEYRING, PORT, PRESET
from simulations.simulator.settled_cluster import SteadyState
from weaveipam.controller.manager import in_background
from weaveipam.core.gossip.gossip import Gossip
from weaveipam.core.gossip.member_digest import PLACES
from weaveipam.core.gossip.seal import OVERHEAD_BYTES, SESSION_BYTES, Seal
from weaveipam.core.gossip.settings import GossipSettings
from weaveipam.core.node.node import Node
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.effects import DATAGRAM_BYTES_MAX, Channel, Effect, Reply, Send
from weaveipam.core.protocol.messages import Header, Message
from weaveipam.core.protocol.messages.anti_entropy import MemberShare, Ownership
from weaveipam.core.protocol.messages.identity import WitnessRequest
from weaveipam.core.protocol.messages.membership import Ack, Ping, Rumour
from weaveipam.core.protocol.messages.profiles import Profile, ProfileUpdate
from weaveipam.core.protocol.messages.remote import RemoteRequest, RemoteResponse
from weaveipam.core.protocol.messages.transfer import SpaceRequest
from weaveipam.core.protocol.records import Owned
from weaveipam.core.protocol.requests.remote import GetReport, MemberReport
from weaveipam.core.protocol.values import ClusterGenesis, Endpoint, MemberState, Pool, RingId
from weaveipam.core.settings import NodeSettings
from weaveipam.core.state.settings import AllocationSettings
from weaveipam.daemon.transport import Transport
from weaveipam.errors import PeerError

RANGES_PER_MEMBER, RANGE_ADDRESSES = 2, 32
"""The number and size of each member's ranges in the first pool. Each range needs one route."""
TICK_S = 0.05
"""Seconds between two runs of the responder's timers."""


@dataclass(slots=True)
class _Mock:
    peer: Peer
    endpoint: Endpoint
    seal: Seal
    transport: Transport | None = None
    """None while the member is down."""
    profile_version: int = 0


class MockMembers:
    """
    A cluster of mock members that formed long ago. It encrypts with `KEYRING`, and responds inside `running`.

    Args:
        hosts: The IP address of each member, by name. This process must be able to bind all of them.
        pools: The cluster's pools. Every member owns a part of the first one.
    """

    def __init__(self, hosts: Mapping[str, str], pools: Sequence[Pool]) -> None:
        self._rng = Random(0)
        self._mocks: dict[str, _Mock] = {}
        self._endpoints: dict[Endpoint, _Mock] = {}
        self._daemons: dict[Peer, Endpoint] = {}
        """The real daemons that have contacted a member."""
        self._responder, *others = [self._add(name, host) for name, host in hosts.items()]
        me = self._responder.peer
        genesis = ClusterGenesis(self._rng.randbytes(16), (me,), tuple(sorted(pools, key=lambda it: it.name)))
        self.cluster_id = codec.cluster_id(genesis)
        self._ring = RingId(pools[0].network, pools[0].ranges[0].family)
        self._runs = {mock.peer.name: [*_runs_of(mock.peer, pools[0], number, len(others))]
                      for number, mock in enumerate(others)}  # fmt: skip
        """The ranges that each member has not given away yet."""
        self.samples = {
            runs[-1].start: name for name, runs in [*self._runs.items()][:: 1 + len(others) // 10]
        }
        """The owners of some addresses, including one of every transferred range."""
        owned = [Owned(self._ring, run) for runs in self._runs.values() for run in runs]
        owned += _remainder(me, pools, len(owned) * RANGE_ADDRESSES)
        settled = SteadyState(genesis, [(mock.peer, mock.endpoint) for mock in self._mocks.values()], owned)
        settings = NodeSettings(
            endpoint=self._responder.endpoint,
            gossip=GossipSettings.preset(PRESET),
            allocation=replace(AllocationSettings.preset(PRESET), sync_wait_s=0.0, listen_s=0.0),
        )
        records = (*settled.common, *settled.own(me))
        self._node = Node.restore(me, settings, self._rng, records, time.monotonic(), self._make_gossip)
        self._node.wake(time.monotonic())
        self._tell_responder(others[0], [MemberShare(0, PLACES, False, settled.rumours)])

    def _make_gossip(self, *arguments: object, **options: object) -> Gossip:
        self._gossip = Gossip(*arguments, **options)  # type: ignore[arg-type]  # passed through unchanged
        return self._gossip

    def _add(self, name: str, host: str) -> _Mock:
        peer = Peer(name, FORMED_MS + len(self._mocks) << 20)
        mock = _Mock(peer, Endpoint(host, PORT), Seal(KEYRING, self._rng.randbytes(SESSION_BYTES)))
        self._mocks[name] = self._endpoints[mock.endpoint] = mock
        return mock

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Keeps the members responding for the duration of the `with` block."""
        limits = resource.getrlimit(resource.RLIMIT_NOFILE)
        async with AsyncExitStack() as stack:
            resource.setrlimit(resource.RLIMIT_NOFILE, (limits[1], limits[1]))  # two sockets per member
            stack.callback(resource.setrlimit, resource.RLIMIT_NOFILE, limits)
            stack.push_async_callback(lambda: asyncio.gather(*map(_close, self._mocks.values())))
            for mock in self._mocks.values():
                await self._open(mock)
            await stack.enter_async_context(in_background(self._run_timers()))
            await stack.enter_async_context(in_background(self._ping_daemons()))
            yield

    def profile_of(self, name: str) -> bytes:
        """Returns the profile that a member has published, or empty bytes if none has arrived."""
        member = self._gossip.members.get(name)
        return self._gossip.profiles.of(member.peer) if member else b""

    # Changes. The real daemons hear of them immediately.

    def publish(self, name: str, content: bytes, *, is_pushed: bool = True) -> None:
        """Replaces a member's profile. Without `is_pushed`, the daemons fetch it by anti-entropy."""
        mock = self._mocks[name]
        mock.profile_version += 1
        profile = Profile(mock.peer, mock.profile_version, content)
        if is_pushed:
            self._spread(ProfileUpdate(profile))
        else:
            self._tell_responder(self._messenger, [profile])

    def transfer(self, donor: str, receiver: str) -> None:
        """Transfers half of one of the donor's initial ranges to another member."""
        run, owner = self._runs[donor].pop(), self._mocks[receiver].peer
        granted = Run(run.start + run.size // 2, run.stop, Token(0, 2), owner, run.owner)
        self.samples[granted.start] = receiver
        self._spread(Ownership(self._ring, (granted,)))

    async def join(self, name: str, host: str) -> None:
        """Adds a member that has neither a profile nor addresses yet."""
        mock = self._add(name, host)
        await self._open(mock)
        self._spread(Rumour(mock.peer, mock.endpoint, MemberState.ALIVE, 0))

    async def fail(self, name: str) -> None:
        """Closes a member's sockets, and declares it suspect and then dead."""
        await _close(self._mocks[name])
        member = self._gossip.members.get(name)
        assert member is not None
        self._spread(replace(member.rumour(), state=MemberState.SUSPECT))
        await asyncio.sleep(0.3)
        self._spread(replace(member.rumour(), state=MemberState.DEAD))

    @property
    def _messenger(self) -> _Mock:
        """The member that delivers changes. The responder would ignore packets from itself."""
        return self._mocks[next(iter(self._runs))]

    def _spread(self, message: Message) -> None:
        for endpoint in self._daemons.values():
            self._send(self._messenger, endpoint, [message], Channel.DATAGRAM)
        self._tell_responder(self._messenger, [message])

    # Packets

    async def _open(self, mock: _Mock) -> None:
        mock.transport = await Transport.open(mock.endpoint, partial(self._receive, mock))

    async def _run_timers(self) -> None:
        while True:
            if self._node.wake_at <= time.monotonic():
                self._perform(self._node.wake(time.monotonic()))
            await asyncio.sleep(TICK_S)

    async def _ping_daemons(self) -> None:
        """Pings each daemon once per probe interval, which is the average in a cluster of any size."""
        for number in count():
            await asyncio.sleep(GossipSettings.preset(PRESET).probe_interval_s)
            sender = self._rng.choice([*self._mocks.values()])
            fingerprint = self._node._anti_entropy.fingerprint  # noqa: SLF001 - no request exposes it
            for peer, endpoint in self._daemons.items():
                self._send(sender, endpoint, [Ping(number, peer, fingerprint)], Channel.DATAGRAM)

    def _receive(self, mock: _Mock, packet: bytes, _source: Endpoint) -> None:
        """Passes a real daemon's packet to the responder, and sends the replies in the name of `mock`."""
        try:
            header, messages = codec.WIRE.decode_content(mock.seal.open(packet)[0])
        except PeerError:  # a daemon uses a random key until it has read the Secret
            return
        if header.cluster_id == self.cluster_id:
            self._daemons[header.sender] = header.endpoint
        if isinstance(first := next(iter(messages), None), RemoteRequest) and first.report == GetReport():
            # All members get this request at once, which is too much for one `Node`.
            self._send(
                mock, header.endpoint, [RemoteResponse(first.request, report=self._report)], Channel.DATAGRAM
            )
            return
        messages = tuple(_readdress(message, self._responder.peer) for message in messages)
        # Only the responder can grant addresses.
        sender = self._responder if any(isinstance(it, SpaceRequest) for it in messages) else mock
        packet = codec.plain_packet(codec.encode_content(header, messages))
        self._perform(self._node.receive(packet, header.endpoint, time.monotonic()), sender, header.endpoint)
        for message in messages:
            if isinstance(message, Rumour):
                self._refute(message)

    @cached_property
    def _report(self) -> MemberReport:
        """The responder's first report of its pool usage, which every member repeats."""
        effects = self._node.request(0, GetReport(), time.monotonic())
        self._perform(effects)
        (report,) = (effect.response for effect in effects if isinstance(effect, Reply))
        assert isinstance(report, MemberReport)
        return report

    def _refute(self, rumour: Rumour) -> None:
        """Refutes the suspicion of a running member, which a daemon raises if this process has stalled."""
        mock, member = self._mocks.get(rumour.peer.name), self._gossip.members.get(rumour.peer.name)
        if mock and mock.transport and member and member.state is not MemberState.ALIVE:
            self._spread(Rumour(mock.peer, mock.endpoint, MemberState.ALIVE, member.refutation + 1))

    def _tell_responder(self, sender: _Mock, messages: Sequence[Message]) -> None:
        packet = codec.plain_packet(self._encode(sender, messages))
        self._perform(self._node.receive(packet, sender.endpoint, time.monotonic()))

    def _perform(
        self, effects: Iterable[Effect], addressed: _Mock | None = None, asker: Endpoint | None = None
    ) -> None:
        """Sends the responder's packets: those for `asker` in the name of `addressed`, and others as is."""
        for send in (effect for effect in effects if isinstance(effect, Send)):
            messages = codec.WIRE.decode_packet(send.packet)[1]
            mock = self._endpoints.get(send.target)
            if mock is None:
                sender = addressed if addressed and send.target == asker else self._responder
                self._send(sender, send.target, messages, send.channel)
            elif mock.transport and isinstance(ping := next(iter(messages), None), Ping):
                self._tell_responder(mock, [Ack(ping.probe, None, ping.fingerprint)])

    def _send(self, sender: _Mock, target: Endpoint, messages: Sequence[Message], channel: Channel) -> None:
        content = self._encode(sender, messages)
        if len(content) + OVERHEAD_BYTES > DATAGRAM_BYTES_MAX:  # the sender's header may be longer
            channel = Channel.STREAM
        if sender.transport:
            packet = sender.seal.seal(content, stream=channel is Channel.STREAM)
            sender.transport.send(Send(target, packet, channel))

    def _encode(self, sender: _Mock, messages: Sequence[Message]) -> bytes:
        header = Header(self.cluster_id, sender.peer, sender.endpoint, codec.WIRE_VERSION)
        return codec.encode_content(header, messages)


def _readdress(message: Message, receiver: Peer) -> Message:
    """Replaces the receiver in the messages that only their named receiver responds to."""
    if isinstance(message, Ping):
        return replace(message, target=receiver)
    if isinstance(message, WitnessRequest):
        return replace(message, witness=receiver.name)
    return message


async def _close(mock: _Mock) -> None:
    transport, mock.transport = mock.transport, None
    if transport:
        await transport.close()


def _runs_of(owner: Peer, pool: Pool, number: int, members: int) -> Iterator[Run]:
    """Yields a member's ranges, which are not adjacent, so that their routes cannot be aggregated."""
    for lap in range(RANGES_PER_MEMBER):
        start = pool.ranges[0].range.start + (lap * members + number) * RANGE_ADDRESSES
        yield Run(start, start + RANGE_ADDRESSES, Token(0, 1), owner, owner)


def _remainder(owner: Peer, pools: Sequence[Pool], divided: int) -> Iterator[Owned]:
    """Yields the ownership of all pools, except for the first `divided` addresses of the first pool."""
    for pool in pools:
        (part,) = pool.ranges
        start = part.range.start + (divided if pool is pools[0] else 0)
        yield Owned(RingId(pool.network, part.family), Run(start, part.range.stop, Token(0, 1), owner, owner))
