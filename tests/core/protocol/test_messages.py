"""Messages between daemons."""

from __future__ import annotations

from typing import get_args

from weaveipam.core.protocol import codec
from weaveipam.core.protocol.messages import Message


def test_every_message_can_be_sent() -> None:
    """Every message class has a tag, so that it can be sent."""
    assert {*get_args(Message)} <= {*codec._MESSAGES.values()}
