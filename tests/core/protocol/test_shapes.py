"""The encoding of messages does not change within a wire version."""

from __future__ import annotations

from enum import Enum
from hashlib import blake2b
from typing import Any, get_args, get_origin, get_type_hints

from weaveipam.core.protocol.codec import SCHEMA, WIRE_VERSION
from weaveipam.core.protocol.fields import encoded_fields
from weaveipam.core.protocol.messages.transfer import Need, RefusalReason

SHAPES = {
    1: "0ae1a28d6cee9564",
    2: "11c941f6e7528f51",
    3: "e54d3197e4d425d9",
    4: "dc7b273ff3bbd598",
    5: "84d25961c9a9d91c",
}
"""
Digests of the messages' shapes, by version.

When this test fails a message has changed. If the version has been in a release, raise `WIRE_VERSION`, mark
what is new with it, and add a line here; otherwise put the new digest in place of the old one.
Do the same for a last field that earlier releases may skip; docs/design/compatibility.md says which.
"""
NEVER_SENT = (Need.HEADROOM, RefusalReason.NOT_SELECTED)
"""Values that the codec replaces with those of wire version 5."""


def shape(hint: Any) -> str:
    """How a value of a type is encoded. Names of classes and fields do not matter."""
    arguments = ", ".join(shape(argument) for argument in get_args(hint))
    if arguments:
        # Before Python 3.14, a union has one of two names.
        return f"{get_origin(hint).__name__.replace('UnionType', 'Union')}[{arguments}]"
    if not isinstance(hint, type) or hint.__module__ in {"builtins", "types"}:
        return str(hint)
    if issubclass(hint, Enum):
        return f"{[member.value for member in hint if not any(member is it for it in NEVER_SENT)]}"
    names = getattr(hint, "_fields", None) or [field.name for field in encoded_fields(hint)]
    hints = get_type_hints(hint)
    return f"({', '.join(shape(hints[name]) for name in names)})"


def test_no_message_changes_within_a_version() -> None:
    """No message changes within a wire version, or two releases would reject each other's packets."""
    lines = [f"{tag} {shape(message)}" for tag, message in sorted(SCHEMA.messages.items())]

    assert SHAPES[WIRE_VERSION] == blake2b("\n".join(lines).encode(), digest_size=8).hexdigest()
