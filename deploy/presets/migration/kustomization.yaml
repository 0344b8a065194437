# Runs beside the old pod network during a live migration: new pods use weaveipam only on nodes with the label
# weaveipam.io/pod-network=true. Follow docs/migration/live.md before you add this component.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - path: daemonset.yaml
