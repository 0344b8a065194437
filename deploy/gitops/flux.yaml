apiVersion: source.toolkit.fluxcd.io/v1
kind: GitRepository
metadata: {name: weaveipam, namespace: flux-system}
spec:
  interval: 10m
  url: https://git.example.org/weaveipam.git
  ref: {tag: v0.14.0}
---
apiVersion: helm.toolkit.fluxcd.io/v2
kind: HelmRelease
metadata: {name: weaveipam, namespace: flux-system}
spec:
  interval: 10m
  chart:
    spec:
      chart: deploy/helm/weaveipam
      sourceRef: {kind: GitRepository, name: weaveipam}
  releaseName: weaveipam
  targetNamespace: kube-system
  storageNamespace: kube-system  # where Helm keeps the history
  install:
    disableWait: true  # a node that is down must not fail a release
  upgrade:
    disableWait: true
    serverSideApply: disabled  # otherwise removed values stay in effect
  driftDetection: {mode: enabled}
  values:
    image: {repository: registry.example.org/weaveipam}
    podNetwork: {enabled: true}
    networkPolicy: {enabled: true}
