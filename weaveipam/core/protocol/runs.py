"""
Encodes runs as integers, in some 10 bytes each, as a ring has many similar ones.

Each peer is named once. Each run is six integers: the distance of its start from the end of the run before,
its length, generation and epoch, and the positions of its owner and its author among the peers.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache

from ring.ring import Peer, Run, Token

INTEGERS = 6
"""Integers of each run: distance, length, generation, epoch, owner, author."""

ADDRESSES = 1 << 128
"""No run ends above this, in either family."""

VERSIONS = 1 << 64
"""Generations and epochs are below this."""

_SHARED_MAX = 1 << 15
"""Runs and tokens that are cached, so that equal ones are one object. This saves memory and time."""

_run = lru_cache(_SHARED_MAX)(Run)
_token = lru_cache(_SHARED_MAX)(Token)


def flattened(runs: Sequence[Run]) -> tuple[tuple[Peer, ...], list[int]]:
    """
    The peers that runs name, and `INTEGERS` for each run.

    Raises:
        ValueError: The runs are not sorted, overlap, or are malformed.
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
    Check that these are the integers of runs with this many peers.

    Raises:
        ValueError: They are not.
    """
    if len(integers) % INTEGERS or min(integers, default=0) < 0:
        raise ValueError("integers that are no runs")
    if max(max(integers[4::INTEGERS], default=-1), max(integers[5::INTEGERS], default=-1)) >= peers_count:
        raise ValueError("a run of a peer that is not named")
    if max(max(integers[2::INTEGERS], default=0), max(integers[3::INTEGERS], default=0)) >= VERSIONS:
        raise ValueError("a token beyond all limits")
    if not min(integers[1::INTEGERS], default=1):
        raise ValueError("an empty run")
    if sum(integers[::INTEGERS]) + sum(integers[1::INTEGERS]) > ADDRESSES:
        raise ValueError("a run beyond all addresses")


def restored(peers: Sequence[Peer], integers: Sequence[int]) -> tuple[Run, ...]:
    """
    The reverse of `flattened`: sorted, disjoint, non-empty runs.

    Raises:
        ValueError: The integers are malformed.
    """
    check(len(peers), integers)
    runs: list[Run] = []
    stop = 0
    for skip, length, generation, epoch, owner, author in zip(*[iter(integers)] * INTEGERS, strict=True):
        start = stop + skip
        stop = start + length
        runs.append(_run(start, stop, _token(generation, epoch), peers[owner], peers[author]))
    return tuple(runs)
