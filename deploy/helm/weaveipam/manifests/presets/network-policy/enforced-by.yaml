# Silences the NetworkPolicy warnings, and makes `weaveipam check` monitor the enforcer instead.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: weaveipam
  namespace: kube-system
  annotations:
    weaveipam.io/policies-enforced-by: weaveipam-network-policy
