apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: weaveipam
  namespace: kube-system
spec:
  template:
    spec:
      containers:
        - name: weaveipam # listed so that it remains the first container
        - name: routes
          args:
            - routes
            - --config=/etc/weaveipam/config.toml
            - --install-cni
            - --cni-network=veth
            - --restore-plugins=/opt/cni/bin
            - --migration-labels=/var/lib/weaveipam/node-labels
          volumeMounts:
            - name: state
              mountPath: /var/lib/weaveipam
              readOnly: true
