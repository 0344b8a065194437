# The controller reclaims the addresses of deleted nodes, and keeps pools in sync with their WeavePools. It
# runs two replicas, which elect a leader.
#
# The Lease and the ConfigMap are declared here so that they are deleted on uninstall. Reapplying this file
# keeps their contents.
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: weaveipam-controller
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam-controller
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: weaveipam-controller
  labels:
    app.kubernetes.io/name: weaveipam-controller
rules:
  # To detect deleted nodes.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [list, watch]
  # To clear the NetworkUnavailable condition, which another network plugin may have left behind.
  - apiGroups: [""]
    resources: [nodes/status]
    verbs: [patch]
  # To check whether pods still use old addresses on a node whose daemon has lost its disk.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  # To keep WeavePools in sync with the cluster's pools.
  - apiGroups: [weaveipam.io]
    resources: [weavepools]
    verbs: [list, watch, create, patch, delete]
  # To reserve the addresses of WeaveReservations.
  - apiGroups: [weaveipam.io]
    resources: [weavereservations]
    verbs: [list, watch]
  # To report usage, and why a change is pending.
  - apiGroups: [weaveipam.io]
    resources: [weavepools/status, weavereservations/status]
    verbs: [patch]
  # To keep the pools when weaveipam is uninstalled, and to detect IPAMClaims and KubeVirt.
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames:
      - weavepools.weaveipam.io
      - weavereservations.weaveipam.io
      - ipamclaims.k8s.cni.cncf.io
      - virtualmachines.kubevirt.io
      - virtualmachineinstances.kubevirt.io
    verbs: [get]
  # To release the addresses of deleted IPAMClaims.
  - apiGroups: [k8s.cni.cncf.io]
    resources: [ipamclaims]
    verbs: [get, list, watch]
  # To release sticky addresses when their StatefulSet is deleted or scaled down.
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get, list, watch]
  # To release the addresses of deleted virtual machines.
  - apiGroups: [kubevirt.io]
    resources: [virtualmachines, virtualmachineinstances]
    verbs: [get, list, watch]
  # To find NetworkPolicies that are not enforced.
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [list, watch]
  # To report pools that contain cluster IPs.
  - apiGroups: [networking.k8s.io]
    resources: [servicecidrs]
    verbs: [list, watch]
  # To warn about each such policy, and to report the progress of node removals and pool changes.
  - apiGroups: [""]
    resources: [events]
    verbs: [create, patch]
  # To notice without polling when an optional feature is installed. Its own manifest grants `get`, which
  # enables it.
  - apiGroups: [apiextensions.k8s.io]
    resources: [customresourcedefinitions]
    resourceNames:
      - ipamclaims.k8s.cni.cncf.io
      - ipaddressclaims.ipam.cluster.x-k8s.io
      - ipclaims.ipam.metal3.io
      - networkinstances.ipam.resource.nephio.org
      - virtualmachines.kubevirt.io
      - virtualmachineinstances.kubevirt.io
    verbs: [list, watch]
  # To notice when the admission webhook is installed.
  - apiGroups: [admissionregistration.k8s.io]
    resources: [validatingwebhookconfigurations]
    resourceNames: [weaveipam-webhook]
    verbs: [list, watch]
  # To see whether the daemons enforce NetworkPolicies.
  - apiGroups: [rbac.authorization.k8s.io]
    resources: [clusterrolebindings]
    resourceNames: [weaveipam-enforce]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: weaveipam-controller
  labels:
    app.kubernetes.io/name: weaveipam-controller
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: weaveipam-controller
subjects:
  - kind: ServiceAccount
    name: weaveipam-controller
    namespace: kube-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: weaveipam-controller
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam-controller
rules:
  # For leader election. `create` and `patch` let the controller create a missing Lease, because Argo CD does
  # not apply Leases.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [weaveipam-controller]
    verbs: [get, update, create, patch]
  # To record which node each daemon runs on, and which pools were last applied.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [weaveipam-nodes, weaveipam-pools]
    verbs: [get, update, create, patch]
  # To apply changes to the pools in config.toml, and to notice changes to the others without polling.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [weaveipam, weaveipam-nodes, weaveipam-services]
    verbs: [list, watch]
  # To let a new cluster form after all nodes were deleted, and to recognize a new installation.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [weaveipam-cluster]
    verbs: [get, update]
  # To see on which nodes the `routes` container is ready.
  - apiGroups: [""]
    resources: [pods]
    verbs: [watch]
  # To attach events to the DaemonSet, and to see how many nodes should run a daemon.
  - apiGroups: [apps]
    resources: [daemonsets]
    resourceNames: [weaveipam]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: weaveipam-controller
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam-controller
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: weaveipam-controller
subjects:
  - kind: ServiceAccount
    name: weaveipam-controller
    namespace: kube-system
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata:
  name: weaveipam-controller
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam-controller
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: weaveipam-nodes
  namespace: kube-system
  annotations:
    kustomize.toolkit.fluxcd.io/ssa: Merge  # otherwise Flux reverts changes made with kubectl
    kustomize.toolkit.fluxcd.io/prune: disabled
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
  labels:
    app.kubernetes.io/name: weaveipam-controller
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: weaveipam-controller
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam-controller
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/name: weaveipam-controller
  template:
    metadata:
      annotations:
        # Its volumes hold only temporary data, so the pod must not block a scale-down.
        cluster-autoscaler.kubernetes.io/safe-to-evict: "true"
      labels:
        app.kubernetes.io/name: weaveipam-controller
        weaveipam.io/install-mode: pod-network  # contradicts the selector of an add-on
    spec:
      serviceAccountName: weaveipam-controller
      # The controller must work without a pod network, and uses the daemon on its node.
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      priorityClassName: system-cluster-critical
      tolerations:
        - key: node-role.kubernetes.io/control-plane
          operator: Exists
        - key: node-role.kubernetes.io/master
          operator: Exists
        # If all nodes were deleted at once, none becomes Ready until the controller lets a new cluster form.
        - key: node.kubernetes.io/not-ready
          operator: Exists
          effect: NoSchedule
        - key: node.kubernetes.io/network-unavailable
          operator: Exists
          effect: NoSchedule
        # Other pods are evicted after 300 s. The controller must move sooner, to clean up after the node.
        - key: node.kubernetes.io/not-ready
          operator: Exists
          effect: NoExecute
          tolerationSeconds: 30
        - key: node.kubernetes.io/unreachable
          operator: Exists
          effect: NoExecute
          tolerationSeconds: 30
      nodeSelector:
        kubernetes.io/os: linux
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: weaveipam-controller
      enableServiceLinks: false
      terminationGracePeriodSeconds: 10
      securityContext:
        seccompProfile:
          type: RuntimeDefault
        # On hosts that enforce SELinux, other container types cannot use host sockets.
        seLinuxOptions:
          level: s0
          type: spc_t
      containers:
        - name: controller
          image: weaveipam:0.14.0
          args:
            - controller
            - --http=127.0.0.1:6786
            - --log-format=json
          startupProbe:
            httpGet:
              host: 127.0.0.1
              port: 6786
              path: /healthz
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet:
              host: 127.0.0.1
              port: 6786
              path: /healthz
            # Another controller on this node shares the port, and may have responded to the startup probe, so
            # this probe allows as much time as the startup probe.
            initialDelaySeconds: 300
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests:
              cpu: 10m
              memory: 160Mi
            limits:
              memory: 256Mi
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            # Runs as root, without capabilities, because root owns the daemon's socket.
            runAsUser: 0
            runAsGroup: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: run
              mountPath: /run/weaveipam
              readOnly: true
      volumes:
        - name: run
          hostPath:
            path: /run/weaveipam
            type: DirectoryOrCreate
