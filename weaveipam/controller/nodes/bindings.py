"""
Stores on which Node object each daemon runs, in a ConfigMap.

It is in the same API server as the Node objects. So if the server is restored from a backup, or created
again, both match.  The ConfigMap also shows the events to operators.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from weaveipam.controller.nodes.removal import Bindings
from weaveipam.kube.client import CONFIG_MAPS, Client, NotFoundError, Object
from weaveipam.kube.events import Event

NAME = "weaveipam-nodes"


@dataclass(slots=True)
class NodesConfigMap:
    """The content of the ConfigMap."""

    cluster: str = ""
    """Id of the daemons' cluster; empty if unknown."""
    bindings: Bindings = field(default_factory=dict)
    status: str = ""
    """One line for each event."""
    unbound: tuple[str, ...] = ()
    """Identities of members that may run on hosts outside Kubernetes, sorted."""
    source: Object | None = None
    """The object itself; None if it does not exist."""

    @classmethod
    def of(cls, source: Object) -> NodesConfigMap:
        """Reads an object. Lines that are not bindings are ignored."""
        data = source.get("data") or {}
        pairs = (line.split() for line in data.get("bindings", "").splitlines())
        bindings = {pair[0]: pair[1] for pair in pairs if len(pair) == 2 and pair[0].find("#") > 0}  # noqa: PLR2004 - a pair
        unbound = tuple(data.get("unbound", "").split())
        return cls(data.get("cluster", ""), bindings, data.get("status", ""), unbound, source)

    def data(self) -> dict[str, str]:
        """The `data` of the object."""
        lines = "".join(f"{identity} {uid}\n" for identity, uid in sorted(self.bindings.items()))
        unbound = "".join(f"{identity}\n" for identity in self.unbound)
        return {"cluster": self.cluster, "bindings": lines, "unbound": unbound, "status": self.status}


async def read(client: Client, namespace: str) -> NodesConfigMap:
    """Reads the ConfigMap. Without one, the result is empty."""
    try:
        return NodesConfigMap.of(await client.get(CONFIG_MAPS, NAME, namespace))
    except NotFoundError:
        return NodesConfigMap()


def status_of(events: Iterable[Event]) -> str:
    """The field `status` of the ConfigMap."""
    return "".join(f"{event.reason}: {event.message}\n" for event in events)


async def write(
    client: Client, namespace: str, before: NodesConfigMap, after: NodesConfigMap
) -> NodesConfigMap:
    """
    Writes the ConfigMap if it has changed, and returns its content.

    Raises `ConflictError` if another program has changed it since `before` was read.
    """
    if after.data() == before.data():
        return before
    if before.source is None:
        new = {"metadata": {"name": NAME}, "data": after.data()}
        return NodesConfigMap.of(await client.create(CONFIG_MAPS, new, namespace))
    return NodesConfigMap.of(await client.update(CONFIG_MAPS, {**before.source, "data": after.data()}))
