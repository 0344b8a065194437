apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: weaveipam-secondary-networks
  labels:
    app.kubernetes.io/name: weaveipam-controller
rules:
  # To create pools for the ranges of NetworkAttachmentDefinitions.
  - apiGroups: [k8s.cni.cncf.io]
    resources: [network-attachment-definitions]
    verbs: [list, watch]
  # To detect whether Multus and whereabouts are installed.
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames:
      - network-attachment-definitions.k8s.cni.cncf.io
      - ippools.whereabouts.cni.cncf.io
    verbs: [get, list, watch]
  # To report conflicts on the NetworkAttachmentDefinition.
  - apiGroups: [""]
    resources: [events]
    verbs: [create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: weaveipam-secondary-networks
  labels:
    app.kubernetes.io/name: weaveipam-controller
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: weaveipam-secondary-networks
subjects:
  - kind: ServiceAccount
    name: weaveipam-controller
    namespace: kube-system
---
# The controller publishes the problems of NetworkAttachmentDefinitions here, and daemons report them in the
# errors of pods. The manifest contains the empty object so that it is deleted with this component.
apiVersion: v1
kind: ConfigMap
metadata:
  name: weaveipam-secondary-networks
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam-controller
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: weaveipam-secondary-networks
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam-controller
rules:
  # To publish the problems, and to recreate the ConfigMap if it is deleted.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [weaveipam-secondary-networks]
    verbs: [get, create, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: weaveipam-secondary-networks
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam-controller
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: weaveipam-secondary-networks
subjects:
  - kind: ServiceAccount
    name: weaveipam-controller
    namespace: kube-system
