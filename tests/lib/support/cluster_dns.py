"""CoreDNS as the name server of a test cluster whose `Variant` has `has_dns`."""

from __future__ import annotations

from pathlib import Path

import pytest

from simulations.testbeds.kubernetes.layout import DNS_ADDRESS
from simulations.testbeds.kubernetes.programs import find, program
from support.kubernetes_page import User
from support.product_images import load_image

needs_coredns = pytest.mark.skipif(not find("coredns"), reason="coredns is missing: make kubernetes")

_IMAGE = "registry.example.org/coredns:test"
_MANIFESTS = f"""
apiVersion: v1
kind: ServiceAccount
metadata: {{name: coredns, namespace: kube-system}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {{name: coredns}}
roleRef: {{apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}}
subjects: [{{kind: ServiceAccount, name: coredns, namespace: kube-system}}]
---
apiVersion: v1
kind: ConfigMap
metadata: {{name: coredns, namespace: kube-system}}
data:
  Corefile: |
    . {{
      ready
      kubernetes cluster.local in-addr.arpa ip6.arpa {{
        pods insecure
      }}
    }}
---
apiVersion: apps/v1
kind: Deployment
metadata: {{name: coredns, namespace: kube-system}}
spec:
  replicas: 2
  selector: {{matchLabels: {{k8s-app: kube-dns}}}}
  template:
    metadata: {{labels: {{k8s-app: kube-dns}}}}
    spec:
      serviceAccountName: coredns
      dnsPolicy: Default
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - {{topologyKey: kubernetes.io/hostname, labelSelector: {{matchLabels: {{k8s-app: kube-dns}}}}}}
      containers:
        - name: coredns
          image: {_IMAGE}
          args: [-conf, /etc/coredns/Corefile]
          readinessProbe: {{httpGet: {{path: /ready, port: 8181}}, periodSeconds: 2, timeoutSeconds: 10}}
          volumeMounts: [{{name: config, mountPath: /etc/coredns}}]
      volumes: [{{name: config, configMap: {{name: coredns}}}}]
---
apiVersion: v1
kind: Service
metadata: {{name: kube-dns, namespace: kube-system, labels: {{k8s-app: kube-dns}}}}
spec:
  clusterIP: {DNS_ADDRESS}
  selector: {{k8s-app: kube-dns}}
  ports: [{{name: dns, port: 53, protocol: UDP}}, {{name: dns-tcp, port: 53}}]
"""


def start_cluster_dns(user: User) -> None:
    """Starts two name servers on different nodes, and waits until they are ready."""
    load_image(user, _IMAGE, [Path(program("coredns"))], {})
    user.apply(_MANIFESTS)
    user.run("kubectl -n kube-system rollout status deployment/coredns --timeout=5m")
