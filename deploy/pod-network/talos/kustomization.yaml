# The preset talos, with the NetworkPolicy enforcer.
resources:
  - ../../presets/talos
components:
  - ../../presets/network-policy
