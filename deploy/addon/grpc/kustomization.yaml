# deploy/grpc for an add-on install, with a NetworkPolicy. First set the clients' namespace in
# network-policy.yaml and in server.yaml:
#
#   kubectl apply -k deploy/addon/grpc
namespace: kube-system
resources:
  - ../../grpc
  - network-policy.yaml
patches:
  - path: server.yaml
