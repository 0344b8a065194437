"""
On real-world networks, pods and clients reach each other, or `check` names the cause.

Each situation is a row in `tests/lib/support/situations`. Run one with `-k NAME`.
"""

from __future__ import annotations

import importlib
import pkgutil
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.hosts.namespaces import why_unavailable
from support import situations
from support.situations.base import Site, Situation, expect_finding

pytestmark = [
    pytest.mark.root,
    pytest.mark.skipif(why_unavailable() is not None, reason=f"{why_unavailable()}"),
]

ROWS: list[Situation[Any]] = [
    row
    for module in pkgutil.iter_modules(situations.__path__)
    for row in getattr(importlib.import_module(f"{situations.__name__}.{module.name}"), "ROWS", ())
]
SITES = list(dict.fromkeys(row.site for row in ROWS))


class Clusters:
    """Keeps the cluster of a site from its first row to its last."""

    def __init__(self, rows: list[Situation[Any]], program: Path, folders: pytest.TempPathFactory) -> None:
        self._rows_left = Counter(row.site for row in rows)
        self._program = program
        self._folders = folders
        self._running: dict[Site[Any], tuple[Any, ExitStack]] = {}

    @contextmanager
    def lend(self, site: Site[Any]) -> Iterator[Any]:
        """The cluster for one row. After a failure, the next row gets a new one."""
        self._rows_left[site] -= 1
        if site not in self._running:
            stack = ExitStack()
            built = site.build(self._folders.mktemp("site"), self._program)
            self._running[site] = stack.enter_context(built), stack
        cluster, stack = self._running.pop(site)
        with stack:
            yield cluster
            if self.is_needed(site):
                self._running[site] = cluster, stack.pop_all()

    def is_needed(self, site: Site[Any]) -> bool:
        """Whether more rows of a site follow."""
        return self._rows_left[site] > 0

    def close(self) -> None:
        """Ends all clusters."""
        for _, stack in self._running.values():
            stack.close()


@pytest.fixture(scope="module")
def clusters(
    request: pytest.FixtureRequest, program: Path, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Clusters]:
    """The clusters of the selected rows."""
    calls = [getattr(item, "callspec", None) for item in request.session.items if item.path == request.path]
    with closing(Clusters([call.params["row"] for call in calls if call], program, tmp_path_factory)) as made:
        yield made


@pytest.mark.parametrize(
    "row",
    [
        pytest.param(row, id=row.name, marks=pytest.mark.nightly if row.nightly else pytest.mark.slow)
        for row in sorted(ROWS, key=lambda row: SITES.index(row.site))
    ],
)
def test_it_works_or_check_names_the_cause(row: Situation[Any], clusters: Clusters) -> None:
    """Packets arrive and `check` finds nothing, or it reports exactly one cause, until that is gone."""
    assert row.works or row.finding, "the row expects nothing"
    with clusters.lend(row.site) as cluster:
        with row.change(cluster):
            if row.works is not None:
                row.works(cluster)
            expect_finding(cluster, row.finding, row.flags)
        if row.finding is not None and clusters.is_needed(row.site):
            expect_finding(cluster, None)
