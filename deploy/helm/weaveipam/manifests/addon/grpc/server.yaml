# The namespaces of the clients. Repeat the last line for more, and list them in network-policy.yaml too.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: weaveipam-grpc
spec:
  template:
    spec:
      containers:
        - name: grpc
          args:
            - grpc
            - --insecure-nephio=[::]:9999
            - --nephio-namespace=nephio-system
