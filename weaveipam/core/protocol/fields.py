"""
Converts values to and from arrays of integers, text, bytes, booleans and None, by their type hints.

Each class becomes the array of its fields, in the order of their definition. The type hints and the tables
of limits below determine how each field is written and checked. `codec` adds tags and versions.
"""

from __future__ import annotations

import operator
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import MISSING, fields, is_dataclass
from enum import IntEnum
from functools import cache, lru_cache
from types import UnionType
from typing import Any, NamedTuple, Union, cast, get_args, get_origin, get_type_hints

from ring.address import Family, Range
from ring.ring import Peer, Run, Token
from weaveipam.core.protocol import decisions, records, runs, values
from weaveipam.core.protocol.messages import anti_entropy, membership, profiles, transfer, voting
from weaveipam.core.protocol.requests import history

# Limits. They are checked in both directions, so that everything that is sent or stored can be read.

NAME_BYTES_MAX = 253
"""UTF-8 bytes of a peer's name and of an endpoint's host: the longest DNS name (RFC 1035, section 2.3.4)."""

TEXT_BYTES_MAX = 4096
"""UTF-8 bytes of any other text: twice the longest key (512 characters of 4 bytes)."""

ENTRIES_MAX = 1 << 22
"""Entries of any tuple, and integers of runs: seven times the 100,000 runs that a ring is designed for."""

U64_MAX = (1 << 64) - 1
"""The highest integer of msgpack, and of any field without limits of its own."""

_ADDRESS = (0, 1 << 128)
"""An address, or the end of a range, in either family."""

_INTEGERS: Mapping[str, tuple[int, int]] = {
    "Range.start": _ADDRESS,
    "Range.stop": _ADDRESS,
    "Run.start": _ADDRESS,
    "Run.stop": _ADDRESS,
    "TableDigest.low": _ADDRESS,
    "TableDigest.lengths": (1, 1 << 128),
    "RingShare.low": _ADDRESS,
    "RingShare.high": _ADDRESS,
    "PoolRange.gateway": _ADDRESS,
    "Assigned.gateway": _ADDRESS,
    "Preallocation.address": _ADDRESS,
    "GetAllocations.address": _ADDRESS,
    "Release.address": _ADDRESS,
    "GetHistory.address": _ADDRESS,
    "GetHistory.start": (0, history.FOR_EVER),
    "GetHistory.end": (0, history.FOR_EVER),
    **{f"PoolCount.{count}": _ADDRESS for count in ("size", "owned", "used", "cooling", "free", "reserved")},
    "Attributes.vlan": (1, 4094),
    "Pool.limit": (1, 1 << 128),
    "Pool.node_limit": (1, 1 << 128),
    "SpaceRequest.size": (1, 1 << 128),
    "Endpoint.port": (1, 65535),
    "Header.speaks": (1, 255),
    "FreeHint.bucket": (0, 129),
    "BirthBallot.round": (1, values.ROUND_MAX),
    "PoolRange.prefix_length": (0, 128),
    "Assigned.prefix_length": (0, 128),
}
"""Lowest and highest value of integers that have fewer than 64 bits, or more."""

_SENTENCE = (0, 1 << 24)
"""For sentences that can name all members of a large cluster."""

_TEXTS: Mapping[str, tuple[int, int]] = {
    "Peer.name": (1, NAME_BYTES_MAX),
    "Endpoint.host": (1, NAME_BYTES_MAX),
    "Rumour.accuser": (0, NAME_BYTES_MAX),
    "MemberReport.why_not_ready": _SENTENCE,
    "Problem.detail": _SENTENCE,
    "Refused.detail": _SENTENCE,
}
"""Shortest and longest UTF-8 length of text with other limits than `TEXT_BYTES_MAX`."""

PARTS_MAX = 1024
"""Parts of a `TableDigest`. With more it would be as long as the entries that it saves."""

_BINARIES: Mapping[str, tuple[int, int]] = {
    "Header.cluster_id": (8, 8),
    "Birth.nonce": (16, 16),
    "Profile.content": (0, profiles.CONTENT_BYTES_MAX),
    "TableDigest.prints": (anti_entropy.PRINT_BYTES, anti_entropy.PRINT_BYTES * PARTS_MAX),
}
"""Shortest and longest length of every bytes field."""


def _inside(family: Family, ranges: Iterable[Range | Run]) -> bool:
    """Whether all of the ranges are addresses of the family."""
    size = family.size
    return all(addresses.stop <= size for addresses in ranges)


def _is_pool_range(*entries: Any) -> bool:
    """Whether all addresses and the prefix length in the fields of a `PoolRange` are of its family."""
    part = values.PoolRange(*entries)
    written = () if part.written is None else (*part.written.exclude, *part.written.reserve)
    return (
        _inside(part.family, (part.range, *part.excluded, *part.reserved, *part.beyond_limit, *written))
        and part.prefix_length <= part.family.bits
        and (part.gateway or 0) < part.family.size
    )


_RULES: Mapping[type, Callable[..., bool]] = {
    Range: lambda start, stop: start < stop,
    Run: lambda start, stop, *_: start < stop,
    values.PoolRange: _is_pool_range,
    values.Assigned: lambda _pool, family, within, length, gateway, *_: (
        within.stop <= family.size and length <= family.bits and (gateway or 0) < family.size
    ),
    values.Allocation: lambda _key, _network, _addresses, _durable, _labels=(), ttl_s=None, *_: (
        ttl_s is None or 1 <= ttl_s <= values.TTL_MAX_S
    ),
    values.Preallocation: lambda _name, family, address: address < family.size,
    values.NodeBlock: lambda family, length, _gateway=True: length <= family.bits,
    values.Loan: lambda ring, addresses, _key: _inside(ring.family, (addresses,)),
    values.RingRuns: lambda ring, runs: _inside(ring.family, runs),
    values.CoolingRange: lambda ring, cooling: _inside(ring.family, (cooling,)),
    anti_entropy.Ownership: lambda ring, runs: _inside(ring.family, runs),
    anti_entropy.TableDigest: lambda _ring, _low, lengths, prints: (
        len(prints) == anti_entropy.PRINT_BYTES * len(lengths)
    ),
    anti_entropy.RingShare: lambda low, high, _asks, ring, runs: low < high and _inside(ring.family, runs),
    anti_entropy.MemberShare: lambda low, high, *_: low < high,
    transfer.Grant: lambda _grant, _request, ring, given, *_: _inside(ring.family, given),
    transfer.SpaceRequest: lambda _request, _pool, ring, within, size, _need, key="", *_: (
        _inside(ring.family, within)
        and size <= ring.family.size
        and size & (size - 1) == 0
        and (not key or len(within) <= 1)
    ),
    decisions.RingRanges: lambda ring, ranges: _inside(ring.family, ranges),
    decisions.NameRecord: lambda ring, address, *_: address.size == 1 and _inside(ring.family, (address,)),
    voting.AddressUse: lambda _key, ring, used: _inside(ring.family, (used,)),
    transfer.PieceSurvey: lambda _request, _pool, ring, pieces: (
        _inside(ring.family, pieces) and len(pieces) <= transfer.PIECES_MAX
    ),
    transfer.PieceFindings: lambda _request, free: len(free) <= transfer.PIECES_MAX,
    transfer.PieceRequest: lambda _request, _pool, ring, piece: _inside(ring.family, (piece,)),
    history.GetHistory: lambda _user=None, address=None, *_: address is None or address[1] < address[0].size,
    records.Owned: lambda ring, run: _inside(ring.family, (run,)),
    records.Cooling: lambda ring, cooling: _inside(ring.family, (cooling,)),
    records.BirthVote: lambda _promised, accepted, birth: (accepted is None) == (birth is None),
    records.Frozen: lambda ring, addresses, mine=None, theirs=None, _stage=0: _inside(
        ring.family, [part for part in (addresses, mine, theirs) if part is not None]
    ),
    records.PendingGrant: lambda _grant, _receiver, ring, given, *_: _inside(ring.family, given),
}
"""Conditions on several fields of a class together, which get the fields in their order."""


_SHARED = frozenset((Peer, Token, Run, values.Endpoint, values.RingId, values.Attributes, membership.Rumour))
"""Values that are decoded again and again. Equal ones are one object, which saves memory and time."""

_FLAT = frozenset((Peer, Token, values.Endpoint, values.RingId, values.Attributes))
"""
Classes whose values are looked up by the array in the message.

The look-up distinguishes True from 1 in the array itself, but not in nested arrays. So those may have only
text.
"""

_SHARED_MAX = 1 << 15
"""Cached values of one class."""


_ONLY_INTEGERS = frozenset((int,))
_ONLY_RUNS = frozenset((Run,))
_ONLY_TOKENS = frozenset((Token,))
_TOKEN_OF = operator.attrgetter("token")


class Codec(NamedTuple):
    """
    Converts values of one type into what msgpack writes, and back.

    Both directions check the value, and raise a ValueError that names the field.
    """

    encode: Callable[[Any], Any]
    decode: Callable[[Any], Any]
    plain: str = "False"
    """
    An expression on `{0}`.

    Where it is true both directions return the value unchanged, and need not be called.
    """


def _codec(hint: Any, where: str, style: Style) -> Codec:
    """The codec of a type hint, for the field `where`."""
    if hint is int:
        return _integer(*_INTEGERS.get(where, (0, U64_MAX)), where)
    if hint is str:
        return _text(*_TEXTS.get(where, (0, TEXT_BYTES_MAX)), where)
    if hint is bytes:
        return _binary(*_BINARIES[where], where)
    if hint in {bool, float}:
        return _boolean(where) if hint is bool else _seconds(where)
    arguments = get_args(hint)
    if get_origin(hint) in (UnionType, Union):
        assert len(arguments) == 2 and arguments[1] is type(None), f"{where}: only X | None is understood"  # noqa: PLR2004, PT018  # one claim
        return _optional(_codec(arguments[0], where, style))
    if get_origin(hint) is tuple:
        if arguments == (Run, Ellipsis):
            return _runs(where)
        if arguments[-1] is Ellipsis:
            return _tuple(_codec(arguments[0], where, style), where)
        return _array(
            tuple, [_codec(argument, where, style) for argument in arguments], len(arguments), where
        )
    if issubclass(hint, IntEnum):
        return _enumeration(hint, where)
    return codec_of(hint, style)


def _integer(least: int, greatest: int, where: str) -> Codec:
    """Integers. From 2^64 on they are the shortest big-endian bytes, as msgpack has no such integers."""
    wrong = f"{where} is not an integer of {least} to {greatest}"

    def encode(value: Any) -> int | bytes:
        if type(value) is not int or not least <= value <= greatest:
            raise ValueError(wrong)
        return value if value <= U64_MAX else value.to_bytes((value.bit_length() + 7) // 8, "big")

    def decode(raw: Any) -> int:
        if type(raw) is int and least <= raw <= greatest:
            return raw
        if type(raw) is bytes and 8 < len(raw) <= 17 and raw[0]:  # noqa: PLR2004  # 2^64 has 9 bytes, 2^128 has 17
            value = int.from_bytes(raw, "big")
            if value <= greatest:
                return value
        raise ValueError(wrong)

    return Codec(encode, decode, f"type({{0}}) is int and {least} <= {{0}} <= {min(greatest, U64_MAX)}")


def _text(least: int, greatest: int, where: str) -> Codec:
    """Text whose UTF-8 form has `least` to `greatest` bytes."""
    wrong = f"{where} is not text of {least} to {greatest} bytes"

    def check(value: Any) -> str:
        if type(value) is not str or not least <= len(value) <= greatest:
            raise ValueError(wrong)
        if not value.isascii() and len(value.encode()) > greatest:
            raise ValueError(wrong)
        return value

    return Codec(
        check, check, f"type({{0}}) is str and {{0}}.isascii() and {least} <= len({{0}}) <= {greatest}"
    )


def _binary(least: int, greatest: int, where: str) -> Codec:
    """Bytes with a length within these limits."""
    wrong = f"{where} is not {least} to {greatest} bytes"

    def check(value: Any) -> bytes:
        if type(value) is not bytes or not least <= len(value) <= greatest:
            raise ValueError(wrong)
        return value

    return Codec(check, check)


def _boolean(where: str) -> Codec:
    """True and False, but not 1 and 0."""

    def check(value: Any) -> bool:
        if value is not True and value is not False:
            raise ValueError(f"{where} is not a boolean")
        return value

    return Codec(check, check, "{0} is True or {0} is False")


def _seconds(where: str) -> Codec:
    """Durations in seconds, as whole milliseconds."""
    milliseconds = _integer(0, U64_MAX, where)
    return Codec(
        lambda value: milliseconds.encode(round(value * 1000)),
        lambda raw: milliseconds.decode(raw) / 1000,
    )


def _enumeration(members: type[IntEnum], where: str) -> Codec:
    """Members of an enumeration, as their values."""
    by_value = {member.value: member for member in members}

    def encode(value: Any) -> int:
        if type(value) is not members:
            raise ValueError(f"{where} is not a {members.__name__}")
        return int(value)

    def decode(raw: Any) -> IntEnum:
        if type(raw) is not int or raw not in by_value:
            raise ValueError(f"{where} is not a {members.__name__}")
        return by_value[raw]

    return Codec(encode, decode)


def _runs(where: str) -> Codec:
    """Sorted, disjoint runs in the format of `runs`: peers, then integers."""
    peers, integer = _tuple(codec_of(Peer), where), _integer(*_ADDRESS, where)

    def encode(value: Any) -> list[Any]:
        if type(value) is not tuple or len(value) > ENTRIES_MAX // runs.INTEGERS:
            raise ValueError(f"{where} is not a tuple of a sendable length")
        if not _ONLY_RUNS.issuperset(map(type, value)) or not _ONLY_TOKENS.issuperset(
            map(type, map(_TOKEN_OF, value))
        ):
            raise ValueError(f"{where} is not runs")
        try:
            named, integers = runs.flattened(value)
        except ValueError as error:
            raise ValueError(f"{where}: {error}") from error
        if not _ONLY_INTEGERS.issuperset(map(type, integers)):
            raise ValueError(f"{where} has runs of something else than integers")
        wide = max(integers, default=0) > U64_MAX
        return [peers.encode(named), [integer.encode(number) for number in integers] if wide else integers]

    def decode(raw: Any) -> tuple[Run, ...]:
        if type(raw) is not tuple or len(raw) != 2 or type(raw[1]) is not tuple:  # noqa: PLR2004  # as encoded
            raise ValueError(f"{where} is not peers and integers")
        wide = not _ONLY_INTEGERS.issuperset(map(type, raw[1]))
        integers = [integer.decode(number) for number in raw[1]] if wide else raw[1]
        return runs.restored(peers.decode(raw[0]), integers)

    return Codec(encode, decode)


def _optional(of: Codec) -> Codec:
    """None, or a value of the other codec."""
    encode, decode, plain = of
    return Codec(
        lambda value: None if value is None else encode(value),
        lambda raw: None if raw is None else decode(raw),
        f"{{0}} is None or {plain}",
    )


def _tuple(of: Codec, where: str) -> Codec:
    """Tuples of any length with entries of one type."""
    wrong = f"{where} is not an array of at most {ENTRIES_MAX}"

    def both(convert: Callable[[Any], Any]) -> Callable[[Any], tuple[Any, ...]]:
        def check(value: Any) -> tuple[Any, ...]:
            if type(value) is not tuple or len(value) > ENTRIES_MAX:
                raise ValueError(wrong)
            return tuple(map(convert, value))

        return check

    return Codec(both(of.encode), both(of.decode), "{0} == ()")


class UnsayableError(ValueError):
    """A value cannot be written, as this version lacks a field that it needs."""


class Style(NamedTuple):
    """Selects the fields that a codec writes."""

    lacking: frozenset[str] = frozenset()
    """
    Fields that are left out, as `Class.field`.

    They are the last ones of their class, and have defaults.
    """
    terse: bool = False
    """Whether last fields with their defaults are left out too."""
    needed: frozenset[str] = frozenset()
    """Fields of `lacking` that must have their defaults. Other values cannot be written."""


FULL = Style()
"""All fields."""


@cache
def codec_of(of: type, style: Style = FULL) -> Codec:
    """The codec of a dataclass or NamedTuple."""
    hints = get_type_hints(of)
    if is_dataclass(of):
        names = [field.name for field in fields(of)]
        defaults = {field.name: field.default for field in fields(of) if field.default is not MISSING}
    else:
        names = list(hints)
        defaults = getattr(of, "_field_defaults", {})
    required = len(names) - len(defaults)
    kept = [name for name in names if f"{of.__name__}.{name}" not in style.lacking]
    assert required <= len(kept) and kept == names[: len(kept)], f"{of.__name__}: new fields must be last"  # noqa: PT018  # one claim
    parts = [_codec(hints[name], f"{of.__name__}.{name}", style) for name in kept]
    codec = _array(of, parts, required, of.__name__, kept)
    if style.terse and required < len(kept):
        usual = tuple(
            part.encode(defaults[name]) for name, part in zip(kept, parts, strict=True) if name in defaults
        )
        codec = _terse(codec, usual)
    unsaid = [name for name in names[len(kept) :] if f"{of.__name__}.{name}" in style.needed]
    if unsaid:
        codec = _refusing(of, codec, {name: defaults[name] for name in unsaid})
    return _cached(of, codec) if of in _SHARED else codec


def _array(of: type, parts: Sequence[Codec], required: int, where: str, names: Sequence[str] = ()) -> Codec:
    """
    The codec of a class, with one entry for each part.

    Further entries are ignored. Missing entries after the required ones get the defaults of the class.
    """
    plain = [part.plain for part in parts]
    encoders = cache(lambda: _entrywise([part.encode for part in parts], plain))
    decoders = cache(lambda count: _entrywise([part.decode for part in parts[:count]], plain[:count]))
    rule = _RULES.get(of)
    build = _builder(of)
    entries_of: Callable[[Any], tuple[Any, ...]]
    if issubclass(of, tuple) and len(getattr(of, "_fields", parts)) == len(parts):
        entries_of = lambda value: value  # noqa: E731  # as below
    elif len(names) == 1:
        entries_of = lambda value: (getattr(value, names[0]),)  # noqa: E731  # one of three ways, side by side
    else:
        entries_of = operator.attrgetter(*names)

    def encode(value: Any) -> tuple[Any, ...]:
        if type(value) is not of:
            raise ValueError(f"{where} is something else")
        entries = entries_of(value)
        encoded = encoders()(*entries)
        if rule is not None and not rule(*entries):
            raise ValueError(f"{where} contradicts itself")
        return encoded

    def decode(raw: Any) -> Any:
        if type(raw) is not tuple or len(raw) < required:
            raise ValueError(f"{where} is not an array of at least {required}")
        entries = decoders(min(len(raw), len(parts)))(*raw)  # bounded, whatever a peer sends
        if rule is not None and not rule(*entries):
            raise ValueError(f"{where} contradicts itself")
        return build(*entries)

    return Codec(encode, decode)


def _terse(codec: Codec, usual: tuple[Any, ...]) -> Codec:
    """The same codec, but last entries with their usual values are left out."""

    def encode(value: Any) -> tuple[Any, ...]:
        entries: tuple[Any, ...] = codec.encode(value)
        stop = len(entries)
        # The first entries have no usual values.
        for entry, default in zip(reversed(entries), reversed(usual), strict=False):
            if entry != default:
                break
            stop -= 1
        return entries[:stop]

    return Codec(encode, codec.decode)


def _refusing(of: type, codec: Codec, usual: Mapping[str, Any]) -> Codec:
    """The same codec, but values are refused if a field that is left out is not the usual one."""

    def encode(value: Any) -> Any:
        for name, default in usual.items():
            if getattr(value, name, default) != default:
                raise UnsayableError(f"{of.__name__}.{name} is not left out")
        return codec.encode(value)

    return Codec(encode, codec.decode)


def _entrywise(
    functions: Iterable[Callable[[Any], Any]], plain: Sequence[str]
) -> Callable[..., tuple[Any, ...]]:
    """
    A function that returns a tuple of its converted arguments. Further arguments are ignored.

    An argument is unchanged if its `plain` expression is true. The function is generated and compiled, as in
    `dataclasses`: most of the time for packets and records is spent here, and a loop takes half as long
    again.
    """
    names = [f"x{index}" for index in range(len(plain))]
    each = zip(names, plain, strict=True)
    made = [f"{name} if {test.format(name)} else of_{name}({name})," for name, test in each]
    known = {f"of_{name}": function for name, function in zip(names, functions, strict=True)}
    text = f"lambda {', '.join([*names, '*_'])}: ({' '.join(made)})"
    return cast("Callable[..., tuple[Any, ...]]", eval(text, known))  # noqa: S307  # our own text


@cache
def _builder(of: type) -> Callable[..., Any]:
    """A function that creates a value from checked entries."""
    if of is tuple:
        return lambda *entries: entries
    return lru_cache(_SHARED_MAX)(of) if of in _SHARED else of


def _cached(of: type, codec: Codec) -> Codec:
    """The same codec with a cache: for encoding, and for decoding if the class is in `_FLAT`."""
    encode = lru_cache(_SHARED_MAX, typed=True)(codec.encode)
    if of not in _FLAT:
        return Codec(encode, codec.decode)
    known = lru_cache(_SHARED_MAX, typed=True)(lambda *entries: codec.decode(entries))

    def decode(raw: Any) -> Any:
        if type(raw) is not tuple:
            raise ValueError(f"{of.__name__} is not an array")
        try:
            return known(*raw)
        except TypeError as error:  # msgpack accepts empty maps, which are not hashable
            raise ValueError(f"{of.__name__} has an entry of a wrong type") from error

    return Codec(encode, decode)
