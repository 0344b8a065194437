"""
Keys that encrypt packets, and the format of the key ring file.

The file has one key a line, in base64. The first key is used for sending, and all are accepted. The word
`plain` instead of a key allows unencrypted packets. With it a running cluster can start or stop to use
encryption, like any other change of keys. Blank lines and text after `#` are ignored.
"""

from __future__ import annotations

import base64
from collections.abc import Iterable
from dataclasses import dataclass
from functools import cached_property
from hashlib import blake2b

from weaveipam.errors import ConfigError

KEY_BYTES = (16, 32)
"""Lengths of a key: AES-128 and AES-256."""
KEY_ID_BYTES = 3
"""Length of a key's id. In one of 100,000 full rings two keys have the same one."""
KEYS_MAX = 16
"""Keys of one ring. A rotation needs two."""
PLAIN_WORD = "plain"
"""Stands for unencrypted packets in the file."""


@dataclass(frozen=True)
class Key:
    """
    A key, or `PLAIN`.

    Raises:
        ConfigError: The length is wrong.
    """

    secret: bytes
    """16 or 32 random bytes. Empty: packets are not encrypted."""

    def __post_init__(self) -> None:
        if self.secret and len(self.secret) not in KEY_BYTES:
            raise ConfigError(f"a key has 16 or 32 bytes, not {len(self.secret)}")

    def __repr__(self) -> str:
        """Only its id, so that no key gets into a log."""
        return f"Key({self.id})"

    @cached_property
    def tag(self) -> bytes:
        """The `KEY_ID_BYTES` that name the key in packets. They reveal nothing about it."""
        # Nobody can search 128 random bits, so even the whole hash would reveal nothing.
        return blake2b(self.secret, digest_size=KEY_ID_BYTES, person=b"weaveipam key id").digest()

    @property
    def id(self) -> str:
        """The name of the key for operators: six hexadecimal digits, or `plain`."""
        return self.tag.hex() if self.secret else PLAIN_WORD

    @property
    def text(self) -> str:
        """Its line in the file."""
        return base64.b64encode(self.secret).decode() if self.secret else PLAIN_WORD


PLAIN = Key(b"")
"""No encryption."""


def parse_key(text: str) -> Key:
    """
    The key in one line, without a comment.

    Raises:
        ConfigError: It is no key. The message does not contain the line.
    """
    if text == PLAIN_WORD:
        return PLAIN
    try:
        secret = base64.b64decode(text, validate=True)
    except ValueError:
        secret = b""
    if not secret:
        raise ConfigError("expected a key in base64, or the word plain")
    return Key(secret)


@dataclass(frozen=True)
class KeyRing:
    """
    The first key is used for sending. All are accepted.

    Raises:
        ConfigError: There are no keys, too many, or two with one id.
    """

    keys: tuple[Key, ...]

    def __post_init__(self) -> None:
        if not 0 < len(self.keys) <= KEYS_MAX:
            raise ConfigError(f"a key ring has 1 to {KEYS_MAX} keys, not {len(self.keys)}")
        ids = [key.id for key in self.keys]
        for key_id in ids:
            if ids.count(key_id) > 1:
                raise ConfigError(f"two keys have the id {key_id}; generate another key")

    @property
    def used(self) -> Key:
        """The key that encrypts new packets."""
        return self.keys[0]

    def adding(self, key: Key) -> KeyRing:
        """The ring with this key added at the end, if it is not there yet."""
        return self if key in self.keys else KeyRing((*self.keys, key))

    def using(self, key_id: str) -> KeyRing:
        """
        The ring with this key first.

        Raises:
            ConfigError: There is no key with this id.
        """
        key = self._find(key_id)
        return KeyRing((key, *(other for other in self.keys if other != key)))

    def removing(self, key_id: str) -> KeyRing:
        """
        The ring without this key. Unchanged if there is none with this id.

        Raises:
            ConfigError: The key is in use.
        """
        if key_id == self.used.id:
            raise ConfigError(f"key {key_id} is in use: choose another key first")
        return KeyRing(tuple(key for key in self.keys if key.id != key_id))

    def _find(self, key_id: str) -> Key:
        for key in self.keys:
            if key.id == key_id:
                return key
        there_are = ", ".join(key.id for key in self.keys)
        raise ConfigError(f"there is no key {key_id} in the key ring; there are {there_are}")


UNSEALED = KeyRing((PLAIN,))
"""The ring of a daemon without keys."""


def parse_keyring(text: str) -> KeyRing:
    """
    The key ring in the text of a file.

    Raises:
        ConfigError: Names the wrong line, without its content.
    """
    keys: list[Key] = []
    for number, line in enumerate(text.split("\n"), 1):
        content = line.partition("#")[0].strip()
        if not content:
            continue
        try:
            keys.append(parse_key(content))
        except ConfigError as error:
            raise ConfigError(f"line {number}: {error}") from None
    if not keys:
        raise ConfigError("it has no key; `weaveipam keyring generate` prints one")
    return KeyRing(tuple(dict.fromkeys(keys)))


def format_keyring(keys: Iterable[Key]) -> str:
    """The text of a file: a line for each key, with its id as a comment."""
    return "".join(f"{key.text}  # {key.id}\n" if key.secret else f"{key.text}\n" for key in keys)
