# Serves the clients of Nokia's k8s-ipam at weaveipam-grpc.kube-system:9999, without TLS.
# First set --nephio-namespace in server.yaml to the clients' namespace:
#
#   kubectl apply -k deploy/grpc
#
# Deleting the server does not release any addresses.
namespace: kube-system
resources:
  - server.yaml
