# Lets the daemons advertise the addresses of `bgp` pools. Install FRR-K8s and deploy/services first:
#
#   kubectl apply -k deploy/bgp
#
# If FRR-K8s is not in frr-k8s-system, set `namespace` here, and frr-k8s-namespace in the ConfigMap
# weaveipam-services. See docs/services/frr-k8s.md.
resources:
  - rights.yaml
