"""Runs two nodes with real pods and an enforcer of NetworkPolicies, in a cluster of `policy_objects`."""

from __future__ import annotations

import json
import re
import select
import socket
import subprocess
import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from functools import partial
from itertools import count
from pathlib import Path

from simulations.bench import policy_objects
from simulations.bench.bench import FailedError
from simulations.bench.overlays import Endpoint, start_process
from simulations.bench.policy_objects import NAMESPACE_PODS, POOL, namespace_of
from simulations.testbeds.hosts.namespaces import processes_in
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.pod_network import PodNetwork
from simulations.testbeds.hosts.processes import cpu_s
from weaveipam.kube.client import Client, Object

OTHER, MEASURED = "node-1", "node-2"
LOCAL_PODS = 110
KUBE_ROUTER_FLAGS = (
    *("--run-firewall=true", "--run-router=false", "--run-service-proxy=false"),
    *("--enable-cni=false", "--health-addr=127.0.0.1"),
)
"""The flags with which weaveipam 0.13.0 installed kube-router."""

_SPACING = 17
"""The distance between the numbers of a node's pods, which spreads them over namespaces and applications."""
_QUIET_S, _QUIET_SHARE = 1.0, 0.04
"""The nodes are idle if they use less than this share of a CPU core for this many seconds."""
_PROBE_S = 0.001
_PATIENCE_S = 180.0


class PolicyCluster(PodNetwork):
    """
    A cluster with the default pod network. Each pod on `OTHER` has a number N, and N + 1 is on `MEASURED`.

    Args:
        directory: The directory for all of the cluster's files.
        kubeconfig: The kubeconfig of a new `ApiServer`.
    """

    def __init__(self, directory: Path, kubeconfig: Path) -> None:
        super().__init__(directory, kubeconfig, 2, [POOL])
        for daemon in self.daemons.values():
            daemon.plan = replace(daemon.plan, preset="lan")
        self.namespaces = 0
        """The number of namespaces with pods."""
        self.pods: dict[int, Endpoint] = {}
        """The pods that `populate` has started on both nodes, by number."""
        self.client_number = 0
        """The number of a pod on `OTHER` that may call the next pod."""
        self._real_numbers = count(1)

    def populate(self, namespaces: int) -> None:
        """Creates the first namespaces and their pods. Up to `LOCAL_PODS` really run on each node."""
        self.administer(partial(policy_objects.create_namespaces, numbers=range(namespaces)))
        numbers = range(0, namespaces * NAMESPACE_PODS - 1, _SPACING)[:LOCAL_PODS]
        self.client_number = next(
            number
            for number in numbers[len(numbers) // 2 :]
            if namespace_of(number) == namespace_of(number + 1)
        )
        with self.running():
            for number in numbers:
                self.pods[number] = self.start_pod(number, OTHER)
                self.pods[number + 1] = self.start_pod(number + 1, MEASURED)
        self._add_remote_pods(namespaces)

    def grow(self, namespaces: int) -> None:
        """Adds namespaces with policies and remote pods, until there are this many."""
        new = range(self.namespaces, namespaces)
        self.administer(partial(policy_objects.create_namespaces, numbers=new))
        self.administer(partial(policy_objects.create_policies, namespaces=new))
        self._add_remote_pods(namespaces)

    @contextmanager
    def running(self, kube_router: Path | None = None) -> Iterator[list[int]]:
        """
        Runs new processes on both nodes, and yields the PIDs of the enforcer on `MEASURED`.

        The enforcer is kube-router if its binary is given, and otherwise the daemon and `routes`.
        """
        with ExitStack() as stack:
            for process in (*self.daemons.values(), *self.routes.values()):
                stack.enter_context(process)
            self.start()
            pids = [self.daemons[MEASURED].pid, self.routes[MEASURED].pid]
            if kube_router:
                command = [str(kube_router), *KUBE_ROUTER_FLAGS, f"--kubeconfig={self.kubeconfig}"]
                for name in (OTHER, MEASURED):
                    pids = [start_process(stack, self.host(name), *command, f"--hostname-override={name}")]
            yield [pid for pid in pids if pid]

    def new_pod(self, number: int, node: str) -> Object:
        """Returns a Pod with a new name, and with the namespace and labels of the pod with this number."""
        return policy_objects.build_pod(number, f"real-{next(self._real_numbers)}", node)

    def start_pod(self, number: int, node: str) -> Endpoint:
        """Runs a `new_pod` on a real node."""
        sandbox = self.run(self.new_pod(number, node))
        return Endpoint(sandbox.netns, sandbox.addresses[0], self.host(node))

    def wait_until_idle(self) -> None:
        """Waits until the processes on both nodes have nothing left to do. Raises FailedError."""
        deadline = time.monotonic() + _PATIENCE_S
        while time.monotonic() < deadline:
            pids = processes_in([*self._hosts.values()])
            with suppress(OSError):  # a child process has exited, so the nodes were busy
                before_s = total_cpu_s(pids)
                time.sleep(_QUIET_S)
                if total_cpu_s(pids) - before_s < _QUIET_SHARE * _QUIET_S:
                    return
        raise FailedError(f"the nodes are still busy after {_PATIENCE_S:g} s")

    def count_rules(self) -> int:
        """Returns the number of rules on `MEASURED`, in iptables and in nftables's family `inet`."""

        def read(*command: str) -> str:
            return within(self.host(MEASURED), lambda: subprocess.check_output(command, text=True))

        objects = json.loads(read("nft", "--json", "--terse", "list", "ruleset", "inet"))["nftables"]
        return sum("rule" in item for item in objects) + read("iptables-save").count("\n-A ")

    def count_pod_watches(self) -> float:
        """Returns the number of open watches of pods on the API server, divided by the number of nodes."""

        async def read_metrics(client: Client) -> str:
            async with await client.request("GET", "/metrics") as response:
                return await response.text()

        sample = r'^apiserver_longrunning_requests\{.*resource="pods".*verb="WATCH".*\} (\d+)$'
        counts = re.findall(sample, self.administer(read_metrics), re.MULTILINE)
        return sum(map(int, counts)) / len(self.daemons)

    def _add_remote_pods(self, namespaces: int) -> None:
        numbers = range(self.namespaces * NAMESPACE_PODS, namespaces * NAMESPACE_PODS)
        remote = [number for number in numbers if number not in self.pods]
        self.administer(partial(policy_objects.create_remote_pods, pods=remote))
        self.namespaces = namespaces


def total_cpu_s(pids: Sequence[int]) -> float:
    """Returns the CPU time that running processes and their exited children have used, in seconds."""
    return sum(map(cpu_s, pids))


def first_arrival(client: Endpoint, server: Endpoint, port: int, wait_s: float = _PATIENCE_S) -> float | None:
    """
    Sends a UDP datagram every millisecond, and returns the `perf_counter` at which the first one arrives.

    The result is None if none arrives within `wait_s`. The server never responds, so connection tracking
    treats every datagram as new.
    """
    new_socket = partial(socket.socket, type=socket.SOCK_DGRAM)
    with within(client.namespace, new_socket) as sender, within(server.namespace, new_socket) as receiver:
        receiver.bind((server.address, port))
        deadline = time.monotonic() + wait_s
        while time.monotonic() < deadline:
            sender.sendto(b"x", (server.address, port))
            if select.select([receiver], [], [], _PROBE_S)[0]:
                return time.perf_counter()
    return None
