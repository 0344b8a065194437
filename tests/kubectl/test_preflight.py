"""`preflight` reads a real API server, and the real Helm renders what it prints."""

from __future__ import annotations

import json
import re
import shlex
import subprocess
import sys
import tomllib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import yaml

from simulations.testbeds.apiserver import PROGRAMS, ApiServer
from simulations.testbeds.kubernetes.programs import find
from support.bgp import minimal_crd
from support.chart import ROOT, needs_helm
from support.kubernetes_page import Kubectl, sections
from support.releases import RELEASE_0_13, check_out
from weaveipam.cli import kubectl_plugin
from weaveipam.config.cluster_facts import EXCLUDED
from weaveipam.kube import frr
from weaveipam.kube.client import Kind
from weaveipam.kubectl.preflight.reader import Object, scalar_in
from weaveipam.kubectl.preflight.rules import MIGRATIONS

pytestmark = pytest.mark.rotates

IMAGE = "--image registry.example.org/weaveipam"
KUBEADM = """
apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {{advertiseAddress: 192.0.2.1}}
nodeRegistration: {{name: a, criSocket: "unix://{directory}/unused.sock"}}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: {version}
certificatesDir: {directory}
networking: {{podSubnet: "{pods}"}}
---
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
mode: "{mode}"
"""


class Operator(Kubectl):
    """A user with the plugin's script, kubectl and Helm."""

    def create(self, *items: Object, namespace: str = "kube-system") -> None:
        """Creates objects."""
        text = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
        self.run(f"kubectl -n {namespace} create --validate=false -f - <<< {shlex.quote(text)}")

    def define(self, kind: Kind) -> None:
        """Creates a CRD, and waits until it is served."""
        crd = {"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition"}
        self.create(crd | minimal_crd(kind))
        self.run(f"kubectl wait crd/{kind.plural}.{kind.group} --for condition=Established")

    def init(self, pods: str, mode: str = "") -> None:
        """Lets the real kubeadm write its ConfigMaps and kube-proxy."""
        version = self.run("kubeadm version -o short")
        config = KUBEADM.format(directory=self.checkout, version=version, pods=pods, mode=mode)
        (self.checkout / "kubeadm.yaml").write_text(config)
        self.run("kubectl config view --flatten > admin.conf")  # kubeadm resolves no relative paths
        for phase in ("upload-config kubeadm", "addon kube-proxy"):
            self.run(f"kubeadm init phase {phase} --config kubeadm.yaml --kubeconfig admin.conf")

    def preflight(self, arguments: str, status: int = 0) -> tuple[str, str]:
        """The standard output and the report of a run with this exit status."""
        command = [sys.executable, "-I", "-S", kubectl_plugin.__file__, "preflight", *shlex.split(arguments)]
        done = subprocess.run(command, env=self.environ, capture_output=True, text=True, check=False)
        assert status == done.returncode, done.stderr
        return done.stdout, done.stderr

    def render(self, command: str, arguments: str, status: int = 0) -> str:
        """The manifests of the command for these arguments, which the values file must also produce."""
        manifests = self.run(command.replace("helm install", "helm template", 1))
        (self.checkout / "values.yaml").write_text(self.preflight(f"{arguments} -o values", status)[0])
        from_file = self.run("helm template weaveipam deploy/helm/weaveipam -n kube-system -f values.yaml")
        assert manifests == from_file
        return manifests


@pytest.fixture(scope="module")
def api_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ApiServer]:
    """An API server that admits kube-proxy's privileged container, like that of kubeadm."""
    if missing := [name for name in (*PROGRAMS, "kubeadm") if not find(name)]:
        pytest.skip(f"not in $KUBEBUILDER_ASSETS nor on PATH: {', '.join(missing)}; see `make kubernetes`")
    with ApiServer(tmp_path_factory.mktemp("kubernetes"), flags=["--allow-privileged"]) as running:
        yield running


@pytest.fixture
def user(any_kubeconfig: Path, tmp_path: Path) -> Iterator[Operator]:
    """The administrator of an empty cluster."""
    (tmp_path / "deploy").symlink_to(ROOT / "deploy")
    operator = Operator(any_kubeconfig, tmp_path, "helm", "kubeadm")
    yield operator
    operator.run("kubectl -n kube-system delete node,ds,deploy,pod,cm,svc --all --force --wait=false")
    operator.run("kubectl -n default delete ds,cm --all")


def node(system: str = "Debian", *, ready: bool = False, **metadata: Any) -> Object:
    """The Node `a`."""
    status = {
        "nodeInfo": {"osImage": system},
        "conditions": [{"type": "Ready", "status": str(ready)}],
        "addresses": [{"type": "InternalIP", "address": "192.0.2.1"}, {"type": "Hostname", "address": "a"}],
    }
    return {"apiVersion": "v1", "kind": "Node", "metadata": {"name": "a", **metadata}, "status": status}


def server(program: str, arguments: str = "") -> Object:
    """The Node of a K3s or RKE2 server, which splits each flag from its value."""
    return node(annotations={f"{program}.io/node-args": json.dumps(["server", *arguments.split()])})


def daemon_set(name: str, image: str = "image", config_map: str = "", **container: Any) -> Object:
    """A DaemonSet with one container of the same name."""
    volumes = [{"name": "config", "configMap": {"name": config_map}}] if config_map else []
    pod = {"containers": [{"name": name, "image": image, **container}], "volumes": volumes}
    template = {"metadata": {"labels": {"app": name}}, "spec": pod}
    spec = {"selector": {"matchLabels": {"app": name}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": name}, "spec": spec}


def static_pod(name: str, **container: Any) -> Object:
    """The mirror of a static pod on the Node `a`."""
    metadata = {"name": f"{name}-a", "annotations": {"kubernetes.io/config.mirror": "1"}}
    spec = {"nodeName": "a", "containers": [{"name": name, "image": "image", **container}]}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}


def config_map(name: str, data: dict[str, str]) -> Object:
    """A ConfigMap."""
    return {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data}


def config_in(manifests: str) -> Object:
    """The daemons' configuration in rendered manifests."""
    (text,) = (part for part in manifests.split("\n---\n") if "\n  config.toml:" in part)
    return tomllib.loads(yaml.safe_load(text)["data"]["config.toml"])


@needs_helm
@pytest.mark.slow
def test_the_command_and_the_values_fit_a_kubeadm_cluster(user: Operator) -> None:
    """Both outputs install kubeadm's pod CIDR, and let a lone control plane node announce Services."""
    user.init("10.244.0.0/16")
    user.create(node(labels={EXCLUDED: ""}))
    arguments = "pod-network services --image localhost:5000/weaveipam:10 --context test"

    command, report = user.preflight(arguments)

    manifests = user.render(command, arguments)
    assert [["10.244.0.0/16"]] == [pool["ranges"] for pool in config_in(manifests)["pool"]]
    assert config_in(manifests)["routes"]["ignore_exclude_label"]
    assert "localhost:5000/weaveipam:10" in manifests
    assert "--kube-context test" in command
    assert {"kubeadm", "10.96.0.0/16,fd00:96::/112"} <= {*report.split()}


@needs_helm
@pytest.mark.nightly
def test_what_must_change_first(user: Operator) -> None:
    """Wrong settings of kube-proxy are reported, and there is no command if it would break the network."""
    user.init("")
    user.create(node())
    assert "Set its clusterCIDR to 10.32.0.0/13" in user.preflight("pod-network", 4)[1]
    assert "has no pod network" in user.preflight("services", 4)[1]
    user.init("10.244.0.0/16", "ipvs")
    command, report = user.preflight("pod-network services", 4)
    assert "without strictARP" in report
    user.render(command, "pod-network services", 4)
    assert "clusterCIDR to 10.8.0.0/16" in user.preflight("pod-network --pod-cidr 10.8.0.0/16", 4)[1]
    for cidr, words in (("10.0.0.0/8", "overlaps the Service CIDR"), ("192.0.2.0/24", "of node a")):
        command, report = user.preflight(f"pod-network --pod-cidr {cidr}", 4)
        assert ("", True) == (command, words in report)
    user.create(daemon_set("kube-flannel"))
    command, report = user.preflight("pod-network", 4)
    assert ("", True) == (command, "already has a pod network: Flannel" in report)


CLUSTERS = {
    "k3s": (
        [server("k3s")],
        ("services secondary-networks", 0),
        ["Replace ServiceLB", "10.42.0.0/16", "cniBinDir=/var/lib/rancher/k3s/data/cni"],
    ),
    "k3s-ipvs": (
        [server("k3s", "--disable servicelb --disable traefik --kube-proxy-arg proxy-mode=ipvs")],
        ("services", 4),
        ["--kube-proxy-arg=ipvs-strict-arp=true", "Load balancers: not found"],
    ),
    "k3s-dual-stack": (
        [server("k3s", "--flannel-backend none --cluster-cidr 10.8.0.0/16,fd08::/56")],
        ("pod-network", 0),
        ["ranges={10.8.0.0/16,fd08::/56}", "distribution=k3s"],
    ),
    "rke2": (
        [server("rke2", "--cni none"), static_pod("kube-proxy", args=["--cluster-cidr=10.42.0.0/16"])],
        ("pod-network", 0),
        ["ranges={10.42.0.0/16}", "distribution=rke2", "kube-proxy:     default mode"],
    ),
    "talos": (
        [
            node("Talos (v1.14.0)"),
            static_pod("kube-controller-manager", command=["manager", "--cluster-cidr=10.8.0.0/16"]),
            daemon_set("kube-proxy", config_map="kube-proxy-config-1f", args=["--config=/lib/config.conf"]),
            config_map("kube-proxy-config-1f", {"config.conf": "clusterCIDR: 10.8.0.0/15\nmode: nftables\n"}),
        ],
        ("pod-network", 0),
        ["ranges={10.8.0.0/16}", "distribution=talos", "nftables"],
    ),
    "rocky-10": (
        [node("Rocky Linux 10.1 (Red Quartz)")],
        ("pod-network", 0),
        ["kernel-modules-extra"],
    ),
    "microk8s": (
        [node(labels={"microk8s.io/cluster": "true"})],
        ("pod-network", 4),
        ["no-cert-reissue", "ranges={10.1.0.0/16}", "kube-proxy were not found"],
    ),
    "openshift": (
        [
            node(labels={"node.openshift.io/os_id": "rhcos"}),
            daemon_set("ovnkube-node"),
            daemon_set("frr-k8s", f"registry.example.org/release@sha256:{'0' * 64}"),
        ],
        ("services", 0),
        ["distribution=openshift", "services.bgp.enabled=true"],
    ),
    "metallb": (
        [
            node(),
            daemon_set("weave-net", "weaveworks/weave-kube:2.8.1"),
            daemon_set("speaker", "quay.io/metallb/speaker:v0.15.2", args=["--ignore-exclude-lb"]),
        ],
        ("services", 0),
        ["Migrate from MetalLB", "ports.gossip=7783", "announceFromControlPlane=true"],
    ),
    "kube-vip": (
        [node(ready=True), static_pod("kube-vip", env=[{"name": "svc_enable", "value": "True"}])],
        ("services", 0),
        ["Migrate from kube-vip", "an unrecognized product"],
    ),
    "frr-k8s-on-k0s": (
        [node(), daemon_set("kube-router"), daemon_set("frr-k8s", "quay.io/metallb/frr-k8s:v0.0.21")],
        ("services", 0),
        ["Load balancers: not found", "kube-router", "services.bgp.enabled=true"],
    ),
    "cilium-and-control-plane-vip": (
        [
            node(),
            daemon_set("cilium-agent"),
            config_map("cilium-config", {"kube-proxy-replacement": "true"}),
            static_pod("kube-vip", env=[{"name": "cp_enable", "value": "true"}]),
        ],
        ("services", 0),
        ["Run beside Cilium", "Load balancers: not found"],
    ),
}
"""The objects of each cluster, the features with the exit status, and parts of the output."""


@needs_helm
@pytest.mark.parametrize(
    "name",
    [
        pytest.param(
            name, marks=pytest.mark.slow if name in {"k3s", "frr-k8s-on-k0s"} else pytest.mark.nightly
        )
        for name in CLUSTERS
    ],
)
def test_each_cluster_gets_its_command(user: Operator, name: str) -> None:
    """The chart accepts each cluster's command and values, which have a pool only for the pod network."""
    objects, (features, status), parts = CLUSTERS[name]
    user.create(*objects)

    command, report = user.preflight(features, status)

    assert [] == [part for part in parts if part not in report + command], report + command
    assert ("kernel-modules-extra" in report) == (name == "rocky-10")
    assert ("pod-network" in features) == ("pool" in config_in(user.render(command, features, status)))


@needs_helm
@pytest.mark.slow
def test_k3s_whose_servicelb_was_disabled_first(user: Operator) -> None:
    """Node IPs that ServiceLB has left need `take-over`, and other addresses mean another load balancer."""
    user.create(server("k3s", "--disable servicelb --flannel-backend none"))
    user.run("kubectl -n kube-system create service loadbalancer traefik --tcp=80")
    arguments = "pod-network services --service-range 192.0.2.200-192.0.2.219"
    for address, status, advice in (("192.0.2.1", 0, "take-over"), ("192.0.2.77", 4, "unrecognized")):
        patch = json.dumps({"status": {"loadBalancer": {"ingress": [{"ip": address}]}}})
        user.run(f"kubectl -n kube-system patch service traefik --subresource=status -p '{patch}'")
        command, report = user.preflight(arguments, status)
        assert (status == 0, True) == ("helm install" in command, advice in report)
        if command:
            user.render(command, arguments)


@needs_helm
@pytest.mark.slow
def test_bgp_needs_a_peer_of_metallb_and_a_recent_frr_k8s(user: Operator) -> None:
    """MetalLB bundles FRR-K8s even for layer 2, and its older releases bundle one without session states."""
    peers = Kind("bgppeers", "metallb.io", "v1beta2", "BGPPeer")
    user.create(node(ready=True), daemon_set("frr-k8s"), daemon_set("speaker", "quay.io/metallb/speaker"))
    try:
        user.define(peers)
        user.define(frr.CONFIGURATIONS)
        command, report = user.preflight("services")
        assert (False, True) == ("bgp" in command, "no BGPPeer" in report)

        user.create({"apiVersion": peers.api_version, "kind": peers.name, "metadata": {"name": "router"}})
        command, report = user.preflight("services", 4)
        assert (False, True) == ("bgp" in command, "FRR-K8s 0.0.18" in report)

        user.define(frr.SESSION_STATES)
        assert "name: weaveipam-bgp" in user.render(user.preflight("services")[0], "services")
    finally:
        user.run("kubectl get crd -o name | grep metallb.io | xargs kubectl delete")


@needs_helm
@pytest.mark.slow
def test_only_the_allocator_of_purelb_must_be_stopped(user: Operator) -> None:
    """PureLB's agents keep announcing during the installation, but two allocators must never run."""
    allocator = daemon_set("allocator", "ghcr.io/purelb/purelb/allocator:v0.17.0") | {"kind": "Deployment"}
    user.create(node(ready=True), daemon_set("lbnodeagent"), allocator)
    command, report = user.preflight("services", 4)
    assert ("", True) == (command, "Deployment kube-system/allocator to 0" in " ".join(report.split()))

    user.run("kubectl -n kube-system scale deployment allocator --replicas 0")
    command, report = user.preflight("services")
    user.render(command, "services")
    assert '"Migrate from PureLB"' in " ".join(report.split())


@needs_helm
@pytest.mark.slow
def test_nodes_that_report_one_address(user: Operator) -> None:
    """As with Vagrant, the kubelets need `--node-ip`. The address of a dead node may be reused."""
    dead = node(name="dead")
    dead["status"]["conditions"] = [{"type": "Ready", "status": "Unknown"}]
    user.create(node(), dead)
    arguments = "pod-network --pod-cidr 10.244.0.0/16"
    command, report = user.preflight(arguments)
    assert "--node-ip" not in report
    user.render(command, arguments)

    user.create(node(name="b"))
    report = " ".join(user.preflight(arguments, 4)[1].split())
    assert "2 nodes, such as a and b, all have the address 192.0.2.1" in report
    assert "--node-ip" in report


@needs_helm
@pytest.mark.slow
def test_a_range_for_services(user: Operator) -> None:
    """The command creates a `layer2` pool, unless its addresses are in use or another product serves them."""
    vip = [{"name": "cp_enable", "value": "1"}, {"name": "address", "value": "192.0.2.99"}]
    user.create(node(ready=True), static_pod("kube-vip", env=vip))
    arguments = "services --service-range 192.0.2.200-192.0.2.219,203.0.113.0/28"

    command, report = user.preflight(arguments)

    (pool,) = config_in(user.render(command, arguments))["pool"]
    assert (["192.0.2.200-192.0.2.219", "203.0.113.0/28"], "layer2") == (pool["ranges"], pool["services"])
    assert ["203.0.113.0/28"] == re.findall(r"(\S+) is in no known subnet", report)
    user.create(daemon_set("speaker", "quay.io/metallb/speaker"))
    command, report = user.preflight("services --service-range 192.0.2.0/28,192.0.2.99", 4)
    assert "" == command
    assert all(words in report for words in ("of node a", "control plane's address", "Omit --service-range"))


@needs_helm
@pytest.mark.nightly
def test_cilium_in_another_namespace_has_replaced_kube_proxy(user: Operator) -> None:
    """A kube-proxy whose selector matches no node is ignored, and an unknown pod network gets no command."""
    user.init("10.244.0.0/16", "ipvs")
    user.create(node(ready=True))
    assert "" == user.preflight("pod-network", 4)[0]
    stop = json.dumps({"spec": {"template": {"spec": {"nodeSelector": {"stopped": "true"}}}}})
    user.run(f"kubectl -n kube-system patch ds kube-proxy -p '{stop}'")
    settings = config_map("cilium-config", {"kube-proxy-replacement": "True"})
    user.create(daemon_set("cilium-agent"), settings, namespace="default")

    command, report = user.preflight("services")

    assert "Cilium replaces kube-proxy" in report
    user.render(command, "services")


@needs_helm
@pytest.mark.nightly
def test_kube_proxy_in_another_namespace(user: Operator) -> None:
    """The settings of kube-proxy are read from the namespace of its DaemonSet, as on OpenShift."""
    user.create(node())
    proxy = daemon_set("kube-proxy", config_map="proxy-config", args=["--config=/config/proxy.yaml"])
    user.create(proxy, config_map("proxy-config", {"proxy.yaml": "mode: nftables\n"}), namespace="default")

    command, report = user.preflight("services", 4)

    assert "nftables" in report
    user.render(command, "services", 4)


@needs_helm
@pytest.mark.nightly
def test_a_user_with_few_permissions(user: Operator) -> None:
    """The report lists what is forbidden, and an unreadable pod CIDR is not replaced by the default."""
    user.init("10.244.0.0/16")
    user.create(node())
    assert "- nodes\n" in user.preflight("services --as jo", 4)[1]
    user.run("kubectl create clusterrole nodes --verb=list --resource=nodes")
    user.run("kubectl create clusterrolebinding jo --clusterrole=nodes --user=jo")

    command, report = user.preflight("pod-network --as jo", 4)

    assert ("", True, False) == (command, "- configmap/kubeadm-config\n" in report, "- nodes\n" in report)
    arguments = "pod-network --as jo --pod-cidr 10.244.0.0/16"
    assert "10.244.0.0/16" in user.render(user.preflight(arguments, 4)[0], arguments, 4)


@needs_helm
@pytest.mark.nightly
def test_a_feature_is_added_to_a_release(user: Operator) -> None:
    """The first command is that of the guide, and the second one keeps the release's pod network."""
    user.init("10.244.0.0/16")
    user.create(node())
    install, _ = user.preflight(f"pod-network {IMAGE}")
    assert {*install.split()} <= {"networkPolicy.enabled=true", *sections()["Install"][0].split()}
    user.run(install.replace("install weaveipam", "install ipam"))
    read_values = "helm get values ipam -n kube-system -o json"
    before = json.loads(user.run(read_values))

    assert {"services": {"enabled": True}} == yaml.safe_load(user.preflight("services -o values")[0])
    user.run(user.preflight("services")[0])

    assert before | {"services": {"enabled": True}} == json.loads(user.run(read_values))


def test_running_daemons_of_0_12_block_the_upgrade(user: Operator) -> None:
    """There is no command until those daemons are upgraded."""
    user.create(node(), daemon_set("weaveipam", "registry:5000/weaveipam:0.12.0@sha256:00"))
    counts = dict.fromkeys(("currentNumberScheduled", "desiredNumberScheduled", "numberReady"), 1)
    status = json.dumps({"status": counts | {"numberMisscheduled": 0}})
    user.run(f"kubectl -n kube-system patch daemonset weaveipam --subresource=status -p '{status}'")

    command, report = user.preflight("pod-network", 4)
    assert not command
    assert "The daemons run 0.12.0" in report

    user.run("kubectl -n kube-system label daemonset weaveipam app.kubernetes.io/version=0.13.0")
    assert "helm" in user.preflight("pod-network")[0]


@needs_helm
@pytest.mark.slow
def test_an_upgrade_keeps_the_effect_of_policies(user: Operator) -> None:
    """A pod network without an enforcer gets none."""
    user.run("helm install weaveipam deploy/helm/weaveipam -n kube-system --set networkPolicy.enabled=false")

    command, _ = user.preflight("pod-network")
    user.run("helm uninstall weaveipam -n kube-system")

    assert "--set networkPolicy.enabled=false" in command


@needs_helm
@pytest.mark.slow
@pytest.mark.parametrize("is_k3s", [False, True], ids=["bundled", "k3s"])
def test_an_upgrade_from_kube_router_lists_policies_with_both_directions(
    user: Operator, is_k3s: bool
) -> None:
    """The command enables our enforcer, and the list is gone once that enforces the policies."""
    values = "--set distribution=k3s,networkPolicy.enabled=false" if is_k3s else ""
    user.create(server("k3s", "--flannel-backend none") if is_k3s else node())
    released = check_out(RELEASE_0_13, user.checkout / "released", "deploy/helm")
    user.run(f"helm install weaveipam {released}/deploy/helm/weaveipam -n kube-system {values}")
    for name, rules in (("one-way", {"policyTypes": ["Egress"]}), ("two-way", {"egress": [{}]})):
        policy = {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": name}}
        user.create(policy | {"spec": {"podSelector": {}, **rules}}, namespace="default")

    command, before = user.preflight("pod-network")
    user.run(command)
    _, after = user.preflight("pod-network")
    user.run("kubectl -n default delete networkpolicy --all; helm uninstall weaveipam -n kube-system")

    assert "--set networkPolicy.enabled=true" in command
    assert "traffic that works today can stop: default/two-way." in " ".join(before.split())
    assert "two-way" not in after


@needs_helm
@pytest.mark.slow
def test_errors_print_no_command(user: Operator) -> None:
    """Invalid arguments exit with status 2, and a failure of kubectl with status 3."""
    for arguments in ("", "pods", "services --pod-cidr 10.8.0.0/16", "pod-network --pod-cidr 10.8.0.1/16"):
        assert "" == user.preflight(arguments, 2)[0]
    assert "" == user.preflight("services --context missing", 3)[0]


@pytest.mark.parametrize(
    ("document", "value"),
    [
        ('# key: old\nkey: ""\nother: a', ""),
        ("monkey: a\nkey:\nother: a", ""),
        ("a:\n  key: '10.8.0.0/16,fd08::/56' # both", "10.8.0.0/16,fd08::/56"),
        ('{"key":true,"other":1}', "true"),
    ],
)
def test_scalars_are_read_in_any_style(document: str, value: str) -> None:
    """Quotes, comments and neighbouring keys are not part of a value."""
    assert value == scalar_in(document, "key")


def test_each_migration_is_a_heading_of_the_manual() -> None:
    """Users can find the guides that the report names."""
    manual = "".join(page.read_text() for page in (ROOT / "docs").rglob("*.md"))
    assert [] == [heading for heading in MIGRATIONS.values() if f"# {heading}\n" not in manual]
