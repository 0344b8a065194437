apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: weaveipam
  namespace: kube-system
spec:
  template:
    spec:
      volumes:
        - name: cni-bin
          hostPath:
            path: /var/lib/cni/bin
        - name: cni-conf
          hostPath:
            path: /run/multus/cni/net.d
