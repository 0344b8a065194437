# Grows pools from NetBox prefixes, and mirrors allocations to NetBox. Edit netbox.toml first:
#
#   kubectl -n kube-system create secret generic weaveipam-netbox --from-file=token=netbox.token
#   kubectl apply -k deploy/netbox
#
# Deleting this component does not change pools or NetBox.
namespace: kube-system
resources:
  - deployment.yaml
configMapGenerator:
  - name: weaveipam-netbox
    files:
      - netbox.toml
