"""The kernel's half of the NetworkPolicy enforcer. See `weaveipam/daemon/kubernetes/policies/README.md`."""
