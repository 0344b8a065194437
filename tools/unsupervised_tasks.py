"""
Rejects the product's code that starts an asyncio task whose failure nobody would notice.

A task must come from an `asyncio.TaskGroup`, or from `weaveipam.system.tasks`. Ruff cannot check that,
because it does not know the type of the object whose `create_task` is called.
"""

from __future__ import annotations

import ast
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
PACKAGES = ("weaveipam", "cni")
SUPERVISOR = ROOT / "weaveipam" / "system" / "tasks.py"
_STARTERS = {"create_task", "ensure_future", "run_coroutine_threadsafe"}


def find_unsupervised(source: str) -> Iterator[int]:
    """Yields the numbers of the lines that start a task outside a task group."""
    nodes = [*ast.walk(ast.parse(source))]
    groups = {*_task_groups(nodes)}
    for node in nodes:
        match node:
            case ast.Attribute(value=owner, attr=name) if name in _STARTERS:
                if ast.unparse(owner) not in groups:
                    yield node.lineno
            case ast.ImportFrom(module="asyncio", names=names) if _STARTERS & {it.name for it in names}:
                yield node.lineno
            case ast.Call(func=function) if ast.unparse(function) == "asyncio.Task":
                yield node.lineno


def _task_groups(nodes: list[ast.AST]) -> Iterator[str]:
    """Yields the variables, attributes and parameters that hold a task group."""
    for node in nodes:
        match node:
            case (
                ast.withitem(context_expr=value, optional_vars=ast.expr() as target)
                | ast.Assign(value=value, targets=[target])
            ) if ast.unparse(value) == "asyncio.TaskGroup()":
                yield ast.unparse(target)
            case ast.arg(arg=name, annotation=ast.expr() as hint) if ast.unparse(hint) == "asyncio.TaskGroup":
                yield name


def main() -> int:
    """Prints each violation, and returns the exit status."""
    paths = (path for package in PACKAGES for path in sorted((ROOT / package).rglob("*.py")))
    found = [
        f"{path.relative_to(ROOT)}:{line}: start this task in a TaskGroup, or with weaveipam.system.tasks\n"
        for path in paths
        if path != SUPERVISOR and "asyncio" in (source := path.read_text())
        for line in find_unsupervised(source)
    ]
    sys.stdout.writelines(found)
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
