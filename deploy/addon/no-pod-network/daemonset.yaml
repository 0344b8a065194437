apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: weaveipam
  namespace: kube-system
  annotations:
    weaveipam.io/policies-enforced-by: the pod network
spec:
  # A selector is immutable, so the API server rejects an apply that would add or remove the pod network.
  selector:
    matchLabels:
      weaveipam.io/install-mode: add-on
  template:
    metadata:
      labels:
        weaveipam.io/install-mode: add-on
    spec:
      initContainers:
        # Installs only the IPAM plugin. The standard plugins belong to the pod network.
        - name: cni-install
          args: [cni, install, --no-conflist]
      containers:
        # Listed so that Kustomize keeps it first, as the default container of kubectl.
        - name: weaveipam
        - name: routes
          args: [routes, --config=/etc/weaveipam/config.toml, --no-pod-network]
          volumeMounts:
            - {name: cni-bin, mountPath: /opt/cni/bin, $patch: delete}
            - {name: cni-conf, mountPath: /etc/cni/net.d, $patch: delete}
            - {name: net-settings, mountPath: /host/proc/sys/net, $patch: delete}
        # Reinstalls a deleted plugin. It is a separate container, so that no process that listens on the
        # network can write the host's binaries.
        - name: cni-restore
          image: weaveipam:0.14.0
          args: [cni, install, --no-conflist, --watch]
          resources:
            requests:
              cpu: 5m
              memory: 32Mi
            limits:
              memory: 128Mi
          terminationMessagePolicy: FallbackToLogsOnError
          # The same as for cni-install.
          securityContext:
            runAsUser: 0
            runAsGroup: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              add: [DAC_OVERRIDE]
          volumeMounts:
            - name: cni-bin
              mountPath: /opt/cni/bin
      volumes:
        - {name: cni-conf, $patch: delete}
        - {name: net-settings, $patch: delete}
