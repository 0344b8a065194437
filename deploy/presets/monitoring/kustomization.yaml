# Serves metrics for Prometheus. Uncomment this component in your copy of deploy/presets/own.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - path: metrics.yaml
