"""Writes the containerd and kubelet configuration files for a test node."""

from __future__ import annotations

from pathlib import Path

from simulations.testbeds.kubernetes.base_image import PAUSE

CONTAINERD = "containerd.toml"
KUBELET = "kubelet.yaml"

_CONTAINERD_TEXT = f"""\
version = 2
root = "/var/lib/containerd"
state = "/run/containerd"
[grpc]
  address = "/run/containerd/containerd.sock"
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "{PAUSE}"
  restrict_oom_score_adj = true
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "/opt/cni/bin"
    conf_dir = "/etc/cni/net.d"
  [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
    runtime_type = "io.containerd.runc.v2"
"""

_KUBELET_TEXT = """\
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication:
  anonymous: {{enabled: false}}
  webhook: {{enabled: false}}
  x509: {{clientCAFile: {authority}}}
authorization: {{mode: AlwaysAllow}}
cgroupDriver: cgroupfs
cgroupRoot: /{group}
enforceNodeAllocatable: []
failCgroupV1: false
failSwapOn: false
volumePluginDir: /var/lib/kubelet/volume-plugins
imageGCHighThresholdPercent: 100
imageGCLowThresholdPercent: 99
evictionHard: {{memory.available: 50Mi, nodefs.available: 1%, imagefs.available: 1%}}
"""
"""
The kubelet's configuration. Image garbage collection is disabled, because images cannot be pulled again.
"""


def write(directory: Path, group: str, authority: Path) -> None:
    """
    Writes the configuration files for containerd and the kubelet.

    Args:
        directory: The node's directory.
        group: The cgroup under which the node's pods run.
        authority: The CA certificate with which the kubelet verifies the clients of its API.
    """
    (directory / CONTAINERD).write_text(_CONTAINERD_TEXT)
    (directory / KUBELET).write_text(_KUBELET_TEXT.format(authority=authority, group=group))
