"""The installation guide works on Debian's stock kernel, with cgroup v2, udev and systemd-networkd."""

from __future__ import annotations

import json
import shlex
import socket
from functools import partial

from simulations.testbeds.hosts.conflist import addresses_of
from simulations.testbeds.hosts.namespaces import ping
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.routed_cluster import Pod, RoutedCluster
from simulations.testbeds.vm.machine import VirtualMachine
from support.hosts_page import CONNECT, INSTALL, START, require_health, without
from support.patience import PATIENCE_S
from support.virtual_machine import ADDRESS, ADDRESS_V6, MARKS, ROUTER, ROUTER_V6

pytestmark = MARKS

HOST_PORT = 8080
MODULES = {"nf_conntrack", "nf_nat", "nf_tables", "veth", "vxlan"}
"""Modules that the kernel must load on demand, because the units are not permitted to."""


def loaded_modules(machine: VirtualMachine) -> set[str]:
    """The names of the modules in the machine's kernel."""
    return {line.split()[0] for line in machine.run("cat /proc/modules").splitlines()}


def call_plugin(machine: VirtualMachine, verb: str, **fields: object) -> str:
    """Runs the installed network configuration for a pod with a host port, as a runtime does."""
    conflist = json.loads(machine.run("cat /etc/cni/net.d/*.conflist"))
    (plugin,) = conflist.pop("plugins")
    ports = [{"hostPort": HOST_PORT, "containerPort": 80, "protocol": "tcp"}]
    config = json.dumps({**conflist, **plugin, **fields, "runtimeConfig": {"portMappings": ports}})
    return machine.run(
        f"CNI_COMMAND={verb} CNI_CONTAINERID=pod CNI_NETNS=/run/netns/pod CNI_IFNAME=eth0 "
        f"CNI_PATH=/opt/cni/bin /opt/cni/bin/{plugin['type']} <<< {shlex.quote(config)}"
    )


def start_pod(machine: VirtualMachine) -> tuple[str, ...]:
    """Starts a pod with a web server, checks that udev has not changed it, and returns its addresses."""
    machine.run("ip netns add pod")
    result = json.loads(call_plugin(machine, "ADD"))
    machine.run("ip netns exec pod busybox httpd; udevadm settle")
    call_plugin(machine, "CHECK", prevResult=result)
    return addresses_of(result)


def require_connected(machine: VirtualMachine, addresses: tuple[str, ...], peers: list[Pod]) -> None:
    """Other pods reach a pod and its host port. The pod reaches the router, which has no route to it."""
    for address, host, router in zip(addresses, (ADDRESS, ADDRESS_V6), (ROUTER, ROUTER_V6), strict=True):
        for peer in peers:
            assert ping(peer.attachment.netns, address, PATIENCE_S) is not None, (peer.host, address)
            connect = partial(socket.create_connection, (host, HOST_PORT), PATIENCE_S)
            within(peer.attachment.netns, connect).close()
        machine.run(f"ip netns exec pod busybox ping -c 1 {router}")


def test_pods_are_connected(machine: VirtualMachine, cluster: RoutedCluster) -> None:
    """The hardened units connect pods without preloaded modules, also after networkd restarts."""
    assert machine.run("stat --file-system --format=%T /sys/fs/cgroup") == "cgroup2fs"
    assert not MODULES & loaded_modules(machine)
    cluster.start()
    peers = [cluster.add_pod(host) for host in cluster.daemons]

    connect, check = INSTALL[CONNECT]
    for commands in (*INSTALL[START], without("apt-get", connect), f"{check.strip()} --timeout 240"):
        machine.run(commands)
    addresses = start_pod(machine)
    require_connected(machine, addresses, peers)
    assert loaded_modules(machine) >= MODULES

    machine.run("udevadm trigger --action=add --subsystem-match=net --settle")
    machine.run("systemctl restart systemd-networkd systemd-networkd-wait-online")
    require_connected(machine, addresses, peers)
    require_health([machine])
