"""Views of real daemons."""

from __future__ import annotations

from random import Random

import pytest

from ring.address import Family
from ring.ring import Peer
from simulations.simulator.pools import hulls_of
from simulations.testbeds.hosts.host import Host
from simulations.testbeds.hosts.journal import Journal
from simulations.testbeds.hosts.load import Clients
from simulations.testbeds.hosts.observe import poll_views
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.values import RingId

RING = RingId("default", Family.V4)
POOL = parse_pool({"name": "default", "ranges": ["10.32.0.0/26"]})
HULL = hulls_of([POOL])[RING]
FIRST, LAST = HULL.start, HULL.stop - 1
ONE, TWO = Peer("n1", 1), Peer("n2", 2)


@pytest.mark.slow
def test_a_daemon_shows_what_it_has(host: Host) -> None:
    """A view has the daemon's identity, its ring, and the numbers of its free and used addresses."""
    clients = Clients({"n1": host}, Journal(), Random(1))
    clients.burst(2, ["n1"])
    clients.close()
    views, at_once = poll_views([host], (RING,))

    (shown,) = views.values()
    (run,) = shown.rings[RING]
    assert at_once
    assert (run.start, run.stop, run.owner) == (FIRST, LAST + 1, shown.identity)
    assert (shown.free, shown.used, shown.size, len(shown.keys)) == ({"default": 59}, {"default": 2}, 62, 2)
    assert (shown.serving, shown.alive, shown.outgoing, shown.unreachable) == (True, frozenset({"n1"}), 0, 0)


@pytest.mark.nightly
def test_a_dead_daemon_shows_nothing(host: Host) -> None:
    """A daemon that does not respond has no view."""
    host.kill()

    assert poll_views([host], (RING,)) == ({}, True)
