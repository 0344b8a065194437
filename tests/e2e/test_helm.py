"""Helm with a real API server keeps users' objects and daemons' data, and takes over no foreign object."""

from __future__ import annotations

import json
import os
import re
import shutil
import tomllib
from pathlib import Path
from typing import Any

import pytest
import yaml

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.kubernetes.programs import program
from support.chart import ROOT, needs_helm
from support.kubernetes_page import Shell, sections
from support.releases import PREVIOUS, RELEASE_0_12, RELEASE_0_13, check_out
from weaveipam import __version__
from weaveipam.config.cluster_facts import ENFORCE_BINDING, KUBE_ROUTER

pytestmark = [needs_helm, pytest.mark.slow, pytest.mark.rotates]

CHART = "deploy/helm/weaveipam"
INSTALL = f"helm install weaveipam {CHART} -n kube-system"
UPGRADE = f"helm upgrade weaveipam {CHART} -n kube-system --reset-then-reuse-values"
CLAIMS = "--set claims.metal3=true,claims.webhook=true"
ADD_ON = "--set podNetwork.enabled=false,services.enabled=true"
NO_ENFORCER = "--set networkPolicy.enabled=false"
WORKLOADS = ("daemonset/weaveipam", "deployment/weaveipam-controller")
POOLS = "crd/weavepools.weaveipam.io"
OBJECTS = """
apiVersion: weaveipam.io/v1
kind: WeavePool
metadata: {name: fast}
spec: {ranges: [10.60.0.0/16]}
"""
MACHINES = """
apiVersion: ipam.metal3.io/v1alpha1
kind: IPPool
metadata: {name: machines}
spec: {namePrefix: machines}
"""
POLICY = """
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: deny-ingress}
spec: {podSelector: {}}
"""
WRITTEN: dict[str, dict[str, Any]] = {
    "secret/weaveipam-gossip": {"data": {"keyring": "a2V5"}},
    "configmap/weaveipam-cluster": {"data": {"cluster": "1234"}},
    "configmap/weaveipam-nodes": {"data": {"node-1": "5678"}},
}
"""Data as the daemons and the controller write it."""


class Administrator(Shell):
    """A user with a checkout, and an API server without nodes."""

    def __init__(self, server: ApiServer, checkout: Path) -> None:
        self.checkout = checkout
        self.environ = os.environ | {
            "PATH": os.pathsep.join(
                [*(str(Path(program(name)).parent) for name in ("helm", "kubectl")), os.environ["PATH"]]
            ),
            "KUBECONFIG": str(server.kubeconfig),
            "KUBECACHEDIR": str(checkout / "cache"),
        }

    def follow(self, section: str, block: int = 0, values: str = "") -> str:
        """Runs a block of the guides with more Helm values, and without the commands that need nodes."""
        lines = sections()[section][block].replace(CHART, f"{CHART} {values}").splitlines()
        return self.run("\n".join(line for line in lines if " wait " not in line and " rollout " not in line))

    def get(self, name: str) -> Any:
        """An object, such as `daemonset/weaveipam`."""
        return json.loads(self.run(f"kubectl -n kube-system get {name} -o json"))

    def create(self, definition: str, text: str) -> None:
        """Creates objects as soon as their kind is served."""
        self.run(f"kubectl wait --for=condition=Established {definition}; kubectl create -f - <<< '{text}'")

    def imitate(self, name: str) -> None:
        """Creates a DaemonSet with the name of another product's."""
        manifest = "deploy/kubernetes/uninstall/daemonset.yaml"
        self.run(f"sed s/weaveipam-uninstall/{name}/ {manifest} | kubectl create -f -")

    def imitate_k3s(self, *flags: str) -> None:
        """Creates or changes the Node of a K3s server with these flags."""
        metadata = {"name": "k3s", "annotations": {"k3s.io/node-args": json.dumps(["server", *flags])}}
        node = json.dumps({"apiVersion": "v1", "kind": "Node", "metadata": metadata})
        self.run(f"kubectl apply -f - <<< '{node}'")

    def schedule_daemon(self) -> None:
        """Reports a running pod in the DaemonSet's status."""
        counts = dict.fromkeys(("currentNumberScheduled", "desiredNumberScheduled", "numberReady"), 1)
        status = json.dumps({"status": counts | {"numberMisscheduled": 0}})
        self.run(f"kubectl -n kube-system patch daemonset weaveipam --subresource=status -p '{status}'")

    def write(self, patches: dict[str, dict[str, Any]]) -> None:
        """Changes objects under the name of weaveipam's processes."""
        for name, patch in patches.items():
            self.run(
                f"kubectl -n kube-system patch {name} --field-manager=weaveipam -p '{json.dumps(patch)}'"
            )

    def contents(self, *names: str) -> list[Any]:
        """The UID and the content of some objects."""
        items = self.get(" ".join(names))["items"]
        return [(item["metadata"]["uid"], *map(item.get, ("data", "spec", "webhooks"))) for item in items]

    def left(self) -> set[str]:
        """The names of weaveipam's objects, except CRDs."""
        kinds = "daemonset,deployment,service,configmap,secret,lease,role,clusterrole,serviceaccount"
        names = self.run(f"kubectl get {kinds} --all-namespaces -o name").split()
        return {name for name in names if "/weaveipam" in name}


@pytest.fixture
def user(own_api_server: ApiServer, tmp_path: Path) -> Administrator:
    """The administrator of an empty cluster."""
    shutil.copytree(ROOT / "deploy", tmp_path / "deploy")
    return Administrator(own_api_server, tmp_path)


def change_the_chart(user: Administrator) -> None:
    """Turns the chart into that of a later release, with other CRDs and another DaemonSet."""
    for name, old, new in (
        ("kubernetes/objects.yaml", "name: Ranges", "name: Networks"),
        ("kubernetes/daemonset.yaml", "maxUnavailable: 10%", "maxUnavailable: 20%"),
        ("claims/metal3.yaml", "    plural: ippools\n", "    plural: ippools\n    singular: later\n"),
    ):
        file = user.checkout / CHART / "manifests" / name
        assert old in file.read_text()
        file.write_text(file.read_text().replace("    singular: ippool\n", "").replace(old, new))


def first_column(user: Administrator) -> str:
    """The first column of WeavePools, which `change_the_chart` renames."""
    return str(user.get(POOLS)["spec"]["versions"][0]["additionalPrinterColumns"][0]["name"])


def pod_ranges(user: Administrator) -> list[str]:
    """The ranges of the only pool in the daemons' configuration."""
    (pool,) = tomllib.loads(user.get("configmap/weaveipam")["data"]["config.toml"])["pool"]
    return list(pool["ranges"])


def test_objects_and_data_stay_through_the_life_of_a_release(user: Administrator) -> None:
    """Objects and data survive upgrades, rollbacks, disabling a feature, and a new installation."""
    assert 'pods: ["10.244.0.0/16"]' in user.follow("Install")
    user.run(f"{UPGRADE} {CLAIMS}")
    user.create(POOLS, OBJECTS)
    user.create("crd/ippools.ipam.metal3.io", MACHINES)
    webhook = "validatingwebhookconfiguration/weaveipam-webhook"
    passing: dict[str, dict[str, Any]] = {
        "lease/weaveipam-controller": {"spec": {"holderIdentity": "node-1"}},
        "secret/weaveipam-webhook": {"data": {"tls.key": "a2V5"}},
        webhook: {"webhooks": [{"name": "pools.claims.weaveipam.io", "clientConfig": {"caBundle": "a2V5"}}]},
    }
    user.write(WRITTEN | passing)
    lasting = [*WRITTEN, "weavepool/fast"]
    before, passing_before = user.contents(*lasting), user.contents(*passing)

    user.follow("Choose addresses and settings")
    assert ["10.244.0.0/16"] == pod_ranges(user)
    user.follow("Upgrade", 1)
    user.follow("Add a pod range")
    assert ["10.244.0.0/16", "10.245.0.0/16"] == pod_ranges(user)
    user.follow("Upgrade", 1)
    assert ["10.244.0.0/16"] == pod_ranges(user)
    assert passing_before == user.contents(*passing)

    user.run(f"{UPGRADE} --set claims.metal3=false,claims.webhook=false")
    change_the_chart(user)
    user.follow("Upgrade")
    assert "Networks" == first_column(user)
    assert "later" == user.get("crd/ippools.ipam.metal3.io")["spec"]["names"]["singular"]

    # The first revision has no definitions of Metal3, and the second one has them.
    user.run("helm rollback weaveipam 1 -n kube-system; helm rollback weaveipam 2 -n kube-system")
    user.run("helm uninstall weaveipam -n kube-system")
    assert set(WRITTEN) == user.left()
    user.follow("Install")
    assert before == user.contents(*lasting)

    user.follow("Uninstall")
    assert {*WRITTEN, "daemonset.apps/weaveipam-uninstall"} == user.left()
    user.follow("Uninstall", 2)
    assert set() == user.left()
    user.run("kubectl get ippools.ipam.metal3.io machines")


def test_the_previous_release_is_adopted(user: Administrator) -> None:
    """
    Adopting the previous release keeps configuration, data and objects, and upgrades the rest.

    Later upgrades have no conflicts.
    """
    check_out(PREVIOUS, user.checkout / "previous", "deploy")
    user.run("sed -i s/10.32.0.0/10.64.0.0/ previous/deploy/presets/own/config.toml")
    user.run("sed -i '/- ...network-policy/d' previous/deploy/presets/own/kustomization.yaml")
    user.run("kubectl apply -k previous/deploy/presets/own")
    user.create(POOLS, OBJECTS)
    written = {name: patch for name, patch in WRITTEN.items() if "secret" not in name}
    user.write(written)
    lasting = [*written, "weavepool/fast", "configmap/weaveipam"]
    before = user.contents(*lasting)

    adopt = f"{INSTALL} --take-ownership {NO_ENFORCER}"
    assert "--set-file podNetwork.config=" in user.run(adopt, fails=True)
    user.follow("From kubectl to Helm", values=NO_ENFORCER)

    assert before == user.contents(*lasting)
    # kubectl would change nothing, so no object has kept a field of the previous release.
    changes = user.run("helm get manifest weaveipam -n kube-system | kubectl diff -f - || true")
    assert [] == [line for line in changes.splitlines() if re.match(r"[-+] (?! *generation:)", line)]
    pod = user.get("daemonset/weaveipam")["spec"]["template"]["spec"]
    assert f"registry.example.org/weaveipam:{__version__}" == pod["containers"][0]["image"]
    change_the_chart(user)
    user.follow("Upgrade")
    assert "Networks" == first_column(user)


def test_the_values_of_the_previous_chart_can_be_reused(user: Administrator) -> None:
    """An upgrade works with the previous chart's values, although Helm then passes no new default."""
    check_out(PREVIOUS, user.checkout / "previous", "deploy")
    user.run(f"cd previous; {INSTALL} --set distribution=k3s,grpc.enabled=true")
    user.write(WRITTEN)
    before = user.contents(*WRITTEN, "configmap/weaveipam")

    user.run(f"helm upgrade weaveipam {CHART} -n kube-system --reuse-values --set controller.replicas=1")

    assert before == user.contents(*WRITTEN, "configmap/weaveipam")
    assert 1 == user.get("deployment/weaveipam-controller")["spec"]["replicas"]


def test_a_pipeline_prunes_and_keeps_the_data(user: Administrator) -> None:
    """A pipeline prunes the objects of a disabled feature, but keeps the encryption key and the cluster."""
    choices = "podNetwork: {enabled: true}, networkPolicy: {enabled: false}"
    user.run(f"echo '{{services: {{enabled: true}}, {choices}}}' > values.yaml")
    user.follow("Deploy from a CI pipeline")
    user.write(WRITTEN)
    before = user.contents(*WRITTEN)
    assert "configmap/weaveipam-services" in user.left()

    user.run(f"echo '{{services: null, {choices}}}' > values.yaml")
    user.follow("Deploy from a CI pipeline")

    assert "configmap/weaveipam-services" not in user.left()
    assert before == user.contents(*WRITTEN)


def test_an_install_cannot_replace_a_running_release(user: Administrator) -> None:
    """An install that does not find the history of the running release fails, until the user adopts it."""
    user.run(INSTALL)
    before = user.contents(*WORKLOADS)
    # This is what Flux does if it looks for the history in another namespace.
    blind = f"HELM_DRIVER=configmap {INSTALL} --take-ownership"

    refusal = user.run(f"{blind} --rollback-on-failure --timeout=1s", fails=True)

    assert "set storageNamespace: kube-system" in refusal
    user.run(next(line for line in refusal.splitlines() if "kubectl" in line))
    user.run(blind)
    assert before == user.contents(*WORKLOADS)


def test_an_upgrade_with_the_settings_for_flux_removes_values(user: Administrator) -> None:
    """The HelmRelease finds a release that Helm has installed, and removes values that others also own."""
    user.run("echo 'services: {enabled: true, settings: {without-class: ignore}}' > values.yaml")
    user.follow("Set up GitOps")
    settings = "configmap/weaveipam-services"
    # Helm's CLI has only one field manager, so kubectl becomes the other owner.
    user.run("helm get manifest weaveipam -n kube-system > manifest.yaml")
    user.run("kubectl apply --server-side --force-conflicts -f manifest.yaml")
    assert {"without-class": "ignore"} == user.get(settings)["data"]
    _, release = yaml.safe_load_all((user.checkout / "deploy" / "gitops" / "flux.yaml").read_text())
    spec = release["spec"]
    server_side = {"disabled": "false", "enabled": "true", "auto": "auto"}[spec["upgrade"]["serverSideApply"]]
    # No pod ever becomes ready here, as on a node that is down.
    wait = "" if spec["upgrade"]["disableWait"] else "--wait --timeout=1s"

    user.run(
        f"helm upgrade {spec['releaseName']} {spec['chart']['spec']['chart']} -n {spec['storageNamespace']} "
        f"--server-side={server_side} {wait} --set services.enabled=true"
    )

    assert "data" not in user.get(settings)


def test_an_upgrade_can_be_undone(user: Administrator) -> None:
    """The workloads accept this chart and then the previous one again, and the data stays."""
    check_out(PREVIOUS, user.checkout / "previous", "deploy")
    user.run(f"cd previous; {INSTALL}")
    user.schedule_daemon()
    user.write(WRITTEN)
    before = user.contents(*WRITTEN, *WORKLOADS)

    change_the_chart(user)
    user.follow("Upgrade")
    assert before != user.contents(*WRITTEN, *WORKLOADS)
    user.run(f"cd previous; {UPGRADE}")

    assert before == user.contents(*WRITTEN, *WORKLOADS)


@pytest.mark.parametrize("install", [INSTALL, "kubectl apply -k deploy/presets/own"], ids=["helm", "kubectl"])
def test_running_daemons_of_0_12_block_the_upgrade(user: Administrator, install: str) -> None:
    """The error's command stops them, and the upgrade then works."""
    check_out(RELEASE_0_12, user.checkout / "previous", "deploy")
    user.run(f"cd previous; {install}")
    user.schedule_daemon()
    upgrade = f"helm upgrade --install weaveipam {CHART} -n kube-system --take-ownership {NO_ENFORCER}"
    upgrade += " --dry-run=server"

    error = user.run(upgrade, fails=True)

    assert "the daemons run 0.12.0" in error
    user.run(error.partition("stop all daemons with: ")[2].splitlines()[0])
    assert "the daemons run" not in user.run(f"{upgrade} 2>&1 || true")


def test_microk8s_needs_other_addresses_while_calico_runs(user: Administrator) -> None:
    """The chart rejects the default range of MicroK8s while Calico runs, and accepts another range."""
    user.imitate("calico-node")

    assert "Calico still runs" in user.run(f"{INSTALL} --set distribution=microk8s", fails=True)
    notes = user.run(f"{INSTALL} --set 'distribution=microk8s,podNetwork.ranges={{10.8.0.0/16}}'")
    assert "no-cert-reissue" in notes


def test_k3s_gets_our_enforcer_but_no_second_pod_network(user: Administrator) -> None:
    """The chart rejects a pod network beside K3s's Flannel, and enforces policies whatever K3s does."""
    install = f"{INSTALL} --dry-run=server --set distribution=k3s"
    user.imitate_k3s()
    assert "K3s still runs Flannel on k3s" in user.run(install, fails=True)
    migration = "podNetwork.migration=true --set 'podNetwork.ranges={10.41.0.0/16}'"
    assert f"name: {ENFORCE_BINDING}" in user.run(f"{install},{migration}")
    for flags in ((), ("--disable-network-policy", "true")):
        user.imitate_k3s("--flannel-backend", "none", *flags)
        assert f"name: {ENFORCE_BINDING}" in user.run(install)


def test_a_bundled_pod_network_keeps_its_addresses(user: Administrator) -> None:
    """The chart rejects a distribution's default CIDR while that distribution's own pod network runs."""
    for distribution, daemons in (("rke2", "rke2-canal"), ("talos", "kube-flannel")):
        install = f"{INSTALL} --dry-run=server --set distribution={distribution}"
        user.run(install)
        user.imitate(daemons)

        assert "would allocate the same addresses" in user.run(install, fails=True)
        user.run(f"{install} --set 'podNetwork.ranges={{10.41.0.0/16}}'")
        user.run(f"{install} {ADD_ON}")
        user.run(f"kubectl -n kube-system delete daemonset {daemons}")


def test_layer2_needs_no_preparation_of_microk8s(user: Administrator) -> None:
    """The notes warn of MicroK8s's restarts only if a pool adds addresses to the host."""
    command = (
        f"{INSTALL} --dry-run --set distribution=microk8s,podNetwork.enabled=false,services.enabled=true"
    )
    for mode in ("local", "layer2"):
        pools = f'[{{"name": "lan", "ranges": ["192.0.2.0/28"], "services": "{mode}"}}]'
        output = user.run(f"{command} --set-json 'services.pools={pools}'")
        assert f'services = "{mode}"' in output
        assert ("no-cert-reissue" in output) is (mode == "local")


def test_the_pod_network_needs_a_safe_method_of_calico(user: Administrator) -> None:
    """The chart rejects a migration or an import while Calico would adopt the tunnel's address."""
    user.imitate("calico-node")
    set_env = "kubectl -n kube-system set env daemonset/calico-node"
    user.run(f"{set_env} IP=autodetect")
    install = f"{INSTALL} --set 'podNetwork.migration=true,podNetwork.ranges={{10.245.0.0/16}}'"

    assert "first-found" in user.run(install, fails=True)
    assert "first-found" in user.run(INSTALL, fails=True)
    user.run(f"{INSTALL} --dry-run=server --set podNetwork.enabled=false,services.enabled=true")
    user.run(f"{INSTALL} --dry-run=server --set cleanNodes=true")
    user.run(f"{set_env} IP_AUTODETECTION_METHOD=kubernetes-internal-ip")
    user.run(f"{install} --set networkPolicy.enabled=true")


def test_an_adoption_drops_no_setting(user: Administrator) -> None:
    """An adoption fails and names the missing values. With those values, it adopts all parts and CRDs."""
    user.run(r"sed -i -E 's/# (- ..\/keys)/\1/' deploy/presets/own/kustomization.yaml")
    user.run("sed -i s,../../kubernetes,../microk8s, deploy/presets/own/kustomization.yaml")
    user.run("kubectl apply -k deploy/presets/own; kubectl apply -f deploy/claims/metal3.yaml")
    user.write(WRITTEN)
    before = user.contents(*WRITTEN)
    adopt = sections()["From kubectl to Helm"][0].partition("\nkubectl -n kube-system rollout")[0]

    refusal = user.run(adopt, fails=True)
    assert "volume keys\n" in refusal
    assert "volume cni-bin at /var/snap/microk8s/current/opt/cni/bin\n" in refusal
    only_claims = "--take-ownership --set podNetwork.enabled=false,claims.metal3=true"
    assert "Set podNetwork.enabled=true" in user.run(f"{INSTALL} {only_claims}", fails=True)
    user.run(f"{adopt} --set distribution=microk8s,podNetwork.ownKeys=true,claims.metal3=true")

    assert before == user.contents(*WRITTEN)
    change_the_chart(user)
    user.follow("Upgrade")
    assert "later" == user.get("crd/ippools.ipam.metal3.io")["spec"]["names"]["singular"]


def test_what_others_own_is_left_alone(user: Administrator) -> None:
    """The chart leaves alone other programs' CRDs, another release, and the user's own network."""
    user.run("sed '/app.kubernetes.io.name/d' deploy/claims/metal3.yaml > theirs.yaml")
    user.run("kubectl create -f theirs.yaml --selector clusterctl.cluster.x-k8s.io")
    check_out(RELEASE_0_12, user.checkout / "previous", "deploy")
    user.run("kubectl apply -f previous/deploy/daemonset.yaml")
    theirs = "crd/ippools.ipam.metal3.io"
    user.run(f"kubectl wait --for=condition=Established {theirs}")
    before = user.get(theirs)
    assert "only allocates addresses" in user.run(f"{INSTALL} --take-ownership", fails=True)

    values = f"{CLAIMS},claims.clusterApi=true,podNetwork.enabled=false"
    notes = user.run(f"helm install ipam {CHART} --take-ownership {values}")

    assert "ippools.ipam.metal3.io (deploy/claims/metal3.yaml)" in notes
    assert "inclusterippools" not in notes
    user.run("kubectl get crd/inclusterippools.ipam.cluster.x-k8s.io")
    second = user.run(f"{INSTALL} --take-ownership {values}", fails=True)
    assert "helm upgrade ipam --namespace default" in second
    user.run(f"helm upgrade ipam {CHART} --reset-then-reuse-values; helm uninstall ipam")
    assert before == user.get(theirs)


def container_names(user: Administrator) -> list[str]:
    """The init containers and containers of the DaemonSet."""
    pod = user.get("daemonset/weaveipam")["spec"]["template"]["spec"]
    return [container["name"] for container in (*pod.get("initContainers", ()), *pod["containers"])]


def test_an_add_on_can_change_its_features_but_not_its_mode(user: Administrator) -> None:
    """
    Neither Helm nor kubectl can turn an add-on into a pod network.

    After Services are disabled, the `routes` container stays for one more upgrade.
    """
    assert "beside your pod network" in user.run(f"{INSTALL} {ADD_ON}")
    assert ["weaveipam", "routes"] == container_names(user)
    user.run(f"{UPGRADE} --set services.enabled=false,secondaryNetworks.enabled=true")
    assert ["cni-install", "weaveipam", "routes", "cni-restore"] == container_names(user)
    user.run(UPGRADE)
    assert ["cni-install", "weaveipam", "cni-restore"] == container_names(user)
    before = user.contents(*WORKLOADS)

    forgotten = f"helm upgrade weaveipam {CHART} -n kube-system --set image.tag=next"
    assert "from add-on to pod-network" in user.run(forgotten, fails=True)
    only_claims = f"{UPGRADE} {CLAIMS},secondaryNetworks.enabled=false"
    assert "from add-on to controller-only" in user.run(only_claims, fails=True)
    user.run("helm get manifest weaveipam -n kube-system | kubectl apply -f -")
    assert "immutable" in user.run("kubectl apply -k deploy/kubernetes", fails=True)
    assert before == user.contents(*WORKLOADS)


@pytest.mark.parametrize(
    "values",
    [f"--set podNetwork.enabled=true {NO_ENFORCER}", f"{CLAIMS},podNetwork.enabled=false"],
    ids=["pod network", "only claims"],
)
def test_a_first_apply_cannot_change_the_mode_of_an_add_on(user: Administrator, values: str) -> None:
    """The workloads are rejected although the apply, like Argo CD's first one, keeps their selectors."""
    user.run(f"{INSTALL} {ADD_ON}")
    before = user.contents(*WORKLOADS)

    render = f"helm template weaveipam {CHART} -n kube-system {values}"
    refusal = user.run(f"{render} | kubectl apply -f -", fails=True)

    assert "`selector` does not match template `labels`" in refusal
    assert before == user.contents(*WORKLOADS)


def test_a_pod_network_cannot_become_an_add_on(user: Administrator) -> None:
    """Neither Helm nor kubectl turns a pod network into an add-on, and the workloads stay unchanged."""
    user.run(INSTALL)
    before = user.contents(*WORKLOADS)

    assert "from pod-network to add-on" in user.run(f"{UPGRADE} {ADD_ON}", fails=True)
    assert "immutable" in user.run("kubectl apply -k deploy/addon/services", fails=True)
    assert before == user.contents(*WORKLOADS)


def test_weave_net_needs_other_ports(user: Administrator) -> None:
    """Beside Weave Net, the chart rejects the default ports, and accepts those that it recommends."""
    daemons = "sed s/weaveipam-uninstall/weave-net/ deploy/kubernetes/uninstall/daemonset.yaml"
    user.run(f"{daemons} | kubectl create -f -")

    advice = "--set ports.gossip=7783,ports.http=7784"
    assert advice in user.run(INSTALL, fails=True)
    user.run(f"{INSTALL} {advice} {ADD_ON}")


def has_enforcer(user: Administrator) -> bool:
    """Whether the daemons are to enforce policies."""
    return bool(user.run(f"kubectl get clusterrolebinding {ENFORCE_BINDING} --ignore-not-found"))


def test_a_new_pod_network_gets_the_enforcer_and_keeps_it(user: Administrator) -> None:
    """Neither the install nor an upgrade needs a value, also if policies were created first."""
    user.run(f"kubectl create -f - <<< '{POLICY}'")
    user.run(INSTALL)
    assert has_enforcer(user)
    user.run(UPGRADE)
    assert has_enforcer(user)


@pytest.mark.parametrize("flags", ["", "--server-side=false"])
def test_an_upgrade_keeps_kube_router_until_it_is_deleted(user: Administrator, flags: str) -> None:
    """kube-router stays unchanged, no later upgrade brings it back, and a rollback to 0.13.0 does."""
    kinds = ("daemonset", "serviceaccount", "clusterrole", "clusterrolebinding")
    names = [f"{kind}/{KUBE_ROUTER}" for kind in kinds]
    stored = "networkPolicy.image=mirror:1,networkPolicy.extraArgs={--v=1},resources.kube-router.limits.cpu=1"
    released = check_out(RELEASE_0_13, user.checkout / "released", CHART)
    user.run(f"helm install weaveipam {released / CHART} -n kube-system {flags} --set '{stored}'")
    before = user.contents(*names)

    for command in (UPGRADE, "helm rollback weaveipam -n kube-system", UPGRADE, UPGRADE):
        user.run(command)
        assert (command == UPGRADE) == has_enforcer(user)
        assert before == user.contents(*names)
    user.run(f"kubectl -n kube-system delete {names[0]}")
    user.run(UPGRADE)
    assert has_enforcer(user)
    assert not [name for name in user.left() if KUBE_ROUTER in name]

    user.run("helm rollback weaveipam 1 -n kube-system")
    assert not has_enforcer(user)
    assert before[0][1:] == user.contents(*names)[0][1:]


def test_an_upgrade_on_k3s_enables_the_enforcer_or_asks(user: Administrator) -> None:
    """The `false` that 0.13.0 needed on K3s stops the upgrade, until the operator chooses an enforcer."""
    user.imitate_k3s("--flannel-backend", "none")
    released = check_out(RELEASE_0_13, user.checkout / "released", CHART)
    user.run(f"helm install weaveipam {released / CHART} -n kube-system --set distribution=k3s")
    assert f"name: {ENFORCE_BINDING}" in user.run(f"{UPGRADE} --dry-run=server")

    user.run(f"cd released; {UPGRADE} {NO_ENFORCER}")
    error = user.run(UPGRADE, fails=True)
    assert "set networkPolicy.enabled=true" in error
    user.run(f"{UPGRADE} --dry-run=server --set networkPolicy.enabled=true")
    user.run(error.partition("first run\n")[2].splitlines()[0])
    for values in ("", "--set networkPolicy.enabled=null"):
        user.run(f"{UPGRADE} {values}")
        assert not has_enforcer(user)


def test_dormant_policies_take_effect_only_on_request(user: Administrator, tmp_path: Path) -> None:
    """An upgrade from 0.12.0, a migration, a replaced network and `helm template` all require a value."""
    asks = "set networkPolicy.enabled=true"
    assert asks in user.run(f"helm template {CHART} --set podNetwork.enabled=true", fails=True)
    migration = "--set podNetwork.migration=true --set 'podNetwork.ranges={10.245.0.0/16}'"
    assert asks in user.run(f"{INSTALL} {migration}", fails=True)
    user.imitate("kube-flannel-ds")
    user.run(f"kubectl create -f - <<< '{POLICY}'")
    assert asks in user.run(f"{INSTALL} --set podNetwork.enabled=true", fails=True)

    released = check_out(RELEASE_0_12, tmp_path / "released", CHART)
    user.run(f"helm install weaveipam {released / CHART} -n kube-system")
    assert asks in user.run(UPGRADE, fails=True)
    user.run(f"{UPGRADE} --set networkPolicy.enabled=false")
    user.run(UPGRADE)
    assert not has_enforcer(user)


def test_a_second_pod_network_needs_a_choice(user: Administrator) -> None:
    """Beside Flannel, or without access to the cluster, a forgotten value installs nothing."""
    asks = "To keep that network, set podNetwork.enabled=false"
    preview = user.run(f"helm template {CHART} --set networkPolicy.enabled=false", fails=True)
    assert asks in preview
    assert "use --dry-run=server" in preview
    user.imitate("kube-flannel-ds")
    assert asks in user.run(f"{INSTALL} --set services.enabled=true", fails=True)

    user.run(f"{INSTALL} {ADD_ON}")
    assert not has_enforcer(user)
