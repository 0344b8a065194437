"""Tells users which container holds an address, so that they do not take the address from a running one."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from cni.codes import CniError
from cni.sandboxes import Presence, Sandboxes
from cni.traces import attachment_of
from cni.virtual_machines import launcher_prefix
from ring.address import format_address
from weaveipam.core.protocol.findings import POOL_FULL
from weaveipam.core.protocol.keys import SHARED, workload_name
from weaveipam.core.protocol.requests import Ask
from weaveipam.core.protocol.requests.allocation import Allocate, Allocations, GetAllocations
from weaveipam.core.protocol.requests.remote import AskMembers, MemberResponses
from weaveipam.core.protocol.values import GUEST_LABEL
from weaveipam.core.protocol.wording import (
    IN_USE_ADVICE,
    OTHER_KEY_ADVICE,
    RELEASE_ADVICE,
    USED_ELSEWHERE_ADVICE,
)
from weaveipam.daemon.check import held_for_vms, idle_names

if TYPE_CHECKING:
    from weaveipam.client import responses

LOOKUP_S = 0.5
"""Seconds for which a rejected ADD waits for the name of an address's holder."""
_ROLLOUT_ADVICE = (
    "if this pod replaces that one, give its Deployment `strategy: {type: Recreate}`, because a rolling "
    "update keeps the old pod running. Otherwise request another address"
)
_MIGRATION_ADVICE = (
    "if the virtual machine is migrating, add the annotation `weaveipam.io/sticky`, with the same prefix as "
    "any `weaveipam.io/addresses`, and restart the virtual machine, because its two pods can share only "
    "sticky addresses. Otherwise request another address"
)
_GUEST_ADVICE = (
    "that pod has ended, but its virtual machine may have migrated and still use the address. The address is "
    "released within two minutes after the virtual machine stops. Otherwise request another address"
)
_RESTART_ADVICE = (
    "the virtual machine's network now needs other addresses, which a running guest cannot get by migrating. "
    "Restart the virtual machine (`virtctl restart`), or undo the change to its network"
)


def explain_changed_network(request: Allocate, error: CniError) -> CniError | None:
    """Returns the error for a VM whose guest has addresses that no longer fit its network, or else None."""
    for unsafe_advice in (OTHER_KEY_ADVICE, USED_ELSEWHERE_ADVICE):
        message, found, _ = error.message.partition(f". {unsafe_advice}")
        if found and request.shared:
            return CniError(error.code, message, _RESTART_ADVICE, error.findings)
    return None


async def explain_shortage(ask: Ask, request: Allocate, error: CniError, *, is_secondary: bool) -> CniError:
    """
    Returns the error for a full pool or range, with the VMs and idle names that hold its addresses.

    The error never advises to release a container's address, because that happens automatically.
    """
    message, details = error.message.replace(RELEASE_ADVICE, ""), error.details
    # Other pods skip the lookup, because in a full pod pool all nodes would keep listing all allocations.
    if is_secondary or launcher_prefix(request.subject.name):
        queries = [
            GetAllocations(network=request.network, within=(want.family, part))
            for want in request.wants
            for part in want.within
            if want.family is not None
        ] or [GetAllocations(pool=pool) for kind, pool in error.findings if kind == POOL_FULL]
        if held := await held_for_vms.describe_held(ask, queries):
            message, details = f"{message.removesuffix('.')}. {held}", " ".join(held_for_vms.ADVICE)
    for kind, pool in error.findings if request.sticky else ():
        if kind == POOL_FULL and (idle := await idle_names.describe_idle(ask, pool)):
            message, details = f"{message.removesuffix('.')}. {idle}", idle_names.ADVICE
    return CniError(error.code, message, details, error.findings, blame=error.blame, cause=error.cause)


async def name_holder(ask: Ask, request: Allocate, error: CniError) -> CniError:
    """Returns an error that names the holder of a requested static IP, or `error` if none is found."""
    for want in request.wants:
        if want.family is None or sum(part.size for part in want.within) != 1:
            continue
        address = want.family, want.within[0].start
        query = GetAllocations(address=address, network=request.network)
        replies = await ask(AskMembers(query, wait_s=LOOKUP_S))
        if not isinstance(replies, MemberResponses):
            continue
        for reply in replies.responses:
            if not isinstance(reply.response, Allocations) or not reply.response.allocations:
                continue
            held = reply.response.allocations[0]
            labels = dict(held.labels) if _is_of_container(held.key) else {}
            holder = f"{_describe(held.key, labels)} at {reply.peer.name}"
            advice = _advise(request, labels)
            return CniError(error.code, f"{format_address(*address)} is in use by {holder}", advice)
    return error


def _advise(request: Allocate, labels: Mapping[str, str]) -> str:
    """Returns what to do about a static IP whose holder has these labels."""
    if "namespace" not in labels:
        return IN_USE_ADVICE
    if GUEST_LABEL in labels:
        return _GUEST_ADVICE
    launcher = launcher_prefix(labels.get("pod", ""))
    if not launcher:
        return _ROLLOUT_ADVICE
    is_same_vm = (labels["namespace"], launcher) == (
        request.subject.namespace,
        launcher_prefix(request.subject.name),
    )
    return _MIGRATION_ADVICE if is_same_vm else IN_USE_ADVICE


async def warn_of_holder(sandboxes: Sandboxes, released: responses.Allocation) -> str:
    """Returns a warning about a released allocation, or "" if it has no container that may be running."""
    key, presence = released["key"], Presence.UNSEEN
    if not _is_of_container(key):
        return ""
    addresses = ", ".join(address["range"] for address in released["addresses"])
    if GUEST_LABEL in released["labels"]:
        return (
            f"the virtual machine of {_describe(key, released['labels'])} may still be running with "
            f"{addresses}. Restart it, because a released address can be assigned again as a duplicate IP"
        )
    if key in sandboxes.records:  # otherwise the container may be on another host
        presence = sandboxes.examine(key, await sandboxes.read_cache())
    if presence not in {Presence.EXISTS, Presence.UNSEEN}:
        return ""
    state = "is still running" if presence is Presence.EXISTS else "may still be running"
    return (
        f"{_describe(key, released['labels'])} {state} with {addresses}. Make sure that it is deleted, "
        "because a released address can be assigned again as a duplicate IP"
    )


def _is_of_container(key: str) -> bool:
    return attachment_of(key) is not None or key.startswith(SHARED)


def _describe(key: str, labels: Mapping[str, str]) -> str:
    """Names a holder as a pod, as a container outside Kubernetes, or by its key."""
    if "pod" in labels:
        return f"{'pod' if 'namespace' in labels else 'container'} {workload_name(key, labels)}"
    return f"the container of key {key}" if _is_of_container(key) else f"key {key}"
