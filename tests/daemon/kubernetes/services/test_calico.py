"""Which autodetections the daemon derives from a Node and its calico-node pod."""

from __future__ import annotations

from typing import Any

import pytest

from weaveipam.daemon.kubernetes.services.calico import addresses_of, detections, environment_of

NODE = {"metadata": {"annotations": {"projectcalico.org/IPv4Address": "192.0.2.1/24"}}}
METHOD = "IP_AUTODETECTION_METHOD"
REFERENCE = {"configMapKeyRef": {"name": "calico-config", "key": "method"}}


def pod(variables: dict[str, Any], *, host_network: bool = True) -> dict[str, Any]:
    """A calico-node pod. A variable whose value is not a string has a `valueFrom`."""
    env = [
        {"name": name, "value" if isinstance(it, str) else "valueFrom": it} for name, it in variables.items()
    ]
    return {"spec": {"hostNetwork": host_network, "containers": [{"name": "calico-node", "env": env}]}}


@pytest.mark.parametrize(
    ("variables", "methods"),
    [
        ({"IP": "autodetect"}, {4: "first-found"}),
        ({"IP": "none", "IP6": "autodetect"}, {6: "first-found"}),
        ({"IP": "autodetect", METHOD: "can-reach=$(NODEIP)"}, {4: "can-reach=$(NODEIP)"}),
        ({"IP": "autodetect", METHOD: "interface=$(UPLINK)"}, {4: "first-found"}),
        ({"IP": "autodetect", METHOD: REFERENCE}, {4: "first-found"}),
        ({"IP": REFERENCE}, {4: "first-found"}),
        ({"IP": {"fieldRef": {"fieldPath": "status.hostIP"}}}, {}),
        ({"IP": ""}, {}),
    ],
)
def test_the_method_comes_from_the_pod(variables: dict[str, Any], methods: dict[int, str]) -> None:
    """A fixed address needs no detection, and a value that cannot be resolved counts as the default."""
    environment = environment_of(pod(variables))
    assert environment is not None

    assert methods == {it["version"]: it["method"] for it in detections(addresses_of(NODE), [environment])}


def test_without_a_pod_the_annotations_count() -> None:
    """
    Without a calico-node pod, the Node's annotations apply and the detection method is unknown.

    A pod outside the host network is not considered Calico's.
    """
    assert environment_of(pod({"IP": "none"}, host_network=False)) is None
    assert [{"version": 4, "method": "", "address": "192.0.2.1"}] == detections(addresses_of(NODE), [])
    assert [] == detections(addresses_of({"metadata": {}}), [])
