# Runs two containers on every node: the daemon, which allocates addresses, and `weaveipam routes`.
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
      # Pods keep their connectivity during the update.
      maxUnavailable: 10%
  template:
    metadata:
      labels:
        app.kubernetes.io/name: weaveipam
        # Contradicts the selector of an add-on, so the API server rejects an apply that would replace one.
        weaveipam.io/install-mode: pod-network
      annotations:
        # The daemon must outlive the node's other pods, to hand over their addresses and its vote.
        cluster-autoscaler.kubernetes.io/enable-ds-eviction: "false"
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
      serviceAccountName: weaveipam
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
        # Installs only the binaries. The `routes` container writes the CNI configuration once pods can get
        # addresses, which makes the node Ready. Both stay on the host, so the node stays Ready during
        # restarts.
        - name: cni-install
          image: weaveipam:0.14.0
          args:
            - cni
            - install
            - --network=veth
            - --no-conflist
          resources:
            requests:
              cpu: 20m
              memory: 64Mi
          terminationMessagePolicy: FallbackToLogsOnError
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
      containers:
        - name: weaveipam
          image: weaveipam:0.14.0
          args:
            - agent
            - --kubernetes
            - --config=/etc/weaveipam/config.toml
            - --name=$(NODE_NAME)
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
            # Serves the probes below and the metrics. All other paths require a token.
            - name: WEAVEIPAM_HTTP
              value: 127.0.0.1:6784
            - name: WEAVEIPAM_HTTP_PUBLIC
              value: "true"
          ports:
            - name: gossip-udp
              containerPort: 6783
              protocol: UDP
            - name: gossip-tcp
              containerPort: 6783
              protocol: TCP
          # The probes do not fail when other daemons or the API server are unreachable.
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
              # An idle daemon needs a tenth of this, but all pods depend on it when a node starts.
              cpu: 100m
              memory: 128Mi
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
        # Manages routes to pods on other nodes and firewall rules, and writes the CNI configuration.
        - name: routes
          image: weaveipam:0.14.0
          args:
            - routes
            - --config=/etc/weaveipam/config.toml
            - --install-cni
            - --cni-network=veth
            - --restore-plugins=/opt/cni/bin
          # The process creates this file every 10 seconds, unless it hangs or has lost its socket.
          startupProbe:
            exec:
              command: [ls, /run/weaveipam/routes.alive]
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 150
          livenessProbe:
            exec:
              command: [rm, /run/weaveipam/routes.alive]
            periodSeconds: 15
            timeoutSeconds: 5
            failureThreshold: 4
            terminationGracePeriodSeconds: 2
          # Equivalent to `weaveipam routes --check`, but avoids starting Python.
          readinessProbe:
            exec:
              command:
                - sh
                - -c
                - grep -q '"ready":.true' /run/weaveipam/routes.json ||
                  { cat /run/weaveipam/routes.json; exit 1; }
            periodSeconds: 10
            timeoutSeconds: 5
          resources:
            requests:
              cpu: 50m
              memory: 64Mi
            limits:
              memory: 128Mi
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            runAsUser: 0
            runAsGroup: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              # NET_ADMIN: routes, the tunnel and firewall rules. NET_RAW: gratuitous ARP and iptables-legacy.
              add: [NET_ADMIN, NET_RAW]
          volumeMounts:
            - name: config
              mountPath: /etc/weaveipam
              readOnly: true
            - name: run
              mountPath: /run/weaveipam
            - name: cni-bin
              mountPath: /opt/cni/bin
            - name: cni-conf
              mountPath: /etc/cni/net.d
            - name: xtables-lock
              mountPath: /run/xtables.lock
            - name: net-settings
              mountPath: /host/proc/sys/net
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
        # To enable IP forwarding, because the container's own /proc/sys is read-only.
        - name: net-settings
          hostPath:
            path: /proc/sys/net
            type: Directory
        # The iptables lock, which is shared with kube-proxy and other programs.
        - name: xtables-lock
          hostPath:
            path: /run/xtables.lock
            type: FileOrCreate
