"""
Prevents two daemons on one host from using the same data directory or the same name.

One lock file is in the data directory. Other processes cannot see that file if the directory is deleted, so
the run directory has two more: one for the data directory's path, and one for the daemon's name. All three
use flock(2), so the locks are released when the process exits, and the files are left in place.
"""

from __future__ import annotations

import contextlib
import fcntl
import hashlib
import os
from pathlib import Path

from weaveipam.errors import ConfigError


class DaemonLock(contextlib.ExitStack):
    """A daemon's locks. They are held until `close`, the end of the `with` block, or process exit."""

    def __init__(self, run_dir: Path) -> None:
        super().__init__()
        self._run_dir = run_dir

    @classmethod
    def acquire(cls, data_dir: Path, run_dir: Path) -> DaemonLock:
        """
        Locks a data directory. Call `hold_name` as soon as the daemon's name is known.

        Args:
            data_dir: The data directory. It is created with its parents if it is missing.
            run_dir: The socket directory, which all daemons on a host share. It is created if it is missing.

        Raises:
            ConfigError: another process holds a lock, or the files cannot be created. Nothing stays locked.
        """
        lock = cls(run_dir)
        try:
            data_dir.mkdir(parents=True, exist_ok=True, mode=0o700)
            run_dir.mkdir(parents=True, exist_ok=True, mode=0o755)
            resolved = data_dir.resolve()
            lock._hold(run_dir / f"data-{_digest(str(resolved))}.lock", f"on the data directory {resolved}")
            lock._hold(resolved / "lock", f"on the data directory {resolved}")
        except OSError as error:
            lock.close()
            raise ConfigError(f"cannot lock {error.filename or data_dir}: {error.strerror}") from error
        except ConfigError:
            lock.close()
            raise
        return lock

    def hold_name(self, name: str) -> None:
        """
        Also locks the daemon's name.

        Raises:
            ConfigError: another process holds the lock, or the lock file cannot be created.
        """
        path = self._run_dir / f"name-{_digest(name)}.lock"
        try:
            self._hold(path, f"under the name {name!r}")
        except OSError as error:
            raise ConfigError(f"cannot lock {path}: {error.strerror}") from error

    def _hold(self, path: Path, purpose: str) -> None:
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o644)
        self.callback(os.close, descriptor)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            holder = os.pread(descriptor, 32, 0).decode("ascii", "replace").strip()
            owner = f"process {holder}" if holder.isdecimal() else "a process that is just starting"
            raise ConfigError(
                f"another daemon runs {purpose}: {owner}, which holds {path}. Stop it first"
            ) from None
        with contextlib.suppress(OSError):  # the disk may be full, and the PID is only for error messages
            os.ftruncate(descriptor, 0)
            os.pwrite(descriptor, f"{os.getpid()}\n".encode(), 0)


def _digest(text: str) -> str:
    """Returns a short hash of `text` that is safe to use in a file name."""
    return hashlib.sha256(text.encode("utf-8", "surrogateescape")).hexdigest()[:16]
