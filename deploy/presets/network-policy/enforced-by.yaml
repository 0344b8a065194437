# Only for the daemons and the controller of release 0.13, which would otherwise warn about every
# NetworkPolicy during an upgrade. This release ignores the value.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: weaveipam
  namespace: kube-system
  annotations:
    weaveipam.io/policies-enforced-by: weaveipam-network-policy
