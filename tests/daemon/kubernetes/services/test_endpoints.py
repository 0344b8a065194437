"""What the daemon keeps of an EndpointSlice."""

from __future__ import annotations

from weaveipam.daemon.kubernetes.services.endpoints import SERVICE_NAME, reduce_slice


def checksum(*numbers: int, port: int = 80, is_ready: bool = True) -> int:
    """The checksum of the ready endpoints in a slice whose endpoints are all on one node."""
    metadata = {"name": "a", "namespace": "b", "uid": "c", "resourceVersion": "1"}
    endpoints = [
        {"addresses": [f"10.32.0.{number}"], "nodeName": "n", "conditions": {"ready": is_ready}}
        for number in numbers
    ]
    item = {"metadata": {**metadata, "labels": {SERVICE_NAME: "a"}}, "endpoints": endpoints}
    return int(sum(reduce_slice({**item, "ports": [{"port": port}]})["ready"].values()))


def test_the_checksum_follows_the_rules_of_kube_proxy() -> None:
    """The checksum depends on the ready addresses and the ports, but not on their order or their slices."""
    assert checksum(1, 2) == checksum(2, 1) == checksum(1) + checksum(2) + checksum(3, is_ready=False)
    assert checksum(1, 2) not in {checksum(1, 3), checksum(1), checksum(1, 2, port=81)}
