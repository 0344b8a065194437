"""
The finding that the kubelet reports an address of the pod network as that of its node.

weaveipam cannot hide these addresses. Talos would skip them if they had the scope of a link, but then the
kernel would skip them too when it masquerades for kube-proxy.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from ipaddress import ip_address, ip_network
from pathlib import Path

from weaveipam.core.protocol.requests import Answer, Ask, Request
from weaveipam.core.protocol.requests.conflicts import Problem
from weaveipam.core.protocol.requests.network import ReportNetwork
from weaveipam.daemon.advertise import AdvertisedEndpoint
from weaveipam.daemon.kubernetes.labels import NoteAddresses
from weaveipam.routing.state import read_state

KIND = "node-address-in-pool"
_DETAIL = (
    "the kubelet reports {address} for this node, which is an address of a pool for pods. The API server "
    "cannot reach the kubelet there. Give the kubelet --node-ip {own}, or on Talos set "
    "machine.kubelet.nodeIP.validSubnets to the network of the nodes"
)


class NodeAddresses:
    """The addresses in the status of this daemon's Node."""

    def __init__(self, socket: Path, place: AdvertisedEndpoint, pass_on: NoteAddresses) -> None:
        """`socket` is the daemon's own. `pass_on` gets the addresses too."""
        self._socket = socket
        self._place = place
        self._pass_on = pass_on
        self._texts: Sequence[str] = ()

    def note(self, texts: Sequence[str]) -> None:
        """Takes the present addresses and host names."""
        self._texts = texts
        self._pass_on(texts)

    def with_findings(self, ask: Ask) -> Ask:
        """Passes requests to the node, and adds these findings to each report about its network."""

        async def amend(request: Request) -> Answer:
            if isinstance(request, ReportNetwork):
                findings = (*request.network.findings, *self._findings())
                request = replace(request, network=replace(request.network, findings=findings))
            return await ask(request)

        return amend

    def _findings(self) -> list[Problem]:
        """One for each address in a routed pool, unless the daemon uses it: that is `pool-overlaps`."""
        own = self._place.endpoint.host
        others = [text for text in dict.fromkeys(self._texts) if text != own]
        prefixes = [ip_network(text) for text in read_state(str(self._socket)).prefixes] if others else []
        found = []
        for text in others:
            with suppress(ValueError):  # a host name
                if any(ip_address(text) in prefix for prefix in prefixes):
                    found.append(Problem(KIND, _DETAIL.format(address=text, own=own)))
        return found
