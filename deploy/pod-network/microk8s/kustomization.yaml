# The preset microk8s, with the NetworkPolicy enforcer.
resources:
  - ../../presets/microk8s
components:
  - ../../presets/network-policy
