# The first daemon writes here how the cluster began.  The file has no `data`, so applying it again does not
# change that.
apiVersion: v1
kind: ConfigMap
metadata:
  name: weaveipam-cluster
  namespace: kube-system
  annotations:
    kustomize.toolkit.fluxcd.io/ssa: Merge  # or else Flux removes what you write here with kubectl
  labels:
    app.kubernetes.io/name: weaveipam
---
# The first daemon of a new cluster writes here the key that seals packets.  Applying the file again keeps it.
apiVersion: v1
kind: Secret
metadata:
  name: weaveipam-gossip
  namespace: kube-system
  annotations:
    kustomize.toolkit.fluxcd.io/ssa: Merge  # or else Flux removes what you write here with kubectl
  labels:
    app.kubernetes.io/name: weaveipam
