# Installs weaveipam as the pod network of a cluster that has none, with the NetworkPolicy enforcer:
#
#   kubectl apply -k deploy/pod-network
#
# The subdirectories are for distributions. To change the image, the pod CIDR or other settings, copy
# deploy/presets/own, as described in docs/kubernetes/configuration.md.
resources:
  - ../kubernetes
components:
  - ../presets/network-policy
