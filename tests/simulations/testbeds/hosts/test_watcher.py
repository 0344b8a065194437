"""Observations of real daemons become facts, samples and a chart."""

from __future__ import annotations

import pytest

from simulations.testbeds.hosts.host import Host
from simulations.testbeds.hosts.journal import Journal
from simulations.testbeds.hosts.watcher import Watcher
from weaveipam.config.pools import parse_pool

POOL = parse_pool({"name": "default", "ranges": ["10.32.0.0/26"]})
REACH = {"n1": frozenset({"n1"})}


@pytest.mark.nightly
def test_a_look_is_a_fact_and_a_sample(host: Host) -> None:
    """The checkers and the chart get each view. A daemon that is down has no addresses in the chart."""
    journal = Journal()
    watcher = Watcher({"n1": host}, [POOL], journal, lambda: {"n1": 7})
    views = watcher.observe(REACH)
    before = watcher.samples.runs_final
    watcher.observe(REACH, settled=True)
    host.kill()
    nothing = watcher.observe(REACH)
    chart = watcher.chart()

    assert (set(views), nothing, watcher.rings_differ) == ({"n1"}, {}, False)
    assert journal.facts_count == 4  # the first fact is the cluster's pools
    assert (chart.machines, chart.owners) == (("n1",), ("n1",))
    assert chart.rings == {"default/v4": "10.32.0.0 10.32.0.63"}
    assert [sample.running for sample in chart.samples] == [(True,), (True,), (False,)]
    assert [sample.free for sample in chart.samples] == [(61,), (61,), (0,)]
    assert [sample.sent_bytes for sample in chart.samples] == [(7,), (7,), (7,)]
    assert (watcher.samples.runs_max, [sample.runs for sample in chart.samples]) == (1, [1, 1, 0])
    assert (before, watcher.samples.runs_final) == (0, 1)
