apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: weaveipam-privileged
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: system:openshift:scc:privileged
subjects:
  - kind: ServiceAccount
    name: weaveipam
    namespace: kube-system
  - kind: ServiceAccount
    name: weaveipam-controller
    namespace: kube-system
