# Takes blocks from NetBox, and writes allocations back.  Edit netbox.toml first:
#
#   kubectl -n kube-system create secret generic weaveipam-netbox --from-file=token=netbox.token
#   kubectl apply -k deploy/netbox
#
# Deleting it changes neither pools nor NetBox.
namespace: kube-system
resources:
  - deployment.yaml
configMapGenerator:
  - name: weaveipam-netbox
    files:
      - netbox.toml
