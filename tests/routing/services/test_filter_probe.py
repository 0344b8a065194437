"""A switch that drops the ARP packets of a Service address is detected, in a real kernel."""

from __future__ import annotations

import shutil
import subprocess
from ipaddress import ip_address

import pytest

from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.segments import UPLINK, Segments
from weaveipam.routing.services.driver.filter_probe import find_filtered
from weaveipam.routing.services.messages import ProbeFilter

pytestmark = [
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(not shutil.which("nft"), reason="needs nft"),
]

OWN, PEER, *SERVICES = (ip_address(f"172.30.0.{number}") for number in (1, 2, 200, 201))
DROP = "nft 'table bridge port {{ chain pass {{ type filter hook forward priority 0; {} drop; }}; }}'"
CASES = {
    "healthy": ({}, []),
    "one-address": ({"switch": DROP.format(f"arp saddr ip {SERVICES[0]}")}, SERVICES[:1]),
    "port-security": ({"switch": DROP.format("arp saddr ip 172.30.0.200/31")}, SERVICES),
    "peer-is-down": ({"b": f"ip link set {UPLINK} down"}, None),
}


@pytest.mark.parametrize(("changes", "expected"), CASES.values(), ids=CASES)
def test_only_a_filter_is_reported(segments: Segments, changes: dict[str, str], expected: object) -> None:
    """A peer that does not respond for another reason than a filter proves nothing."""
    places = {"a": segments.add("a", 0, 1), "b": segments.add("b", 0, 2), "switch": segments.switch}

    def run(place: str, script: str) -> None:
        within(places[place], lambda: subprocess.run(["sh", "-ec", script], check=True))

    run("b", f"ip link set {UPLINK} address 02:00:00:00:00:02")
    for place, script in changes.items():
        run(place, script)

    probe = ProbeFilter(UPLINK, SERVICES, OWN, {PEER: "02:00:00:00:00:02"})
    assert expected == within(places["a"], lambda: find_filtered(probe))
