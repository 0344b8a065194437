# For the Prometheus Operator, which ignores annotations. Install the operator first.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: weaveipam
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: weaveipam
  podMetricsEndpoints:
    - port: metrics
