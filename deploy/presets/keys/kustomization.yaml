# Daemons use the keys in your Secret `weaveipam-keys`, instead of a key that they create themselves.
# Uncomment this component in your copy of deploy/presets/own.  docs/security.md describes how to create the
# Secret, and how to change keys.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - path: keys.yaml
