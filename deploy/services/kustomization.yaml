# Assigns IPs to Services of type LoadBalancer. Apply it in addition to deploy/kubernetes:
#
#   kubectl apply -k deploy/services
#
# PureLB's ServiceGroups also need definitions.yaml, which is not listed here so that `kubectl delete -k`
# keeps all groups. See docs/services.md.
resources:
  - controller-rights.yaml
  - node-rights.yaml
