"""The real Weave Net as the old pod network of a live migration."""

from __future__ import annotations

from pathlib import Path

from simulations.testbeds.kubernetes.node import Node
from simulations.testbeds.kubernetes.programs import program
from support.kubernetes_page import User, shell
from support.live_migration import OLD_RANGE, OldNetwork
from support.product_images import load_image, packaged
from support.supplied import supplied

_IMAGE = "registry.example.org/weave-net:test"
_FILES = ("launch.sh", "init.sh", "weave", "weaver", "weaveutil", "kube-utils", "weave-npc")
_APPLETS = ("cp", "cut", "id", "ln", "mkdir", "mkfifo", "mv", "readlink", "sed", "tr", "uname", "wc")
_LINKS = {
    **{f"/home/weave/{name}": f"/usr/local/bin/{name}" for name in _FILES},
    **{f"/usr/bin/{name}": "/usr/local/bin/busybox" for name in _APPLETS},
    "/usr/bin/weaveutil": "/usr/local/bin/weaveutil",
    "/usr/sbin/ulogd": "/usr/local/bin/ulogd",
}
_ALLOW_PINGS = "iptables -w -S WEAVE-NPC | grep -q INGRESS && iptables -w -A WEAVE-NPC -p icmp -j ACCEPT"
"""Admits the test's pings once the controller has filled its chain, since no NetworkPolicy can name ICMP."""
_MANIFEST = f"""
apiVersion: v1
kind: ServiceAccount
metadata: {{name: weave-net}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {{name: weave-net}}
roleRef: {{apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}}
subjects: [{{kind: ServiceAccount, name: weave-net, namespace: kube-system}}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {{name: weave-net}}
spec:
  selector: {{matchLabels: {{name: weave-net}}}}
  template:
    metadata: {{labels: {{name: weave-net}}}}
    spec:
      hostNetwork: true
      serviceAccountName: weave-net
      terminationGracePeriodSeconds: 1
      tolerations: [{{operator: Exists}}]
      initContainers:
        - &container
          name: install
          image: {_IMAGE}
          command: [init.sh]
          env:
            - {{name: CHECKPOINT_DISABLE, value: "1"}}  # the update check
            - {{name: HOSTNAME, valueFrom: {{fieldRef: {{fieldPath: spec.nodeName}}}}}}
            - {{name: INIT_CONTAINER, value: "true"}}
            - {{name: IPALLOC_INIT, value: consensus=2}}  # by default, each of two nodes is a quorum
            - {{name: IPALLOC_RANGE, value: {OLD_RANGE}}}
            - {{name: WEAVE_NO_FASTDP, value: "1"}}  # not every kernel has Open vSwitch
          securityContext: {{privileged: true}}
          volumeMounts:
            - {{name: plugins, mountPath: /host/opt/cni/bin}}
            - {{name: conflists, mountPath: /host/etc/cni/net.d}}
            - {{name: state, mountPath: /weavedb}}
            - {{name: state, mountPath: /host/etc/machine-id, subPath: machine-id}}
            - {{name: lock, mountPath: /run/xtables.lock}}
      containers:
        - <<: *container
          name: router
          command: [launch.sh]
          resources: {{requests: {{cpu: 500m}}}}  # it forwards in user space, and drops packets if starved
          readinessProbe: {{httpGet: {{host: 127.0.0.1, port: 6784, path: /status}}, periodSeconds: 2}}
        - <<: *container
          name: policies
          command: [sh, -ec, "mkdir -p /var/log; mkfifo /var/log/ulogd.pcap; exec weave-npc"]
          startupProbe:
            exec: {{command: [sh, -c, "{_ALLOW_PINGS}"]}}
            periodSeconds: 1
            timeoutSeconds: 30
            failureThreshold: 240
      volumes:
        - {{name: plugins, hostPath: {{path: /opt/cni/bin}}}}
        - {{name: conflists, hostPath: {{path: /etc/cni/net.d}}}}
        - {{name: state, hostPath: {{path: /var/lib/weave}}}}
        - {{name: lock, hostPath: {{path: /run/xtables.lock, type: FileOrCreate}}}}
"""


def weave_net_binaries() -> list[Path]:
    """Returns the programs in Weave Net's image, and skips the test if one is missing."""
    binaries = [supplied(f"weave-net/{name}") for name in _FILES]
    tools = [packaged(name) for name in ("busybox", "conntrack", "curl", "ipset")]
    return [*binaries, *tools, Path(program("ip"))]


def assert_isolated(node: Node) -> None:
    """
    Process 1 of the node has other namespaces and another root directory than this machine.

    Weave Net's router enters the network namespace of process 1, and writes to the root directory.
    """
    for name in ("ns/pid", "ns/net", "ns/mnt", "root"):
        machine = Path("/proc/self", name).stat()
        init, other = shell(node, f"stat -Lc %d:%i /proc/1/{name} /proc/self/{name}").split()
        assert init == other != f"{machine.st_dev}:{machine.st_ino}", f"{node.name} shares {name}"


class WeaveNet(OldNetwork):
    """Weave Net's router in sleeve mode and its policy controller, on nodes with their own root directory."""

    conflist = "10-weave.conflist"
    enforces_policies = True

    def install(self, user: User) -> None:
        super().install(user)
        logger = user.checkout / "ulogd"  # the policy controller needs it only to log denied connections
        logger.write_text("#!/bin/sh\nexec sleep infinity\n")
        load_image(user, _IMAGE, [*weave_net_binaries(), logger], _LINKS)
        user.run(f"kubectl -n kube-system apply -f - <<'END'\n{_MANIFEST}END")
        user.run("kubectl -n kube-system rollout status daemonset/weave-net --timeout=5m")

    def boot(self, node: Node) -> None:
        """Also checks that the router may start, and writes the ID from which it derives its peer name."""
        assert_isolated(node)
        super().boot(node)
        shell(node, "mkdir -p /var/lib/weave; hostname > /var/lib/weave/machine-id")

    def uninstall(self, user: User) -> None:
        """Deletes the DaemonSet, which leaves its bridge and rules on the nodes."""
        user.run(f"kubectl -n kube-system delete --cascade=foreground -f - <<'END'\n{_MANIFEST}END")
