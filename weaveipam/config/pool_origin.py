"""Determines where an operator edits a pool, so that advice can name that one place."""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import NamedTuple

from weaveipam.config.config import Config
from weaveipam.core.protocol.values import MANAGED_BY_LABEL, Pool

_GENERATED = {
    "services": ("ServiceGroups", "Add a range to the ServiceGroup."),
    "claims": ("Cluster API or Metal3 IP pools", "Add a range to the IP pool that the claims refer to."),
    "network-plan": ("a NetworkInstance or IPPrefix", "Add a prefix to the NetworkInstance."),
}
"""The fields of `PoolOrigin` for the pools that a controller generates, by `MANAGED_BY_LABEL`."""
_DERIVED_NAME_CHARACTERS_MAX = 55
"""The maximum length of a pool name before a hash is appended, so that it stays within 63 characters."""


class PoolOrigin(NamedTuple):
    """Where a pool is defined."""

    defined_by: str
    """A noun phrase, such as `WeavePool lan`."""
    how_to_grow: str
    """Sentences that say how to add addresses there. Backticks mark commands."""


def pool_name_of_nad(namespace: str, name: str) -> str:
    """Returns the name of the pool that is derived from a NetworkAttachmentDefinition, unless it is taken."""
    return re.sub(r"[^a-z0-9]+$", "", f"nad.{namespace}.{name}"[:_DERIVED_NAME_CHARACTERS_MAX])


def origin_of(pool: Pool, config: Config, configured: Collection[str] | None = None) -> PoolOrigin:
    """
    Returns where a pool is defined.

    Args:
        pool: One of the cluster's pools.
        config: The running configuration of this daemon.
        configured: The names of the configured pools, if they may be newer than those in `config`. On
            Kubernetes, the controller applies changes of the ConfigMap without a reload.
    """
    if pool.is_derived:
        return PoolOrigin(
            "NetworkAttachmentDefinitions", "Widen the range in the NetworkAttachmentDefinition."
        )
    if generated := _GENERATED.get(pool.label(MANAGED_BY_LABEL)):
        return PoolOrigin(*generated)
    option, is_listed = config.options["pool"], any(other.name == pool.name for other in config.pools)
    if config.kubernetes:
        is_configured = is_listed and option.source == "file"
        if configured is not None:
            is_configured = pool.name in configured
        return _origin_on_kubernetes(pool, is_configured=is_configured)
    command = f"weaveipam pool change {pool.name} --add-range CIDR"
    if not is_listed:
        return PoolOrigin("a command, or another daemon's configuration", f"Add a range: `{command}`.")
    if option.source == "file":
        file = option.where.removesuffix(": pool")
        return PoolOrigin(file, f"Add a range to the pool in {file}, and run `weaveipam reload`.")
    # A restart does not apply a changed flag or variable to an existing cluster.
    return PoolOrigin(option.where, f"Add a range with `{command}`, and add it to {option.where} too.")


def _origin_on_kubernetes(pool: Pool, *, is_configured: bool) -> PoolOrigin:
    if is_configured:
        value = "services.pools" if pool.services else "podNetwork"
        place = f"ConfigMap weaveipam (with Helm, the value {value})"
        remedy = f"Add a range to the pool in the {place}, and keep the existing ranges."
    else:
        place = f"WeavePool {pool.name}"
        remedy = f"Add a range to spec.ranges of the {place}."
    if pool.services:
        return PoolOrigin(place, remedy)
    first = "If the pool is for the pod network, first" if pool.manual else "First"
    return PoolOrigin(place, f"{first} widen kube-proxy's clusterCIDR to contain the new range. {remedy}")
