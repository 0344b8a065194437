"""
Prints the test files that are closest to the changes since a commit, for `make test-changed`.

The selection is meant to run in a few minutes, and is not complete. A change to the core can affect every
test, and most slow tests reach the code through other processes, so only CI runs them all.

    python -m tools.affected BASE          the files whose quick tests run
    python -m tools.affected BASE --slow   the files whose slow tests run too
"""

from __future__ import annotations

import math
import re
import subprocess
import sys
from collections.abc import Collection, Iterator, Mapping
from fnmatch import fnmatch
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
ALWAYS = ("tests/architecture/", "tests/tools/")
"""Any change can break a doctest, a rule for the sources, or a generated file."""
USERS_MAX = 12
"""The most test files that are selected because they use one changed file. Some modules have hundreds."""
_SUPPORT = "tests/lib/"
_PACKAGES = ("cni", "ring", "simulations", "tools", "weaveipam")


def nearby_tests(changed: Collection[str]) -> list[str]:
    """
    Returns the test files whose quick tests run for some changed or deleted files.

    These are the tests in each file's directory under `tests`, and those that import it or read it. A module
    that has no test file of its name also selects those of the modules that import it. All paths are relative
    to the checkout.
    """
    if not changed:
        return []
    texts = {str(path.relative_to(ROOT)): path.read_text() for path in (ROOT / "tests").rglob("test_*.py")}
    selected = {test for test in texts if test.startswith(ALWAYS)}
    selected.update(own_tests(changed))
    for path in changed:
        selected.update(_neighbours(path), _sample(_users(path, texts)), _sample(_importers_tests(path)))
    return sorted(selected)


def own_tests(changed: Collection[str]) -> list[str]:
    """Returns the changed test files, and the nearest test file that is named after each changed module."""
    return sorted({test for path in changed if (test := _own_test(path))})


def _own_test(path: str) -> str | None:
    if _is_test(path):
        return path if (ROOT / path).exists() else None
    for directory in _test_directories(path):
        test = directory / f"test_{Path(path).name}"
        if (ROOT / test).exists():
            return str(test)
    return None


def _importers_tests(path: str) -> list[str]:
    """
    Returns the test files that are named after the closest importers of a module that has none of its own.

    The search continues through importers that have no such file either.
    """
    if not path.endswith(".py") or Path(path).parts[0] not in _PACKAGES or _own_test(path):
        return []
    seen, modules = {path}, {path}
    while modules:
        modules = {importer for module in modules for importer in _users(module, _sources())} - seen
        if tests := own_tests(modules):
            return tests
        seen |= modules
    return []


@cache
def _sources() -> dict[str, str]:
    """Returns the text of each module outside `tests`, by path."""
    paths = (path for package in _PACKAGES for path in (ROOT / package).rglob("*.py"))
    return {str(path.relative_to(ROOT)): path.read_text() for path in paths}


def _is_test(path: str) -> bool:
    return path.startswith("tests/") and fnmatch(Path(path).name, "test_*.py")


def _test_directories(path: str) -> Iterator[Path]:
    """Yields the directory under `tests` that mirrors a file's directory, and then its parents."""
    for directory in Path(path.removeprefix("weaveipam/").removeprefix("tests/")).parents:
        yield "tests" / directory


def _neighbours(path: str) -> list[str]:
    """Returns the tests in the nearest directory that mirrors a source file, a fixture or test data."""
    if _is_test(path) or path.endswith(".md"):
        return []
    for directory in _test_directories(path):
        if tests := list((ROOT / directory).glob("test_*.py")):
            return [str(test.relative_to(ROOT)) for test in tests]
    return []


def _users(path: str, texts: Mapping[str, str]) -> list[str]:
    """Returns those of `texts` that import a module, or that contain the name of a page of the manual."""
    if path.endswith(".py"):
        pattern = _import_pattern(path)
    elif path == "README.md" or fnmatch(path, "docs/*.md"):
        pattern = re.compile(re.escape(f'{Path(path).name}"'))
    else:
        return []
    return sorted(test for test, text in texts.items() if pattern.search(text))


def _sample(tests: list[str]) -> list[str]:
    """Returns at most `USERS_MAX` tests, at even intervals so that they come from many directories."""
    if len(tests) <= USERS_MAX:
        return tests
    return tests[:: math.ceil(len(tests) / USERS_MAX)]


def _import_pattern(path: str) -> re.Pattern[str]:
    module = path.removeprefix(_SUPPORT).removesuffix(".py").removesuffix("/__init__").replace("/", ".")
    package, _, name = map(re.escape, module.rpartition("."))
    return re.compile(rf"from {package}(\.{name}\b| import (\([^)]*|.*)\b{name}\b)")


def changed_files(base: str, checkout: Path = ROOT) -> list[str]:
    """Returns the files that differ between a commit and the working tree, including untracked ones."""
    commands = (
        ["git", "diff", "-z", "--name-only", "--no-renames", base, "--"],
        ["git", "ls-files", "-z", "--others", "--exclude-standard"],
    )
    return "".join(subprocess.check_output(it, cwd=checkout, text=True) for it in commands).split("\0")[:-1]


if __name__ == "__main__":
    select = own_tests if "--slow" in sys.argv[2:] else nearby_tests
    for test_file in select(changed_files(sys.argv[1])):
        print(test_file)
