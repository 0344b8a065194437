# Serves health checks and metrics on all node addresses without a token. All other paths require one.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: weaveipam
  namespace: kube-system
spec:
  template:
    metadata:
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "6784"
        prometheus.io/path: /metrics
    spec:
      containers:
        - name: weaveipam
          env:
            - name: WEAVEIPAM_HTTP
              value: 0.0.0.0:6784
          ports:
            - name: metrics
              containerPort: 6784
