"""Real daemons form a cluster through a real API server."""

from __future__ import annotations

import base64
import itertools
import json
import shutil
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.hosts.pod_cluster import PodCluster
from simulations.testbeds.hosts.pod_daemon import PodDaemon
from simulations.testbeds.hosts.processes import HttpError
from simulations.testbeds.installation import NAMESPACE
from simulations.testbeds.waiting import wait_until
from support.kubelet import Kubelet
from support.patience import PATIENCE_S
from weaveipam.controller.nodes.bindings import NAME as BINDINGS
from weaveipam.core.protocol.keyring import parse_keyring
from weaveipam.daemon.kubernetes.node_watch import UID_NAME
from weaveipam.kube.client import CONFIG_MAPS, LEASES, NODES
from weaveipam.kube.discovery import OBJECT, REGISTERED
from weaveipam.kube.keys import SECRET, SECRETS


@pytest.mark.slow
@pytest.mark.root
def test_a_cluster_begins_through_the_api_server(any_kubeconfig: Path, tmp_path: Path) -> None:
    """
    A cluster forms through the API server without any seed.

    It survives the loss of its founder's disk, of its Kubernetes object, and of the API server.
    """
    with Stage(tmp_path, any_kubeconfig, 3) as stage:
        cluster = hibernate(stage, form(stage))
        kubelet = Kubelet(stage, "node-2")
        choose_addresses(stage, kubelet)
        late = kubelet.create("late", annotations={"weaveipam.io/pools": "named"})
        record = stage.read(OBJECT)
        assert cluster == record["cluster"]
        assert record["founder"].startswith("node-1#")

        wait_event(kubelet.daemon, "decided")  # until there are more electors than the founder
        leave(stage, cluster)
        replace_founder(stage, cluster)
        key = rotate_key(stage)

        stage.has_api_server = False
        assert kubelet.call("ADD", "late", late).startswith("10.41.0."), "the daemon has seen this pod before"
        for daemon in stage.daemons.values():
            restart(daemon)
        assert cluster == stage.wait_one_cluster(), "no member needs the API server"
        assert stage.accepted_keys() == {key}
        kubelet.call("DEL", "late", late)
        assert kubelet.call("ADD", "late", late).startswith("10.41.0."), "the pod is stored"
        assert kubelet.call("ADD", "static", "5" * 32).startswith("10.42."), "the node's label is stored"


class Stage(PodCluster):
    """Daemons that know each other only through the API server."""

    def read(self, name: str) -> dict[str, str]:
        """Returns the data of a ConfigMap."""
        return self.administer(lambda client: client.get(CONFIG_MAPS, name, NAMESPACE)).get("data") or {}

    def recreate_node(self, name: str) -> None:
        """Replaces a Node with one that has a new UID."""
        self.administer(lambda client: client.delete(NODES, name))
        self.administer(lambda client: client.create(NODES, {"metadata": {"name": name}}))

    def run(self, name: str, *command: str) -> None:
        """Runs a weaveipam command in a daemon's pod. It must succeed."""
        ran = self.daemons[name].run(*command)
        assert 0 == ran.returncode, ran.stderr

    def statuses(self) -> list[dict[str, Any]]:
        """Returns the status of each daemon."""
        return [daemon.ask("GET", "/v1/status") for daemon in self.daemons.values()]

    def shared_key(self) -> str:
        """The id of the only key in the Secret."""
        secret = self.administer(lambda client: client.get(SECRETS, SECRET, NAMESPACE))
        (key,) = parse_keyring(base64.b64decode(secret["data"]["keyring"]).decode()).keys
        assert key.secret
        return key.id

    def accepted_keys(self) -> set[str]:
        """The ids of all keys that any daemon accepts."""
        return {key["id"] for daemon in self.daemons.values() for key in daemon.ask("GET", "/v1/keyring")}

    def wait_one_cluster(self) -> str:
        """Waits until all daemons are ready in one cluster, and returns its ID."""
        statuses = wait_until(
            self.statuses,
            "all daemons are ready",
            accept=lambda found: all(status["ready"] for status in found),
            ignoring=(OSError, HttpError),
        )
        (cluster,) = {str(status["cluster_id"]) for status in statuses}
        return cluster

    def wait_bound(self, cluster: str) -> None:
        """Waits until the controller knows the Node of each daemon in a cluster."""

        def is_complete(data: dict[str, str]) -> bool:
            names = {line.partition("#")[0] for line in data.get("bindings", "").splitlines()}
            return names == set(self.daemons) and data["cluster"] == cluster

        wait_until(lambda: self.read(BINDINGS), accept=is_complete, details=self.controller_log.read_text)


def restart(daemon: PodDaemon) -> None:
    """Kills a daemon and starts it again."""
    daemon.kill()
    daemon.start()


def wait_event(daemon: PodDaemon, event: str) -> None:
    """Waits until a daemon has logged an event."""
    daemon.wait(lambda: f'"event": "{event}"' in daemon.log.read_text(), f"logging {event}")


def wait_outside(daemon: PodDaemon) -> None:
    """Waits until a daemon reports that it has left, and how it can join again."""
    wait_until(
        lambda: json.loads(daemon.run("status", "-o", "json").stdout or "{}"),
        accept=lambda status: "weaveipam join" in status.get("why_not_ready", ""),
    )


def form(stage: Stage) -> str:
    """Starts the daemons, which encrypt their gossip from the start. Returns the cluster's ID."""
    for daemon in stage.daemons.values():
        daemon.start()
    cluster = stage.wait_one_cluster()
    assert stage.accepted_keys() == {stage.shared_key()}
    assert not any("unsealed" in daemon.log.read_text() for daemon in stage.daemons.values())
    return cluster


def hibernate(stage: Stage, before: str) -> str:
    """Replaces all nodes together. They form a new cluster without help, and the controller notices it."""
    stage.install_controller()
    controller = stage.start_controller("node-1", "--grace=2s")
    stage.wait_bound(before)
    controller.kill()
    controller.wait()
    for daemon in stage.daemons.values():
        daemon.kill()
    short = {"spec": {"leaseDurationSeconds": 1}}  # the next controller must wait for the Lease to expire
    stage.administer(lambda client: client.patch(LEASES, "weaveipam-controller", short, NAMESPACE))
    for daemon in stage.daemons.values():
        shutil.rmtree(daemon.plan.directory)
        stage.recreate_node(daemon.name)
        daemon.start()
    controller = stage.start_controller("node-2", "--grace=2s")
    cluster = stage.wait_one_cluster()
    assert cluster != before
    stage.wait_bound(cluster)
    controller.kill()
    return cluster


def choose_addresses(stage: Stage, kubelet: Kubelet) -> None:
    """Labels and annotations choose the addresses of pods."""
    stage.run("node-1", "pool", "create", "data", "--range=10.40.0.0/24", "--pod-selector=app=db")
    stage.run(
        "node-1", "pool", "create", "zone-b", "--range=10.42.0.0/24", "--node-selector=zone=b", "--pods"
    )
    stage.run("node-1", "pool", "create", "named", "--range=10.41.0.0/24", "--manual")
    pods = {
        "db": ({"labels": {"app": "db"}}, "10.40.0."),
        "web": ({"labels": {"app": "web"}}, "10.32."),
        "by-name": ({"annotations": {"weaveipam.io/pools": "named"}}, "10.41.0."),
        "by-range": ({"annotations": {"cni.projectcalico.org/ipv4pools": '["10.41.0.0/24"]'}}, "10.41.0."),
        "exact": ({"annotations": {"weaveipam.io/addresses": "10.32.9.1"}}, "10.32.9.1/16"),
        "wrong": (
            {"annotations": {"weaveipam.io/pools": "name"}},
            (
                "pod request rejected: annotation weaveipam.io/pools of pod default/wrong is name: network "
                "default has no pool name."
            ),
        ),
    }
    for name, (about, expected) in pods.items():
        answer = kubelet.call("ADD", name, kubelet.create(name, **about))
        assert answer.startswith(expected), f"{name}: {answer}"
    change = {"metadata": {"labels": {"zone": "b"}}}
    stage.administer(lambda client: client.patch(NODES, "node-2", change))
    names = (f"zoned-{number}" for number in itertools.count())
    addresses = (kubelet.call("ADD", name, kubelet.create(name)) for name in names)
    wait_until(lambda: next(addresses), accept=lambda address: address.startswith("10.42."))


def leave(stage: Stage, cluster: str) -> None:
    """A daemon that has left stays out until `weaveipam join`, or until its Node is created again."""
    daemon = stage.daemons["node-3"]
    stage.recreate_node("node-3")
    restart(daemon)
    assert cluster == stage.wait_one_cluster()
    wait_until((daemon.plan.directory / "data" / UID_NAME).exists)
    stage.run("node-3", "leave")
    for _ in range(2):  # as the kubelet does
        wait_outside(daemon)
        restart(daemon)
    wait_outside(daemon)
    stage.run("node-3", "join")
    assert cluster == stage.wait_one_cluster(), "it joins when it is told to"
    stage.run("node-3", "leave")
    wait_outside(daemon)
    stage.recreate_node("node-3")
    restart(daemon)
    assert cluster == stage.wait_one_cluster(), "a Node that was created anew joins"


def replace_founder(stage: Stage, cluster: str) -> None:
    """The founder's host is replaced by a clone of another, while the cluster's objects are emptied."""
    founder, other = stage.daemons["node-1"], stage.daemons["node-2"]
    running = {status["incarnation"] for status in stage.statuses()}
    wait_until(
        lambda: other.ask("GET", "/v1/decisions")["electors"],
        "all daemons are electors, so that their quorum survives the loss of a disk",
        accept=lambda electors: {elector["incarnation"] for elector in electors} == running,
    )
    founder.kill()
    shutil.rmtree(founder.plan.directory)
    shutil.copytree(other.plan.directory / "data", founder.plan.directory / "data")
    key = stage.shared_key()
    # `helm upgrade --force` empties both objects.
    stage.administer(lambda client: client.patch(CONFIG_MAPS, OBJECT, {"data": None}, NAMESPACE))
    stage.administer(lambda client: client.patch(SECRETS, SECRET, {"data": None}, NAMESPACE))
    founder.start()
    assert cluster == stage.wait_one_cluster(), "a founder without its disk joins the others"
    assert (founder.plan.directory / "data" / "set-aside-1" / "kubernetes-keys").exists()

    # No controller is running, so the new daemon records its Node itself.
    uid = stage.administer(lambda client: client.get(NODES, founder.name))["metadata"]["uid"]
    identity = f"{founder.name}#{founder.ask('GET', '/v1/status')['incarnation']}"
    wait_until(lambda: stage.read(BINDINGS), accept=lambda data: identity == data.get(REGISTERED + uid))
    assert {"cluster": cluster} == stage.read(OBJECT), "a member has filled in what was lost"
    assert {key} == {stage.shared_key()} == stage.accepted_keys()


def rotate_key(stage: Stage) -> str:
    """Replaces the key in the Secret and in all daemons, and returns the new key's id."""
    before = stage.shared_key()
    stage.run("node-2", "keyring", "rotate", f"--timeout={PATIENCE_S}")
    key = stage.shared_key()
    assert key != before
    assert stage.accepted_keys() == {key}
    return key
