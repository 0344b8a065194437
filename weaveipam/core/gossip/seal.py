"""
Encrypts and authenticates packets with the cluster's keys.

A sealed (encrypted) packet consists of an authenticated 16-byte header, followed by the AES-GCM ciphertext
and tag. The header contains:

    1 byte    `SEALED`, which no unencrypted packet starts with
    3 bytes   the ID of the key (`Key.tag`)
    8 bytes   the session ID, a random number that identifies the sending process
    4 bytes   the counter, which numbers the session's packets from 1

Each session has its own key, which is derived from the cluster's key. The nonce is the counter, so it is
unique within a session. A daemon begins a new session every time it starts, so a crash cannot cause a nonce
to be reused, and at every sign that its memory was reverted to a snapshot (`node/reverts.py`). The sender's
name and the cluster ID are part of the encrypted content.

`replay` uses the counter to reject packets that have been received before.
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
"""The first byte of a sealed packet: format version 1, plus the high bit that no wire version has."""
NOTICE: Final = 0x82
"""
The first byte of a *notice*, which tells a peer that its packet could not be decrypted.

It is followed by the ID of the sender's key, or by zeros if the sender does not encrypt. A notice is
unencrypted and can be forged, so the receiver only reports it.
"""
NOTICE_BYTES: Final = 1 + KEY_ID_BYTES
SESSION_BYTES: Final = 8
"""The length of the random session ID. Among a million sessions, a collision has odds of 1 in 37 million."""
COUNTER_BYTES: Final = 4
TAG_BYTES: Final = 16
"""The length of the AES-GCM authentication tag, which follows the ciphertext."""
HEADER_BYTES: Final = 1 + KEY_ID_BYTES + SESSION_BYTES + COUNTER_BYTES
OVERHEAD_BYTES: Final = HEADER_BYTES + TAG_BYTES
"""The most bytes that a packet adds to its content. An unencrypted packet adds fewer."""

PACKETS_MAX: Final = 1 << 28
"""
The most packets in one session. The next packet starts a new session.

Together with `BLOCKS_MAX`, this matches the limit of TLS 1.3 for AES-GCM (RFC 8446, section 5.5: 2^24.5
records of 2^10 blocks), which leaves an attacker an advantage of 2^-57.
"""
BLOCKS_MAX: Final = 1 << 34
"""The most 16-byte blocks in one session, which is 256 GiB."""
CIPHERS_MAX: Final = 1 << 12
"""
The number of session ciphers that the process caches, which take 5 MB.

Members on a lossy network often begin new sessions, so the cache fills up even in a small cluster.
"""

# `_DERIVATION` separates session keys from other uses of the hash, and the padding extends the counter to
# AES-GCM's 12-byte nonce.
_SEALED_PREFIX: Final = bytes((SEALED,))
_DERIVATION: Final = b"weaveipam seal 1"
_NONCE_PADDING: Final = bytes(12 - COUNTER_BYTES)


class RejectedPacketError(PeerError):
    """A packet was rejected before it was decoded."""

    def __init__(self, event: str, why: str) -> None:
        super().__init__(why)
        self.event = event
        """
        The name of the log event.

        It is `unsealed-packet`, `unknown-key`, `forged-packet`, `replayed-packet` or `refused-by-peer`.
        """


def _cipher(secret: bytes, session: bytes) -> AESGCM:
    """Returns the AES-GCM cipher for a session. The length of the secret selects AES-128 or AES-256."""
    return AESGCM(blake2b(session, key=secret, digest_size=len(secret), person=_DERIVATION).digest())


_cached_cipher = lru_cache(CIPHERS_MAX)(_cipher)
"""The cached `_cipher`, for authenticated sessions only. All daemons in a process share the cache."""


def _derive_session(session: bytes, purpose: bytes) -> bytes:
    """Derives a new session ID from an existing one."""
    return blake2b(session, digest_size=SESSION_BYTES, person=purpose).digest()


class _ChannelSession:
    """
    The sending session for one channel, UDP or TCP.

    The channels need separate sessions, because a packet on a stream can take seconds while thousands of
    datagrams overtake it. With a shared counter, it would be outside the replay window when it arrives.
    """

    __slots__ = ("_blocks", "_counter", "_session")

    def __init__(self, session: bytes) -> None:
        self._session = session
        self._counter = 0
        self._blocks = 0

    def seal(self, key: Key, content: bytes) -> bytes:
        if self._counter >= PACKETS_MAX or self._blocks >= BLOCKS_MAX:
            self._session = _derive_session(self._session, b"weaveipam next 1")
            self._counter = self._blocks = 0
        self._counter += 1
        self._blocks += len(content) // 16 + 2  # allow for a partial block and the tag's block
        counter = self._counter.to_bytes(COUNTER_BYTES, "big")
        header = b"".join((_SEALED_PREFIX, key.tag, self._session, counter))
        return header + _cached_cipher(key.secret, self._session).encrypt(
            _NONCE_PADDING + counter, content, header
        )


class Seal:
    """
    Encrypts the packets that a daemon sends, and decrypts those that it receives.

    Args:
        ring: The initial keys.
        session: `SESSION_BYTES` random bytes that no process has used before. It may be empty if the daemon
            never encrypts.
    """

    def __init__(self, ring: KeyRing, session: bytes) -> None:
        self.begin_session(session)
        self._has_session = len(session) == SESSION_BYTES
        self._replay = ReplayWindows()
        self._keys: dict[bytes, Key] = {}
        self._plain = True
        """Whether unencrypted packets are accepted."""
        self.ring = ring
        self.use(ring)

    def begin_session(self, session: bytes) -> None:
        """Encrypts all further packets in a new session. `session` is random, as in the constructor."""
        self._datagrams = _ChannelSession(session)
        self._streams = _ChannelSession(_derive_session(session, b"weaveipam stream"))

    def use(self, ring: KeyRing) -> None:
        """Replaces the key ring. Replays of packets that arrived under the old keys are still rejected."""
        assert self._has_session or not ring.used.secret, (
            "encryption needs a session that no process has used before"
        )
        self.ring = ring
        self._plain = PLAIN in ring.keys
        self._keys = {key.tag: key for key in ring.keys if key.secret}

    def seal(self, content: bytes, *, stream: bool) -> bytes:
        """Returns the packet for `content`: encrypted, or just checksummed if the sending key is `PLAIN`."""
        key = self.ring.used
        if not key.secret:
            return codec.plain_packet(content)
        return (self._streams if stream else self._datagrams).seal(key, content)

    def open(self, packet: bytes) -> tuple[bytes, Key]:
        """
        Returns a packet's content and the key that it used. Each encrypted packet is accepted only once.

        Raises:
            RejectedPacketError: The packet uses no key of the key ring, or it was modified, is a replay,
                or is too old.
            PeerError: The packet is unencrypted and corrupt.
        """
        if packet[:1] != _SEALED_PREFIX:
            return self._open_plain(packet), PLAIN
        key, session, counter = self._parse_header(packet)
        if refusal := self._replay.refusal(session, counter):
            raise RejectedPacketError("replayed-packet", refusal)
        # Cache only the ciphers of known sessions, so that forged sessions cannot evict those in use.
        cipher = (_cached_cipher if session in self._replay else _cipher)(key.secret, session)
        nonce = _NONCE_PADDING + packet[HEADER_BYTES - COUNTER_BYTES : HEADER_BYTES]
        try:
            # Avoid a copy, because the packet may be large and forged.
            content = cipher.decrypt(nonce, memoryview(packet)[HEADER_BYTES:], packet[:HEADER_BYTES])
        except InvalidTag:
            raise RejectedPacketError(
                "forged-packet", f"it was modified, or not encrypted with key {key.id}"
            ) from None
        self._replay.note(session, counter)
        return content, key

    def _open_plain(self, packet: bytes) -> bytes:
        if packet[:1] == bytes((NOTICE,)) and len(packet) == NOTICE_BYTES:
            raise RejectedPacketError("refused-by-peer", _describe_notice(packet, self.ring))
        content = codec.plain_content(packet)
        if not self._plain:
            raise RejectedPacketError(
                "unsealed-packet", "it is not encrypted, and this daemon accepts only encrypted packets"
            )
        return content

    def _parse_header(self, packet: bytes) -> tuple[Key, bytes, int]:
        """Parses a sealed packet's header into its key, session ID and counter."""
        if not OVERHEAD_BYTES <= len(packet) <= STREAM_BYTES_MAX:
            raise RejectedPacketError("forged-packet", f"encrypted packet of {len(packet)} bytes")
        tag = packet[1 : 1 + KEY_ID_BYTES]
        key = self._keys.get(tag)
        if key is None:
            raise RejectedPacketError(
                "unknown-key", f"it is encrypted with key {tag.hex()}, which is not in the key ring"
            )
        session = packet[1 + KEY_ID_BYTES : HEADER_BYTES - COUNTER_BYTES]
        return key, session, int.from_bytes(packet[HEADER_BYTES - COUNTER_BYTES : HEADER_BYTES], "big")


def notice(ring: KeyRing) -> bytes:
    """Returns the notice that tells a peer that this daemon could not decrypt its packet."""
    return bytes((NOTICE,)) + (ring.used.tag if ring.used.secret else bytes(KEY_ID_BYTES))


def _describe_notice(packet: bytes, ring: KeyRing) -> str:
    """Describes a received notice for the operator."""
    tag = packet[1 : 1 + KEY_ID_BYTES]
    peer_key = f"key {tag.hex()}" if any(tag) else "no key"
    own_key = f"key {ring.used.id}" if ring.used.secret else "no key"
    return f"it cannot decrypt this daemon's packets: it uses {peer_key}, this daemon {own_key}"
