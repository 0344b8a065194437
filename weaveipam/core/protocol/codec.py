"""
Encodes and decodes packets and stored records.

The *content* of a packet is a version byte followed by the msgpack array `[header, message, ...]`, in which
each message is `[tag, field, ...]`. An unencrypted packet also has a four-byte checksum after the version
byte. A record is a version byte, an eight-byte digest, and the msgpack array `[tag, field, ...]`. Both
formats use only arrays, integers, strings, bytes, booleans and None. Maps and extension types are rejected.

Two consecutive releases share a cluster, and open each other's stores. One rule keeps that true: add new tags
and trailing fields with defaults, which the previous release skips. For any other change, read the new form
in one release, and write it in the next. docs/design/compatibility.md has the details.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Mapping, Sequence
from dataclasses import replace
from functools import cache, lru_cache
from hashlib import blake2b
from typing import Any, TypeAlias, get_args
from zlib import crc32

from ring.limits import NAME_BYTES_MAX
from ring.ring import Peer, Run
from weaveipam.core.protocol import records
from weaveipam.core.protocol.effects import STREAM_BYTES_MAX
from weaveipam.core.protocol.field_flags import Flag
from weaveipam.core.protocol.fields import (
    FULL,
    U64_MAX,
    Codec,
    Style,
    bulky_path,
    codec_of,
    flagged,
)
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
from weaveipam.core.protocol.packing import MALFORMED, pack, split_array, unpack, unpack_except
from weaveipam.core.protocol.records import Record
from weaveipam.core.protocol.requests.history import HistoryEntry
from weaveipam.core.protocol.values import Allocation, ClusterGenesis, Endpoint, Pool, RingId
from weaveipam.errors import OtherReleaseError, PeerError, StorageError

Share: TypeAlias = Callable[[Allocation], Allocation]
"""Returns an equal allocation that reuses objects which the receiver already has, to save memory."""

WIRE_VERSION = 5
"""
The first byte of a packet's content. A packet with another version is rejected.

It must stay below 128, because `gossip.seal` uses the high bit to identify encrypted packets.
"""

CHECKSUM_BYTES = 4
"""
The length of the checksum in an unencrypted packet: a big-endian CRC-32 of all bytes after it.

UDP's 16-bit checksum and network adapters let some errors through, and all members would permanently accept a
flipped bit in a run or an incarnation number. The checksum does not protect against attackers.
"""

RECORD_VERSION = 1
"""The version of the record format, which is the first byte of every record."""

RECORD_DIGEST_BYTES = 8
"""The length of a record's BLAKE2b digest of version and body. It misses one corrupt record in 2^64."""

MESSAGES_MAX = (1 << 16) - 2
"""The most messages in one packet. The array has a two-byte length, and the header takes one entry."""

FRAME_BYTES = 1 + 3
"""The framing overhead of a packet's content: the version byte and the msgpack array header."""

_CACHED_MEMBERS_MAX = 1 << 13
"""The size of the caches that need an entry for each member: those for headers, rumours and digests."""

_CACHED_MAX: Mapping[type, int] = {Rumour: _CACHED_MEMBERS_MAX, Ownership: 1 << 8}
"""
The cache size for each message that is gossiped to many members.

An ownership change is repeated only for the moment in which it spreads, so older entries would never be used.
"""

_CACHED_BYTES_MAX = 256
"""The size of the largest message whose decoding is cached. It fits a typical rumour, or a few runs."""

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
    46: transfer.PieceAvailability,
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
    90: voting.ConfigSummary,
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
    81: profiles.ProfileUpdate,
    82: profiles.ProfileSummary,
    83: profiles.ProfileQuery,
}
"""
The message classes by tag. A tag is never reused for another message.

Tags 20 to 23, 35 to 39 and 60 are retired.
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
    91: records.LastResortRange,
    92: records.ConfirmedBoot,
}
"""The record classes by tag. A tag is never reused for another record."""

OPTIONAL_KINDS = frozenset(
    kind.__name__
    for kind in (
        records.StoredName,
        records.EndedName,
        records.NamesListed,
        records.Cooled,
        records.Recalled,
        records.LastResortRange,
        records.ConfirmedBoot,
    )
)
"""
The kinds of records (see `RecordKey.kind`) that an older release may safely ignore.

The store keeps these records in a separate table. A release that does not know one of the kinds starts
without its records, and leaves them unchanged. Once a kind has been released, it must never be added to this
set or removed from it.
"""


def _index_by_tag(classes: Mapping[int, type], style: Style) -> tuple[dict[type, int], dict[int, Codec]]:
    """Returns the tags by class, and the codecs by tag."""
    tags = {cls: tag for tag, cls in classes.items()}
    return tags, {tag: codec_of(cls, style) for tag, cls in classes.items()}


assert set(_MESSAGES.values()) == set(get_args(Message)), "every message has a tag"
assert set(_RECORDS.values()) == set(get_args(Record)), "every record has a tag"
_MESSAGE_TAGS, _MESSAGE_CODECS = _index_by_tag(_MESSAGES, FULL)
_RECORD_TAGS, _RECORD_CODECS = _index_by_tag(_RECORDS, Style(omits_defaults=True))

_HEADROOM_SIZE = 2
"""COMPAT(0.13.0, running): that release decodes a refill of this size as a request for headroom."""


def _has_headroom_size(request: transfer.SpaceRequest) -> bool:
    return request.need is transfer.Need.REFILL and request.size == _HEADROOM_SIZE


def _bulky_paths(classes: Mapping[int, type]) -> dict[bytes, tuple[int, ...]]:
    """Returns the position of the `Flag.BULKY` field in each tagged array that has one, by packed tag."""
    paths = {tag: bulky_path(cls) for tag, cls in classes.items()}
    return {pack(tag): (1 + path[0], *path[1:]) for tag, path in paths.items() if path}


_MESSAGE_PATHS, _RECORD_PATHS = _bulky_paths(_MESSAGES), _bulky_paths(_RECORDS)


def _unpack_tagged(
    packed: bytes | memoryview, paths: Mapping[bytes, tuple[int, ...]], share: Share | None = None
) -> tuple[Any, ...]:
    """Unpacks a message or record, except for its `Flag.BULKY` field."""
    path = paths.get(_packed_tag(packed))
    return unpack(packed) if path is None else unpack_except(memoryview(packed), path, share)


def _packed_tag(packed: bytes | memoryview) -> bytes:
    """Returns the byte that follows the header of an array with fewer than 65,536 entries."""
    return bytes(packed[3:4] if packed[:1] == b"\xdc" else packed[1:2])


class VersionError(PeerError):
    """A packet comes from a release with another wire version. Its readable header is in `header`."""

    def __init__(self, why: str, header: Header) -> None:
        super().__init__(why)
        self.header = header


def _encode(message: Message) -> bytes:
    if type(message) is transfer.SpaceRequest and _has_headroom_size(message):
        message = replace(message, size=1)  # the donor prefers a whole block of two anyway
    tag = _MESSAGE_TAGS[type(message)]
    return pack([tag, *_MESSAGE_CODECS[tag].encode(message)])


def _decode(entry: bytes | memoryview, share: Share | None = None) -> Message | None:
    """Decodes a message. Returns None if its tag is unknown."""
    tag, *fields = _unpack_tagged(entry, _MESSAGE_PATHS, share)
    if type(tag) is not int:
        raise ValueError("a message is not an array with a tag")
    if tag not in _MESSAGE_CODECS:
        return None
    message: Message = _MESSAGE_CODECS[tag].decode(tuple(fields))
    return message


_CACHED_ENCODERS = {cls: lru_cache(size)(_encode) for cls, size in _CACHED_MAX.items()}
_CACHED_DECODERS = {
    bytes((_MESSAGE_TAGS[cls],)): lru_cache(size)(_decode) for cls, size in _CACHED_MAX.items()
}


def encode_message(message: Message) -> bytes:
    """
    Encodes a single message. The result does not depend on the rest of the packet.

    Raises:
        ValueError: A field is outside its limits.
    """
    if type(message) is Rumour or (type(message) is Ownership and len(message.runs) == 1):
        return _CACHED_ENCODERS[type(message)](message)
    return _encode(message)


def encode_incrementally(message: voting.ConfigShare, count: int) -> Generator[None, None, bytes]:
    """Encodes a `ConfigShare` like `encode_message`, but yields after every `count` pools."""
    tag, pools, config = _MESSAGE_TAGS[type(message)], list[Any](), message.config
    for start in range(0, len(config.pools), count):
        pools += map(codec_of(Pool).encode, config.pools[start : start + count])
        yield
    # Encode the rest of the message without pools, and splice the encoded pools into the configuration.
    head, *rest = _MESSAGE_CODECS[tag].encode(replace(message, config=replace(config, pools=())))
    number, electors, _, *others = head
    return pack([tag, (number, electors, pools, *others), *rest])


def encoded_size(message: Message) -> int:
    """Returns the size of the encoded message in bytes."""
    return len(encode_message(message))


def encode_header(header: Header) -> bytes:
    """Encodes a header, which is the first entry of a packet. Raises ValueError if a field is invalid."""
    return pack(codec_of(Header).encode(header))


@lru_cache(_CACHED_MEMBERS_MAX)
def _decode_header(entry: bytes) -> Header:
    header: Header = codec_of(Header).decode(unpack(entry))
    return header


def join_content(entries: Sequence[bytes]) -> bytes:
    """Joins an encoded header and encoded messages into a packet's content, adding `FRAME_BYTES`."""
    # Always use msgpack's two-byte array length, so that a message adds the same size to every packet.
    return b"".join((bytes((WIRE_VERSION, 0xDC)), len(entries).to_bytes(2, "big"), *entries))


def encode_content(header: Header, messages: Sequence[Message]) -> bytes:
    """
    Encodes a header and messages as a packet's content. The result may be too long for a channel.

    Raises:
        ValueError: A field is outside its limits, or there are more than `MESSAGES_MAX` messages.
    """
    if len(messages) > MESSAGES_MAX:
        raise ValueError(f"more than {MESSAGES_MAX} messages")
    return join_content([encode_header(header), *map(encode_message, messages)])


def decode_content(content: bytes, share: Share | None = None) -> tuple[Header, tuple[Message, ...]]:
    """
    Decodes a packet's content into its header and messages. Messages with unknown tags are skipped.

    The time is linear in the size of the content, even for malicious input. Memory use is at most a few
    hundred times that size. `share` is applied to the allocations that a decision preserves.

    Raises:
        VersionError: The sender has another wire version.
        PeerError: The content is malformed.
    """
    if not 1 < len(content) <= STREAM_BYTES_MAX:
        raise PeerError(f"packet of {len(content)} bytes")
    try:
        first, *entries = split_array(memoryview(content)[1:])
        header = _decode_header(bytes(first))
        if content[0] == WIRE_VERSION:
            return header, _decode_messages(entries, share)
    except MALFORMED as error:
        raise PeerError(f"malformed packet: {error}") from error
    why = f"wire version {content[0]} is not supported; this daemon supports {WIRE_VERSION}"
    if header.max_version == WIRE_VERSION:  # the checksum does not cover the version byte
        raise PeerError(why)
    raise VersionError(why, header)


def _decode_messages(entries: Sequence[memoryview], share: Share | None) -> tuple[Message, ...]:
    messages = []
    for entry in entries:
        cached = _CACHED_DECODERS.get(_packed_tag(entry)) if len(entry) <= _CACHED_BYTES_MAX else None
        message = cached(bytes(entry)) if cached else _decode(entry, share)
        if message is not None:
            messages.append(message)
    return tuple(messages)


def encode_packet(header: Header, messages: Sequence[Message]) -> bytes:
    """Encodes a header and messages as an unencrypted packet."""
    return plain_packet(encode_content(header, messages))


def decode_packet(packet: bytes) -> tuple[Header, tuple[Message, ...]]:
    """Verifies the checksum of an unencrypted packet, and decodes it like `decode_content`."""
    return decode_content(plain_content(packet))


def plain_packet(content: bytes) -> bytes:
    """Returns the unencrypted packet for `content`, which is `CHECKSUM_BYTES` longer."""
    body = memoryview(content)[1:]
    return b"".join((content[:1], _checksum(body), body))


def plain_content(packet: bytes) -> bytes:
    """
    Verifies the checksum of an unencrypted packet, and returns the packet's content.

    Raises:
        PeerError: The packet is corrupt, or has an impossible length.
    """
    if not 1 + CHECKSUM_BYTES < len(packet) <= STREAM_BYTES_MAX:
        raise PeerError(f"packet of {len(packet)} bytes")
    # Avoid a copy, because the packet may be large and invalid.
    body = memoryview(packet)[1 + CHECKSUM_BYTES :]
    if packet[1 : 1 + CHECKSUM_BYTES] != _checksum(body):
        raise PeerError("the checksum does not match the content")
    return b"".join((packet[:1], body))


def _checksum(body: bytes | memoryview) -> bytes:
    return crc32(body).to_bytes(CHECKSUM_BYTES, "big")


_GENESIS_CODEC = codec_of(ClusterGenesis, Style(flagged(Flag.UNHASHED, ClusterGenesis)))
_COMPARISON_STYLE = Style(flagged(Flag.UNCOMPARED, Pool), omits_defaults=True)


def encode_history(entry: HistoryEntry) -> bytes:
    """Encodes an entry of the allocation history for storage."""
    return pack(codec_of(HistoryEntry).encode(entry))


def decode_history(stored: bytes) -> HistoryEntry:
    """Decodes a stored history entry. Raises ValueError if it is corrupt."""
    return HistoryEntry(*codec_of(HistoryEntry).decode(unpack(stored)))


def encode_record(record: Record) -> bytes:
    """
    Encodes a record for storage.

    Raises:
        ValueError: A field is outside its limits.
    """
    tag = _RECORD_TAGS[type(record)]
    body = pack([tag, *_RECORD_CODECS[tag].encode(record)])
    return bytes((RECORD_VERSION,)) + _record_digest(body) + body


def decode_record(stored: bytes) -> Record:
    """
    Decodes a stored record.

    Raises:
        OtherReleaseError: The record is intact, but another release wrote it in an unknown format.
        StorageError: The record is corrupt.
    """
    if not stored:
        raise StorageError("an empty record")
    version, digest, body = stored[0], stored[1 : 1 + RECORD_DIGEST_BYTES], stored[1 + RECORD_DIGEST_BYTES :]
    if digest != _record_digest(body, version):
        raise StorageError("a record's digest does not match its content")
    if version != RECORD_VERSION:
        raise OtherReleaseError(f"record version {version}; this release reads {RECORD_VERSION}")
    try:
        return _decode_known_record(_unpack_tagged(body, _RECORD_PATHS))
    except MALFORMED as error:
        raise OtherReleaseError(f"a record that this release cannot read: {error}") from error


def _decode_known_record(raw: tuple[Any, ...]) -> Record:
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
    """Returns an empty hash object to copy for each record. Copying is twice as fast as creating one."""
    return blake2b(digest_size=RECORD_DIGEST_BYTES, person=bytes((version,)))


def cluster_id(genesis: ClusterGenesis) -> bytes:
    """Returns the 8-byte ID that identifies a cluster in packets. It is a hash of the genesis."""
    return blake2b(pack(_GENESIS_CODEC.encode(genesis)), digest_size=8, person=b"birth").digest()


def digest_key(genesis: ClusterGenesis) -> bytes:
    """
    Returns the key for a cluster's keyed digests. It never changes.

    The key depends on the nonce in the genesis, which only members know. So if packets are encrypted, an
    outsider cannot construct two different states with the same fingerprint.
    """
    return blake2b(pack(_GENESIS_CODEC.encode(genesis)), digest_size=16, person=b"digests").digest()


@cache
def run_digests(ring_id: RingId, key: bytes) -> Callable[[Run], int]:
    """Returns a function that computes a 64-bit digest of all fields of a run in the given ring."""
    name = pack(ring_id)

    def digest(run: Run) -> int:
        # This is called for every changed run, and is three times as fast as the generic run codec.
        # 17 bytes, because the end of the IPv6 address space is 2^128.
        start, stop = run.start.to_bytes(17, "big"), run.stop.to_bytes(17, "big")
        content = name + pack((start, stop, run.token, run.owner, run.author))
        return int.from_bytes(blake2b(content, digest_size=8, key=key).digest(), "big")

    return digest


def value_digest(value: object) -> int:
    """Returns a 64-bit digest of a pool or another protocol value, omitting fields that `==` ignores."""
    cls: type = type(value)
    content = pack(codec_of(cls, _COMPARISON_STYLE).encode(value))
    return int.from_bytes(blake2b(content, digest_size=8).digest(), "big")


@lru_cache(_CACHED_MEMBERS_MAX)
def member_digest(peer: Peer, endpoint: Endpoint, refutation: int, key: bytes) -> tuple[int, int]:
    """Returns a 16-bit hash of a member's name, which selects its bucket, and a digest of its entry."""
    name_hash = blake2b(peer.name.encode(), digest_size=2, key=key).digest()
    content = pack((peer, endpoint, refutation))
    return int.from_bytes(name_hash, "big"), int.from_bytes(
        blake2b(content, digest_size=8, key=key).digest(), "big"
    )


HEADER_BYTES_MAX = len(
    encode_content(
        Header(bytes(8), Peer("n" * NAME_BYTES_MAX, U64_MAX), Endpoint("h" * NAME_BYTES_MAX, 65535), 255), ()
    )
)
"""The size of a packet's content without messages, if the name and the host have their maximum length."""
