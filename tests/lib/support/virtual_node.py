"""Makes a virtual machine a node of an `AnnouncingCluster`, with a real kube-proxy in IPVS mode."""

from __future__ import annotations

import shutil

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.pod_daemon import PodDaemon
from simulations.testbeds.kubernetes.programs import find, program
from simulations.testbeds.vm.machine import NAME, VirtualMachine
from support import virtual_machine
from support.virtual_machine import ADDRESS, ADDRESS_V6
from weaveipam.kube.access import ACCOUNT
from weaveipam.kube.client import NODES, Client

MARKS = [*virtual_machine.MARKS, pytest.mark.skipif(not find("kube-proxy"), reason="needs `make kubernetes`")]
"""The markers of every test with such a node."""

# The API server's certificate is for 127.0.0.1, and the client host forwards the port.
# kube-proxy exits unless connection tracking is already loaded.
_START = f"""
systemd-run --socket-property=ListenStream=127.0.0.1:$port \
  /usr/lib/systemd/systemd-socket-proxyd 172.30.0.100:$port
mkdir -p {ACCOUNT}; cp account/* {ACCOUNT}
printf '%s\\n' WEAVEIPAM_KUBERNETES=true KUBERNETES_SERVICE_HOST=127.0.0.1 KUBERNETES_SERVICE_PORT=$port \
  $setting > /etc/weaveipam/env
cp deploy/systemd/* /etc/systemd/system; systemctl start weaveipam weaveipam-routes
echo 1 | tee /proc/sys/net/ipv{{4,6}}/conf/all/forwarding
modprobe ip_vs
systemd-run --unit=kube-proxy ./kube-proxy --kubeconfig=$PWD/kubeconfig --proxy-mode=ipvs --ipvs-strict-arp
"""


async def create_node(client: Client) -> None:
    """Creates the machine's Node."""
    addresses = [{"type": "InternalIP", "address": address} for address in (ADDRESS, ADDRESS_V6)]
    await client.create(NODES, {"metadata": {"name": NAME}, "status": {"addresses": addresses}})


def start_node(machine: VirtualMachine, api_server: ApiServer, peer: PodDaemon, setting: str) -> None:
    """Boots a configured machine, and starts kube-proxy and weaveipam, which gets `setting` as a variable."""
    credentials = api_server.kubeconfig.parent
    machine.write("/root/kubeconfig", api_server.kubeconfig.read_text().replace(str(credentials), "account"))
    shutil.copytree(peer.plan.account, machine.root / "root/account")
    for file in (program("kube-proxy"), credentials / "admin.crt", credentials / "admin.key"):
        shutil.copy(str(file), machine.root / "root")
    machine.power_on()
    machine.run(f"port={peer.plan.port} setting={setting}{_START}")
