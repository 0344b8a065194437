"""
Encrypts and authenticates packets with the cluster's keys.

A sealed packet is a header of 16 bytes, which is authenticated, and AES-GCM's ciphertext and tag:

    1 byte    SEALED, which no unencrypted packet begins with
    3 bytes   the key's tag, see `Key.tag`
    8 bytes   the session: a random number that identifies the sending process
    4 bytes   the counter: packets of this session, from 1

Each session has a key of its own, derived from the cluster's key. The nonce is the counter, so it is unique
within a session. Every start of a daemon begins a new session, so a crash cannot make a counter repeat. The
sender's name and the cluster are in the encrypted content.

`replay` refuses packets that were opened before.
"""

from __future__ import annotations

from functools import lru_cache
from hashlib import blake2b
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from weaveipam.core.gossip.replay import ReplayWindows
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.effects import STREAM_BYTES_MAX
from weaveipam.core.protocol.keyring import KEY_ID_BYTES, PLAIN, Key, KeyRing
from weaveipam.errors import PeerError

SEALED: Final = 0x81
"""First byte of a sealed packet: version 1, with a bit that no version of an unencrypted packet has."""
NOTICE: Final = 0x82
"""
First byte of a notice: the sender could not open a packet. A notice is not encrypted.

The tag of the sender's key follows, or zeros. A notice can be forged, so the receiver only reports it.
"""
NOTICE_BYTES: Final = 1 + KEY_ID_BYTES
SESSION_BYTES: Final = 8
"""Random. With a million sessions, two are equal with a chance of one in 37 million."""
COUNTER_BYTES: Final = 4
TAG_BYTES: Final = 16
"""Length of AES-GCM's tag, after the ciphertext."""
HEADER_BYTES: Final = 1 + KEY_ID_BYTES + SESSION_BYTES + COUNTER_BYTES
OVERHEAD_BYTES: Final = HEADER_BYTES + TAG_BYTES
"""Bytes that a packet has besides its content, at most. An unencrypted packet has fewer."""

PACKETS_MAX: Final = 1 << 28
"""
Packets of one session. The next packet begins another session.

Together with `BLOCKS_MAX` this is the limit of TLS 1.3 for AES-GCM (RFC 8446, section 5.5: 2^24.5 records of
2^10 blocks). It leaves an attacker an advantage of 2^-57.
"""
BLOCKS_MAX: Final = 1 << 34
"""Blocks of 16 bytes in one session: 256 GiB."""
CIPHERS_MAX: Final = 1 << 15
"""Derived keys that the process caches."""

_FIRST: Final = bytes((SEALED,))
_DERIVATION: Final = b"weaveipam seal 1"
_NONCE_HEAD: Final = bytes(12 - COUNTER_BYTES)


class UnopenedError(PeerError):
    """A packet was refused before it was decoded."""

    def __init__(self, event: str, why: str) -> None:
        super().__init__(why)
        self.event = event
        """`unsealed-packet`, `unknown-key`, `forged-packet`, `replayed-packet` or `refused-by-peer`."""


def _cipher(secret: bytes, session: bytes) -> AESGCM:
    """The AES-GCM cipher of one session. The length of the key selects AES-128 or AES-256."""
    return AESGCM(blake2b(session, key=secret, digest_size=len(secret), person=_DERIVATION).digest())


_kept_cipher = lru_cache(CIPHERS_MAX)(_cipher)
"""For authenticated sessions only. All daemons of the process share the cache."""


def _another(session: bytes, purpose: bytes) -> bytes:
    """A new session, derived from another one."""
    return blake2b(session, digest_size=SESSION_BYTES, person=purpose).digest()


class _Lane:
    """
    The session of one channel.

    A stream may take seconds while thousands of datagrams overtake it. With a shared counter it would be too
    old on arrival.
    """

    __slots__ = ("_blocks", "_counter", "_session")

    def __init__(self, session: bytes) -> None:
        self._session = session
        self._counter = 0
        self._blocks = 0

    def seal(self, key: Key, content: bytes) -> bytes:
        if self._counter >= PACKETS_MAX or self._blocks >= BLOCKS_MAX:
            self._session = _another(self._session, b"weaveipam next 1")
            self._counter = self._blocks = 0
        self._counter += 1
        self._blocks += len(content) // 16 + 2  # a partial block, and that of the tag
        counter = self._counter.to_bytes(COUNTER_BYTES, "big")
        header = b"".join((_FIRST, key.tag, self._session, counter))
        return header + _kept_cipher(key.secret, self._session).encrypt(
            _NONCE_HEAD + counter, content, header
        )


class Seal:
    """
    Encrypts the packets that one daemon sends, and decrypts those that it receives.

    Args:
        ring: The first keys.
        session: `SESSION_BYTES` random bytes that no process has used before. May be empty if no key is ever
            used.
    """

    def __init__(self, ring: KeyRing, session: bytes) -> None:
        self._datagrams = _Lane(session)
        self._streams = _Lane(_another(session, b"weaveipam stream"))
        self._has_session = len(session) == SESSION_BYTES
        self._replay = ReplayWindows()
        self._keys: dict[bytes, Key] = {}
        self._plain = True
        self.ring = ring
        self.use(ring)

    def use(self, ring: KeyRing) -> None:
        """Use other keys from now on. Packets that were opened under the old keys are still refused."""
        assert self._has_session or not ring.used.secret, (
            "encryption needs a session that no process has used before"
        )
        self.ring = ring
        self._plain = PLAIN in ring.keys
        self._keys = {key.tag: key for key in ring.keys if key.secret}

    def seal(self, content: bytes, *, stream: bool) -> bytes:
        """The packet with this content: encrypted, or with a checksum if the key in use is `PLAIN`."""
        key = self.ring.used
        if not key.secret:
            return codec.plain_packet(content)
        return (self._streams if stream else self._datagrams).seal(key, content)

    def open(self, packet: bytes) -> tuple[bytes, Key]:
        """
        The content of a packet, and its key. The same process opens a packet only once.

        Raises:
            UnopenedError: No key of the ring fits, the packet was changed, it was opened before, or it is too
                old.
            PeerError: The packet is unencrypted and damaged.
        """
        if packet[:1] != _FIRST:
            return self._open_plain(packet), PLAIN
        key, session, counter = self._header(packet)
        if refusal := self._replay.refusal(session, counter):
            raise UnopenedError("replayed-packet", refusal)
        # Forged sessions must not displace ciphers in use, so only known sessions are cached.
        cipher = (_kept_cipher if session in self._replay else _cipher)(key.secret, session)
        nonce = _NONCE_HEAD + packet[HEADER_BYTES - COUNTER_BYTES : HEADER_BYTES]
        try:
            # A view, as the packet may be large and forged.
            content = cipher.decrypt(nonce, memoryview(packet)[HEADER_BYTES:], packet[:HEADER_BYTES])
        except InvalidTag:
            raise UnopenedError(
                "forged-packet", f"it was changed, or not encrypted with key {key.id}"
            ) from None
        self._replay.note(session, counter)
        return content, key

    def _open_plain(self, packet: bytes) -> bytes:
        if packet[:1] == bytes((NOTICE,)) and len(packet) == NOTICE_BYTES:
            raise UnopenedError("refused-by-peer", _meaning(packet, self.ring))
        content = codec.plain_content(packet)
        if not self._plain:
            raise UnopenedError(
                "unsealed-packet", "it is not encrypted, and this daemon accepts only encrypted packets"
            )
        return content

    def _header(self, packet: bytes) -> tuple[Key, bytes, int]:
        """The key, the session and the counter of a packet."""
        if not OVERHEAD_BYTES <= len(packet) <= STREAM_BYTES_MAX:
            raise UnopenedError("forged-packet", f"sealed packet of {len(packet)} bytes")
        tag = packet[1 : 1 + KEY_ID_BYTES]
        key = self._keys.get(tag)
        if key is None:
            raise UnopenedError(
                "unknown-key", f"it is encrypted with key {tag.hex()}, which is not in the key ring"
            )
        session = packet[1 + KEY_ID_BYTES : HEADER_BYTES - COUNTER_BYTES]
        return key, session, int.from_bytes(packet[HEADER_BYTES - COUNTER_BYTES : HEADER_BYTES], "big")


def notice(ring: KeyRing) -> bytes:
    """The packet that tells a sender that this daemon could not open its packet."""
    return bytes((NOTICE,)) + (ring.used.tag if ring.used.secret else bytes(KEY_ID_BYTES))


def _meaning(packet: bytes, ring: KeyRing) -> str:
    """The content of a notice, for the operator."""
    tag = packet[1 : 1 + KEY_ID_BYTES]
    theirs = f"key {tag.hex()}" if any(tag) else "no key"
    ours = f"key {ring.used.id}" if ring.used.secret else "no key"
    return f"it cannot decrypt this daemon's packets: it uses {theirs}, this daemon {ours}"
