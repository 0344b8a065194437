"""Configures a virtual machine as host 3 on segment 0, beside daemons that run in namespaces."""

from __future__ import annotations

import pytest

from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.vm import image
from simulations.testbeds.vm.machine import VirtualMachine

ADDRESS, ADDRESS_V6 = "172.30.0.3", "fd30::3"
ROUTER, ROUTER_V6 = "172.30.0.254", "fd30::254"

_WHY_NOT = image.why_not_buildable() or image.why_not_built()
MARKS = [
    pytest.mark.nightly,
    pytest.mark.root,
    pytest.mark.timeout(1200),
    pytest.mark.skipif(_WHY_NOT is not None, reason=f"{_WHY_NOT}"),
]
"""The markers of every test with a virtual machine."""

_NETWORK = f"""
[Network]
Address={ADDRESS}/24
Address={ADDRESS_V6}/64
Gateway={ROUTER}
Gateway={ROUTER_V6}
"""
_CONFIG = """
join = ["{peer.place.advertise}"]
preset = "{peer.preset}"
keyring = "/var/lib/weaveipam/keys"
[routes]
pools = ["pods"]
"""


def configure(machine: VirtualMachine, interface: str, peer: Daemon) -> None:
    """Writes the files that give an interface the machine's addresses, and make its daemon join a peer."""
    assert peer.plan.keyring is not None
    machine.write("/etc/systemd/network/lan.network", f"[Match]\nName={interface}{_NETWORK}")
    machine.write("/etc/weaveipam/config.toml", _CONFIG.format(peer=peer.plan))
    machine.write("/var/lib/weaveipam/keys", peer.plan.keyring.read_text())
    (machine.root / "var/lib/weaveipam/keys").chmod(0o600)
