"""Which pods have addresses of a daemon that has lost its disk."""

from __future__ import annotations

from typing import Any

import pytest

from weaveipam.controller.nodes.old_pods import pods_of
from weaveipam.kube.pod_addresses import NETWORK_STATUS

RUNS: list[Any] = [
    {"range": "10.32.0.0/25", "owner": "a", "owner_incarnation": "01"},
    {"range": "10.32.0.128-10.32.0.200", "owner": "a", "owner_incarnation": "02"},
    {"range": "fd00::/120", "owner": "a", "owner_incarnation": "01"},
]


@pytest.mark.parametrize(
    ("ips", "more", "is_old"),
    [
        (["10.32.0.5"], {}, True),
        (["10.32.0.130"], {}, False),
        (["10.32.0.130", "fd00::5"], {}, True),
        ([], {}, False),
        (["10.32.0.5"], {"phase": "Succeeded"}, False),
        (["10.32.0.5"], {"hostNetwork": True}, False),
        (["192.0.2.1"], {"multus": '[{"name": "lan"}, {"ips": ["10.32.0.6"]}]'}, True),
        (["192.0.2.1"], {"multus": "[1"}, False),
        (["10.32.0.5"], {"multus": '{"ips": 1}'}, True),
    ],
)
def test_a_pod_counts_while_it_can_use_an_address(ips: list[str], more: dict[str, Any], is_old: bool) -> None:
    """
    A pod counts while it can use an address, also on a secondary interface.

    Bad annotations are ignored.
    """
    annotations = {NETWORK_STATUS: more["multus"]} if "multus" in more else None
    pod = {
        "metadata": {"namespace": "shop", "name": "web", "annotations": annotations},
        "spec": {"hostNetwork": more.get("hostNetwork")},
        "status": {"phase": more.get("phase", "Running"), "podIPs": [{"ip": ip} for ip in ips]},
    }

    assert (["shop/web"] if is_old else []) == pods_of("a#01", [pod], RUNS)
