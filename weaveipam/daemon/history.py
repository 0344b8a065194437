"""Keeps the history of allocations. A thread of its own uses the file, so that no client waits for it."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import TypeVar

from weaveipam.config.config import Config
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.requests.history import (
    History,
    HistoryEntry,
    HistoryRead,
    ReadHistory,
    Transition,
    user_names,
)
from weaveipam.core.requests.explain import text_of
from weaveipam.daemon.history_file import HistoryFile
from weaveipam.daemon.log import Reporter
from weaveipam.errors import StorageError

T = TypeVar("T")

FILE_NAME = "history.db"
WRITE_AFTER_S = 0.1
"""Entries are collected for this long. A daemon that is killed loses them."""
TIDY_S = 3600.0
"""An idle daemon deletes old entries this often."""
DAY_S = 86_400


class Historian:
    """The history of one daemon. Use it in the event loop. It reports errors of the disk, and raises none."""

    def __init__(self, config: Config, reporter: Reporter) -> None:
        self._report = reporter
        self._logs = config.log_allocations
        self._is_kept = bool(config.history_days and config.history_mb)
        age_max_s, bytes_max = int(config.history_days * DAY_S), int(config.history_mb * 10**6)
        self._file = HistoryFile(config.data_dir / FILE_NAME, age_max_s, bytes_max)
        self._thread = ThreadPoolExecutor(max_workers=1, thread_name_prefix="history")
        self._loop = asyncio.get_running_loop()
        self._unwritten: list[HistoryEntry] = []
        self._timer: asyncio.Handle = self._loop.call_soon(self._write)

    def note(self, transitions: Sequence[Transition]) -> None:
        """Takes beginnings and ends that have just been stored."""
        for transition in transitions:
            if self._logs:
                self._report.write(_line(transition))
            if transition.ending is None or not self._is_kept:
                continue
            if not self._unwritten:
                self._write_in(WRITE_AFTER_S)
            entry = HistoryEntry(transition.allocation, int(time.time()), transition.ending.value)
            self._unwritten.append(entry)

    def read(self, effect: ReadHistory) -> asyncio.Future[HistoryRead]:
        """The history with exactly the ends that were noted so far."""
        if self._unwritten:
            self._write()
        return self._loop.run_in_executor(self._thread, self._read, effect)

    async def make_room(self) -> bool:
        """Deletes the history, as the disk is full. Returns whether there was one."""
        self._unwritten.clear()
        if not await self._loop.run_in_executor(self._thread, self._try, self._file.delete):
            return False
        self._report(Report.warning("history-lost", detail="the disk is full, so the history was deleted"))
        return True

    def close(self) -> None:
        """Writes the last entries."""
        self._write()
        self._timer.cancel()
        self._thread.shutdown()
        self._file.close()

    def _write_in(self, seconds: float) -> None:
        self._timer.cancel()
        self._timer = self._loop.call_later(seconds, self._write)

    def _write(self) -> None:
        entries, self._unwritten, now = self._unwritten, [], int(time.time())
        work = (lambda: self._file.add(entries, now)) if self._is_kept else self._file.delete
        self._loop.run_in_executor(self._thread, self._try, work)
        self._write_in(TIDY_S)

    # In the thread

    def _read(self, effect: ReadHistory) -> HistoryRead:
        now = int(time.time())
        stored = self._try(lambda: self._file.read(effect.query, now)) if self._is_kept else None
        found = stored or History((), now)
        return HistoryRead(effect, replace(found, entries=effect.present + found.entries))

    def _try(self, work: Callable[[], T]) -> T | None:
        try:
            return work()
        except StorageError as error:
            self._loop.call_soon_threadsafe(self._report, Report.warning("history-lost", detail=str(error)))
            return None


def _line(transition: Transition) -> Report:
    allocation, ending = transition
    fields = {"addresses": text_of(allocation), "network": allocation.network, "key": allocation.key}
    if users := user_names(allocation) - {allocation.key}:
        fields["user"] = ",".join(sorted(users))
    if ending is None:
        return Report.info("allocation-began", **fields)
    return Report.info("allocation-ended", **fields, why=ending.value)
