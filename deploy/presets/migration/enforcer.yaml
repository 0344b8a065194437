# kube-router accepts packets before the old network's policies see them, so it runs only on switched nodes.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: weaveipam-network-policy
  namespace: kube-system
spec:
  template:
    spec:
      nodeSelector:
        weaveipam.io/pod-network: "true"
