# Enforces NetworkPolicies. See docs/network-policy.md.
# `kubectl apply` deletes nothing, so to disable enforcement, remove this component and also run:
#
#   kubectl delete clusterrolebinding,clusterrole weaveipam-enforce
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
  - rbac.yaml
patches:
  - path: enforced-by.yaml
