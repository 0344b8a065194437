# The preset k3s, with the NetworkPolicy enforcer.
resources:
  - ../../presets/k3s
components:
  - ../../presets/network-policy
