# The configuration of all daemons. The controller applies changes to pools, and other changes take effect
# when the daemons restart.
apiVersion: v1
kind: ConfigMap
metadata:
  name: weaveipam
  namespace: kube-system
  labels:
    app.kubernetes.io/name: weaveipam
data:
  config.toml: |
    [[pool]]
    name = "pods"
    ranges = ["10.32.0.0/13"]

    [routes]
    pools = ["pods", "*"]
    # VXLAN works on every network, including clouds that drop packets with unknown source addresses. If you
    # control the network between the nodes, remove this line to use direct routing where possible.
    mode = "vxlan"
