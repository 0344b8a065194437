"""The Helm commands of the Kubernetes guides work on real nodes, while pods ping each other."""

from __future__ import annotations

import contextlib
import json
import operator
import socket
import subprocess
from collections.abc import Iterator
from functools import partial
from itertools import cycle
from pathlib import Path
from typing import Any

import pytest
import yaml

from simulations.testbeds.background import repeating
from simulations.testbeds.hosts.announcing_cluster import home_of
from simulations.testbeds.kubernetes import checks, disruption_check, observe, probes, workload
from simulations.testbeds.kubernetes.layout import Variant
from simulations.testbeds.kubernetes.node import Node
from simulations.testbeds.kubernetes.node_namespaces import in_network
from simulations.testbeds.kubernetes.programs import program
from simulations.testbeds.waiting import wait_until
from support.chart import needs_helm
from support.cluster_dns import needs_coredns, start_cluster_dns
from support.kubernetes_page import (
    CHOSEN,
    WEAVEIPAM,
    User,
    cluster_is_closed,
    nodes_are_clean,
    pods_reach_each_other,
    sections,
    user_of_new_cluster,
)
from support.load_balancer import holders
from support.product_images import KUBE_ROUTER, kube_router_binaries, load_image, load_release
from support.releases import PREVIOUS
from weaveipam import __version__

pytestmark = [
    needs_helm,
    pytest.mark.cluster,
    pytest.mark.root,
    pytest.mark.nightly,
    pytest.mark.timeout(1800),
    pytest.mark.usefixtures("kubernetes_machine"),
]

ROLLOUT = "kubectl -n kube-system rollout status daemonset/weaveipam --timeout=10m"
DAEMONSET = "kubectl -n kube-system get daemonset weaveipam"
WORKLOAD_PODS = 6
OBJECTS = """
apiVersion: weaveipam.io/v1
kind: WeavePool
metadata: {name: fast}
spec: {ranges: [10.60.0.0/16], manual: true}
---
apiVersion: weaveipam.io/v1
kind: WeaveReservation
metadata: {name: printers}
spec: {addresses: [10.60.0.8/29]}
"""
API_NAME = "kubernetes.default.svc.cluster.local"
PUBLIC_DNS = "192.0.2.210"
_SPARE = [f"192.0.2.{number}" for number in range(220, 250)]
LAN = [address for address in _SPARE if home_of(address, ["node-1", "node-2", "node-3"]) == "node-2"][:5]
"""Addresses whose home is the node of the pod `echo`, so that both releases announce them there."""
POOLS = f"""
apiVersion: weaveipam.io/v1
kind: WeavePool
metadata: {{name: lan}}
spec:
  ranges: {json.dumps(LAN)}
  services: layer2
  manual: true
  announcerSelector: kubernetes.io/os=linux
  announcerInterfaces: [eth0]
---
apiVersion: weaveipam.io/v1
kind: WeavePool
metadata: {{name: system}}
spec:
  ranges: [{PUBLIC_DNS}]
  services: layer2
  namespaceSelector: kubernetes.io/metadata.name=kube-system
  restricted: true
  fastFailover: true
---
apiVersion: weaveipam.io/v1
kind: WeavePool
metadata: {{name: routed}}
spec: {{ranges: [10.61.0.0/16], manual: true, masquerade: false}}
"""
"""Pools with the settings that are stored as labels. None may serve an ordinary Service automatically."""
EDITS = {
    "lan": ("manual", {"manual": False, "ranges": ["192.0.2.205", *LAN]}),
    "system": ("fast_failover", {"fastFailover": False}),
    "routed": ("masquerade", {"masquerade": None}),
    "fast": ("manual", {"manual": False}),
}
"""For each pool, a setting in the daemons' definition, and the edit that restores its default."""
POLICY = """
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: guarded}
spec:
  podSelector: {matchLabels: {server: guarded}}
  ingress: [{from: [{podSelector: {matchLabels: {app: sticky}}}]}]
"""


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    """A user of three nodes, which have the image of these sources only under the name in the page."""
    with user_of_new_cluster("helm", 3, tmp_path) as user:
        yield user


@pytest.fixture
def user_with_dns(tmp_path: Path, has_enforcer: bool) -> Iterator[User]:
    """A user of three nodes whose pods expect a name server. The nodes may have kube-router's image."""
    binaries = kube_router_binaries() if has_enforcer else []
    with user_of_new_cluster("helm", 3, tmp_path, variant=Variant(has_dns=True)) as user:
        if has_enforcer:
            load_image(user, KUBE_ROUTER, binaries)
        yield user


@contextlib.contextmanager
def pinging(user: User) -> Iterator[None]:
    """While the context is open, each running node's pod pings the next one's, and no ping may be lost."""
    nodes = {node.name for node in user.nodes}
    pods = [pod for pod in observe.pods(user.cluster) if "/pods-" in pod.name and pod.node in nodes]
    assert len(pods) == len(nodes)
    with disruption_check.pinging(user.cluster, pods, print):
        yield


def create_objects(user: User) -> None:
    """Creates a pool and a reservation, and waits until the daemons have the pool."""
    user.run(f"kubectl create -f - <<< '{OBJECTS}'")
    user.run("kubectl wait --for=condition=Ready weavepool/fast --timeout=4m")


def belongings(user: User) -> dict[str, object]:
    """What no step may change: the user's objects, the cluster's identity, and the pod addresses."""
    objects = user.run("kubectl get weavepool/fast weavereservation/printers -o json")
    return {
        "objects": [(item["metadata"]["uid"], item["spec"]) for item in json.loads(objects)["items"]],
        "cluster": user.run(
            "kubectl -n kube-system get configmap weaveipam-cluster -o jsonpath={.data.cluster}"
        ),
        "pods": user.pods(),
        "allocations": [observe.pod_allocations(node) for node in user.nodes],
    }


def key(user: User) -> str:
    """The cluster's encryption key."""
    return user.run("kubectl -n kube-system get secret weaveipam-gossip -o jsonpath={.data.keyring}")


def new_pod_starts(user: User, node: str) -> None:
    """A new pod on this node gets an address. It is deleted again."""
    workload.apply(user.cluster, [workload.idle_pod("new", node)])
    user.run("kubectl wait --for=condition=Ready pod/new --timeout=4m; kubectl delete pod/new")
    (runs_on,) = (each for each in user.nodes if each.name == node)
    wait_until(lambda: len(observe.pod_allocations(runs_on)) == 1)


def test_a_release_is_installed_changed_and_removed(user: User) -> None:
    """
    Installing, changing and removing a release loses no ping and no address, even while a node is off.

    The nodes are clean in the end.
    """
    page = sections()
    user.run(f"{page['Install'][0]}{ROLLOUT}")
    cluster_is_closed(user, CHOSEN)
    create_objects(user)
    before = belongings(user), key(user)

    with pinging(user):
        user.run("".join(page["Choose addresses and settings"]))
        user.run(page["Upgrade"][1])
        user.run("".join(page["Add a pod range"]))
        user.repeat("kubectl get weavepool pods | grep 10.245.0.0/16")
        user.run(page["Upgrade"][1])
        user.run(page["Upgrade"][0])
        assert before == (belongings(user), key(user))

        user.run(page["Upgrade"][0].replace("\n", " --force-replace --server-side=false\n", 1))

        user.run("helm uninstall weaveipam -n kube-system")
        user.run("kubectl -n kube-system wait --for=delete pod --all --timeout=4m")
        user.run(f"{page['Install'][0]}{ROLLOUT}")
    wait_until(lambda: key(user))
    assert before == (belongings(user), key(user))

    off = user.cluster.node(3)
    off.halt()
    with pinging(user):
        upgrade = page["Add a pod range"][0].rstrip()
        user.run(f"{upgrade} --set services.enabled=true,podNetwork.mtu=1400")
        new_pod_starts(user, "node-1")
        user.cluster.resume(off)
        user.run(ROLLOUT)
    user.repeat("kubectl wait --for=condition=Ready pod -l app=pods")
    pods_reach_each_other(user, "10.")
    assert (before[0]["objects"], before[1]) == (belongings(user)["objects"], key(user))

    clean, log, delete = page["Uninstall"]
    with pinging(user):
        user.run(clean)
        user.repeat(f"{log.strip()} | grep 'pods have addresses'")
    user.run(f"kubectl delete daemonset pods\n{delete}")
    nodes_are_clean(user)
    user.run(f"{page['Install'][0]}{ROLLOUT}")
    cluster_is_closed(user, CHOSEN)
    assert before[1] != key(user)


def sync(user: User, values: dict[str, Any]) -> None:
    """Applies values with the commands of the page. As Argo CD does, it leaves out Leases."""
    render, apply = sections()["Deploy from a CI pipeline"][0].split("\n", 1)
    required = {
        "image": {"repository": "registry.example.org/weaveipam"},
        "podNetwork": {"enabled": True, **values.get("podNetwork", {})},
        "networkPolicy": {"enabled": True},
    }
    (user.checkout / "values.yaml").write_text(yaml.safe_dump(values | required))
    user.run(render)
    file = user.checkout / "weaveipam.yaml"
    objects = [item for item in yaml.safe_load_all(file.read_text()) if item and item["kind"] != "Lease"]
    file.write_text(yaml.safe_dump_all(objects))
    user.run(f"{apply}{ROLLOUT}")


def has_ranges(user: User, *ranges: str) -> None:
    """Waits until all pools together have exactly these ranges."""
    user.repeat(
        "found=$(kubectl get weavepools -o jsonpath='{.items[*].spec.ranges[*]}'); "
        f'echo "$found"; test "$found" = "{" ".join(ranges)}"'
    )


def start_server(user: User, name: str, node: str, address: str = "") -> list[str]:
    """Starts a pod that serves HTTP, and returns its addresses."""
    pod = workload.idle_pod(name, node)
    pod["metadata"]["labels"] = {"server": name}
    pod["metadata"]["annotations"] = {"weaveipam.io/addresses": address} if address else {}
    pod["spec"]["containers"][0]["command"] = ["sh", "-c", "echo hello > index.html; exec httpd -f"]
    workload.apply(user.cluster, [pod])
    user.run(f"kubectl wait --for=condition=Ready pod/{name} --timeout=4m")
    return user.run(f"kubectl get pod/{name} -o jsonpath='{{.status.podIPs[*].ip}}'").split()


def test_what_is_in_git_is_what_runs(user: User) -> None:
    """Each change of the values takes effect automatically, as does reverting it. No ping is lost."""
    first, second, ipv6, lan = "10.32.0.0/13", "10.48.0.0/16", "fd00:32::/64", "192.0.2.200-192.0.2.219"
    cluster = "kubectl -n kube-system get configmap weaveipam-cluster -o jsonpath={.data.cluster}"
    daemons = "kubectl -n kube-system get pod -l app.kubernetes.io/name=weaveipam -o jsonpath={..containerID}"
    sync(user, {})
    pods_reach_each_other(user, "10.3")
    has_ranges(user, first)
    before, containers = (key(user), user.run(cluster), user.pods()), sorted(user.run(daemons).split())
    assert all((*before, containers))

    with pinging(user):
        values: dict[str, Any] = {"podNetwork": {"ranges": [first, second]}}
        sync(user, values)
        has_ranges(user, first, second)
        assert ["10.48.0.9"] == start_server(user, "added", "node-1", "10.48.0.9")

        values["podNetwork"]["ipv6Ranges"] = [ipv6]
        sync(user, values)
        has_ranges(user, first, second, ipv6)
        start_server(user, "client", "node-2")
        _, address = start_server(user, "web", "node-3")
        user.repeat(f"kubectl exec client -- ping -6 -c1 -W5 {address}")

        pool = {"name": "lan", "ranges": [lan], "services": "layer2"}
        values["services"] = {"enabled": True, "pools": [pool]}
        sync(user, values)
        user.run("kubectl expose pod web --type=LoadBalancer --port=80")
        user.repeat("kubectl get service web | grep 192.0.2.200")
        wait_until(lambda: probes.fetch(user.cluster.network.control, "192.0.2.200", 80, 2) is None)
        assert containers == sorted(user.run(daemons).split())

        values["podNetwork"]["mtu"] = 1300
        sync(user, values)
        start_server(user, "narrow", "node-1")
        assert "mtu 1300" in user.run("kubectl exec narrow -- ip link show eth0")

        user.run("kubectl delete service/web pod/web pod/client pod/narrow")
        sync(user, {})
        assert "weaveipam-services" not in user.run("kubectl -n kube-system get configmaps")
        user.run(f"kubectl get weavepool pods -o jsonpath={{.spec.ranges}} | grep {second}")
        (address,) = start_server(user, "last", "node-2")
        assert address.startswith("10.3")
        assert "mtu 1450" in user.run("kubectl exec last -- ip link show eth0")
        user.run("kubectl exec last -- ping -c1 -W5 10.48.0.9; kubectl delete pod/added")
        has_ranges(user, first)
    assert before == (key(user), user.run(cluster), user.pods())
    user.repeat(f"{WEAVEIPAM} check --all")


def count_upgraded(user: User) -> int:
    """The number of daemons that run these sources. Fails unless every node has a running daemon."""
    pods = user.run("kubectl -n kube-system get pod -l app.kubernetes.io/name=weaveipam -o name").split()
    assert len(user.nodes) == len(pods)
    command = "-c weaveipam -- weaveipam --version"
    return sum(__version__ in user.run(f"kubectl -n kube-system exec {pod} {command}") for pod in pods)


def set_update_strategy(user: User, strategy: str) -> None:
    """Changes the update strategy of the DaemonSet."""
    change = json.dumps({"spec": {"updateStrategy": {"type": strategy}}})
    user.run(f"kubectl -n kube-system patch daemonset weaveipam -p '{change}'")


def pause_rollout(user: User) -> None:
    """Pauses an upgrade that has just started, and waits until both releases run."""
    user.repeat(f"{DAEMONSET} -o jsonpath={{.status.numberUnavailable}} | grep 1")
    set_update_strategy(user, "OnDelete")
    user.repeat(f"{DAEMONSET} -o jsonpath={{.status.numberReady}} | grep 3")
    user.run("kubectl -n kube-system rollout status deployment/weaveipam-controller --timeout=5m")
    assert count_upgraded(user) in {1, 2}


def new_pods_are_reachable(user: User) -> None:
    """Starts a pod on each node, pings them all from each other, and deletes them."""
    servers = {f"new-{node.number}": node.name for node in user.nodes}
    addresses = [start_server(user, name, node)[0] for name, node in servers.items()]
    assert len({*addresses, *user.pods().values()}) == 2 * len(servers)
    for name in servers:
        user.run(f"for ip in {' '.join(addresses)}; do kubectl exec {name} -- ping -c1 -W5 $ip; done")
    user.run(f"kubectl delete pod {' '.join(servers)}")
    wait_until(lambda: all(len(observe.pod_allocations(node)) == 1 for node in user.nodes))


def test_the_previous_release_is_upgraded_and_rolled_back(user: User) -> None:
    """An upgrade and a rollback lose no ping and no address, and pods start while releases are mixed."""
    upgrade, rollback = sections()["Upgrade"]
    load_release(user, PREVIOUS)
    install = "helm install weaveipam deploy/helm/weaveipam -n kube-system --set networkPolicy.enabled=false"
    user.run(f"cd previous; {install}; {ROLLOUT}")
    pods_reach_each_other(user, "10.3")
    create_objects(user)
    assert 0 == count_upgraded(user)
    before = belongings(user), key(user)

    with pinging(user):
        values = "image.repository=registry.example.org/weaveipam,networkPolicy.enabled=true"
        user.run(f"{upgrade.splitlines()[0]} --set {values}")
        pause_rollout(user)
        new_pods_are_reachable(user)

        set_update_strategy(user, "RollingUpdate")
        user.run(ROLLOUT)
        assert 3 == count_upgraded(user)
        new_pods_are_reachable(user)
        assert before == (belongings(user), key(user))
        user.repeat(f"{WEAVEIPAM} check --all")

    with pinging(user):
        user.run(rollback)
        assert 0 == count_upgraded(user)
        new_pods_are_reachable(user)
        assert before == (belongings(user), key(user))
        user.repeat(f"{WEAVEIPAM} check --all")


def drain_and_uncordon(user: User, node: Node) -> None:
    """Evicts the workload from a node, and checks all pods once its daemon has handed over addresses."""

    def count_owned() -> int:
        runs = observe.views(user.cluster, ())[node.name].runs
        return sum(run.range.size for run in runs if run.owner == node.name)

    owned = count_owned()
    user.run(f"kubectl drain {node.name} --pod-selector=app={workload.NAME} --timeout=4m")
    wait_until(lambda: count_owned() < owned / 2, timeout_s=120, pause_s=1)
    assert [] == checks.wait_healthy(user.cluster, WORKLOAD_PODS)
    user.run(f"kubectl uncordon {node.name}")


def install_previous_with_pools(user: User, *, has_enforcer: bool) -> None:
    """Installs the previous release with Services, and creates all pools and the reservation."""
    load_release(user, PREVIOUS)
    install = "helm install weaveipam deploy/helm/weaveipam -n kube-system --set services.enabled=true"
    install += f",networkPolicy.enabled={json.dumps(has_enforcer)}"
    user.run(f"cd previous; {install}; {ROLLOUT}")
    create_objects(user)
    user.apply(POOLS)


def start_echo_server(user: User) -> None:
    """Starts the pod `echo` on the second node, and its Service `waiting`, which no pool may serve."""
    pod = workload.idle_pod("echo", "node-2")
    pod["metadata"]["labels"] = {"app": "echo"}
    pod["spec"]["containers"][0]["command"] = ["nc", "-ll", "-p", "7", "-e", "cat"]
    workload.apply(user.cluster, [pod])
    user.run("kubectl expose pod echo --name=waiting --type=LoadBalancer --port=7")


def connect_to_new_service(user: User, number: int) -> socket.socket:
    """Exposes the pod `echo` on this address of the pool `lan`, counted from 0, and connects from outside."""
    address = LAN[number]
    expose = f"kubectl expose pod echo --name=echo-{number} --type=LoadBalancer --port=7"
    user.run(f"{expose} --load-balancer-ip={address}")
    connect = partial(socket.create_connection, (address, 7), 5)
    return wait_until(
        partial(in_network, user.cluster.network.control, connect), ignoring=(OSError,), timeout_s=300
    )


def check_echoes(user: User, connections: list[socket.socket]) -> None:
    """Each connection is still open, and only the node of the pod `echo` announces its address."""
    for connection in connections:
        connection.sendall(b"x")
        assert b"x" == connection.recv(1)
        found = holders(user.cluster, user.nodes, connection.getpeername()[0])
        assert ["node-2"] == [node.name for node in found]


def move_sticky_pod(user: User, node: Node) -> str:
    """Creates or recreates the pod `sticky` on a node, and returns its address."""
    pod = workload.sticky_pod("sticky", node.name)
    pod["metadata"]["labels"] = {"app": "sticky"}
    user.run("kubectl delete pod sticky --ignore-not-found")
    workload.apply(user.cluster, [pod])
    user.run("kubectl wait --for=condition=Ready pod/sticky --timeout=4m")
    return user.run("kubectl get pod sticky -o jsonpath={.status.podIP}")


@contextlib.contextmanager
def guarding(user: User, server: str, *, has_enforcer: bool) -> Iterator[None]:
    """While the context is open, the pod `echo` reaches the server never, or always without an enforcer."""
    (pod,) = (pod for pod in observe.pods(user.cluster) if pod.name == "default/echo")
    namespace = observe.network_namespace(user.cluster.node(2), pod)

    def is_denied() -> bool:
        return probes.fetch(namespace, server, 80, 0.5 if has_enforcer else 10) is not None

    def check() -> None:
        assert has_enforcer == is_denied()

    user.apply(POLICY)
    wait_until(lambda: is_denied() == has_enforcer, timeout_s=120)
    with repeating(check, pause_s=0.1):
        yield
    check()


def expose_cluster_dns(user: User) -> None:
    """Starts name servers on the first and the last node, which also serve `PUBLIC_DNS`."""
    user.run("kubectl cordon node-2")
    start_cluster_dns(user)
    user.run("kubectl uncordon node-2")
    user.run("kubectl -n kube-system expose service kube-dns --name=public-dns --type=LoadBalancer")
    wait_until(partial(is_resolved_outside, user), timeout_s=300)


def is_resolved_outside(user: User) -> bool:
    """Whether a client outside the cluster gets the address of a Service from `PUBLIC_DNS`."""
    command = [program("busybox"), "nslookup", "-type=a", API_NAME, PUBLIC_DNS]
    look_up = partial(subprocess.run, command, capture_output=True, text=True, check=False)
    return "10.96.0.1" in in_network(user.cluster.network.control, look_up).stdout.split()


def check_names(user: User) -> None:
    """A pod and a client outside the cluster each resolve a name at their first attempt."""
    assert "10.96.0.1" in user.run(f"kubectl exec echo -- nslookup -type=a {API_NAME}").split()
    assert is_resolved_outside(user)


def fail_over_cluster_dns(user: User) -> None:
    """Names are resolved again while the node that announced `PUBLIC_DNS` is off."""
    (lost,) = holders(user.cluster, user.nodes, PUBLIC_DNS)
    lost.halt()
    wait_until(partial(is_resolved_outside, user), timeout_s=120)
    user.repeat(f"kubectl exec echo -- nslookup -type=a {API_NAME}")
    user.cluster.resume(lost)
    assert [] == checks.wait_healthy(user.cluster, WORKLOAD_PODS)
    user.run("kubectl -n kube-system rollout status deployment/coredns --timeout=5m")


def check_pool_rules(user: User) -> None:
    """All pools are ready. The only problems are the Service `waiting`, and the choice of an enforcer."""
    user.run("kubectl wait --for=condition=Ready weavepools --all --timeout=4m")
    kinds = f"{WEAVEIPAM} check --all -o jsonpath='{{[*].kind}}' | tr ' ' '\\n' | sort -u"
    user.repeat(f'test "$({kinds} | grep -v -e policies-not-enforced -e kube-router)" = service-pending')
    assert "<pending>" in user.run("kubectl get service waiting")


def edit_pools(user: User) -> None:
    """An edit of each pool takes effect, so the waiting Service gets an address."""

    def has(pool: str, setting: str) -> bool:
        (found,) = (each for each in observe.ask(user.nodes[0], "/v1/pools") if each["name"] == pool)
        return setting in found["definition"]

    for name, (setting, change) in EDITS.items():
        assert has(name, setting)
        user.run(f"kubectl patch weavepool {name} --type=merge -p '{json.dumps({'spec': change})}'")
        wait_until(partial(has, name, setting), accept=operator.not_, timeout_s=120, pause_s=1)
    user.repeat("kubectl get service waiting | grep -F 192.0.2.205")


@needs_coredns
@pytest.mark.parametrize("has_enforcer", [False, True], ids=["no-enforcer", "enforcer"])
def test_a_connection_outlasts_an_upgrade_and_a_rollback(user_with_dns: User, has_enforcer: bool) -> None:
    """
    A `layer2` address keeps its node and its connection, also while nodes of both releases are drained.

    Names are resolved throughout, and after a failover. A Service that no pool may serve waits throughout,
    until the pools are edited after a second upgrade. A sticky pod takes its address from node to node, and
    a NetworkPolicy stays in force, or stays dormant.
    """
    user = user_with_dns
    commands, rollback = sections()["Upgrade"]
    upgrade = f"{commands.splitlines()[0]} --set image.repository=registry.example.org/weaveipam"
    connections: list[socket.socket] = []
    stack = contextlib.ExitStack()

    def add_connection() -> None:
        connections.append(stack.enter_context(connect_to_new_service(user, len(connections))))

    def check_connections() -> None:
        check_echoes(user, connections)
        check_names(user)
        assert sticky == move_sticky_pod(user, next(nodes))
        user.repeat(f"kubectl exec sticky -- nc -w 3 {guarded} 80 -e true")

    install_previous_with_pools(user, has_enforcer=has_enforcer)
    start_echo_server(user)
    workload.start(user.cluster, WORKLOAD_PODS)
    expose_cluster_dns(user)
    nodes = cycle(user.nodes)
    sticky = move_sticky_pod(user, next(nodes))
    (guarded,) = start_server(user, "guarded", "node-2")

    with stack, guarding(user, guarded, has_enforcer=has_enforcer):
        add_connection()
        user.run(upgrade)
        pause_rollout(user)
        add_connection()
        check_connections()
        for node in user.nodes:
            drain_and_uncordon(user, node)
            check_connections()

        set_update_strategy(user, "RollingUpdate")
        user.run(ROLLOUT)
        assert 3 == count_upgraded(user)
        add_connection()
        check_connections()
        fail_over_cluster_dns(user)
        check_pool_rules(user)
        check_connections()

        for command, upgraded in ((rollback, 0), (f"{upgrade}; {ROLLOUT}", 3)):
            user.run(command)
            assert upgraded == count_upgraded(user)
            add_connection()
            check_pool_rules(user)
            check_connections()
        edit_pools(user)
        check_connections()
    user.run(
        "kubectl delete networkpolicy guarded\n"
        "kubectl -n kube-system delete daemonset weaveipam-network-policy --ignore-not-found"
    )
    user.repeat(f"{WEAVEIPAM} check --all")
    assert [] == checks.wait_healthy(user.cluster, WORKLOAD_PODS)
    assert [] == checks.wait_no_leaks(user.cluster)


def test_the_previous_release_is_adopted(user: User) -> None:
    """Helm adopts and upgrades the previous release with no ping lost, and the key can then be rotated."""
    load_release(user, PREVIOUS)
    user.run("sed -i s/10.32.0.0.13/10.244.0.0\\\\/16/ previous/deploy/presets/own/config.toml")
    user.run("sed -i '/- ...network-policy/d' previous/deploy/presets/own/kustomization.yaml")
    user.run(f"kubectl apply -k previous/deploy/presets/own; {ROLLOUT}")
    pods_reach_each_other(user, "10.244.")
    create_objects(user)
    assert 0 == count_upgraded(user)
    before = belongings(user)

    with pinging(user):
        adopt = sections()["From kubectl to Helm"][0]
        user.run(adopt.replace(" --set ", " --set networkPolicy.enabled=true --set ", 1))
        assert 3 == count_upgraded(user)
        assert before == belongings(user)
        new_pod_starts(user, "node-2")
        user.run(f"{WEAVEIPAM} keyring rotate")
        sealed = key(user)
        user.run(sections()["Upgrade"][0])
        user.run("helm uninstall weaveipam -n kube-system")
        user.run("kubectl -n kube-system wait --for=delete pod --all --timeout=4m")
        install = sections()["Install"][0].partition("\\\n")[0]
        user.run(
            f"{install} --set podNetwork.enabled=true --set-file podNetwork.config=config.toml; {ROLLOUT}"
        )
    assert (before, sealed) == (belongings(user), key(user))
    assert json.loads(user.run(f"{WEAVEIPAM} status -o json"))["sealed"]
    user.repeat(f"{WEAVEIPAM} check --all")
