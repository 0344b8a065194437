"""The warning that Calico could choose the tunnel's address, and its advice."""

from __future__ import annotations

import json
import shlex
from ipaddress import ip_address

import pytest

from weaveipam.routing.check.findings import findings_of
from weaveipam.routing.services.calico import Detection, tunnel_findings

TUNNEL = [ip_address("10.245.0.1"), ip_address("fd00:245::1")]


@pytest.mark.parametrize(
    ("method", "is_reported"),
    [
        ("first-found", True),
        ("cidr=10.0.0.0/8", True),
        ("skip-interface=weaveipam0", False),
        ("kubernetes-internal-ip", False),
        ("", False),
    ],
)
def test_the_tunnel_is_reported_if_calico_could_choose_it(method: str, is_reported: bool) -> None:
    """Only a running calico-node whose method matches the tunnel's address causes a finding."""
    findings = findings_of(tunnel_findings([Detection(4, method)], TUNNEL))

    assert ["10.245.0.1"] * is_reported == [finding.subject for finding in findings]


def test_the_advice_replaces_the_method_of_the_operator() -> None:
    """The printed patch is valid JSON, and leaves no other method in the Installation."""
    (finding,) = findings_of(tunnel_findings([Detection(6, "first-found")], TUNNEL))

    (operation,) = json.loads(shlex.split(finding.detail.split("`")[1])[-1])
    path = "/spec/calicoNetwork/nodeAddressAutodetectionV6"
    assert {"op": "add", "path": path, "value": {"kubernetes": "NodeInternalIP"}} == operation
    assert finding.detail.endswith("--node-ip")
