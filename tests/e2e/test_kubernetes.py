"""
Real daemons form a cluster through a real API server.

They run in a separate network and mount namespace, because an API server lists no loopback addresses and a
pod's service account has a fixed path. This file is also the program that runs there.
"""

from __future__ import annotations

import asyncio
import base64
import contextlib
import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from typing import Any

import pytest

from cni.install import program_path
from simulations.testbeds.apiserver import PROGRAMS, ApiServer, find_programs
from simulations.testbeds.hosts import forks
from simulations.testbeds.installation import NAMESPACE, install, install_controller
from weaveipam.client.sync_transport import Transport
from weaveipam.controller.nodes.bindings import NAME as BINDINGS
from weaveipam.core.protocol.keyring import parse_keyring
from weaveipam.daemon.kubernetes.node_watch import UID_NAME
from weaveipam.kube.access import ACCOUNT, from_kubeconfig
from weaveipam.kube.client import CONFIG_MAPS, PODS, Client, NotFoundError
from weaveipam.kube.client import NODES as OF_NODES
from weaveipam.kube.discovery import OBJECT, REGISTERED
from weaveipam.kube.keys import SECRET, SECRETS

NODES = {f"node-{number}": f"192.0.2.{number}" for number in (1, 2, 3)}
READY_S = 60.0
MANIFESTS = Path(__file__).parents[2] / "deploy" / "kubernetes"


@pytest.mark.slow
@pytest.mark.root
def test_a_cluster_begins_through_the_api_server(tmp_path: Path) -> None:
    """
    A cluster forms through the API server without any seed.

    It survives the loss of its founder's disk, of its Kubernetes object, and of the API server.
    """
    missing = [name for name in PROGRAMS if name not in find_programs(os.environ)]
    if missing or os.geteuid() != 0:
        pytest.skip(f"needs root and, in $KUBEBUILDER_ASSETS or on PATH: {', '.join(missing or PROGRAMS)}")
    apart = ("unshare", "--net", "--mount", "--propagation", "private")

    done = subprocess.run([*apart, sys.executable, __file__, str(tmp_path)], check=False)

    assert 0 == done.returncode, "see what the program said above"


class Stage:
    """Daemons that run as the pods of a DaemonSet do."""

    def __init__(self, folder: Path, server: ApiServer) -> None:
        self._folder = folder
        self._access = from_kubeconfig([server.kubeconfig])
        self._running: dict[str, forks.Forked] = {}
        port = self._access.server.rpartition(":")[2]
        self._of_pod = {**os.environ, "KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": port}

    def administer(self, act: Callable[[Client], Awaitable[Any]]) -> Any:
        """The result of an administrator's request."""

        async def run() -> Any:
            async with Client(self._access) as client:
                return await act(client)

        return asyncio.run(run())

    def make_account(self, token: str, authority: Path) -> None:
        """Write the service account to the path that the kubelet uses."""
        subprocess.run(["mount", "-t", "tmpfs", "none", "/run"], check=True)  # /var/run is a link to it
        ACCOUNT.mkdir(parents=True)
        (ACCOUNT / "token").write_text(token)
        (ACCOUNT / "namespace").write_text(NAMESPACE)
        shutil.copy(authority, ACCOUNT)

    def start(self, name: str) -> None:
        """Start a daemon."""
        place = self._folder / name
        place.mkdir(exist_ok=True)
        command = ["agent", "--kubernetes", f"--name={name}", f"--bind={NODES[name]}:6783"]
        command += [f"--data-dir={place}/data", f"--socket={place}/api.sock", "--pool=pods=10.32.0.0/16"]
        command += ["--preset=test", "--log-format=json"]
        self._running[name] = forks.start(command, place / "log", self._of_pod)

    def kill(self, name: str) -> None:
        """Kill a process, as `kill -9` does."""
        process = self._running.pop(name)
        process.kill()
        process.wait()

    def restart(self, name: str) -> None:
        """Kill a daemon and start it again."""
        self.kill(name)
        self.start(name)

    def wait_file(self, name: str, file: str) -> None:
        """Wait until a file exists in a daemon's data directory."""
        until = time.monotonic() + READY_S
        while not (self._folder / name / "data" / file).exists():
            assert time.monotonic() < until, f"{name} has no {file}"
            time.sleep(0.2)

    def close(self) -> None:
        """Stop all daemons."""
        for name in list(self._running):
            self.kill(name)

    def wait_one_cluster(self) -> str:
        """Wait until all daemons are ready in one cluster, and return its ID."""
        until = time.monotonic() + READY_S
        while True:
            found = {name: self.status(name) for name in NODES}
            if all(status.get("ready") for status in found.values()):
                (cluster,) = {str(status["cluster_id"]) for status in found.values()}
                return cluster
            assert time.monotonic() < until, json.dumps(found, indent=1)
            time.sleep(0.2)

    def wait_event(self, name: str, event: str) -> None:
        """Wait until a daemon has logged an event."""
        until = time.monotonic() + READY_S
        while f'"event": "{event}"' not in (self._folder / name / "log").read_text():
            assert time.monotonic() < until, f"{name} never logs {event}"
            time.sleep(0.2)

    def wait_electors(self, name: str) -> None:
        """Wait until a daemon sees all running daemons as electors, with their current incarnations."""
        client, until = Transport(str(self._folder / name / "api.sock")), time.monotonic() + READY_S
        running = {self.status(each)["incarnation"] for each in NODES}
        while True:
            electors = client.ask("GET", "/v1/decisions")["electors"]
            if {elector["incarnation"] for elector in electors} == running:
                return
            assert time.monotonic() < until, electors
            time.sleep(0.2)

    def status(self, name: str) -> dict[str, Any]:
        """The output of `weaveipam status`, or "" if the daemon does not respond."""
        told = forks.run("--socket", self._folder / name / "api.sock", "status", "-o", "json").stdout
        return json.loads(told) if told else {}

    def control(self, name: str, kubeconfig: Path) -> None:
        """Start the controller beside a daemon."""
        command = ["controller", "--log-format=json", "--grace=2s"]
        command += [f"--socket={self._folder / name}/api.sock", f"--namespace={NAMESPACE}"]
        environ = {**os.environ, "KUBECONFIG": str(kubeconfig)}
        self._running["controller"] = forks.start(command, self._folder / "controller.log", environ)

    def wait_bound(self, cluster: str) -> None:
        """Wait until the controller knows the Node of each daemon in a cluster."""
        until = time.monotonic() + READY_S
        while True:
            found = self.administer(lambda client: client.get(CONFIG_MAPS, BINDINGS, NAMESPACE))
            data = found.get("data") or {}
            names = {line.partition("#")[0] for line in data.get("bindings", "").splitlines()}
            if names == set(NODES) and data["cluster"] == cluster:
                return
            assert time.monotonic() < until, found
            time.sleep(0.2)

    def wait_registered(self, name: str) -> None:
        """Wait until a new daemon has recorded its Node, while no controller is running."""
        uid = self.administer(lambda client: client.get(OF_NODES, name))["metadata"]["uid"]
        identity, until = f"{name}#{self.status(name)['incarnation']}", time.monotonic() + READY_S
        while True:
            data = self.administer(lambda client: client.get(CONFIG_MAPS, BINDINGS, NAMESPACE))["data"]
            if identity == data.get(REGISTERED + uid):
                return
            assert time.monotonic() < until, data
            time.sleep(0.2)

    def run(self, name: str, *command: str) -> None:
        """Run a weaveipam command for a daemon. It must succeed."""
        ran = forks.run("--socket", self._folder / name / "api.sock", *command, environ=self._of_pod)
        assert 0 == ran.returncode, ran.stderr

    def shared_key(self) -> str:
        """The id of the only key in the Secret."""
        secret = self.administer(lambda client: client.get(SECRETS, SECRET, NAMESPACE))
        (key,) = parse_keyring(base64.b64decode(secret["data"]["keyring"]).decode()).keys
        assert key.secret
        return key.id

    def sealing(self) -> set[str]:
        """The ids of all keys that any daemon accepts."""
        clients = (Transport(str(self._folder / name / "api.sock")) for name in NODES)
        return {key["id"] for client in clients for key in client.ask("GET", "/v1/keyring")}

    def wait_outside(self, name: str) -> None:
        """Wait until a daemon reports that it has left, and how it can join again."""
        until = time.monotonic() + READY_S
        while "weaveipam join" not in self.status(name).get("why_not_ready", ""):
            assert time.monotonic() < until, self.status(name)
            time.sleep(0.2)

    def create_pod(self, name: str, **about: Mapping[str, str]) -> str:
        """Create a pod on node-2 with labels or annotations, and return its UID."""
        spec = {"nodeName": "node-2", "containers": [{"name": "main", "image": "none"}]}
        pod = {"metadata": {"name": name, **about}, "spec": spec}
        made = self.administer(lambda client: client.create(PODS, pod, "default"))
        return str(made["metadata"]["uid"])

    def add(self, name: str, uid: str) -> str:
        """Call the CNI plugin on node-2 for a pod, as its runtime does. Returns the address, or the error."""
        pod = f"K8S_POD_NAMESPACE=default;K8S_POD_NAME={name};K8S_POD_UID={uid}"
        environ = {"CNI_COMMAND": "ADD", "CNI_CONTAINERID": uid, "CNI_IFNAME": "eth0", "CNI_PATH": "/"}
        environ |= {"CNI_NETNS": "/run/netns/x", "CNI_ARGS": f"IgnoreUnknown=1;{pod}"}
        environ["WEAVEIPAM_CNI_SOCKET"] = str(self._folder / "node-2" / "cni.sock")
        network = {"cniVersion": "1.0.0", "name": "net", "type": "macvlan", "ipam": {"type": "weaveipam"}}
        said = subprocess.run(
            [program_path()],
            input=json.dumps(network).encode(),
            env=environ,
            capture_output=True,
            check=False,
        )
        answer = json.loads(said.stdout)
        return str(answer["ips"][0]["address"] if "ips" in answer else answer["msg"])

    def create_node(self, name: str) -> None:
        """Create the object of a node, and replace an existing one."""

        async def create(client: Client) -> None:
            with contextlib.suppress(NotFoundError):
                await client.delete(OF_NODES, name)
            await client.create(OF_NODES, {"metadata": {"name": name}})

        self.administer(create)


def play(stage: Stage, server: ApiServer, folder: Path) -> None:
    """Run the steps of the test."""
    for name in NODES:
        stage.create_node(name)
        stage.start(name)
    cluster = stage.wait_one_cluster()
    assert stage.sealing() == {stage.shared_key()}
    assert not any("unsealed" in (folder / name / "log").read_text() for name in NODES)
    if MANIFESTS.exists():
        cluster = hibernate(stage, server, folder, cluster)
    known = choose_addresses(stage)
    read = stage.administer(lambda client: client.get(CONFIG_MAPS, OBJECT, NAMESPACE))
    assert cluster == read["data"]["cluster"]
    assert read["data"]["founder"].startswith("node-1#")

    stage.wait_event("node-2", "decided")  # until there are more electors than the founder
    leave(stage, cluster)

    stage.wait_electors("node-2")  # otherwise the loss of one disk may remove their majority
    stage.kill("node-1")
    shutil.rmtree(folder / "node-1")
    shutil.copytree(folder / "node-2" / "data", folder / "node-1" / "data")  # its host is replaced by a clone
    stage.administer(lambda client: client.patch(CONFIG_MAPS, OBJECT, {"data": None}, NAMESPACE))
    before = stage.shared_key()
    # `helm upgrade --force` empties both objects.
    stage.administer(lambda client: client.patch(SECRETS, SECRET, {"data": None}, NAMESPACE))
    stage.start("node-1")
    assert cluster == stage.wait_one_cluster(), "a founder without its disk joins the others"
    assert (folder / "node-1" / "data" / "set-aside-1" / "kubernetes-keys").exists()
    if MANIFESTS.exists():
        stage.wait_registered("node-1")
    read = stage.administer(lambda client: client.get(CONFIG_MAPS, OBJECT, NAMESPACE))
    assert {"cluster": cluster} == read["data"], "a member has filled in what was lost"
    assert {before} == {stage.shared_key()} == stage.sealing()

    stage.run("node-2", "keyring", "rotate", f"--timeout={READY_S}")
    key = stage.shared_key()
    assert key != before
    assert stage.sealing() == {key}

    server.stop()
    answer = stage.add("late", known)
    assert answer.startswith("10.41.0."), f"the daemon has seen this pod before: {answer}"
    for name in NODES:
        stage.restart(name)
    assert cluster == stage.wait_one_cluster(), "no member needs the API server"
    assert stage.sealing() == {key}
    assert stage.add("unknown", "5").startswith("10.42."), (
        "nor does a pod, and the label of the node is stored"
    )
    stage.wait_event("node-2", "pod-unknown")


def choose_addresses(stage: Stage) -> str:
    """Labels and annotations choose the addresses of pods. Returns the UID of another pod with an address."""
    stage.run("node-1", "pool", "create", "data", "--range=10.40.0.0/24", "--pod-selector=app=db")
    stage.run("node-1", "pool", "create", "zone-b", "--range=10.42.0.0/24", "--node-selector=zone=b")
    stage.run("node-1", "pool", "create", "named", "--range=10.41.0.0/24", "--manual")
    pods = {
        "db": ({"labels": {"app": "db"}}, "10.40.0."),
        "web": ({"labels": {"app": "web"}}, "10.32."),
        "by-name": ({"annotations": {"weaveipam.io/pools": "named"}}, "10.41.0."),
        "by-range": ({"annotations": {"cni.projectcalico.org/ipv4pools": '["10.41.0.0/24"]'}}, "10.41.0."),
        "exact": ({"annotations": {"weaveipam.io/addresses": "10.32.9.1"}}, "10.32.9.1/16"),
        "wrong": (
            {"annotations": {"weaveipam.io/pools": "name"}},
            "annotation weaveipam.io/pools of pod default/wrong is name: network default has no pool name.",
        ),
    }
    for name, (about, expected) in pods.items():
        answer = stage.add(name, stage.create_pod(name, **about))
        assert answer.startswith(expected), f"{name}: {answer}"
    change = {"metadata": {"labels": {"zone": "b"}}}
    stage.administer(lambda client: client.patch(OF_NODES, "node-2", change))
    until, number = time.monotonic() + READY_S, 1
    while not (answer := stage.add(f"zoned-{number}", stage.create_pod(f"zoned-{number}"))).startswith(
        "10.42."
    ):
        assert time.monotonic() < until, f"the daemon does not know the label of its node: {answer}"
        number += 1
    return stage.create_pod("late", annotations={"weaveipam.io/pools": "named"})


def hibernate(stage: Stage, server: ApiServer, folder: Path, before: str) -> str:
    """Replace all nodes together. They form a new cluster without help, and the controller notices it."""
    said = MANIFESTS, server.kubeconfig.read_text()
    kubeconfig = folder / "controller.kubeconfig"
    kubeconfig.write_text(stage.administer(lambda client: install_controller(client, *said)))
    stage.control("node-1", kubeconfig)
    stage.wait_bound(before)
    stage.close()
    for name in NODES:
        shutil.rmtree(folder / name)
        stage.create_node(name)
        stage.start(name)
    stage.control("node-2", kubeconfig)
    cluster = stage.wait_one_cluster()
    assert cluster != before
    stage.wait_bound(cluster)
    stage.kill("controller")
    return cluster


def leave(stage: Stage, cluster: str) -> None:
    """A daemon that has left stays out until `weaveipam join`, or until its Node is created again."""
    stage.create_node("node-3")
    stage.restart("node-3")
    assert cluster == stage.wait_one_cluster()
    stage.wait_file("node-3", UID_NAME)
    stage.run("node-3", "leave")
    for _ in range(2):  # as the kubelet does
        stage.wait_outside("node-3")
        stage.restart("node-3")
    stage.wait_outside("node-3")
    stage.run("node-3", "join")
    assert cluster == stage.wait_one_cluster(), "it joins when it is told to"
    stage.run("node-3", "leave")
    stage.wait_outside("node-3")
    stage.create_node("node-3")
    stage.restart("node-3")
    assert cluster == stage.wait_one_cluster(), "a Node that was created anew joins"


def main(folder: Path) -> None:
    """Run the whole test in the namespaces of this process."""
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    for address in NODES.values():
        subprocess.run(["ip", "address", "add", f"{address}/32", "dev", "lo"], check=True)
    with ApiServer(folder) as server:
        stage = Stage(folder, server)
        stage.make_account(stage.administer(lambda client: install(client, NODES)), folder / "ca.crt")
        try:
            play(stage, server, folder)
        finally:
            stage.close()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
