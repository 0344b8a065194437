"""
Rules for the sources, checked by reading them.

Each test lists all violations of a rule.
"""

from __future__ import annotations

import ast
import re
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]

pytestmark = pytest.mark.sources

PACKAGES = ("ring", "weaveipam", "cni", "simulations")

LINE_COLUMNS_MAX = 110
"""The same limit as for ruff, which checks only Python."""

FUNCTION_LINES_MAX = 70
"""TigerBeetle's limit. The aim is 40. Split a function that no longer fits a screen."""

ESSENTIAL = {
    *("agent", "routes", "controller", "docker", "grpc", "netbox", "demo", "simulator"),
    *("command", "http", "python", "cni", "main plugin", "page", "fill", "import", "chart"),
    *("pod annotations", "weavepool", "service", "machine claim", "network instance"),
}
"""The processes and the ways in. `make test` runs a real test of each."""


def modules() -> list[Path]:
    """The sources of all packages, sorted."""
    return sorted(path for package in PACKAGES for path in (ROOT / package).rglob("*.py"))


def checks() -> list[Path]:
    """All Python files below tests/, sorted."""
    return sorted((ROOT / "tests").rglob("*.py"))


def texts() -> list[Path]:
    """All text files in the sources, except prose and lock files."""
    other = [ROOT / "Makefile", ROOT / ".ci" / "run", ROOT / "hatch_build.py"]
    other += [path for folder in ("cni", "deploy") for path in (ROOT / folder).rglob("*") if path.is_file()]
    return [path for path in [*modules(), *checks(), *other] if path.exists() and is_text(path)]


def is_text(path: Path) -> bool:
    """Whether a file is part of the sources, and not prose, a cache or a built program."""
    return path.suffix not in {".pyc", ".md"} and path.parent.name != "bin"


def statements(path: Path) -> list[ast.stmt]:
    """All statements in a file, at any depth. Unlike `ast.walk`, this spends no time on expressions."""
    nodes: list[ast.AST] = [ast.parse(path.read_text())]
    for node in nodes:
        nodes += (child for child in ast.iter_child_nodes(node) if not isinstance(child, ast.expr))
    return [node for node in nodes if isinstance(node, ast.stmt)]


def imported(path: Path) -> Iterator[str]:
    """All modules that a file may import. For `from a import b`, these are a and a.b."""
    for node in statements(path):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom) and node.module is not None:
            yield node.module
            yield from (f"{node.module}.{alias.name}" for alias in node.names)


def places(pattern: re.Pattern[str]) -> list[str]:
    """All matches of a pattern in `texts()`, as `file:line: text`."""
    return [
        f"{path.relative_to(ROOT)}:{number}: {line.strip()}"
        for path in texts()
        for number, line in enumerate(path.read_text().splitlines(), 1)
        if pattern.search(line)
    ]


def test_make_test_has_a_real_test_of_each_process() -> None:
    """Each process has a test with the `essential` marker, and the marker specifies no other name."""
    marker = re.compile(r'pytest\.mark\.essential\("([a-z ]+)"\)')

    assert {name for path in checks() for name in marker.findall(path.read_text())} == ESSENTIAL


def test_tests_say_the_property() -> None:
    """Every test function has a docstring."""
    silent = [
        f"{path.relative_to(ROOT)}:{node.lineno} {node.name}"
        for path in checks()
        for node in statements(path)
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
        and node.name.startswith("test_")
        and path.name.startswith("test_")
        and not ast.get_docstring(node)
    ]

    assert silent == []


def test_functions_fit_a_screen() -> None:
    """No function is longer than FUNCTION_LINES_MAX, docstring included."""
    long = [
        f"{path.relative_to(ROOT)}:{node.lineno} {node.name}: {lines} lines"
        for path in [*modules(), *checks()]
        for node in statements(path)
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
        and (lines := (node.end_lineno or node.lineno) - node.lineno + 1) > FUNCTION_LINES_MAX
    ]

    assert long == []


def test_lines_are_short() -> None:
    """Lines are short in all languages. Only a line with the reason for a silenced check may be longer."""
    assert places(re.compile(rf"^(?!.*# (noqa|type):).{{{LINE_COLUMNS_MAX + 1},}}$")) == []


def test_every_silenced_check_has_a_reason() -> None:
    """Each `noqa` names its rule, and has the reason on the same line."""
    bare = re.compile(r"#\s*no" + r"qa(?!: [A-Z]+\d+(, ?[A-Z]+\d+)*[\s#-]+\w+)")

    assert places(bare) == []


def test_every_unchecked_type_is_named() -> None:
    """Each ignored type error is named."""
    bare = re.compile(r"#\s*type:\s*ig" + r"nore(?!\[)")

    assert places(bare) == []


def test_nothing_is_mocked() -> None:
    """Tests pass doubles as arguments, and replace no part of the program."""
    mocking = [
        f"{path.relative_to(ROOT)}: {name}"
        for path in checks()
        for name in imported(path)
        if name in {"mock", "unittest.mock", "pytest_mock"} or name.startswith(("mock.", "unittest.mock."))
    ]

    assert mocking == []
    assert places(re.compile(r"monkeypatch\.(set" + r"attr|set" + r"item)")) == []


def test_tests_are_no_package() -> None:
    """There is no `__init__.py` below tests/. With one, tests/ring would hide the package ring."""
    assert list((ROOT / "tests").rglob("__init__.py")) == []


def test_every_dependency_is_justified() -> None:
    """docs/design/dependencies.md has one line for each package in pyproject.toml, and no others."""
    document = tomllib.loads((ROOT / "pyproject.toml").read_text())
    asked = [*document["project"]["dependencies"], *document["build-system"]["requires"]]
    asked += [
        requirement
        for group in document["dependency-groups"].values()
        for requirement in group
        if isinstance(requirement, str)
    ]
    page = (ROOT / "docs" / "design" / "dependencies.md").read_text()
    rows = re.findall(r"^\| ([a-z0-9, -]+) \|", page, re.MULTILINE)

    justified = {name.strip() for row in rows for name in row.split(",")} - {"---"}

    assert {re.split(r"[<>=]", requirement)[0] for requirement in asked} == justified
