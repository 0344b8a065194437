"""
Reads and writes the file with the gossip encryption keys, and changes the keys at run time.

A change is written to the file before it takes effect, so a daemon that is killed in between restarts with
the new keys.
"""

from __future__ import annotations

import asyncio
import os
import secrets
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from weaveipam.core.protocol.keyring import (
    KEY_BYTES,
    UNSEALED,
    Key,
    KeyRing,
    format_keyring,
    parse_key,
    parse_keyring,
)
from weaveipam.core.protocol.requests import Ask, Reason, Refusal, Response
from weaveipam.core.protocol.requests.settings import SetKeyring
from weaveipam.core.protocol.text import decode_text
from weaveipam.errors import ConfigError
from weaveipam.system import files

FILE_BYTES_MAX = 1 << 16
"""The most bytes that are read from the file. A full key ring with a page of comments is far smaller."""
COPY_NAME = "kubernetes-keys"
"""The file in the data directory in which a daemon caches the keys that it got from Kubernetes."""
UNENCRYPTED = "Unencrypted gossip is accepted, so any host that reaches a daemon can take its addresses"
"""The summary of the finding `gossip-unencrypted`."""
_WORLD_PERMISSIONS = 0o007


def new_key() -> Key:
    """Generates a random encryption key."""
    return Key(secrets.token_bytes(KEY_BYTES[0]))


@dataclass(frozen=True, slots=True)
class KeyringFile:
    """A key ring on disk. `weaveipam.core.protocol.keyring` describes the format."""

    path: Path

    def read(self) -> KeyRing:
        """
        Reads the key ring.

        Raises:
            ConfigError: the file is unreadable, invalid, or accessible to every user of this host.
        """
        try:
            with self.path.open("rb") as file:
                mode = os.fstat(file.fileno()).st_mode
                text = decode_text(file.read(FILE_BYTES_MAX))
        except (OSError, ValueError) as error:
            raise ConfigError(f"cannot read the key ring {self.path}: {_reason(error)}") from None
        if mode & _WORLD_PERMISSIONS:
            raise ConfigError(f"every user can read the key ring {self.path}. Run chmod 600 {self.path}")
        try:
            return parse_keyring(text)
        except ConfigError as error:
            raise ConfigError(f"the key ring {self.path}: {error}") from None

    def write(self, ring: KeyRing) -> None:
        """
        Durably replaces the file with one that only its owner can read. Comments are not preserved.

        Raises:
            ConfigError: the file cannot be written, and is unchanged.
        """
        path = self.path.resolve()
        try:
            files.replace(path, format_keyring(ring.keys).encode(), 0o600)
        except OSError as error:
            raise ConfigError(
                f"cannot write the key ring {path}: {_reason(error)}. Edit the file manually, then run "
                "weaveipam keyring reload"
            ) from None


class KeyringEditor:
    """
    Changes a running daemon's key ring, one change at a time: first in the file, and then in the node.

    Args:
        file: The key ring file. If it is None, the keys come from Kubernetes and all changes are rejected.
        ask: Sends requests to the node.
        ring: The keys with which the node starts, or None if it waits for them.
    """

    def __init__(self, file: KeyringFile | None, ask: Ask, ring: KeyRing | None = None) -> None:
        self.ring = ring
        """The keys that the node uses, or None while it waits for them."""
        self.on_change: Callable[[], None] = lambda: None
        """Called when the keys from the file are about to take effect."""
        self._file = file
        self._ask = ask
        self._lock = asyncio.Lock()

    @property
    def has_file(self) -> bool:
        """Whether the key file exists, or has existed and provided the keys in use."""
        return self._file is not None and (self.ring not in {None, UNSEALED} or self._file.path.exists())

    def ids(self) -> tuple[str, ...]:
        """
        Returns the IDs of the keys in the file, or an empty tuple if the keys come from Kubernetes.

        Raises:
            ConfigError: `KeyringFile.read` has failed.
        """
        return () if self._file is None else tuple(key.id for key in self._file.read().keys)

    async def add(self, line: str) -> Response:
        """Adds a key to the accepted keys. `line` has the format of a line in the key ring file."""
        try:
            key = parse_key(line.partition("#")[0].strip())
        except ConfigError as error:
            return Refusal(Reason.INVALID, str(error))
        return await self._change(lambda ring: ring.adding(key), first=KeyRing((key,)))

    async def use(self, key_id: str) -> Response:
        """Encrypts outgoing packets with this key, which must already be in the key ring."""
        return await self._change(lambda ring: ring.using(key_id))

    async def remove(self, key_id: str) -> Response:
        """Removes a key from the accepted keys."""
        return await self._change(lambda ring: ring.removing(key_id))

    async def reload(self) -> Response:
        """Rereads the file, and applies its keys to the node."""
        return await self._change(lambda ring: ring)

    async def _change(self, change: Callable[[KeyRing], KeyRing], first: KeyRing | None = None) -> Response:
        """Applies `change` to the keys. A daemon that has none yet takes the keys `first` instead."""
        if self._file is None:
            detail = "this daemon gets its keys from Kubernetes. Run weaveipam keyring rotate instead"
            return Refusal(Reason.INVALID, detail)
        async with self._lock:
            try:
                before = self._file.read() if self.has_file else self.ring
                after = first if before is None else change(before)
                if after is None:
                    return Refusal(
                        Reason.INVALID, f"this daemon has no key yet. Copy it to {self._file.path}"
                    )
                if after != before:
                    self._file.write(after)
            except ConfigError as error:
                return Refusal(Reason.INVALID, str(error))
            if self.has_file:
                self.on_change()
            self.ring = after
            return await self._ask(SetKeyring(after))


def _reason(error: OSError | ValueError) -> str:
    if isinstance(error, OSError):
        return error.strerror or ""
    return str(error)
