# A template for your own image, pod CIDR and settings. Copy this directory, edit both files, and apply it:
#
#   cp -r deploy/presets/own deploy/presets/mine
#   kubectl apply -k deploy/presets/mine
resources:
  - ../../kubernetes
components:
  # Remove this line if another program enforces NetworkPolicies.
  - ../network-policy
  # - ../keys
  # - ../monitoring
images:
  - name: weaveipam
    newName: weaveipam
    newTag: 0.14.0
configMapGenerator:
  - name: weaveipam
    namespace: kube-system
    behavior: merge
    files: [config.toml]
generatorOptions:
  disableNameSuffixHash: true
