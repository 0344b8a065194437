# The machine config server gives a node's Ignition configuration, with its credentials, to any client. So the
# pod network must keep pods from its ports. As a variable, this also applies with your own config.toml.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: weaveipam
  namespace: kube-system
spec:
  template:
    spec:
      containers:
        # Listed so that Kustomize keeps it first, as the default container of kubectl.
        - name: weaveipam
        - name: routes
          env:
            - name: WEAVEIPAM_ROUTES_CLOSE_TCP_PORTS
              value: "22623,22624"
