apiVersion: argoproj.io/v1alpha1
kind: Application
metadata: {name: weaveipam, namespace: argocd}
spec:
  project: default
  destination: {server: "https://kubernetes.default.svc", namespace: kube-system}
  source:
    repoURL: https://git.example.org/weaveipam.git
    targetRevision: v0.14.0
    path: deploy/helm/weaveipam
    helm:
      valuesObject:
        image: {repository: registry.example.org/weaveipam}
        podNetwork: {enabled: true}
        networkPolicy: {enabled: true}
  syncPolicy:
    automated: {prune: true, selfHeal: true}
