# Enforces NetworkPolicies with kube-router. See docs/security.md.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - kube-router.yaml
patches:
  - path: enforced-by.yaml
