# The preset rke2, with the NetworkPolicy enforcer.
resources:
  - ../../presets/rke2
components:
  - ../../presets/network-policy
