"""The names that Python programs can rely on, and the manual about them."""

from __future__ import annotations

import ast
import dataclasses
import inspect
import os
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

import weaveipam
from support.lone_daemon import lone_daemon

MANUAL = Path(__file__).resolve().parents[2] / "docs" / "python.md"
NAMES: list[str] = vars(weaveipam)["__all__"]


def members_of(kind: type) -> Iterator[str]:
    """A line for the constructor, and for each field and public method that a class adds."""
    if dataclasses.is_dataclass(kind):
        yield from (f"{field.name}: {field.type}" for field in dataclasses.fields(kind))
    for name, member in vars(kind).items():
        if isinstance(member, property):
            yield f"{name}: {member.fget.__annotations__['return']}"
        elif inspect.isfunction(member) and (name == "__init__" or not name.startswith("_")):
            if name == "__init__" and not kind.__name__.endswith("Client"):
                continue
            signature = inspect.signature(member)
            yield f"{name} -> {signature.return_annotation}"
            for parameter in list(signature.parameters.values())[1:]:
                keyword = "keyword " if parameter.kind is parameter.KEYWORD_ONLY else ""
                yield f"    {keyword}{parameter}".replace("'", "").replace('"', "")


def listed() -> Iterator[str]:
    """The lines of `public_api.txt`."""
    for name in NAMES:
        kind = getattr(weaveipam, name)
        yield f"{name}({kind.__base__.__name__})"
        if kind is not weaveipam.AsyncClient:
            yield from (f"    {line}" for line in members_of(kind))


def test_names_and_signatures_stay() -> None:
    """
    Public names and signatures are stable, because programs depend on them.

    Add new lines to `public_api.txt`, but change none.
    """
    assert Path(__file__).with_name("public_api.txt").read_text().splitlines() == [*listed()]


def test_both_clients_have_the_same_methods() -> None:
    """`Client` and `AsyncClient` differ only in how they are closed and awaited."""
    lines = "\n".join(members_of(weaveipam.AsyncClient)).replace("aclose", "close").replace("Async", "")

    assert [*members_of(weaveipam.Client)] == lines.splitlines()
    assert inspect.iscoroutinefunction(weaveipam.AsyncClient.allocate)
    assert "ExhaustedError" in str(weaveipam.AsyncClient.allocate.__doc__)


def test_type_checkers_and_help_see_the_same_names() -> None:
    """The package is marked as typed, and its stub imports each name from the module that has it."""
    package = Path(weaveipam.__file__).parent
    stub = ast.parse((package / "__init__.pyi").read_text())
    imports = (node for node in stub.body if isinstance(node, ast.ImportFrom))

    assert {name: getattr(weaveipam, name).__module__ for name in NAMES} == {
        alias.asname: node.module for node in imports for alias in node.names
    }
    assert set(NAMES) <= set(dir(weaveipam))
    assert (package / "py.typed").exists()


def loaded_by(program: str) -> set[str]:
    """The modules that a program adds to a new interpreter."""
    code = f"import sys; before = set(sys.modules); {program}; print(*set(sys.modules) - before)"
    return set(subprocess.check_output([sys.executable, "-c", code], text=True).split())


@pytest.mark.slow
def test_imports_load_only_what_is_used() -> None:
    """`Client` needs only the standard library and nothing of the daemon, and commands need no results."""
    modules = loaded_by("from weaveipam import Client")

    assert {"weaveipam"} == loaded_by("import weaveipam")
    assert {name.partition(".")[0] for name in modules} - sys.stdlib_module_names == {"weaveipam"}
    assert not {"asyncio", "weaveipam.daemon", "weaveipam.core.node"} & modules
    assert "weaveipam.client.results" not in loaded_by("import weaveipam.cli.allocate")


@pytest.mark.slow
def test_the_examples_of_the_manual_work(tmp_path: Path) -> None:
    """The manual's examples print what their comments say. The first one may print any address."""
    program = "\n".join(re.findall(r"```python\n(.*?)```", MANUAL.read_text(), re.DOTALL))
    config = tmp_path / "config.toml"
    config.write_text('[[pool]]\nname = "vms"\nranges = ["10.32.0.0/24"]\nreserve = ["10.32.0.53"]\n')
    with lone_daemon(tmp_path, config=config) as daemon:
        environ = {**os.environ, "WEAVEIPAM_SOCKET": str(daemon.socket)}
        command = [sys.executable, "-W", "error", "-c", program]
        ran = subprocess.run(command, env=environ, capture_output=True, text=True, check=False)

    assert (ran.returncode, ran.stderr) == (0, "")
    first, *others = ran.stdout.splitlines()
    assert first.startswith("10.32.0.")
    assert re.findall(r"print\(.*  # (.*)", program) == others


def test_the_manual_names_each_method_and_error() -> None:
    """The manual mentions each method and error, so that a new one cannot go undocumented."""
    names = [name for name in NAMES if name.endswith("Error")]
    names += [name for name in vars(weaveipam.Client) if not name.startswith("_")]

    assert [name for name in names if not re.search(rf"\b{name}\b", MANUAL.read_text())] == []
