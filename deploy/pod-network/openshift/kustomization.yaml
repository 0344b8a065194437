# The preset openshift, with the NetworkPolicy enforcer.
resources:
  - ../../presets/openshift
components:
  - ../../presets/network-policy
