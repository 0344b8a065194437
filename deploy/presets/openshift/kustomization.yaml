# For OpenShift, installed with a `networkType` that it does not recognize. OpenShift always runs Multus,
# which has its own CNI directories. The pool uses OpenShift's default pod CIDR, and permission.yaml allows
# the pods to use the host network.
resources:
  - ../../kubernetes
  - permission.yaml
configMapGenerator:
  - name: weaveipam
    namespace: kube-system
    behavior: merge
    files: [config.toml]
generatorOptions:
  disableNameSuffixHash: true
patches:
  - path: directories.yaml
  - path: ports.yaml
