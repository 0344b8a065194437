# Omits --nephio-namespace, which recognizes only the pods that got their address from weaveipam.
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
