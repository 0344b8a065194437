"""
Replays the DEL calls that the CNI binary queued on disk while the daemon was down.

The binary does not fail a DEL if it cannot reach the daemon. It writes the request to a directory, the
*spool*, and reports success.

Each deletion is a file named `<nanoseconds>-<process>.del`, so that the names sort by time. Files that end in
`.tmp` are still being written, and files that end in `.bad` cannot be replayed. A file is removed after it
has been replayed. If the daemon is killed in between, the deletion is repeated, which is harmless.

The files must be on disk, because a reboot empties `/run`. The binary knows the socket's path but not the
data directory, so the daemon creates a symlink named `spool` beside the socket, which points to a directory
on disk. After a reboot, the link is missing until the daemon starts, and the binary creates a directory with
that name instead. If the binary cannot write through the link, because the disk is full or the daemon's
mounts differ from the host's, it creates `spool.local`.
"""

from __future__ import annotations

import errno
import os
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from cni.framing import REQUEST_BYTES_MAX, Call, FramingError, decode_request
from cni.plugin import Plugin
from weaveipam.core.protocol.effects import Report
from weaveipam.system import files

DRAFT_AGE_MAX_S = 60.0
"""Seconds after which a `.tmp` file counts as abandoned. The CNI binary runs for at most 10 s."""

LogSink = Callable[[Report], None]
"""A function that logs a report."""


class Spool:
    """
    The spooled deletions. Only one task at a time may call `drain`.

    Args:
        directory: The path at which the CNI binary expects the spool: `spool` beside the socket.
        disk: A directory that survives a reboot.
        report: Logs the number of replayed deletions, and any problems.
    """

    def __init__(self, directory: Path, disk: Path, report: LogSink = lambda _: None) -> None:
        self.directory = directory
        self.disk = disk
        self._directories: tuple[Path, ...] = (directory,)
        """The directories that may contain deletions, as of the last call to `prepare`."""
        self._report = report
        self._done: set[str] = set()
        """The names of files that have been processed, but could not be removed or renamed."""
        self.unfinished: frozenset[str] = frozenset()
        """The IDs of containers with a deletion that the last `drain` could not complete yet."""

    def prepare(self) -> None:
        """
        Creates the spool directory on disk and the symlink to it. `tidy` repeats this step.

        Raises:
            OSError: another kind of file is in place of the symlink.
        """
        on_disk = keep_on_disk(self.directory, self.disk)
        more = () if on_disk else (self.disk,)
        self._directories = (self.directory, fallback_of(self.directory), *more)

    def list_pending(self) -> tuple[Path, ...]:
        """Returns the pending deletions, oldest first. This takes a few microseconds if there are none."""
        directory_by_name: dict[str, Path] = {}
        for directory in self._directories:
            try:
                names = os.listdir(directory)  # noqa: PTH208  # this runs before every call, so it must be fast
            except FileNotFoundError:
                continue
            for name in names:
                if name.endswith(".del") and name not in self._done:
                    directory_by_name[name] = directory
        return tuple(directory_by_name[name] / name for name in sorted(directory_by_name))

    async def drain(self, plugin: Plugin) -> int:
        """
        Replays all pending deletions, oldest first, and removes their files.

        A deletion that fails temporarily stays in the spool, and does not block later ones. A deletion that
        can never succeed is renamed to `.bad` and logged.

        Returns:
            The number of completed deletions.
        """
        replayed = 0
        unfinished: set[str] = set()
        for path in self.list_pending():
            call = self._read(path)
            if call is None:
                continue
            error = await self._replay(plugin, call)
            if error is None:
                self._remove_file(path)
                replayed += 1
            elif error:
                self._set_aside(path, error)
            else:
                unfinished.add(call.environ.get("CNI_CONTAINERID", ""))
        self.unfinished = frozenset(unfinished)
        if replayed:
            self._sync()
            self._report(Report.info("cni-spool-drained", deletions=replayed))
        return replayed

    def tidy(self) -> None:
        """
        Removes abandoned `.tmp` files, whose calls were never acknowledged, and repeats `prepare`.

        Do not call it while `drain` is running.
        """
        now = time.time()
        for directory in self._directories:
            with suppress(OSError):
                for draft in directory.glob("*.tmp"):
                    if now - draft.stat().st_mtime > DRAFT_AGE_MAX_S:
                        draft.unlink()
        with suppress(OSError):
            self.prepare()

    def _read(self, path: Path) -> Call | None:
        """Returns the call in a file. If the file is invalid, sets it aside and returns None."""
        try:
            return _read_deletion(path)
        except (OSError, FramingError) as error:
            self._set_aside(path, str(error))
            return None

    async def _replay(self, plugin: Plugin, call: Call) -> str | None:
        """
        Passes a deletion to the plugin.

        Returns None on success, "" if it should be retried later, and otherwise the reason why it can never
        succeed.
        """
        try:
            reply = await plugin.handle(call)
        except Exception as error:  # noqa: BLE001  # the other deletions must still be replayed
            self._report(Report.error("cni-call-failed", detail=repr(error)))
            return ""
        if reply.status == 0:
            return None
        return "" if reply.is_retryable else reply.stdout.decode()

    def _remove_file(self, path: Path) -> None:
        try:
            path.unlink()
        except OSError as error:
            self._done.add(path.name)
            self._report_bad(path, str(error))

    def _set_aside(self, path: Path, why: str) -> None:
        try:
            path.rename(path.with_suffix(".bad"))
        except OSError as error:
            self._done.add(path.name)
            why = f"{why}; {error}"
        self._report_bad(path, why)

    def _report_bad(self, path: Path, why: str) -> None:
        self._report(Report.error("cni-spool-bad", file=str(path), detail=why))

    def _sync(self) -> None:
        """Syncs the removal of files to disk, so that an old deletion is never replayed after later calls."""
        for directory in self._directories:
            with suppress(FileNotFoundError):
                files.sync(directory)


def _read_deletion(path: Path) -> Call:
    """
    Reads the DEL call in a spool file.

    Raises:
        OSError, FramingError: the file is unreadable or invalid.
    """
    if not path.is_file() or path.stat().st_size > REQUEST_BYTES_MAX:
        raise FramingError("not a regular file, or too large for a request")
    call = decode_request(path.read_bytes())
    if call.environ.get("CNI_COMMAND") != "DEL":
        raise FramingError("not a deletion")
    return call


def fallback_of(spool_path: Path) -> Path:
    """Returns the directory that the CNI binary creates if it cannot write through the `spool_path` link."""
    return spool_path.with_name(f"{spool_path.name}.local")


def keep_on_disk(spool_path: Path, disk: Path) -> bool:
    """
    Links the spool to a directory on disk, and moves deletions that were spooled elsewhere into it.

    Args:
        spool_path: The path at which the CNI binary expects the spool: `spool` beside the socket.
        disk: The directory on disk. It is created if necessary.

    Returns:
        Whether the link exists and all deletions are on disk. This is false while the binary is writing to a
        directory of its own, or while the disk is full. Nothing is lost then, and a later call may succeed.

    Raises:
        FileExistsError: `spool_path` is neither a directory nor a link.
    """
    if not spool_path.is_symlink() and spool_path.exists() and not spool_path.is_dir():
        raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), str(spool_path))
    try:
        if not disk.is_dir():
            disk.mkdir(mode=0o700, parents=True)
            files.sync(disk.parent)
        fallback = fallback_of(spool_path)
        if fallback.is_dir():
            _move(fallback, disk)
            fallback.rmdir()
        if not spool_path.exists() or not spool_path.samefile(disk):
            _replace_by_link(spool_path, disk)
    except OSError:
        return False
    return True


def _replace_by_link(spool_path: Path, disk: Path) -> None:
    if spool_path.is_dir():
        _move(spool_path, disk)
        # A symlink here points to the data directory of an earlier configuration.
        if not spool_path.is_symlink():
            spool_path.rmdir()
    link = spool_path.with_name(f"{spool_path.name}.link")
    link.unlink(missing_ok=True)
    link.symlink_to(disk.absolute())
    link.replace(spool_path)


def _move(source: Path, target: Path) -> None:
    """Moves all complete files from `source`, which is usually in memory, to `target` on disk."""
    for path in sorted(source.iterdir()):
        if path.suffix != ".tmp" and path.is_file() and path.stat().st_size <= REQUEST_BYTES_MAX:
            files.replace(target / path.name, path.read_bytes(), 0o600)
            path.unlink()
