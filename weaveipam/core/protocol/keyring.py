"""
The encryption keys for gossip, and the format of the key ring file.

The file has one base64-encoded key per line. The first key encrypts outgoing packets, and all keys are
accepted for incoming packets. Blank lines and text after `#` are ignored.

The word `plain` in place of a key allows unencrypted packets. A running cluster can therefore enable or
disable encryption with the same steps as any other key rotation.
"""

from __future__ import annotations

import base64
from collections.abc import Iterable
from dataclasses import dataclass
from functools import cached_property
from hashlib import blake2b

from weaveipam.errors import ConfigError

KEY_BYTES = (16, 32)
"""The valid key lengths, for AES-128 and AES-256."""
KEY_ID_BYTES = 3
"""The length of a key's ID. Two IDs collide in about one of 100,000 full key rings."""
KEYS_MAX = 16
"""The most keys in a key ring. A rotation needs only two."""
PLAIN_WORD = "plain"
"""The word in the file that stands for unencrypted packets."""


@dataclass(frozen=True)
class Key:
    """
    An encryption key, or `PLAIN` for no encryption.

    Raises:
        ConfigError: The secret has an invalid length.
    """

    secret: bytes
    """16 or 32 random bytes, or empty if packets are not encrypted."""

    def __post_init__(self) -> None:
        if self.secret and len(self.secret) not in KEY_BYTES:
            raise ConfigError(f"a key has 16 or 32 bytes, not {len(self.secret)}")

    def __repr__(self) -> str:
        """Shows only the ID, so that the secret never appears in a log."""
        return f"Key({self.id})"

    @cached_property
    def tag(self) -> bytes:
        """The `KEY_ID_BYTES` bytes that identify the key in packets. They reveal nothing about the secret."""
        # 128 random bits cannot be brute-forced, so even the whole hash would reveal nothing.
        return blake2b(self.secret, digest_size=KEY_ID_BYTES, person=b"weaveipam key id").digest()

    @property
    def id(self) -> str:
        """The ID that operators see: six hexadecimal digits, or `plain`."""
        return self.tag.hex() if self.secret else PLAIN_WORD

    @property
    def text(self) -> str:
        """The key as it is written in the file."""
        return base64.b64encode(self.secret).decode() if self.secret else PLAIN_WORD


PLAIN = Key(b"")
"""The pseudo-key for unencrypted packets."""


def parse_key(text: str) -> Key:
    """
    Parses a key from a line whose comment has been removed.

    Raises:
        ConfigError: The text is not a key. The message does not quote the text, which may be secret.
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
    A daemon's encryption keys. The first key is used for sending, and all keys are accepted.

    Raises:
        ConfigError: There are no keys, too many keys, or two keys with the same ID.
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
        """The key that encrypts outgoing packets."""
        return self.keys[0]

    def adding(self, key: Key) -> KeyRing:
        """Returns a key ring with `key` appended, unless this one already contains it."""
        return self if key in self.keys else KeyRing((*self.keys, key))

    def using(self, key_id: str) -> KeyRing:
        """
        Returns a key ring in which the given key comes first, and is therefore used for sending.

        Raises:
            ConfigError: There is no key with this ID.
        """
        key = self._find(key_id)
        return KeyRing((key, *(other for other in self.keys if other != key)))

    def removing(self, key_id: str) -> KeyRing:
        """
        Returns a key ring without the given key. An unknown ID is ignored.

        Raises:
            ConfigError: The key is the one that is used for sending.
        """
        if key_id == self.used.id:
            raise ConfigError(f"key {key_id} is in use: choose another key first")
        return KeyRing(tuple(key for key in self.keys if key.id != key_id))

    def _find(self, key_id: str) -> Key:
        for key in self.keys:
            if key.id == key_id:
                return key
        known_ids = ", ".join(key.id for key in self.keys)
        raise ConfigError(f"there is no key {key_id} in the key ring; there are {known_ids}")


UNSEALED = KeyRing((PLAIN,))
"""The key ring of a daemon that does not use encryption."""


def parse_keyring(text: str) -> KeyRing:
    """
    Parses the contents of a key ring file.

    Raises:
        ConfigError: The file is invalid. For a bad line, the message has its number but not its content.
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
    """Returns the contents of a key ring file: one line per key, with the key's ID as a comment."""
    return "".join(f"{key.text}  # {key.id}\n" if key.secret else f"{key.text}\n" for key in keys)
