"""The benchmark of NetworkPolicy enforcement."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from simulations.bench import enforcer
from simulations.bench.bench import Bench
from simulations.testbeds.apiserver import PROGRAMS, find_programs
from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.third_party import find_supplied


@pytest.mark.nightly
@pytest.mark.root
@pytest.mark.sources
@pytest.mark.timeout(900)
@pytest.mark.skipif(why_unavailable() is not None, reason=f"{why_unavailable()}")
@pytest.mark.skipif(len(find_programs(os.environ)) < len(PROGRAMS), reason="needs `make kubernetes`")
def test_every_column_is_measured(tmp_path: Path) -> None:
    """All columns have values, unless kube-router is missing, and no policy means no rule or watch."""
    used, unused = enforcer.measure(Bench(tmp_path, lambda _: None, share=0.01))

    for row in used.rows:
        ours, theirs, *larger = row.values
        assert None not in (ours, *larger), row.text
        if row.text in enforcer.KUBE_ROUTER_SHARES_MAX:
            assert bool(theirs) == bool(find_supplied("kube-router")), row.text
    extras = {row.text: row.values[0] for row in unused.rows}
    assert extras[enforcer.RULES] == extras[enforcer.WATCHES] == 0
