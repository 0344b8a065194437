"""
Encodes and decodes packets and records. The only module that imports msgpack.

The content of a packet is one version byte and a msgpack array `[header, message, ...]`. A message is `[tag,
field, ...]`. In an unencrypted packet four bytes of checksum follow the version byte. A record is one
version byte, eight bytes of digest and a msgpack array `[tag, field, ...]`.

To change a message, raise `WIRE_VERSION`. A new message has a new tag, and that version as its `SINCE`. A new
field has a default and `Since`, and stands after the other fields of its class. A `Wire` reads and writes
this version and the one before, for which it leaves out what is new. If a value has another meaning without a
new field, give that field `Mark.NEEDED` too. A message with such a value is then not sent in the version
before. The frame and the header never change, except for new last fields of the header. Give new fields of a
`ClusterGenesis` `Mark.UNHASHED`.

To change a record, append a field with a default. The default then never changes, as last fields with their
defaults are not written. List a new kind of record in `OPTIONAL_KINDS`. Anything else that the previous
release cannot read is written one release after the first one that reads it. So users can go back by one.

Use arrays, integers, text, bytes, booleans and None. Maps and extension types are refused.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cache, lru_cache
from hashlib import blake2b
from itertools import pairwise
from typing import Any, get_args
from zlib import crc32

import msgpack

from ring.limits import NAME_BYTES_MAX
from ring.ring import Peer, Run
from weaveipam.core.protocol import records
from weaveipam.core.protocol.effects import STREAM_BYTES_MAX
from weaveipam.core.protocol.fields import (
    ENTRIES_MAX,
    U64_MAX,
    Codec,
    Style,
    UnsayableError,
    codec_of,
    marked,
    versions_of,
)
from weaveipam.core.protocol.marks import Mark
from weaveipam.core.protocol.messages import (
    Header,
    Message,
    anti_entropy,
    forming,
    identity,
    membership,
    names,
    profiles,
    remote,
    transfer,
    voting,
)
from weaveipam.core.protocol.messages.anti_entropy import Ownership
from weaveipam.core.protocol.messages.membership import Rumour
from weaveipam.core.protocol.records import Record
from weaveipam.core.protocol.requests.history import HistoryEntry
from weaveipam.core.protocol.values import ClusterGenesis, Endpoint, Pool, RingId
from weaveipam.errors import OtherReleaseError, PeerError, StorageError

WIRE_VERSION = 4
"""
First byte of a packet's content, below 128 (see `gossip.seal`).

Only this version and the one before are read.
"""

CHECKSUM_BYTES = 4
"""
Length of the CRC-32 over all that follows, in network order. Only in unencrypted packets.

UDP's 16 bits and network adapters let some errors through. All members would accept a flipped bit in a run
or in an incarnation, for good. It does not protect against attackers.
"""

RECORD_VERSION = 1
"""First byte of every record."""

RECORD_DIGEST_BYTES = 8
"""Length of blake2b over version and body. One damaged record in 2^64 is not detected."""

MESSAGES_MAX = (1 << 16) - 2
"""Messages of one packet: the highest two-byte count, without the header."""

FRAME_BYTES = 1 + 3
"""Bytes of the content besides its entries: the version, and the head of the array."""

SHARED_MAX = 1 << 14
"""Messages whose bytes are cached, and the reverse; some 10 MB if full."""

_SHARED_BYTES_MAX = 256
"""Longest message that is cached: any rumour without a very long name, or a few runs."""

_MESSAGES: Mapping[int, type] = {
    1: membership.Ping,
    2: membership.Ack,
    3: membership.PingRequest,
    4: membership.Rumour,
    5: anti_entropy.Ownership,
    6: anti_entropy.Sync,
    7: transfer.SpaceRequest,
    8: transfer.Grant,
    9: transfer.GrantAck,
    10: transfer.SpaceRefusal,
    11: forming.Inquiry,
    12: forming.InquiryReply,
    13: membership.Nack,
    14: anti_entropy.TableDigest,
    15: anti_entropy.RingShare,
    16: anti_entropy.MemberShare,
    17: anti_entropy.Synced,
    45: transfer.PieceSurvey,
    46: transfer.PieceFindings,
    47: transfer.PieceRequest,
    50: voting.AdmissionRequest,
    51: voting.AdmissionVote,
    52: voting.Prepare,
    53: voting.Promise,
    54: voting.Declined,
    55: voting.Accept,
    56: voting.Accepted,
    57: voting.Decided,
    58: voting.ConfigShare,
    59: voting.RemovalNotice,
    90: voting.ConfigSum,
    91: voting.Candidacy,
    92: voting.CandidacyQuery,
    63: voting.NamePageQuery,
    64: voting.NamePage,
    65: voting.Listing,
    30: identity.WitnessRequest,
    31: identity.WitnessReply,
    32: identity.DuplicateNotice,
    33: identity.PresenceQuery,
    34: identity.PresenceReply,
    40: transfer.LeaveNotice,
    41: transfer.LeaveNoticeAck,
    42: transfer.LeaveCancelled,
    43: transfer.CordonNotice,
    44: transfer.CordonNoticeAck,
    61: names.NameRequest,
    62: names.NameReply,
    70: remote.RemoteRequest,
    71: remote.RemoteResponse,
    80: profiles.Profile,
    81: profiles.ProfileNews,
    82: profiles.ProfileSum,
    83: profiles.ProfileQuery,
}
"""
Tags of messages. A tag is never used again for another message.

Version 1 also had 20 to 23, 35 to 39 and 60.
"""

_RECORDS: Mapping[int, type] = {
    1: records.Identity,
    2: records.Born,
    3: records.KnownPeer,
    20: records.BirthVote,
    4: records.Owned,
    5: records.Leased,
    6: records.Cooling,
    7: records.PendingGrant,
    8: records.Frozen,
    50: records.ConfigRecord,
    51: records.Admitted,
    52: records.RosterEntry,
    53: records.Promised,
    54: records.Voted,
    55: records.StoredName,
    56: records.ConfigHead,
    57: records.ConfigPool,
    58: records.ConfigNetwork,
    64: records.EndedName,
    65: records.NamesListed,
    66: records.Recalled,
    67: records.Adopting,
    30: records.RollbackMark,
    35: records.Lent,
    40: records.Leaving,
    41: records.Left,
    42: records.Departing,
    90: records.Cooled,
}
"""Tags of records. A tag is never used again for another record."""

OPTIONAL_KINDS = frozenset(
    kind.__name__
    for kind in (records.StoredName, records.EndedName, records.NamesListed, records.Cooled, records.Recalled)
)
"""
Kinds of records, as in `RecordKey`, that a release may not know. A released kind never changes sides.

The store keeps them apart. A release that does not know one starts without it, and leaves it as it is.
"""


def _tagged(classes: Mapping[int, type], style: Style) -> tuple[dict[type, int], dict[int, Codec]]:
    """The tag of each class, and the codec of each tag, without those that the version lacks."""
    known = {tag: of for tag, of in classes.items() if of.__name__ not in style.lacking}
    return {of: tag for tag, of in known.items()}, {tag: codec_of(of, style) for tag, of in known.items()}


assert set(_MESSAGES.values()) == set(get_args(Message)), "every message has a tag"
assert set(_RECORDS.values()) == set(get_args(Record)), "every record has a tag"
_RECORD_TAGS, _RECORD_CODECS = _tagged(_RECORDS, Style(terse=True))
_SHARED = (Rumour, Ownership)
"""Messages that many members send to many others. Caching their bytes saves time."""
_SHARED_TAGS = frozenset(bytes((tag,)) for tag, of in _MESSAGES.items() if of in _SHARED)


def _pack(value: Any) -> bytes:
    packed: bytes = msgpack.packb(value)
    return packed


def _unpack(packed: bytes | memoryview) -> tuple[Any, ...]:
    """
    The non-empty array in some bytes, with tuples for arrays.

    Raises:
        ValueError, msgpack.UnpackException: It is something else, or has maps or extension types.
    """
    entries_max = min(len(packed), ENTRIES_MAX)
    raw = msgpack.unpackb(packed, use_list=False, max_array_len=entries_max, max_map_len=0, max_ext_len=0)
    if type(raw) is not tuple or not raw:
        raise ValueError("not an array of anything")
    return raw


@dataclass(frozen=True, slots=True, eq=False)
class Schema:
    """All messages of a release. The product's is `SCHEMA`; simulations of an upgrade use others."""

    version: int = WIRE_VERSION
    """1 to 127."""
    messages: Mapping[int, type] = field(default_factory=lambda: _MESSAGES)
    """Classes by tag. Tags are below 128, and never used again for another class."""
    since: Mapping[str, int] = field(default_factory=lambda: versions_of(Header, *_MESSAGES.values()))
    """The version that brought a message (`Grant`) or a field (`Peer.name`), if it is new."""
    needed: frozenset[str] = field(default_factory=lambda: marked(Mark.NEEDED, *_MESSAGES.values()))

    def lacks(self, version: int) -> frozenset[str]:
        """The names of the messages and fields that a version does not have, as in `since`."""
        return frozenset(name for name, since in self.since.items() if since > version)


class VersionError(PeerError):
    """A packet has an unsupported version. Its header can be read."""

    def __init__(self, why: str, header: Header) -> None:
        super().__init__(why)
        self.header = header


class Dialect:
    """Encodes and decodes packets of one version."""

    def __init__(self, schema: Schema, version: int) -> None:
        lacking = schema.lacks(version)
        style = Style(lacking, needed=lacking & schema.needed)
        self.version = version
        self._first = bytes((version,))
        self._tags, self._codecs = _tagged(schema.messages, style)
        self._header = codec_of(Header, style)
        self._pool = codec_of(Pool, style)
        self._encode_shared = lru_cache(SHARED_MAX)(self._encode)
        self._decode_shared = lru_cache(SHARED_MAX)(self._decode)
        self._decode_header = lru_cache(SHARED_MAX)(self.decode_header)

    def encode_message(self, message: Message) -> bytes:
        """
        The bytes of a message, which do not depend on the rest of the packet.

        They are empty if this version has no such message, or lacks a field that it needs (`NEEDED`). They
        are never more than in a later version.

        Invariant: as of `encode_content`.
        """
        if type(message) is Rumour or (type(message) is Ownership and len(message.runs) == 1):
            return self._encode_shared(message)
        return self._encode(message)

    def encode_slowly(self, message: voting.ConfigShare, count: int) -> Generator[None, None, bytes]:
        """As `encode_message`, with a yield after each `count` pools."""
        tag, pools, config = self._tags[type(message)], list[Any](), message.config
        for start in range(0, len(config.pools), count):
            pools += map(self._pool.encode, config.pools[start : start + count])
            yield
        head, *rest = self._codecs[tag].encode(replace(message, config=replace(config, pools=())))
        number, electors, _, *others = head
        return _pack([tag, (number, electors, pools, *others), *rest])

    def encoded_size(self, message: Message) -> int:
        """The length of `encode_message`."""
        return len(self.encode_message(message))

    def encode_header(self, header: Header) -> bytes:
        """
        The first entry of a packet.

        Invariant: as of `encode_content`.
        """
        return _pack(self._header.encode(header))

    def encode_content(self, header: Header, messages: Sequence[Message]) -> bytes:
        """
        The content of a packet with these messages, in this order. It may be too long for a channel.

        Invariant: header and messages are within the limits of this module, and at most `MESSAGES_MAX`. If
        not, a ValueError says why.
        """
        if len(messages) > MESSAGES_MAX:
            raise ValueError(f"more than {MESSAGES_MAX} messages")
        return self.join_content(
            [self.encode_header(header), *filter(None, map(self.encode_message, messages))]
        )

    def encode_packet(self, header: Header, messages: Sequence[Message]) -> bytes:
        """The unencrypted packet with the content of `encode_content`."""
        return plain_packet(self.encode_content(header, messages))

    def join_content(self, entries: Sequence[bytes]) -> bytes:
        """The content with these encoded entries, header first. It has `FRAME_BYTES` more than they have."""
        # The count has two bytes even if it is small, so that a message adds the same bytes to every packet.
        return b"".join((self._first, b"\xdc", len(entries).to_bytes(2, "big"), *entries))

    def decode_entries(self, entries: Sequence[bytes]) -> tuple[Header, tuple[Message, ...]]:
        """
        The header and messages of a packet's entries. Messages with unknown tags are skipped.

        Raises:
            ValueError, msgpack.UnpackException: They are malformed.
        """
        first, *rest = entries
        header = self._decode_header(first)
        messages = []
        for entry in rest:
            shared = entry[1:2] in _SHARED_TAGS and len(entry) <= _SHARED_BYTES_MAX
            message = self._decode_shared(entry) if shared else self._decode(entry)
            if message is not None:
                messages.append(message)
        return header, tuple(messages)

    def decode_header(self, entry: bytes) -> Header:
        """
        The header of a packet of any version.

        Raises:
            ValueError, msgpack.UnpackException: It is malformed.
        """
        header: Header = self._header.decode(_unpack(entry))
        return header

    def _encode(self, message: Message) -> bytes:
        tag = self._tags.get(type(message))
        if tag is None:
            return b""
        try:
            return _pack([tag, *self._codecs[tag].encode(message)])
        except UnsayableError:
            return b""

    def _decode(self, entry: bytes) -> Message | None:
        """A message; None if its tag is unknown."""
        tag, *fields = _unpack(entry)
        if type(tag) is not int:
            raise ValueError("a message is not an array with a tag")
        codec = self._codecs.get(tag)
        return None if codec is None else codec.decode(tuple(fields))


class Wire:
    """The two versions that a release supports: its own, and the one before."""

    def __init__(self, schema: Schema) -> None:
        self.own = Dialect(schema, schema.version)
        """For peers that are known to support it."""
        self.common = Dialect(schema, schema.version - 1) if schema.version > 1 else self.own
        """For all other peers: the version before, if there is one."""
        self._versions = sorted({self.common.version, self.own.version})

    def decode_packet(self, packet: bytes) -> tuple[Header, tuple[Message, ...]]:
        """As `decode_content`, for an unencrypted packet."""
        return self.decode_content(plain_content(packet))

    def decode_content(self, content: bytes) -> tuple[Header, tuple[Message, ...]]:
        """
        The header and messages of a packet's content. Messages with unknown tags are skipped.

        Raises:
            VersionError: The version is not supported.
            PeerError: It is malformed.

        Cost: linear in the bytes, also for malicious ones. The memory is at most some hundred times their
        length.
        """
        if not 1 < len(content) <= STREAM_BYTES_MAX:
            raise PeerError(f"packet of {len(content)} bytes")
        try:
            entries = _entries(content[1:])
            if content[0] in self._versions:
                # Both are read alike. No checksum covers the version, and a flipped bit must drop no field.
                return self.own.decode_entries(entries)
            header = self.own.decode_header(entries[0])
        except (ValueError, msgpack.UnpackException) as error:
            raise PeerError(f"malformed packet: {error}") from error
        supported = " and ".join(map(str, self._versions))
        raise VersionError(
            f"wire version {content[0]} is not supported; this daemon supports {supported}", header
        )


def plain_packet(content: bytes) -> bytes:
    """The unencrypted packet with this content: `CHECKSUM_BYTES` more."""
    return content[:1] + _checksum(content[1:]) + content[1:]


def plain_content(packet: bytes) -> bytes:
    """
    The content of an unencrypted packet.

    Raises:
        PeerError: It is damaged, or no packet.
    """
    if not 1 + CHECKSUM_BYTES < len(packet) <= STREAM_BYTES_MAX:
        raise PeerError(f"packet of {len(packet)} bytes")
    body = memoryview(packet)[1 + CHECKSUM_BYTES :]  # a view, as the packet may be large and invalid
    if packet[1 : 1 + CHECKSUM_BYTES] != _checksum(body):
        raise PeerError("the checksum does not match the content")
    return b"".join((packet[:1], body))


def _checksum(body: bytes | memoryview) -> bytes:
    return crc32(body).to_bytes(CHECKSUM_BYTES, "big")


def _entries(body: bytes) -> list[bytes]:
    """
    The bytes of each entry of a packet's array; at least one. They are not decoded.

    Raises:
        ValueError, msgpack.UnpackException: The body is not a single non-empty array.
    """
    unpacker = msgpack.Unpacker(max_buffer_size=len(body))
    unpacker.feed(body)
    count = unpacker.read_array_header()
    ends = [unpacker.tell()]
    for _ in range(count):
        unpacker.skip()
        ends.append(unpacker.tell())
    if ends[-1] != len(body) or not count:
        raise ValueError("not an array of something, or bytes behind the last message")
    return [body[start:stop] for start, stop in pairwise(ends)]


SCHEMA = Schema()
"""All messages of this release."""
WIRE = Wire(SCHEMA)
encode_message = WIRE.own.encode_message
encoded_size = WIRE.own.encoded_size
encode_packet = WIRE.own.encode_packet
encode_content = WIRE.own.encode_content
decode_packet = WIRE.decode_packet
decode_content = WIRE.decode_content
_GENESIS = codec_of(ClusterGenesis, Style(marked(Mark.UNHASHED, ClusterGenesis)))
_COMPARED = Style(marked(Mark.UNCOMPARED, Pool), terse=True)


def encode_history(entry: HistoryEntry) -> bytes:
    """The bytes that are stored for an ended allocation."""
    return _pack(codec_of(HistoryEntry).encode(entry))


def decode_history(stored: bytes) -> HistoryEntry:
    """The reverse of `encode_history`. Raises ValueError if the bytes are damaged."""
    return HistoryEntry(*codec_of(HistoryEntry).decode(_unpack(stored)))


def encode_record(record: Record) -> bytes:
    """
    The bytes that are stored for a record.

    Invariant: the record is within the limits of this module. If not, a ValueError says why.
    """
    tag = _RECORD_TAGS[type(record)]
    body = _pack([tag, *_RECORD_CODECS[tag].encode(record)])
    return bytes((RECORD_VERSION,)) + _record_digest(body) + body


def decode_record(stored: bytes) -> Record:
    """
    The record in these bytes.

    Raises:
        OtherReleaseError: They are intact, but written by a release that this one does not understand.
        StorageError: They are damaged.
    """
    if not stored:
        raise StorageError("an empty record")
    version, digest, body = stored[0], stored[1 : 1 + RECORD_DIGEST_BYTES], stored[1 + RECORD_DIGEST_BYTES :]
    if digest != _record_digest(body, version):
        raise StorageError("a record's digest does not match its content")
    if version != RECORD_VERSION:
        raise OtherReleaseError(f"record version {version}; this release reads {RECORD_VERSION}")
    try:
        return _known_record(_unpack(body))
    except (ValueError, msgpack.UnpackException) as error:
        raise OtherReleaseError(f"a record that this release cannot read: {error}") from error


def _known_record(raw: tuple[Any, ...]) -> Record:
    tag = raw[0]
    if type(tag) is not int or tag not in _RECORD_CODECS:
        raise ValueError("its tag is not known")
    record: Record = _RECORD_CODECS[tag].decode(raw[1:])
    return record


def _record_digest(body: bytes, version: int = RECORD_VERSION) -> bytes:
    digest = _record_hash(version).copy()
    digest.update(body)
    return digest.digest()


@cache
def _record_hash(version: int) -> blake2b:
    """The hash of an empty record. Copying it takes half as long as creating one."""
    return blake2b(digest_size=RECORD_DIGEST_BYTES, person=bytes((version,)))


def cluster_id(genesis: ClusterGenesis) -> bytes:
    """The 8 bytes that name a cluster in packets: a hash of its `ClusterGenesis`."""
    return blake2b(_pack(_GENESIS.encode(genesis)), digest_size=8, person=b"birth").digest()


def digest_key(genesis: ClusterGenesis) -> bytes:
    """
    The key of all digests in a cluster. It never changes.

    Only members know the birth's nonce. So if packets are encrypted no outsider can construct two different
    states with the same fingerprint.
    """
    return blake2b(_pack(_GENESIS.encode(genesis)), digest_size=16, person=b"digests").digest()


@cache
def run_digests(ring_id: RingId, key: bytes) -> Callable[[Run], int]:
    """A function that returns 64 bits for each run of a ring. They depend on every bit of the run."""
    name = _pack(ring_id)

    def digest(run: Run) -> int:
        # Called for every run that changes. This is three times as fast as the codec of runs.
        start, stop = run.start.to_bytes(17, "big"), run.stop.to_bytes(17, "big")
        content = name + _pack((start, stop, run.token, run.owner, run.author))
        return int.from_bytes(blake2b(content, digest_size=8, key=key).digest(), "big")

    return digest


def value_digest(value: object) -> int:
    """64 bits over a pool or another value of messages, without the fields that `==` ignores."""
    of: type = type(value)
    content = _pack(codec_of(of, _COMPARED).encode(value))
    return int.from_bytes(blake2b(content, digest_size=8).digest(), "big")


@lru_cache(1 << 16)
def member_digest(peer: Peer, endpoint: Endpoint, refutation: int, key: bytes) -> tuple[int, int]:
    """16 bits that depend only on the member's name, and 64 bits that depend on all arguments."""
    place = blake2b(peer.name.encode(), digest_size=2, key=key).digest()
    content = _pack((peer, endpoint, refutation))
    return int.from_bytes(place, "big"), int.from_bytes(
        blake2b(content, digest_size=8, key=key).digest(), "big"
    )


HEADER_BYTES_MAX = len(
    WIRE.own.encode_content(
        Header(bytes(8), Peer("n" * NAME_BYTES_MAX, U64_MAX), Endpoint("h" * NAME_BYTES_MAX, 65535), 255), ()
    )
)
"""The size of a packet's content without messages, if name and host are as long as allowed."""
