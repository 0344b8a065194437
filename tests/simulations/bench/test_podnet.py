"""The benchmark of a pod's whole network setup."""

from __future__ import annotations

from pathlib import Path

import pytest

from simulations.bench import podnet
from simulations.bench.bench import Bench
from simulations.bench.plugins import HOST_LOCAL, PLUGIN_DIRECTORIES
from simulations.testbeds.hosts.namespaces import why_unavailable

pytest.importorskip("ziglang", reason="the C compiler of PyPI's ziglang is not installed")


@pytest.mark.nightly
@pytest.mark.root
@pytest.mark.skipif(why_unavailable() is not None, reason=f"{why_unavailable()}")
@pytest.mark.skipif(
    not any((directory / HOST_LOCAL).exists() for directory in PLUGIN_DIRECTORIES),
    reason="no containernetworking-plugins",
)
def test_an_address_is_a_part_of_the_whole(tmp_path: Path) -> None:
    """Both chains, and both IPAM programs, can connect pods."""
    chains, table = podnet.measure(Bench(tmp_path, lambda _: None, share=0.02))

    assert table.columns == ["weaveipam", "host-local"]
    assert all(None not in row.values for row in (*chains.rows, *table.rows))
    assert list(chains.columns) == [0, 250]
