"""
Follows whether the enforcer is enabled and, if it is, the cluster's NetworkPolicies.

The switch is a ClusterRoleBinding, which also grants the permissions that the enforcer needs. Only the API
server's word that the binding is missing disables the enforcer. An error never does. An uninstall deletes
the binding too, but then also the permission to ask again, so the running pods stay isolated.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress

from weaveipam.config.cluster_facts import ENFORCE_BINDING
from weaveipam.daemon.kubernetes.policies.compiler import Compiler
from weaveipam.errors import ConfigError
from weaveipam.kube.client import BINDINGS, ApiError, Client, ForbiddenError, Object
from weaveipam.kube.informer import Key
from weaveipam.kube.policies import POLICIES
from weaveipam.kube.reflector import Reflector
from weaveipam.kube.watch import Watch
from weaveipam.system.conditions import Signal
from weaveipam.system.tasks import first_of

RETRY_S = 60.0
"""Seconds between two attempts to restore the rules that were omitted because of a limit."""
CONFIRM_S = 5.0
"""Seconds after which the daemon asks whether the binding is still missing."""


class _Binding:
    """The store for the switch."""

    def __init__(self, *, exists: bool) -> None:
        self.exists = exists

    def keys(self) -> Iterable[Key]:
        return [("", ENFORCE_BINDING)]

    def put(self, _key: Key, item: Object | None) -> None:
        self.exists = item is not None


class PolicyWatch:
    """
    Passes the policies to a compiler.

    Args:
        client: The API client.
        compiler: Its store has the policies from before a restart.
        changed: Called after any change.
        was_enabled: Whether the enforcer was enabled before a restart, or None if that is unknown.
    """

    def __init__(
        self, client: Client, compiler: Compiler, changed: Callable[[], None], *, was_enabled: bool | None
    ) -> None:
        self._compiler = compiler
        self._changed = changed
        self._signal = Signal()
        self._binding = _Binding(exists=bool(was_enabled))
        watch = Watch(client, BINDINGS, fields=f"metadata.name={ENFORCE_BINDING}")
        self._switch = Reflector(watch, self._binding, self._note_change)
        self._policies = Reflector(Watch(client, POLICIES), self, self._note_change)
        self._was_enabled = was_enabled
        self._is_running = bool(was_enabled)
        """Whether the policies are watched, which continues until the binding's deletion is confirmed."""
        self.revision = 0
        """Changes with the policies."""

    @property
    def is_enabled(self) -> bool:
        """Whether the binding exists, as far as the daemon is certain."""
        return self._binding.exists or self._is_running

    @property
    def is_known(self) -> bool:
        """Whether the store has the policies to enforce, which are none if the enforcer is disabled."""
        if self.is_enabled:
            return self._policies.has_listed or bool(self._was_enabled)
        return self._switch.has_listed or self._was_enabled is not None

    @property
    def is_forbidden(self) -> bool:
        """Whether the daemon has never been allowed to see the switch, as with an operator's own role."""
        return not (self.is_known or self.is_enabled) and isinstance(self._switch.error, ForbiddenError)

    @property
    def reflectors(self) -> list[Reflector]:
        """The running reflectors."""
        return [self._switch, self._policies] if self.is_enabled else [self._switch]

    async def catch_up(self, contact_at: float, timeout_s: float) -> bool:
        """
        Waits for the watches that have not tried again since the API server responded at `contact_at`.

        After an outage or a reboot, a pod would otherwise start under older policies than the node could
        have. Returns False after a timeout.
        """

        def late() -> list[Reflector]:
            stale = (it for it in self.reflectors if it.stale_since is not None and it.failed_at < contact_at)
            return [it for it in stale if it.error or not it.has_listed]

        if not late():
            return True
        for reflector in late():
            reflector.list_again()
        return await self._signal.wait_for(lambda: not late(), timeout_s)

    async def run(self) -> None:
        """Watches until cancelled."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._switch.run())
            while True:
                await self._signal.wait_for(lambda: self.is_enabled)
                self._is_running = True
                await first_of(self._watch_policies(), self._wait_until_disabled())
                self._policies = Reflector(self._policies.watch, self, self._note_change)
                self._is_running = self._was_enabled = False
                for key in self.keys():
                    self.put(key, None)
                self._changed()

    async def _watch_policies(self) -> None:
        while True:
            await first_of(self._policies.run(), self._wait_for_room())

    async def _wait_for_room(self) -> None:
        """Returns when a new list may restore omitted rules."""
        await self._signal.wait_for(lambda: self._policies.stale_since is None)
        listed = self.revision
        await self._signal.wait_for(lambda: self._compiler.store.omitted and self.revision != listed)
        await asyncio.sleep(RETRY_S)

    async def _wait_until_disabled(self) -> None:
        watch = self._switch.watch
        while True:
            await self._signal.wait_for(lambda: not self._binding.exists)
            await asyncio.sleep(CONFIRM_S)
            with suppress(ApiError, ConfigError):
                pages = watch.client.small_pages(watch.kind, watch.namespace, fields=watch.fields)
                if not ([item async for page in pages for item in page.items] or self._binding.exists):
                    return

    def _note_change(self) -> None:
        self._signal.notify()
        self._changed()

    # The store of the policies' reflector

    def keys(self) -> Iterable[Key]:
        return self._compiler.store.begin_list()

    def put(self, key: Key, item: Object | None) -> None:
        self.revision += 1
        self._compiler.put_policy(key, item["spec"] if item else None)
