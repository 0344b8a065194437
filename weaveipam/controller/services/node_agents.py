"""Reads from PureLB's `LBNodeAgent`s which nodes and interfaces announce the addresses of groups."""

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
    The announcers in the order in which PureLB tries the agents: those with a selector first, then by name.

    Like PureLB, it skips an agent without `local`, or with an invalid selector. Empty: nothing is limited.
    """
    found = []
    for agent in sorted(agents, key=key_of):
        spec = agent.get("spec") or {}
        try:
            (selector,) = read_selectors({"nodeSelector": [spec.get("nodeSelector") or {}]}, "nodeSelector")
        except FormatError:
            continue
        if spec.get("local") is not None:
            found.append(Announcers(str(selector), _interfaces(spec["local"])))
    return tuple(sorted(found, key=lambda entry: not entry.selector)) if any(map(any, found)) else ()


def _interfaces(local: Object) -> tuple[str, ...]:
    """Expressions for whole names. PureLB's matches anywhere in a name. For `default`, all are allowed."""
    pattern = local.get("localInterface") or local.get("localint") or "default"
    if pattern == "default":
        return ()
    flags = re.match(r"(\(\?i\))?", pattern)
    assert flags is not None
    whole = f"{flags[0]}.*(?:{pattern[flags.end() :]}).*"
    return (whole, *map(re.escape, local.get("interfaces") or ()))
