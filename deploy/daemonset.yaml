# For existing installs only. It writes an example conflist, which the container runtime or Multus can adopt
# as the cluster network. For a new install, use deploy/addon or deploy/kubernetes; see docs/kubernetes.md.
#
# Before you apply this file, set:
#
# - `init`: the names of three nodes. The cluster forms when all three are up.
# - `join`: their IP addresses, because cluster DNS is not available while the cluster forms.
# - the pool's ranges, and the image.
#
# Then replace /etc/cni/net.d/10-weaveipam.conflist on the nodes with your own network configuration, because
# the example connects only pods on the same node. weaveipam does not overwrite your file.
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: weaveipam
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam
data:
  config.toml: |
    init = "seeds=node-1,node-2,node-3"
    join = [
      "192.0.2.11:6783",
      "192.0.2.12:6783",
      "192.0.2.13:6783",
      "weaveipam-peers.kube-system.svc.cluster.local:6783",
    ]
    http = "127.0.0.1:6784"
    http_public = true

    [[pool]]
    name = "pods"
    ranges = ["10.32.0.0/12"]
---
# A headless Service for peer discovery. It includes daemons that are not ready, because they must find each
# other to become ready.
apiVersion: v1
kind: Service
metadata:
  name: weaveipam-peers
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: weaveipam
  ports:
    - name: gossip-udp
      port: 6783
      protocol: UDP
    - name: gossip-tcp
      port: 6783
      protocol: TCP
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: weaveipam
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: weaveipam
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: 1
  template:
    metadata:
      labels:
        app.kubernetes.io/name: weaveipam
    spec:
      # Pods need the daemon to get addresses, so it runs on every node, with high priority, in the host
      # network.
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      priorityClassName: system-node-critical
      tolerations:
        - operator: Exists
      nodeSelector:
        kubernetes.io/os: linux
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 15
      securityContext:
        seccompProfile:
          type: RuntimeDefault
        # On SELinux hosts, other container types cannot access the host paths below.
        seLinuxOptions:
          level: s0
          type: spc_t
      initContainers:
        # The plugin and its configuration stay on the host, so the node stays Ready while the daemon
        # restarts.
        - name: cni-install
          image: weaveipam:0.12.0
          args:
            - cni
            - install
            - --bin-dir=/opt/cni/bin
            - --conf-dir=/etc/cni/net.d
          securityContext:
            runAsUser: 0
            runAsGroup: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              # On some distributions, a user other than root owns /opt/cni/bin.
              add: [DAC_OVERRIDE]
          volumeMounts:
            - name: cni-bin
              mountPath: /opt/cni/bin
            - name: cni-conf
              mountPath: /etc/cni/net.d
      containers:
        - name: weaveipam
          image: weaveipam:0.12.0
          args:
            - agent
            - --config=/etc/weaveipam/config.toml
            - --name=$(NODE_NAME)
            # With IPv6 node addresses: [$(NODE_ADDRESS)]:6783
            - --advertise=$(NODE_ADDRESS):6783
            - --log-format=json
          env:
            - name: NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            - name: NODE_ADDRESS
              valueFrom:
                fieldRef:
                  fieldPath: status.hostIP
          ports:
            - name: gossip-udp
              containerPort: 6783
              protocol: UDP
            - name: gossip-tcp
              containerPort: 6783
              protocol: TCP
          # The probes do not fail when other daemons are unreachable.
          startupProbe:
            httpGet:
              host: 127.0.0.1
              port: 6784
              path: /healthz
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet:
              host: 127.0.0.1
              port: 6784
              path: /healthz
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              host: 127.0.0.1
              port: 6784
              path: /readyz
            periodSeconds: 5
            timeoutSeconds: 5
          resources:
            requests:
              cpu: 20m
              memory: 96Mi
            limits:
              memory: 256Mi
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            # Runs as root, without capabilities, because root owns the host directories.
            runAsUser: 0
            runAsGroup: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: config
              mountPath: /etc/weaveipam
              readOnly: true
            - name: run
              mountPath: /run/weaveipam
            - name: state
              mountPath: /var/lib/weaveipam
            - name: cni-results
              mountPath: /var/lib/cni/results
              readOnly: true
            - name: netns
              mountPath: /run/netns
              readOnly: true
      volumes:
        - name: config
          configMap:
            name: weaveipam
        # The sockets, the database, and the CNI DEL calls that the plugin queues while the daemon is down.
        # The plugin runs on the host, so both directories must have the same path in the container.
        - name: run
          hostPath:
            path: /run/weaveipam
            type: DirectoryOrCreate
        - name: state
          hostPath:
            path: /var/lib/weaveipam
            type: DirectoryOrCreate
        # Lets the daemon detect pods that are gone, but for which the runtime never called CNI DEL.
        - name: cni-results
          hostPath:
            path: /var/lib/cni/results
            type: DirectoryOrCreate
        - name: netns
          hostPath:
            path: /run/netns
            type: DirectoryOrCreate
        - name: cni-bin
          hostPath:
            path: /opt/cni/bin
            type: DirectoryOrCreate
        - name: cni-conf
          hostPath:
            path: /etc/cni/net.d
            type: DirectoryOrCreate
