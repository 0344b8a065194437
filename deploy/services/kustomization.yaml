# Gives addresses to Services of type LoadBalancer.  Apply it beside deploy/kubernetes:
#
#   kubectl apply -k deploy/services
#
# PureLB's ServiceGroups also need definitions.yaml.  It is not listed here, so that `kubectl delete -k` keeps
# all groups.  docs/services.md describes both.
resources:
  - controller-rights.yaml
  - node-rights.yaml
