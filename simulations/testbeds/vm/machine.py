"""
Boots a virtual machine in QEMU, with KVM if this machine has it, and otherwise with software emulation.

Some hypervisors offer a nested KVM that cannot boot Linux. There, set `VM_EMULATE=1` to use emulation.

The machine can reach only the hosts of its `Lab`. Commands run through QEMU's guest agent, which needs no
network: https://www.qemu.org/docs/master/interop/qemu-ga-ref.html
"""

from __future__ import annotations

import json
import math
import os
import signal
import socket
import subprocess
from base64 import b64decode
from collections.abc import Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

from simulations.testbeds.hosts.namespaces import Lab, port_of
from simulations.testbeds.hosts.place import within
from simulations.testbeds.kubernetes.processes import Records, spawn
from simulations.testbeds.systemd import HostError, LinuxHost
from simulations.testbeds.vm import image
from simulations.testbeds.waiting import wait_until

NAME = "vm"
"""The host name. A lab can have only one virtual machine."""

_TIMEOUT_S = 300
"""The time limit for booting, and for each command."""

_KERNEL_ARGUMENTS = (
    "root=/dev/vda rootfstype=ext4 rw console=ttyS0 quiet panic=-1 net.ifnames=0 "
    # These checks of the clocks can fail while QEMU waits for a CPU.
    "no_timer_check tsc=reliable "
    # These speed up the emulation. QEMU reuses translated code only if it is at the same address.
    "norandmaps mitigations=off cryptomgr.notests init_on_alloc=0 systemd.condition_needs_update=0"
)
_DROP_INS = {
    # On an emulated CPU, a unit can need minutes to start.
    "service.d/timeout.conf": f"TimeoutStartSec={_TIMEOUT_S}",
    "weaveipam-routes.service.d/watchdog.conf": f"WatchdogSec={_TIMEOUT_S}",
    "qemu-guest-agent.service.d/quiet.conf": "LogLevelMax=notice",
}


class VirtualMachine(LinuxHost):
    """
    A Debian host with one CPU. The first `power_on` copies the files under `root` to its disk.

    Args:
        lab: The lab to whose switch the machine is connected.
        bridges: The switch's bridge for each of the interfaces eth0, eth1 and so on.
        directory: A new directory for the machine's files.
    """

    def __init__(self, lab: Lab, bridges: Sequence[str], directory: Path) -> None:
        self.root = directory / "root"
        self._switch = lab.switch
        self._disk = directory / "disk"
        self._log = directory / "console.log"
        self._socket = directory / "agent.sock"
        self._records = Records(directory / "processes")
        self._power = ExitStack()
        self._taps = [port_of(f"{NAME}{number}") for number in range(len(bridges))]
        for tap, bridge in zip(self._taps, bridges, strict=True):
            for command in (f"tuntap add {tap} mode tap", f"link set {tap} master {bridge} up"):
                subprocess.run(["ip", "-netns", lab.switch, *command.split()], check=True)
        self.write("/etc/hostname", f"{NAME}\n")
        self.write("/etc/hosts", f"127.0.0.1 localhost {NAME}\n")
        for path, setting in _DROP_INS.items():
            self.write(f"/etc/systemd/system/{path}", f"[Service]\n{setting}\n")

    def power_on(self) -> None:
        """Boots the machine, and waits until systemd has started all enabled units."""
        if not self._disk.exists():
            image.write_disk(self._disk, self.root)
        self._socket.unlink(missing_ok=True)
        with socket.create_server(str(self._socket), family=socket.AF_UNIX) as listener:
            listener.settimeout(_TIMEOUT_S)
            self._records.add(NAME, within(self._switch, lambda: spawn(self._command(), self._log)))
            self._agent = self._power.enter_context(listener.accept()[0])
        self._agent.settimeout(_TIMEOUT_S)
        self._responses = self._power.enter_context(self._agent.makefile())
        self.run("systemctl is-system-running --wait || { systemctl --failed; false; }")

    def run(self, commands: str) -> str:
        shell = [f"{_TIMEOUT_S}", "bash", "-euc", f"cd /root; {commands}"]
        process = self._call("guest-exec", {"path": "timeout", "arg": shell, "capture-output": True})
        read_status = partial(self._call, "guest-exec-status", process)
        # The guest enforces the timeout. The pauses are long because polling slows down an emulated CPU.
        status = wait_until(
            read_status, accept=lambda status: status["exited"], timeout_s=math.inf, pause_s=3
        )
        output, errors = (b64decode(status.get(stream, "")).decode() for stream in ("out-data", "err-data"))
        if status.get("exitcode") != 0:
            raise HostError(f"{NAME}: {commands}\n{output}{errors}")
        return output.strip()

    def cut_power(self) -> None:
        """Kills QEMU, so that the kernel's page cache is lost. Writes that have reached the disk survive."""
        self._records.end([NAME], signal.SIGKILL)
        self._power.close()

    def close(self) -> None:
        """Cuts the power and deletes the disk. The console log remains."""
        self.cut_power()
        self._disk.unlink(missing_ok=True)

    def _command(self) -> list[str]:
        # QEMU uses the first accelerator that works. Newer CPU models are slower to emulate.
        kvm = [] if os.environ.get("VM_EMULATE") else ["-accel", "kvm"]
        command = [image.QEMU, *kvm, "-accel", "tcg", "-cpu", "Nehalem", "-m", "2G"]
        command += ["-nodefaults", "-no-reboot", "-display", "none", "-serial", "stdio"]
        command += ["-kernel", str(image.KERNEL), "-initrd", str(image.INITRD), "-append", _KERNEL_ARGUMENTS]
        command += ["-drive", f"file={self._disk},format=raw,if=virtio", "-device", "virtio-rng"]
        command += ["-chardev", f"socket,id=agent,path={self._socket}", "-device", "virtio-serial"]
        command += ["-device", "virtserialport,chardev=agent,name=org.qemu.guest_agent.0"]
        for tap in self._taps:
            command += ["-nic", f"tap,ifname={tap},script=no,downscript=no,model=virtio-net-pci"]
        return command

    def _call(self, command: str, arguments: dict[str, Any]) -> Any:
        """Returns the result of a guest agent command. QEMU holds the command until the agent has started."""
        try:
            self._agent.sendall(json.dumps({"execute": command, "arguments": arguments}).encode())
            response = json.loads(self._responses.readline())
        except (OSError, ValueError) as error:
            raise HostError(f"{NAME} does not respond:\n{self._log.read_text()[-2000:]}") from error
        if "error" in response:
            raise HostError(f"{NAME}: {command}: {response['error']}")
        return response["return"]
