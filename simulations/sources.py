"""Identifies the version of the source code, because a seed reproduces a run only with the same code."""

from __future__ import annotations

import hashlib
import shutil
import subprocess
import sys
from collections.abc import Iterable
from functools import cache
from pathlib import Path

HOME = Path(__file__).resolve().parents[1]
PACKAGES = ("ring", "simulations", "weaveipam")
"""The packages that a simulated run executes."""


@cache
def commit() -> str:
    """Returns the Git commit, with `+changes` if more than `docs` is modified. Empty outside a checkout."""
    if not (HOME / ".git").exists() or shutil.which("git") is None:
        return ""
    head = _git("rev-parse", "--short=12", "HEAD")
    return f"{head}+changes" if head and _git("status", "--porcelain", "--", ":!docs") else head


@cache
def identity() -> str:
    """
    Returns the Python version and a hash of all source files.

    Two processes produce the same run from a seed only if this value is the same in both.
    """
    return _describe(path for package in PACKAGES for path in (HOME / package).rglob("*.py"))


@cache
def fingerprint() -> str:
    """Returns the Python version and a hash of all files that tests and benchmarks run."""
    directories = (*PACKAGES, "cni", "deploy", "requirements", "tests", "tools")
    return _describe(
        path
        for directory in directories
        for path in (HOME / directory).rglob("*")
        if path.is_file() and path.suffix not in {".md", ".pyc"}
        if not path.is_relative_to(HOME / "cni" / "bin")
    )


def _describe(files: Iterable[Path]) -> str:
    digest = hashlib.sha256()
    for path in sorted(files):
        digest.update(f"{path.relative_to(HOME)}\n".encode())
        digest.update(hashlib.sha256(path.read_bytes()).digest())
    return f"sources {digest.hexdigest()[:12]} on Python {sys.version_info.major}.{sys.version_info.minor}"


def _git(*arguments: str) -> str:
    result = subprocess.run(["git", *arguments], cwd=HOME, capture_output=True, text=True, check=False)
    return result.stdout.strip() if result.returncode == 0 else ""
