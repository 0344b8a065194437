# With these rights, the daemons begin to announce the addresses of Services.  They need no restart.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: weaveipam-announce
  labels:
    app.kubernetes.io/name: weaveipam
rules:
  # To know the addresses.
  - apiGroups: [""]
    resources: [services]
    verbs: [list, watch]
  # To know which nodes have endpoints, which have a daemon, and the addresses of the API server.
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: weaveipam-announce
  labels:
    app.kubernetes.io/name: weaveipam
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: weaveipam-announce
subjects:
  - kind: ServiceAccount
    name: weaveipam
    namespace: kube-system
