"""A virtual machine migrates between hosts with real daemons, through calls of the CNI plugin."""

from __future__ import annotations

from pathlib import Path

import pytest

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.cluster import Cluster
from simulations.testbeds.hosts.conflist import Attachment, addresses_of, call_plugin

pytestmark = pytest.mark.slow

SOURCE, TARGET = "virt-launcher-vm1-abcde", "virt-launcher-vm1-fghij"


class Hosts:
    """The container runtimes of some hosts."""

    def __init__(self, cluster: Cluster, program: Path) -> None:
        self.cluster = cluster
        self.program = program

    def call(self, verb: str, name: str, pod: str) -> tuple[str, ...]:
        """Calls the CNI plugin, and returns the addresses in its output."""
        arguments = f"IgnoreUnknown=1;K8S_POD_NAMESPACE=ns;K8S_POD_NAME={pod}"
        attachment = Attachment(f"id-{pod}", f"/var/run/netns/{pod}", args=arguments)
        ipam = {"type": "weaveipam", "socket": str(self.cluster.daemons[name].cni_socket), "sticky": True}
        config = {"cniVersion": "1.0.0", "name": "pods", "type": "bridge", "ipam": ipam}
        answer = call_plugin(self.program, verb, attachment, config, [self.program.parent])
        return addresses_of(answer) if answer else ()


@pytest.fixture
def hosts(trio: Cluster, program: Path) -> Hosts:
    """Hosts a, b and c. Their daemons keep addresses for names."""
    trio.daemons["a"].ask("POST", "/v1/pools", {"name": "names", "ranges": ["100::/64"]})
    trio.wait_agreed()
    return Hosts(trio, program)


@pytest.mark.parametrize(("first", "left"), [("a", "b"), ("b", "a")])
def test_a_machine_migrates(hosts: Hosts, first: str, left: str) -> None:
    """The machine keeps its address, whichever pod ends first, even if all daemons are killed meanwhile."""
    pods = {"a": SOURCE, "b": TARGET}
    address = hosts.call("ADD", "a", SOURCE)
    assert address == hosts.call("ADD", "b", TARGET)

    for daemon in hosts.cluster.daemons.values():
        daemon.kill()
    for daemon in hosts.cluster.daemons.values():
        daemon.start()
    hosts.cluster.wait_agreed()
    hosts.call("DEL", first, pods[first])
    held = hosts.cluster.daemons[left].ask("GET", "/v1/allocations")
    assert ["shared-name/ns/virt-launcher-vm1-*/eth0"] == [allocation["key"] for allocation in held]

    hosts.call("DEL", left, pods[left])
    assert address == hosts.call("ADD", "c", "virt-launcher-vm1-klmno")


def test_a_migration_is_no_duplicate(hosts: Hosts) -> None:
    """`check --all` is quiet while both pods of a machine have its address."""
    assert hosts.call("ADD", "a", SOURCE) == hosts.call("ADD", "b", TARGET)

    check = forks.run("--socket", hosts.cluster.daemons["c"].socket, "check", "--all")

    assert 0 == check.returncode, check.stdout
