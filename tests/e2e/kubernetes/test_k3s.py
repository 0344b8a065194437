"""The commands of docs/kubernetes/k3s.md work on a real K3s."""

from __future__ import annotations

import json
import re
import shutil
from pathlib import Path

import pytest

from simulations.testbeds.kubernetes import disruption_check, dockerfile, image, observe
from simulations.testbeds.waiting import wait_until
from support.chart import needs_helm
from support.k3s import K3sUser, user_of_k3s
from support.kubernetes_page import K3S_PAGE, PATIENCE_S, ROOT, pods_reach_each_other, sections
from support.live_migration import POLICY, WEB_SERVERS, follow
from support.product_images import packaged
from support.supplied import supplied

pytestmark = [
    needs_helm,
    pytest.mark.cluster,
    pytest.mark.nightly,
    pytest.mark.root,
    pytest.mark.timeout(1800),
    pytest.mark.usefixtures("kubernetes_machine"),
]

STEPS = sections(K3S_PAGE)
(WITHOUT_FLANNEL,) = re.findall(r"```yaml\n(.*?)```", K3S_PAGE.read_text(), re.DOTALL)
CHECK = "kubectl weaveipam check --all"
DROP_INS = "/etc/rancher/k3s/config.yaml.d"
DUAL_STACK = "cluster-cidr: 10.42.0.0/16,fd00:42::/56\nservice-cidr: 10.43.0.0/16,fd00:43::/112\n"
SERVICE = """
apiVersion: v1
kind: Service
metadata: {name: pods}
spec: {type: LoadBalancer, ipFamilyPolicy: PreferDualStack, selector: {app: pods}, ports: [{port: 80}]}
"""
INVALID_POOL = """
apiVersion: ipam.cluster.x-k8s.io/v1alpha2
kind: InClusterIPPool
metadata: {name: machines}
spec: {addresses: [10.0.0.9-10.0.0.1], prefix: 24}
"""


def external_ips(user: K3sUser) -> list[str]:
    """The addresses in the status of the Service `pods`."""
    return user.run("kubectl get service pods -o 'jsonpath={.status.loadBalancer.ingress[*].ip}'").split()


def assert_webhook_works(user: K3sUser) -> None:
    """K3s's API server reaches the webhook, which rejects an invalid pool."""
    values = "--set claims.clusterApi=true,claims.webhook=true"
    user.run(
        f"helm upgrade weaveipam deploy/helm/weaveipam -n kube-system --reset-then-reuse-values {values}"
    )
    create = f"kubectl create --dry-run=server -f - 2>&1 <<< '{INVALID_POOL}'"
    user.repeat(f"{create} | grep 'denied the request'")


def test_the_quick_start_of_the_readme(tmp_path: Path) -> None:
    """The commands work on a K3s server, with the result of `make image` in place of `docker build`."""
    if reason := dockerfile.why_not_built():
        pytest.skip(reason)
    with user_of_k3s(tmp_path, 1, image="") as user:
        user.on_servers(STEPS["Replace ServiceLB on K3s"][0])
        checkout = user.cluster.layout.directory / "checkout"
        shutil.copytree(ROOT / "deploy", checkout / "deploy")
        for path in (dockerfile.ARCHIVE, packaged("helm")):
            shutil.copy(path, checkout)
        docker = f'docker() {{ [ "$1" = build ] || cat {dockerfile.ARCHIVE.name}; }}'
        steps = [f"cd {checkout}; PATH=$PWD:$PATH; {docker}", *sections(ROOT / "README.md")["Quick start"]]

        output = user.cluster.run(user.nodes[0], "\n".join(steps))
        assert "\nhello\nService:       default/hello\nEndpoints: " in output
        assert "\nAnnounced by: " in output
        user.reach("192.0.2.200")
        user.repeat(CHECK)


def test_servicelb_is_replaced_on_three_servers(tmp_path: Path) -> None:
    """A Service moves to the pool, survives a server's loss, is reported as contested, and moves back."""
    disable, preflight, install = STEPS["Replace ServiceLB on K3s"]
    with user_of_k3s(tmp_path, 3, servers=3) as user:
        user.apply(f"{WEB_SERVERS}---{SERVICE}")
        user.repeat("kubectl -n kube-system get daemonset -o name | grep svclb")
        name = user.run("kubectl -n kube-system get daemonset -o 'jsonpath={..containers[0].image}'")
        user.on_servers(f"k3s ctr images tag docker.io/library/busybox:1 docker.io/{name}")
        user.run("kubectl -n kube-system delete pod --all --now")
        user.pods()
        node_ips = [str(node.address) for node in user.nodes]
        wait_until(lambda: external_ips(user) == node_ips, timeout_s=PATIENCE_S)
        bare = "helm install weaveipam deploy/helm/weaveipam -n kube-system"
        assert "K3s still runs Flannel" in user.run(bare, fails=True)

        user.on_servers(disable)
        user.repeat('test -z "$(kubectl -n kube-system get pod,daemonset -o name)"')
        printed, documented = user.run(preflight), install.partition("\nkubectl")[0]
        assert len({user.run(it.replace("install", "template", 1)) for it in (printed, documented)}) == 1
        user.run(install)
        user.run(*STEPS["Move the existing Services"])
        assert ["192.0.2.200"] == external_ips(user)
        assert user.calls("192.0.2.200")
        user.repeat(CHECK)
        assert_webhook_works(user)

        last = user.nodes[-1]
        last.halt()
        user.reach("192.0.2.200")
        user.cluster.resume(last)
        user.repeat(CHECK)

        user.on_servers(f"rm {DROP_INS}/no-servicelb.yaml; systemctl restart k3s")
        user.run("kubectl rollout restart daemonset/pods")
        user.repeat(f"{CHECK} | grep -F 'two controllers serve this Service'")
        user.run("helm uninstall weaveipam -n kube-system; kubectl rollout restart daemonset/pods")
        wait_until(lambda: external_ips(user) == node_ips, timeout_s=PATIENCE_S)


def test_a_new_pod_network_enforces_policies(tmp_path: Path) -> None:
    """With the guide's settings, our enforcer denies another node, and `check` finds nothing."""
    with user_of_k3s(tmp_path, 2, settings=WITHOUT_FLANNEL) as user:
        user.run("kubectl weaveipam preflight pod-network")
        user.run(*STEPS["Use weaveipam as the pod network"])
        user.apply(WEB_SERVERS)
        server = user.pods()["node-2"]
        call = f"timeout 3 busybox wget -qO- http://{server}"
        user.repeat(f"node 1 {call}")

        user.apply(POLICY)

        user.repeat(f"if node 1 {call}; then false; fi")
        user.run(f"for pod in $(kubectl get pod -o name); do kubectl exec $pod -- {call}; done")
        user.repeat(CHECK)
        assert "" == user.run("kubectl get events --field-selector reason=NotEnforced -o name")
        assert_webhook_works(user)


def test_dual_stack_pods_and_services(tmp_path: Path) -> None:
    """With the command that `preflight` prints, pods and a Service work in both families."""
    with user_of_k3s(tmp_path, 2, settings=WITHOUT_FLANNEL + DUAL_STACK, is_dual_stack=True) as user:
        options = "--image registry.example.org/weaveipam --service-range 192.0.2.200/29,2001:db8::200/125"
        user.run(user.run(f"kubectl weaveipam preflight pod-network services {options}"))
        user.run("kubectl wait --for=condition=Ready node --all --timeout=5m")
        user.apply(f"{WEB_SERVERS}---{SERVICE}")
        user.pods()

        addresses = user.run("kubectl get pod -o 'jsonpath={..status.podIPs[*].ip}'").split()
        assert 2 == sum(address.startswith("fd00:42:") for address in addresses)
        for address in addresses:
            user.repeat(f"kubectl exec daemonset/pods -- ping -c1 -W5 {address}")
        for address in wait_until(lambda: external_ips(user), accept=lambda found: len(found) == 2):
            user.reach(address)
        user.repeat(CHECK)


def test_migration_from_flannel_and_back(tmp_path: Path) -> None:
    """Pods stay connected while Flannel is replaced, and start on Flannel again after an uninstall."""
    proxy, install, finish, disable = STEPS["Migrate from K3s's Flannel"]
    with user_of_k3s(tmp_path, 2) as user:
        pods_reach_each_other(user, "10.42.")
        with disruption_check.pinging(user.cluster, observe.pods(user.cluster), print):
            user.on_servers(proxy)
            user.on_agents(proxy)
            user.run(install)
        for node in user.nodes:
            follow(user, "Switch a node", node)
            user.run(f"kubectl delete pod --field-selector spec.nodeName={node.name}")
            user.run(f"kubectl uncordon {node.name}")
            pods_reach_each_other(user, "10.4")
        with disruption_check.pinging(user.cluster, observe.pods(user.cluster), print):
            user.run(finish)
            user.on_servers(disable)
            user.on_agents("systemctl restart k3s-agent")
        user.run("kubectl delete pod --all")
        pods_reach_each_other(user, "10.41.")
        user.repeat(CHECK)

        clean, _, remove = sections()["Uninstall"]
        user.run(f"kubectl delete daemonset pods --cascade=foreground\n{clean}{remove}")
        user.on_servers(f"rm {DROP_INS}/no-flannel.yaml; systemctl restart k3s")
        user.on_agents("systemctl restart k3s-agent")
        pods_reach_each_other(user, "10.42.")


def test_a_helm_chart_survives_a_failed_upgrade(tmp_path: Path) -> None:
    """K3s's Helm job installs the pod network, and leaves it alone after a release has failed."""
    binaries = [supplied("k3s/entry"), *map(packaged, ("helm", "bash", "jq", "base64", "cat"))]
    (command,) = STEPS["Install with a HelmChart"]
    with user_of_k3s(tmp_path, 1, settings=WITHOUT_FLANNEL) as user:
        user.run(command)
        user.repeat("kubectl -n kube-system get job helm-install-weaveipam")
        name = user.run("kubectl -n kube-system get job -o 'jsonpath={..containers[0].image}'")
        archive = user.cluster.layout.directory / "helm.tar"
        image.save_product(
            archive, f"docker.io/{name}", binaries, {"/bin/bash": "/usr/local/bin/bash"}, user=1000
        )
        user.cluster.import_images([archive])
        user.run("kubectl -n kube-system delete pod --all --now")
        user.run("kubectl wait --for=condition=Ready node --all --timeout=5m")
        pods_reach_each_other(user, "10.42.")
        identify = "kubectl -n kube-system get daemonset weaveipam -o 'jsonpath={.metadata.uid}'"
        before = user.run(identify)

        user.run(
            f"{command.removesuffix('END' + chr(10))}    daemonSet: {{priorityClassName: NOT VALID}}\nEND"
        )

        user.repeat("kubectl -n kube-system logs job/helm-install-weaveipam | grep 'operator intervention'")
        assert before == user.run(identify)
        user.run(f"helm rollback weaveipam -n kube-system\n{command}")
        status = "helm status weaveipam -n kube-system -o json"
        wait_until(lambda: json.loads(user.run(status))["version"] > 3, timeout_s=PATIENCE_S)
        user.repeat(CHECK)
