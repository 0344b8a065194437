"""
Allocates or releases the resources that `weaveipam fill` has read, in dependency order.

The resources are those of k8s-ipam: network instances (address spaces), the prefixes in them, and claims for
addresses. An IPClaim can also be a *lookup*, which only reads the address of another claim.
"""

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
"""The placeholder prefix for a claim whose result a dry run cannot predict. A real run replaces it."""


class Filler:
    """
    Submits resources to the planner, and records each one's outcome in its `Resource`.

    A rejected resource does not stop the others. Methods raise PlanError only if a daemon is unavailable.
    """

    def __init__(self, checkout: Checkout, planner: Planner | DryRun, *, adopt: bool) -> None:
        """
        Parses the resources in `checkout`.

        With `adopt`, a claim takes over an existing allocation of the same name, even if the claim's status
        does not show that allocation.
        """
        self._planner = planner
        self._notes = checkout.notes
        self._adopt = adopt
        self._before: dict[Resource, Holding | None] = {}
        """The allocation that each resource had before this run, or None if it had none."""
        self._queries: dict[Resource, Query] = {}
        instances: dict[Resource, Instance] = {}
        claims: dict[Resource, Claim] = {}
        for resource in checkout.resources:
            with _recording_errors(resource):
                if resource.kind == INSTANCE:
                    instances[resource] = read_instance(resource.document)
                elif is_query(resource.document):
                    self._queries[resource] = read_query(resource.document)
                else:
                    claims[resource] = read_claim(resource.document)
        self._instances = _without_duplicates(instances)
        self._claims = dict(sorted(_without_duplicates(claims).items(), key=lambda pair: _sort_key(pair[1])))

    async def allocate(self) -> None:
        """Creates the instances and prefixes, allocates each claim's address, and then runs the lookups."""
        pending = await self._check_ownership(list(self._claims))
        for resource, instance in self._instances.items():
            with _recording_errors(resource):
                await self._planner.create_instance(instance)
                resource.outcome = "allocated"
        while pending:
            # A static claim can lie inside a dynamic prefix that is created later, so retry for as long as
            # there is progress.
            retry = [resource for resource in pending if await self._claim(resource)]
            pending = retry if len(retry) < len(pending) else []
        for resource, query in self._queries.items():
            with _recording_errors(resource):
                resource.outcome, resource.fields = "found", (await self._planner.query(query)).status

    async def release(self, *, everything: bool) -> None:
        """Releases the claims. With `everything`, it also deletes prefixes and instances."""
        # A lookup's address belongs to another claim, so only clear the status.
        for resource in self._queries:
            resource.outcome, resource.fields = "released", {}
        chosen = [resource for resource in self._claims if everything or resource.is_claim]
        for resource in reversed(await self._check_ownership(chosen)):
            claim = self._claims[resource]
            with _recording_errors(resource):
                await self._planner.delete_claim(claim.instance, claim.owner)
                resource.outcome, resource.fields = "released", {}
        # Deleting an instance would also delete any claim whose release was just rejected.
        refused = {self._claims[resource].instance for resource in chosen if resource.problem}
        for resource, instance in self._instances.items():
            if everything and instance.name not in refused:
                with _recording_errors(resource):
                    await self._planner.delete_instance(instance.name)
                    resource.outcome = "released"

    async def _check_ownership(self, resources: Sequence[Resource]) -> list[Resource]:
        """
        Looks up each resource's existing allocation, and returns the resources that may proceed.

        Claims are identified by name, so a claim in unrelated files can have the same name. If an allocation
        exists under a claim's name, but the claim's status does not show that allocation, it may belong to
        such an unrelated claim. The resource then fails, unless `adopt` is set. A resource from standard
        input only gets a note.
        """
        for resource in resources:
            claim = self._claims[resource]
            try:
                previous = await self._planner.lookup(claim.instance, claim.owner)
            except PlanError as error:
                if error.reason is Reason.UNAVAILABLE:
                    raise
                previous = None
            self._before[resource] = previous
            if previous is None or self._adopt or not resource.is_claim:
                continue
            if claim.hint is not None and claim.hint.ip == ip_interface(previous.prefix).ip:
                continue
            message = f"A claim of this name has {previous.prefix} already, and this status does not show it."
            if resource.file.path is None:  # a tool that writes to the pipe rarely knows the status
                self._notes.append(f"{resource.where}: {claim.owner}: {message} It counts as the same claim.")
            else:
                resource.fail(f"{message} If that is this claim, add --adopt. Otherwise, {_RENAME_ADVICE}.")
        return [resource for resource in resources if resource.problem is None]

    async def _claim(self, resource: Resource) -> bool:
        """Submits one claim, and returns whether it failed for a reason that other resources may resolve."""
        claim, previous = self._claims[resource], self._before[resource]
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
            old = previous.prefix if previous else claim.hint and str(claim.hint)
            if old is not None and old != holding.prefix:
                resource.outcome = "changed"
            else:
                resource.outcome = "kept" if previous else "allocated"
            resource.problem, resource.fields = None, holding.status
            if holding.warning:
                self._notes.append(f"{resource.where}: {claim.owner}: {holding.warning}")
        return False


_RENAME_ADVICE = "give it another name or namespace"


@contextmanager
def _recording_errors(resource: Resource) -> Iterator[None]:
    """Records an error from the `with` block in the resource, unless a daemon is unavailable."""
    try:
        yield
    except UnknownError:
        resource.outcome = "unknown"
    except PlanError as error:
        if error.reason is Reason.UNAVAILABLE:
            raise
        resource.fail(str(error))


def _sort_key(claim: Claim) -> tuple[bool, bool, int, bool]:
    """Returns a claim's sort key: static before dynamic, outer before inner, and existing before new."""
    length = claim.static.network.prefixlen if claim.static else claim.length
    return claim.static is None, not claim.is_prefix, (length or 0) * claim.is_prefix, claim.hint is None


def _identity(value: Claim | Instance) -> Hashable:
    return value.name if isinstance(value, Instance) else (value.instance, value.owner)


def _without_duplicates(parsed: Mapping[Resource, T]) -> dict[Resource, T]:
    """
    Marks resources that have the same name as failed, and returns the remaining ones.

    Identical copies of a prefix or an instance are allowed, and only the first copy is returned.
    """
    by_name: dict[Hashable, list[Resource]] = defaultdict(list)
    for resource, value in parsed.items():
        by_name[_identity(value)].append(resource)
    unique = {}
    for first, *others in by_name.values():
        if all(not other.is_claim and parsed[other] == parsed[first] for other in others):
            unique[first] = parsed[first]
            continue
        for resource in (first, *others):
            another = others[0] if resource is first else first
            resource.fail(f"{another.where} has the same name. Remove one of them, or {_RENAME_ADVICE}.")
    return unique
