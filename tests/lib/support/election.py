"""The Service election without any shortcuts, as the reference for the incremental one."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from weaveipam.daemon.kubernetes.services.election import NodeElection
from weaveipam.daemon.kubernetes.services.model import AnnouncedService, NodeChoice
from weaveipam.daemon.kubernetes.services.watchers import WatchedLink
from weaveipam.kube.service_status import Announced


def elect_all(election: NodeElection, services: Iterable[AnnouncedService]) -> list[NodeChoice]:
    """Returns the choice for each address, in the order of the Services' names."""
    by_address: dict[str, tuple[Announced, list[AnnouncedService]]] = {}
    for service in sorted(services, key=lambda service: service.name):
        for announced in service.addresses:
            by_address.setdefault(announced.address, (announced, []))[1].append(service)
    return [election.choose(announced, users) for announced, users in by_address.values()]


def watched_for(election: NodeElection, choices: Collection[NodeChoice]) -> list[WatchedLink]:
    """Returns the links that the node probes, given the choices for all addresses."""
    chosen = {(choice.chosen, choice.device) for choice in choices if choice.chosen}
    return election.watched(chosen, {choice.node for choice in choices if choice.is_fast})
