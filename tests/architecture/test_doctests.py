"""Runs the examples in docstrings. pytest itself collects only those of `ring`, to keep startup fast."""

from __future__ import annotations

import doctest
import importlib
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]

pytestmark = [pytest.mark.sources, pytest.mark.slow]


def test_the_examples_in_docstrings_are_correct() -> None:
    """Each example in the docstrings of the packages prints what it claims."""
    modules = [
        ".".join(path.relative_to(ROOT).with_suffix("").parts)
        for package in ("weaveipam", "cni", "simulations", "tools")
        for path in sorted((ROOT / package).rglob("*.py"))
        if ">>> " in path.read_text()
    ]

    failing = [name for name in modules if doctest.testmod(importlib.import_module(name)).failed]

    assert modules
    assert failing == []
