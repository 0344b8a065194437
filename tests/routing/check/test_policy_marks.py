"""A conflict between the packet marks of Calico and kube-router is found in a real kernel."""

from __future__ import annotations

import shutil
import subprocess
from ipaddress import ip_network

import pytest

from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.segments import Segments
from weaveipam.routing.check.policy_marks import mark_findings

pytestmark = [
    pytest.mark.root,
    pytest.mark.skipif(not all(map(shutil.which, ("nft", "iptables"))), reason="needs nft and iptables"),
]

KUBE_ROUTER = "iptables -N KUBE-ROUTER-FORWARD; iptables -A FORWARD -j KUBE-ROUTER-FORWARD"


def calico(mark: int) -> str:
    """The commands for a forward chain that ends like Calico's, with this accept mark."""
    return f"""
        nft add table ip calico
        nft add chain ip calico filter-FORWARD '{{ type filter hook forward priority 0; }}'
        nft add rule ip calico filter-FORWARD meta mark and {mark} == {mark} counter accept
        nft add rule ip calico filter-FORWARD counter meta mark set mark or {mark}
    """


@pytest.mark.parametrize(
    ("script", "expected"),
    [
        (calico(0x10000) + KUBE_ROUTER, ["policy-mark-conflict"]),
        (calico(0x40000) + KUBE_ROUTER, []),
        (calico(0x10000), []),
        (KUBE_ROUTER, []),
    ],
    ids=["both", "other-mask", "only-calico", "only-kube-router"],
)
def test_only_a_shared_mark_is_reported(segments: Segments, script: str, expected: list[str]) -> None:
    """Only a mark that both enforcers use is reported, and the recommended mask ends the finding."""

    def findings() -> list[str]:
        subprocess.run(["sh", "-ec", script], check=True)
        return [report.kind for report in mark_findings([ip_network("10.32.0.0/13")])]

    assert expected == within(segments.add("a", 0, 1), findings)
