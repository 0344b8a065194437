"""
The first process of a node: `python -m simulations.testbeds.kubernetes.boot DIRECTORY HOSTNAME`.

It is started in the node's network and pid namespaces, makes the node's mounts, and then sleeps. When it is
killed, the kernel ends every other process of the node.
"""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

from simulations.testbeds.kubernetes.node_namespaces import CLONE_NEWNS, CLONE_NEWUTS, unshare
from simulations.testbeds.kubernetes.programs import RUNTIME_PROGRAMS, program

OWN_DIRECTORIES = ("/var/lib", "/var/log", "/opt", "/run")
"""A node has its own; everything else is the machine's, and /etc is the machine's with the node's changes."""

_KERNEL_SETTINGS = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1000000,
    "kernel/keys/root_maxbytes": 25000000,
}
"""Values that a kubelet requires, or sets for the whole machine; it sees files that have them."""

NODE_PROGRAMS = ("kubelet", "kube-proxy", *RUNTIME_PROGRAMS)
"""Programs that are linked into the node's directory `bin`, wherever they are on the machine."""


def main() -> None:
    """Makes the node, and does not return."""
    directory, hostname = Path(sys.argv[1]), sys.argv[2]
    unshare(CLONE_NEWNS | CLONE_NEWUTS)
    socket.sethostname(hostname)
    _mount("--make-rslave", "/")
    _mount_kernel_views(directory)
    _mount_directories(directory)
    _mount("--make-rshared", "/")  # as systemd does; pods with mountPropagation need it
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
    # The kernel then clears away the processes whose parents have ended.
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    sleep = program("sleep")
    os.execv(sleep, [sleep, "infinity"])  # noqa: S606 - nothing here is for a shell


def _mount_kernel_views(directory: Path) -> None:
    """Mounts /proc and /sys as the node's namespaces show them, with the machine's control groups."""
    groups = directory / "cgroup"
    groups.mkdir(exist_ok=True)
    _mount("--rbind", "/sys/fs/cgroup", groups)
    _mount("-t", "sysfs", "sysfs", "/sys")
    _mount("--rbind", groups, "/sys/fs/cgroup")
    _mount("-t", "proc", "proc", "/proc")
    for name, value in _KERNEL_SETTINGS.items():
        file = directory / "settings" / name
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(f"{value}\n")
        _mount("--bind", file, f"/proc/sys/{name}")


def _mount_directories(directory: Path) -> None:
    (directory / "bin").mkdir(exist_ok=True)
    for name in NODE_PROGRAMS:  # before a directory of the node's own can hide them
        (directory / "bin" / name).touch()
        _mount("--bind", program(name), directory / "bin" / name)
    changes, work = directory / "etc", directory / "etc-work"
    for path in (changes, work):
        path.mkdir(exist_ok=True)
    _mount("-t", "overlay", "-o", f"lowerdir=/etc,upperdir={changes},workdir={work}", "overlay", "/etc")
    _write_etc()
    for name in OWN_DIRECTORIES:
        own = directory / "disk" / name.lstrip("/")
        own.mkdir(parents=True, exist_ok=True)
        _mount("--bind", own, name)
    for name in ("/run/lock", "/run/netns", "/opt/cni/bin"):
        Path(name).mkdir(parents=True, exist_ok=True)


def _write_etc() -> None:
    """Start without network configurations, and with a name server that refuses, as there is none."""
    configurations = Path("/etc/cni/net.d")
    configurations.mkdir(parents=True, exist_ok=True)
    marker = Path("/etc/weaveipam-node")
    if not marker.exists():
        for path in configurations.iterdir():
            path.unlink()
        marker.touch()
    names = Path("/etc/resolv.conf")
    names.unlink(missing_ok=True)  # it may be a link into /run
    names.write_text("nameserver 127.0.0.1\n")


def _mount(*arguments: str | Path) -> None:
    subprocess.run([program("mount"), *map(str, arguments)], check=True)


if __name__ == "__main__":
    main()
