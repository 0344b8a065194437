"""Reads the Service controller's settings from its ConfigMap, and detects which PureLB CRDs are installed."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import NamedTuple

from weaveipam.controller.services.node_agents import AGENTS, announcers_of
from weaveipam.errors import ConfigError
from weaveipam.kube.client import CONFIG_MAPS, ForbiddenError, Kind, NotFoundError, Object, Reader
from weaveipam.kube.objects import installed_kinds
from weaveipam.kube.service_classes import CLASSLESS_KEY, served_classes
from weaveipam.kube.service_status import SETTINGS, Announcers

NAMESPACES_KEY = "group-namespaces"
PURELB_NAMESPACES = "purelb, purelb-system"
GROUPS = Kind("servicegroups", "purelb.io", "v2", "ServiceGroup")
VERSIONS = ("v2", "v1")


class ServiceSettings(NamedTuple):
    """The settings of the Service controller, which restarts whenever one of them changes."""

    groups: Kind | None
    """The ServiceGroup kind in the API version to use, or None if its CRD is not installed."""
    namespaces: tuple[str, ...]
    """The namespaces that are allowed to define ServiceGroups."""
    classes: frozenset[str]
    """The load balancer classes to serve. An empty string stands for Services without a class."""
    announcers: tuple[Announcers, ...]
    """The nodes and interfaces that may announce the addresses of ServiceGroups."""


async def read_settings(client: Reader, namespace: str) -> ServiceSettings | None:
    """
    Returns the settings from the controller's namespace.

    The result is None if the ConfigMap does not exist, or the controller has no permission to read it.
    """
    try:
        data = (await client.get(CONFIG_MAPS, SETTINGS, namespace)).get("data") or {}
    except (ForbiddenError, NotFoundError):
        return None
    classless = data.get(CLASSLESS_KEY, "serve").strip().lower()
    if classless not in {"serve", "ignore"}:
        raise ConfigError(
            f"{CLASSLESS_KEY} in the ConfigMap {SETTINGS} is {classless!r}. Write serve or ignore"
        )
    names = data.get(NAMESPACES_KEY, PURELB_NAMESPACES).replace(",", " ").split()
    namespaces = tuple(dict.fromkeys((namespace, *names)))
    kinds = await installed_kinds(client, {GROUPS: VERSIONS, AGENTS: VERSIONS})
    agents: Sequence[Object] = ()
    if GROUPS in kinds and AGENTS in kinds:
        with suppress(ForbiddenError, NotFoundError):  # Services can be served without LBNodeAgents
            agents = (await client.listing(kinds[AGENTS])).items
    announcers = announcers_of(agent for agent in agents if agent["metadata"].get("namespace") in namespaces)
    return ServiceSettings(kinds.get(GROUPS), namespaces, served_classes(data), announcers)
