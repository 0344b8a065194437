"""
Packs messages into as few packets as possible, and decodes packets.

Small messages travel in datagrams, whose spare room is filled with gossip. Large ones travel on a stream. A
configuration with many pools is encoded incrementally over several inputs, so that it does not stall the
node.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence

from ring.ring import Peer
from weaveipam.core.gossip.gossip import Gossip
from weaveipam.core.gossip.packet_security import PacketSecurity
from weaveipam.core.gossip.seal import OVERHEAD_BYTES
from weaveipam.core.gossip.versions import Versions
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.effects import DATAGRAM_BYTES_MAX, Channel, Send
from weaveipam.core.protocol.keyring import Key
from weaveipam.core.protocol.messages import UNFORMED, Header, Message
from weaveipam.core.protocol.messages.names import NameRequest
from weaveipam.core.protocol.messages.voting import Accept, ConfigShare, Prepare
from weaveipam.core.protocol.values import Endpoint

BULK_BYTES = 8 * DATAGRAM_BYTES_MAX
"""The total size above which messages to one target use a stream, for flow control and retransmission."""
ENCODE_BATCH = 200
"""The number of pools in a configuration, or of messages after it, that are encoded in one increment."""
UNFINISHED_MAX = 64
"""The most packets that can await incremental encoding. Further ones are dropped, and requested again."""
BROADCASTS_MAX = 4
"""The size of the cache for `Prepare`, `Accept` and `NameRequest`, which differ between receivers."""


class Packets:
    """
    The encoder and decoder for the packets of one node.

    Args:
        me: The identity of this daemon.
        endpoint: The endpoint at which other members reach this daemon.
        security: Encrypts and decrypts packets.
        gossip: Supplies the updates to piggyback on datagrams, once the node belongs to a cluster.
    """

    def __init__(self, me: Peer, endpoint: Endpoint, security: PacketSecurity, gossip: Gossip) -> None:
        self._me = me
        self._endpoint = endpoint
        self._security = security
        self._gossip = gossip
        self.versions = Versions()
        self._cluster_id = UNFORMED
        self._unfinished: dict[tuple[Endpoint, int], Iterator[Sequence[Send] | None]] = {}
        """The incremental encoders in progress, by target and number of messages."""
        self._broadcast_cache: deque[tuple[Message, bytes]] = deque(maxlen=BROADCASTS_MAX)
        """The most recently encoded messages of these kinds, each with its bytes."""
        self.set_cluster_id(UNFORMED)

    def set_cluster_id(self, cluster_id: bytes) -> None:
        """Sets the cluster ID in the header of all subsequent packets."""
        self._cluster_id = cluster_id
        self._header = codec.encode_header(Header(cluster_id, self._me, self._endpoint, codec.WIRE_VERSION))
        self._formed = cluster_id != UNFORMED

    def move(self, endpoint: Endpoint) -> None:
        """Sets the endpoint in the header of all subsequent packets."""
        self._endpoint = endpoint
        self.set_cluster_id(self._cluster_id)

    def read(
        self, packet: bytes, share: codec.Share | None = None
    ) -> tuple[Header, tuple[Message, ...], Key]:
        """
        Decrypts and decodes a packet, and returns its header, its messages and the key that encrypted it.

        Raises:
            VersionError: The sender has another wire version. Call `versions.reject`.
            PeerError: The bytes are not a valid packet. The exception contains a short reason.
        """
        content, key = self._security.open(packet)
        header, messages = codec.decode_content(content, share)
        self.versions.accept(header)
        return header, messages, key

    def sends(self, target: Endpoint, messages: Sequence[Message], *, stream: bool = False) -> Iterator[Send]:
        """
        Yields the packets for messages to one target, in order. Without messages, yields an empty datagram.

        If the messages include a large configuration, nothing is yielded, and `send_unfinished` returns the
        packet later.

        Args:
            target: The receiver.
            messages: The messages to send.
            stream: Whether to use a stream. Messages that exceed `BULK_BYTES` in total always use one.
        """
        if any(type(item) is ConfigShare and len(item.config.pools) > ENCODE_BATCH for item in messages):
            if len(self._unfinished) < UNFINISHED_MAX:
                self._unfinished.setdefault(
                    (target, len(messages)), self._encode_incrementally(target, messages)
                )
            return
        yield from self._pack(target, [*map(self._encode, messages)], stream=stream)

    def _encode(self, message: Message) -> bytes:
        """
        Encodes a message, with a cache for the large ones that several members get.

        A ballot sends the same message to every member, and that message can list all members. An owner sends
        the same records to every elector.
        """
        if type(message) not in {Prepare, Accept, NameRequest}:
            return codec.encode_message(message)
        # The cache is not a dict, because hashing would read the whole message, whereas `==` skips the parts
        # that are identical objects.
        for cached_message, entry in self._broadcast_cache:
            if cached_message == message:
                return entry
        entry = codec.encode_message(message)
        self._broadcast_cache.appendleft((message, entry))
        return entry

    @property
    def has_unfinished(self) -> bool:
        """Whether a packet is waiting for `send_unfinished` to encode it."""
        return bool(self._unfinished)

    def send_unfinished(self) -> Sequence[Send]:
        """Encodes the next increment of a large packet, and returns the packet once it is complete."""
        key = next(iter(self._unfinished), None)
        if key is None or not (sends := next(self._unfinished[key])):
            return ()
        del self._unfinished[key]
        return sends

    def _encode_incrementally(
        self, target: Endpoint, messages: Sequence[Message]
    ) -> Iterator[Sequence[Send] | None]:
        """Encodes a large packet incrementally. Yields None after each increment, and finally the packet."""
        entries = []
        for count, message in enumerate(messages, 1):
            if isinstance(message, ConfigShare):
                entries.append((yield from codec.encode_incrementally(message, ENCODE_BATCH)))
            else:
                entries.append(codec.encode_message(message))
            if count % ENCODE_BATCH == 0 or len(entries[-1]) > BULK_BYTES:
                yield None
        yield [*self._pack(target, entries, stream=True)]

    def _pack(self, target: Endpoint, entries: list[bytes], *, stream: bool) -> Iterator[Send]:
        """Yields the packets for messages that are already encoded."""
        if stream or sum(map(len, entries)) > BULK_BYTES:
            if entries:
                # No legitimate request needs more than one packet. Anything that is truncated here is
                # repaired by a later comparison.
                yield self._packet(target, entries[: codec.MESSAGES_MAX], Channel.STREAM)
            return
        batch: list[bytes] = []
        for entry in entries:
            if batch and self._room(batch) < len(entry):
                yield self._datagram(target, batch)
                batch = []
            batch.append(entry)
        yield self._datagram(target, batch)

    def _datagram(self, target: Endpoint, entries: list[bytes]) -> Send:
        """Builds a datagram and fills its spare room with gossip, or uses a stream if it is too long."""
        room = self._room(entries)
        if room < 0:
            return self._packet(target, entries, Channel.STREAM)
        if self._formed:
            entries += map(codec.encode_message, self._gossip.piggyback(room))
        return self._packet(target, entries, Channel.DATAGRAM)

    def _room(self, entries: list[bytes]) -> int:
        """Returns the bytes left in a datagram with these messages, which is negative if they do not fit."""
        overhead_bytes = OVERHEAD_BYTES + codec.FRAME_BYTES + len(self._header)
        return DATAGRAM_BYTES_MAX - overhead_bytes - sum(map(len, entries))

    def _packet(self, target: Endpoint, entries: Sequence[bytes], channel: Channel) -> Send:
        content = codec.join_content([self._header, *entries])
        return Send(target, self._security.seal(content, stream=channel is Channel.STREAM), channel)
