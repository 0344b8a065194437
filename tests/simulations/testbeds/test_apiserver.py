"""An API server that is reset keeps nothing of the previous test."""

from __future__ import annotations

from pathlib import Path

import pytest

from simulations.testbeds.apiserver import ApiServer
from support.kubernetes_page import ROOT, Kubectl

CHANGES = f"""
kubectl create -f {ROOT}/deploy/claims/metal3.yaml
kubectl wait --for=condition=Established crd/ippools.ipam.metal3.io
kubectl create -f - <<END
---
{{apiVersion: ipam.metal3.io/v1alpha1, kind: IPPool, spec: {{namePrefix: a}},
  metadata: {{name: a, finalizers: [example.org/keep]}}}}
END
kubectl create service nodeport web --tcp=80 --node-port=30080
kubectl create service clusterip db --tcp=80 --clusterip=10.96.0.80
kubectl label namespace default changed=yes
kubectl delete clusterrole view
"""
STATE = "kubectl api-versions; kubectl get crd,service,clusterrole -o name; kubectl get ns -l changed"


@pytest.mark.slow
def test_a_reset_undoes_all_changes(own_api_server: ApiServer, tmp_path: Path) -> None:
    """CRDs, objects with finalizers, node ports and cluster IPs are gone, and built-in objects are back."""
    user = Kubectl(own_api_server.kubeconfig, tmp_path)
    before = user.run(STATE)
    user.run(CHANGES)

    own_api_server.reset()

    assert before == user.run(STATE)
    user.run(CHANGES)
