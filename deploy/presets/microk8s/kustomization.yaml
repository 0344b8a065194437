# For MicroK8s. First remove its Calico from every host, as described in docs/kubernetes/distributions.md.
# `kubectl delete` is not enough, because `microk8s join` would reinstall Calico with the same CIDR.
# Also create /var/snap/microk8s/current/var/lock/no-cert-reissue there, or each new pod restarts MicroK8s.
#
# MicroK8s has its own CNI directories. The pool uses its default pod CIDR.
resources:
  - ../../kubernetes
configMapGenerator:
  - name: weaveipam
    namespace: kube-system
    behavior: merge
    files: [config.toml]
generatorOptions:
  disableNameSuffixHash: true
patches:
  - path: directories.yaml
