"""Pods and IPAMClaims of a real API server, with real daemons, the controller and the CNI plugin."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from cni.traces import RESULTS
from cni.virtual_machines import interface_for
from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.pod_cluster import PodCluster
from simulations.testbeds.installation import (
    claims_definition,
    define,
    install,
)
from simulations.testbeds.waiting import wait_until
from support.alerts import firing, needs_promtool
from support.kubelet import Kubelet
from weaveipam.controller.pools.deletion import POOLS
from weaveipam.kube.client import IPAM_CLAIMS, PODS, Client

RED, BLUE = interface_for("red"), interface_for("blue")


@pytest.mark.essential("pod annotations")
@pytest.mark.slow
@pytest.mark.root
def test_pods_and_claims(any_kubeconfig: Path, tmp_path: Path) -> None:
    """
    Addresses that no pod has are released if that is safe. Pods without an allocation are reported.

    Virtual machines keep the addresses of their IPAMClaims, until these are deleted.
    """
    with PodCluster(tmp_path, any_kubeconfig, 2) as cluster:
        source, target = (Host(cluster, name) for name in cluster.daemons)
        cluster.administer(lambda client: install(client, {"node-1": cluster.addresses["node-1"]}))
        compare(source)  # it forms the cluster alone

        target.daemon.plan = replace(target.daemon.plan, join=(source.daemon.plan.place.advertise,))
        target.start()
        cluster.install_controller()
        with source.controlling():
            source.wait(lambda: cluster.administer(lambda client: client.listing(POOLS)).items)
        assert "laims" not in cluster.controller_log.read_text(), "the cluster has no claims"

        cluster.administer(lambda client: define(client, claims_definition()))
        claims = Claims(source, target)
        claim(claims)
        lose_node(claims)


@needs_promtool
@pytest.mark.slow
@pytest.mark.root
def test_a_duplicate_ip_pages_but_a_live_migration_does_not(
    own_api_server: ApiServer, tmp_path: Path
) -> None:
    """Only a pod with another pod's address pages, also across nodes. An unallocated address only warns."""
    with PodCluster(tmp_path, own_api_server.kubeconfig, 2) as cluster:
        source, target = hosts = [Host(cluster, name) for name in cluster.daemons]
        cluster.administer(lambda client: install(client, {"node-1": cluster.addresses["node-1"]}))
        source.start()
        target.daemon.plan = replace(target.daemon.plan, join=(source.daemon.plan.place.advertise,))
        target.start()

        def alerts_after(pod: str) -> dict[str, str]:
            target.wait(lambda: f"default/{pod}" in target.problems().get("pod-unallocated", ""))
            return firing({"cluster": [host.daemon.ask("GET", "/metrics") for host in hosts]})["cluster"]

        claimed = json.dumps([{"name": "default", "ipam-claim-reference": "vm.pod"}])
        machine = {"kubevirt.io/domain": "vm", "v1.multus-cni.io/default-network": claimed}
        address = source.run("virt-launcher-vm-bbbbb", annotations=machine)
        assert address == target.run("virt-launcher-vm-ccccc", annotations=machine)
        source.set_status("virt-launcher-vm-bbbbb", address)
        target.set_status("virt-launcher-vm-ccccc", address)
        target.report("unknown", "10.32.99.1")
        assert alerts_after("unknown") == {"WeaveipamClusterProblem": "warning"}
        target.delete("unknown")
        target.wait(lambda: not target.problems())
        assert firing({"cluster": [host.daemon.ask("GET", "/metrics") for host in hosts]}) == {"cluster": {}}

        target.report("twice", source.run("first"))
        assert alerts_after("twice")["WeaveipamDuplicatePodAddress"] == "critical"
        assert "also of default/first on node-1" in target.problems()["pod-unallocated"]

        source.daemon.kill()
        target.report("later", "10.32.99.2")
        target.wait(lambda: "default/later" in target.problems().get("pod-unallocated", ""))
        assert "also of default/first" in target.problems()["pod-unallocated"], "the holder's node is silent"


class Host(Kubelet):
    """A node whose daemon sees the files of the container runtime."""

    def __init__(self, cluster: PodCluster, node: str) -> None:
        super().__init__(cluster, node)
        var_lib = self.daemon.plan.directory / "lib"
        self.daemon.plan = replace(self.daemon.plan, var_lib=var_lib)
        self._results = var_lib / RESULTS.relative_to("/var/lib")
        self._results.mkdir(parents=True)

    def start(self) -> None:
        """Start the daemon, and wait until it is ready."""
        self.daemon.start()
        self.daemon.wait_ready()

    @contextmanager
    def controlling(self) -> Iterator[None]:
        """Run the controller on this node."""
        controller = self.cluster.start_controller(self.daemon.name)
        yield
        controller.terminate()
        controller.wait()

    def wait(self, holds: Callable[[], object]) -> None:
        """Wait until a condition is true. A failure shows the daemon's log."""
        wait_until(holds, details=self.daemon.log_tail)

    def report(self, name: str, address: str, phase: str = "Running", **spec: Any) -> None:
        """Create a pod with an address in its status, without calling the CNI plugin."""
        self.create(name, spec)
        self.set_status(name, address, phase)

    def set_status(
        self, name: str, address: str, phase: str = "Running", *, has_sandbox: bool = True
    ) -> None:
        """Put an address into the status of a pod."""
        conditions = [{"type": "PodReadyToStartContainers", "status": str(has_sandbox)}]
        addresses = {"podIP": address, "podIPs": [{"ip": address}]}
        status = {"status": {"phase": phase, "conditions": conditions, **addresses}}
        self.cluster.administer(lambda client: client.patch(PODS, name, status, "default", part="status"))

    def delete(self, name: str) -> None:
        """Delete the object of a pod by force."""
        options = {"gracePeriodSeconds": 0}

        async def delete(client: Client) -> None:
            path = PODS.path("default", name)
            async with await client.request("DELETE", path, body=options) as response:
                assert response.ok

        self.cluster.administer(delete)

    def run(self, name: str, *, cached: bool = True, **metadata: Any) -> str:
        """Create a pod and its network namespace, and call the CNI plugin. Returns the pod's address."""
        uid = self.create(name, **metadata)
        self.sandboxes[name] = self.cluster.lab.add_pod()
        address = self.call("ADD", name, uid)
        result = {"kind": "cniCacheV1", "containerId": name, "ifName": "eth0", "networkName": "net"}
        if cached:
            text = json.dumps({**result, "netns": self.sandboxes[name]})
            (self._results / f"net-{name}-eth0").write_text(text)
        return address.partition("/")[0]

    def lose(self, name: str) -> None:
        """Remove the traces of a container without a deletion."""
        self.cluster.lab.remove_pod(self.sandboxes[name])
        (self._results / f"net-{name}-eth0").unlink(missing_ok=True)

    def allocated(self) -> set[str]:
        """The containers with addresses."""
        allocations = self.daemon.ask("GET", "/v1/allocations")
        return {allocation["key"].split("/")[2] for allocation in allocations}

    def problems(self, *options: str) -> dict[str, str]:
        """The problems that `weaveipam check` finds, by kind."""
        said = self.daemon.run("check", "-o", "json", *options).stdout
        return {problem["kind"]: problem["detail"] for problem in json.loads(said)}


def compare(host: Host) -> None:
    """Check that vanished pods are released, and that pods with unallocated addresses are reported."""
    host.start()
    used = {name: host.run(name) for name in ("stays", "forced", "lost")}
    host.run("elsewhere", cached=False)
    host.delete("forced")  # it still runs
    host.delete("elsewhere")
    host.lose("elsewhere")
    host.wait(lambda: host.allocated() == {"stays", "forced", "lost"})

    host.daemon.kill()
    host.delete("lost")
    host.lose("lost")
    host.start()
    host.wait(lambda: host.allocated() == {"stays", "forced"})
    assert {} == host.problems()

    host.daemon.run("pool", "change", "pods", "--reserve", "10.32.98.0/24")  # as an import does
    host.report("not-imported", "10.32.98.1")
    host.create("new-sandbox", {})
    host.set_status("new-sandbox", used["stays"], has_sandbox=False)
    host.report("unknown", "10.32.99.1")
    host.report("twice", used["stays"])
    host.report("outside", "10.99.0.1")
    host.report("ended", "10.32.99.2", "Succeeded")
    host.report("of-the-node", "10.32.99.3", hostNetwork=True)
    host.wait(lambda: "default/twice" in host.problems().get("pod-unallocated", ""))  # it came last
    (detail,) = host.problems("--all").values()
    pods = f"default/twice ({used['stays']}, also of default/stays), default/unknown (10.32.99.1). "
    assert f"not allocated to them: {pods}" in detail
    host.delete("unknown")
    host.delete("twice")
    host.wait(lambda: not host.problems())

    # The runtime and the API server still know this pod, so it may run in a namespace without a file.
    host.run("unclear")
    host.cluster.lab.remove_pod(host.sandboxes["unclear"])
    host.wait(lambda: "pod-gone" in host.problems())
    assert {"stays", "forced", "unclear"} == host.allocated()


class Claims:
    """Virtual machines with IPAMClaims on two nodes."""

    def __init__(self, source: Host, target: Host) -> None:
        self.source, self.target = source, target

    def create(self, name: str) -> None:
        """Create a claim."""
        kind = {"apiVersion": IPAM_CLAIMS.api_version, "kind": IPAM_CLAIMS.name}
        claim = {**kind, "metadata": {"name": name}, "spec": {"network": "blue", "interface": BLUE}}
        self.source.cluster.administer(lambda client: client.create(IPAM_CLAIMS, claim, "default"))

    def delete(self, name: str) -> None:
        """Delete a claim."""
        self.source.cluster.administer(lambda client: client.delete(IPAM_CLAIMS, name, "default"))

    def wait_status(self, name: str, address: str, pod: str) -> None:
        """Wait until the status of a claim has this address and pod."""

        def holds() -> bool:
            item = self.source.cluster.administer(lambda client: client.get(IPAM_CLAIMS, name, "default"))
            status = item.get("status") or {}
            return (status.get("ips"), status.get("ownerPod")) == ([address], {"name": pod})

        self.source.wait(holds)

    def names(self) -> set[str]:
        """The sticky names in the cluster."""
        found = self.source.daemon.ask("GET", "/v1/cluster/allocations?range=100::/64")
        return {allocation["name"] for allocation in found["allocations"]}


def claim(claims: Claims) -> None:
    """A machine migrates and restarts, and its claim is deleted while no controller runs."""
    source, target = claims.source, claims.target
    networks = [
        {"name": "red", "interface": RED},
        {"name": "blue", "interface": BLUE, "ipam-claim-reference": "vm1.blue"},
    ]
    secondary = {"k8s.v1.cni.cncf.io/networks": json.dumps(networks), "kubevirt.io/domain": "vm1"}
    first = [{"name": "default", "ipam-claim-reference": "vm2.pod"}]
    primary = {"v1.multus-cni.io/default-network": json.dumps(first)}
    claims.create("vm1.blue")
    before = source.create(
        "virt-launcher-vm1-bbbbb", annotations={**secondary, "red.weaveipam.io/sticky": "false"}
    )
    address = source.call("ADD", "virt-launcher-vm1-bbbbb", before, BLUE)
    assert address != source.call("ADD", "virt-launcher-vm1-bbbbb", before, RED), "it has no claim"
    claims.wait_status("vm1.blue", address, "virt-launcher-vm1-bbbbb")

    after = target.create("virt-launcher-vm1-ccccc", annotations=secondary)
    assert address == target.call("ADD", "virt-launcher-vm1-ccccc", after, BLUE), "the machine migrates"
    claims.wait_status("vm1.blue", address, "virt-launcher-vm1-ccccc")
    source.call("DEL", "virt-launcher-vm1-bbbbb", before, BLUE)
    target.call("DEL", "virt-launcher-vm1-ccccc", after, BLUE)
    again = source.create("virt-launcher-vm1-ddddd", annotations=secondary)
    assert address == source.call("ADD", "virt-launcher-vm1-ddddd", again, BLUE), "the machine starts again"
    source.call("DEL", "virt-launcher-vm1-ddddd", again, BLUE)

    uid = target.create("launcher-4", annotations=primary)
    address = target.call("ADD", "launcher-4", uid)
    claims.create("vm2.pod")  # KubeVirt may do this later
    claims.wait_status("vm2.pod", address, "launcher-4")
    other = source.create("other", annotations=primary)
    assert "is in use" in source.call("ADD", "other", other), "only machines that migrate have two pods"
    names = {"ipamclaim:default/vm1.blue", "ipamclaim:default/vm2.pod"}
    assert names == claims.names()
    claims.delete("vm1.blue")
    with source.controlling():
        source.wait(lambda: claims.names() == {"ipamclaim:default/vm2.pod"})
        claims.delete("vm2.pod")
        target.call("DEL", "launcher-4", uid)
        source.wait(lambda: not claims.names())


def lose_node(claims: Claims) -> None:
    """The node of a machine breaks. The machine starts on another one with its address."""
    source, target = claims.source, claims.target
    networks = [{"name": "blue", "interface": BLUE, "ipam-claim-reference": "vm3.blue"}]
    annotations = {"k8s.v1.cni.cncf.io/networks": json.dumps(networks), "kubevirt.io/domain": "vm3"}
    claims.create("vm3.blue")
    address = target.call(
        "ADD",
        "virt-launcher-vm3-bbbbb",
        target.create("virt-launcher-vm3-bbbbb", annotations=annotations),
        BLUE,
    )
    claims.wait_status("vm3.blue", address, "virt-launcher-vm3-bbbbb")
    target.daemon.kill()
    remove = ("peer", "remove", target.daemon.name, "--survivors", source.daemon.name)
    source.wait(lambda: source.daemon.run(*remove).returncode == 0)  # it is refused for a moment
    uid = source.create("virt-launcher-vm3-ccccc", annotations=annotations)
    assert address == source.call("ADD", "virt-launcher-vm3-ccccc", uid, BLUE)
    claims.wait_status("vm3.blue", address, "virt-launcher-vm3-ccccc")
