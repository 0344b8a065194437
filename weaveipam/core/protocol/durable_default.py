"""Decides which allocations are durable by default."""

from __future__ import annotations

import re

DOCKER_KEY = re.compile(r"docker/[^/]+/[0-9a-f]{8}")
"""Matches the keys that the Docker driver generates for containers."""

_NOT_DURABLE = re.compile(rf"cni/.+/.+|{DOCKER_KEY.pattern}|routes/[^/]+/[^/]*ipv[46]|(shared-)?name/.+")
"""Matches the keys of containers and of a node's own addresses, and those that stand for a sticky name."""


def is_durable_by_default(key: str, ttl_s: int | None) -> bool:
    """
    Returns whether an allocation is durable if its request does not specify that.

    The form of the key decides, not only its prefix, because a user may call a machine `docker/registry`.

    >>> is_durable_by_default("printer", None), is_durable_by_default("printer", 60)
    (True, False)
    >>> is_durable_by_default("cni/pods/4f2a/eth0", None)
    False
    """
    return ttl_s is None and not _NOT_DURABLE.fullmatch(key)
