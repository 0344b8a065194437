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

from weaveipam.core.protocol.keyring import KEY_BYTES, Key, KeyRing, format_keyring, parse_key, parse_keyring
from weaveipam.core.protocol.requests import Ask, Reason, Refusal, Response
from weaveipam.core.protocol.requests.settings import SetKeyring
from weaveipam.core.protocol.text import decode_text
from weaveipam.errors import ConfigError
from weaveipam.system import files

FILE_BYTES_MAX = 1 << 16
"""The most bytes that are read from the file. A full key ring with a page of comments is far smaller."""
COPY_NAME = "kubernetes-keys"
"""The file in the data directory in which a daemon caches the keys that it got from Kubernetes."""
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
        file: The key ring file. If it is None, the daemon has no key ring and all changes are rejected.
        ask: Sends requests to the node.
    """

    def __init__(self, file: KeyringFile | None, ask: Ask) -> None:
        self._file = file
        self._ask = ask
        self._lock = asyncio.Lock()

    def ids(self) -> tuple[str, ...]:
        """
        Returns the IDs of the keys in the file, or an empty tuple if the daemon has no key ring.

        Raises:
            ConfigError: `KeyringFile.read` has failed.
        """
        return () if self._file is None else tuple(key.id for key in self._file.read().keys)

    async def add(self, line: str) -> Response:
        """Adds a key to the accepted keys. `line` has the format of a line in the key ring file."""
        return await self._change(lambda ring: ring.adding(parse_key(line.partition("#")[0].strip())))

    async def use(self, key_id: str) -> Response:
        """Encrypts outgoing packets with this key, which must already be in the key ring."""
        return await self._change(lambda ring: ring.using(key_id))

    async def remove(self, key_id: str) -> Response:
        """Removes a key from the accepted keys."""
        return await self._change(lambda ring: ring.removing(key_id))

    async def reload(self) -> Response:
        """Rereads the file, and applies its keys to the node."""
        return await self._change(lambda ring: ring)

    async def _change(self, change: Callable[[KeyRing], KeyRing]) -> Response:
        if self._file is None:
            detail = (
                "this daemon has no key ring. Start it with --keyring FILE. "
                "On Kubernetes, run weaveipam keyring rotate instead"
            )
            return Refusal(Reason.INVALID, detail)
        async with self._lock:
            try:
                before = self._file.read()
                after = change(before)
                if after != before:
                    self._file.write(after)
            except ConfigError as error:
                return Refusal(Reason.INVALID, str(error))
            return await self._ask(SetKeyring(after))


def _reason(error: OSError | ValueError) -> str:
    if isinstance(error, OSError):
        return error.strerror or ""
    return str(error)
