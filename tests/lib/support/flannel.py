"""The old pod network of a live migration, which is Flannel or an imitation."""

from __future__ import annotations

import json

from simulations.testbeds.kubernetes.layout import node_address
from simulations.testbeds.kubernetes.node import Node
from support.kubernetes_page import User, shell
from support.live_migration import OLD, OLD_RANGE, OldNetwork
from support.product_images import FLANNEL, flannel_binaries, load_image

_CONFLIST = {
    "cniVersion": "0.3.1",
    "name": "old",
    "plugins": [
        {"type": "flannel", "delegate": {"isDefaultGateway": True, "hairpinMode": True}},
        {"type": "portmap", "capabilities": {"portMappings": True}},
    ],
}
_MANIFEST = f"""
apiVersion: v1
kind: ServiceAccount
metadata: {{name: flannel}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {{name: flannel}}
roleRef: {{apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}}
subjects: [{{kind: ServiceAccount, name: flannel, namespace: kube-system}}]
---
apiVersion: v1
kind: ConfigMap
metadata: {{name: flannel}}
data:
  10-flannel.conflist: '{json.dumps(_CONFLIST)}'
  net-conf.json: '{json.dumps({"Network": OLD_RANGE, "Backend": {"Type": "vxlan"}})}'
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {{name: flannel}}
spec:
  selector: {{matchLabels: {{app: flannel}}}}
  template:
    metadata: {{labels: {{app: flannel}}}}
    spec:
      hostNetwork: true
      serviceAccountName: flannel
      tolerations: [{{operator: Exists}}]
      initContainers:
        - name: install
          image: {FLANNEL}
          command: [sh, -ec, "cp -f /usr/local/bin/flannel /cni; cp /config/*.conflist /net.d"]
          volumeMounts:
            - {{name: config, mountPath: /config}}
            - {{name: plugins, mountPath: /cni}}
            - {{name: conflists, mountPath: /net.d}}
      containers:
        - name: flanneld
          image: {FLANNEL}
          args: [--kube-subnet-mgr, --ip-masq, --healthz-ip=127.0.0.1, --healthz-port=8081]
          env:
            - {{name: NODE_NAME, valueFrom: {{fieldRef: {{fieldPath: spec.nodeName}}}}}}
          readinessProbe: {{httpGet: {{host: 127.0.0.1, port: 8081, path: /readyz}}, periodSeconds: 2}}
          securityContext: {{capabilities: {{add: [NET_ADMIN]}}}}
          volumeMounts:
            - {{name: config, mountPath: /etc/kube-flannel}}
            - {{name: subnet, mountPath: /run/flannel}}
      volumes:
        - {{name: config, configMap: {{name: flannel}}}}
        - {{name: plugins, hostPath: {{path: /opt/cni/bin}}}}
        - {{name: conflists, hostPath: {{path: /etc/cni/net.d}}}}
        - {{name: subnet, hostPath: {{path: /run/flannel, type: DirectoryOrCreate}}}}
"""


class Flannel(OldNetwork):
    """The real Flannel with its VXLAN backend, as a DaemonSet."""

    conflist = "10-flannel.conflist"

    def install(self, user: User) -> None:
        super().install(user)
        load_image(user, FLANNEL, flannel_binaries())
        user.run(f"kubectl -n kube-system apply -f - <<'END'\n{_MANIFEST}END")
        user.run("kubectl -n kube-system rollout status daemonset/flannel --timeout=5m")

    def uninstall(self, user: User) -> None:
        """Deletes the DaemonSet, which leaves its devices, routes and rules on the nodes."""
        user.run(f"kubectl -n kube-system delete --cascade=foreground -f - <<'END'\n{_MANIFEST}END")


class ImitatedFlannel(OldNetwork):
    """The devices, routes and rules that Flannel creates on two nodes, for machines without its binaries."""

    conflist = "10-flannel.conflist"

    def install(self, user: User) -> None:
        super().install(user)
        user.run("kubectl annotate node --all flannel.alpha.coreos.com/backend-type=vxlan")

    def boot(self, node: Node) -> None:
        """Also does what Flannel's pod does at each start."""
        super().boot(node)
        own, other = node.number, 3 - node.number
        subnet, gateway = f"{OLD}{own}.0/24", f"{OLD}{other}.0"
        ipam = {"type": "host-local", "subnet": subnet, "dataDir": "/run/old-network"}
        bridge = {"type": "bridge", "isDefaultGateway": True, "hairpinMode": True, "mtu": 1450, "ipam": ipam}
        script = f"""
            ip link add old.1 address 02:00:00:00:00:0{own} type vxlan id 1 dstport 8472 dev eth0 nolearning
            ip address add {OLD}{own}.0/32 dev old.1
            ip link set old.1 up
            ip neighbour add {gateway} lladdr 02:00:00:00:00:0{other} dev old.1
            bridge fdb add 02:00:00:00:00:0{other} dst {node_address(other)} dev old.1
            ip route add {gateway}/24 via {gateway} dev old.1 onlink
            iptables -w -A FORWARD -s {OLD_RANGE} -j ACCEPT
            iptables -w -A FORWARD -d {OLD_RANGE} -j ACCEPT
            iptables -w -t nat -N OLD
            iptables -w -t nat -A OLD -m mark --mark 0x4000/0x4000 -j RETURN
            iptables -w -t nat -A OLD -s {OLD_RANGE} ! -d {OLD_RANGE} -j MASQUERADE
            iptables -w -t nat -A OLD -d {subnet} -j RETURN
            iptables -w -t nat -A OLD ! -s {OLD_RANGE} -d {OLD_RANGE} -j MASQUERADE
            iptables -w -t nat -A POSTROUTING -j OLD
            cat > /etc/cni/net.d/10-flannel.conflist
        """
        shell(node, script, json.dumps({"cniVersion": "1.0.0", "name": "old", "plugins": [bridge]}))

    def uninstall(self, user: User) -> None:
        """Removes the devices and NAT rules, as the next reboot would."""
        for node in user.nodes:
            shell(node, "ip link delete old.1; ip link delete cni0; iptables -w -t nat -F OLD")
