"""The benchmark of a daemon's internal components."""

from __future__ import annotations

from pathlib import Path

import pytest

from simulations.bench import daemon_internals
from simulations.bench.bench import Bench


@pytest.mark.nightly
def test_clients_share_commits(tmp_path: Path) -> None:
    """
    Each request of a single client has its own commit.

    Simultaneous requests of many clients share commits.
    """
    requests, *_, merges = daemon_internals.measure(Bench(tmp_path, lambda _: None, share=0.05))

    (commits,) = (row.values for row in requests.rows if row.text == "commits for each request")
    assert commits[0] == pytest.approx(1.0, abs=0.1)
    assert (commits[-1] or 1) < 0.1
    assert all(None not in row.values for row in merges.rows)
