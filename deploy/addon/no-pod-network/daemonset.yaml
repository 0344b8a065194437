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
      volumes:
        - {name: cni-conf, $patch: delete}
        - {name: net-settings, $patch: delete}
