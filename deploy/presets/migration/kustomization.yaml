# Runs beside the old pod network during a live migration: new pods use weaveipam only on nodes with the label
# weaveipam.io/pod-network=true. Follow docs/migration/live.md before you add this component.
# List it after ../network-policy, because it patches that component too.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - path: daemonset.yaml
  # With a target, the patch is skipped if there is no enforcer.
  - path: enforcer.yaml
    target:
      kind: DaemonSet
      name: weaveipam-network-policy
