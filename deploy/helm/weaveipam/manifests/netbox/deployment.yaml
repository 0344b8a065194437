# Runs one replica per cluster. It uses the daemon on its node, and has no RBAC permissions.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: weaveipam-netbox
  labels:
    app.kubernetes.io/name: weaveipam-netbox
spec:
  replicas: 1
  strategy:
    type: Recreate
  selector:
    matchLabels:
      app.kubernetes.io/name: weaveipam-netbox
  template:
    metadata:
      annotations:
        # Its volumes hold only temporary data, so the pod must not block a scale-down.
        cluster-autoscaler.kubernetes.io/safe-to-evict: "true"
      labels:
        app.kubernetes.io/name: weaveipam-netbox
    spec:
      automountServiceAccountToken: false
      # The pod must start even if the pod pool is full, so it uses neither a pod IP nor cluster DNS.
      # If NetBox is a Service in this cluster, use ClusterFirstWithHostNet.
      hostNetwork: true
      dnsPolicy: Default
      tolerations:
        - key: node-role.kubernetes.io/control-plane
          operator: Exists
        - key: node-role.kubernetes.io/master
          operator: Exists
      nodeSelector:
        kubernetes.io/os: linux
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
        - name: netbox
          image: weaveipam:0.14.0
          args:
            - netbox
            - sync
            - --http=127.0.0.1:6790
          env:
            # Set as a variable, so that it also applies to `kubectl exec ... -- weaveipam netbox diff`.
            - name: WEAVEIPAM_CONFIG
              value: /etc/weaveipam/config/netbox.toml
          startupProbe:
            httpGet:
              host: 127.0.0.1
              port: 6790
              path: /healthz
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet:
              host: 127.0.0.1
              port: 6790
              path: /healthz
            initialDelaySeconds: 10
            periodSeconds: 10
            timeoutSeconds: 10
            failureThreshold: 6
          resources:
            requests:
              cpu: 10m
              memory: 64Mi
            limits:
              memory: 512Mi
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
            - name: config
              mountPath: /etc/weaveipam/config
              readOnly: true
            - name: secret
              mountPath: /etc/weaveipam/secret
              readOnly: true
      volumes:
        - name: run
          hostPath:
            path: /run/weaveipam
            type: DirectoryOrCreate
        - name: config
          configMap:
            name: weaveipam-netbox
        - name: secret
          secret:
            secretName: weaveipam-netbox
            defaultMode: 256  # only root can read it
