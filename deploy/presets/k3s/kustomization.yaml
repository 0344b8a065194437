# For K3s. Start its servers with `--flannel-backend=none`.
# The pool uses K3s's default pod CIDR.
resources:
  - ../../kubernetes
configMapGenerator:
  - name: weaveipam
    namespace: kube-system
    behavior: merge
    files: [config.toml]
generatorOptions:
  disableNameSuffixHash: true
