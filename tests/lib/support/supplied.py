"""Skips the tests whose third-party binaries are not supplied."""

from __future__ import annotations

from pathlib import Path

import pytest

from simulations.testbeds.third_party import VARIABLE, find_supplied


def supplied(name: str) -> Path:
    """Returns the path of a supplied binary, and skips the test if the binary is missing."""
    if (path := find_supplied(name)) is None:
        pytest.skip(f"${VARIABLE} must be set to a directory that contains {name}")
    return path
