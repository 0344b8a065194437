"""
The Secret `weaveipam-gossip`, from which the daemons on Kubernetes take their keys.

The manifest creates it without data. Its data has two keys:

- `keyring`: a key ring file, as `weaveipam.core.protocol.keyring` describes it.
- `proposed`: present while no member of a cluster has confirmed the key ring.

The first daemon of a new cluster writes a new key. The API server refuses the writes of others, so all agree.
This daemon cannot know whether other hosts have the store of a cluster, as after `kubectl delete` and
`kubectl apply`. So its key is only proposed: the first member writes its own key ring, which is the same in a
new cluster. All daemons use a key ring that is not proposed.

A cluster that began without a key leaves the Secret empty.

Rights: `get` and `update` of this Secret. There is no `create`, because that right cannot be limited by name.
"""

from __future__ import annotations

import base64
from dataclasses import dataclass
from enum import Enum, auto

from weaveipam.core.protocol.keyring import UNSEALED, Key, KeyRing, format_keyring, parse_keyring
from weaveipam.errors import ConfigError
from weaveipam.kube.client import Client, Kind, Object

SECRET = "weaveipam-gossip"  # noqa: S105 - a name
SECRETS = Kind("secrets")


@dataclass(frozen=True, slots=True)
class SecretContent:
    """The content of the Secret."""

    ring: KeyRing | None = None
    """None: the Secret is empty."""
    is_proposed: bool = False


class DamagedError(ConfigError):
    """The Secret has something else than a key ring."""


class Role(Enum):
    """The ways in which a daemon may use the Secret."""

    MEMBER = auto()
    """It belongs to a cluster."""
    BEGINNER = auto()
    """No cluster is known, and a new one gets a key."""
    JOINER = auto()
    """It waits for a cluster, and does not choose its key."""


def to_write(shared: SecretContent, own: KeyRing | None, role: Role, fresh: Key) -> SecretContent | None:
    """
    The content that a daemon writes into the Secret; None if it writes nothing.

    Args:
        shared: The content of the Secret.
        own: The keys of the daemon; None if it has none yet.
        role: Of the daemon.
        fresh: A random key.
    """
    if role is Role.BEGINNER and shared.ring is None:
        return SecretContent(KeyRing((fresh,)), is_proposed=True)
    if role is Role.MEMBER and own is not None:
        is_lost = shared.ring is None and own != UNSEALED
        return SecretContent(own) if is_lost or shared.is_proposed else None
    return None


class KeySecret:
    """Reads and writes the Secret in the client's namespace. Methods raise the same errors as the client."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._object: Object = {}
        self.name = f"{client.access.namespace}/{SECRET}"

    async def read(self) -> SecretContent:
        """The present content. Raises `DamagedError` if it is no key ring."""
        self._object = await self._client.get(SECRETS, SECRET, self._client.access.namespace)
        data = self._object.get("data") or {}
        if not data.get("keyring"):
            return SecretContent()
        try:
            ring = parse_keyring(base64.b64decode(data["keyring"]).decode(errors="replace"))
        except ConfigError as error:
            raise DamagedError(f"the key ring in Secret {self.name}: {error}") from None
        return SecretContent(ring, "proposed" in data)

    async def write(self, shared: SecretContent) -> None:
        """Replaces the content. Raises `ConflictError` if it has changed since the last read or write."""
        assert shared.ring is not None
        texts = {"keyring": format_keyring(shared.ring.keys)}
        if shared.is_proposed:
            texts["proposed"] = "true"
        data = {name: base64.b64encode(text.encode()).decode() for name, text in texts.items()}
        self._object = await self._client.update(SECRETS, {**self._object, "data": data})
