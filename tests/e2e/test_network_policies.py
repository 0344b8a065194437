"""NetworkPolicies from the API server to the packets, also while processes or the API server are down."""

from __future__ import annotations

import json
import socket
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from random import Random

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.conflist import PluginError
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.pod_network import Sandbox
from simulations.testbeds.hosts.rollout import kube_proxy
from simulations.testbeds.kubernetes.programs import find
from simulations.testbeds.waiting import wait_until
from support.patience import PATIENCE_S
from support.policed_cluster import (
    FIRST,
    LOCKED,
    PORT,
    SECOND,
    PolicedCluster,
    admitting,
    connects,
    is_allowed,
    is_denied,
    pod,
    policed_cluster,
)
from support.policy_model import (
    NAMESPACES,
    World,
    random_labels,
    random_namespace_labels,
    random_pod,
    random_policy,
)
from support.policy_probes import Host, find_differences
from weaveipam.config.cluster_facts import ENFORCE_BINDING
from weaveipam.daemon.kubernetes.pods import FILE_NAME as PODS_FILE
from weaveipam.daemon.kubernetes.policies import disk, feed
from weaveipam.daemon.kubernetes.policies.policy_watch import CONFIRM_S
from weaveipam.kube.client import BINDINGS
from weaveipam.kube.discovery import SLICES
from weaveipam.kube.policies import POLICIES
from weaveipam.kube.service_status import SERVICES

pytestmark = [pytest.mark.root, pytest.mark.native]

STATIC_UID = "0123456789abcdef0123456789abcdef"


@pytest.fixture
def cluster(tmp_path: Path, own_api_server: ApiServer) -> Iterator[PolicedCluster]:
    """A running cluster without policies."""
    with policed_cluster(tmp_path, own_api_server.kubeconfig) as running:
        yield running


def wait_until_stored(cluster: PolicedCluster, node: str, file: str, text: str) -> None:
    """Waits until a file in a node's data directory contains a text."""
    path = cluster.daemons[node].plan.directory / "data" / file
    wait_until(lambda: path.exists() and text in path.read_text(), f"{file} has {text}")


def findings_of(cluster: PolicedCluster, node: str) -> dict[str, str]:
    """Returns the details of a node's findings about policies, by kind."""
    problems = json.loads(cluster.daemons[node].run("check", "-o", "json").stdout)
    return {it["kind"]: it["detail"] for it in problems if it["kind"].startswith("polic")}


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(10))
def test_random_policies(cluster: PolicedCluster, seed: int) -> None:
    """Soon after each random change in the API server, all probes between pods have the right fate."""
    rng, world = Random(seed), World()
    with ExitStack() as stack:
        running: list[tuple[Sandbox, Host]] = []

        def start_pod(number: int) -> None:
            sandbox = cluster.run(random_pod(rng, f"pod-{number}", (FIRST, SECOND)[number % 2]))
            running.append((sandbox, host := Host(stack, sandbox.netns, sandbox.addresses)))
            host.pod = sandbox.pod
            sandbox.pod["metadata"].setdefault("labels", {})
            sandbox.pod["spec"]["containers"][0].setdefault("ports", [])

        def label(namespace: str) -> None:
            world.labels[namespace] = random_namespace_labels(rng, namespace)
            cluster.put_namespace(namespace, world.labels[namespace])

        for namespace in NAMESPACES:
            label(namespace)
        for number in range(6):
            start_pod(number)
        for number in range(6, 12):
            addresses = [address for sandbox, _ in running for address in sandbox.addresses]
            for key in rng.sample([(namespace, name) for namespace in NAMESPACES for name in "ab"], 2):
                world.policies[key] = random_policy(rng, addresses)
                cluster.put_policy(key[1], world.policies[key], key[0])
            label(rng.choice(NAMESPACES))
            cluster.end(running.pop(rng.randrange(len(running)))[0])
            start_pod(number)
            cluster.relabel(rng.choice(running)[0], random_labels(rng))
            hosts = [host for _, host in running]
            wait_until(lambda: [find_differences(world, hosts, 0.5)], accept=lambda it: it == [[]])  # noqa: B023 - called here


@pytest.mark.slow
def test_a_pod_is_isolated_when_its_add_returns(cluster: PolicedCluster) -> None:
    """The API server never learns the new pods' addresses, yet they are isolated, and admitted as peers."""
    cluster.put_policy("locked", LOCKED)
    cluster.put_policy("server", admitting("client"))
    far, server = cluster.run(pod("far", SECOND, "other")), cluster.run(pod("server", FIRST, "server"))
    cluster.wait_for_tables()
    locked = cluster.add(cluster.schedule(pod("locked", FIRST, "locked")))
    assert is_denied(locked, far)
    assert is_denied(far, locked)
    assert connects(cluster.host(FIRST), locked, PATIENCE_S), "the kubelet's probes pass"
    assert is_denied(far, server)

    def describe(name: str) -> list[str]:
        facts = json.loads(cluster.daemons[SECOND].run("describe", "pod", name, "-o", "json").stdout)["facts"]
        return [f"{it['label']}: {it['text']}" for it in facts if it["label"] in {"Ingress", "Egress"}]

    assert [f"{it}: isolated by locked; 1 packet dropped" for it in ("Ingress", "Egress")] == describe(
        "shop/locked"
    )
    assert ["Ingress: isolated by server; 1 packet dropped", "Egress: not isolated"] == describe(
        "shop/server"
    )
    # Only now, because a pod without rules of its own does not wait, so its first packet may be dropped too.
    client = cluster.add(cluster.schedule(pod("client", FIRST, "client")))
    assert is_allowed(client, server)
    assert is_allowed(client, far)
    assert {} == findings_of(cluster, FIRST)


@pytest.mark.slow
def test_only_pods_with_rules_wait_for_routes(cluster: PolicedCluster) -> None:
    """Without `routes`, other pods start unless the table has their address, also with a new daemon."""
    cluster.put_policy("locked", LOCKED)
    cluster.wait_for_tables()
    other, locked = cluster.run(pod("other", FIRST, "other")), cluster.run(pod("locked", FIRST, "locked"))
    annotations = {"weaveipam.io/addresses": ",".join(locked.addresses)}
    heir = cluster.schedule(pod("heir", FIRST, "other", annotations=annotations))
    waiting = cluster.schedule(pod("waiting", FIRST, "locked"))
    cluster.routes[FIRST].kill()
    cluster.end(locked)
    with pytest.raises(PluginError, match="code 11: weaveipam routes has not applied the NetworkPolicies"):
        cluster.add(waiting)
    cluster.add(pod("static", FIRST, "locked", uid=STATIC_UID))
    cluster.daemons[FIRST].kill()
    cluster.daemons[FIRST].start()
    cluster.daemons[FIRST].wait_ready()
    assert is_allowed(cluster.run(pod("free", FIRST, "other")), other)
    with pytest.raises(PluginError, match="has not applied the NetworkPolicies"):
        cluster.add(heir)
    cluster.routes[FIRST].start()
    cluster.wait_ready(FIRST)
    reused = cluster.add(heir)
    assert locked.addresses == reused.addresses
    assert is_allowed(reused, other)
    assert is_denied(cluster.add(waiting), other)


@pytest.mark.slow
def test_the_rules_outlast_processes_the_api_server_and_reloads(cluster: PolicedCluster) -> None:
    """A node's pods keep their isolation and their remote peers, whatever is down or has been lost."""
    cluster.put_policy("server", admitting("client"))
    cluster.wait_for_tables()
    server = cluster.run(pod("server", FIRST, "server"))
    client, other = (cluster.run(pod(app, SECOND, app)) for app in ("client", "other"))
    daemon, data = cluster.daemons[FIRST], cluster.daemons[FIRST].plan.directory / "data"

    def assert_enforced() -> None:
        assert is_allowed(client, server)
        assert is_denied(other, server)

    assert_enforced()
    wait_until_stored(cluster, FIRST, PODS_FILE, '"name": "shop"')  # the namespace is stored after its pod
    wait_until_stored(cluster, FIRST, disk.FILE_NAME, "server")
    cluster.has_api_server = False
    cluster.kill(FIRST)
    assert_enforced()
    cluster.revive(FIRST)
    cluster.add(server.pod)  # makes the daemon send its rules
    assert_enforced()
    daemon.kill()
    cluster.nft(FIRST, "flush ruleset")
    wait_until(lambda: cluster.has_table(FIRST), "routes has restored the table")
    assert_enforced()

    cluster.routes[FIRST].kill()
    (data / disk.FILE_NAME).unlink()
    cluster.revive(FIRST)
    with pytest.raises(PluginError, match="the daemon cannot read the NetworkPolicies"):
        cluster.add(server.pod)
    assert_enforced()
    cluster.has_api_server = True
    cluster.relabel(other, {"app": "client"})
    assert is_allowed(other, server)


@pytest.mark.slow
def test_pods_start_under_the_stored_policies_after_a_reboot(cluster: PolicedCluster) -> None:
    """Without the API server, a pod is isolated, and reaches a local peer by the labels of its namespace."""
    cluster.put_namespace("clients", {"team": "a"})
    cluster.put_policy("server", admitting("client", namespaceSelector={"matchLabels": {"team": "a"}}))
    cluster.wait_for_tables()
    pods = (
        pod("server", FIRST, "server"),
        pod("client", FIRST, "client", "clients"),
        pod("other", FIRST, "client"),
    )
    before = [*map(cluster.run, pods)]
    for name in ("other", "shop", "clients"):
        wait_until_stored(cluster, FIRST, PODS_FILE, f'"name": "{name}"')
    wait_until_stored(cluster, FIRST, disk.FILE_NAME, "clients")
    cluster.has_api_server = False
    cluster.kill(FIRST)
    for sandbox in before:
        cluster.delete(sandbox)
    cluster.nft(FIRST, "flush ruleset")
    (cluster.daemons[FIRST].plan.directory / feed.FILE_NAME).unlink()
    cluster.revive(FIRST)
    server, client, other = (cluster.add(sandbox.pod) for sandbox in before)
    assert is_denied(other, server)
    assert is_allowed(client, server)

    # The watch is waiting for its next attempt, so the ADD must make it catch up.
    cluster.put_policy("locked", LOCKED)
    locked = cluster.schedule(pod("locked", FIRST, "locked"))
    cluster.has_api_server = True
    assert is_denied(cluster.add(locked), other)


@pytest.mark.slow
def test_the_table_exists_only_while_it_is_needed(cluster: PolicedCluster) -> None:
    """The table comes and goes with the policies and the binding, and running pods follow it."""
    other, locked = cluster.run(pod("other", SECOND, "other")), cluster.run(pod("locked", FIRST, "locked"))
    assert not any(map(cluster.has_table, cluster.daemons))
    cluster.put_policy("locked", LOCKED)
    wait_until(lambda: is_denied(locked, other))
    cluster.administer(lambda client: client.delete(BINDINGS, ENFORCE_BINDING))
    wait_until(lambda: not any(map(cluster.has_table, cluster.daemons)), "the enforcer is disabled")
    assert is_allowed(cluster.run(pod("dormant", FIRST, "locked")), other)
    binding = {
        "metadata": {"name": ENFORCE_BINDING},
        "roleRef": {"kind": "ClusterRole", "name": ENFORCE_BINDING},
        "subjects": [{"kind": "ServiceAccount", "name": "weaveipam", "namespace": "kube-system"}],
    }
    cluster.administer(lambda client: client.create(BINDINGS, binding))
    wait_until(lambda: is_denied(locked, other))
    cluster.administer(lambda client: client.delete(POLICIES, "locked", "shop"))
    wait_until(lambda: not any(map(cluster.has_table, cluster.daemons)), "the last policy has gone")


@pytest.mark.slow
def test_an_uninstall_leaves_running_pods_isolated(cluster: PolicedCluster) -> None:
    """Daemons that outlive their RBAC objects do not mistake that for a disabled enforcer."""
    other, locked = cluster.run(pod("other", SECOND, "other")), cluster.run(pod("locked", FIRST, "locked"))
    cluster.put_policy("locked", LOCKED)
    wait_until(lambda: is_denied(locked, other))
    cluster.administer(lambda client: client.delete(BINDINGS, ENFORCE_BINDING))
    cluster.administer(lambda client: client.delete(BINDINGS, "weaveipam"))
    time.sleep(CONFIRM_S + 2)
    assert is_denied(locked, other)


@pytest.mark.slow
@pytest.mark.skipif(not find("kube-proxy"), reason="kube-proxy is not installed")
@pytest.mark.parametrize("mode", ["iptables", "nftables"])
def test_services_host_ports_and_hairpin(cluster: PolicedCluster, mode: str) -> None:
    """Policies see the real ends of a connection through a cluster IP or a host port, and allow hairpin."""
    cluster.put_policy("server", admitting("client") | {"policyTypes": ["Ingress", "Egress"]})
    cluster.wait_for_tables()
    mapping = {"portMappings": [{"hostPort": 9090, "containerPort": PORT, "protocol": "tcp"}]}
    server = cluster.run(pod("server", FIRST, "server"), mapping)
    clients = [cluster.run(pod(f"client-{node}", node, "client")) for node in (FIRST, SECOND)]
    others = [cluster.run(pod(f"other-{node}", node, "other")) for node in (FIRST, SECOND)]
    service = {"metadata": {"name": "server"}, "spec": {"ports": [{"port": 80, "targetPort": PORT}]}}
    endpoints = {
        "metadata": {"name": "server", "labels": {"kubernetes.io/service-name": "server"}},
        "addressType": "IPv4",
        "endpoints": [{"addresses": [server.addresses[0]], "nodeName": FIRST}],
        "ports": [{"name": "", "port": PORT}],
    }
    cluster_ip = cluster.administer(lambda client: client.create(SERVICES, service, "shop"))["spec"][
        "clusterIP"
    ]
    cluster.administer(lambda client: client.create(SLICES[0], endpoints, "shop"))
    by_service, by_host_port = (cluster_ip, 80), (cluster.addresses[FIRST], 9090)
    with ExitStack() as stack:
        for node in cluster.daemons:
            stack.enter_context(kube_proxy(cluster, node, cluster.kubeconfig, mode))
        for client in (*clients, server):
            wait_until(lambda: connects(client.netns, server, 1, by_service), ignoring=OSError)  # noqa: B023 - called here
        assert [True, True] == [is_allowed(it, server, by_host_port) for it in (clients[0], server)]
        assert all(is_denied(it, server, target) for it in others for target in (by_service, by_host_port))


@pytest.mark.nightly
def test_check_reports_stale_and_missing_rules(cluster: PolicedCluster) -> None:
    """A node without the API server, and one whose rules miss the kernel, are reported and recover."""
    cluster.put_policy("locked", LOCKED)
    cluster.wait_for_tables()
    cluster.run(pod("locked", FIRST, "locked"))
    cluster.routes[FIRST].kill()
    cluster.put_policy("locked", LOCKED | {"ingress": [{}]})
    wait_until(lambda: "policy-rules-missing" in findings_of(cluster, FIRST))
    cluster.has_api_server = False
    wait_until(lambda: "policies-stale" in findings_of(cluster, SECOND), timeout_s=2 * PATIENCE_S)
    cluster.has_api_server = True
    cluster.routes[FIRST].start()
    wait_until(lambda: not (findings_of(cluster, FIRST) or findings_of(cluster, SECOND)))


@pytest.mark.slow
def test_an_open_connection_survives_a_new_policy(cluster: PolicedCluster) -> None:
    """A policy concerns new connections only, as the manual says."""
    cluster.put_policy("server", admitting("client"))
    cluster.wait_for_tables()
    other, locked = cluster.run(pod("other", SECOND, "other")), cluster.run(pod("locked", FIRST, "locked"))
    with (
        within(other.netns, lambda: socket.create_server(("", 81))) as listener,
        within(locked.netns, lambda: socket.create_connection((other.addresses[0], 81), PATIENCE_S)) as early,
        listener.accept()[0] as accepted,
    ):
        cluster.put_policy("locked", LOCKED)
        wait_until(lambda: is_denied(locked, other))
        accepted.sendall(b"still open")
        assert early.recv(16) == b"still open"
