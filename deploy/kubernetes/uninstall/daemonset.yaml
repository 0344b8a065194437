apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: weaveipam-uninstall
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam-uninstall
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: weaveipam-uninstall
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      maxUnavailable: 100%
  template:
    metadata:
      labels:
        app.kubernetes.io/name: weaveipam-uninstall
    spec:
      hostNetwork: true
      priorityClassName: system-node-critical
      tolerations:
        - operator: Exists
      nodeSelector:
        kubernetes.io/os: linux
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 1
      securityContext:
        runAsUser: 0
        runAsGroup: 0
        seccompProfile:
          type: RuntimeDefault
        seLinuxOptions:
          level: s0
          type: spc_t
      initContainers:
        # The log shows which pods block the cleanup, and what has been removed.
        - name: uninstall
          image: weaveipam:0.14.0
          args:
            - uninstall
            - --root=/host
            - --wait
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              add: [DAC_OVERRIDE, NET_ADMIN, NET_RAW]
          volumeMounts:
            - name: host
              mountPath: /host
            - name: xtables-lock
              mountPath: /run/xtables.lock
      containers:
        # Starts once the node is clean.
        - name: done
          image: weaveipam:0.14.0
          command: [sleep, infinity]
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
      volumes:
        - name: host
          hostPath:
            path: /
        - name: xtables-lock
          hostPath:
            path: /run/xtables.lock
            type: FileOrCreate
