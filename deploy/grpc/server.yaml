# Runs one replica per cluster. It uses the daemon on its node, and has no RBAC permissions.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: weaveipam-grpc
  labels:
    app.kubernetes.io/name: weaveipam-grpc
spec:
  replicas: 1
  strategy:
    type: Recreate
  selector:
    matchLabels:
      app.kubernetes.io/name: weaveipam-grpc
  template:
    metadata:
      annotations:
        # Its volumes hold only temporary data, so the pod must not block a scale-down.
        cluster-autoscaler.kubernetes.io/safe-to-evict: "true"
      labels:
        app.kubernetes.io/name: weaveipam-grpc
    spec:
      automountServiceAccountToken: false
      tolerations:
        - key: node-role.kubernetes.io/control-plane
          operator: Exists
        - key: node-role.kubernetes.io/master
          operator: Exists
      nodeSelector:
        kubernetes.io/os: linux
      enableServiceLinks: false
      terminationGracePeriodSeconds: 15
      securityContext:
        seccompProfile:
          type: RuntimeDefault
        # On hosts that enforce SELinux, other container types cannot use host sockets.
        seLinuxOptions:
          level: s0
          type: spc_t
      containers:
        - name: grpc
          image: weaveipam:0.14.0
          args:
            - grpc
            - --insecure-nephio=[::]:9999  # IPv4 too
            # This is the port's only access control. Repeat the line for more namespaces.
            - --nephio-namespace=nephio-system
          ports:
            - name: nephio
              containerPort: 9999
          readinessProbe:
            # On Kubernetes 1.24 and later, replace tcpSocket with grpc, which also checks the daemon.
            tcpSocket:
              port: 9999
            timeoutSeconds: 6
          resources:
            requests:
              cpu: 10m
              memory: 96Mi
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
      volumes:
        - name: run
          hostPath:
            path: /run/weaveipam
            type: DirectoryOrCreate
---
apiVersion: v1
kind: Service
metadata:
  name: weaveipam-grpc
spec:
  selector:
    app.kubernetes.io/name: weaveipam-grpc
  ports:
    - name: nephio
      port: 9999
      appProtocol: grpc
