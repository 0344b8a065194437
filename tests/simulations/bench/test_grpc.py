"""The benchmark that compares gRPC with HTTP."""

import tempfile
from pathlib import Path

import pytest

from simulations.bench import grpc
from simulations.bench.bench import Bench


@pytest.mark.nightly
def test_both_ways_are_measured() -> None:
    """Each kind of work has a time for HTTP and for gRPC, and their ratio."""
    with tempfile.TemporaryDirectory() as directory:
        (table,) = grpc.measure(
            Bench(directory=Path(directory), progress=print, share=0.05), existing_count=20
        )

    assert [row.unit for row in table.rows] == ["s", "x"] * 3
    assert all(value for row in table.rows for value in row.values)
