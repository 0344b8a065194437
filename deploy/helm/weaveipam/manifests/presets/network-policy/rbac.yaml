# The daemons enforce NetworkPolicies while this ClusterRoleBinding exists. If you delete it, they remove
# their rules. Neither change needs a restart.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: weaveipam-enforce
  labels:
    app.kubernetes.io/name: weaveipam
rules:
  # To read the policies.
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [list, watch]
  # To find the peers that a policy allows.
  - apiGroups: [""]
    resources: [namespaces, pods]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: weaveipam-enforce
  labels:
    app.kubernetes.io/name: weaveipam
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: weaveipam-enforce
subjects:
  - kind: ServiceAccount
    name: weaveipam
    namespace: kube-system
