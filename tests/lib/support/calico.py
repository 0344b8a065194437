"""The real Calico as the pod network before a live migration, an import or an add-on install."""

from __future__ import annotations

import json
from pathlib import Path
from string import Template

from simulations.testbeds.kubernetes.programs import program
from support.kubernetes_page import User
from support.live_migration import OLD_RANGE, OldNetwork
from support.product_images import load_image, packaged
from support.supplied import supplied

_IMAGE = "registry.example.org/calico:test"
_PLUGIN = {
    "type": "calico",
    "datastore_type": "kubernetes",
    "ipam": {"type": "calico-ipam"},
    "policy": {"type": "k8s"},
    "kubernetes": {"kubeconfig": "/etc/cni/net.d/calico-kubeconfig"},
}
_NETWORK = {"name": "k8s-pod-network", "cniVersion": "0.3.1"}
_MANIFEST = f"""
apiVersion: v1
kind: ServiceAccount
metadata: {{name: calico-cni-plugin}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {{name: calico}}
roleRef: {{apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}}
subjects: [{{kind: ServiceAccount, name: calico-cni-plugin, namespace: kube-system}}]
---
# The tests ping pods, which a Kubernetes NetworkPolicy cannot allow.
apiVersion: crd.projectcalico.org/v1
kind: GlobalNetworkPolicy
metadata: {{name: default.pings}}
spec: {{selector: all(), types: [Ingress], ingress: [{{action: Allow, protocol: ICMP}}]}}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {{name: calico-node}}
spec:
  selector: {{matchLabels: {{k8s-app: calico-node}}}}
  template:
    metadata: {{labels: {{k8s-app: calico-node}}}}
    spec:
      hostNetwork: true
      serviceAccountName: calico-cni-plugin
      terminationGracePeriodSeconds: 2
      tolerations: [{{operator: Exists}}]
      containers:
        - name: calico-node
          image: {_IMAGE}
          command: [sh, -ec]
          args:
            - |
              calico-node -monitor-token &
              calico-node -startup
              calico-node -allocate-tunnel-addrs -allocate-tunnel-addrs-run-once
              for name in calico calico-ipam; do cp -n /usr/local/bin/calico /host/opt/cni/bin/$name; done
              echo '$CONFIG' > /host/etc/cni/net.d/$FILE
              calico-node -monitor-addresses &
              while true; do calico-node -felix || sleep 1; done  # Felix exits to apply new settings
          env:
            - {{name: FELIX_USAGEREPORTINGENABLED, value: "false"}}
            # BPF programs and maps belong to the machine's kernel, not to the node.
            - {{name: FELIX_XDPENABLED, value: "false"}}
            - {{name: FELIX_DebugSkipCTLBCleanup, value: "true"}}
            - {{name: FELIX_DEFAULTENDPOINTTOHOSTACTION, value: ACCEPT}}
            - {{name: FELIX_HEALTHENABLED, value: "true"}}
            - {{name: FELIX_HEALTHHOST, value: 127.0.0.1}}
            - {{name: FELIX_IPV6SUPPORT, value: "false"}}
            - {{name: DATASTORE_TYPE, value: kubernetes}}
            - {{name: WAIT_FOR_DATASTORE, value: "true"}}
            - {{name: NODENAME, valueFrom: {{fieldRef: {{fieldPath: spec.nodeName}}}}}}
            - {{name: IP, value: autodetect}}
            - {{name: IP_AUTODETECTION_METHOD, value: $METHOD}}
            - {{name: CALICO_NETWORKING_BACKEND, value: vxlan}}
            - {{name: CALICO_IPV4POOL_CIDR, value: {OLD_RANGE}}}
            - {{name: CALICO_IPV4POOL_VXLAN, value: CrossSubnet}}
          securityContext: {{privileged: true}}
          lifecycle: {{preStop: {{exec: {{command: [calico-node, -shutdown]}}}}}}
          readinessProbe: {{httpGet: {{host: 127.0.0.1, port: 9099, path: /readiness}}, periodSeconds: 2}}
          volumeMounts:
            - {{name: plugins, mountPath: /host/opt/cni/bin}}
            - {{name: conflists, mountPath: /host/etc/cni/net.d}}
            - {{name: state, mountPath: /var/lib/calico}}
            - {{name: status, mountPath: /var/run/calico}}
            - {{name: lock, mountPath: /run/xtables.lock}}
      volumes:
        - {{name: plugins, hostPath: {{path: /opt/cni/bin}}}}
        - {{name: conflists, hostPath: {{path: /etc/cni/net.d}}}}
        - {{name: state, hostPath: {{path: /var/lib/calico, type: DirectoryOrCreate}}}}
        - {{name: status, emptyDir: {{}}}}
        - {{name: lock, hostPath: {{path: /run/xtables.lock, type: FileOrCreate}}}}
"""


class Calico(OldNetwork):
    """Calico with iptables and `VXLANCrossSubnet`. Creating it skips the test if a file is missing."""

    conflist = "10-calico.conflist"
    enforces_policies = True
    masquerades_as_node = True

    def __init__(self, autodetection: str = "kubernetes-internal-ip", *, behind_multus: bool = False) -> None:
        config: dict[str, object] = {**_NETWORK, "plugins": [_PLUGIN]}
        if behind_multus:
            # Multus 4.3.0 omits a conflist's kubeconfig from DEL, so Calico would leak addresses and veths.
            self.conflist, config = "10-calico.conf", {**_NETWORK, **_PLUGIN}
        self._manifest = Template(_MANIFEST).safe_substitute(
            METHOD=autodetection, FILE=self.conflist, CONFIG=json.dumps(config)
        )
        self._crds = supplied("calico/crd")
        self._binaries = [supplied("calico/calico-node"), supplied("calico/calico")]
        self._binaries += [packaged("conntrack"), packaged("ipset"), Path(program("cp")), Path(program("ip"))]

    def install(self, user: User) -> None:
        super().install(user)
        user.run(f"kubectl create -f {self._crds}")
        load_image(user, _IMAGE, self._binaries, {})
        self.start(user)

    def start(self, user: User) -> None:
        """Creates the DaemonSet, and waits until Felix is ready."""
        user.run(f"kubectl -n kube-system apply -f - <<'END'\n{self._manifest}END")
        user.run("kubectl -n kube-system rollout status daemonset/calico-node --timeout=5m")

    def uninstall(self, user: User) -> None:
        """Deletes the DaemonSet, which leaves its routes and rules on the nodes."""
        user.run("kubectl -n kube-system delete --cascade=foreground daemonset/calico-node")
