"""
A simulated disk with one store, which offers the guarantees of the daemon's store, and can fail.

The store is a write-ahead log of commits on top of stable storage, so a power failure always preserves a
prefix of the commits. Records are stored as encoded bytes. The disk has no clock: `begin` returns the
duration of a commit, and the caller calls `finish` when that time has passed.
"""

from __future__ import annotations

import math
from collections import Counter, deque
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from random import Random
from types import MappingProxyType
from typing import TypeAlias

from weaveipam.core.protocol.codec import decode_record, encode_record
from weaveipam.core.protocol.effects import Durability, Persist
from weaveipam.core.protocol.records import Record, RecordKey
from weaveipam.errors import StorageError

_PROCESS_S = (20e-6, 80e-6)
"""The shortest and longest duration of a `PROCESS` commit, which writes a few pages to the page cache."""

_HOST_S = 0.001
"""The shortest duration of a `HOST` commit, which is one fsync on a good disk."""

_HOST_SHAPE = 1.5
"""
The shape of the Pareto distribution of `HOST` commit times.

Half of the commits take less than 1.6 ms, 1 in 100 takes over 20 ms, and 1 in 1000 takes over 100 ms.
"""

_HOST_S_MAX = 10.0
"""The longest duration of a `HOST` commit."""

_UNSYNCED_COMMITS_MAX = 200
"""The most commits that stay in the page cache. The kernel automatically writes back older ones."""

_INTERNED_MAX = 1 << 16
"""The number of distinct records that are interned, so that all disks share one copy in memory."""

_PAGES_LOST = "quick_check is b'Tree 2: a page is never used' and should be b'ok'"
"""The error message for a store with lost pages, which imitates SQLite's integrity check."""

_Commit: TypeAlias = tuple[tuple[RecordKey, bytes | None], ...]
"""The changes of one commit: distinct keys with their encoded values. None deletes the record."""


@dataclass(frozen=True, slots=True)
class Opened:
    """The contents of the store when it was opened."""

    records: tuple[Record, ...]
    """All records, sorted by key."""
    damage: str
    """A description of the damage if the store had to be replaced with an empty one. Otherwise empty."""
    torn: bool
    """Whether an incomplete commit was found at the end of the log, and discarded."""


@dataclass(frozen=True, slots=True)
class Snapshot:
    """The contents of a disk at one moment."""

    records: Mapping[RecordKey, bytes]
    damaged: bool


class Disk:
    """
    The disk of one host, and the store on it.

    Only one process at a time can have the store open, and it can have only one commit in progress.
    """

    def __init__(self, rng: Random) -> None:
        self.slowness = 1.0
        """The factor by which an fsync is slower than usual."""
        self.longest_s = math.inf
        """The upper limit for the duration of a commit."""
        self.counters: Counter[str] = Counter()
        """
        The counts of disk events.

        - `torn`, `damaged`: an incomplete commit or a damaged store was found when the store was opened.
        - `full`: a commit was rejected because the disk was full.
        - `lost-commits`: a finished commit was lost in a power failure.
        - `unfinished-kept`, `unfinished-lost`: a commit was in progress when the process died.
        - `rolled-back`, `wiped`: the disk was restored from a snapshot, or replaced.
        """
        self._rng = rng
        self._stable: dict[RecordKey, bytes] = {}
        self._unsynced: deque[_Commit] = deque()
        """The finished commits that are still only in the page cache, oldest first."""
        self._in_progress: tuple[_Commit, Durability] | None = None
        self._last_commit_s = 0.0
        self._open = self._failed = self._full = self._damaged = self._torn = False

    def open(self) -> Opened:
        """Opens the store for one process. A damaged store is replaced with an empty one."""
        assert not self._open, "one process at a time has it open"
        self._open, self._failed = True, False
        self._sync(0)  # like the real store, return only records that are on stable storage
        torn, self._torn = self._torn, False
        try:
            records = self._read()
        except StorageError as error:
            self._clear()
            self.counters["damaged"] += 1
            return Opened((), str(error), torn=False)
        if torn:
            self.counters["torn"] += 1
        return Opened(records, "", torn)

    def read(self) -> tuple[Record, ...]:
        """Returns all records. The store must be open."""
        assert self._open, "a process reads what it has open"
        return self._read()

    def begin(self, persists: Sequence[Persist]) -> float:
        """
        Starts one commit that applies the changes in order, with the strongest durability among them.

        Within each `Persist`, the deletions are applied before the writes.

        Returns:
            The duration of the commit in seconds. Call `finish` when that time has passed.

        Raises:
            StorageError: the disk is full, or an earlier commit has failed. Nothing was written, and the
                store rejects all commits until it is reopened.
            ValueError: a record exceeds the codec's limits. Nothing has changed.
        """
        assert self._open, "the process that commits has it open"
        assert self._in_progress is None, "one commit at a time"
        if self._failed:
            raise StorageError("the store has failed before; nothing more is written to it")
        commit = _commit_of(persists)
        if self._full and any(value is not None for _, value in commit):
            self._failed = True
            self.counters["full"] += 1
            raise StorageError("cannot write to the store (disk is full): free some space and start again")
        durability = max((persist.durability for persist in persists), default=Durability.PROCESS)
        self._in_progress = commit, durability
        self._last_commit_s = min(commit_s(durability, self._rng, self.slowness), self.longest_s)
        return self._last_commit_s

    @property
    def current_commit_s(self) -> float:
        """The whole duration of the commit that is in progress, or 0 if there is none."""
        return 0.0 if self._in_progress is None else self._last_commit_s

    def finish(self) -> None:
        """Finishes the current commit. A `HOST` commit also moves all earlier commits to stable storage."""
        assert self._in_progress is not None, "there is a commit to finish"
        commit, durability = self._in_progress
        self._in_progress = None
        self._unsynced.append(commit)
        self._sync(0 if durability is Durability.HOST else _UNSYNCED_COMMITS_MAX)

    def write(self, persists: Sequence[Persist]) -> None:
        """Performs a whole commit instantly. It raises the same errors as `begin`."""
        self.begin(persists)
        self.finish()

    def close(self) -> None:
        """Closes the store cleanly, which moves all commits to stable storage."""
        assert self._in_progress is None, "nobody closes a store below a commit"
        self._end_process()
        self._sync(0)

    def die(self) -> None:
        """Simulates a killed process. Finished commits survive, and the current one is kept whole or lost."""
        in_progress = self._end_process()
        if in_progress is None:
            return
        if self._rng.getrandbits(1):
            # The commit reached only the page cache, regardless of the requested durability.
            self._unsynced.append(in_progress)
            self.counters["unfinished-kept"] += 1
        else:
            self._tear()
            self.counters["unfinished-lost"] += 1

    def lose_power(self) -> None:
        """Simulates a power failure, which only a random prefix of the unsynced commits survives."""
        in_progress = self._end_process() if self._open else None
        finished_count = len(self._unsynced)
        if in_progress is not None:
            self._unsynced.append(in_progress)
        count = len(self._unsynced)
        # Favour the two extremes, so that losing none and losing all stay likely even with many commits.
        kept_count = self._rng.choice((0, self._rng.randint(0, count), count))
        if kept_count < count:
            self._tear()
        if in_progress is not None:
            self.counters["unfinished-kept" if kept_count == count else "unfinished-lost"] += 1
        if kept_count < finished_count:
            self.counters["lost-commits"] += finished_count - kept_count
        while len(self._unsynced) > kept_count:
            self._unsynced.pop()
        self._sync(0)

    def fill(self) -> None:
        """Fills the file system, so that commits fail unless they only delete records."""
        self._full = True

    def free(self) -> None:
        """Frees up space, which undoes `fill`."""
        self._full = False

    def damage(self) -> None:
        """Corrupts the store, so that the next process to open it finds flipped bits or lost pages."""
        self._damaged = True

    def wipe(self) -> None:
        """Replaces the disk with an empty one."""
        assert not self._open, "no process has it open"
        self._clear()
        self._full = False
        self.counters["wiped"] += 1

    def replace_store(self, records: Sequence[Record]) -> None:
        """Replaces the contents of the store with these records, as the recovery of a damaged store does."""
        assert not self._open, "no process has it open"
        self._clear()
        _apply(_commit_of([Persist(tuple(records), (), Durability.HOST)]), self._stable)

    def snapshot(self) -> Snapshot:
        """Returns a snapshot of all finished commits, including those that are not synced yet."""
        return Snapshot(MappingProxyType(self._image()), self._damaged)

    def roll_back(self, snapshot: Snapshot) -> None:
        """Restores the contents of a snapshot, as when a virtual machine is rolled back."""
        assert not self._open, "no process has it open"
        self._clear()
        self._stable.update(snapshot.records)
        self._damaged = snapshot.damaged
        self.counters["rolled-back"] += 1

    def copy(self, rng: Random) -> Disk:
        """Returns a new disk with the same contents, which takes its random numbers from `rng`."""
        other = Disk(rng)
        other._stable.update(self._image())
        other._damaged = self._damaged
        return other

    def _end_process(self) -> _Commit | None:
        """Marks the store as closed, and returns the commit that was in progress, if any."""
        assert self._open, "a process has it open"
        self._open = False
        in_progress, self._in_progress = self._in_progress, None
        return None if in_progress is None else in_progress[0]

    def _tear(self) -> None:
        """Decides at random whether an incomplete commit remains at the end of the log."""
        self._torn = bool(self._rng.getrandbits(1))

    def _sync(self, unsynced_max: int) -> None:
        """Moves the oldest commits to stable storage, until at most `unsynced_max` remain."""
        while len(self._unsynced) > unsynced_max:
            _apply(self._unsynced.popleft(), self._stable)

    def _image(self) -> dict[RecordKey, bytes]:
        """Returns the contents that a process sees: the result of all finished commits, synced or not."""
        image = dict(self._stable)
        for commit in self._unsynced:
            _apply(commit, image)
        return image

    def _clear(self) -> None:
        """Empties the store."""
        self._stable.clear()
        self._unsynced.clear()
        self._damaged = self._torn = False

    def _read(self) -> tuple[Record, ...]:
        """
        Returns all records, sorted by key.

        Raises:
            StorageError: the store is damaged. The message describes the damage.
        """
        image = self._image()
        if self._damaged:
            if not image or self._rng.getrandbits(1):
                raise StorageError(_PAGES_LOST)
            hit = self._rng.choice(sorted(image))
            image[hit] = _flip_bit(image[hit], self._rng)
        return tuple(_decode_cached(image[key]) for key in sorted(image))


def commit_s(durability: Durability, rng: Random, slowness: float) -> float:
    """Returns a random commit duration in seconds, for a disk whose fsync is `slowness` times slower."""
    if durability is Durability.PROCESS:
        return rng.uniform(*_PROCESS_S)
    return min(_HOST_S * rng.paretovariate(_HOST_SHAPE) * slowness, _HOST_S_MAX)


def _commit_of(persists: Sequence[Persist]) -> _Commit:
    """Merges the changes into one commit, which has the last value of each key in encoded form."""
    last: dict[RecordKey, Record | None] = {}
    for persist in persists:
        last.update(dict.fromkeys(persist.delete))
        last.update({record.record_key: record for record in persist.put})
    return tuple(
        (key, None) if record is None else _intern(key, encode_record(record)) for key, record in last.items()
    )


def _apply(commit: _Commit, image: dict[RecordKey, bytes]) -> None:
    for key, value in commit:
        if value is None:
            image.pop(key, None)
        else:
            image[key] = value


def _flip_bit(value: bytes, rng: Random) -> bytes:
    """Returns a copy of the value with one random bit flipped."""
    damaged = bytearray(value)
    bit = rng.randrange(8 * len(value))
    damaged[bit // 8] ^= 1 << bit % 8
    return bytes(damaged)


@lru_cache(_INTERNED_MAX)
def _intern(key: RecordKey, value: bytes) -> tuple[RecordKey, bytes]:
    """Interns a key and its value. This saves most of the memory, because many disks hold equal records."""
    return key, value


@lru_cache(_INTERNED_MAX)
def _decode_cached(value: bytes) -> Record:
    """Decodes a record. The result is cached, because many disks hold equal records."""
    return decode_record(value)
