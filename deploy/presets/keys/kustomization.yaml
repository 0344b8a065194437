# Makes the daemons use the encryption keys in your Secret `weaveipam-keys`, instead of generating a key.
# Uncomment this component in your copy of deploy/presets/own. docs/security.md explains how to create the
# Secret and rotate keys.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - path: keys.yaml
