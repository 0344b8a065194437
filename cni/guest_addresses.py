"""
Keeps the addresses of a virtual machine's earlier pods allocated until the VM stops.

A guest gets its pod's address through DHCP, with a lease that practically never expires. After a live
migration it therefore still uses that address, although the old pod has been deleted and the new pod has
another one. The guest switches to its current pod's address if it reboots, which Kubernetes does not see, so
it may be using the address of any pod in which it has run.

A launcher's allocation is therefore not released with its sandbox. It is *held* instead: it gets the label
`GUEST_LABEL` and becomes durable, so that it survives a reboot or the removal of this node. Whichever daemon
has a held allocation releases it once the API server shows no later pod of the VM that is active. For a VM
that has simply stopped, and for the target of a failed migration, that happens immediately.

Nothing is recorded during an ADD, so VMs start without a quorum, and no DEL waits for the API server. Sticky
addresses and IPAMClaims need none of this, because all pods of their VM have the same addresses. Secondary
interfaces are sticky by default, unless their VM has started without a quorum.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable, Iterable
from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple

from cni.annotations import PRIMARY_INTERFACE
from cni.claims import DEFAULT_NETWORK_ANNOTATION
from cni.codes import Code, error_for_refusal
from cni.ipam import exact_want
from cni.traces import attachment_of
from cni.virtual_machines import (
    INSTANCE_LABEL,
    POD_BRIDGE_ANNOTATION,
    is_first_launcher,
    launcher_prefix,
)
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.requests import Ask, Refusal, Request, Response
from weaveipam.core.protocol.requests.allocation import (
    Allocate,
    Allocations,
    Collect,
    GetAllocations,
    Release,
    Released,
)
from weaveipam.core.protocol.values import GUEST_LABEL, Allocation
from weaveipam.daemon.kubernetes.pod_cache import PodCache
from weaveipam.daemon.kubernetes.pods import Pod
from weaveipam.errors import ConfigError
from weaveipam.kube.client import ApiError

HOLD_S = 2.0
"""Seconds that a release may wait for the daemon to hold an allocation."""
UNKNOWN = "unknown"
"""The value of `GUEST_LABEL` if the pod was not cached when its allocation was held."""


class _Origin(NamedTuple):
    """What identifies the later pods of a launcher's VM. An empty field is unknown, and matches any pod."""

    instance: str = ""
    """The UID of the VirtualMachineInstance."""
    created_at: str = ""
    """When the launcher was created, in RFC 3339 format."""

    @classmethod
    def of(cls, pod: Pod) -> _Origin:
        return cls(pod.labels.get(INSTANCE_LABEL, ""), pod.created_at)

    @classmethod
    def parse(cls, label: str) -> _Origin:
        instance, separator, created_at = label.partition("@")
        return cls(instance, created_at) if separator else cls()

    def format(self) -> str:
        return f"{self.instance}@{self.created_at}" if any(self) else UNKNOWN


def is_held(allocation: Allocation) -> bool:
    """Returns whether an allocation has outlived its sandbox, because a guest may still use it."""
    return GUEST_LABEL in dict(allocation.labels) and _is_of_launcher(allocation)


class GuestAddresses:
    """Holds the allocations of launchers when they are released, and releases them when no guest is left."""

    def __init__(self, ask: Ask, report: Callable[[Report], None], pod_cache: PodCache) -> None:
        self._ask = ask
        self._report = report
        self._pod_cache = pod_cache
        self._has_news = asyncio.Event()
        self._release_lock = asyncio.Lock()
        self._hosts: dict[str, str] = {}
        """For the key of each held allocation, the name of the pod that last had its guest."""

    async def ask(self, request: Request) -> Response:
        """Sends a request of the plugin to the daemon, but holds the launchers' allocations that it ends."""
        if isinstance(request, Release) and request.key is not None:
            return await self._release(request)
        if isinstance(request, Collect):
            return await self._collect(request)
        if isinstance(request, Allocate) and launcher_prefix(request.subject.name):
            # An interface that is plugged in again must not get an allocation that is about to be released.
            refusal = await self._release_held(request.network, request.key)
            return refusal or await self._ask(request)
        return await self._ask(request)

    async def _release(self, request: Release) -> Response:
        listing = await self._ask(GetAllocations(key=request.key, network=request.network))
        if isinstance(listing, Refusal) and _is_temporary(listing):
            return listing
        for allocation in listing.allocations if isinstance(listing, Allocations) else ():
            if self._may_have_guest(allocation):
                return await self._hold(allocation) or Released(())
        return await self._ask(request)

    async def _collect(self, request: Collect) -> Response:
        listing = await self._ask(GetAllocations(network=request.network))
        if not isinstance(listing, Allocations):
            return listing
        unlisted = [
            allocation
            for allocation in listing.allocations
            if allocation.key.startswith(request.prefix)
            and allocation.key not in request.keep
            and self._may_have_guest(allocation)
        ]
        # A collection by boot ID omits running pods too. `VanishedPodDetector` releases the others by key.
        for allocation in () if request.boot else unlisted:
            if refusal := await self._hold(allocation):
                return refusal
        keep = (*request.keep, *(allocation.key for allocation in unlisted))
        return await self._ask(replace(request, keep=keep))

    def _may_have_guest(self, allocation: Allocation) -> bool:
        if not _is_of_launcher(allocation):
            return False
        pod = _find_pod(allocation, self._pod_cache.pods())
        return is_held(allocation) or pod is None or _reaches_guest(allocation, pod)

    async def _hold(self, allocation: Allocation) -> Refusal | None:
        """Holds an allocation. Returns a refusal if the caller must try again later."""
        if is_held(allocation):
            return None
        pod = _find_pod(allocation, self._pod_cache.pods())
        origin = _Origin() if pod is None else _Origin.of(pod)
        request = Allocate(
            allocation.key,
            allocation.network,
            tuple(exact_want((it.family, it.range.start), (it.pool,)) for it in allocation.client_addresses),
            durable=True,
            labels=tuple(sorted((*allocation.labels, (GUEST_LABEL, origin.format())))),
            wait_s=HOLD_S,
        )
        response = await self._ask(request)
        self._has_news.set()
        if not isinstance(response, Refusal):
            return None
        if _is_temporary(response):
            return response
        detail = f"{response.detail}. If the pod's virtual machine has migrated, restart the virtual machine"
        self._report(Report.warning("guest-address-lost", key=allocation.key, detail=detail))
        released = await self._ask(Release(key=allocation.key, network=allocation.network))
        return released if isinstance(released, Refusal) else None

    async def run(self, settled_s: float, interval_s: float) -> None:
        """Checks the held allocations after `settled_s`, every `interval_s`, and after each new one."""
        for pause_s in itertools.chain([settled_s], itertools.repeat(interval_s)):
            with suppress(TimeoutError):
                await asyncio.wait_for(self._has_news.wait(), pause_s)
            self._has_news.clear()
            await self.check()

    async def check(self) -> None:
        """Releases the held allocations whose guests are gone. Without the API server, they all stay."""
        listing = await self._ask(GetAllocations())
        if not isinstance(listing, Allocations):
            return
        held = list(filter(is_held, listing.allocations))
        self._hosts = {it.key: self._hosts[it.key] for it in held if it.key in self._hosts}
        # New allocations come first, because a VM that restarts may be waiting for its static IP.
        for allocation in sorted(held, key=lambda it: it.key in self._hosts):
            try:
                host = await self._find_host(allocation)
            except (ApiError, ConfigError):
                return
            if host is None:
                await self._release_held(allocation.network, allocation.key)
            else:
                self._hosts[allocation.key] = host.name

    async def _find_host(self, allocation: Allocation) -> Pod | None:
        """Returns an active pod to which the allocation's guest may have migrated, or None."""
        labels = dict(allocation.labels)
        namespace, origin = labels["namespace"], _Origin.parse(labels[GUEST_LABEL])
        if known := self._hosts.get(allocation.key):  # one pod is much cheaper to read than a namespace
            pods = await self._pod_cache.list_namespace(namespace, fields=f"metadata.name={known}")
            if host := _choose_host(labels["pod"], origin, pods):
                return host
        selector = f"{INSTANCE_LABEL}={origin.instance}" if origin.instance else ""
        pods = await self._pod_cache.list_namespace(namespace, labels=selector)
        own = _find_pod(allocation, pods)
        if own is None:
            return _choose_host(labels["pod"], origin, pods)
        return _choose_host(own.name, _Origin.of(own), pods) if _reaches_guest(allocation, own) else None

    async def _release_held(self, network: str, key: str) -> Refusal | None:
        """Releases the allocation of a key if it is held. Returns the daemon's refusal, if any."""
        async with self._release_lock:
            response = await self._ask(GetAllocations(key=key, network=network))
            if not isinstance(response, Allocations) or not any(map(is_held, response.allocations)):
                return None
            response = await self._ask(Release(key=key, network=network))
            return response if isinstance(response, Refusal) else None


def _is_temporary(refusal: Refusal) -> bool:
    return error_for_refusal(refusal).code is Code.TRY_LATER


def _is_of_launcher(allocation: Allocation) -> bool:
    """Returns whether an allocation belongs to one launcher, as opposed to another pod or a sticky name."""
    labels = dict(allocation.labels)
    is_launcher = "namespace" in labels and bool(launcher_prefix(labels.get("pod", "")))
    return is_launcher and not allocation.name and attachment_of(allocation.key) is not None


def _find_pod(allocation: Allocation, pods: Iterable[Pod]) -> Pod | None:
    labels = dict(allocation.labels)
    return next(
        (pod for pod in pods if (pod.namespace, pod.name) == (labels["namespace"], labels["pod"])), None
    )


def _reaches_guest(allocation: Allocation, pod: Pod) -> bool:
    """Returns whether a migrating guest can have the addresses. On the pod network, it usually has NAT."""
    is_primary = allocation.key.endswith(f"/{PRIMARY_INTERFACE}")
    return not is_primary or bool(
        pod.annotations.keys() & {POD_BRIDGE_ANNOTATION, DEFAULT_NETWORK_ANNOTATION}
    )


def _choose_host(launcher: str, origin: _Origin, pods: Iterable[Pod]) -> Pod | None:
    """Returns an active pod that was created after `launcher` for a migration of the same guest, or None."""
    for pod in pods:
        if pod.name == launcher or launcher_prefix(pod.name) != launcher_prefix(launcher):
            continue
        if pod.has_ended or is_first_launcher(pod) or pod.created_at < origin.created_at:
            continue
        if origin.instance in {"", pod.labels.get(INSTANCE_LABEL)}:
            return pod
    return None
