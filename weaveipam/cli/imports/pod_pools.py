"""Creates the pools of another address manager here, and reserves addresses in them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from ring.address import Family, Range, meeting, parse_range, subtract, union
from weaveipam.cli.common import Refused, ask, ask_members
from weaveipam.cli.imports.addresses import ImportOptions, Outcome
from weaveipam.client.blocking import path_of
from weaveipam.core.protocol.values import DEFAULT_NETWORK
from weaveipam.integrations.migration.cluster import SourcePool, texts
from weaveipam.integrations.migration.range_index import RangeIndex

AGREED_S = 15.0
"""Seconds in which the members must agree to a pool."""
CREATED, EXISTS = "created", "exists"
"""Results for a pool, besides `Outcome.FAILED`. In a dry run: it would be created."""


class PoolAdopter:
    """
    Creates and changes pools through the daemon on this host.

    Until the addresses in use on all nodes are allocated, new pods must not get them. So the pools reserve
    them, and `release` ends that.
    """

    def __init__(self, options: ImportOptions) -> None:
        """Asks the daemon for its pools."""
        self._options = options
        network = options.network or DEFAULT_NETWORK
        self._pools: dict[str, Mapping[str, Any]] = {}
        self._names: RangeIndex[str] = RangeIndex()
        for pool in ask("GET", "/v1/pools"):
            if pool["network"] == network:
                self._note(pool)
        self.planned: list[tuple[Family, Range]] = []
        """The addresses of pools that a dry run did not create."""

    def excluded(self) -> list[tuple[Family, Range]]:
        """Addresses that are never allocated."""
        return [parse_range(text) for pool in self._pools.values() for text in pool["excluded"]]

    def withheld(self) -> list[tuple[Family, Range]]:
        """Addresses that no new pod can get. Besides the excluded ones, these are gateways."""
        gateways = [parse_range(text) for pool in self._pools.values() for text in pool["gateways"]]
        return [*self.excluded(), *gateways]

    def adopt(self, wanted: SourcePool, *, is_last: bool) -> dict[str, Any]:
        """
        Creates a pool, unless its addresses are in one already. Returns a row with the result.

        `is_last` says that the addresses of all other nodes are allocated.
        """
        ranges = texts(wanted.family, [wanted.range])
        for name, pool in self._overlapping(wanted).items():
            shared = meeting(union(_of_family(pool["ranges"], wanted.family)), wanted.range)
            if shared == (wanted.range,):
                detail = "" if name == wanted.name else f"it has the addresses of {wanted.name}"
                kept = wanted.reserved if is_last else (*wanted.reserved, *wanted.busy)
                refused = self._reserve(pool, wanted, kept)
                return _row(name, pool["ranges"], Outcome.FAILED if refused else EXISTS, refused or detail)
            if shared:
                detail = (
                    f"pool {name} has a part of these addresses: {', '.join(texts(wanted.family, shared))}. "
                    f"Give it all of them with weaveipam pool change {name} --range, and import again"
                )
                return _row(wanted.name, ranges, Outcome.FAILED, detail)
        if refused := self._create(wanted, ranges):
            return _row(wanted.name, ranges, Outcome.FAILED, refused)
        return _row(wanted.name, ranges, CREATED, ". ".join(wanted.notes))

    def release(self, wanted: SourcePool) -> None:
        """Ends the reservation of addresses that the other address manager has given out."""
        for pool in self._overlapping(wanted).values():
            if meeting(union(_of_family(pool["ranges"], wanted.family)), wanted.range) == (wanted.range,):
                is_whole = wanted.range in _of_family(pool["ranges"], wanted.family)
                own = wanted.settings.get("reserve", ()) if is_whole else ()
                kept = [*wanted.reserved, *_of_family(own, wanted.family)]
                self._reserve(pool, wanted, kept, free=wanted.busy)
                return

    def _note(self, pool: Mapping[str, Any]) -> None:
        if pool["ranges"] != self._pools.get(pool["name"], {}).get("ranges"):
            for text in pool["ranges"]:
                self._names.add(*parse_range(text), pool["name"])
        self._pools[pool["name"]] = pool

    def _overlapping(self, wanted: SourcePool) -> dict[str, Mapping[str, Any]]:
        return {name: self._pools[name] for name in self._names.overlapping(wanted.family, wanted.range)}

    def _create(self, wanted: SourcePool, ranges: list[str]) -> str:
        """Creates a pool. Returns why that is refused, or an empty string."""
        reserved = texts(wanted.family, union((*wanted.reserved, *wanted.busy)))
        settings = {"name": wanted.name, "ranges": ranges, **wanted.settings}
        settings["reserve"] = [*settings.get("reserve", ()), *reserved]
        if self._options.network is not None:
            settings["network"] = self._options.network
        if self._options.dry_run:
            self.planned.append((wanted.family, wanted.range))
            return ""
        return self._change("POST", "/v1/pools", settings)

    def _reserve(
        self, pool: Mapping[str, Any], wanted: SourcePool, kept: Iterable[Range], free: Iterable[Range] = ()
    ) -> str:
        """
        Reserves addresses of a pool, and no longer those in `free`. Returns why that is refused.

        If only a part of a range in `free` is reserved, no import has done that. So it stays as it is.
        """
        parts = [part for part in pool["definition"]["ranges"] if isinstance(part, dict)]
        present = [text for part in parts for text in part.get("reserve", ())]
        before = union(_of_family(present, wanted.family))
        apart = _of_family([*pool["excluded"], *pool["gateways"]], wanted.family)
        unavailable = union((*before, *apart))
        freed = [whole for whole in free if meeting(unavailable, whole) == (whole,)]
        after = subtract(union((*subtract(before, freed), *kept)), apart)
        if after == before or self._options.dry_run:
            return ""
        others = [text for text in present if parse_range(text)[0] is not wanted.family]
        reserve = [*others, *texts(wanted.family, after)]
        return self._change("PATCH", path_of("v1", "pools", pool["name"]), {"reserve": reserve or None})

    def _change(self, method: str, path: str, body: Mapping[str, Any]) -> str:
        try:
            pool = ask_members(method, path, AGREED_S, body)["pool"]
        except Refused as refused:
            return refused.message
        self._note(pool)
        return ""


def _of_family(ranges: Iterable[str], family: Family) -> list[Range]:
    return [found for other, found in map(parse_range, ranges) if other is family]


def _row(name: str, ranges: list[str], outcome: str, detail: str) -> dict[str, Any]:
    return {"name": name, "ranges": ranges, "outcome": str(outcome), "detail": detail or None}
