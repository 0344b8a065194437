apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: weaveipam
  namespace: kube-system
spec:
  template:
    spec:
      initContainers:
        - {name: cni-install, $patch: delete}
      containers:
        - name: weaveipam
          volumeMounts:
            - {name: cni-results, mountPath: /var/lib/cni/results, $patch: delete}
            - {name: netns, mountPath: /run/netns, $patch: delete}
        - {name: cni-restore, $patch: delete}
      volumes:
        - {name: cni-bin, $patch: delete}
        - {name: cni-results, $patch: delete}
        - {name: netns, $patch: delete}
