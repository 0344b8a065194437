"""
The Secret `weaveipam-gossip`, through which the daemons on Kubernetes share their encryption keys.

The manifests create the Secret empty. It can have two entries:

- `keyring`: a key ring file, in the format that `weaveipam.core.protocol.keyring` describes.
- `proposed`: present until a cluster member has confirmed the key ring.

The first daemon of a new cluster generates a key and writes it. The API server rejects conflicting writes
from other daemons, so they all agree on one key. However, that daemon cannot know whether other hosts still
store an existing cluster, as they do after `kubectl delete` and `kubectl apply`. Its key is therefore only a
proposal. The first daemon that is a cluster member replaces the proposal with its own key ring, which in a
new cluster is the same one. Once the key ring is confirmed, all daemons use it.

A cluster that was formed without a key leaves the Secret empty.

The daemons need the RBAC verbs `get` and `update` on this Secret. They do not have `create`, because that
verb cannot be restricted to a name.
"""

from __future__ import annotations

import base64
from dataclasses import dataclass
from enum import Enum, auto

from weaveipam.core.protocol.keyring import UNSEALED, Key, KeyRing, format_keyring, parse_keyring
from weaveipam.errors import ConfigError
from weaveipam.kube.client import Client, Kind, Object

SECRET = "weaveipam-gossip"  # noqa: S105 - a name, not a password
SECRETS = Kind("secrets")


@dataclass(frozen=True, slots=True)
class SecretContent:
    """The decoded contents of the Secret."""

    ring: KeyRing | None = None
    """The key ring, or None if the Secret is empty."""
    is_proposed: bool = False


class DamagedError(ConfigError):
    """The Secret does not contain a valid key ring."""


class Role(Enum):
    """A daemon's relation to the cluster, which determines what it may write to the Secret."""

    MEMBER = auto()
    """The daemon belongs to a cluster, so it may confirm or restore the key ring."""
    BEGINNER = auto()
    """No cluster is known to exist, so the daemon may propose a key for a new one."""
    JOINER = auto()
    """The daemon is waiting to join the cluster that the ConfigMap names, and does not choose a key."""
    OUTSIDER = auto()
    """The ConfigMap names no cluster, but the daemon's options forbid it to choose a key."""


def to_write(shared: SecretContent, own: KeyRing | None, role: Role, new_key: Key) -> SecretContent | None:
    """
    Returns what a daemon should write to the Secret, or None if it should write nothing.

    Args:
        shared: The current contents of the Secret.
        own: The daemon's own key ring, or None if it has none yet.
        role: The daemon's role.
        new_key: A random key to propose for a new cluster.
    """
    if role is Role.BEGINNER and shared.ring is None:
        return SecretContent(KeyRing((new_key,)), is_proposed=True)
    if role is Role.MEMBER and own is not None:
        is_lost = shared.ring is None and own != UNSEALED
        return SecretContent(own) if is_lost or shared.is_proposed else None
    return None


class KeySecret:
    """Reads and writes the Secret in the client's namespace. Methods raise the same errors as `Client`."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._object: Object = {}
        self.name = f"{client.access.namespace}/{SECRET}"

    async def read(self) -> SecretContent:
        """Returns the current contents. Raises `DamagedError` if the key ring is invalid."""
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
        """Replaces the contents. Raises `ConflictError` if they changed after the last read or write."""
        assert shared.ring is not None
        texts = {"keyring": format_keyring(shared.ring.keys)}
        if shared.is_proposed:
            texts["proposed"] = "true"
        data = {name: base64.b64encode(text.encode()).decode() for name, text in texts.items()}
        self._object = await self._client.update(SECRETS, {**self._object, "data": data})
