"""The encoding of messages does not change by accident."""

from __future__ import annotations

from enum import Enum
from hashlib import blake2b
from typing import Any, get_args, get_origin, get_type_hints

from weaveipam.core.protocol.codec import _MESSAGES
from weaveipam.core.protocol.fields import encoded_fields
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.packed_problem import PackedProblem

SHAPES = "d4a859ffe3c668c2"
"""
The digest of the messages' shapes.

When this test fails, a message has changed. Replace the digest if the change follows the rule in
docs/design/compatibility.md.
"""


def shape(hint: Any) -> str:
    """How a value of a type is encoded. Names of classes and fields do not matter."""
    if hint is Problem:
        return shape(PackedProblem)
    arguments = ", ".join(shape(argument) for argument in get_args(hint))
    if arguments:
        # Before Python 3.14, a union has one of two names.
        return f"{get_origin(hint).__name__.replace('UnionType', 'Union')}[{arguments}]"
    if not isinstance(hint, type) or hint.__module__ in {"builtins", "types"}:
        return str(hint)
    if issubclass(hint, Enum):
        return f"{[member.value for member in hint]}"
    names = getattr(hint, "_fields", None) or [field.name for field in encoded_fields(hint)]
    hints = get_type_hints(hint)
    return f"({', '.join(shape(hints[name]) for name in names)})"


def test_no_message_changes_unnoticed() -> None:
    """A change to a message needs a review, because the previous release must still read it."""
    lines = [f"{tag} {shape(message)}" for tag, message in sorted(_MESSAGES.items())]

    assert SHAPES == blake2b("\n".join(lines).encode(), digest_size=8).hexdigest()
