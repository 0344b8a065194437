# The first daemon records here how the cluster was bootstrapped. The manifest has no `data`, so reapplying it
# does not overwrite that record.
apiVersion: v1
kind: ConfigMap
metadata:
  name: weaveipam-cluster
  namespace: kube-system
  annotations:
    kustomize.toolkit.fluxcd.io/ssa: Merge  # otherwise Flux reverts changes made with kubectl
    kustomize.toolkit.fluxcd.io/prune: disabled
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
  labels:
    app.kubernetes.io/name: weaveipam
---
# The first daemon of a new cluster stores the gossip encryption key here. Reapplying the file keeps the key.
apiVersion: v1
kind: Secret
metadata:
  name: weaveipam-gossip
  namespace: kube-system
  annotations:
    kustomize.toolkit.fluxcd.io/ssa: Merge  # otherwise Flux reverts changes made with kubectl
    kustomize.toolkit.fluxcd.io/prune: disabled
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
  labels:
    app.kubernetes.io/name: weaveipam
