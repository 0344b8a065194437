"""Hosts in network namespaces, for tests that change routes and rules of the kernel."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import TypeVar

import pytest

from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.segments import Segments

T = TypeVar("T")

On = Callable[[Callable[[], T]], T]


@pytest.fixture
def segments() -> Iterator[Segments]:
    """Two segments and a router, without hosts."""
    why = why_unavailable()
    if why is not None:
        pytest.skip(why)
    with Segments(2) as made:
        yield made


@pytest.fixture
def host(segments: Segments) -> str:
    """The namespace of host 1 of segment 0."""
    return segments.add("one", 0, 1)


@pytest.fixture
def on_host(host: str) -> Callable[[Callable[[], T]], T]:
    """Calls a function in the namespace of the fixture `host`."""
    return lambda job: within(host, job)
