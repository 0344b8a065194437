"""Addresses of pods with the `ptp` plugin."""

from __future__ import annotations

from pathlib import Path

import pytest

from cni.codes import CniError
from cni.fields import Block
from cni.gateways import refuse_unrouted, routes_of
from cni.netconf import Network
from ring.address import Family, Range
from weaveipam.core.protocol.values import Allocation, Assigned
from weaveipam.routing.state import State, StateFile

PODS = Assigned("pods", Family.V4, Range(0x0A000005, 0x0A000006), 24, None)
SIX = Assigned("six", Family.V6, Range(0xFD << 120, (0xFD << 120) + 1), 64, None)
BOTH = Allocation("k", "default", (PODS, SIX), durable=False)


def test_every_address_is_routed(tmp_path: Path) -> None:
    """The error names the pool. Other plugins, and hosts without `weaveipam routes`, refuse nothing."""
    ipam = {"type": "weaveipam", "socket": str(tmp_path / "cni.sock")}
    ptp, macvlan = (
        Network("net", "1.0.0", Block({"type": kind, "ipam": ipam})) for kind in ("ptp", "macvlan")
    )
    refuse_unrouted(routes_of(ptp), BOTH)

    running = StateFile(str(tmp_path / "api.sock"))
    assert running.lock()
    running.say(State(ready=True, detail="", prefixes=("10.0.0.0/24", "fd00::/8")))
    refuse_unrouted(routes_of(ptp), BOTH)
    running.say(State(ready=True, detail="", prefixes=("10.0.0.0/24", "fe00::/8")))
    refuse_unrouted(routes_of(macvlan), BOTH)
    with pytest.raises(CniError, match="does not route pool six, so fd00::") as caught:
        refuse_unrouted(routes_of(ptp), BOTH)
    running.say(State(ready=True, detail="", prefixes=("10.0.0.0/24",), unrouted={"six": "hosts have it"}))
    with pytest.raises(CniError, match="could not be reached: hosts have it"):
        refuse_unrouted(routes_of(ptp), BOTH)
    running.close()

    assert "give the pool a gateway if routes.pools has *" in caught.value.details
    assert "name a routed pool" in caught.value.details
