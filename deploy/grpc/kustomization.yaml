# Serves the clients of Nokia's k8s-ipam at weaveipam-grpc.kube-system:9999, without TLS.
# Name the namespace of the clients with --nephio-namespace in server.yaml first:
#
#   kubectl apply -k deploy/grpc
#
# Deleting it releases nothing.
namespace: kube-system
resources:
  - server.yaml
