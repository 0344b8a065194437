"""
KubeVirt's real `virt-controller` starts, migrates and stops virtual machines whose pods use real daemons.

The tests play the scheduler, the kubelet, Multus and `virt-handler`, so no guest runs.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.pod_cluster import PodCluster
from simulations.testbeds.installation import install
from simulations.testbeds.kubevirt import INSTANCES, MACHINES, MIGRATIONS, run_virt_controller
from simulations.testbeds.waiting import wait_until
from support.kubelet import Kubelet
from support.supplied import supplied
from weaveipam.controller.secondary_networks.nads import NADS
from weaveipam.kube.client import PODS, Kind, NotFoundError, Object

pytestmark = [pytest.mark.slow, pytest.mark.root, pytest.mark.nightly, pytest.mark.timeout(600)]

NAME = "db"
RANGE = "10.40.0.0/29"
"""The range of the secondary network. It has five addresses besides its gateway."""
TIMESTAMP = "2026-08-01T00:00:00Z"


@dataclass
class Launcher:
    """A pod that `virt-controller` has created."""

    node: Kubelet
    name: str
    uid: str
    interface: str
    result: str
    """The address of the secondary interface, or the CNI error."""


class Machine:
    """One VirtualMachine with the secondary network `blue`, and the node components that serve it."""

    def __init__(self, cluster: PodCluster, log: Path) -> None:
        self.nodes = [Kubelet(cluster, name) for name in cluster.daemons]
        self._cluster = cluster
        self._log = log
        self._seen_pods: set[str] = set()

    def define(self, annotations: dict[str, str]) -> None:
        """Creates the stopped VirtualMachine and its network."""
        self._create(NADS, "vlan7", {"config": json.dumps({"type": "bridge"})})
        domain = {
            "resources": {"requests": {"memory": "128Mi"}},
            "devices": {"interfaces": [{"name": "blue", "bridge": {}}]},
        }
        networks = [{"name": "blue", "multus": {"networkName": "vlan7"}}]
        spec = {"architecture": "amd64", "domain": domain, "networks": networks}
        template = {"metadata": {"annotations": annotations}, "spec": spec}
        self._create(MACHINES, NAME, {"runStrategy": "Halted", "template": template})

    def start(self, node: Kubelet) -> Launcher:
        """Starts the VM on a node, and returns its pod."""
        self._patch(MACHINES, NAME, {"spec": {"runStrategy": "Always"}})
        pod = self._run_next_pod(node)
        self._wait_for_phase(INSTANCES, NAME, "Scheduled")
        self._patch(INSTANCES, NAME, {"status": {"phase": "Running", "selinuxContext": "none"}})
        return pod

    def stop(self, pod: Launcher) -> None:
        """Stops the VM, and waits until its instance is gone."""
        self._patch(MACHINES, NAME, {"spec": {"runStrategy": "Halted"}})
        self.wait(lambda: "deletionTimestamp" in self._get(INSTANCES, NAME)["metadata"])
        self._patch(INSTANCES, NAME, {"status": {"phase": "Succeeded"}})
        self._end(pod, "Succeeded")
        with suppress(NotFoundError):  # a kubelet confirms the deletion of a pod that has ended
            self._cluster.administer(lambda api: api.delete(PODS, pod.name, "default"))
        self.wait(lambda: not self._list(INSTANCES))

    def migrate(self, source: Launcher, *, succeeds: bool = True) -> Launcher:
        """Migrates the VM to the other node, and returns the target pod, which may have got no address."""
        name = f"migration-{len(self._seen_pods)}"
        self._create(MIGRATIONS, name, {"vmiName": NAME})
        (node,) = (it for it in self.nodes if it is not source.node)
        target = self._run_next_pod(node)
        if not target.result.startswith("10."):
            self._end(target, "Failed")
            self._wait_for_phase(MIGRATIONS, name, "Failed")
            return target

        self._wait_for_phase(MIGRATIONS, name, "PreparingTarget")
        state = {"targetNodeAddress": self._cluster.addresses[node.daemon.name], "startTimestamp": TIMESTAMP}
        self._patch(INSTANCES, NAME, {"status": {"migrationState": state}})
        self._wait_for_phase(MIGRATIONS, name, "Running")
        outcome: Object = {"completed": True, "endTimestamp": TIMESTAMP}
        if not succeeds:  # the controller's patches fail if the stored status has a field that is false
            outcome["failed"] = True
        host = (target if succeeds else source).node.daemon.name
        self._patch(INSTANCES, NAME, {"status": {"migrationState": outcome, "nodeName": host}})
        self._wait_for_phase(MIGRATIONS, name, "Succeeded" if succeeds else "Failed")
        self._end(source if succeeds else target, "Succeeded")
        return target

    def addresses(self) -> set[str]:
        """Returns the addresses that are allocated to the VM's pods, on all nodes."""
        allocations = [it for node in self.nodes for it in node.daemon.ask("GET", "/v1/allocations")]
        return {it["addresses"][0]["range"].partition("/")[0] for it in allocations if "pod" in it["labels"]}

    def wait(self, condition: Callable[[], object], timeout_s: float = 30) -> None:
        """Waits until a condition is true. A failure shows the log of `virt-controller`."""
        wait_until(condition, timeout_s=timeout_s, details=lambda: self._log.read_text()[-4000:])

    def _run_next_pod(self, node: Kubelet) -> Launcher:
        """Waits for a new pod, schedules it, and reports it as running if it gets an address."""

        def new_pods() -> list[Object]:
            return [it["metadata"] for it in self._list(PODS) if it["metadata"]["uid"] not in self._seen_pods]

        self.wait(new_pods)
        (metadata,) = new_pods()
        name, uid = metadata["name"], metadata["uid"]
        self._seen_pods.add(uid)
        binding = {"metadata": {"name": name}, "target": {"kind": "Node", "name": node.daemon.name}}
        self._cluster.administer(lambda api: api.create(Kind("bindings"), binding, "default"))

        (network,) = json.loads(metadata["annotations"]["k8s.v1.cni.cncf.io/networks"])
        interface = network["interface"]
        node.ipams[interface] = {"range": RANGE}
        result = node.call("ADD", name, uid, interface)
        if result.startswith("10."):
            result = result.partition("/")[0]
            container = {"name": "compute", "ready": True, "state": {"running": {}}}
            status = {"phase": "Running", "containerStatuses": [container]}
            self._patch(PODS, name, {"status": status}, part="status")
        return Launcher(node, name, uid, interface, result)

    def _end(self, pod: Launcher, phase: str) -> None:
        assert not pod.node.call("DEL", pod.name, pod.uid, pod.interface)
        self._patch(PODS, pod.name, {"status": {"phase": phase}}, part="status")

    def _wait_for_phase(self, kind: Kind, name: str, phase: str) -> None:
        self.wait(lambda: self._get(kind, name).get("status", {}).get("phase") == phase)

    def _create(self, kind: Kind, name: str, spec: Object) -> None:
        new = {"apiVersion": kind.api_version, "kind": kind.name, "metadata": {"name": name}, "spec": spec}
        self._cluster.administer(lambda api: api.create(kind, new, "default"))

    def _get(self, kind: Kind, name: str) -> Object:
        return self._cluster.administer(lambda api: api.get(kind, name, "default"))

    def _list(self, kind: Kind) -> list[Object]:
        return list(self._cluster.administer(lambda api: api.listing(kind, "default")).items)

    def _patch(self, kind: Kind, name: str, change: Object, *, part: str = "") -> None:
        self._cluster.administer(lambda api: api.patch(kind, name, change, "default", part=part))


@pytest.fixture
def binary() -> Path:
    """The path of `virt-controller`."""
    return supplied("virt-controller")


@pytest.fixture
def machine(binary: Path, own_api_server: ApiServer, tmp_path: Path) -> Iterator[Machine]:
    """A VM that is not defined yet, in a cluster of two daemons and `virt-controller`."""
    with PodCluster(tmp_path, own_api_server.kubeconfig, 2) as cluster:
        one, two = cluster.daemons.values()
        cluster.administer(lambda client: install(client, {"node-1": cluster.addresses["node-1"]}))
        two.plan = replace(two.plan, join=(one.plan.place.advertise,))
        for daemon in (one, two):
            daemon.start()
            daemon.wait_ready()
        created = one.run("pool", "create", "blue", "--range", RANGE, "--manual")
        assert 0 == created.returncode, created.stderr
        with run_virt_controller(binary, cluster) as log:
            yield Machine(cluster, log)


def test_migrations_hold_addresses_until_the_vm_stops(machine: Machine) -> None:
    """Without `sticky`, each successful migration holds an address until the VM stops, as errors say."""
    machine.define({"blue.weaveipam.io/sticky": "false"})
    pod = machine.start(machine.nodes[0])
    used = {pod.result}
    machine.migrate(pod, succeeds=False)
    machine.wait(lambda: machine.addresses() == used)

    for _ in range(4):
        pod = machine.migrate(pod)
        used.add(pod.result)
    rejected = machine.migrate(pod)
    assert "virtual machines hold 4 of the addresses: default/db (4)" in rejected.result
    assert 5 == len(used)
    assert used == machine.addresses()

    machine.stop(pod)
    machine.wait(lambda: not machine.addresses(), timeout_s=150)


@pytest.mark.parametrize("annotations", [{}, {"blue.weaveipam.io/sticky": "true"}], ids=["default", "sticky"])
def test_a_vm_keeps_its_address(machine: Machine, annotations: dict[str, str]) -> None:
    """The address survives more migrations than the range has addresses, a failed one, and a restart."""
    machine.define(annotations)
    pod = machine.start(machine.nodes[0])
    address = pod.result
    assert address == machine.migrate(pod, succeeds=False).result
    for _ in range(7):
        pod = machine.migrate(pod)
        assert address == pod.result

    machine.stop(pod)
    assert address == machine.start(machine.nodes[0]).result
