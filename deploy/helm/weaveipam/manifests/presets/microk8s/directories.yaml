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
            path: /var/snap/microk8s/current/opt/cni/bin
        - name: cni-conf
          hostPath:
            path: /var/snap/microk8s/current/args/cni-network
