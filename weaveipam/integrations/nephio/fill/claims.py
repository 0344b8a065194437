"""Carries out resources through the planner, in an order that works, or releases them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from ipaddress import ip_interface
from typing import TypeVar

from weaveipam.integrations.nephio.documents import is_query, read_claim, read_instance, read_query
from weaveipam.integrations.nephio.errors import PlanError, Reason
from weaveipam.integrations.nephio.fill.dry_run import DryRun, UnknownError
from weaveipam.integrations.nephio.fill.resources import Checkout, Resource
from weaveipam.integrations.nephio.planner import Planner
from weaveipam.integrations.nephio.values import INSTANCE, Claim, Holding, Instance, Query

T = TypeVar("T", Claim, Instance)

UNKNOWN = "not allocated yet"
"""The prefix of a claim for which a dry run has no answer. A real run replaces it."""


class Filler:
    """Sets the outcome of each resource. All methods raise PlanError only if a daemon is unavailable."""

    def __init__(self, checkout: Checkout, planner: Planner | DryRun, *, adopt: bool) -> None:
        """With `adopt`, a claim gets what its name has already, even if its status does not show that."""
        self._planner = planner
        self._notes = checkout.notes
        self._adopt = adopt
        self._before: dict[Resource, Holding | None] = {}
        self._queries: dict[Resource, Query] = {}
        instances: dict[Resource, Instance] = {}
        claims: dict[Resource, Claim] = {}
        for resource in checkout.resources:
            with _refusals(resource):
                if resource.kind == INSTANCE:
                    instances[resource] = read_instance(resource.document)
                elif is_query(resource.document):
                    self._queries[resource] = read_query(resource.document)
                else:
                    claims[resource] = read_claim(resource.document)
        self._instances = _without_duplicates(instances)
        self._claims = dict(sorted(_without_duplicates(claims).items(), key=lambda pair: _order(pair[1])))

    async def allocate(self) -> None:
        """Creates instances and prefixes, and gives each claim its address."""
        waiting = await self._own(list(self._claims))
        for resource, instance in self._instances.items():
            with _refusals(resource):
                await self._planner.create_instance(instance)
                resource.outcome = "allocated"
        while waiting:
            # A static claim can be inside a dynamic prefix, which comes later.
            again = [resource for resource in waiting if await self._claim(resource)]
            waiting = again if len(again) < len(waiting) else []
        for resource, query in self._queries.items():
            with _refusals(resource):
                resource.outcome, resource.fields = "found", (await self._planner.query(query)).status

    async def release(self, *, everything: bool) -> None:
        """Releases the claims. With `everything`, it also deletes prefixes and instances."""
        for resource in self._queries:  # the address belongs to another claim
            resource.outcome, resource.fields = "released", {}
        chosen = [resource for resource in self._claims if everything or resource.is_claim]
        for resource in reversed(await self._own(chosen)):
            claim = self._claims[resource]
            with _refusals(resource):
                await self._planner.delete_claim(claim.instance, claim.owner)
                resource.outcome, resource.fields = "released", {}
        # Deleting an instance would also delete a claim that was refused just now.
        refused = {self._claims[resource].instance for resource in chosen if resource.problem}
        for resource, instance in self._instances.items():
            if everything and instance.name not in refused:
                with _refusals(resource):
                    await self._planner.delete_instance(instance.name)
                    resource.outcome = "released"

    async def _own(self, resources: Sequence[Resource]) -> list[Resource]:
        """Looks up what each has, and refuses claims whose name is in use for another address."""
        for resource in resources:
            claim = self._claims[resource]
            try:
                had = await self._planner.lookup(claim.instance, claim.owner)
            except PlanError as error:
                if error.reason is Reason.UNAVAILABLE:
                    raise
                had = None
            self._before[resource] = had
            if had is None or self._adopt or not resource.is_claim:
                continue
            if claim.hint is not None and claim.hint.ip == ip_interface(had.prefix).ip:
                continue
            found = f"A claim of this name has {had.prefix} already, and this status does not show it."
            if resource.file.path is None:  # what writes into a pipe rarely knows a status
                self._notes.append(f"{resource.where}: {claim.owner}: {found} It counts as the same claim.")
            else:
                resource.fail(f"{found} If that is this claim, add --adopt. Otherwise, {_RENAME}.")
        return [resource for resource in resources if resource.problem is None]

    async def _claim(self, resource: Resource) -> bool:
        """Returns whether it was refused for a reason that other resources can remove."""
        claim, had = self._claims[resource], self._before[resource]
        try:
            holding = await self._planner.claim(claim)
        except UnknownError:
            resource.outcome, resource.fields = "unknown", {"prefix": str(claim.static or UNKNOWN)}
        except PlanError as error:
            if error.reason is Reason.UNAVAILABLE:
                raise
            resource.fail(str(error))
            return error.reason in {Reason.NO_PARENT, Reason.NESTING, Reason.TAKEN}
        else:
            old = had.prefix if had else claim.hint and str(claim.hint)
            moved = old is not None and old != holding.prefix
            resource.outcome = "changed" if moved else "kept" if had else "allocated"
            resource.problem, resource.fields = None, holding.status
        return False


_RENAME = "give it another name or namespace"


@contextmanager
def _refusals(resource: Resource) -> Iterator[None]:
    try:
        yield
    except UnknownError:
        resource.outcome = "unknown"
    except PlanError as error:
        if error.reason is Reason.UNAVAILABLE:
            raise
        resource.fail(str(error))


def _order(claim: Claim) -> tuple[bool, bool, int, bool]:
    """Static before dynamic, outer before inner, and claims that had an address before new ones."""
    length = claim.static.network.prefixlen if claim.static else claim.length
    return claim.static is None, not claim.is_prefix, (length or 0) * claim.is_prefix, claim.hint is None


def _identity(value: Claim | Instance) -> Hashable:
    return value.name if isinstance(value, Instance) else (value.instance, value.owner)


def _without_duplicates(read: Mapping[Resource, T]) -> dict[Resource, T]:
    """Refuses resources with the same name. Equal prefixes and instances may be repeated."""
    named: dict[Hashable, list[Resource]] = defaultdict(list)
    for resource, value in read.items():
        named[_identity(value)].append(resource)
    single = {}
    for first, *others in named.values():
        if all(not other.is_claim and read[other] == read[first] for other in others):
            single[first] = read[first]
            continue
        for resource in (first, *others):
            another = others[0] if resource is first else first
            resource.fail(f"{another.where} has the same name. Remove one of them, or {_RENAME}.")
    return single
