# kube-router in firewall-only mode. Unlike its upstream manifests, this one has no init container and no CNI
# directories, because kube-router's conflist would sort before ours and replace the pod network.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: weaveipam-network-policy
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam-network-policy
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: weaveipam-network-policy
  labels:
    app.kubernetes.io/name: weaveipam-network-policy
rules:
  # To read the node's addresses.
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list, watch]
  # To find the pods that a policy selects. kube-router also waits for the list of Services in every mode.
  - apiGroups: [""]
    resources: [namespaces, pods, services]
    verbs: [list, watch]
  # kube-router waits for this list in every mode too.
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch]
  # To enforce the policies.
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: weaveipam-network-policy
  labels:
    app.kubernetes.io/name: weaveipam-network-policy
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: weaveipam-network-policy
subjects:
  - kind: ServiceAccount
    name: weaveipam-network-policy
    namespace: kube-system
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: weaveipam-network-policy
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam-network-policy
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: weaveipam-network-policy
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      # The rules stay in effect during the update.
      maxUnavailable: 10%
  template:
    metadata:
      labels:
        app.kubernetes.io/name: weaveipam-network-policy
    spec:
      hostNetwork: true
      priorityClassName: system-node-critical
      tolerations:
        - operator: Exists
      nodeSelector:
        kubernetes.io/os: linux
      serviceAccountName: weaveipam-network-policy
      enableServiceLinks: false
      securityContext:
        seccompProfile:
          type: RuntimeDefault
        seLinuxOptions:
          level: s0
          type: spc_t
      containers:
        - name: kube-router
          image: docker.io/cloudnativelabs/kube-router:v2.11.1
          # kube-router refuses to start with a family in which the Node has no address. Its default Service
          # CIDR is IPv4, so a node with only IPv6 gets the discard prefix instead.
          command:
            - sh
            - -c
            - |
              case $NODE_IPS in
                *,*) set -- --enable-ipv6=true "$@" ;;
                *:*) set -- --enable-ipv6=true --enable-ipv4=false --service-cluster-ip-range=100::/64 "$@" ;;
              esac
              exec kube-router "$@"
            - kube-router
          args:
            - --run-firewall=true
            - --run-router=false
            - --run-service-proxy=false
            - --enable-cni=false
            - --health-addr=127.0.0.1
          env:
            - name: NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: NODE_IPS
              valueFrom:
                fieldRef:
                  fieldPath: status.podIPs
          # /healthz succeeds before the first sync, and even if every sync fails. So wait for the rule that a
          # successful sync adds, in either iptables variant, or for the table of --use-nftables-for-netpol.
          startupProbe:
            exec:
              command:
                - sh
                - -c
                - |
                  for save in iptables-save ip6tables-save; do
                    { xtables-nft-multi $save -t filter; xtables-legacy-multi $save; } 2>/dev/null |
                      grep -q '^-A KUBE-ROUTER-FORWARD .*0x20000' && exit
                  done
                  nft list tables 2>/dev/null | grep -q kube-router && exit
                  echo "kube-router has not installed its rules. See its log."
                  exit 1
            periodSeconds: 2
            timeoutSeconds: 30
            failureThreshold: 300
          readinessProbe:
            httpGet:
              host: 127.0.0.1
              port: 20244
              path: /healthz
            periodSeconds: 5
            timeoutSeconds: 5
          livenessProbe:
            httpGet:
              host: 127.0.0.1
              port: 20244
              path: /healthz
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests:
              cpu: 50m
              memory: 64Mi
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            # The root file system is writable, because the image links iptables to the host's variant.
            runAsUser: 0
            runAsGroup: 0
            allowPrivilegeEscalation: false
            capabilities:
              drop: [ALL]
              # For iptables and ipset.
              add: [NET_ADMIN, NET_RAW]
          volumeMounts:
            - name: xtables-lock
              mountPath: /run/xtables.lock
      volumes:
        - name: xtables-lock
          hostPath:
            path: /run/xtables.lock
            type: FileOrCreate
