"""A dry run: finds out what the planner would answer, and changes nothing that others have or use."""

from __future__ import annotations

import secrets
from collections.abc import Iterator
from contextlib import AsyncExitStack, contextmanager
from dataclasses import replace

from weaveipam.integrations.nephio.errors import PlanError, Reason
from weaveipam.integrations.nephio.planner import Planner
from weaveipam.integrations.nephio.values import Claim, Holding, Instance, InstanceName, Owner, Query


class UnknownError(Exception):
    """Only a real run can find the answer."""


class DryRun:
    """
    Takes the place of the planner.

    A new instance is tried under another name. In an instance that exists, only dynamic addresses are tried,
    for another owner. A prefix is never tried there: others could claim from it meanwhile.
    """

    def __init__(self, planner: Planner, undo: AsyncExitStack) -> None:
        """`undo` removes all trials when it is closed."""
        self._planner = planner
        self._undo = undo
        self._mark = f"dry-run-{secrets.token_hex(4)}"
        self._trials: dict[InstanceName, InstanceName] = {}
        self._uncertain: set[InstanceName] = set()
        """Instances in which something could not be tried. New claims can depend on it."""
        self._tried: set[InstanceName] = set()
        """Instances in which an address was tried under another name. A query can mean that address."""

    async def lookup(self, instance: InstanceName, owner: Owner) -> Holding | None:
        """As `Planner.lookup`."""
        return await self._planner.lookup(instance, owner)

    async def create_instance(self, instance: Instance) -> None:
        """As `Planner.create_instance`. Raises UnknownError too."""
        if await self._exists(instance.name):
            for aggregate in instance.aggregates:
                await self.claim(aggregate)
            return
        name = InstanceName(f"{self._mark}-{len(self._trials)}", instance.name.name)
        self._trials[instance.name] = name
        self._undo.push_async_callback(self._planner.delete_instance, name)
        aggregates = tuple(replace(aggregate, instance=name) for aggregate in instance.aggregates)
        with self._named(instance.name):
            await self._planner.create_instance(Instance(name, aggregates))

    async def claim(self, claim: Claim) -> Holding:
        """As `Planner.claim`. Raises UnknownError too."""
        if claim.instance in self._trials:
            with self._named(claim.instance):
                return await self._planner.claim(replace(claim, instance=self._trials[claim.instance]))
        if (kept := await self._planner.kept(claim)) is not None:
            return kept
        if claim.is_prefix or claim.static is not None:
            self._uncertain.add(claim.instance)
        if claim.instance in self._uncertain:
            raise UnknownError
        self._tried.add(claim.instance)
        owner = claim.owner._replace(namespace=f"{self._mark}-{claim.owner.namespace}")
        self._undo.push_async_callback(self._planner.delete_claim, claim.instance, owner)
        return await self._planner.claim(replace(claim, owner=owner, labels={}))

    async def query(self, query: Query) -> Holding:
        """As `Planner.query`. Raises UnknownError too."""
        if query.instance in self._trials:
            with self._named(query.instance):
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
            await self._planner.lookup(name, Owner.of("", self._mark, self._mark))
        except PlanError as error:
            if error.reason is not Reason.NO_INSTANCE:
                raise
            return False
        return True

    @contextmanager
    def _named(self, real: InstanceName) -> Iterator[None]:
        """Refusals name the instance as the files do."""
        try:
            yield
        except PlanError as error:
            raise PlanError(error.reason, str(error).replace(str(self._trials[real]), str(real))) from None
