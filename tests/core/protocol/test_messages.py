"""Messages between daemons."""

from __future__ import annotations

from typing import get_args

from weaveipam.core.protocol import codec
from weaveipam.core.protocol.messages import Message


def test_every_message_can_be_sent() -> None:
    """Each class has a tag."""
    assert {*get_args(Message)} <= {*codec._MESSAGES.values()}
