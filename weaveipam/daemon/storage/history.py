"""
Records the allocation history, which shows who had an address in the past.

An allocation is written to the history file when it ends. All file access happens in a dedicated thread, so
it never delays a client.
"""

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
from weaveipam.core.requests.explain import format_allocation
from weaveipam.daemon.log import Reporter
from weaveipam.daemon.storage.history_file import HistoryFile
from weaveipam.errors import StorageError

T = TypeVar("T")

FILE_NAME = "history.db"
WRITE_AFTER_S = 0.1
"""Seconds for which entries are buffered before a write. They are lost if the daemon is killed."""
CLEANUP_S = 3600.0
"""Seconds between deletions of old entries while the daemon is idle."""
DAY_S = 86_400


class Historian:
    """
    The allocation history of one daemon.

    Call its methods in the event loop's thread. Disk errors are logged and never raised.
    """

    def __init__(self, config: Config, reporter: Reporter) -> None:
        self._report = reporter
        self._logs_allocations = config.log_allocations
        self._is_enabled = bool(config.history_days and config.history_mb)
        age_max_s, bytes_max = int(config.history_days * DAY_S), int(config.history_mb * 10**6)
        self._file = HistoryFile(config.data_dir / FILE_NAME, age_max_s, bytes_max)
        self._thread = ThreadPoolExecutor(max_workers=1, thread_name_prefix="history")
        self._loop = asyncio.get_running_loop()
        self._unwritten: list[HistoryEntry] = []
        self._timer: asyncio.Handle = self._loop.call_soon(self._write)

    def note(self, transitions: Sequence[Transition]) -> None:
        """Records the starts and ends of allocations that have just been committed to the store."""
        for transition in transitions:
            if self._logs_allocations:
                self._report.write(_transition_report(transition))
            if transition.ending is None or not self._is_enabled:
                continue
            if not self._unwritten:
                self._schedule_write(WRITE_AFTER_S)
            entry = HistoryEntry(transition.allocation, int(time.time()), transition.ending.value)
            self._unwritten.append(entry)

    def read(self, effect: ReadHistory) -> asyncio.Future[HistoryRead]:
        """
        Starts a query of the history in the background.

        Buffered entries are written first, so that the result includes every allocation that has ended so
        far.
        """
        if self._unwritten:
            self._write()
        return self._loop.run_in_executor(self._thread, self._read, effect)

    async def make_room(self) -> bool:
        """Deletes the history to free space on a full disk. Returns whether there was a file to delete."""
        self._unwritten.clear()
        if not await self._loop.run_in_executor(self._thread, self._try_io, self._file.delete):
            return False
        self._report(Report.warning("history-lost", detail="the disk is full, so the history was deleted"))
        return True

    def close(self) -> None:
        """Writes the buffered entries, and closes the file."""
        self._write()
        self._timer.cancel()
        self._thread.shutdown()
        self._file.close()

    def _schedule_write(self, seconds: float) -> None:
        self._timer.cancel()
        self._timer = self._loop.call_later(seconds, self._write)

    def _write(self) -> None:
        """Flushes the buffered entries in the background, or deletes the file if history is disabled."""
        entries, self._unwritten, now = self._unwritten, [], int(time.time())
        work = (lambda: self._file.add(entries, now)) if self._is_enabled else self._file.delete
        self._loop.run_in_executor(self._thread, self._try_io, work)
        self._schedule_write(CLEANUP_S)

    # The following methods run in the history thread.

    def _read(self, effect: ReadHistory) -> HistoryRead:
        now = int(time.time())
        stored = self._try_io(lambda: self._file.read(effect.query, now)) if self._is_enabled else None
        history = stored or History((), now)
        return HistoryRead(effect, replace(history, entries=effect.present + history.entries))

    def _try_io(self, work: Callable[[], T]) -> T | None:
        """Returns the result of `work`, or logs the error and returns None if the disk fails."""
        try:
            return work()
        except StorageError as error:
            self._loop.call_soon_threadsafe(self._report, Report.warning("history-lost", detail=str(error)))
            return None


def _transition_report(transition: Transition) -> Report:
    allocation, ending = transition
    fields = {
        "addresses": format_allocation(allocation),
        "network": allocation.network,
        "key": allocation.key,
    }
    if users := user_names(allocation) - {allocation.key}:
        fields["user"] = ",".join(sorted(users))
    if ending is None:
        return Report.info("allocation-began", **fields)
    return Report.info("allocation-ended", **fields, why=ending.value)
