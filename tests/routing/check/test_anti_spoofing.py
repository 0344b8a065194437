"""A switch that drops the ARP packets of a Service address is detected, in a real kernel."""

from __future__ import annotations

import shutil
import socket
import subprocess
from ipaddress import ip_address

import pytest

from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.segments import UPLINK, Segments
from weaveipam.routing.check.anti_spoofing import anti_spoofing_findings
from weaveipam.routing.kernel.addresses import SERVICE_METRIC
from weaveipam.routing.model import Device

pytestmark = [
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(not shutil.which("nft"), reason="needs nft"),
]

SERVICE, PEER = "172.30.0.200", "172.30.0.2"
ANNOUNCE = f"ip address add {SERVICE}/24 metric {SERVICE_METRIC} valid_lft 600 preferred_lft 0 dev {UPLINK}"
DROP = "nft 'table bridge port {{ chain pass {{ type filter hook forward priority 0; {} drop; }}; }}'"
CASES = {
    "healthy": ({}, []),
    "port-security": ({"switch": DROP.format(f"arp saddr ip {SERVICE}")}, ["service-address-filtered"]),
    "peer-is-down": ({"b": f"ip link set {UPLINK} down"}, []),
    "ipvs": (
        dict.fromkeys("ab", f"ip link add kube-ipvs0 type bridge; ip a add {SERVICE} dev kube-ipvs0"),
        [],
    ),
}


@pytest.mark.parametrize(("changes", "expected"), CASES.values(), ids=CASES)
def test_only_a_filter_is_reported(segments: Segments, changes: dict[str, str], expected: list[str]) -> None:
    """A peer that does not respond for another reason than a filter causes no finding."""
    places = {"a": segments.add("a", 0, 1), "b": segments.add("b", 0, 2), "switch": segments.switch}

    def run(place: str, script: str) -> None:
        within(places[place], lambda: subprocess.run(["sh", "-ec", script], check=True))

    def kinds() -> list[str]:
        announced = {ip_address(SERVICE): Device(UPLINK, socket.if_nametoindex(UPLINK))}
        return [report.event for report in anti_spoofing_findings(announced, {ip_address(PEER)})]

    run("a", ANNOUNCE)
    with pytest.raises(ConnectionRefusedError):  # fills the ARP cache, as gossip does
        within(places["a"], lambda: socket.create_connection((PEER, 9)))
    for place, script in changes.items():
        run(place, script)

    assert expected == within(places["a"], kinds)
