"""
Checks for a missing key Secret, a missing cluster ConfigMap, and pool changes that were not applied.

The functions in this module propagate the errors of the API client.
"""

from __future__ import annotations

from weaveipam.client.cluster_problems import ClusterProblem
from weaveipam.core.protocol.findings import KEY_MISSING
from weaveipam.daemon.kubernetes.check.object_helpers import get_or_none
from weaveipam.daemon.kubernetes.shared_keys import SharedKeys
from weaveipam.kube.client import (
    CONFIG_MAPS,
    Client,
    ConflictError,
    ForbiddenError,
    InvalidError,
    NotFoundError,
)
from weaveipam.kube.discovery import APPLIED_POOLS, OBJECT
from weaveipam.kube.keys import SECRET, DamagedError, KeySecret, Role

OBJECT_MISSING = "cluster-object-missing"
NOT_APPLIED = "pools-not-applied"
_EFFECT = "so new nodes cannot join."


async def key_findings(client: Client, keys: SharedKeys | None) -> list[ClusterProblem]:
    """
    Returns a finding if the Secret cannot give new nodes the cluster's encryption key.

    Call it only on a member. If the Secret is empty, this function writes the member's key back into it,
    which is why every remedy ends with running the check again.
    """
    if keys is None or not keys.needs_secret:
        return []
    secret, kubectl = KeySecret(client), f"kubectl -n {client.access.namespace}"
    create = f"`{kubectl} create secret generic {SECRET}`"
    recheck = "Then run `weaveipam check`, which writes the cluster's key into it."
    replace = (f"Run `{kubectl} delete secret {SECRET}` and {create}.", recheck)
    try:
        content = await secret.read()
    except NotFoundError:
        cause = f"There is no Secret {SECRET}, {_EFFECT}"
        return [ClusterProblem(KEY_MISSING, cause, steps=(f"Run {create}.", recheck))]
    except DamagedError:
        cause = f"Secret {SECRET} has no valid key, {_EFFECT}"
        return [ClusterProblem(KEY_MISSING, cause, steps=replace)]
    try:
        await keys.fill_secret(secret, content, Role.MEMBER)
    except ConflictError:
        pass  # another member was faster
    except (ForbiddenError, InvalidError) as error:
        cause = f"Secret {SECRET} lacks the cluster's key, {_EFFECT} This daemon cannot write it: {error}"
        return [ClusterProblem(KEY_MISSING, cause, steps=replace)]
    return []


async def cluster_findings(client: Client) -> list[ClusterProblem]:
    """Returns a finding if the cluster's ConfigMap is missing. Members fill in an empty ConfigMap."""
    namespace = client.access.namespace
    if await get_or_none(client, CONFIG_MAPS, OBJECT, namespace) is not None:
        return []
    cure = (f"Run `kubectl -n {namespace} create configmap {OBJECT}`.",)
    return [ClusterProblem(OBJECT_MISSING, f"There is no ConfigMap {OBJECT}, {_EFFECT}", steps=cure)]


async def pool_findings(client: Client) -> list[ClusterProblem]:
    """Returns one finding with all reasons why the controller has not applied the configured pools."""
    state = await get_or_none(client, CONFIG_MAPS, APPLIED_POOLS, client.access.namespace) or {}
    data = state.get("data") or {}
    if not (problems := data.get("problems", "").splitlines()):
        return []
    pools = tuple(data.get("pending", "").split())
    cure = ("Correct the pools in your values or in config.toml, or remove the obstacle.",)
    cause = f"The cluster keeps its earlier pools: {'; '.join(problems)}"
    return [ClusterProblem(NOT_APPLIED, cause, steps=cure, pools=pools)]
