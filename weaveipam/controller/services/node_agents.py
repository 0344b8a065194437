"""Reads PureLB's `LBNodeAgent` resources, which select the nodes and interfaces that announce addresses."""

from __future__ import annotations

import re
from collections.abc import Iterable

from weaveipam.integrations.migration.entries import FormatError
from weaveipam.integrations.migration.label_selectors import read_selectors
from weaveipam.kube.client import Kind, Object
from weaveipam.kube.informer import key_of
from weaveipam.kube.service_status import Announcers

AGENTS = Kind("lbnodeagents", "purelb.io", "v2", "LBNodeAgent")


def announcers_of(agents: Iterable[Object]) -> tuple[Announcers, ...]:
    """
    Returns the announcers for ServiceGroup addresses, or an empty tuple if there are no restrictions.

    As in PureLB, agents with a node selector come first, and ties are broken by namespace and name. Agents
    without a `local` section or with an invalid selector are skipped.
    """
    announcers = []
    for agent in sorted(agents, key=key_of):
        spec = agent.get("spec") or {}
        try:
            (selector,) = read_selectors({"nodeSelector": [spec.get("nodeSelector") or {}]}, "nodeSelector")
        except FormatError:
            continue
        if spec.get("local") is not None:
            announcers.append(Announcers(str(selector), _interfaces(spec["local"])))
    # If no entry has a selector or interfaces, nothing is restricted.
    return (
        tuple(sorted(announcers, key=lambda entry: not entry.selector)) if any(map(any, announcers)) else ()
    )


def _interfaces(local: Object) -> tuple[str, ...]:
    """
    Returns regular expressions that match whole interface names, or none if any interface is allowed.

    PureLB's pattern matches anywhere in a name, so it is wrapped in `.*`. The value `default` allows all
    interfaces.
    """
    pattern = local.get("localInterface") or local.get("localint") or "default"
    if pattern == "default":
        return ()
    # The flag for case-insensitive matching must stay at the start of the pattern.
    flags = re.match(r"(\(\?i\))?", pattern)
    assert flags is not None
    whole = f"{flags[0]}.*(?:{pattern[flags.end() :]}).*"
    return (whole, *map(re.escape, local.get("interfaces") or ()))
