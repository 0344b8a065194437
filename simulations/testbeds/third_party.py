"""Locates the binaries of other products that no package provides, which the person who tests supplies."""

from __future__ import annotations

import os
from pathlib import Path

VARIABLE = "THIRD_PARTY_BIN"
"""The environment variable for their directory. docs/design/testing.md lists the expected files."""


def find_supplied(name: str) -> Path | None:
    """Returns the path of a supplied binary, or None if it is missing."""
    directory = os.environ.get(VARIABLE)
    if not directory or not os.access(Path(directory, name), os.X_OK):
        return None
    return Path(directory, name).resolve()
