"""Virtual machines migrate between real daemons, in pods of a real API server that imitate KubeVirt's."""

from __future__ import annotations

import json
import subprocess
import time
import uuid
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from cni.install import program_path
from cni.sandboxes import NAME as SANDBOXES
from cni.traces import BOOT_ID
from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.pod_cluster import PodCluster
from simulations.testbeds.installation import install
from simulations.testbeds.waiting import wait_until
from support.kubelet import Kubelet
from weaveipam.core.protocol.values import STATEFUL_POD_LABEL
from weaveipam.kube.client import EVENTS, PODS, Object

pytestmark = [pytest.mark.slow, pytest.mark.root]

BLUE = "pod16477688c0e"
"""The interface of the network that a virtual machine calls `blue`."""
STICKY = "blue.weaveipam.io/sticky"
DEFAULT = {STICKY: ""}
"""The annotations of a machine that has made no choice."""
LONG = "database-of-the-accounting-department-in-the-north"


@dataclass
class Launcher:
    """A pod of a virtual machine, with its addresses on the pod network and on `blue`."""

    node: Kubelet
    name: str
    uid: str
    primary: str
    address: str

    def end(self, *, calls_del: bool = True) -> None:
        """Removes the sandbox, and then reports that the pod has completed, as a kubelet does."""
        for interface in (BLUE, "eth0") if calls_del else ():
            assert not self.node.call("DEL", self.name, self.uid, interface)
        status = {"status": {"phase": "Succeeded"}}
        self.node.cluster.administer(lambda api: api.patch(PODS, self.name, status, "default", part="status"))

    def delete(self) -> None:
        """Deletes the completed pod, as KubeVirt does after five more migrations."""
        self.node.cluster.administer(lambda api: api.delete(PODS, self.name, "default"))


class Instance:
    """A virtual machine from its start to its stop. It is not sticky, unless `annotations` say otherwise."""

    def __init__(self, name: str, annotations: dict[str, str] | None = None) -> None:
        networks = json.dumps([{"name": "vlan7", "namespace": "default", "interface": BLUE}])
        self._annotations = {"kubevirt.io/domain": name, "k8s.v1.cni.cncf.io/networks": networks}
        self._annotations |= {STICKY: "false", **(annotations or {})}
        self._labels = {"kubevirt.io": "virt-launcher", "kubevirt.io/created-by": str(uuid.uuid4())}
        self._prefix = f"virt-launcher-{name}-"

    def launch(self, node: Kubelet) -> Launcher:
        """Starts the first pod, or the target pod of a migration."""
        name, uid = self._create_pod(node)
        primary, address = (node.call("ADD", name, uid, it).partition("/")[0] for it in ("eth0", BLUE))
        assert address.startswith("10."), address
        return Launcher(node, name, uid, primary, address)

    def fail_to_launch(self, node: Kubelet) -> str:
        """Creates a pod that gets no address on `blue`, and returns the error."""
        name, uid = self._create_pod(node)
        error = node.call("ADD", name, uid, BLUE)
        assert not node.call("DEL", name, uid, BLUE)
        return error

    def _create_pod(self, node: Kubelet) -> tuple[str, str]:
        name = self._prefix[:58] + uuid.uuid4().hex[:5]
        uid = node.create(name, labels=self._labels, annotations=self._annotations, generateName=self._prefix)
        self._labels["kubevirt.io/migrationJobUID"] = str(uuid.uuid4())
        return name, uid


@pytest.fixture
def nodes(own_api_server: ApiServer, tmp_path: Path) -> Iterator[tuple[Kubelet, Kubelet]]:
    """Two nodes whose daemons have formed a cluster."""
    with PodCluster(tmp_path, own_api_server.kubeconfig, 2) as cluster:
        one, two = (Kubelet(cluster, name) for name in cluster.daemons)
        cluster.administer(lambda client: install(client, {"node-1": cluster.addresses["node-1"]}))
        two.daemon.plan = replace(two.daemon.plan, join=(one.daemon.plan.place.advertise,))
        for node in (one, two):
            node.daemon.start()
            node.daemon.wait_ready()
        yield one, two


def allocated(node: Kubelet) -> set[str]:
    """The addresses that pods have, or had, on a node."""
    allocations = node.daemon.ask("GET", "/v1/allocations")
    return {it["addresses"][0]["range"].partition("/")[0] for it in allocations if "pod" in it["labels"]}


def wait(node: Kubelet, holds: Callable[[], object]) -> None:
    """Waits until a condition is true. A failure shows the daemon's log."""
    wait_until(holds, details=node.daemon.log_tail)


def settle(node: Kubelet) -> None:
    """Waits for a whole check of a node's held addresses, by stopping other virtual machines there."""

    def start_and_stop() -> None:
        marker = Instance("marker").launch(node)
        marker.end()
        wait(node, lambda: marker.address not in allocated(node))

    start_and_stop()
    start_and_stop()  # by now, the check that released the first one has ended


def collect_garbage(node: Kubelet) -> None:
    """Calls GC as a runtime that has no containers."""
    config = {"cniVersion": "1.1.0", "name": "net", "type": "bridge", "ipam": {"type": "weaveipam"}}
    environ = {"CNI_COMMAND": "GC", "CNI_PATH": "/", "WEAVEIPAM_CNI_SOCKET": str(node.daemon.cni_socket)}
    text = json.dumps({**config, "cni.dev/valid-attachments": []})
    subprocess.run([program_path()], input=text.encode(), env=environ, check=True)


def test_a_guest_keeps_its_addresses_until_it_stops(nodes: tuple[Kubelet, Kubelet]) -> None:
    """The address of each pod that has had the guest stays allocated while it runs, and no other does."""
    one, two = nodes
    neighbour, machine = Instance(f"{LONG}-2"), Instance(f"{LONG}-1")  # their pods' names are alike
    first = machine.launch(one)
    second = machine.launch(two)
    first.end()
    first.delete()
    time.sleep(1.0)  # creation times have whole seconds
    failed = machine.launch(one)
    failed.end()
    settle(one)
    assert {first.address} == allocated(one)

    third = machine.launch(one)
    two.daemon.kill()
    second.end()  # the plugin spools the DEL
    two.daemon.start()
    two.daemon.wait_ready()
    settle(two)
    collect_garbage(two)
    wait(two, lambda: allocated(two) == {second.address})
    assert {first.address, third.address, third.primary} == allocated(one)
    assert "[]" == two.daemon.run("check", "--all", "-o", "json").stdout.strip()

    others = [neighbour.launch(two), neighbour.launch(two), Instance(f"{LONG}-1").launch(two)]
    third.end()
    wait(one, lambda: not allocated(one))
    wait(two, lambda: allocated(two) == {address for it in others for address in (it.address, it.primary)})

    bridged = Instance("bridged", {"kubevirt.io/allow-pod-bridge-network-live-migration": ""})
    source, _ = bridged.launch(one), bridged.launch(two)
    source.end(calls_del=False)
    collect_garbage(one)
    settle(one)
    assert {source.address, source.primary} == allocated(one)


@pytest.mark.parametrize("how", ["leaves", "is removed"])
def test_a_guest_outlives_its_first_node(nodes: tuple[Kubelet, Kubelet], how: str) -> None:
    """Another daemon takes over the address of a drained node's guest, and releases it after the stop."""
    one, two = nodes
    machine = Instance("db")
    source, target = machine.launch(two), machine.launch(one)
    source.end()
    if how == "leaves":
        left = two.daemon.run("leave")
        assert 0 == left.returncode, left.stderr
    else:
        replicas = f"/v1/cluster/replicas?node={two.daemon.name}"
        wait(one, lambda: any(source.name in it["key"] for it in one.daemon.ask("GET", replicas)))
        two.daemon.kill()
        remove = ("peer", "remove", two.daemon.name, "--survivors", one.daemon.name, "--release-durable")
        wait(one, lambda: one.daemon.run(*remove).returncode == 0)  # it is refused for a moment
    wait(one, lambda: source.address in allocated(one))
    settle(one)
    assert {source.address, target.address, target.primary} == allocated(one)

    target.end()
    wait(one, lambda: not allocated(one))


def test_a_guest_outlives_a_reboot_of_its_first_node(nodes: tuple[Kubelet, Kubelet]) -> None:
    """A reboot before the DEL releases no guest's address, even if the pool serves no new pod any more."""
    one, two = nodes
    machine = Instance("db")
    source, target, _ = machine.launch(one), machine.launch(two), Instance("crashed").launch(one)
    rules = ("--manual", "--restricted", "--namespace-selector", "team=other", "--drain")
    changed = one.daemon.run("pool", "change", "pods", *rules)
    assert 0 == changed.returncode, changed.stderr

    one.daemon.kill()
    source.end(calls_del=False)
    (file,) = one.daemon.plan.directory.rglob(SANDBOXES)
    file.write_text(file.read_text().replace(BOOT_ID.read_text().strip(), "earlier"))
    one.daemon.start()
    one.daemon.wait_ready()
    wait(one, lambda: allocated(one) == {source.address})

    target.end()
    wait(one, lambda: not allocated(one))


def test_a_machine_keeps_its_secondary_addresses_by_default(nodes: tuple[Kubelet, Kubelet]) -> None:
    """Migrations and restarts use up no address, and the name says which machine it ends with."""
    one, two = nodes
    machine = Instance(LONG, DEFAULT)
    source, target = machine.launch(one), machine.launch(two)
    source.end()
    target.end()

    (idle,) = (
        it
        for node in nodes
        for it in node.daemon.ask("GET", "/v1/allocations")
        if it["key"].startswith("name/")
    )
    assert f"default/virt-launcher-{LONG}-*" == idle["labels"][STATEFUL_POD_LABEL]
    assert source.address == target.address == Instance(LONG, DEFAULT).launch(one).address


def test_a_machine_starts_without_a_quorum(own_api_server: ApiServer, tmp_path: Path) -> None:
    """A new machine gets temporary addresses and a warning. A known one gets its own, if their node is up."""
    with PodCluster(tmp_path, own_api_server.kubeconfig, 3) as cluster:
        one, *others = (Kubelet(cluster, name) for name in cluster.daemons)
        cluster.administer(lambda client: install(client, {"node-1": cluster.addresses["node-1"]}))
        for node in others:
            node.daemon.plan = replace(node.daemon.plan, join=(one.daemon.plan.place.advertise,))
        for node in (one, *others):
            node.daemon.start()
            node.daemon.wait_ready()
        wait(one, lambda: len(one.daemon.ask("GET", "/v1/decisions")["electors"]) == 3)
        known = Instance("known", DEFAULT).launch(one)
        known.end()
        for node in others:
            node.daemon.kill()
        wait(one, lambda: one.daemon.ask("GET", "/v1/status")["members_alive"] == 1)

        new = Instance("new", DEFAULT).launch(one)

        assert known.address == Instance("known", DEFAULT).launch(one).address

        def warned() -> list[str]:
            events = cluster.administer(lambda api: api.listing(EVENTS, "default")).items
            return [it["involvedObject"]["name"] for it in events if it["reason"] == "TemporaryAddress"]

        assert [new.name] == wait_until(warned)


def test_annotations_name_the_network(nodes: tuple[Kubelet, Kubelet]) -> None:
    """`sticky` works under the network's name for a VM with a long name, and `net1` causes a warning."""
    one, two = nodes
    machine = Instance(LONG, {"blue.weaveipam.io/sticky": "true", "net1.weaveipam.io/pools": "missing"})
    source, target = machine.launch(one), machine.launch(two)

    assert source.address == target.address
    assert source.primary != target.primary

    def warnings() -> list[str]:
        events = one.cluster.administer(lambda api: api.listing(EVENTS, "default")).items
        return [it["message"] for it in events if it["involvedObject"]["name"] == source.name]

    wait(one, warnings)
    (warning,) = warnings()
    assert "net1.weaveipam.io/pools has no effect" in warning


@pytest.mark.parametrize("ipam", [{"pools": ["blue"]}, {"range": "10.40.0.0/29"}], ids=["pool", "range"])
def test_a_full_range_names_the_virtual_machines(nodes: tuple[Kubelet, Kubelet], ipam: Object) -> None:
    """The errors and `pool-full` count the held addresses on all nodes, and do not advise releasing them."""
    one, two = nodes
    created = one.daemon.run("pool", "create", "blue", "--range", "10.40.0.0/29", "--manual")
    assert 0 == created.returncode, created.stderr
    wait(two, lambda: two.daemon.run("pool", "show", "blue").returncode == 0)
    one.ipams[BLUE] = two.ipams[BLUE] = ipam
    machine = Instance("db")
    source = machine.launch(one)
    for node in (two, one, two, one):
        target = machine.launch(node)
        source.end()
        source = target

    errors = [machine.fail_to_launch(two), two.call("ADD", "web", two.create("web"), BLUE)]
    problems = json.loads(one.daemon.run("check", "--all", "-o", "json").stdout)
    (finding,) = (it["detail"] for it in problems if it["kind"] == "pool-full")
    for text in (*errors, finding):
        assert "virtual machines hold 4 of the addresses: default/db (4)" in text
        assert "`sticky`" in text
        assert "release unused" not in text


@pytest.mark.parametrize("migrations", [0, 1])
def test_a_changed_network_needs_a_restart(nodes: tuple[Kubelet, Kubelet], migrations: int) -> None:
    """A sticky VM cannot migrate to another range. The error advises a restart, which works."""
    one, two = nodes
    annotations = {"blue.weaveipam.io/sticky": "true"}
    one.ipams[BLUE] = two.ipams[BLUE] = {"range": "10.32.1.0/24"}
    machine = Instance("db", annotations)
    source = machine.launch(one)
    if migrations:
        first, source = source, machine.launch(two)
        first.end()

    one.ipams[BLUE] = two.ipams[BLUE] = {"range": "10.32.2.0/24"}
    error = machine.fail_to_launch(one if migrations else two)
    assert source.address in error
    assert "Restart the virtual machine" in error
    assert "release" not in error
    assert "Delete" not in error

    source.end()
    assert Instance("db", annotations).launch(source.node).address.startswith("10.32.2.")
