"""
Describes where a test daemon runs on this machine: its gossip endpoints and its network namespace.

`relay` and `namespaces` both implement the `Network` protocol, which assigns a `Place` to each daemon.
"""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple, Protocol, TypeVar

from pyroute2 import netns

T = TypeVar("T")

GOSSIP_PORT = 6783


class Place(NamedTuple):
    """The gossip endpoints and network namespace of one daemon."""

    bind: str
    """The endpoint on which the daemon listens, as `HOST:PORT`."""
    advertise: str
    """The endpoint at which peers reach the daemon, as `HOST:PORT`. If it is empty, the daemon chooses."""
    namespace: str | None
    """The name of the daemon's network namespace, or None for the namespace of this process."""


class Network(Protocol):
    """A test network that connects daemons, and can isolate any one of them from all others."""

    def place(self, name: str) -> Place:
        """Returns where the named daemon runs."""

    def cut(self, name: str) -> None:
        """Blocks all traffic to and from a daemon, and breaks its connections."""

    def heal(self, name: str) -> None:
        """Reconnects a daemon that `cut` has isolated."""


def within(namespace: str | None, job: Callable[[], T]) -> T:
    """
    Calls `job` on a temporary thread inside a network namespace, and returns its result.

    Any processes and sockets that the job creates stay in that namespace permanently. If `namespace` is None,
    the job is called directly.

    Raises:
        OSError: the namespace does not exist, or cannot be entered. The job was not run.
    """
    if namespace is None:
        return job()
    # The thread never leaves the namespace, so it must not be reused.
    with ThreadPoolExecutor(max_workers=1) as executor:
        executor.submit(netns.setns, namespace, 0).result()
        return executor.submit(job).result()
