"""The benchmark of the traffic between pods."""

from __future__ import annotations

from pathlib import Path

import pytest

from simulations.bench import data_path
from simulations.bench.bench import Bench
from simulations.testbeds.hosts.conflist import DEBIAN_PLUGINS
from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.third_party import find_supplied


@pytest.mark.nightly
@pytest.mark.root
@pytest.mark.skipif(why_unavailable() is not None, reason=f"{why_unavailable()}")
@pytest.mark.skipif(not (DEBIAN_PLUGINS / "ptp").exists(), reason="no containernetworking-plugins")
def test_each_network_carries_traffic(tmp_path: Path) -> None:
    """Each reading has a value for each network, except for Flannel if it is not supplied."""
    (table,) = data_path.measure(Bench(tmp_path, lambda _: None, share=0.01))

    for row in table.rows[::2]:
        assert [True, bool(find_supplied("flanneld")), True] == [*map(bool, row.values)]
