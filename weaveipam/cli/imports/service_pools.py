"""
Creates pools for LoadBalancer Services from the pools of another load balancer, such as MetalLB.

The output also lists the *gaps*, which are the other load balancer's settings that have no equivalent in
weaveipam.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from ring.address import Family, Range, union
from weaveipam.cli.cluster_requests import require_current_pools
from weaveipam.cli.common import Failure, Refused, ask, ask_with_consensus, note
from weaveipam.cli.imports.addresses import POOL_COLUMNS, Outcome
from weaveipam.cli.imports.announcers import find_announcers
from weaveipam.cli.imports.pod_pools import CONSENSUS_TIMEOUT_S, CREATED, EXISTS
from weaveipam.cli.output import Table, emit
from weaveipam.client import api
from weaveipam.config.pools import parse_pool
from weaveipam.core.decisions.pool_change import clashes
from weaveipam.core.protocol.values import Pool
from weaveipam.integrations.migration.metallb import Conversion
from weaveipam.integrations.migration.range_index import RangeIndex

GAP_COLUMNS = "object setting detail"
_SETTINGS = (
    "services",
    "namespace_selector",
    "service_selector",
    "restricted",
    "announcer_selector",
    "announcer_interfaces",
)
"""The pool settings that an import sets. Each is also a field of `Pool`."""
_AMBIGUOUS_STRING = re.compile(r"(?:[yYnN]|[-+]?[\d.][\w+-]*(?:\.[\w+-]*)?)$")
"""Matches the booleans and numbers of kubectl's YAML parser, such as `y` and `1e3`."""


class _ExistingPools:
    """The existing pools, including those that a dry run would have created."""

    def __init__(self) -> None:
        self.by_name: dict[str, Pool] = {}
        self._by_network: defaultdict[str, RangeIndex[str]] = defaultdict(RangeIndex)

    def add(self, pool: Pool) -> None:
        self.by_name[pool.name] = pool
        for part in pool.ranges:
            self._by_network[pool.network].add(part.family, part.range, pool.name)

    def overlapping(self, pool: Pool) -> list[Pool]:
        index = self._by_network[pool.network]
        names = {name for part in pool.ranges for name in index.overlapping(part.family, part.range)}
        return [self.by_name[name] for name in sorted(names)]


def create_pools(conversion: Conversion, *, dry_run: bool, wait: bool) -> None:
    """
    Creates the missing pools, and prints the results. Existing pools are never changed.

    With `wait`, it returns only when weaveipam announces the addresses of the pools' Services.

    Raises:
        Failure: a pool could not be created, no node will announce an address, or the daemon is not ready.
    """
    if not dry_run:
        require_current_pools(CONSENSUS_TIMEOUT_S)
    existing = _ExistingPools()
    definitions = {document["name"]: document["definition"] for document in ask(api.POOLS)}
    for definition in definitions.values():
        with suppress(ValueError):  # if this pool is skipped, the daemon still rejects any overlap with it
            existing.add(parse_pool(definition))
    rows = []
    for table in conversion.pools:
        outcome, detail = _create(table, existing, dry_run=dry_run)
        row = {"name": table["name"], "ranges": table["ranges"], "outcome": str(outcome)}
        rows.append({**row, "detail": detail or None, "definition": table})
    gaps = [gap._asdict() for gap in conversion.gaps]
    created = sum(row["outcome"] == CREATED for row in rows)
    # An existing pool keeps its own settings, but only the addresses in MetalLB's ranges are taken over.
    usable = (
        {**definitions.get(row["name"], row["definition"]), "ranges": row["ranges"]}
        for row in rows
        if row["outcome"] != Outcome.FAILED or definitions.get(row["name"], {}).get("services")
    )
    announcers = find_announcers(usable, conversion.speakers, wait=wait)
    facts = dict(conversion.facts)
    if announcers.error:
        facts["announcements"] = f"not checked: {announcers.error}"
    document = {"dry_run": dry_run, "facts": facts, "pools": rows, "no_equivalent": gaps}
    emit(
        {**document, "announcements": announcers.rows},
        Table(POOL_COLUMNS, rows),
        *([Table(GAP_COLUMNS, gaps)] if gaps else []),
        *announcers.tables(),
        facts={
            **facts,
            "would be created" if dry_run else "created": created,
            "no equivalent": len(gaps),
        },
    )
    if failed := [row["name"] for row in rows if row["outcome"] == Outcome.FAILED]:
        raise Failure(f"these pools {'would not be' if dry_run else 'were not'} created: {', '.join(failed)}")
    announcers.require_announced(dry_run=dry_run, has_waited=wait)


def print_templates(conversion: Conversion) -> None:
    """Prints the templates as a manifest, and the gaps as notes. Raises Failure if there is no template."""
    import yaml  # noqa: PLC0415 - slow to import, and rarely used

    if not conversion.templates:
        raise Failure("there is no BGPPeer, so no template is needed. If you have peers, import them too")
    for gap in conversion.gaps:
        note(": ".join(filter(None, gap)))

    class Dumper(yaml.SafeDumper):
        """Also quotes the strings that only kubectl would read as another type."""

    Dumper.add_implicit_resolver("tag:yaml.org,2002:null", _AMBIGUOUS_STRING, None)
    print(yaml.dump_all(conversion.templates, Dumper=Dumper, sort_keys=False), end="")


def _create(table: Mapping[str, Any], existing: _ExistingPools, *, dry_run: bool) -> tuple[str, str]:
    """Creates one pool, and adds it to `existing`. Returns the outcome and an explanation."""
    try:
        imported = parse_pool(table)
    except ValueError as error:
        return Outcome.FAILED, ". ".join(str(error).splitlines())
    if pool := existing.by_name.get(imported.name):
        return _compare(pool, imported, table)
    if problems := clashes([*existing.overlapping(imported), imported]):
        return Outcome.FAILED, problems[0]
    if not dry_run:
        try:
            ask_with_consensus(api.create_pool(table, CONSENSUS_TIMEOUT_S))
        except Refused as refused:
            return Outcome.FAILED, refused.message
    existing.add(imported)
    return CREATED, _summary(table)


def _summary(table: Mapping[str, Any]) -> str:
    """Summarizes the settings of a new pool in one line."""
    settings = {key: table[key] for key in _SETTINGS if key in table}
    parts = [f"{key}: {' '.join(text) if isinstance(text, list) else text}" for key, text in settings.items()]
    return "; ".join([*parts, *(["without .0 and .255"] if "exclude" in table else [])])


def _compare(pool: Pool, imported: Pool, table: Mapping[str, Any]) -> tuple[str, str]:
    """
    Compares a wanted pool with the existing pool of that name. Returns the outcome and an explanation.

    `table` is the definition of the wanted pool.
    """
    if not pool.services:
        return Outcome.FAILED, "a pool for pods has this name. Rename the pool in the file, and import again"
    command = f"weaveipam pool change {pool.name}"
    if any(_addresses_of(pool, family) != _addresses_of(imported, family) for family in Family):
        options = [f"--range {text}" for text in table["ranges"]]
        options += [f"--exclude {text}" for text in table.get("exclude", ())]
        advice = f"To replace them: {command} {' '.join(options)}"
        return Outcome.FAILED, f"the pool of this name has other addresses. {advice}"
    differing = [key for key in _SETTINGS if getattr(pool, key) != getattr(imported, key)]
    if any(
        _addresses_of(pool, version, excluded=True) != _addresses_of(imported, version, excluded=True)
        for version in Family
    ):
        differing.append("exclude")
    if not differing:
        return EXISTS, ""
    return EXISTS, f"it keeps its own {', '.join(differing)}. To change it, see `{command} --help`"


def _addresses_of(pool: Pool, family: Family, *, excluded: bool = False) -> tuple[Range, ...]:
    """Returns a pool's addresses in one family, or only its excluded addresses if `excluded` is set."""
    parts = [part for part in pool.ranges if part.family is family]
    return union(addresses for part in parts for addresses in (part.excluded if excluded else [part.range]))
