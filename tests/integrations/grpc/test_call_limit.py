"""The limit on calls and streams."""

from __future__ import annotations

import pytest

from weaveipam.client.errors import RefusedError
from weaveipam.integrations.grpc.call_limit import CallLimit


async def test_calls_and_streams_have_separate_limits() -> None:
    """A stream does not take the place of a call, and a call that has ended frees its place."""
    limit = CallLimit(1)
    async with limit.stream():
        for _ in range(2):
            with limit.count("calls"), pytest.raises(RefusedError, match="overloaded: 1 calls"):
                limit.count("calls").__enter__()
