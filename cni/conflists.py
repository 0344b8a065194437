"""
Generates the example network configurations that `weaveipam cni install` writes, and recognizes them.

There are three kinds:

- `bridge` connects the pods on one node through a layer 2 segment.
- `routed` connects the pods on all nodes, provided that a process such as `weaveipam routes` maintains the
  routes between nodes.
- `veth` is the same network as `routed`, but our own binary connects the pods instead of the standard
  plugins.

We own our entries in the list of plugins, not the file's bytes. Operators and service meshes may reformat the
file and chain other plugins.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from enum import StrEnum
from pathlib import Path
from typing import Any, NamedTuple

from weaveipam.system import files

PROGRAM = "weaveipam"
"""The `type` of the IPAM plugin, which is also the name of its binary."""

MAIN_PROGRAM = "weaveipam-veth"
"""
The `type` of the main plugin, and the name of a second copy of the binary.

A rollback can replace `weaveipam` with a binary that cannot connect pods. This copy survives the rollback,
and works with the daemons of all releases.
"""

ANNOTATIONS_CAPABILITY = "io.kubernetes.cri.pod-annotations"
"""The capability for which containerd and CRI-O pass a pod's annotations in `runtimeConfig`."""

STATUS_GRACE_S = 300
"""
Seconds for which STATUS succeeds while the daemon is down, which is enough to pull an image and restart.
"""


class NetworkKind(StrEnum):
    """How pods are connected."""

    BRIDGE = "bridge"
    ROUTED = "routed"
    VETH = "veth"


STANDARD_PLUGINS: Mapping[NetworkKind, Sequence[str]] = {
    # This kind has never installed plugins, because hosts that use a bridge already have them.
    NetworkKind.BRIDGE: (),
    # Runtimes call `loopback` for every pod, whatever the configuration.
    NetworkKind.ROUTED: ("loopback", "portmap", "ptp"),
    # A manually edited configuration is kept, and may still need `ptp`.
    NetworkKind.VETH: ("loopback", "portmap", "ptp"),
}
"""The standard plugins that `install` provides for each kind."""

_DEFAULT_ROUTES = ({"dst": "0.0.0.0/0"}, {"dst": "::/0"})

Plugin = Mapping[str, Any]
"""An entry in the list of plugins."""


class Example(NamedTuple):
    """The parameters of an example network configuration that gets its addresses from this daemon."""

    socket: Path
    """The path of the daemon's CNI socket."""
    pools: Sequence[str] = ()
    """The pools to try, in order. If it is empty, any pool can be used."""
    network: NetworkKind = NetworkKind.BRIDGE
    mtu: int | None = None
    """The MTU of the pods' interfaces in bytes, or None for the plugin's default."""
    offers_1_1: bool = False
    """
    Whether a `veth` network lets runtimes use CNI 1.1.0, which adds the commands GC and STATUS.

    This is off by default, because a node is not ready while STATUS fails, and Kubernetes then evicts its
    running pods.
    """
    chained: Sequence[Plugin] = ()
    """The entries of other plugins, such as `bandwidth`, which run after ours."""
    gets_annotations: bool = True
    """Whether a routed network has `ANNOTATIONS_CAPABILITY`. Files written before 0.13.0 lack it."""

    def with_chained(self, plugins: Sequence[Plugin]) -> Example:
        """Returns a copy that also chains these plugins, except the types whose work it already does."""
        present = {plugin["type"] for plugin in self.chained}
        if self.network is not NetworkKind.BRIDGE:
            present.add("portmap")
        added = (plugin for plugin in plugins if plugin["type"] not in present)
        return self._replace(chained=(*self.chained, *added))

    def document(self) -> dict[str, Any]:
        """Returns the configuration as a JSON object."""
        document = self._own_document()
        document["plugins"] += self.chained
        return document

    def _own_document(self) -> dict[str, Any]:
        ipam: dict[str, Any] = {"type": PROGRAM, "socket": str(self.socket)}
        if self.pools:
            ipam["pools"] = list(self.pools)
        interface = {} if self.mtu is None else {"mtu": self.mtu}
        if self.network is NetworkKind.BRIDGE:
            options = {"bridge": "cni0", "isGateway": False, "ipMasq": False}
            return _document("1.0.0", {"type": "bridge", **options, **interface, "ipam": ipam})
        # A single rule on the node masquerades the traffic that leaves the cluster. With ipMasq, each pod
        # would have its own rule, and pods in other pools would not see the real source address.
        if self.pools:  # otherwise a dual-stack pool would provide only an IPv4 address
            ipam["family"] = "all"
        ipam["routes"] = list(_DEFAULT_ROUTES)
        annotations = {ANNOTATIONS_CAPABILITY: True} if self.gets_annotations else {}
        if self.network is NetworkKind.VETH:
            grace = {"statusGraceSeconds": STATUS_GRACE_S} if self.offers_1_1 else {}
            main = {"type": MAIN_PROGRAM, **interface, **grace}
            main |= {"capabilities": {"portMappings": True, **annotations}, "ipam": ipam}
            # Runtimes use the latest version that they support. Those from before 2024 read only
            # `cniVersion`.
            later = {"cniVersions": ["0.4.0", "1.0.0", "1.1.0"]} if self.offers_1_1 else {}
            return {"cniVersion": "0.4.0", **later, "name": PROGRAM, "plugins": [main]}
        # Only the pod and its node are on this link, so no other host can have the same IPv6 address.
        ipam["skipDad"] = True
        ptp = {"type": "ptp", "ipMasq": False, **interface, "ipam": ipam}
        if annotations:
            ptp["capabilities"] = annotations
        portmap = {"type": "portmap", "snat": True, "capabilities": {"portMappings": True}}
        # The plugins that a node already has are kept, and their releases before 2022 reject version 1.0.0.
        return _document("0.4.0", ptp, portmap, {"type": PROGRAM})

    def content(self) -> bytes:
        """Returns the content of the configuration file."""
        return _encode(self.document())


def read_example(content: bytes) -> Example | None:
    """
    Returns the example that a file contains, with its chained plugins, or None if our part was edited.

    COMPAT(0.2.0, stored): that release enabled CNI 1.1.0 by default. Its file is returned with `offers_1_1`
    unset, so that an upgrade disables that version again. Only the order of the keys distinguishes that file
    from one in which the operator has enabled the version on purpose.
    """
    try:
        document = json.loads(content)
        main = document["plugins"][0]
        socket, pools, mtu = Path(main["ipam"]["socket"]), main["ipam"].get("pools", ()), main.get("mtu")
        offering = Example(socket, pools, NetworkKind.VETH, mtu, offers_1_1=True, gets_annotations=False)
        # This moves `cniVersions` to the front, where 0.2.0 wrote it.
        if content == _encode({"cniVersions": None} | offering.document()):
            return offering._replace(offers_1_1=False)
        is_current = ANNOTATIONS_CAPABILITY in main.get("capabilities", ())
        for plain in (*(Example(socket, pools, network, mtu) for network in NetworkKind), offering):
            example = plain._replace(gets_annotations=is_current or plain.network is NetworkKind.BRIDGE)
            candidate = example.with_chained([it for it in document["plugins"][1:] if it["type"] != PROGRAM])
            own = [plugin for plugin in document["plugins"] if plugin not in candidate.chained]
            if document | {"plugins": own} == example.document():
                return candidate
    except (ValueError, LookupError, TypeError, AttributeError):
        pass
    return None


def is_example(content: bytes) -> bool:
    """
    Returns whether a file is an example from any release, with any socket, pools, MTU and chained plugins.

    A file that a power failure has emptied counts as an example too.
    """
    return files.is_blank(content) or read_example(content) is not None


def _document(version: str, *plugins: Mapping[str, Any]) -> dict[str, Any]:
    return {"cniVersion": version, "name": PROGRAM, "plugins": list(plugins)}


def _encode(document: Mapping[str, Any]) -> bytes:
    return (json.dumps(document, indent=2) + "\n").encode()
