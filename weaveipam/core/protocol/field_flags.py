"""
The annotations that control how a field is encoded, for use with `typing.Annotated`.

`ring.limits` has the annotations for size limits, and `codec` explains how to change a message.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import Annotated, TypeAlias

from ring.limits import Between

Sentence: TypeAlias = Annotated[str, Between(0, 1 << 24)]
"""A string field that is large enough to list all members of a large cluster."""


class Flag(Enum):
    """A flag that changes how a field is encoded or hashed."""

    UNHASHED = auto()
    """
    The hash of `ClusterGenesis` (a cluster's initial state) omits the field.

    That hash is the cluster ID, so a new field must not change it.
    """
    UNCOMPARED = auto()
    """`==` ignores the field. This flag is implied by `field(compare=False)`."""
    BULKY = auto()
    """
    The field is a tuple that can have many thousands of entries, and is sent and stored repeatedly.

    Its entries omit trailing fields that have their defaults, and are converted one at a time (see
    `packing`). The same tuple is encoded only once.
    """
