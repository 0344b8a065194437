"""
Elects a leader among the controller replicas, using a Kubernetes Lease and the rules of client-go.

Each candidate relies only on its own clock: it treats the Lease as expired when it has seen no change for the
duration that the holder specified. Clocks may therefore be skewed, as long as they run at about the same
rate.

Unlike in client-go, an empty Lease is not immediately free, because it may have been deleted or replaced
without the leader having noticed yet. The Lease is free immediately in only two cases:

- A leader has stopped, and has explicitly set the holder to an empty string.
- The Lease is *unused*: it still has the version that the founder recorded before it formed the daemons'
  cluster, so no controller has acquired or renewed it since that cluster has existed. Any write or deletion
  ends this proof. A controller may also have led before the formation, so a candidate that has seen any other
  version does not rely on the proof. Restoring an etcd snapshot from that moment revives it, and a surviving
  leader then stops at its next renewal, as it would after the restore of a released Lease.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Coroutine
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

from weaveipam.controller.log import Log
from weaveipam.controller.shared_kinds import OWN_LABELS
from weaveipam.errors import ConfigError
from weaveipam.kube.client import (
    LEASES,
    ApiError,
    ApiUnreachableError,
    Client,
    ConflictError,
    NotFoundError,
    Object,
)
from weaveipam.kube.discovery import Discovery, unheld_version
from weaveipam.system.clock import Clock

LEASE_S = 15
"""Seconds after the last renewal before another candidate may take over."""
RENEW_S = 10.0
"""
Seconds without a successful renewal after which the leader steps down.

This is shorter than LEASE_S, so that a leader stops before another can take over.
"""
RETRY_S = 2.0
"""Seconds between two attempts to renew or acquire the Lease."""
FOUNDER_POLL_S = 0.25
"""Replaces `RETRY_S` on a new installation, until the daemons have chosen their founder."""
ATTEMPT_S = RENEW_S / 2
"""The timeout of one attempt, in seconds. If a request hangs, there is time to retry before the term ends."""
RELEASE_S = 3.0
"""
The timeout for releasing the Lease, in seconds.

Releasing it lets another candidate take over immediately.
"""


class LeaseRules:
    """Decides whether one candidate may acquire or renew the Lease. This class performs no I/O."""

    def __init__(self, identity: str) -> None:
        self.identity = identity
        self.holder = ""
        """The identity of the leader, as far as this candidate knows. Empty if there is none."""
        self._seen: Any = None
        """The Lease's resource version and spec at the last attempt. `_seen_at` is when they last changed."""
        self._seen_at = 0.0

    def spec(self, lease: Object, now: float, wall: datetime, *, is_unused: bool = False) -> Object | None:
        """
        Returns the `spec` with which this candidate acquires or renews the Lease.

        Returns None if another candidate is the leader, or may still be.

        Args:
            lease: The current Lease object.
            now: The monotonic time, in seconds.
            wall: The wall-clock time. It is only written for people who inspect the Lease.
            is_unused: Whether there is proof that no controller has led.
        """
        spec = lease.get("spec") or {}
        # Only the resource version reveals that an empty Lease has had a holder since the last attempt.
        seen = lease.get("metadata", {}).get("resourceVersion"), spec
        if seen != self._seen:
            self._seen, self._seen_at = seen, now
        self.holder = spec.get("holderIdentity") or ""
        duration_s = spec.get("leaseDurationSeconds", LEASE_S)
        is_free = is_unused or spec.get("holderIdentity") in {"", self.identity}
        if not is_free and now < self._seen_at + duration_s:
            return None
        timestamp = wall.astimezone(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
        if self.holder == self.identity:
            return {**spec, "renewTime": timestamp, "leaseDurationSeconds": LEASE_S}
        return {
            "holderIdentity": self.identity,
            "leaseDurationSeconds": LEASE_S,
            "acquireTime": timestamp,
            "renewTime": timestamp,
            "leaseTransitions": spec.get("leaseTransitions", -1) + 1,
        }


def term_of(lease: Object | None) -> tuple[Any, ...]:
    """Returns the fields that identify a term: they change when the Lease is acquired, but not on renewal."""
    spec = (lease or {}).get("spec") or {}
    return spec.get("holderIdentity"), spec.get("acquireTime"), spec.get("leaseTransitions")


class _ExpiredError(Exception):
    """The leader has not renewed the Lease in time, or has lost it."""


class LeaderElection:
    """
    Takes part in the leader election as one candidate.

    Args:
        client: The API server client.
        namespace: The namespace of the Lease.
        name: The name of the Lease.
        identity: This candidate's name, which must be unique among the candidates.
        log: Receives leader changes and failures.
        clock: The clock that times attempts and terms.
        discovery: Reads the founder's record of the Lease. None if the candidates have standalone daemons,
            because the formation of one daemon's cluster proves nothing about the other candidates.
    """

    def __init__(
        self,
        client: Client,
        namespace: str,
        name: str,
        identity: str,
        log: Log,
        clock: Clock,
        discovery: Discovery | None = None,
    ) -> None:
        self.rules = LeaseRules(identity)
        self.leads = False
        self._tried_at = clock.now()
        self._expires_at = 0.0
        """When this candidate must stop leading, unless it renews the Lease first."""
        self._term: tuple[Any, ...] = ()
        """This candidate's current or most recent term, as returned by `term_of`."""
        self._client = client
        self._namespace = namespace
        self._name = name
        self._log = log
        self._clock = clock
        self._discovery = discovery
        self._first_version: str | None = None
        """The `unheld_version` of the Lease when this candidate first read it."""
        self._awaits_founder = False

    @property
    def silent_s(self) -> float:
        """Seconds since this candidate last tried to read the Lease."""
        return self._clock.now() - self._tried_at

    async def run(self, lead: Callable[[], Coroutine[Any, Any, None]]) -> None:
        """
        Runs the election until it is cancelled.

        Args:
            lead: Runs while this candidate is the leader, and is cancelled when the term ends. If it returns,
                this candidate resigns, so that another one can take over.
        """
        logged_leader: str | None = None
        while True:
            # Count the term from before the attempt, because the response may be delayed.
            self._expires_at = self._clock.now() + RENEW_S
            if not await self._try_acquire_or_renew():
                if self.rules.holder != logged_leader:
                    logged_leader = self.rules.holder
                    self._log.leads(leads=False, holder=logged_leader)
                pause_s = FOUNDER_POLL_S if self._awaits_founder else RETRY_S
                await self._clock.sleep(pause_s * random.uniform(1, 2))
                continue
            self.leads, logged_leader = True, self.rules.identity
            self._log.leads(leads=True, holder=self.rules.identity)
            has_resigned = False
            try:
                async with asyncio.TaskGroup() as group:
                    tasks = group.create_task(self._wait_for_expiry()), group.create_task(self._renew())
                    await lead()
                    has_resigned = True
                    for task in tasks:
                        task.cancel()
            except* _ExpiredError:
                pass
            finally:
                self.leads = False
                with suppress(TimeoutError, ApiError, ConfigError):
                    async with asyncio.timeout(RELEASE_S):
                        await self._release()
            if has_resigned:
                await self._clock.sleep(LEASE_S)  # gives another candidate the chance to lead

    async def still_leads(self) -> bool:
        """
        Asks the API server whether this candidate is still the most recent leader.

        If it is, every later leader will see everything that this candidate wrote before the call. This
        guarantee depends neither on clocks nor on how long the process was paused.
        """
        return term_of(await self._read()) == self._term

    async def _renew(self) -> None:
        """Renews the Lease periodically. Raises _ExpiredError if the Lease no longer belongs to this term."""
        tried_at = self._clock.now()
        while True:
            if (left_s := tried_at + RETRY_S - self._clock.now()) > 0:
                await self._clock.sleep(left_s)
            tried_at = self._clock.now()
            if await self._try_acquire_or_renew() and self._clock.now() < self._expires_at:
                self._expires_at = tried_at + RENEW_S

    async def _wait_for_expiry(self) -> None:
        """Waits until the term has expired, and then raises _ExpiredError."""
        while (left_s := self._expires_at - self._clock.now()) > 0:
            await self._clock.sleep(left_s)
        raise _ExpiredError

    async def _try_acquire_or_renew(self) -> bool:
        """Tries to acquire or renew the Lease, and returns whether it succeeded."""
        self._awaits_founder = False
        try:
            await self._client.access.log_in()
            async with asyncio.timeout(ATTEMPT_S):
                return await self._write()
        except TimeoutError:
            self._log.api_failed(
                ApiUnreachableError(f"Lease {self._name}: no response within {ATTEMPT_S:g} s")
            )
            return False
        except ConflictError:
            return False  # another candidate was faster
        except (ApiError, ConfigError) as error:
            self._log.api_failed(error)
            return False
        finally:
            self._tried_at = self._clock.now()

    async def _write(self) -> bool:
        lease = await self._client.ensure(LEASES, self._name, self._namespace, OWN_LABELS)
        if self.leads and term_of(lease) != self._term:
            raise _ExpiredError
        is_unused = await self._is_unused(lease)
        spec = self.rules.spec(lease, self._clock.now(), self._clock.wall(), is_unused=is_unused)
        if spec is None:
            return False
        self._term = term_of(await self._client.update(LEASES, {**lease, "spec": spec}))
        return True

    async def _is_unused(self, lease: Object) -> bool:
        """Returns whether the Lease has been empty and unchanged since before the cluster was formed."""
        version = unheld_version(lease)
        if self._first_version is None:
            self._first_version = version
        if self._discovery is None or not version or version != self._first_version:
            return False
        with suppress(ApiError):  # without the proof, the candidate waits
            if entry := await self._discovery.read_entry():
                self._awaits_founder = not (entry.founder or entry.cluster)
                return entry.lease == version
        return False

    async def _read(self) -> Object | None:
        try:
            return await self._client.get(LEASES, self._name, self._namespace)
        except NotFoundError:
            return None

    async def _release(self) -> None:
        while (lease := await self._read()) and term_of(lease)[0] == self.rules.identity:
            spec = {**lease["spec"], "holderIdentity": "", "leaseDurationSeconds": 1}
            with suppress(ConflictError):  # the API server may still apply a cancelled renewal
                await self._client.update(LEASES, {**lease, "spec": spec})
                return
