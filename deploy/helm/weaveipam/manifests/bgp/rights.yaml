# This Role owns the FRRConfigurations that the daemons write, so deleting it withdraws all their routes.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: weaveipam-bgp
  namespace: frr-k8s-system
  labels:
    app.kubernetes.io/name: weaveipam
rules:
  # To read the templates, and to write each node's copies.
  - apiGroups: [frrk8s.metallb.io]
    resources: [frrconfigurations]
    verbs: [list, watch, create, patch, delete]
  # To report sessions that are down.
  - apiGroups: [frrk8s.metallb.io]
    resources: [bgpsessionstates]
    verbs: [list, watch]
  # To make this Role the owner of a copy.
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [roles]
    resourceNames: [weaveipam-bgp]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: weaveipam-bgp
  namespace: frr-k8s-system
  labels:
    app.kubernetes.io/name: weaveipam
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: weaveipam-bgp
subjects:
  - kind: ServiceAccount
    name: weaveipam
    namespace: kube-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: weaveipam-bgp-cleanup
  namespace: frr-k8s-system
  labels:
    app.kubernetes.io/name: weaveipam-controller
rules:
  # To delete the copies of deleted Nodes, and to withdraw addresses from a node whose daemon is down.
  - apiGroups: [frrk8s.metallb.io]
    resources: [frrconfigurations]
    verbs: [list, patch, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: weaveipam-bgp-cleanup
  namespace: frr-k8s-system
  labels:
    app.kubernetes.io/name: weaveipam-controller
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: weaveipam-bgp-cleanup
subjects:
  - kind: ServiceAccount
    name: weaveipam-controller
    namespace: kube-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: weaveipam-bgp-status
  labels:
    app.kubernetes.io/name: weaveipam
rules:
  # To report a configuration that FRR-K8s cannot apply. This kind has no namespace, and no passwords.
  - apiGroups: [frrk8s.metallb.io]
    resources: [frrnodestates]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: weaveipam-bgp-status
  labels:
    app.kubernetes.io/name: weaveipam
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: weaveipam-bgp-status
subjects:
  - kind: ServiceAccount
    name: weaveipam
    namespace: kube-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: weaveipam-bgp-endpoints
  labels:
    app.kubernetes.io/name: weaveipam-controller
rules:
  # To see which Services a node can still serve while its daemon is down.
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: weaveipam-bgp-endpoints
  labels:
    app.kubernetes.io/name: weaveipam-controller
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: weaveipam-bgp-endpoints
subjects:
  - kind: ServiceAccount
    name: weaveipam-controller
    namespace: kube-system
