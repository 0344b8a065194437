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
from functools import partial
from itertools import count
from random import Random
from typing import NamedTuple

from ring.ring import Peer, Run, Token
from simulations.scale.fleet import KEYRING, PORT, PRESET
from simulations.simulator.world.settled_cluster import SteadyState
from weaveipam.core.gossip.gossip import Gossip
from weaveipam.core.gossip.member_digest import PLACES
from weaveipam.core.gossip.seal import OVERHEAD_BYTES, SESSION_BYTES, Seal
from weaveipam.core.gossip.settings import GossipSettings
from weaveipam.core.node.node import Node
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.decisions import Ballot, RingRanges
from weaveipam.core.protocol.effects import DATAGRAM_BYTES_MAX, Channel, Effect, Reply, Send
from weaveipam.core.protocol.messages import Header, Message
from weaveipam.core.protocol.messages.anti_entropy import MemberShare, Ownership
from weaveipam.core.protocol.messages.identity import WitnessRequest
from weaveipam.core.protocol.messages.membership import Ack, Ping, Rumour
from weaveipam.core.protocol.messages.profiles import Profile, ProfileUpdate
from weaveipam.core.protocol.messages.remote import RemoteRequest, RemoteResponse
from weaveipam.core.protocol.messages.transfer import Grant, SpaceRequest
from weaveipam.core.protocol.messages.voting import Prepare, Promise
from weaveipam.core.protocol.records import Owned
from weaveipam.core.protocol.requests import Request, Response
from weaveipam.core.protocol.requests.settings import Setting
from weaveipam.core.protocol.requests.status import FormationStatus, GetFormationStatus
from weaveipam.core.protocol.values import ClusterGenesis, Endpoint, MemberState, Pool, RingId
from weaveipam.core.settings import NodeSettings
from weaveipam.core.state.extent import merge_spans
from weaveipam.core.state.settings import AllocationSettings
from weaveipam.daemon.transport.transport import Transport
from weaveipam.errors import PeerError
from weaveipam.system.tasks import in_background

RANGES_PER_MEMBER, RANGE_ADDRESSES = 3, 32
"""
The number and size of each member's ranges. Each range needs one route.

The number is what `simulations.bench.routes` has measured in its largest cluster, rounded up.
"""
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


class _Packet(NamedTuple):
    target: Endpoint
    messages: Sequence[Message]
    channel: Channel = Channel.DATAGRAM


class MockMembers:
    """
    A cluster of mock members that formed long ago. It encrypts with `KEYRING`, and responds inside `running`.

    Args:
        hosts: The IP address of each member, by name. This process must be able to bind all of them.
        pool: The pool for pods, which has a single range. Every member owns a part of it.
        services: The pool for Services, which has a single range. See `grant_service_pool`.
    """

    def __init__(self, hosts: Mapping[str, str], pool: Pool, services: Pool) -> None:
        self._rng = Random(0)
        self._mocks: dict[str, _Mock] = {}
        self._endpoints: dict[Endpoint, _Mock] = {}
        self._daemons: dict[Peer, Endpoint] = {}
        """The real daemons that have contacted a member."""
        self._replies: dict[bytes, list[_Packet]] = {}
        """The replies to the packets of this tick, by content, because daemons send many members the same."""
        self._vacated: dict[tuple[Ballot, int], Sequence[RingRanges]] = {}
        """The addresses that each round of a ballot has asked the members to withhold."""
        self._responder, *others = [self._add(name, host) for name, host in hosts.items()]
        me = self._responder.peer
        genesis = ClusterGenesis(
            self._rng.randbytes(16), (me,), tuple(sorted((pool, services), key=lambda it: it.name))
        )
        self.cluster_id = codec.cluster_id(genesis)
        self._ring = RingId(pool.network, pool.ranges[0].family)
        self._runs = {mock.peer.name: [*_runs_of(mock.peer, pool, number, len(others))]
                      for number, mock in enumerate(others)}  # fmt: skip
        """The ranges that each member has not given away yet."""
        self.samples = {
            runs[-1].start: name for name, runs in [*self._runs.items()][:: 1 + len(others) // 10]
        }
        """The owners of some addresses, including one of every transferred range."""
        owned = [Owned(self._ring, run) for runs in self._runs.values() for run in runs]
        whole = pool.ranges[0].range
        rest = Run(whole.start + len(owned) * RANGE_ADDRESSES, whole.stop, Token(0, 1), me, me)
        whole, owner = services.ranges[0].range, self._messenger.peer
        self._service_run = Run(whole.start, whole.stop, Token(0, 1), owner, owner)
        owned += [Owned(self._ring, rest), Owned(self._ring, self._service_run)]
        settled = SteadyState(genesis, [(mock.peer, mock.endpoint) for mock in self._mocks.values()], owned)
        settings = NodeSettings(
            endpoint=self._responder.endpoint,
            gossip=GossipSettings.preset(PRESET),
            allocation=replace(
                AllocationSettings.preset(PRESET), sync_wait_s=0.0, listen_s=0.0, guards_service_pools=True
            ),
        )
        records = (*settled.common, *settled.own(me))
        self._node = Node.restore(me, settings, self._rng, records, time.monotonic(), self._make_gossip)
        self._node.wake(time.monotonic())
        self._tell_responder(others[0], [MemberShare(0, PLACES, False, settled.rumours)])

    def _make_gossip(self, *arguments: object, **options: object) -> Gossip:
        self._gossip = Gossip(*arguments, **options)  # type: ignore[arg-type]  # passed through unchanged
        return self._gossip

    def _add(self, name: str, host: str) -> _Mock:
        # An incarnation starts with its time of creation, which the controller expects after its Node's.
        peer = Peer(name, round(time.time() + 3600) * 1000 << 20)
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

    async def ask(self, name: str, request: Request) -> Response:
        """Responds to a query as a member's own daemon would. Changes of settings are ignored."""
        response = self._query(GetFormationStatus() if isinstance(request, Setting) else request)
        if isinstance(response, FormationStatus):
            return replace(response, peer=self._mocks[name].peer, endpoint=self._mocks[name].endpoint)
        return response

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

    def grant_service_pool(self, name: str) -> None:
        """Transfers the whole Service pool to a real daemon, because mock members ignore requests."""
        ((peer, endpoint),) = (daemon for daemon in self._daemons.items() if daemon[0].name == name)
        run = Run(self._service_run.start, self._service_run.stop, Token(0, 2), peer, self._messenger.peer)
        self._send(self._messenger, endpoint, [Grant(1, 0, self._ring, (run,))], Channel.STREAM)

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
            self._replies.clear()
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
        """Responds to a real daemon's packet in the name of `mock`."""
        try:
            content, _ = mock.seal.open(packet)
        except PeerError:  # a daemon uses a random key until it has read the Secret
            return
        if content not in self._replies:
            self._replies[content] = self._respond(content)
        for reply in self._replies[content]:
            messages = [
                self._promise_of(mock, it) if isinstance(it, Promise) else it for it in reply.messages
            ]
            # Without the roster, a promise fits into a datagram.
            is_promise = any(isinstance(message, Promise) for message in messages)
            self._send(mock, reply.target, messages, Channel.DATAGRAM if is_promise else reply.channel)

    def _promise_of(self, mock: _Mock, promise: Promise) -> Promise:
        """Turns the responder's promise into that of `mock`, with its own addresses and role."""
        acceptor = self._node._decisions.acceptor  # noqa: SLF001 - no request exposes it
        owned = merge_spans(
            RingRanges(span.ring, (run.range,))
            for span in self._vacated[promise.ballot, promise.asked]
            for addresses in span.ranges
            for run in acceptor.rings[span.ring].within(addresses)
            if run.owner == mock.peer
        )
        roster = promise.roster if mock.peer in acceptor.state.config.electors else ()
        return replace(promise, owned=owned, roster=roster)

    def _respond(self, content: bytes) -> list[_Packet]:
        """Passes the content of a packet to the responder, and returns the replies to its sender."""
        header, messages = codec.decode_content(content)
        if header.cluster_id == self.cluster_id:
            self._daemons[header.sender] = header.endpoint
        if isinstance(first := next(iter(messages), None), RemoteRequest):
            return self._respond_to_query(header, first)
        readdressed = tuple(_readdress(message, self._responder.peer) for message in messages)
        if readdressed != messages:
            content = codec.encode_content(header, readdressed)
        effects = self._node.receive(codec.plain_packet(content), header.endpoint, time.monotonic())
        # Only the responder can grant addresses, so it does that in its own name.
        is_request_for_space = any(isinstance(message, SpaceRequest) for message in messages)
        replies = self._perform(effects, None if is_request_for_space else header.endpoint)
        for message in messages:
            if isinstance(message, Rumour):
                self._refute(message)
            elif isinstance(message, Prepare):
                self._vacated[message.ballot, message.asked] = message.vacates
        return replies

    def _respond_to_query(self, header: Header, query: RemoteRequest) -> list[_Packet]:
        """Responds to a query that all members get at once, which is too often to ask the responder."""
        key = codec.encode_content(header, [replace(query, request=0)])
        if key not in self._replies:
            effects = self._node.receive(codec.plain_packet(key), header.endpoint, time.monotonic())
            self._replies[key] = self._perform(effects, header.endpoint)
        return [
            reply._replace(messages=[replace(message, request=query.request)])
            for reply in self._replies[key]
            for message in reply.messages
            if isinstance(message, RemoteResponse)
        ]

    def _query(self, request: Request) -> Response:
        effects = self._node.request(0, request, time.monotonic())
        self._perform(effects)
        (response,) = (effect.response for effect in effects if isinstance(effect, Reply))
        return response

    def _refute(self, rumour: Rumour) -> None:
        """Refutes the suspicion of a running member, which a daemon raises if this process has stalled."""
        mock, member = self._mocks.get(rumour.peer.name), self._gossip.members.get(rumour.peer.name)
        if mock and mock.transport and member and member.state is not MemberState.ALIVE:
            self._spread(Rumour(mock.peer, mock.endpoint, MemberState.ALIVE, member.refutation + 1))

    def _tell_responder(self, sender: _Mock, messages: Sequence[Message]) -> None:
        packet = codec.plain_packet(self._encode(sender, messages))
        self._perform(self._node.receive(packet, sender.endpoint, time.monotonic()))

    def _perform(self, effects: Iterable[Effect], asker: Endpoint | None = None) -> list[_Packet]:
        """Sends the responder's packets, except for those to `asker`, which it returns."""
        replies = []
        for send in (effect for effect in effects if isinstance(effect, Send)):
            packet = _Packet(send.target, codec.decode_packet(send.packet)[1], send.channel)
            mock = self._endpoints.get(send.target)
            if send.target == asker:
                replies.append(packet)
            elif mock is None:
                self._send(self._responder, *packet)
            elif mock.transport and isinstance(ping := next(iter(packet.messages), None), Ping):
                self._tell_responder(mock, [Ack(ping.probe, None, ping.fingerprint)])
        return replies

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
