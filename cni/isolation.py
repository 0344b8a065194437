"""Tells the NetworkPolicy enforcer which pods have which addresses, and makes an ADD wait for it."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping

from cni.annotations import PRIMARY_INTERFACE
from cni.codes import CniError, Code
from cni.traces import attachment_of
from cni.unread_pods import is_static_pod
from cni.vanished_pods import Attachments
from ring.address import format_address
from weaveipam.core.protocol.requests import Ask, Request, Response
from weaveipam.core.protocol.requests.allocation import Collect, Release
from weaveipam.core.protocol.values import Allocation
from weaveipam.daemon.kubernetes.pods import Pod, PodLookup
from weaveipam.daemon.kubernetes.policies.enforcer import Enforcer, NotIsolatedError
from weaveipam.daemon.kubernetes.policies.local_pods import Sandbox

RETRY_S = 1.0
"""Seconds between two attempts to list the allocations."""


class Isolation:
    """The link between the plugin and the enforcer. NetworkPolicies concern only primary interfaces."""

    def __init__(self, enforcer: Enforcer, ask: Ask) -> None:
        self._enforcer = enforcer
        self._ask = ask
        self._has_collected = asyncio.Event()

    async def ask(self, request: Request) -> Response:
        """Sends a request of the plugin to the daemon, and removes the sandboxes that it ends."""
        # The rules go first, so that the address is never free while it still has them.
        if isinstance(request, Release) and request.key is not None:
            self._enforcer.forget(request.key)
        response = await self._ask(request)
        if isinstance(request, Collect):
            self._has_collected.set()
        return response

    async def admit(
        self, key: str, labels: Mapping[str, str], allocation: Allocation, lookup: PodLookup
    ) -> None:
        """
        Waits until the kernel has the rules for a new attachment. `labels` are those of `Arguments`.

        Raises:
            CniError: code 11; the pod must not start yet.
        """
        if not _is_primary(key):
            return
        try:
            await self._enforcer.admit(_sandbox(key, labels, allocation, lookup.pod), lookup)
        except NotIsolatedError as error:
            raise CniError(Code.TRY_LATER, str(error), error.advice) from None

    async def follow(self, list_attachments: Callable[[], Awaitable[Attachments | None]]) -> None:
        """Passes on the attachments from before a restart, and the results of each GC, until cancelled."""
        is_restored = False
        while True:
            self._has_collected.clear()
            known = set(self._enforcer.sandbox_keys)
            if (attachments := await list_attachments()) is None:
                await asyncio.sleep(RETRY_S)
                continue
            for key in known - attachments.keys():
                self._enforcer.forget(key, may_run=True)  # an operator may have released it
            if not is_restored:
                primary = [(key, it[0]) for key, it in attachments.items() if _is_primary(key)]
                primary.sort(key=lambda pair: pair[1].since)
                self._enforcer.restore(_sandbox(key, dict(it.labels), it, None) for key, it in primary)
                is_restored = True
                continue  # a DEL may have arrived while the allocations were being listed
            await self._has_collected.wait()


def _is_primary(key: str) -> bool:
    attachment = attachment_of(key)
    return attachment is not None and attachment.ifname == PRIMARY_INTERFACE


def _sandbox(key: str, labels: Mapping[str, str], allocation: Allocation, pod: Pod | None) -> Sandbox:
    addresses = tuple(format_address(it.family, it.range.start) for it in allocation.client_addresses)
    namespace, name, uid = (labels.get(label, "") for label in ("namespace", "pod", "uid"))
    if not name:
        return Sandbox(key, addresses)
    return Sandbox(key, addresses, namespace, name, uid, is_static_pod(pod, uid))
