"""
Moves a daemon's state into a subdirectory of its data directory, so that it starts as a new member.

This is called *setting the state aside*. It is needed if the state belongs to another node or cluster, as on
a cloned disk. Nothing is deleted, so an operator can still examine the files.

The files are moved into the directory `set-aside`, which is renamed to `set-aside-1`, `set-aside-2` and so on
once it has all of them. A daemon that finds `set-aside` at startup completes the move. So a crash never
leaves half of the state in use, and an operator can request the move by creating that directory.
"""

from __future__ import annotations

import itertools
from pathlib import Path

from cni import lastroutes
from weaveipam.config.options import TOKENS_NAME
from weaveipam.daemon.keyring import COPY_NAME
from weaveipam.daemon.kubernetes.bootstrap import PEERS_NAME
from weaveipam.daemon.kubernetes.node_watch import LABELS_NAME, LATEST_UID_NAME, POD_CIDRS_NAME, UID_NAME
from weaveipam.daemon.kubernetes.origin import ORIGIN_NAME, SET_ASIDE_NAME
from weaveipam.daemon.kubernetes.policies import disk
from weaveipam.daemon.kubernetes.services import snapshot
from weaveipam.daemon.storage import history
from weaveipam.daemon.storage.restored import RESTORED_NAME
from weaveipam.daemon.storage.store import STORE_NAME
from weaveipam.errors import StorageError
from weaveipam.system import files

REQUESTED = f"the data directory contains the directory {SET_ASIDE_NAME}"
"""The reason that is logged for the move when `is_requested` is true."""

_STATE = (
    *(f"{STORE_NAME}*", f"{history.FILE_NAME}*", RESTORED_NAME, TOKENS_NAME, lastroutes.NAME),
    *(COPY_NAME, PEERS_NAME, ORIGIN_NAME, snapshot.FILE_NAME, disk.FILE_NAME),
    *(UID_NAME, LATEST_UID_NAME, LABELS_NAME, POD_CIDRS_NAME),
)
"""Glob patterns for the state files. Other files stay, because operators keep keys and certificates here."""


def is_requested(data_dir: Path) -> bool:
    """Returns whether the state must be set aside before the daemon starts."""
    return (data_dir / SET_ASIDE_NAME).is_dir()


def request(data_dir: Path) -> None:
    """
    Durably marks the state to be set aside, so that no daemon uses it again.

    Raises:
        StorageError: the data directory cannot be written.
    """
    try:
        (data_dir / SET_ASIDE_NAME).mkdir(mode=0o700, exist_ok=True)
        files.sync(data_dir)
    except OSError as error:
        raise _storage_error(data_dir, error) from error


def move_state(data_dir: Path) -> Path:
    """
    Sets the state aside, and returns the directory that now contains it. The store must be closed.

    Raises:
        StorageError: the data directory cannot be written. The next call continues the move.
    """
    request(data_dir)
    pending = data_dir / SET_ASIDE_NAME
    numbered = (data_dir / f"{SET_ASIDE_NAME}-{number}" for number in itertools.count(1))
    try:
        for path in [path for pattern in _STATE for path in data_dir.glob(pattern)]:
            path.rename(pending / path.name)
        files.sync(pending)
        files.sync(data_dir)
        destination = pending.rename(next(path for path in numbered if not path.exists()))
        files.sync(data_dir)
    except OSError as error:
        raise _storage_error(data_dir, error) from error
    return destination


def _storage_error(data_dir: Path, error: OSError) -> StorageError:
    return StorageError(
        f"cannot move the daemon's state to {data_dir / SET_ASIDE_NAME} ({error.strerror}). "
        f"Make sure that {data_dir} is writable and has free space"
    )
