"""
Stores the *bindings*, which record the Node object on which each daemon runs, in a ConfigMap.

The ConfigMap is in the same API server as the Node objects, so the two stay consistent if that server is
restored from a backup or recreated. It also shows operators the full text of the node controller's current
events.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from weaveipam.controller.nodes.removal import Bindings
from weaveipam.controller.shared_kinds import OWN_LABELS
from weaveipam.kube.client import CONFIG_MAPS, Client, Object
from weaveipam.kube.discovery import NODE_BINDINGS, REGISTERED
from weaveipam.kube.events import Event

NAME = NODE_BINDINGS


@dataclass(slots=True)
class NodesConfigMap:
    """The parsed content of the `weaveipam-nodes` ConfigMap."""

    cluster: str = ""
    """The ID of the daemons' cluster, or an empty string if it is unknown."""
    bindings: Bindings = field(default_factory=dict)
    status: str = ""
    """The current events, one per line."""
    unbound: tuple[str, ...] = ()
    """The sorted identities of members without a binding, which may run on hosts outside Kubernetes."""
    source: Object = field(default_factory=dict)
    """The ConfigMap object from which this content was parsed, if any."""
    registered: Bindings = field(default_factory=dict)
    """The Node UIDs that new daemons have recorded for themselves, by identity. See `registrations`."""

    @classmethod
    def of(cls, source: Object) -> NodesConfigMap:
        """Parses a ConfigMap object, and ignores malformed binding lines."""
        data = source.get("data") or {}
        pairs = (line.split() for line in data.get("bindings", "").splitlines())
        bindings = {pair[0]: pair[1] for pair in pairs if len(pair) == 2 and pair[0].find("#") > 0}  # noqa: PLR2004 - a pair
        unbound = tuple(data.get("unbound", "").split())
        registered = {
            identity: key.removeprefix(REGISTERED)
            for key, identity in data.items()
            if key.startswith(REGISTERED)
        }
        return cls(data.get("cluster", ""), bindings, data.get("status", ""), unbound, source, registered)

    def data(self) -> dict[str, str]:
        """Returns the ConfigMap's `data` field."""
        lines = "".join(f"{identity} {uid}\n" for identity, uid in sorted(self.bindings.items()))
        unbound = "".join(f"{identity}\n" for identity in self.unbound)
        own = {"cluster": self.cluster, "bindings": lines, "unbound": unbound, "status": self.status}
        return own | {REGISTERED + uid: identity for identity, uid in self.registered.items()}


async def read(client: Client, namespace: str) -> NodesConfigMap:
    """Reads the ConfigMap, and creates an empty one if it does not exist."""
    return NodesConfigMap.of(await client.ensure(CONFIG_MAPS, NAME, namespace, OWN_LABELS))


def status_of(events: Iterable[Event]) -> str:
    """Formats events for the ConfigMap's `status` entry."""
    return "".join(f"{event.reason}: {event.message}\n" for event in events)


async def write(client: Client, before: NodesConfigMap, after: NodesConfigMap) -> NodesConfigMap:
    """
    Writes the ConfigMap if `after` differs from `before`, and returns the stored content.

    Raises:
        ConflictError: another process has changed the ConfigMap since `before` was read.
    """
    if after.data() == before.data():
        return before
    return NodesConfigMap.of(await client.update(CONFIG_MAPS, {**before.source, "data": after.data()}))
