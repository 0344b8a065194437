"""
Changes functions of the running program. Each change is found by its code, not by its line number.

A mutation names a function, and an expression or statement in it. It still applies after the code around it
was moved, formatted or renamed. It fails if the expression or statement is gone.
"""

from __future__ import annotations

import ast
import inspect
import re
import textwrap
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from copy import deepcopy
from dataclasses import dataclass
from pathlib import Path
from types import CodeType, FunctionType


class GoneError(Exception):
    """The code that a mutation changes is missing, or is there more than once."""


@dataclass(frozen=True, slots=True)
class Mutation:
    """
    One change in one function.

    In `old`, each `...` matches any expression. In `new`, each `...` stands for the same expressions, in
    the same order.
    """

    function: Callable[..., object]
    old: str
    """An expression or statement that occurs exactly once in the function."""
    new: str

    def apply(self) -> None:
        """
        Change the function for all its callers in this process.

        Raises:
            GoneError: the function does not have `old`, or has it several times.
        """
        function = _plain(self.function)
        tree = self._changed(function)
        _changed[function] = tree
        module = compile(tree, function.__code__.co_filename, "exec", annotations.compiler_flag)
        codes = (part for part in module.co_consts if isinstance(part, CodeType))
        (function.__code__,) = [code for code in codes if code.co_name != "__annotate__"]  # of Python 3.14

    @contextmanager
    def applied(self) -> Iterator[None]:
        """Change the function only while the context is open."""
        function = _plain(self.function)
        code = function.__code__
        self.apply()
        try:
            yield
        finally:
            function.__code__ = code
            del _changed[function]

    def check(self) -> None:
        """
        Check that the mutation applies, without applying it.

        Raises:
            GoneError: as for `apply`, or `new` uses an attribute of `self` that the module no longer has.
        """
        function = _plain(self.function)
        self._changed(function)
        # Otherwise the changed function would only raise, which can look like the intended defect.
        words = set(re.findall(r"\w+", Path(function.__code__.co_filename).read_text()))
        if gone := set(re.findall(r"\bself\.(\w+)", self.new)) - words:
            raise GoneError(f"{function.__module__} has no {', '.join(sorted(gone))}")

    def _changed(self, function: FunctionType) -> ast.Module:
        tree = deepcopy(_changed[function]) if function in _changed else _source(function)
        replacement = _Replacement(_parsed(self.old), _parsed(self.new))
        replacement.visit(tree)
        if replacement.count != 1:
            where = f"{function.__module__}.{function.__qualname__}"
            raise GoneError(f"`{self.old}` should be once in {where}, and is there {replacement.count} times")
        return ast.fix_missing_locations(tree)


_changed: dict[FunctionType, ast.Module] = {}
"""The current code of changed functions."""


def _plain(function: Callable[..., object]) -> FunctionType:
    """The function without its decorators."""
    plain = inspect.unwrap(getattr(function, "__func__", function))
    assert isinstance(plain, FunctionType)
    return plain


def _source(function: FunctionType) -> ast.Module:
    """
    A module with only this function.

    It has no decorators and defaults, because the function keeps its own.
    """
    lines, first = inspect.getsourcelines(function)
    tree = ast.parse(textwrap.dedent("".join(lines)))
    (definition,) = tree.body
    assert isinstance(definition, ast.FunctionDef | ast.AsyncFunctionDef)
    definition.decorator_list = []
    definition.args.defaults = []
    definition.args.kw_defaults = [None for _ in definition.args.kwonlyargs]
    ast.increment_lineno(tree, first - 1)
    return tree


class _Replacement(ast.NodeTransformer):
    """Replaces one piece of code with another, and counts the replacements."""

    def __init__(self, old: ast.AST, new: ast.AST) -> None:
        self._old = old
        self._new = new
        self.count = 0

    def visit(self, node: ast.AST) -> ast.AST:
        found: list[ast.AST] = []
        if not _matches(self._old, node, found):
            return super().generic_visit(node)
        self.count += 1
        return _Filled(found).visit(self._new)


class _Filled(ast.NodeTransformer):
    """Replaces each `...` with the next expression."""

    def __init__(self, found: list[ast.AST]) -> None:
        self._found = iter(found)

    def visit(self, node: ast.AST) -> ast.AST:
        return next(self._found) if _is_any(node) else super().generic_visit(node)


def _parsed(text: str) -> ast.AST:
    """The only statement of a text, or its expression if the statement is one."""
    (statement,) = ast.parse(text).body
    return statement.value if isinstance(statement, ast.Expr) else statement


def _is_any(node: object) -> bool:
    return isinstance(node, ast.Constant) and node.value is ...


def _matches(pattern: object, node: object, found: list[ast.AST]) -> bool:
    """Whether code matches a pattern. Appends the expression for each `...` to `found`."""
    if _is_any(pattern) and isinstance(node, ast.expr):
        found.append(node)
        return True
    if isinstance(pattern, list) and isinstance(node, list):
        return len(pattern) == len(node) and all(
            _matches(*pair, found) for pair in zip(pattern, node, strict=True)
        )
    if isinstance(pattern, ast.AST) and type(pattern) is type(node):
        return all(
            _matches(getattr(pattern, field, None), getattr(node, field, None), found)
            for field in pattern._fields
        )
    return type(pattern) is type(node) and pattern == node
