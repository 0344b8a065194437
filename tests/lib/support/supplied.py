"""Locates the binaries of other products that no package provides, which the person who tests supplies."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

VARIABLE = "THIRD_PARTY_BIN"
"""The environment variable for their directory. CONTRIBUTING.md lists the expected files."""


def supplied(name: str) -> Path:
    """Returns the path of a supplied binary, and skips the test if the binary is missing."""
    directory = os.environ.get(VARIABLE)
    if not directory or not os.access(Path(directory, name), os.X_OK):
        pytest.skip(f"${VARIABLE} must be set to a directory that contains {name}")
    return Path(directory, name).resolve()
