# weaveipam as the pod network, without the NetworkPolicy enforcer that deploy/pod-network adds:
#
#   kubectl apply -k deploy/kubernetes
#
# To change the image, the pod CIDR or other settings, copy deploy/presets/own, as described in
# docs/kubernetes/configuration.md. This directory works with kubectl 1.14 and later.
resources:
  - objects.yaml
  - rbac.yaml
  - config.yaml
  - cluster.yaml
  - service.yaml
  - daemonset.yaml
  - controller.yaml
