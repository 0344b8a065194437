"""The real kubectl applies the output of `import metallb --templates` to a real API server."""

from __future__ import annotations

import json
import sys
from pathlib import Path

import pytest
import yaml

from simulations.testbeds.metallb import make_object
from simulations.testbeds.third_party import find_supplied
from support.bgp import minimal_crd
from support.kubernetes_page import Kubectl
from weaveipam.integrations.migration.metallb import read_metallb
from weaveipam.kube import frr
from weaveipam.kube.client import Object

pytestmark = pytest.mark.slow

ROUTER: Object = {"myASN": 64512, "peerASN": 64500, "peerAddress": "192.0.2.1"}
SPECS: dict[tuple[str, str], Object] = {
    ("IPAddressPool", "main"): {"addresses": ["198.51.100.0/24", "2001:db8::/120"]},
    ("BFDProfile", "fast"): {
        "receiveInterval": 100,
        "transmitInterval": 100,
        "detectMultiplier": 3,
        "echoInterval": 50,
        "echoMode": False,
        "passiveMode": True,
        "minimumTtl": 254,
    },
    ("BGPPeer", "core"): {
        **ROUTER,
        "routerID": "192.0.2.9",
        "peerPort": 1179,
        "password": "1e3",
        "bfdProfile": "fast",
        "holdTime": "9s",
        "connectTime": "5s",
        "ebgpMultiHop": True,
        "enableGracefulRestart": True,
    },
    ("BGPPeer", "red"): {
        **ROUTER,
        "vrf": "red",
        "dualStackAddressFamily": True,
        "sourceAddress": "192.0.2.9",
        "passwordSecret": {"name": "router", "namespace": "default"},
        "nodeSelectors": [{"matchExpressions": [{"key": "edge", "operator": "Exists"}]}],
    },
    ("BGPPeer", "unnumbered"): {"myASN": 64512, "dynamicASN": "internal", "interface": "eth1"},
    ("BGPAdvertisement", "all"): {"communities": ["64512:7", "large:1:2:3"]},
    ("BGPAdvertisement", "near"): {"localPref": 200, "nodeSelectors": [{"matchLabels": {"near": "y"}}]},
}
"""MetalLB's objects by kind and name. kubectl would read `1e3` and `y` as a number and a boolean."""


def test_the_templates_can_be_applied(any_kubeconfig: Path, tmp_path: Path) -> None:
    """Every field arrives unchanged. The server checks FRR-K8s's schema if the CRD is supplied."""
    user = Kubectl(any_kubeconfig, tmp_path)
    objects = [make_object("metallb.io/v1beta1", *key, spec) for key, spec in SPECS.items()]
    for item in objects:
        item["metadata"]["namespace"] = "default"
    (tmp_path / "metallb.json").write_text(json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))
    crd = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
    crd |= minimal_crd(frr.CONFIGURATIONS)
    if supplied := find_supplied("frr-k8s"):
        crd = yaml.safe_load((supplied / "crd/frrk8s.metallb.io_frrconfigurations.yaml").read_text())
    (tmp_path / "crd.json").write_text(json.dumps(crd))
    user.run("kubectl create -f crd.json && kubectl wait -f crd.json --for condition=Established")

    try:
        command = f"{sys.executable} -m weaveipam import metallb metallb.json --templates 2> notes"
        user.run(f"{command} | kubectl apply --validate=strict -f -")
        stored = json.loads(user.run("kubectl -n default get frrconfigurations -o json"))["items"]
    finally:
        user.run("kubectl delete -f crd.json")

    applied = [
        item["metadata"]["annotations"]["kubectl.kubernetes.io/last-applied-configuration"] for item in stored
    ]
    templates = read_metallb(objects, bgp=True).templates
    assert [item["spec"] for item in templates] == [json.loads(text)["spec"] for text in applied]
    assert "BGPPeer red: sourceAddress" in (tmp_path / "notes").read_text()
