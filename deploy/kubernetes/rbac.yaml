# RBAC permissions for the daemons. They use the API server to discover each other, and to read the labels and
# annotations of pods. They keep allocating addresses while it is unreachable.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: weaveipam
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: weaveipam
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam
rules:
  # To discover the other daemons.
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list]
  # To learn how many daemons to expect, because a new cluster waits for all of them.
  # Also to tell a rollout from an uninstall, after which the firewall rules for Services expire.
  - apiGroups: [apps]
    resources: [daemonsets]
    resourceNames: [weaveipam]
    verbs: [get]
  # To elect the daemon that bootstraps the cluster. Daemons cannot create or delete this ConfigMap.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [weaveipam-cluster]
    verbs: [get, update]
  # To record a new daemon's Node, in case the Node is deleted while no controller is running.
  # `check` reads it to recognize a scale-down.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [weaveipam-nodes]
    verbs: [get, patch]
  # To share the gossip encryption key.
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [weaveipam-gossip]
    verbs: [get, update]
  # For `weaveipam check`: whether the controller has a leader. The founder records that it has had none.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [weaveipam-controller]
    verbs: [get]
  # For `weaveipam check`: whether the kube-router of release 0.13 is still installed.
  - apiGroups: [apps]
    resources: [daemonsets]
    resourceNames: [weaveipam-network-policy]
    verbs: [get]
  # For `weaveipam check`: whether the controller is scaled to 0.
  - apiGroups: [apps]
    resources: [deployments]
    resourceNames: [weaveipam-controller]
    verbs: [get]
  # For `weaveipam check`: which Services the controller serves, and why a pool change is not applied.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [weaveipam-services, weaveipam-pools]
    verbs: [get]
  # To tell the controller whether other clients use a pool for Services. If deploy/services is not applied,
  # the daemon must be able to see that this ConfigMap does not exist.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [weaveipam-service-ledger]
    verbs: [patch]
  # To explain why a pod gets no address on a secondary network. The ConfigMap's absence shows that
  # deploy/secondary-networks is not applied, so this rule cannot be part of that component.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [weaveipam-secondary-networks]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: weaveipam
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: weaveipam
subjects:
  - kind: ServiceAccount
    name: weaveipam
    namespace: kube-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: weaveipam
  labels:
    app.kubernetes.io/name: weaveipam
rules:
  # To read the node's labels, and to let a daemon that has left rejoin when its Node is recreated.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list, watch]
  # To select pools by the labels and annotations of pods, and to identify the clients of the gRPC server.
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch]
  # To warn about pods that lost a sticky address, and to report why a node is waiting for its daemon, and
  # which node announces a Service.
  - apiGroups: [""]
    resources: [events]
    verbs: [create, patch]
  # To read the IPAMClaims of virtual machines with persistent IPs.
  - apiGroups: [k8s.cni.cncf.io]
    resources: [ipamclaims]
    verbs: [get]
  # To record those IPs in the IPAMClaims.
  - apiGroups: [k8s.cni.cncf.io]
    resources: [ipamclaims/status]
    verbs: [patch]
  # To detect when deploy/services or deploy/presets/network-policy is applied or deleted.
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [clusterrolebindings]
    resourceNames: [weaveipam-announce, weaveipam-enforce]
    verbs: [get, list, watch]
  # For `weaveipam check`: NetworkPolicies that are not enforced.
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [list]
  # To reject a new range that contains cluster IPs.
  - apiGroups: [networking.k8s.io]
    resources: [servicecidrs]
    verbs: [list]
  # For `weaveipam check`: Services that are pending or have a duplicate IP.
  # Do not add `watch`, because that makes the daemons announce Services.
  - apiGroups: [""]
    resources: [services]
    verbs: [list]
  # For `weaveipam check`: why the kubelet cannot set up a pod's network.
  - apiGroups: [""]
    resources: [events]
    verbs: [list]
  # To select pools by the labels and annotations of namespaces. The UID of the daemons' namespace also shows
  # whether a host's state comes from another Kubernetes cluster.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: weaveipam
  labels:
    app.kubernetes.io/name: weaveipam
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: weaveipam
subjects:
  - kind: ServiceAccount
    name: weaveipam
    namespace: kube-system
---
# For people, not for the daemons. Nothing is bound to it: see docs/shared-cluster.md.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: weaveipam-pool-viewer
  labels:
    app.kubernetes.io/name: weaveipam
rules:
  # To see which pools exist, whom they serve, and how full they are.
  - apiGroups: [weaveipam.io]
    resources: [weavepools, weavereservations]
    verbs: [get, list, watch]
