"""
The file with a daemon's key ring, and changes to it while the daemon runs.

A change is written before it is used, so a daemon that is killed meanwhile starts with the new keys.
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
"""Most bytes of the file. A full key ring with a page of comments is far smaller."""
COPY_NAME = "kubernetes-keys"
"""Name of the file in the data directory with the keys that a daemon has from Kubernetes."""
_OTHERS = 0o007


def new_key() -> Key:
    """A random key."""
    return Key(secrets.token_bytes(KEY_BYTES[0]))


@dataclass(frozen=True, slots=True)
class KeyringFile:
    """A key ring on disk. `weaveipam.core.protocol.keyring` describes the format."""

    path: Path

    def read(self) -> KeyRing:
        """
        Reads the key ring.

        Raises:
            ConfigError: the file cannot be read, is not a key ring, or can be read by every user of this
                host.
        """
        try:
            with self.path.open("rb") as file:
                mode = os.fstat(file.fileno()).st_mode
                text = decode_text(file.read(FILE_BYTES_MAX))
        except (OSError, ValueError) as error:
            raise ConfigError(f"cannot read the key ring {self.path}: {_reason(error)}") from None
        if mode & _OTHERS:
            raise ConfigError(f"every user can read the key ring {self.path}. Run chmod 600 {self.path}")
        try:
            return parse_keyring(text)
        except ConfigError as error:
            raise ConfigError(f"the key ring {self.path}: {error}") from None

    def write(self, ring: KeyRing) -> None:
        """
        Replaces the key ring on stable storage. Only its owner can read the file. Comments are lost.

        Raises:
            ConfigError: the file cannot be written, and is unchanged.
        """
        path = self.path.resolve()
        try:
            files.replace(path, format_keyring(ring.keys).encode(), 0o600)
        except OSError as error:
            raise ConfigError(
                f"cannot write the key ring {path}: {_reason(error)}. Change the file by hand, "
                "then run weaveipam keyring reload"
            ) from None


class KeyringEditor:
    """
    Changes a daemon's key ring: first the file, then the node, one change at a time.

    Args:
        file: None if the daemon has no key ring. Then all changes are refused.
        ask: Sends requests to the node.
    """

    def __init__(self, file: KeyringFile | None, ask: Ask) -> None:
        self._file = file
        self._ask = ask
        self._turn = asyncio.Lock()

    def ids(self) -> tuple[str, ...]:
        """
        The ids of the keys in the file; none without a file.

        Raises:
            ConfigError: as `KeyringFile.read`.
        """
        return () if self._file is None else tuple(key.id for key in self._file.read().keys)

    async def add(self, line: str) -> Response:
        """Accepts one more key, given as a line of a key ring file."""
        return await self._change(lambda ring: ring.adding(parse_key(line.partition("#")[0].strip())))

    async def use(self, key_id: str) -> Response:
        """Sends with this key, which must be accepted already."""
        return await self._change(lambda ring: ring.using(key_id))

    async def remove(self, key_id: str) -> Response:
        """No longer accepts a key."""
        return await self._change(lambda ring: ring.removing(key_id))

    async def reload(self) -> Response:
        """Uses the keys that the file has now."""
        return await self._change(lambda ring: ring)

    async def _change(self, change: Callable[[KeyRing], KeyRing]) -> Response:
        if self._file is None:
            detail = (
                "this daemon has no key ring. Start it with --keyring FILE. "
                "On Kubernetes, run weaveipam keyring rotate instead"
            )
            return Refusal(Reason.INVALID, detail)
        async with self._turn:
            try:
                before = self._file.read()
                after = change(before)
                if after != before:
                    self._file.write(after)
            except ConfigError as error:
                return Refusal(Reason.INVALID, str(error))
            return await self._ask(SetKeyring(after))


def _reason(error: OSError | ValueError) -> str:
    return error.strerror or "" if isinstance(error, OSError) else str(error)
