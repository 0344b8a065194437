"""
Builds codecs from type hints. They convert dataclasses and named tuples to and from msgpack's types.

An instance becomes an array of its fields, in the order of their definition. Each field's type hint, with its
optional `Between` limits, determines how the field is encoded and validated. A class can validate several
fields together by defining the method `is_consistent`. The `codec` module adds the tags.

In this module, the argument `where` is the name of a field for error messages, such as `Peer.name`.
"""

from __future__ import annotations

import operator
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import MISSING, Field, fields, is_dataclass
from enum import IntEnum
from functools import cache, lru_cache
from types import UnionType
from typing import Annotated, Any, NamedTuple, Union, cast, get_args, get_origin, get_type_hints

from ring.limits import Address, Between
from ring.ring import Peer, Run, Token
from weaveipam.core.protocol import packed_problem, pool_labels, runs, sharing, values
from weaveipam.core.protocol.field_flags import Flag
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.messages import membership
from weaveipam.core.protocol.packing import ENTRIES_MAX, PackedArray, pack_entries

# Limits are checked when encoding as well as decoding, so that whatever is sent or stored can be read back.

TEXT_BYTES_MAX = 4096
"""The default limit for strings, in UTF-8 bytes. It is well above the longest key (512 bytes)."""

U64_MAX = (1 << 64) - 1
"""The largest msgpack integer, and the default limit for integer fields."""

_DEFAULT_LIMITS = {int: Between(0, U64_MAX), str: Between(0, TEXT_BYTES_MAX)}

_INTERNED = frozenset(
    (Peer, Token, Run, values.Endpoint, values.RingId, values.Attributes, membership.Rumour)
)
"""The classes whose values are decoded very often. Equal values share one object, to save memory and time."""

_DECODE_CACHED = frozenset((Peer, Token, values.Endpoint, values.RingId, values.Attributes))
"""
The classes whose decoding is cached, with the raw array as the cache key.

The cache distinguishes True from 1 in the top-level array, but not in nested arrays. Nested arrays in these
classes must therefore contain only strings.
"""

_CACHED_MAX = {cls: 1 << 10 if cls in {Run, Token} else 1 << 13 for cls in _INTERNED}
"""The number of cached values per class. Runs and tokens soon become outdated, unlike a member's values."""

_LONG_TUPLE_MIN = 256
"""The number of a pool's ranges from which their last conversion is cached."""

_PACKED_AT_ONCE = 1024
"""How many entries of a `Flag.BULKY` field are packed before their bytes are joined."""

_ONLY_INTEGERS = frozenset((int,))
_ONLY_RUNS = frozenset((Run,))
_ONLY_TOKENS = frozenset((Token,))
_TOKEN_OF = operator.attrgetter("token")


class Codec(NamedTuple):
    """
    A pair of functions that convert values of one type to and from msgpack's types.

    Both functions validate the value, and raise a ValueError that names the invalid field.
    """

    encode: Callable[[Any], Any]
    decode: Callable[[Any], Any]
    fast_path: str = "False"
    """
    A Python expression for the fast path, with `{0}` as a placeholder for the value.

    If the expression is true, both functions would return the value unchanged, so the call can be skipped.
    """


def _codec(hint: Any, where: str, style: Style) -> Codec:
    """Returns the codec for a type hint."""
    hint, *flags = get_args(hint) if get_origin(hint) is Annotated else (hint,)
    limits = next((flag for flag in flags if isinstance(flag, Between)), _DEFAULT_LIMITS.get(hint))
    assert (limits is not None) == (hint in {int, str, bytes}), (
        f"{where}: bytes need `Between`, and only int and str can have it too"
    )
    if limits is not None:
        return {int: _integer, str: _text, bytes: _binary}[hint](*limits, where)
    if hint in {bool, float}:
        return _boolean(where) if hint is bool else _seconds(where)
    arguments = get_args(hint)
    if get_origin(hint) in (UnionType, Union):
        assert len(arguments) == 2 and arguments[1] is type(None), f"{where}: only X | None is understood"  # noqa: PLR2004, PT018  # one claim
        return _optional(_codec(arguments[0], where, style))
    if get_origin(hint) is tuple:
        if arguments[-1] is Ellipsis:
            return (
                _bulky_codec(arguments[0]).codec
                if Flag.BULKY in flags
                else _sequence(arguments[0], where, style)
            )
        return _array(
            tuple, [_codec(argument, where, style) for argument in arguments], len(arguments), where
        )
    if issubclass(hint, IntEnum):
        return _enumeration(hint, where)
    return codec_of(hint, style)


def _sequence(hint: Any, where: str, style: Style) -> Codec:
    """Returns the codec for variable-length tuples whose entries have the type `hint`."""
    if hint is Run:
        return _runs(where)
    codec = _tuple(_codec(hint, where, style), where)
    if hint is not values.PoolRange:
        return codec
    # A new pool is sent to each member, retransmitted while that member is busy with it, and stored twice.
    return codec._replace(
        encode=_remembering_last(codec.encode, operator.is_),
        decode=_remembering_last(codec.decode, operator.eq),
    )


def _remembering_last(
    convert: Callable[[Any], Any], is_same: Callable[[Any, Any], bool]
) -> Callable[[Any], Any]:
    """Wraps a function that converts tuples, so that it does not convert one long tuple twice in a row."""
    last: tuple[Any, Any] = (), ()

    def convert_once(value: Any) -> Any:
        nonlocal last
        if type(value) is not tuple or len(value) < _LONG_TUPLE_MIN:
            return convert(value)
        cached = last  # read it once, because the store encodes in a thread
        if not is_same(cached[0], value):
            cached = last = value, convert(value)
        return cached[1]

    return convert_once


class _BulkyCodec:
    """
    Converts tuples with `Flag.BULKY` to and from a `PackedArray`, and caches the last one.

    All fields with the same entry type share one instance.
    """

    def __init__(self, cls: type) -> None:
        self._entry = codec_of(cls, Style(omits_defaults=True))
        self._message = f"a list of {cls.__name__} is not an array of at most {ENTRIES_MAX}"
        self._last: tuple[Any, Any] = (), ()
        """The last tuple and its encoding. Methods read it once, because the store encodes in a thread."""
        self.codec = Codec(self._encode, self._decode, "{0} == ()")

    def _encode(self, value: Any) -> Any:
        if type(value) is not tuple or len(value) > ENTRIES_MAX:
            raise ValueError(self._message)
        if not value:
            return ()
        cached = self._last
        if cached[0] is not value:
            starts = range(0, len(value), _PACKED_AT_ONCE)
            pieces = (self._pack(value[start : start + _PACKED_AT_ONCE]) for start in starts)
            cached = self._last = value, PackedArray(len(value), b"".join(pieces))
        return cached[1]

    def _decode(self, raw: Any) -> Any:
        if type(raw) is not PackedArray:
            raise ValueError(self._message)
        cached = self._last
        if cached[1] != raw:  # a proposer retransmits its proposal until all members have accepted
            entries = map(self._entry.decode, raw)
            value = tuple(entries if raw.share is None else map(raw.share, entries))
            cached = self._last = value, PackedArray(raw.count, raw.entries)
        return cached[0]

    def _pack(self, entries: Iterable[Any]) -> bytes:
        return pack_entries(map(self._entry.encode, entries))

    def prepare(self, value: tuple[Any, ...], size: int) -> Iterator[None]:
        """Encodes `value` into the cache, yielding before each slice of `size` entries."""
        pieces = []
        for start in range(0, len(value), size):
            yield
            pieces.append(self._pack(value[start : start + size]))
        self._last = value, PackedArray(len(value), b"".join(pieces))


_bulky_codec = cache(_BulkyCodec)


def encode_in_advance(value: tuple[Any, ...], size: int) -> Iterator[None]:
    """
    Encodes the value of a `Flag.BULKY` field in advance, so that later uses find it in the cache.

    The work is spread over the steps of the returned iterator, each of which encodes `size` entries.
    """
    if size < len(value) <= ENTRIES_MAX:
        kind: type = type(value[0])
        yield from _bulky_codec(kind).prepare(value, size)


def _integer(minimum: int, maximum: int, where: str) -> Codec:
    """Returns a codec for integers. Values too large for msgpack become minimal big-endian bytes."""
    message = f"{where} is not an integer of {minimum} to {maximum}"

    def encode(value: Any) -> int | bytes:
        if type(value) is not int or not minimum <= value <= maximum:
            raise ValueError(message)
        return value if value <= U64_MAX else value.to_bytes((value.bit_length() + 7) // 8, "big")

    def decode(raw: Any) -> int:
        if type(raw) is int and minimum <= raw <= maximum:
            return raw
        if type(raw) is bytes and 8 < len(raw) <= 17 and raw[0]:  # noqa: PLR2004  # 2^64 has 9 bytes, 2^128 has 17
            value = int.from_bytes(raw, "big")
            if value <= maximum:
                return value
        raise ValueError(message)

    return Codec(encode, decode, f"type({{0}}) is int and {minimum} <= {{0}} <= {min(maximum, U64_MAX)}")


def _text(minimum: int, maximum: int, where: str) -> Codec:
    """Returns a codec for strings that are `minimum` to `maximum` bytes long in UTF-8."""
    message = f"{where} is not text of {minimum} to {maximum} bytes"

    def check(value: Any) -> str:
        if type(value) is not str or not minimum <= len(value) <= maximum:
            raise ValueError(message)
        if not value.isascii() and len(value.encode()) > maximum:
            raise ValueError(message)
        return value

    return Codec(
        check, check, f"type({{0}}) is str and {{0}}.isascii() and {minimum} <= len({{0}}) <= {maximum}"
    )


def _binary(minimum: int, maximum: int, where: str) -> Codec:
    """Returns a codec for byte strings whose length is `minimum` to `maximum`."""
    message = f"{where} is not {minimum} to {maximum} bytes"

    def check(value: Any) -> bytes:
        if type(value) is not bytes or not minimum <= len(value) <= maximum:
            raise ValueError(message)
        return value

    return Codec(check, check)


def _boolean(where: str) -> Codec:
    """Returns a codec for booleans, which rejects 0 and 1."""

    def check(value: Any) -> bool:
        if value is not True and value is not False:
            raise ValueError(f"{where} is not a boolean")
        return value

    return Codec(check, check, "{0} is True or {0} is False")


def _seconds(where: str) -> Codec:
    """Returns a codec for durations in seconds, which are encoded as whole milliseconds."""
    milliseconds = _integer(0, U64_MAX, where)
    return Codec(
        lambda value: milliseconds.encode(round(value * 1000)),
        lambda raw: milliseconds.decode(raw) / 1000,
    )


def _enumeration(members: type[IntEnum], where: str) -> Codec:
    """Returns a codec for the members of an enum, which are encoded as their integer values."""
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
    """Returns a codec for sorted, disjoint runs, in the compact format of the `runs` module."""
    peers, integer = _tuple(codec_of(Peer), where), _codec(Address, where, FULL)

    def encode(value: Any) -> list[Any]:
        if type(value) is not tuple or len(value) > ENTRIES_MAX // runs.INTEGERS:
            raise ValueError(f"{where} is not a tuple of a sendable length")
        if not _ONLY_RUNS.issuperset(map(type, value)) or not _ONLY_TOKENS.issuperset(
            map(type, map(_TOKEN_OF, value))
        ):
            raise ValueError(f"{where} is not runs")
        try:
            peer_list, integers = runs.flatten(value)
        except ValueError as error:
            raise ValueError(f"{where}: {error}") from error
        if not _ONLY_INTEGERS.issuperset(map(type, integers)):
            raise ValueError(f"{where} has a run with a value that is not an integer")
        has_big_integers = max(integers, default=0) > U64_MAX
        return [
            peers.encode(peer_list),
            [integer.encode(number) for number in integers] if has_big_integers else integers,
        ]

    def decode(raw: Any) -> tuple[Run, ...]:
        if type(raw) is not tuple or len(raw) != 2 or type(raw[1]) is not tuple:  # noqa: PLR2004  # as encoded
            raise ValueError(f"{where} is not peers and integers")
        has_big_integers = not _ONLY_INTEGERS.issuperset(map(type, raw[1]))
        integers = [integer.decode(number) for number in raw[1]] if has_big_integers else raw[1]
        return runs.unflatten(peers.decode(raw[0]), integers)

    return Codec(encode, decode)


def _optional(inner: Codec) -> Codec:
    """Returns a codec that accepts None in addition to the values of the given codec."""
    encode, decode, fast_path = inner
    return Codec(
        lambda value: None if value is None else encode(value),
        lambda raw: None if raw is None else decode(raw),
        f"{{0}} is None or {fast_path}",
    )


def _tuple(inner: Codec, where: str) -> Codec:
    """Returns a codec for variable-length tuples, given the codec for their entries."""
    message = f"{where} is not an array of at most {ENTRIES_MAX}"

    def for_tuples(convert: Callable[[Any], Any]) -> Callable[[Any], tuple[Any, ...]]:
        def check(value: Any) -> tuple[Any, ...]:
            if type(value) is not tuple or len(value) > ENTRIES_MAX:
                raise ValueError(message)
            return tuple(map(convert, value))

        return check

    return Codec(for_tuples(inner.encode), for_tuples(inner.decode), "{0} == ()")


class Style(NamedTuple):
    """The options that select which fields a codec writes."""

    omitted: frozenset[str] = frozenset()
    """The fields to omit, as `Class.field`. They must come last in their class, and have defaults."""
    omits_defaults: bool = False
    """Whether to also omit trailing fields that have their default values."""


FULL = Style()
"""The style that writes all fields."""


@cache
def _hints(cls: type) -> dict[str, Any]:
    return get_type_hints(cls, include_extras=True)


@cache
def _flags(hint: Any) -> frozenset[tuple[str, object]]:
    """Returns the flags of all fields in a type, at any depth, as pairs of `Class.field` and flag."""
    if not isinstance(hint, type) or not (is_dataclass(hint) or issubclass(hint, tuple)):
        return frozenset().union(*map(_flags, get_args(hint)))
    hints = _hints(hint)
    own_flags = [(name, flag) for name in hints for flag in _flags_in(hints[name])]
    if is_dataclass(hint):
        own_flags += [(field.name, Flag.UNCOMPARED) for field in fields(hint) if not field.compare]
    named_flags = frozenset((f"{hint.__name__}.{name}", flag) for name, flag in own_flags)
    return named_flags.union(*map(_flags, hints.values()))


def _flags_in(hint: Any) -> list[object]:
    """Returns the flags of a single field, wherever they appear in its type hint."""
    if isinstance(hint, Flag):
        return [hint]
    return [flag for part in get_args(hint) for flag in _flags_in(part)]


def flagged(flag: Flag, *classes: type) -> frozenset[str]:
    """Returns the fields that have `flag` in these classes, at any depth, as `Class.field`."""
    return frozenset(name for cls in classes for name, field_flag in _flags(cls) if field_flag is flag)


def bulky_path(hint: Any) -> tuple[int, ...]:
    """Returns the position of a type's `Flag.BULKY` field, as an index for each depth, or () without one."""
    if not any(flag is Flag.BULKY for _, flag in _flags(hint)):
        return ()
    if get_origin(hint) in (UnionType, Union):
        return bulky_path(get_args(hint)[0])
    hints = [_hints(hint)[field.name] for field in encoded_fields(hint)]
    (path,) = (  # a type may have only one such field
        (index, *bulky_path(inner))
        for index, inner in enumerate(hints)
        if Flag.BULKY in _flags_in(inner) or bulky_path(inner)
    )
    return path


@cache
def codec_of(cls: type, style: Style = FULL) -> Codec:
    """Returns the codec for a dataclass or named tuple."""
    if cls is Problem:
        encode, decode, _ = _fields_codec(packed_problem.PackedProblem, style)
        return Codec(lambda it: encode(_packed(it)), lambda raw: packed_problem.unpack(decode(raw)))
    codec = _fields_codec(cls, style)
    if cls is values.Pool:
        encode, decode, _ = codec
        return Codec(lambda pool: encode(_packed(pool)), lambda raw: pool_labels.unpack(decode(raw)))
    return _cached(cls, codec) if cls in _INTERNED else codec


def _packed(value: object) -> object:
    """Packs a pool or a finding. Any other value is returned unchanged, so that the codec rejects it."""
    if type(value) is Problem:
        return packed_problem.pack(value)
    return pool_labels.pack(value) if type(value) is values.Pool else value


def encoded_fields(cls: type) -> list[Field[Any]]:
    """Returns the fields of a dataclass that its array has, in their order."""
    in_labels = pool_labels.FIELDS if cls is values.Pool else ()
    return [field for field in fields(cls) if field.name not in in_labels]


def _fields_codec(cls: type, style: Style) -> Codec:
    """Returns the codec that converts a dataclass or named tuple to the array of its fields."""
    hints = _hints(cls)
    if is_dataclass(cls):
        names = [field.name for field in encoded_fields(cls)]
        defaults = {it.name: it.default for it in encoded_fields(cls) if it.default is not MISSING}
    else:
        names = list(hints)
        defaults = getattr(cls, "_field_defaults", {})
    required = len(names) - len(defaults)
    encoded_names = [name for name in names if f"{cls.__name__}.{name}" not in style.omitted]
    omits_only_optional_tail = required <= len(encoded_names) and encoded_names == names[: len(encoded_names)]
    assert omits_only_optional_tail, (
        f"{cls.__name__}: this encoding omits {[name for name in names if name not in encoded_names]}, so "
        "those fields must be last and have defaults. List a new pool setting in pool_labels instead"
    )
    parts = [_codec(hints[name], f"{cls.__name__}.{name}", style) for name in encoded_names]
    codec = _array(cls, parts, required, cls.__name__, encoded_names)
    if style.omits_defaults and required < len(encoded_names):
        default_values = tuple(
            part.encode(defaults[name])
            for name, part in zip(encoded_names, parts, strict=True)
            if name in defaults
        )
        codec = _omitting_defaults(codec, required, default_values)
    return codec


def _array(cls: type, parts: Sequence[Codec], required: int, where: str, names: Sequence[str] = ()) -> Codec:
    """
    Returns the codec for a class that is encoded as an array, given a codec for each field in `parts`.

    The decoder ignores extra entries. The first `required` entries must be present, and missing entries after
    those get the defaults of the class.
    """
    fast_path = [part.fast_path for part in parts]
    encoders = cache(lambda: _compile_converter([part.encode for part in parts], fast_path))
    decoders = cache(
        lambda count: _compile_converter([part.decode for part in parts[:count]], fast_path[:count])
    )
    is_consistent = getattr(cls, "is_consistent", None)
    build = _builder(cls)
    entries_of: Callable[[Any], tuple[Any, ...]]
    if issubclass(cls, tuple) and len(getattr(cls, "_fields", parts)) == len(parts):
        entries_of = lambda value: value  # noqa: E731  # a def would hide the symmetry
    elif len(names) == 1:
        entries_of = lambda value: (getattr(value, names[0]),)  # noqa: E731  # one of three parallel cases
    else:
        entries_of = operator.attrgetter(*names)

    def encode(value: Any) -> tuple[Any, ...]:
        if type(value) is not cls:
            raise ValueError(f"{where} has the wrong type")
        encoded = encoders()(*entries_of(value))
        if is_consistent is not None and not is_consistent(value):
            raise ValueError(f"{where} contradicts itself")
        return encoded

    def decode(raw: Any) -> Any:
        if type(raw) is not tuple or len(raw) < required:
            raise ValueError(f"{where} is not an array of at least {required}")
        entries = decoders(min(len(raw), len(parts)))(*raw)  # bounds the cache, whatever a peer sends
        try:
            value = build(*entries)
        except AssertionError as error:  # the constructor of `Range` asserts that it is not empty
            raise ValueError(f"{where} contradicts itself") from error
        if is_consistent is not None and not is_consistent(value):
            raise ValueError(f"{where} contradicts itself")
        return value

    return Codec(encode, decode)


def _omitting_defaults(codec: Codec, required: int, default_values: tuple[Any, ...]) -> Codec:
    """Wraps a codec so that it omits optional trailing entries that equal their encoded defaults."""

    def encode(value: Any) -> tuple[Any, ...]:
        entries: tuple[Any, ...] = codec.encode(value)
        stop = len(entries)
        while stop > required and entries[stop - 1] == default_values[stop - 1 - required]:
            stop -= 1
        return entries[:stop]

    return Codec(encode, codec.decode)


def _compile_converter(
    functions: Iterable[Callable[[Any], Any]], fast_path: Sequence[str]
) -> Callable[..., tuple[Any, ...]]:
    """
    Returns a function that converts each of its arguments, and returns the results as a tuple.

    Extra arguments are ignored, and an argument is passed through unchanged if its `fast_path` expression is
    true.

    The function is generated and compiled, as `dataclasses` does it, because packets and records spend most
    of their encoding and decoding time here, and a loop takes 50% longer.
    """
    names = [f"x{index}" for index in range(len(fast_path))]
    tests = zip(names, fast_path, strict=True)
    expressions = [f"{name} if {test.format(name)} else of_{name}({name})," for name, test in tests]
    namespace = {f"of_{name}": function for name, function in zip(names, functions, strict=True)}
    source = f"lambda {', '.join([*names, '*_'])}: ({' '.join(expressions)})"
    return cast("Callable[..., tuple[Any, ...]]", eval(source, namespace))  # noqa: S307  # the source is generated above


@cache
def _builder(cls: type) -> Callable[..., Any]:
    """Returns a function that creates an instance of a class from validated entries."""
    if cls is tuple:
        return lambda *entries: entries
    return lru_cache(_CACHED_MAX[cls])(cls) if cls in _INTERNED else sharing.BUILDERS.get(cls, cls)


def _cached(cls: type, codec: Codec) -> Codec:
    """Wraps a codec in a cache for encoding and, for the classes in `_DECODE_CACHED`, one for decoding."""
    encode = lru_cache(_CACHED_MAX[cls], typed=True)(codec.encode)
    if cls not in _DECODE_CACHED:
        return Codec(encode, codec.decode)
    cached_decode = lru_cache(_CACHED_MAX[cls], typed=True)(lambda *entries: codec.decode(entries))

    def decode(raw: Any) -> Any:
        if type(raw) is not tuple:
            raise ValueError(f"{cls.__name__} is not an array")
        try:
            return cached_decode(*raw)
        except TypeError as error:  # msgpack accepts empty maps, which are not hashable
            raise ValueError(f"{cls.__name__} has an entry of a wrong type") from error

    return Codec(encode, decode)
