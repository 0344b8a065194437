"""What a cluster has before an add-on install: another pod network, and optionally Multus and whereabouts."""

from __future__ import annotations

import json
import shutil
from typing import Any

from simulations.testbeds.kubernetes import workload
from simulations.testbeds.kubernetes.base_image import BUSYBOX
from simulations.testbeds.kubernetes.layout import node_address
from simulations.testbeds.kubernetes.node import Node
from support.kubernetes_page import User, shell
from support.supplied import supplied

MULTUS_BINARIES = ("multus-daemon", "multus-shim")
WHEREABOUTS_BINARIES = ("whereabouts", "ip-control-loop")

_NODE_NUMBERS = (1, 2, 3)
_MULTUS = """
cp /supplied/multus-shim /opt/cni/bin/new-shim
mv /opt/cni/bin/new-shim /opt/cni/bin/multus-shim
echo '{"cniVersion": "0.3.1", "multusConfigFile": "auto", "multusAutoconfigDir": "/etc/cni/net.d",
  "cniConfigDir": "/etc/cni/net.d", "chrootDir": "/node", "socketDir": "/node/run/multus",
  "logLevel": "verbose", "logToStderr": true}' > /config
USER=root PATH=/usr/sbin:/usr/bin exec /supplied/multus-daemon --config /config
"""
_WHEREABOUTS = """
account=/var/run/secrets/kubernetes.io/serviceaccount
settings=/etc/cni/net.d/whereabouts.d
mkdir -p /host$settings
cp $account/ca.crt /host$settings
cat > /host$settings/kubeconfig <<END
current-context: it
contexts: [{name: it, context: {cluster: it, user: it, namespace: kube-system}}]
clusters: [{name: it, cluster: {server: "https://$KUBERNETES_SERVICE_HOST", certificate-authority: ca.crt}}]
users: [{name: it, user: {token: $(cat $account/token)}}]
END
printf '{"kubernetes": {"kubeconfig": "%s"}}' $settings/kubeconfig > /host$settings/whereabouts.conf
cp -f /supplied/whereabouts /opt/cni/bin
exec /supplied/ip-control-loop
"""
"""Like the real installer, this overwrites the existing binary in place, and uses the pod's own token."""


def configure_pod_network(user: User, node: Node) -> None:
    """Gives a node a pod network that consists of `bridge` and host-local, and waits until it is Ready."""
    ipam = {"type": "host-local", "subnet": f"10.244.{node.number}.0/24"}
    bridge = {"type": "bridge", "isDefaultGateway": True, "ipMasq": True, "ipam": ipam}
    # A conflist of ours would sort before this name, and so replace the pod network. The file is not a
    # conflist, because Multus 4.3.0 would omit the subnet from DEL, and host-local would leak addresses.
    config = {"cniVersion": "1.0.0", "name": "other", **bridge}
    shell(node, "cat > /etc/cni/net.d/20-other.conf", json.dumps(config))
    for other in set(_NODE_NUMBERS) - {node.number}:
        shell(node, f"ip route add 10.244.{other}.0/24 via {node_address(other)}")
    user.run(f"kubectl wait --for=condition=Ready node/{node.name} --timeout=4m")


def network_state(node: Node) -> set[str]:
    """One line for each CNI file, route, rule, address, device and sysctl, except kube-proxy's."""
    script = """
        find /etc/cni/net.d /opt/cni/bin -type f -printf '%p %i %s %T@\\n'
        ip route; ip rule; ip -4 -brief address; ls /sys/class/net
        iptables-save | grep ^-A | grep -v KUBE-
        cd /proc/sys/net; grep . ipv?/conf/*/forwarding ipv4/conf/*/rp_filter ipv6/conf/*/accept_ra
    """
    return set(shell(node, script).splitlines())


def crd(group: str, version: str, kind: str, plural: str, scope: str = "Namespaced") -> dict[str, Any]:
    """A CRD that accepts any fields."""
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": f"{plural}.{group}"},
        "spec": {
            "group": group,
            "scope": scope,
            "names": {"plural": plural, "kind": kind},
            "versions": [{"name": version, "served": True, "storage": True, "schema": schema}],
        },
    }


NAD_CRD = crd("k8s.cni.cncf.io", "v1", "NetworkAttachmentDefinition", "network-attachment-definitions")
WHEREABOUTS_CRDS = [
    crd("whereabouts.cni.cncf.io", "v1alpha1", kind, f"{kind.lower()}s")
    for kind in ("IPPool", "OverlappingRangeIPReservation", "NodeSlicePool")
]


def nad(name: str, ipam: dict[str, Any]) -> dict[str, Any]:
    """The NetworkAttachmentDefinition of a macvlan network on the nodes' link."""
    config = {"cniVersion": "1.0.0", "name": name, "type": "macvlan", "master": "eth0", "ipam": ipam}
    return {
        "apiVersion": "k8s.cni.cncf.io/v1",
        "kind": "NetworkAttachmentDefinition",
        "metadata": {"name": name, "namespace": "default"},
        "spec": {"config": json.dumps(config)},
    }


def install_multus(user: User, *, is_privileged: bool = True) -> None:
    """Installs the thick plugin, whose daemon calls the other plugins from its pod, through a chroot."""
    workload.apply(user.cluster, [NAD_CRD])
    mounts = {path: path for path in ("/etc/cni/net.d", "/var/run/netns", "/var/lib/cni/multus")}
    pod = _agent_pod(_MULTUS, mounts | {"/node": "/"})
    if not is_privileged:
        capabilities = ["DAC_OVERRIDE", "NET_ADMIN", "SYS_ADMIN", "SYS_CHROOT"]
        pod["containers"][0]["securityContext"] = {"capabilities": {"add": capabilities}}
    _start_agent(user, "multus", pod | {"hostPID": True}, MULTUS_BINARIES)
    wait_for_multus(user)


def wait_for_multus(user: User) -> None:
    """Waits until Multus has put its configuration in front of the pod network's on every node."""
    for node in user.nodes:
        user.repeat(f"node {node.number} test -e /etc/cni/net.d/00-multus.conf")


def install_whereabouts(user: User) -> None:
    """Installs or reapplies whereabouts, with the object names of its own manifests."""
    schedule = {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "whereabouts-config", "namespace": "kube-system"},
        "data": {"cron-expression": "0 0 29 2 *"},  # so that the reconciler runs only when a test asks
    }
    workload.apply(user.cluster, [*WHEREABOUTS_CRDS, schedule])
    pod = _agent_pod(_WHEREABOUTS, {"/host/etc/cni/net.d": "/etc/cni/net.d"})
    source = {"name": "whereabouts-config", "items": [{"key": "cron-expression", "path": "config"}]}
    pod["volumes"].append({"name": "schedule", "configMap": source})
    (container,) = pod["containers"]
    container["volumeMounts"].append({"name": "schedule", "mountPath": "/cron-schedule"})
    container["env"] = [
        {"name": name, "valueFrom": {"fieldRef": {"fieldPath": field}}}
        for name, field in (("NODENAME", "spec.nodeName"), ("WHEREABOUTS_NAMESPACE", "metadata.namespace"))
    ]
    _start_agent(user, "whereabouts", pod, WHEREABOUTS_BINARIES)
    for node in user.nodes:
        user.repeat(f"node {node.number} cmp /opt/supplied/whereabouts /opt/cni/bin/whereabouts")


def _agent_pod(script: str, mounts: dict[str, str]) -> dict[str, Any]:
    """The spec of a privileged pod that runs a script. `mounts` maps its directories to the node's."""
    mounts = mounts | {"/supplied": "/opt/supplied", "/opt/cni/bin": "/opt/cni/bin"}
    container = {
        "name": "agent",
        "image": BUSYBOX,
        "command": ["sh", "-euc", script],
        "securityContext": {"privileged": True},
        "volumeMounts": [
            {"name": f"v{index}", "mountPath": path, "mountPropagation": "HostToContainer"}
            for index, path in enumerate(mounts)
        ],
    }
    volumes = [
        {"name": f"v{index}", "hostPath": {"path": path, "type": "DirectoryOrCreate"}}
        for index, path in enumerate(mounts.values())
    ]
    return {"hostNetwork": True, "containers": [container], "volumes": volumes}


def _start_agent(user: User, name: str, pod: dict[str, Any], binaries: tuple[str, ...]) -> None:
    """Copies supplied binaries to the nodes, and runs a pod on each node, with all RBAC permissions."""
    for node in user.nodes:
        directory = node.directory / "disk" / "opt" / "supplied"
        directory.mkdir(exist_ok=True)
        for binary in binaries:
            shutil.copy(supplied(binary), directory)
    metadata = {"name": name, "namespace": "kube-system"}
    account = {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata}
    binding = {
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "ClusterRoleBinding",
        "metadata": {"name": name},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"kind": "ServiceAccount", **metadata}],
    }
    template = {"metadata": {"labels": {"app": name}}, "spec": pod | {"serviceAccountName": name}}
    spec = {"selector": {"matchLabels": {"app": name}}, "template": template}
    daemons = {"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": metadata, "spec": spec}
    workload.apply(user.cluster, [account, binding, daemons])
    user.run(f"kubectl -n kube-system rollout status daemonset/{name} --timeout=4m")
