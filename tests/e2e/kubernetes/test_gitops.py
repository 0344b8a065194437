"""The files in deploy/gitops work with the real Flux and Argo CD, as docs/kubernetes/gitops.md describes."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import yaml

from simulations.testbeds.kubernetes import workload
from simulations.testbeds.kubernetes.programs import find
from support import add_on
from support.chart import needs_helm
from support.gitops import ArgoCd, Flux, ServerSideArgoCd, Tool, Values
from support.kubernetes_page import User, sections, user_of_new_cluster
from support.supplied import supplied

pytestmark = [
    needs_helm,
    pytest.mark.cluster,
    pytest.mark.root,
    pytest.mark.nightly,
    pytest.mark.timeout(1800),
    pytest.mark.usefixtures("kubernetes_machine"),
]

(INSTALL,) = sections()["Set up GitOps"]
GET = "kubectl -n kube-system get"
ROLLOUT = "kubectl -n kube-system rollout status daemonset/weaveipam --timeout=10m"
KEY = f"{GET} secret/weaveipam-gossip -o jsonpath={{.data.keyring}}"
POOL = """
apiVersion: weaveipam.io/v1
kind: WeavePool
metadata: {name: lan, labels: {app.kubernetes.io/instance: network}}
spec: {ranges: [192.0.2.200/29], services: layer2}
"""


@contextmanager
def cluster_for(tool: type[Tool], nodes: int, checkout: Path) -> Iterator[User]:
    """Runs a cluster without a pod network. Skips the test if the tool is not supplied."""
    for name in tool.SUPPLIED:
        supplied(name)
    if issubclass(tool, ArgoCd) and not find("redis-server"):
        pytest.skip("redis-server is missing: apt-get install redis-server")
    with user_of_new_cluster("gitops", nodes, checkout) as user:
        yield user


def expose(user: User) -> None:
    """Creates a Service, and waits until it has an address."""
    user.run("kubectl create service loadbalancer web --tcp=80")
    user.repeat("kubectl get service web | grep 192.0.2.20")


@pytest.mark.parametrize("kind", [Flux, ArgoCd, ServerSideArgoCd])
def test_the_pod_network_is_adopted_while_a_node_is_down(kind: type[Tool], tmp_path: Path) -> None:
    """Adoption replaces nothing. Commits then remove what Helm has installed, and add a range."""
    ranges = ["10.32.0.0/13", "10.48.0.0/16"]
    services: Values = {"services": {"enabled": True}}
    values: Values = {
        "image": {"repository": "registry.example.org/weaveipam"},
        "services": {"enabled": True, "settings": {"without-class": "ignore"}},
        "daemonSet": {"labels": {"team": "net"}},
        "monitoring": {"enabled": True},
    }
    objects = "daemonset/weaveipam configmap/weaveipam-service-ledger"
    identities = f"{GET} {objects} -o jsonpath={{..metadata.uid}}; {KEY}"
    with cluster_for(kind, 3, tmp_path) as user, (tool := kind(user)).running():
        (tmp_path / "values.yaml").write_text(yaml.safe_dump(values))
        user.run(f"{INSTALL}{ROLLOUT}")
        before = user.run(identities)
        user.nodes[-1].halt()
        user.repeat("kubectl get node node-3 | grep NotReady")

        tool.sync(values)
        # The first commit only removes values, so that no other difference causes a sync.
        del values["daemonSet"]
        tool.sync(values | services)
        assert "" == user.run(f"{GET} configmap/weaveipam-services -o jsonpath={{.data}}")
        assert "" == user.run(f"{GET} daemonset/weaveipam -o jsonpath={{.metadata.labels.team}}")

        tool.sync(services | {"podNetwork": {"ranges": ranges}})
        assert "prometheus" not in user.run(f"{GET} daemonset/weaveipam -o jsonpath={{.spec}}")
        user.repeat(f"kubectl get weavepool pods -o jsonpath={{.spec.ranges}} | grep {ranges[1]}")
        assert before == user.run(identities)


@pytest.mark.parametrize(
    ("kind", "refusal"), [(Flux, "cannot change the install mode"), (ArgoCd, "immutable")]
)
def test_an_add_on_is_installed_from_git(kind: type[Tool], refusal: str, tmp_path: Path) -> None:
    """An add-on needs no manual install, and forgotten values do not turn it into a pod network."""
    pools = [{"name": "lan", "ranges": ["192.0.2.200/29"], "services": "layer2"}]
    values = {
        "podNetwork": {"enabled": False},
        "networkPolicy": {"enabled": False},
        "services": {"enabled": True, "pools": pools},
    }
    with cluster_for(kind, 1, tmp_path) as user, (tool := kind(user)).running():
        add_on.configure_pod_network(user, user.nodes[0])

        tool.sync(values)
        user.run(ROLLOUT)
        expose(user)

        before = user.run(f"{GET} daemonset/weaveipam -o jsonpath={{.spec}}")
        tool.apply({})
        tool.wait_for(refusal)
        assert before == user.run(f"{GET} daemonset/weaveipam -o jsonpath={{.spec}}")


def test_flux_adopts_the_release_after_the_advice_of_the_chart(tmp_path: Path) -> None:
    """Without `storageNamespace`, Flux's install is rejected. Adding the field then uninstalls nothing."""
    identity = f"{GET} daemonset/weaveipam -o jsonpath={{.metadata.uid}}"
    with cluster_for(Flux, 1, tmp_path) as user, (flux := Flux(user)).running():
        repository, release = flux.example()
        (tmp_path / "values.yaml").write_text(yaml.safe_dump(release["spec"]["values"]))
        user.run(INSTALL)
        before = user.run(identity)
        del release["spec"]["storageNamespace"]
        release["spec"]["install"] = {"remediation": {"retries": 3}}

        workload.apply(user.cluster, [repository, release])
        flux.wait_for("set storageNamespace: kube-system")
        flux.sync({})

        assert before == user.run(identity)


def test_argo_cd_manages_plain_manifests(tmp_path: Path) -> None:
    """A revert cancels the deletion of a pool, and deleting the Application keeps the key and the CRDs."""
    state = "kubectl get weavepool lan -o jsonpath={.status.conditions[0].reason}"
    registry = "sed 's,image: weaveipam,image: registry.example.org/weaveipam,'"
    with cluster_for(ArgoCd, 1, tmp_path) as user, (argo := ArgoCd(user)).running():
        add_on.configure_pod_network(user, user.nodes[0])
        user.run("mkdir network")
        user.run(f"kubectl kustomize deploy/addon/services | {registry} > network/weaveipam.yaml")
        pool = tmp_path / "network" / "pool.yaml"
        pool.write_text(POOL)
        argo.sync_directory("network")
        expose(user)

        pool.unlink()
        argo.sync_directory("network")
        user.repeat(f"{state} | grep Deleting")
        pool.write_text(POOL)
        argo.sync_directory("network")
        user.repeat(f"{state} | grep Ready")

        kept = f"{KEY}; {GET} configmap/weaveipam-cluster -o jsonpath={{.data}}; kubectl get crd -o name"
        before = user.run(kept)
        cascade = '{"metadata": {"finalizers": ["resources-finalizer.argocd.argoproj.io"]}}'
        user.run(f"kubectl -n argocd patch application network --type=merge -p '{cascade}'")
        user.run("kubectl -n argocd delete application network --timeout=4m")
        assert "" == user.run(f"{GET} daemonset/weaveipam --ignore-not-found")
        assert before == user.run(kept)
