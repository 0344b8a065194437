# The daemons start to announce Service addresses as soon as they have these permissions, without a restart.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: weaveipam-announce
  labels:
    app.kubernetes.io/name: weaveipam
rules:
  # To read the addresses to announce.
  - apiGroups: [""]
    resources: [services]
    verbs: [list, watch]
  # To find the nodes with endpoints, the nodes with a daemon, and the API server's addresses.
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
