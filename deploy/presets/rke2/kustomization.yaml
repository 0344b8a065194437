# For RKE2. Start its servers with `cni: none`. RKE2 has the same pod CIDR as K3s.
resources:
  - ../k3s
