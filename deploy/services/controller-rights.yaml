# The controller serves Services while this ConfigMap exists. You can add these settings, which are kept when
# you reapply this file:
#
#   without-class: ignore                     leave Services without loadBalancerClass to another controller
#   other-classes: metallb                    also serve Services with these values of loadBalancerClass
#   group-namespaces: purelb, purelb-system   also use ServiceGroups from these namespaces
#   frr-k8s-namespace: metallb-system         the namespace of FRR-K8s, if it is not frr-k8s-system
apiVersion: v1
kind: ConfigMap
metadata:
  name: weaveipam-services
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam-controller
---
# The controller and the daemons record here which addresses Services may get while a node is down.
# Do not edit or delete it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: weaveipam-service-ledger
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam-controller
---
# The controller records here which addresses Services have released, so that a recreated one gets its own.
apiVersion: v1
kind: ConfigMap
metadata:
  name: weaveipam-service-releases
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam-controller
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: weaveipam-services
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam-controller
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [weaveipam-services]
    verbs: [get]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [weaveipam-service-ledger, weaveipam-service-releases]
    verbs: [list, watch, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: weaveipam-services
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam-controller
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: weaveipam-services
subjects:
  - kind: ServiceAccount
    name: weaveipam-controller
    namespace: kube-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: weaveipam-services
  labels:
    app.kubernetes.io/name: weaveipam-controller
rules:
  - apiGroups: [""]
    resources: [services]
    verbs: [list, watch, patch]
  - apiGroups: [""]
    resources: [services/status]
    verbs: [patch]
  # To select pools by namespace labels. The UID of kube-system also marks this cluster's addresses in NetBox.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get, list, watch]
  # To emit events that explain why a Service has no address.
  - apiGroups: [""]
    resources: [events]
    verbs: [create, patch]
  - apiGroups: [purelb.io]
    resources: [servicegroups]
    verbs: [list, watch]
  - apiGroups: [purelb.io]
    resources: [servicegroups/status]
    verbs: [patch]
  # To read which nodes and interfaces announce the addresses of ServiceGroups.
  - apiGroups: [purelb.io]
    resources: [lbnodeagents]
    verbs: [list, watch]
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames: [servicegroups.purelb.io, lbnodeagents.purelb.io]
    verbs: [get, list, watch]
  # To read the NetBox token in the namespace of a ServiceGroup.
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [netbox-client]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: weaveipam-services
  labels:
    app.kubernetes.io/name: weaveipam-controller
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: weaveipam-services
subjects:
  - kind: ServiceAccount
    name: weaveipam-controller
    namespace: kube-system
