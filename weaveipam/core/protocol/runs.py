"""
A compact encoding for the runs of a ring, which takes about 10 bytes per run.

A run is a range of addresses with an owner, an author and a token, and a ring has many similar runs. The
encoding therefore lists each peer only once, and represents each run by six integers: the gap since the end
of the previous run, the length, the generation, the epoch, and the indexes of the owner and the author in the
list of peers.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache

from ring.ring import Peer, Run, Token

INTEGERS = 6
"""The number of integers per run: gap, length, generation, epoch, owner and author."""

ADDRESS_LIMIT = 1 << 128
"""The upper limit for the end of a run, in either address family."""

TOKEN_LIMIT = 1 << 64
"""The exclusive upper limit for generations and epochs."""

_CACHED_MAX = 1 << 12
"""
The size of the run and token caches. Equal values share one object, which saves memory and time.

Every transfer creates new values, so larger caches would mostly hold outdated ones.
"""

_run = lru_cache(_CACHED_MAX)(Run)
_token = lru_cache(_CACHED_MAX)(Token)


def flatten(runs: Sequence[Run]) -> tuple[tuple[Peer, ...], list[int]]:
    """
    Encodes runs as the peers that they refer to, and a flat list with `INTEGERS` integers per run.

    Raises:
        ValueError: The runs are unsorted, overlapping or malformed.
    """
    peers: dict[Peer, int] = {}
    integers: list[int] = []
    stop = 0
    for run in runs:
        if run.start < stop:
            raise ValueError("runs that are not sorted, or overlap")
        owner = peers.setdefault(run.owner, len(peers))
        author = peers.setdefault(run.author, len(peers))
        integers += (run.start - stop, run.stop - run.start, *run.token, owner, author)
        stop = run.stop
    check(len(peers), integers)
    return tuple(peers), integers


def check(peers_count: int, integers: Sequence[int]) -> None:
    """
    Checks that `integers` is a valid encoding of runs that refer to `peers_count` peers.

    Raises:
        ValueError: The encoding is invalid.
    """
    # `integers[n::INTEGERS]` is column n: 0 gap, 1 length, 2 generation, 3 epoch, 4 owner, 5 author.
    if len(integers) % INTEGERS or min(integers, default=0) < 0:
        raise ValueError("the integers do not encode runs")
    if max(max(integers[4::INTEGERS], default=-1), max(integers[5::INTEGERS], default=-1)) >= peers_count:
        raise ValueError("a run of a peer that is not named")
    if max(max(integers[2::INTEGERS], default=0), max(integers[3::INTEGERS], default=0)) >= TOKEN_LIMIT:
        raise ValueError("a token beyond all limits")
    if not min(integers[1::INTEGERS], default=1):
        raise ValueError("an empty run")
    if sum(integers[::INTEGERS]) + sum(integers[1::INTEGERS]) > ADDRESS_LIMIT:
        raise ValueError("a run beyond all addresses")


def unflatten(peers: Sequence[Peer], integers: Sequence[int]) -> tuple[Run, ...]:
    """
    Decodes the result of `flatten` into sorted, disjoint, non-empty runs.

    Raises:
        ValueError: The integers are malformed.
    """
    check(len(peers), integers)
    runs: list[Run] = []
    stop = 0
    # Zipping one iterator with itself yields consecutive groups of `INTEGERS` values.
    for gap, length, generation, epoch, owner, author in zip(*[iter(integers)] * INTEGERS, strict=True):
        start = stop + gap
        stop = start + length
        runs.append(_run(start, stop, _token(generation, epoch), peers[owner], peers[author]))
    return tuple(runs)
