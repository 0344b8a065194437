"""Restores the networks and pools of a backup."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Any, TypeAlias

from weaveipam.cli.common import Refused, ask, ask_members
from weaveipam.cli.output import StepCounter
from weaveipam.cli.records.results import Result
from weaveipam.client.blocking import path_of
from weaveipam.config.pool_printer import pool_table
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.requests import Reason
from weaveipam.core.protocol.values import DEFAULT_NETWORK, Pool

Definition: TypeAlias = Mapping[str, Any]

RESTORING_LABEL = "weaveipam.io/restoring"
"""Marks a pool whose limits are lifted for a restore, so that a repeated restore can finish the job."""
_LIMITS = ("disabled", "node_limit")
"""Settings that would reject claims for addresses that the pool has already allocated."""


class PoolRestorer:
    """Creates the missing networks and pools. Call `prepare` before the claims, and `finish` after them."""

    def __init__(self, *, replace: bool, dry_run: bool, timeout_s: float) -> None:
        """Reads the cluster's pools. With `replace`, pools that differ get the settings of the backup."""
        self._replace = replace
        self._dry_run = dry_run
        self._timeout_s = timeout_s
        self._definitions: dict[str, Definition] = {
            pool["name"]: pool["definition"] for pool in ask("GET", "/v1/pools")
        }
        self._unfinished: list[Definition] = []
        self.results: dict[str, Result] = {}
        """The result for each pool of the backup, by name."""

    @property
    def pools(self) -> list[Pool]:
        """The cluster's pools. In a dry run, this includes the changes that were not made."""
        return [parse_pool(definition) for definition in self._definitions.values()]

    def create_networks(self, names: Sequence[str]) -> dict[str, Result]:
        """Creates the missing networks, and returns the result for each name."""
        existing = {network["name"] for network in ask("GET", "/v1/networks")}
        results = dict.fromkeys(names, Result.present())
        for name in sorted(results.keys() - existing):
            results[name], _ = self._send("POST", "/v1/networks", {"name": name})
        return results

    def prepare(self, definitions: Sequence[Definition], claimed: Collection[str]) -> None:
        """Creates or replaces pools. Those named in `claimed` accept claims until `finish`."""
        progress = StepCounter(f"of {len(definitions)} pools")
        # Replacements can free addresses for new pools, and a nested pool needs its parent.
        for definition in sorted(definitions, key=self._order):
            name = definition["name"]
            self.results[name] = self._prepare(definition, needs_claims=name in claimed)
            progress.step()

    def finish(self) -> None:
        """Applies the limits that `prepare` has lifted."""
        for definition in self._unfinished:
            if (result := self._write(definition)).reason:
                self.results[definition["name"]] = result

    def _order(self, definition: Definition) -> tuple[bool, int, bool]:
        pool = parse_pool(definition)
        size = max(part.range.size for part in pool.ranges)
        return pool.name not in self._definitions, -size, pool.kind != "aggregate"

    def _prepare(self, wanted: Definition, *, needs_claims: bool) -> Result:
        current = self._definitions.get(wanted["name"])
        relaxed = _without_limits(wanted)
        differences = [] if current is None else _differences(current, wanted)
        if current is not None and differences and not self._replace and _differences(current, relaxed):
            detail = (
                f"the pool exists with different settings ({', '.join(differences)}). "
                "To apply those of the backup, add --replace-pools"
            )
            return Result.failed(Reason.CONFLICT, detail)
        is_present = current is not None and not differences
        if not needs_claims or relaxed == wanted:
            return Result.present() if is_present else self._write(wanted)
        result = self._write(relaxed)
        if result.reason:
            return result
        self._unfinished.append(wanted)
        return Result.present() if is_present else result

    def _write(self, definition: Definition) -> Result:
        name = definition["name"]
        if name in self._definitions:
            # A replacement keeps these two settings unless it specifies them.
            body = {"network": DEFAULT_NETWORK, "disabled": False, **definition}
            result, response = self._send("PUT", path_of("v1", "pools", name), body)
        else:
            result, response = self._send("POST", "/v1/pools", definition)
        if result.reason:
            return result
        self._definitions[name] = definition if response is None else response["pool"]["definition"]
        if differences := _differences(self._definitions[name], definition):
            detail = f"the pool has kept its {', '.join(differences)}. Use weaveipam pool change {name}"
            return Result.failed(Reason.CONFLICT, detail)
        return result

    def _send(self, method: str, path: str, body: Definition) -> tuple[Result, Any]:
        """The result of a change, and the daemon's response; None if there is none."""
        try:
            return Result.restored(), None if self._dry_run else ask_members(
                method, path, self._timeout_s, body
            )
        except Refused as refused:
            if refused.reason == Reason.NOT_READY:  # every later change would time out too
                raise
            return Result.failed(refused.reason, refused.detail), None


def _without_limits(definition: Definition) -> Definition:
    """The definition with which a pool accepts all its allocations at one daemon."""
    if not any(definition.get(key) for key in _LIMITS):
        return definition
    relaxed = {key: value for key, value in definition.items() if key not in _LIMITS}
    relaxed["labels"] = {**definition.get("labels", {}), RESTORING_LABEL: "true"}
    if definition.get("disabled") and not definition.get("services"):
        relaxed["manual"] = True  # keeps automatic assignment away from a pool that should be disabled
    return relaxed


def _differences(one: Definition, other: Definition) -> list[str]:
    """The settings in which two definitions differ, however they are spelled."""
    left, right = pool_table(parse_pool(one)), pool_table(parse_pool(other))
    return sorted(key for key in left.keys() | right.keys() if left.get(key) != right.get(key))
