# deploy/grpc for an add-on install. First set the clients' namespace in network-policy.yaml:
#
#   kubectl apply -k deploy/addon/grpc
namespace: kube-system
resources:
  - ../../grpc
  - network-policy.yaml
patches:
  - path: server.yaml
