# Lets the clients reach the server, which checks their namespace too. List the same namespaces as there.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: weaveipam-grpc
  namespace: kube-system
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: weaveipam-grpc
  policyTypes: [Ingress]
  ingress:
    - from:
        - namespaceSelector:
            matchExpressions:
              - {key: kubernetes.io/metadata.name, operator: In, values: [nephio-system]}
