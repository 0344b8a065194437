"""Encoding of packets and records.  Malformed bytes are refused."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import make_dataclass
from hashlib import blake2b
from typing import Annotated, Any, TypeVar
from zlib import crc32

import msgpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from ring.address import Family, Range
from ring.limits import NAME_BYTES_MAX, Between
from ring.ring import Peer, Run, Token
from weaveipam.core.protocol import codec, decisions, fields, packing, records
from weaveipam.core.protocol.effects import DATAGRAM_BYTES_MAX, STREAM_BYTES_MAX
from weaveipam.core.protocol.findings import Problem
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
from weaveipam.core.protocol.messages.membership import FreeHint
from weaveipam.core.protocol.messages.transfer import Need, RefusalReason
from weaveipam.core.protocol.records import Record
from weaveipam.core.protocol.requests import allocation as requests
from weaveipam.core.protocol.requests.remote import GetReport, MemberReport, PoolCount, Refused
from weaveipam.core.protocol.values import (
    ROUND_MAX,
    TTL_MAX_S,
    Allocation,
    Assigned,
    Attributes,
    ClusterGenesis,
    CoolingRange,
    Endpoint,
    GenesisBallot,
    Loan,
    MemberState,
    Pool,
    PoolRange,
    RingId,
    RingRuns,
    Route,
)
from weaveipam.errors import OtherReleaseError, PeerError, StorageError

T = TypeVar("T")


def some(one: st.SearchStrategy[T], least: int = 0) -> st.SearchStrategy[tuple[T, ...]]:
    """Tuples with up to three entries."""
    return st.lists(one, min_size=least, max_size=3).map(tuple)


LETTERS = st.characters(exclude_categories=["Cs"])
TEXT = st.text(LETTERS, max_size=12)
NAME = st.text(LETTERS, min_size=1, max_size=NAME_BYTES_MAX // 4)
U64 = st.integers(0, fields.U64_MAX) | st.sampled_from([0, 127, 128, 1 << 32, fields.U64_MAX])
PEER = st.builds(Peer, NAME, U64)
ENDPOINT = st.builds(Endpoint, NAME, st.integers(1, 65535))
TOKEN = st.builds(Token, U64, U64)
FAMILY = st.sampled_from(Family)
HEADER = st.builds(Header, st.binary(min_size=8, max_size=8), PEER, ENDPOINT, st.integers(1, 255))


def address(family: Family) -> st.SearchStrategy[int]:
    """Addresses of a family. Many of them are near 2^32, 2^64 and the ends."""
    edges = {0, 1 << 31, (1 << 64) - 1, 1 << 64, family.size - 1}
    return st.integers(0, family.size - 1) | st.sampled_from(sorted(x for x in edges if x < family.size))


def span(family: Family) -> st.SearchStrategy[Range]:
    """Ranges of a family."""
    return st.tuples(address(family), address(family)).map(lambda two: Range(min(two), max(two) + 1))


def run(family: Family) -> st.SearchStrategy[Run]:
    """Runs of a ring of a family."""
    return st.builds(
        lambda at, token, owner, author: Run(at.start, at.stop, token, owner, author),
        span(family),
        TOKEN,
        PEER,
        PEER,
    )


def runs(family: Family) -> st.SearchStrategy[tuple[Run, ...]]:
    """Some runs of a ring of a family: sorted, disjoint."""
    return some(run(family)).map(_disjoint)


def _disjoint(runs: tuple[Run, ...]) -> tuple[Run, ...]:
    kept: list[Run] = []
    for run in sorted(runs):
        if not kept or kept[-1].stop <= run.start:
            kept.append(run)
    return tuple(kept)


def ring(family: Family) -> st.SearchStrategy[RingId]:
    """Rings of a family."""
    return st.builds(RingId, TEXT, st.just(family))


ATTRIBUTES = st.builds(
    Attributes,
    *(some(TEXT), TEXT, some(TEXT), some(TEXT), some(st.builds(Route, TEXT, TEXT))),
    vlan=st.none() | st.integers(1, 4094),
)


def assigned(family: Family) -> st.SearchStrategy[Assigned]:
    """Assigned addresses of a family."""
    length, gateway = st.integers(0, family.bits), st.none() | address(family)
    return st.builds(Assigned, TEXT, st.just(family), span(family), length, gateway, ATTRIBUTES)


def pool_range(family: Family) -> st.SearchStrategy[PoolRange]:
    """Ranges of a pool in a family."""
    length, gateway = st.integers(0, family.bits), st.none() | address(family)
    return st.builds(PoolRange, st.just(family), span(family), length, gateway, some(span(family)))


HINT = st.builds(FreeHint, TEXT, FAMILY, st.integers(0, 129))
POOL = st.builds(Pool, TEXT, TEXT, some(FAMILY.flatmap(pool_range)))
BIRTH_BALLOT = st.builds(GenesisBallot, st.integers(1, ROUND_MAX), PEER)
BIRTH = st.builds(ClusterGenesis, st.binary(min_size=16, max_size=16), some(PEER), some(POOL))
ACCEPTED = st.tuples(BIRTH_BALLOT, BIRTH) | st.just((None, None))
RUMOUR = st.builds(membership.Rumour, PEER, ENDPOINT, st.sampled_from(MemberState), U64, TEXT)
OWNERSHIP = FAMILY.flatmap(lambda f: st.builds(anti_entropy.Ownership, ring(f), runs(f)))
OUTLINE = st.lists(
    st.tuples(st.integers(1, 1 << 128), st.binary(min_size=6, max_size=6)), min_size=1
).flatmap(
    lambda parts: st.builds(
        anti_entropy.TableDigest,
        st.none() | FAMILY.flatmap(ring),
        st.integers(0, 1 << 128),
        st.just(tuple(length for length, _ in parts)),
        st.just(b"".join(part for _, part in parts)),
    )
)
ALLOCATION = st.builds(
    Allocation,
    TEXT,
    TEXT,
    some(FAMILY.flatmap(assigned)),
    st.booleans(),
    some(st.tuples(TEXT, TEXT)),
    st.none() | st.integers(1, TTL_MAX_S),
    TEXT,
    U64,
    changed=U64,
)
NEED = st.sampled_from([need for need in Need if need is not Need.REFILL])  # see `_HEADROOM_SIZE`
REASON = st.sampled_from(RefusalReason)
SPACE_REQUEST = FAMILY.flatmap(
    lambda f: (
        st.builds(
            transfer.SpaceRequest,
            U64,
            TEXT,
            ring(f),
            some(span(f)),
            st.integers(0, f.bits).map(lambda bit: 1 << bit),
            NEED,
        )
        | st.builds(
            transfer.SpaceRequest,
            U64,
            TEXT,
            ring(f),
            span(f).map(lambda addresses: (addresses,)),
            st.just(1),
            st.sampled_from(Need),
            TEXT,
        )
    )
)
BALLOT = st.builds(decisions.Ballot, U64, U64, PEER)
STATEMENTS = FAMILY.flatmap(lambda f: st.builds(RingRuns, ring(f), runs(f)))
SPAN = FAMILY.flatmap(lambda f: st.builds(decisions.RingRanges, ring(f), some(span(f))))
COMMAND = st.builds(
    decisions.Command,
    *(some(PEER), some(STATEMENTS), some(PEER), some(POOL), some(TEXT), some(TEXT), some(TEXT)),
)
NAME_RECORD = st.builds(
    decisions.NameRecord,
    ring(Family.V6),
    st.integers(0, (1 << 128) - 1).map(lambda start: Range(start, start + 1)),
    TOKEN,
    st.none() | ALLOCATION,
)
NAME_ENTRY = st.builds(names.NameEntry, U64, st.sampled_from(names.NameAction), NAME_RECORD)
VOTE = st.builds(decisions.Vote, BALLOT, COMMAND)
REMOVAL = st.builds(decisions.Removal, U64, PEER)
CONFIG = st.builds(decisions.ClusterConfig, U64, some(PEER), some(POOL), some(REMOVAL), some(TEXT))
USE = FAMILY.flatmap(lambda f: st.builds(voting.AddressUse, TEXT, ring(f), span(f)))

LOAN = FAMILY.flatmap(lambda f: st.builds(Loan, ring(f), span(f), TEXT))
LENT = st.builds(records.Lent, LOAN, PEER, U64)

CONTENTS = (
    some(FAMILY.flatmap(lambda f: st.builds(RingRuns, ring(f), runs(f)))),
    some(ALLOCATION),
    some(FAMILY.flatmap(lambda f: st.builds(CoolingRange, ring(f), span(f)))),
    some(LENT),
)
ADDRESS = FAMILY.flatmap(lambda f: st.tuples(st.just(f), address(f)))
ALLOCATIONS = st.builds(
    requests.Allocations, some(ALLOCATION), some(st.none() | st.sampled_from([0.0, 0.25, 8.5])), st.booleans()
)
COUNT = st.builds(PoolCount, TEXT, FAMILY, *(st.integers(0, 1 << 128),) * 6)
PROBLEM = st.builds(Problem, TEXT, TEXT)
REPORT = st.builds(
    MemberReport, TEXT, TEXT, TEXT, some(COUNT), some(TEXT), some(st.tuples(TEXT, TEXT)), some(PROBLEM)
)
MESSAGES: dict[type, st.SearchStrategy[Message]] = {
    remote.RemoteRequest: st.builds(
        remote.RemoteRequest,
        U64,
        st.none() | st.builds(requests.GetAllocations, st.none() | TEXT, address=st.none() | ADDRESS),
        st.none() | st.builds(requests.Release, st.none() | TEXT, st.none() | ADDRESS),
        st.none() | st.builds(GetReport, st.booleans()),
    ),
    remote.RemoteResponse: st.builds(
        remote.RemoteResponse,
        U64,
        st.none() | st.builds(Refused, TEXT, TEXT),
        st.none() | ALLOCATIONS,
        st.none() | st.builds(requests.Released, some(ALLOCATION)),
        st.none() | REPORT,
    ),
    membership.Ping: st.builds(membership.Ping, U64, PEER, U64, some(HINT), st.booleans()),
    membership.Ack: st.builds(membership.Ack, U64, st.none() | PEER, U64, some(HINT)),
    membership.PingRequest: st.builds(membership.PingRequest, U64, PEER, ENDPOINT),
    membership.Nack: st.builds(membership.Nack, U64),
    membership.Rumour: RUMOUR,
    anti_entropy.Ownership: OWNERSHIP,
    anti_entropy.TableDigest: OUTLINE,
    anti_entropy.RingShare: FAMILY.flatmap(
        lambda f: st.builds(
            lambda part, asks, name, said: anti_entropy.RingShare(part.start, part.stop, asks, name, said),
            span(f),
            st.booleans(),
            ring(f),
            runs(f),
        )
    ),
    anti_entropy.MemberShare: st.builds(
        anti_entropy.MemberShare, st.integers(0, 9), st.integers(10, 1 << 64 - 1), st.booleans(), some(RUMOUR)
    ),
    anti_entropy.Sync: st.builds(anti_entropy.Sync, U64, some(OUTLINE), U64, st.booleans()),
    anti_entropy.Synced: st.builds(anti_entropy.Synced, U64),
    identity.DuplicateNotice: st.builds(
        identity.DuplicateNotice, U64, PEER, ENDPOINT, st.booleans(), st.booleans()
    ),
    identity.PresenceQuery: st.builds(identity.PresenceQuery, U64),
    identity.PresenceReply: st.builds(identity.PresenceReply, U64, U64, st.booleans()),
    identity.WitnessRequest: st.builds(identity.WitnessRequest, U64, U64, U64, TEXT),
    identity.WitnessReply: st.builds(identity.WitnessReply, PEER, U64, U64, U64, st.none() | U64),
    transfer.SpaceRequest: SPACE_REQUEST,
    transfer.Grant: FAMILY.flatmap(
        lambda f: st.builds(transfer.Grant, U64, U64, ring(f), runs(f), *CONTENTS)
    ),
    transfer.GrantAck: st.builds(transfer.GrantAck, U64),
    transfer.SpaceRefusal: st.builds(transfer.SpaceRefusal, U64, REASON, st.none() | ALLOCATION),
    transfer.LeaveNotice: st.builds(transfer.LeaveNotice, U64),
    transfer.LeaveNoticeAck: st.builds(transfer.LeaveNoticeAck, U64, st.booleans(), st.booleans()),
    transfer.LeaveCancelled: st.builds(transfer.LeaveCancelled, U64),
    transfer.CordonNotice: st.builds(transfer.CordonNotice, st.booleans()),
    transfer.CordonNoticeAck: st.builds(transfer.CordonNoticeAck, st.booleans()),
    profiles.Profile: st.builds(profiles.Profile, PEER, U64, st.binary()),
    profiles.ProfileUpdate: st.builds(
        profiles.ProfileUpdate, st.builds(profiles.Profile, PEER, U64, st.binary())
    ),
    voting.Candidacy: st.builds(voting.Candidacy, st.text(max_size=8), st.booleans(), st.booleans()),
    voting.CandidacyQuery: st.builds(voting.CandidacyQuery, st.booleans()),
    voting.NamePageQuery: st.builds(voting.NamePageQuery, U64, U64),
    voting.NamePage: st.builds(voting.NamePage, U64, U64, st.just(()), st.just(()), st.booleans()),
    voting.Listing: st.builds(voting.Listing, U64, st.builds(decisions.Ballot, U64, U64, PEER)),
    voting.ConfigSummary: st.builds(voting.ConfigSummary, U64, U64, st.booleans()),
    profiles.ProfileSummary: st.builds(profiles.ProfileSummary, U64),
    profiles.ProfileQuery: st.builds(profiles.ProfileQuery, st.lists(U64).map(tuple)),
    transfer.PieceSurvey: FAMILY.flatmap(
        lambda f: st.builds(
            transfer.PieceSurvey,
            U64,
            TEXT,
            ring(f),
            some(span(f)).map(lambda spans: spans[: transfer.PIECES_MAX]),
        )
    ),
    transfer.PieceAvailability: FAMILY.flatmap(
        lambda f: st.builds(
            transfer.PieceAvailability, U64, some(span(f)).map(lambda spans: spans[: transfer.PIECES_MAX])
        )
    ),
    transfer.PieceRequest: FAMILY.flatmap(
        lambda f: st.builds(transfer.PieceRequest, U64, TEXT, ring(f), span(f))
    ),
    forming.Inquiry: st.builds(forming.Inquiry, some(TEXT), U64, st.booleans()),
    forming.InquiryReply: st.builds(
        forming.InquiryReply,
        PEER,
        st.none() | BIRTH,
        some(TEXT),
        st.none() | PEER,
        U64,
        st.booleans(),
        st.booleans(),
        st.none() | PEER,
    ),
    names.NameRequest: st.builds(names.NameRequest, U64, some(NAME_ENTRY)),
    names.NameReply: st.builds(names.NameReply, some(U64), some(U64)),
    voting.AdmissionRequest: st.builds(voting.AdmissionRequest, U64),
    voting.AdmissionVote: st.builds(voting.AdmissionVote, U64, PEER),
    voting.Prepare: st.builds(
        voting.Prepare, U64, BALLOT, some(PEER), U64, some(SPAN), U64, some(PEER), some(SPAN)
    ),
    voting.Promise: st.builds(
        voting.Promise,
        U64,
        BALLOT,
        U64,
        st.booleans(),
        some(STATEMENTS),
        st.none() | VOTE,
        some(PEER),
        some(USE),
        some(SPAN),
    ),
    voting.Declined: st.builds(
        voting.Declined, U64, BALLOT, st.sampled_from(voting.Objection), st.none() | BALLOT, some(PEER)
    ),
    voting.Accept: st.builds(voting.Accept, U64, BALLOT, COMMAND, some(PEER)),
    voting.Accepted: st.builds(voting.Accepted, U64, BALLOT),
    voting.Decided: st.builds(voting.Decided, U64),
    voting.ConfigShare: st.builds(voting.ConfigShare, CONFIG),
    voting.RemovalNotice: st.builds(voting.RemovalNotice, some(PEER)),
}
RECORDS: dict[type, st.SearchStrategy[Record]] = {
    records.Identity: st.builds(records.Identity, PEER),
    records.Born: st.builds(records.Born, BIRTH),
    records.BirthVote: ACCEPTED.flatmap(
        lambda accepted: st.builds(records.BirthVote, BIRTH_BALLOT, *map(st.just, accepted))
    ),
    records.KnownPeer: st.builds(records.KnownPeer, PEER, ENDPOINT),
    records.Owned: FAMILY.flatmap(lambda f: st.builds(records.Owned, ring(f), run(f))),
    records.Leased: st.builds(records.Leased, ALLOCATION),
    records.Cooled: FAMILY.flatmap(
        lambda f: st.builds(records.Cooled, ring(f), span(f), st.integers(0, 2**40))
    ),
    records.Cooling: FAMILY.flatmap(lambda f: st.builds(records.Cooling, ring(f), span(f))),
    records.LastResortRange: FAMILY.flatmap(
        lambda f: st.builds(records.LastResortRange, ring(f), span(f), st.none() | U64, st.booleans())
    ),
    records.ConfirmedBoot: st.builds(records.ConfirmedBoot, TEXT),
    records.RollbackMark: st.builds(records.RollbackMark, PEER, U64, U64, U64),
    records.Frozen: FAMILY.flatmap(
        lambda f: st.builds(
            records.Frozen,
            ring(f),
            span(f),
            st.none() | run(f),
            st.none() | run(f),
            st.integers(0, 3),
        )
    ),
    records.Lent: LENT,
    records.PendingGrant: FAMILY.flatmap(
        lambda f: st.builds(records.PendingGrant, U64, PEER, ring(f), runs(f), *CONTENTS, st.booleans())
    ),
    records.ConfigRecord: st.builds(records.ConfigRecord, CONFIG),
    records.ConfigHead: st.builds(records.ConfigHead, CONFIG),
    records.ConfigPool: st.builds(records.ConfigPool, TEXT, st.none() | POOL),
    records.ConfigNetwork: st.builds(records.ConfigNetwork, TEXT, st.booleans()),
    records.Admitted: st.builds(records.Admitted, U64),
    records.RosterEntry: st.builds(records.RosterEntry, PEER),
    records.Promised: st.builds(records.Promised, st.none() | BALLOT, some(PEER), st.booleans()),
    records.StoredName: st.builds(records.StoredName, NAME_RECORD),
    records.EndedName: st.builds(records.EndedName, NAME_RECORD),
    records.NamesListed: st.builds(records.NamesListed, U64),
    records.Recalled: st.builds(records.Recalled, PEER),
    records.Adopting: st.builds(
        records.Adopting, PEER, U64, some(st.builds(records.KeptSlice, U64, U64, TEXT)), st.just(())
    ),
    records.Voted: st.builds(records.Voted, VOTE),
    records.Leaving: st.builds(records.Leaving, U64, st.booleans()),
    records.Left: st.builds(records.Left, PEER),
    records.Departing: st.builds(records.Departing, PEER, U64),
}
ANY_MESSAGE = st.one_of(*MESSAGES.values())
ANY_RECORD = st.one_of(*RECORDS.values())

ME = Peer("node-1", 1 << 60)
HERE = Header(bytes(8), ME, Endpoint("192.0.2.1", 6784))
PING = membership.Ping(7, Peer("node-2", 3), 11)
RING = RingId("default", Family.V4)
RUN = Run(10, 20, Token(0, 1), ME, ME)
RAW_HEADER = [bytes(8), ["node-1", 1 << 60], ["192.0.2.1", 6784]]
RAW_PING = [1, 7, ["node-2", 3], 11, [], False]


def packet(*raw: object, version: int = codec.WIRE_VERSION) -> bytes:
    """A packet with any values, as a daemon with other classes would encode it."""
    return framed(msgpack.packb(raw), version)


def framed(body: bytes, version: int = codec.WIRE_VERSION) -> bytes:
    """A packet with a correct checksum over any bytes."""
    return bytes((version,)) + crc32(body).to_bytes(4, "big") + body


def record(body: bytes) -> bytes:
    """A stored record with a correct digest over any value."""
    return bytes((codec.RECORD_VERSION,)) + codec._record_digest(body) + body


@st.composite
def damaged(draw: st.DrawFn, whole: st.SearchStrategy[bytes]) -> bytes:
    """Valid bytes with some flipped bits, or with some bytes removed or added."""
    content = bytearray(draw(whole))
    for _ in range(draw(st.integers(1, 3))):
        at = draw(st.integers(0, max(len(content) - 1, 0)))
        match draw(st.sampled_from(["flip", "cut", "end", "put"])):
            case "flip" if content:
                content[at] ^= 1 << draw(st.integers(0, 7))
            case "cut":
                del content[at : at + draw(st.integers(1, 8))]
            case "end":
                del content[at:]
            case _:
                content[at:at] = draw(st.binary(min_size=1, max_size=8))
    return bytes(content)


PACKETS = st.builds(codec.encode_packet, HEADER, some(ANY_MESSAGE))


class TestPackets:
    """Packets of correct daemons."""

    def test_every_message_has_a_strategy(self) -> None:
        """These tests create all classes of messages and records."""
        assert set(codec._MESSAGES.values()) == set(MESSAGES)
        assert set(codec._RECORDS.values()) == set(RECORDS)

    @pytest.mark.slow
    @given(HEADER, some(ANY_MESSAGE))
    def test_round_trip(self, header: Header, said: tuple[Message, ...]) -> None:
        """A decoded packet has the messages that were encoded."""
        assert (header, said) == codec.decode_packet(codec.encode_packet(header, said))

    @pytest.mark.slow
    @given(HEADER, ANY_MESSAGE, st.sampled_from([0, 1, 13, 14, 15, 16, 30]))
    def test_size_is_exact(self, header: Header, message: Message, others: int) -> None:
        """A message adds exactly `encoded_size` bytes to any packet."""
        before = codec.encode_packet(header, [PING] * others)
        after = codec.encode_packet(header, [*[PING] * others, message])

        assert codec.encoded_size(message) == len(after) - len(before)

    def test_equal_values_are_one_object(self) -> None:
        """The same run or member in two packets is decoded to the same object."""
        here = membership.Rumour(ME, HERE.endpoint, MemberState.ALIVE, 0)
        said = (anti_entropy.Ownership(RING, (RUN,)), here)
        shares = (
            anti_entropy.RingShare(0, 99, True, RING, (RUN,)),
            anti_entropy.MemberShare(0, 9, True, (here,)),
        )
        alone = codec.decode_packet(codec.encode_packet(HERE, said))[1]
        together = codec.decode_packet(codec.encode_packet(HERE, shares))[1]

        assert isinstance(alone[0], anti_entropy.Ownership)
        assert isinstance(together[0], anti_entropy.RingShare)
        assert isinstance(together[1], anti_entropy.MemberShare)
        assert alone[0].runs[0] is together[0].runs[0]
        assert alone[1] is together[1].rumours[0]

    @given(HEADER)
    def test_the_header_is_limited(self, header: Header) -> None:
        """The header's size is limited, so that most of a datagram is left for messages."""
        assert len(codec.encode_packet(header, ())) <= codec.HEADER_BYTES_MAX < DATAGRAM_BYTES_MAX // 2

    def test_bytes_are_stable(self) -> None:
        """The encoded bytes are stable, so that daemons of different builds understand each other."""
        expected = (
            "05cb35f8b2"  # version, checksum,
            "dc0002"  # an array of two
            "94c4080000000000000000"  # the header: the cluster id,
            "92a66e6f64652d31cf1000000000000000"  # the sender,
            "92a93139322e302e322e31cd1a80"  # its endpoint,
            "01"  # and the version that it speaks
            "970107"  # a ping, its number,
            "92a66e6f64652d32030b90c2c0"  # target, fingerprint, hints, that it is a datagram, and no counter
        )

        assert expected == codec.encode_packet(HERE, [PING]).hex()

    def test_wide_addresses(self) -> None:
        """The last IPv6 address and its successor are encoded as bytes."""
        wide = anti_entropy.Ownership(
            RingId("default", Family.V6), (RUN._replace(start=(1 << 128) - 1, stop=1 << 128),)
        )

        assert (wide,) == codec.decode_packet(codec.encode_packet(HERE, [wide]))[1]


class TestNewerDaemons:
    """Packets of newer daemons."""

    def test_unknown_message_is_skipped(self) -> None:
        """An unknown message is skipped, and the other messages of the packet are decoded."""
        assert (HERE, (PING,)) == codec.decode_packet(packet(RAW_HEADER, [99, "new", [[None]]], RAW_PING))

    def test_appended_fields_are_ignored(self) -> None:
        """Fields appended to a header, a peer and a message change nothing."""
        header = [bytes(8), ["node-1", 1 << 60, True], ["192.0.2.1", 6784, 1], 1, "more"]

        assert (HERE, (PING,)) == codec.decode_packet(packet(header, [*RAW_PING, None, [1, 2]]))

    def test_missing_fields_have_defaults(self) -> None:
        """Trailing fields that an older daemon does not send have their defaults."""
        assert (HERE, (PING,)) == codec.decode_packet(packet(RAW_HEADER, RAW_PING[:-2]))

    def test_missing_field_without_default(self) -> None:
        """A message that lacks a field it always had is malformed."""
        with pytest.raises(PeerError, match="Ping is not an array of at least 3"):
            codec.decode_packet(packet(RAW_HEADER, RAW_PING[:-3]))

    @pytest.mark.parametrize("version", [0, 1, 2, 6, 0x91, 255])
    def test_another_version_is_refused(self, version: int) -> None:
        """A packet of another wire version is rejected, naming that version and the supported ones."""
        with pytest.raises(
            PeerError, match=f"^wire version {version} is not supported; this daemon supports 5$"
        ):
            codec.decode_packet(packet(RAW_HEADER, version=version))


def nested(depth: int, head: bytes = b"\x91") -> bytes:
    """Arrays in arrays."""
    return head * depth + b"\xc0"


RAW_PEERS = [["a", 1]]
RAW_RUNS = [RAW_PEERS, [10, 10, 0, 1, 0, 0]]
RAW_RING = ["default", 4]
WIDE = (1 << 64).to_bytes(9, "big")

HOSTILE = {
    "nothing": b"",
    "version only": b"\x01",
    "no array": framed(msgpack.packb(5)),
    "empty array": packet(),
    "trailing bytes": framed(msgpack.packb([RAW_HEADER]) + b"\x00"),
    "other checksum": packet(RAW_HEADER)[:-1] + b"\x00",
    "no header": packet(5),
    "map in a name": packet([bytes(8), ["node-1", {}], ["192.0.2.1", 6784]]),
    "message is no array": packet(RAW_HEADER, 5),
    "message is empty": packet(RAW_HEADER, []),
    "tag is text": packet(RAW_HEADER, ["Ping"]),
    "tag is a boolean": packet(RAW_HEADER, [True, *RAW_PING[1:]]),
    "nested 100,000 deep": framed(nested(100_000)),
    "nested in an unknown message": framed(b"\x92" + msgpack.packb(RAW_HEADER) + b"\x92\x63" + nested(5000)),
    "array of 4 billion": framed(b"\xdd\xff\xff\xff\xff"),
    "arrays of a million in each other": framed(nested(300, b"\xdd\x00\x0f\xff\xff")),
    "map of 4 billion": framed(b"\xdf\xff\xff\xff\xff"),
    "text of 4 GiB": framed(b"\x91\xdb\xff\xff\xff\xff"),
    "bytes of 4 GiB": framed(b"\x91\xc6\xff\xff\xff\xff"),
    "extension of 4 GiB": framed(b"\x91\xc9\xff\xff\xff\xff\x01"),
    "timestamp": packet(RAW_HEADER, [99, msgpack.Timestamp(1, 2)]),
    "extension": packet(RAW_HEADER, [99, msgpack.ExtType(3, b"x")]),
    "map": packet(RAW_HEADER, [99, {1: 2}]),
    "reserved byte": framed(b"\x91\xc1"),
    "text that is not UTF-8": framed(b"\x91\xa2\xff\xfe"),
    "surrogate": framed(b"\x91\xa3\xed\xa0\x80"),
    "float for an integer": packet(RAW_HEADER, [9, 1.0]),
    "boolean for an integer": packet(RAW_HEADER, [9, True]),
    "negative": packet(RAW_HEADER, [9, -1]),
    "None": packet(RAW_HEADER, [9, None]),
    "wide for 64 bits": packet(RAW_HEADER, [9, WIDE]),
    "outline without parts": packet(RAW_HEADER, [14, None, 0, [], b""]),
    "outline with a part unsaid": packet(RAW_HEADER, [14, None, 0, [1, 1], bytes(6)]),
    "empty share": packet(RAW_HEADER, [15, 5, 5, True, RAW_RING, RAW_RUNS]),
    "integer for a boolean": packet(RAW_HEADER, [16, 0, 1, 1, []]),
    "cluster id of 7 bytes": packet([bytes(7), *RAW_HEADER[1:]]),
    "nameless": packet([bytes(8), ["", 1], ["h", 1]]),
    "name too long": packet([bytes(8), ["n" * 254, 1], ["h", 1]]),
    "name too long in bytes": packet([bytes(8), ["\u00fc" * 127, 1], ["h", 1]]),
    "port 0": packet([bytes(8), ["n", 1], ["h", 0]]),
    "port 65536": packet([bytes(8), ["n", 1], ["h", 65536]]),
    "no such state": packet(RAW_HEADER, [4, ["n", 1], ["h", 1], 4, 0]),
    "state is an array": packet(RAW_HEADER, [4, ["n", 1], ["h", 1], [], 0]),
    "no such family": packet(RAW_HEADER, [5, ["default", 5], [[], []]]),
    "empty run": packet(RAW_HEADER, [5, RAW_RING, [RAW_PEERS, [10, 0, 0, 0, 0, 0]]]),
    "reversed run": packet(RAW_HEADER, [5, RAW_RING, [RAW_PEERS, [11, -1, 0, 0, 0, 0]]]),
    "part of a run": packet(RAW_HEADER, [5, RAW_RING, [RAW_PEERS, [10, 1, 0, 0, 0]]]),
    "owner that is not named": packet(RAW_HEADER, [5, RAW_RING, [RAW_PEERS, [10, 1, 0, 0, 1, 0]]]),
    "author that is not named": packet(RAW_HEADER, [5, RAW_RING, [RAW_PEERS, [10, 1, 0, 0, 0, 1]]]),
    "run beyond IPv4": packet(RAW_HEADER, [5, RAW_RING, [RAW_PEERS, [10, 1 << 32, 0, 0, 0, 0]]]),
    "run beyond IPv6": packet(
        RAW_HEADER, [5, ["default", 6], [RAW_PEERS, [10, (1 << 128).to_bytes(17, "big"), 0, 0, 0, 0]]]
    ),
    "wide with leading zeros": packet(
        RAW_HEADER, [5, ["default", 6], [RAW_PEERS, [10, b"\x00" + WIDE, 0, 0, 0, 0]]]
    ),
    "narrow as wide": packet(RAW_HEADER, [5, ["default", 6], [RAW_PEERS, [10, b"\x20", 0, 0, 0, 0]]]),
    "negative epoch": packet(RAW_HEADER, [5, RAW_RING, [RAW_PEERS, [10, 10, 0, -1, 0, 0]]]),
    "empty range": packet(RAW_HEADER, [7, 1, "p", RAW_RING, [[5, 5]], 1, 0]),
    "size is no power of two": packet(RAW_HEADER, [7, 1, "p", RAW_RING, [], 3, 0]),
    "size 0": packet(RAW_HEADER, [7, 1, "p", RAW_RING, [], 0, 0]),
    "text too long": packet(RAW_HEADER, [7, 1, "p" * 4097, RAW_RING, [], 1, 0]),
    "too many entries": packet(RAW_HEADER, [11, [""] * (packing.ENTRIES_MAX + 1)]),
    "text for an array": packet(RAW_HEADER, [11, "abc"]),
}


class TestVersions:
    """Packets of other releases."""

    @pytest.mark.parametrize("theirs", [1, 4, 6])
    def test_an_unsupported_version_has_a_sender(self, theirs: int) -> None:
        """A packet of an unsupported version is rejected, but its header can be read."""
        header = Header(bytes(8), ME, HERE.endpoint, theirs)
        sent = bytes((theirs,)) + codec.encode_packet(header, [PING])[1:]
        with pytest.raises(codec.VersionError, match=f"^wire version {theirs} is not supported") as refused:
            codec.decode_packet(sent)

        assert refused.value.header == header

    def test_a_damaged_packet_is_not_blamed_on_a_release(self) -> None:
        """A packet without a header, or with a flipped version byte, is rejected as malformed."""
        flipped = b"\x04" + codec.encode_packet(Header(bytes(8), ME, HERE.endpoint, 5), [PING])[1:]
        for bad in (packet(5, version=9), packet(version=9), framed(b"\xc1", version=9), flipped):
            with pytest.raises(PeerError) as refused:
                codec.decode_packet(bad)

            assert not isinstance(refused.value, codec.VersionError)


class TestHostilePackets:
    """Packets that no correct daemon sends."""

    @pytest.mark.parametrize("hostile", HOSTILE.values(), ids=HOSTILE.keys())
    def test_invalid_packets_are_refused(self, hostile: bytes) -> None:
        """A packet that breaks any one rule is refused with a short reason."""
        with pytest.raises(PeerError) as refused:
            codec.decode_packet(hostile)

        assert 0 < len(str(refused.value)) < 200

    @pytest.mark.parametrize(
        ("right", "wrong"),
        [
            ([4, ["n", 1], ["h", 1], 0, 1], [4, ["n", 1], ["h", 1], 0, True]),
            ([4, ["n", 1], ["h", 1], 0, 0], [4, ["n", True], ["h", 1], 0, 0]),
            ([4, ["n", 1], ["h", 1], 0, 0], [4, ["n", 1], ["h", 1.0], 0, 0]),
            ([5, RAW_RING, RAW_RUNS], [5, RAW_RING, [RAW_PEERS, [10, 10, False, True, 0, 0]]]),
            (
                [16, 0, 1, True, [[["n", 1], ["h", 1], 0, 1]]],
                [16, 0, 1, True, [[["n", 1], ["h", 1], 0, True]]],
            ),
        ],
    )
    def test_the_cache_does_not_accept_invalid_values(self, right: list[object], wrong: list[object]) -> None:
        """The cache does not accept an invalid value that equals a cached valid one, as True equals 1."""
        codec.decode_packet(packet(RAW_HEADER, right))

        with pytest.raises(PeerError):
            codec.decode_packet(packet(RAW_HEADER, wrong))

    def test_a_packet_above_the_limit_is_refused(self) -> None:
        """A packet above the size limit is rejected without reading its content."""
        with pytest.raises(PeerError, match=f"^packet of {STREAM_BYTES_MAX + 1} bytes$"):
            codec.decode_packet(bytes(STREAM_BYTES_MAX + 1))

    @given(st.binary(max_size=200))
    def test_random_bytes(self, content: bytes) -> None:
        """Random bytes cause no error other than `PeerError`."""
        for attempt in (content, bytes((codec.WIRE_VERSION,)) + content, framed(content)):
            with pytest.raises(PeerError):
                codec.decode_packet(attempt)

    @pytest.mark.slow
    @given(damaged(PACKETS))
    def test_damaged_packets(self, content: bytes) -> None:
        """A damaged packet with a correct checksum is rejected, or has messages that can be encoded."""
        try:
            header, said = codec.decode_packet(framed(content[1 + codec.CHECKSUM_BYTES :]))
        except PeerError:
            return

        assert (header, said) == codec.decode_packet(codec.encode_packet(header, said))

    @pytest.mark.slow
    @given(PACKETS, st.data())
    def test_flipped_packets(self, whole: bytes, data: st.DataObject) -> None:
        """A packet with a flipped bit is rejected."""
        content = bytearray(whole)
        content[data.draw(st.integers(0, len(content) - 1))] ^= 1 << data.draw(st.integers(0, 7))
        with pytest.raises(PeerError):
            codec.decode_packet(bytes(content))

    @pytest.mark.slow
    @given(PACKETS, st.data())
    def test_truncated_packets(self, whole: bytes, data: st.DataObject) -> None:
        """A packet without its end is refused."""
        with pytest.raises(PeerError):
            codec.decode_packet(whole[: data.draw(st.integers(0, len(whole) - 1))])


WRONG_VALUES: Iterable[tuple[str, Message]] = [
    ("an integer", transfer.GrantAck(-1)),
    ("an integer", transfer.GrantAck(1 << 64)),
    ("an integer", transfer.GrantAck(True)),
    ("has the wrong type", membership.PingRequest(1, ("n", 1), Endpoint("h", 1))),  # type: ignore[arg-type]
    ("a RefusalReason", transfer.SpaceRefusal(1, 1)),  # type: ignore[arg-type]
    ("an array", forming.Inquiry(["a"])),  # type: ignore[arg-type]
    ("text", forming.Inquiry(("n" * 4097,))),
    ("surrogates", forming.Inquiry(("\ud800",))),
    ("Ownership.runs: an empty run", anti_entropy.Ownership(RING, (RUN._replace(stop=RUN.start),))),
    ("Ownership.runs: a run beyond", anti_entropy.Ownership(RING, (RUN._replace(stop=(1 << 128) + 1),))),
    ("Ownership.runs has", anti_entropy.Ownership(RING, (RUN._replace(token=Token(0, 7.0)),))),  # type: ignore[arg-type]
    ("Ownership.runs: a token", anti_entropy.Ownership(RING, (RUN._replace(token=Token(0, 1 << 64)),))),
    ("Ownership.runs is not", anti_entropy.Ownership(RING, (RUN._replace(token=(0, 7)),))),  # type: ignore[arg-type]
    ("an integer", anti_entropy.Ownership(RING, (RUN._replace(owner=Peer("n", -1)),))),
    ("contradicts", anti_entropy.Ownership(RING, (RUN._replace(stop=(1 << 32) + 1),))),
]


class TestEncoding:
    """Limits when encoding."""

    @pytest.mark.parametrize(("reason", "message"), WRONG_VALUES)
    def test_messages_beyond_the_limits_are_not_encoded(self, reason: str, message: Message) -> None:
        """Encoding a message beyond the limits fails with an error that names the field."""
        with pytest.raises(ValueError, match=reason):
            codec.encode_packet(HERE, [message])

    @pytest.mark.slow
    def test_the_number_of_messages_is_limited(self) -> None:
        """A packet holds at most as many messages as its counter allows."""
        most = [transfer.GrantAck(1)] * codec.MESSAGES_MAX

        assert tuple(most) == codec.decode_packet(codec.encode_packet(HERE, most))[1]
        with pytest.raises(ValueError, match="more than 65534 messages"):
            codec.encode_packet(HERE, [*most, transfer.GrantAck(1)])


class TestRecords:
    """Records on disk."""

    @pytest.mark.slow
    @given(ANY_RECORD)
    def test_round_trip(self, one: Record) -> None:
        """A record comes back as it was."""
        assert one == codec.decode_record(codec.encode_record(one))

    @pytest.mark.slow
    @given(ANY_RECORD, st.data())
    def test_a_flipped_bit_is_detected(self, one: Record, data: st.DataObject) -> None:
        """A flipped bit is detected anywhere in a record."""
        content = bytearray(codec.encode_record(one))
        bit = data.draw(st.integers(0, 8 * len(content) - 1))
        content[bit // 8] ^= 1 << bit % 8

        with pytest.raises(StorageError):
            codec.decode_record(bytes(content))

    @pytest.mark.slow
    @given(st.binary(max_size=100) | damaged(ANY_RECORD.map(codec.encode_record)))
    def test_random_and_damaged_bytes(self, content: bytes) -> None:
        """Random and damaged records cause no error other than `StorageError`."""
        try:
            one = codec.decode_record(content)
        except StorageError:
            return

        assert content == codec.encode_record(one)

    @pytest.mark.slow
    @given(st.binary(max_size=100) | damaged(ANY_RECORD.map(lambda record: codec.encode_record(record)[9:])))
    def test_a_digest_does_not_make_a_record_valid(self, body: bytes) -> None:
        """A record's body is validated despite a correct digest, and causes no error but `StorageError`."""
        try:
            one = codec.decode_record(record(body))
        except StorageError:
            return

        assert one == codec.decode_record(codec.encode_record(one))

    def test_unknown_kind(self) -> None:
        """A record of an unknown kind is refused, as ignoring it could be unsafe."""
        with pytest.raises(OtherReleaseError, match="tag is not known"):
            codec.decode_record(record(msgpack.packb([99, 1])))

    def test_appended_fields_are_ignored(self) -> None:
        """A record with fields of a later release, also in what it holds, is read without them."""
        raw = [1, ["node-1", 1 << 60, "more"], None]

        assert records.Identity(ME) == codec.decode_record(record(msgpack.packb(raw)))

    def test_defaults_are_left_out(self) -> None:
        """Trailing fields with default values are not stored, so that a start reads less."""
        one = Assigned("p", Family.V4, Range(1, 2), 24, None)
        leased = records.Leased(Allocation("k", "default", (one,), durable=True))
        raw = (5, ("k", "default", (("p", 4, (1, 2), 24, None),), True))

        assert raw == msgpack.unpackb(codec.encode_record(leased)[9:], use_list=False)
        assert leased == codec.decode_record(codec.encode_record(leased))

    def test_kept_allocations_are_encoded_once(self) -> None:
        """A vote and the following configuration share the encoding of an identical list of allocations."""
        one = Assigned("p", Family.V4, Range(1, 2), 24, None)
        kept, other = ((Allocation(key, "default", (one,), durable=True),) for key in "ab")
        config = decisions.ClusterConfig(1, (), (), kept=kept)

        sent = fields.codec_of(decisions.Command).encode(decisions.Command((), (), (), kept=kept))
        stored = fields.codec_of(decisions.ClusterConfig, fields.Style(omits_defaults=True)).encode(config)

        assert sent[-2] is stored[-1]  # `absent` follows, and is not stored
        later = records.ConfigRecord(decisions.ClusterConfig(2, (), (), kept=other))
        assert codec.decode_record(codec.encode_record(later)) == later

    def test_a_value_with_only_defaults_is_an_empty_array(self) -> None:
        """A value with only defaults is stored as an empty array, which can be read in every position."""
        raw = [5, ["k", "default", [["p", 4, [1, 2], 24, None, []]], True]]
        one = Assigned("p", Family.V4, Range(1, 2), 24, None)

        assert records.Leased(Allocation("k", "default", (one,), durable=True)) == codec.decode_record(
            record(msgpack.packb(raw))
        )

    def test_another_version_is_refused(self) -> None:
        """An intact record of another version is rejected, naming both versions, and not called damaged."""
        body = msgpack.packb([1, ["node-1", 1 << 60]])
        with pytest.raises(OtherReleaseError, match="record version 2; this release reads 1"):
            codec.decode_record(b"\x02" + codec._record_digest(body, 2) + body)

    def test_a_damaged_version_is_detected(self) -> None:
        """A record with a damaged version is reported as damaged, and not as a record of another version."""
        with pytest.raises(StorageError, match="digest") as refused:
            codec.decode_record(b"\x02" + codec.encode_record(records.Identity(ME))[1:])

        assert not isinstance(refused.value, OtherReleaseError)


class TestDigests:
    """Hashes that daemons compare."""

    def test_cluster_id_is_stable(self) -> None:
        """The cluster id is a hash of the genesis bytes, which are the same in every build."""
        genesis = ClusterGenesis(bytes(range(16)), (ME,), ())
        content = msgpack.packb([bytes(range(16)), [["node-1", 1 << 60]], []])

        assert blake2b(content, digest_size=8, person=b"birth").digest() == codec.cluster_id(genesis)

    def test_a_birth_with_pools_is_hashed_as_in_every_release(self) -> None:
        """A genesis with pools is hashed as in every release, or an upgrade would change the cluster id."""
        genesis = ClusterGenesis(
            bytes(16), (ME,), (Pool("p", "default", (PoolRange(Family.V4, Range(0, 256), 24),)),)
        )

        assert (codec.cluster_id(genesis).hex(), codec.digest_key(genesis).hex()[:16]) == (
            "ee1fdae5cfcee6ec",
            "7573f4bc36314f34",
        )

    @pytest.mark.slow
    @settings(max_examples=25)
    @given(BIRTH, BIRTH)
    def test_cluster_ids_differ(self, one: ClusterGenesis, other: ClusterGenesis) -> None:
        """Two different genesis values give different cluster ids."""
        assert (one == other) == (codec.cluster_id(one) == codec.cluster_id(other))

    @pytest.mark.parametrize("family", Family)
    def test_run_digest_depends_on_everything(self, family: Family) -> None:
        """Ring, every field of the run, and the key each change the digest, which has 64 bits."""
        ring_id, key = RingId("default", family), bytes(16)
        runs = [
            RUN,
            RUN._replace(start=11),
            RUN._replace(stop=family.size),
            RUN._replace(token=Token(1, 0)),
            RUN._replace(owner=Peer("node-1", 2)),
            RUN._replace(author=Peer("node-1", 2)),
        ]
        digests = [codec.run_digests(ring_id, key)(run) for run in runs]
        digests.append(codec.run_digests(RingId("other", family), key)(RUN))
        digests.append(codec.run_digests(ring_id, bytes(15) + b"\x01")(RUN))

        assert len(digests) == len(set(digests))
        assert all(0 <= digest < 1 << 64 for digest in digests)
        assert digests[0] == codec.run_digests(ring_id, key)(Run(10, 20, Token(0, 1), ME, ME))

    def test_the_key_of_digests_needs_the_nonce(self) -> None:
        """The digest key depends on the nonce, so that only members can construct colliding digests."""
        births = [ClusterGenesis(bytes(15) + bytes((last,)), (ME,), ()) for last in range(2)]
        digests = {codec.member_digest(ME, HERE.endpoint, 0, codec.digest_key(genesis)) for genesis in births}

        assert 2 == len(digests) == len(dict(digests))


def test_reports_can_name_all_members() -> None:
    """A report can name all members of a large cluster, which needs much longer texts than other fields."""
    names = ", ".join(f"node-{number}" for number in range(5000))
    report = MemberReport("1", "leaving", names, (), problems=(Problem("not-ready", names),))
    answers = [remote.RemoteResponse(1, report=report), remote.RemoteResponse(2, Refused("not-ready", names))]

    assert codec.decode_packet(codec.encode_packet(HERE, answers)) == (HERE, tuple(answers))


@pytest.mark.parametrize("hint", [bytes, Annotated[int | None, Between(1, 2)]])
def test_a_missing_or_misplaced_limit_is_found(hint: Any) -> None:
    """A class with a missing or misplaced limit gets no codec, so the daemon does not start."""
    with pytest.raises(AssertionError, match=r"Wrong\.value: bytes need `Between`"):
        fields.codec_of(make_dataclass("Wrong", [("value", hint)]))


@pytest.mark.parametrize(("count", "steps"), [(3, 0), (4, 2), (6, 2), (7, 3)])
def test_encoding_in_advance_gives_the_same_encoding(count: int, steps: int) -> None:
    """A long list is encoded in steps of three entries, with the same result as in a single step."""
    kept = tuple(
        Allocation(
            f"vm-{n}", "default", (Assigned("pool", Family.V4, Range(n, n + 1), 24, None),), durable=True
        )
        for n in range(count)
    )
    command_codec = fields.codec_of(decisions.Command)
    expected = command_codec.encode(decisions.Command((), (), (), kept=(*kept,)))

    assert len([*fields.encode_in_advance(kept, 3)]) == steps
    assert command_codec.encode(decisions.Command((), (), (), kept=kept)) == expected


def _request(size: int, need: Need) -> transfer.SpaceRequest:
    return transfer.SpaceRequest(7, "pods", RingId("default", Family.V4), (), size, need)


def test_no_refill_looks_like_a_request_for_headroom_to_0_13() -> None:
    """That release decodes a refill of two addresses as such a request."""
    header = Header(bytes(8), Peer("a", 1), Endpoint("a", 1), codec.WIRE_VERSION)
    entries = [codec.encode_header(header), codec.encode_message(_request(2, Need.REFILL))]

    _, messages = codec.decode_content(codec.join_content(entries))

    assert messages == (_request(1, Need.REFILL),)
