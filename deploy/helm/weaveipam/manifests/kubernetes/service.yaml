# A headless Service for peer discovery. It includes daemons that are not ready, because they must find each
# other to become ready.
apiVersion: v1
kind: Service
metadata:
  name: weaveipam-peers
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: weaveipam
  ports:
    - name: gossip-udp
      port: 6783
      protocol: UDP
    - name: gossip-tcp
      port: 6783
      protocol: TCP
