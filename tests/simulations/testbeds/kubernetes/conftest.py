"""Fixtures for tests with real clusters."""

from __future__ import annotations

import pytest

from simulations.testbeds.kubernetes.programs import why_unavailable


@pytest.fixture
def kubernetes_machine() -> None:
    """Skips the test, with the reason, if this machine cannot start a cluster."""
    reason = why_unavailable()
    if reason is not None:
        pytest.skip(reason)
