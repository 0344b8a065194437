"""The benchmark of pods that start at the same time."""

from __future__ import annotations

from pathlib import Path

import pytest

from simulations.bench.daemons import cluster_daemons, start_all
from simulations.bench.pod_burst import run_burst


@pytest.mark.nightly
def test_who_is_refused_is_counted(tmp_path: Path) -> None:
    """With three addresses for five pods, two are refused, and the others have a time."""
    (daemon,) = cluster_daemons(tmp_path, 1, "10.0.0.1-10.0.0.3")
    with daemon:
        start_all([daemon])

        came = run_burst([daemon], "ADD", 5)

    assert len(came.refused) == 2
    assert all("n1 rejected ADD pod-" in text for text in came.refused)
    assert 0 < came.served_s(1) <= came.served_s(3) < came.served_s(4) == float("inf")
