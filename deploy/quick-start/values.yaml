# Helm values for the quick start: LoadBalancer Services beside the cluster's own pod network.
podNetwork:
  enabled: false
services:
  enabled: true
  # A small cluster may have only control plane nodes.
  announceFromControlPlane: true
  pools:
    # The Helm command adds the ranges.
    - name: lan
      services: layer2
