# For Talos. First disable its Flannel, as described in docs/kubernetes/distributions.md.
# The pool uses Talos's default pod CIDR.
#
# Also set `nodeIP.validSubnets` and `cluster.etcd.advertisedSubnets` to the nodes' subnet. Otherwise Talos
# can mistake an address from another pool, or a `local` or `remote` Service address, for the node IP.
resources:
  - ../../kubernetes
configMapGenerator:
  - name: weaveipam
    namespace: kube-system
    behavior: merge
    files: [config.toml]
generatorOptions:
  disableNameSuffixHash: true
