# Installs only the controller for machine claims, in a management cluster with another pod network:
#
#   kubectl apply -f deploy/claims/cluster-api.yaml    # or metal3.yaml, or both
#   kubectl apply -k deploy/management
#
# If weaveipam is the cluster's pod network, skip the second command, because it would replace that install's
# controller. `kubectl delete -k deploy/management` keeps all pools, claims and addresses.
resources:
  - controller.yaml
images:
  - name: weaveipam
    newName: weaveipam
    newTag: 0.14.0
