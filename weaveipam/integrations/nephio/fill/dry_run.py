"""
Implements `weaveipam fill --dry-run`, which predicts the addresses that claims would get.

To find out, a dry run makes real claims under temporary names, and deletes them afterwards. These temporary
claims are called *trials*. Existing claims are not modified, but the trials occupy free addresses while the
command runs.
"""

from __future__ import annotations

import secrets
from collections.abc import Iterator
from contextlib import AsyncExitStack, contextmanager
from dataclasses import replace

from weaveipam.integrations.nephio.errors import PlanError, Reason
from weaveipam.integrations.nephio.planner import Planner
from weaveipam.integrations.nephio.values import Claim, Holding, Instance, InstanceName, Owner, Query


class UnknownError(Exception):
    """A dry run cannot predict the result."""


class DryRun:
    """
    A stand-in for `Planner` that makes only temporary changes.

    A network instance that does not exist yet is created under a temporary name, so all of its claims can be
    tried. In an existing instance, only claims that accept any address are tried. A trial prefix is never
    created there, because other clients could allocate from it before it is deleted.
    """

    def __init__(self, planner: Planner, undo: AsyncExitStack) -> None:
        """Wraps a planner. Closing `undo` deletes all trials."""
        self._planner = planner
        self._undo = undo
        self._trial_prefix = f"dry-run-{secrets.token_hex(4)}"
        self._trials: dict[InstanceName, InstanceName] = {}
        """Maps the real name of each new instance to its temporary name."""
        self._uncertain: set[InstanceName] = set()
        """The instances in which a claim had to be skipped, which makes later results there unpredictable."""
        self._tried: set[InstanceName] = set()
        """
        The existing instances that contain a trial address.

        A lookup in them is unpredictable, because a trial has neither the name nor the labels of the real
        claim.
        """

    async def lookup(self, instance: InstanceName, owner: Owner) -> Holding | None:
        """Returns an owner's real prefix or address, as `Planner.lookup` does."""
        return await self._planner.lookup(instance, owner)

    async def create_instance(self, instance: Instance) -> None:
        """Simulates `Planner.create_instance`. Raises UnknownError if the result is unpredictable."""
        if await self._exists(instance.name):
            for aggregate in instance.aggregates:
                await self.claim(aggregate)
            return
        name = InstanceName(f"{self._trial_prefix}-{len(self._trials)}", instance.name.name)
        self._trials[instance.name] = name
        self._undo.push_async_callback(self._planner.delete_instance, name)
        aggregates = tuple(replace(aggregate, instance=name) for aggregate in instance.aggregates)
        with self._with_real_name(instance.name):
            await self._planner.create_instance(Instance(name, aggregates))

    async def claim(self, claim: Claim) -> Holding:
        """Simulates `Planner.claim`. Raises UnknownError if the result is unpredictable."""
        if claim.instance in self._trials:
            with self._with_real_name(claim.instance):
                return await self._planner.claim(replace(claim, instance=self._trials[claim.instance]))
        if (existing := await self._planner.lookup_satisfying(claim)) is not None:
            return existing
        if claim.is_prefix or claim.static is not None:
            self._uncertain.add(claim.instance)
        if claim.instance in self._uncertain:
            raise UnknownError
        self._tried.add(claim.instance)
        owner = claim.owner._replace(namespace=f"{self._trial_prefix}-{claim.owner.namespace}")
        self._undo.push_async_callback(self._planner.delete_claim, claim.instance, owner)
        return await self._planner.claim(replace(claim, owner=owner, labels={}))

    async def query(self, query: Query) -> Holding:
        """Simulates `Planner.query`. Raises UnknownError if the result is unpredictable."""
        if query.instance in self._trials:
            with self._with_real_name(query.instance):
                return await self._planner.query(replace(query, instance=self._trials[query.instance]))
        if query.instance in self._uncertain | self._tried:
            raise UnknownError
        return await self._planner.query(query)

    async def delete_claim(self, instance: InstanceName, owner: Owner) -> None:
        """Does nothing."""

    async def delete_instance(self, name: InstanceName) -> None:
        """Does nothing."""

    async def _exists(self, name: InstanceName) -> bool:
        try:
            await self._planner.lookup(name, Owner.of("", self._trial_prefix, self._trial_prefix))
        except PlanError as error:
            if error.reason is not Reason.NO_INSTANCE:
                raise
            return False
        return True

    @contextmanager
    def _with_real_name(self, real: InstanceName) -> Iterator[None]:
        """Replaces an instance's temporary name with its real name in errors from the `with` block."""
        try:
            yield
        except PlanError as error:
            raise PlanError(error.reason, str(error).replace(str(self._trials[real]), str(real))) from None
