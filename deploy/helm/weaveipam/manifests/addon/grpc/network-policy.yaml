# The port's only access control. If the pod network does not enforce NetworkPolicies, every pod can call it.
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
