"""
Pods and IPAMClaims of a real API server, with real daemons, the controller and the CNI plugin.

Like `test_kubernetes.py`, this file is also the program that runs in a separate network and mount namespace.
"""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from cni.install import program_path
from cni.traces import RESULTS
from simulations.testbeds.apiserver import PROGRAMS, ApiServer, find_programs
from simulations.testbeds.hosts import forks
from simulations.testbeds.installation import (
    NAMESPACE,
    claims_definition,
    define,
    install,
    install_controller,
)
from weaveipam.client.errors import UnreachableError
from weaveipam.client.sync_transport import Transport
from weaveipam.controller.pools.deletion import POOLS
from weaveipam.kube.access import ACCOUNT, from_kubeconfig
from weaveipam.kube.client import IPAM_CLAIMS, NODES, PODS, Client, Object

ADDRESSES = {"node-1": "192.0.2.1", "node-2": "192.0.2.2"}
MANIFESTS = Path(__file__).parents[2] / "deploy" / "kubernetes"
PATIENCE_S = 60.0


@pytest.mark.essential("pod annotations")
@pytest.mark.slow
@pytest.mark.root
def test_pods_and_claims(tmp_path: Path) -> None:
    """
    Addresses that no pod has are released if that is safe. Pods without an allocation are reported.

    Virtual machines keep the addresses of their IPAMClaims, until these are deleted.
    """
    missing = [name for name in PROGRAMS if name not in find_programs(os.environ)]
    if missing or os.geteuid() != 0:
        pytest.skip(f"needs root and, in $KUBEBUILDER_ASSETS or on PATH: {', '.join(missing or PROGRAMS)}")
    apart = ("unshare", "--net", "--mount", "--propagation", "private")

    done = subprocess.run([*apart, sys.executable, __file__, str(tmp_path)], check=False)

    assert 0 == done.returncode, "see what the program said above"


class Host:
    """A node with its daemon and its container runtime. `folder` does not exist yet."""

    def __init__(self, name: str, folder: Path, server: ApiServer) -> None:
        folder.mkdir()
        self.name = name
        self._folder = folder
        self._access = from_kubeconfig([server.kubeconfig])
        self._daemon: forks.Forked | None = None
        self.socket = folder / "api.sock"

    def administer(self, act: Callable[[Client], Awaitable[Any]]) -> Any:
        """The result of an administrator's request."""

        async def run() -> Any:
            async with Client(self._access) as client:
                return await act(client)

        return asyncio.run(run())

    def prepare(self, authority: Path) -> None:
        """Create the objects of the node, and the files that its kubelet and runtime would create."""
        for name in ADDRESSES:
            self.administer(partial(Client.create, kind=NODES, new={"metadata": {"name": name}}))
        token = self.administer(lambda client: install(client, {self.name: ADDRESSES[self.name]}))
        for place in ("/run", "/var/lib"):  # /var/run is a link to the first one
            subprocess.run(["mount", "-t", "tmpfs", "none", place], check=True)
        ACCOUNT.mkdir(parents=True)
        (ACCOUNT / "token").write_text(token)
        (ACCOUNT / "namespace").write_text(NAMESPACE)
        shutil.copy(authority, ACCOUNT)
        RESULTS.mkdir(parents=True)

    def start(self, *options: str) -> None:
        """Start the daemon, and wait until it is ready."""
        port = self._access.server.rpartition(":")[2]
        environ = {**os.environ, "KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": port}
        command = ["agent", "--kubernetes", f"--name={self.name}"]
        command += [f"--data-dir={self._folder}/data", f"--socket={self.socket}", "--pool=pods=10.32.0.0/16"]
        command += [f"--bind={ADDRESSES[self.name]}:6783", *options]
        command += ["--preset=test", "--log-format=json"]
        self._daemon = forks.start(command, self._folder / "log", environ)
        self.wait(self._is_ready)

    def _is_ready(self) -> bool:
        try:
            return bool(Transport(str(self.socket)).ask("GET", "/v1/status")["ready"])
        except UnreachableError:
            return False

    def kill(self) -> None:
        """Kill the daemon, as `kill -9` does."""
        if self._daemon is not None:
            self._daemon.kill()
            self._daemon.wait()

    def command(self, *words: str) -> bool:
        """Run a command of weaveipam. Returns whether it succeeded."""
        return 0 == forks.run("--socket", self.socket, *words).returncode

    def wait(self, holds: Callable[[], Any]) -> None:
        """Wait until a condition is true."""
        until = time.monotonic() + PATIENCE_S
        while not holds():
            assert time.monotonic() < until, (self._folder / "log").read_text()[-5000:]
            time.sleep(0.1)

    def create(
        self,
        name: str,
        address: str = "",
        phase: str = "Running",
        annotations: Mapping[str, str] | None = None,
        **spec: Any,
    ) -> str:
        """Create a pod on the node, perhaps with an address in its status, and return its UID."""
        containers = [{"name": "main", "image": "none"}]
        about = {"name": name, "annotations": annotations}
        pod = {"metadata": about, "spec": {"nodeName": self.name, "containers": containers, **spec}}
        made: Object = self.administer(lambda client: client.create(PODS, pod, "default"))
        if address:
            status = {"status": {"phase": phase, "podIP": address, "podIPs": [{"ip": address}]}}
            self.administer(lambda client: client.patch(PODS, name, status, "default", part="status"))
        return str(made["metadata"]["uid"])

    def delete(self, name: str) -> None:
        """Delete the object of a pod by force."""
        options = {"gracePeriodSeconds": 0}

        async def delete(client: Client) -> None:
            path = PODS.path("default", name)
            async with await client.request("DELETE", path, body=options) as response:
                assert response.ok

        self.administer(delete)

    def run(self, name: str, *, cached: bool = True) -> str:
        """Create a pod and its network namespace, and call the CNI plugin. Returns the pod's address."""
        uid = self.create(name)
        subprocess.run(["ip", "netns", "add", name], check=True)
        address = self.call("ADD", name, uid)
        result = {"kind": "cniCacheV1", "containerId": name, "ifName": "eth0", "networkName": "net"}
        if cached:
            text = json.dumps({**result, "netns": f"/var/run/netns/{name}"})
            (RESULTS / f"net-{name}-eth0").write_text(text)
        return address.partition("/")[0]

    def call(self, verb: str, name: str, uid: str, interface: str = "eth0") -> str:
        """Call the CNI plugin for a pod. Returns its address and prefix length, or the error."""
        pod = f"K8S_POD_NAMESPACE=default;K8S_POD_NAME={name};K8S_POD_UID={uid}"
        environ = {"CNI_COMMAND": verb, "CNI_CONTAINERID": name, "CNI_IFNAME": interface, "CNI_PATH": "/"}
        environ |= {"CNI_NETNS": f"/var/run/netns/{name}", "CNI_ARGS": f"IgnoreUnknown=1;{pod}"}
        environ["WEAVEIPAM_CNI_SOCKET"] = str(self._folder / "cni.sock")
        network = {"cniVersion": "1.0.0", "name": "net", "type": "macvlan", "ipam": {"type": "weaveipam"}}
        said = subprocess.run(
            [program_path()],
            input=json.dumps(network).encode(),
            env=environ,
            stdout=subprocess.PIPE,
            check=False,
        )
        answer = json.loads(said.stdout or "{}")
        return str(answer["ips"][0]["address"] if "ips" in answer else answer.get("msg", ""))

    def lose(self, name: str) -> None:
        """Remove the traces of a container without a deletion."""
        subprocess.run(["ip", "netns", "delete", name], check=True)
        (RESULTS / f"net-{name}-eth0").unlink(missing_ok=True)

    def allocated(self) -> set[str]:
        """The containers with addresses."""
        allocations = Transport(str(self.socket)).ask("GET", "/v1/allocations")
        return {allocation["key"].split("/")[2] for allocation in allocations}

    def problems(self, *options: str) -> dict[str, str]:
        """The problems that `weaveipam check` finds, by kind."""
        said = forks.run("--socket", self.socket, "check", "-o", "json", *options).stdout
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

    host.kill()
    host.delete("lost")
    host.lose("lost")
    host.start()
    host.wait(lambda: host.allocated() == {"stays", "forced"})
    assert {} == host.problems()

    host.command("pool", "change", "pods", "--reserve", "10.32.98.0/24")  # as an import does
    host.create("not-imported", "10.32.98.1")
    host.create("unknown", "10.32.99.1")
    host.create("twice", used["stays"])
    host.create("outside", "10.99.0.1")
    host.create("ended", "10.32.99.2", "Succeeded")
    host.create("of-the-node", "10.32.99.3", hostNetwork=True)
    host.wait(lambda: "default/twice" in host.problems().get("pod-unallocated", ""))  # it came last
    (detail,) = host.problems("--all").values()
    pods = f"default/twice ({used['stays']}, also of cni/net/stays/eth0), default/unknown (10.32.99.1). "
    assert f"not allocated to them: {pods}" in detail
    host.delete("unknown")
    host.delete("twice")
    host.wait(lambda: not host.problems())

    # The runtime and the API server still know this pod, so it may run in a namespace without a file.
    host.run("unclear")
    subprocess.run(["ip", "netns", "delete", "unclear"], check=True)
    host.wait(lambda: "pod-gone" in host.problems())
    assert {"stays", "forced", "unclear"} == host.allocated()


class Claims:
    """Virtual machines with IPAMClaims on two nodes."""

    def __init__(self, source: Host, target: Host) -> None:
        self.source, self.target = source, target

    def create(self, name: str) -> None:
        """Create a claim."""
        kind = {"apiVersion": IPAM_CLAIMS.api_version, "kind": IPAM_CLAIMS.name}
        claim = {**kind, "metadata": {"name": name}, "spec": {"network": "blue", "interface": "net2"}}
        self.source.administer(lambda client: client.create(IPAM_CLAIMS, claim, "default"))

    def delete(self, name: str) -> None:
        """Delete a claim."""
        self.source.administer(lambda client: client.delete(IPAM_CLAIMS, name, "default"))

    def wait_status(self, name: str, address: str, pod: str) -> None:
        """Wait until the status of a claim has this address and pod."""

        def holds() -> bool:
            item = self.source.administer(lambda client: client.get(IPAM_CLAIMS, name, "default"))
            status = item.get("status") or {}
            return (status.get("ips"), status.get("ownerPod")) == ([address], {"name": pod})

        self.source.wait(holds)

    def names(self) -> set[str]:
        """The sticky names in the cluster."""
        found = Transport(str(self.source.socket)).ask("GET", "/v1/cluster/allocations?range=100::/64")
        return {allocation["name"] for allocation in found["allocations"]}


def claim(claims: Claims, control: Callable[[], Any]) -> None:
    """A machine migrates and restarts, and its claim is deleted while no controller runs."""
    source, target = claims.source, claims.target
    networks = [{"name": "red"}, {"name": "blue", "ipam-claim-reference": "vm1.blue"}]
    secondary = {"k8s.v1.cni.cncf.io/networks": json.dumps(networks), "kubevirt.io/domain": "vm1"}
    first = [{"name": "default", "ipam-claim-reference": "vm2.pod"}]
    primary = {"v1.multus-cni.io/default-network": json.dumps(first)}
    claims.create("vm1.blue")
    before = source.create("launcher-1", annotations=secondary)
    address = source.call("ADD", "launcher-1", before, "net2")
    assert address != source.call("ADD", "launcher-1", before, "net1"), "it has no claim"
    claims.wait_status("vm1.blue", address, "launcher-1")

    after = target.create("launcher-2", annotations=secondary)
    assert address == target.call("ADD", "launcher-2", after, "net2"), "the machine migrates"
    claims.wait_status("vm1.blue", address, "launcher-2")
    source.call("DEL", "launcher-1", before, "net2")
    target.call("DEL", "launcher-2", after, "net2")
    again = source.create("launcher-3", annotations=secondary)
    assert address == source.call("ADD", "launcher-3", again, "net2"), "the machine starts again"
    source.call("DEL", "launcher-3", again, "net2")

    uid = target.create("launcher-4", annotations=primary)
    address = target.call("ADD", "launcher-4", uid)
    claims.create("vm2.pod")  # KubeVirt may do this later
    claims.wait_status("vm2.pod", address, "launcher-4")
    other = source.create("other", annotations=primary)
    assert "is in use" in source.call("ADD", "other", other), "only machines that migrate have two pods"
    names = {"ipamclaim:default/vm1.blue", "ipamclaim:default/vm2.pod"}
    assert names == claims.names()
    claims.delete("vm1.blue")
    with control():
        source.wait(lambda: claims.names() == {"ipamclaim:default/vm2.pod"})
        claims.delete("vm2.pod")
        target.call("DEL", "launcher-4", uid)
        source.wait(lambda: not claims.names())


def lose_node(claims: Claims) -> None:
    """The node of a machine breaks. The machine starts on another one with its address."""
    source, target = claims.source, claims.target
    networks = [{"name": "blue", "ipam-claim-reference": "vm3.blue"}]
    annotations = {"k8s.v1.cni.cncf.io/networks": json.dumps(networks), "kubevirt.io/domain": "vm3"}
    claims.create("vm3.blue")
    address = target.call("ADD", "broken", target.create("broken", annotations=annotations), "net1")
    claims.wait_status("vm3.blue", address, "broken")
    target.kill()
    remove = ("peer", "remove", target.name, "--survivors", source.name)
    source.wait(lambda: source.command(*remove))  # it is refused for a moment
    uid = source.create("healed", annotations=annotations)
    assert address == source.call("ADD", "healed", uid, "net1")
    claims.wait_status("vm3.blue", address, "healed")


def main(folder: Path) -> None:
    """Run the whole test in the namespaces of this process."""
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    for address in ADDRESSES.values():
        subprocess.run(["ip", "address", "add", f"{address}/32", "dev", "lo"], check=True)
    with ApiServer(folder) as server:
        hosts = source, target = [Host(name, folder / name, server) for name in ADDRESSES]
        source.prepare(folder / "ca.crt")

        @contextmanager
        def control() -> Iterator[None]:
            text = server.kubeconfig.read_text()
            account = source.administer(lambda client: install_controller(client, MANIFESTS, text))
            (folder / "controller").write_text(account)
            command = ["controller", f"--namespace={NAMESPACE}", f"--socket={source.socket}"]
            environ = {**os.environ, "KUBECONFIG": str(folder / "controller")}
            process = forks.start(command, folder / "controller.log", environ)
            yield
            process.terminate()
            process.wait()

        try:
            compare(source)
            target.start(f"--join={ADDRESSES[source.name]}:6783")
            with control():
                source.wait(lambda: source.administer(lambda client: client.listing(POOLS)).items)
            assert "laims" not in (folder / "controller.log").read_text(), "the cluster has no claims"
            source.administer(lambda client: define(client, claims_definition()))
            claims = Claims(source, target)
            claim(claims, control)
            lose_node(claims)
        finally:
            for host in hosts:
                host.kill()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
