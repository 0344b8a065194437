"""
The init process of a test node: `python -m simulations.testbeds.kubernetes.boot DIRECTORY HOSTNAME`.

It starts in the node's network and PID namespaces, sets up the node's mounts, and then sleeps. When it is
killed, the kernel kills every other process on the node.
"""

from __future__ import annotations

import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

from simulations.testbeds.kubernetes.layout import Layout
from simulations.testbeds.kubernetes.node_namespaces import CLONE_NEWNS, CLONE_NEWUTS, unshare
from simulations.testbeds.kubernetes.programs import RUNTIME_PROGRAMS, program

PRIVATE_DIRECTORIES = ("/var/lib", "/var/log", "/opt", "/run")
"""
The directories that are private to each node, besides an overlay on /etc.

The rest is shared with the machine, unless the node has its own root directory.
"""

_KERNEL_SETTINGS = {
    "vm/overcommit_memory": 1,
    "vm/panic_on_oom": 0,
    "kernel/panic": 10,
    "kernel/panic_on_oops": 1,
    "kernel/keys/root_maxkeys": 1000000,
    "kernel/keys/root_maxbytes": 25000000,
}
"""
Machine-wide sysctls that the kubelet checks or sets. The node sees ordinary files with these values instead.
"""

NODE_PROGRAMS = ("kubelet", "kube-proxy", *RUNTIME_PROGRAMS)
"""The binaries that are bind-mounted into the node's `bin` directory from wherever they are installed."""


def main() -> None:
    """Sets up the node, and then replaces this process with `sleep`."""
    directory, hostname = Path(sys.argv[1]), sys.argv[2]
    unshare(CLONE_NEWNS | CLONE_NEWUTS)
    socket.sethostname(hostname)
    _mount("--make-rslave", "/")
    _mount_kernel_views(directory)
    _mount_directories(directory)
    if Layout(directory.parent.name).variant.has_own_root:
        _change_root(directory)
    _mount("--make-rshared", "/")  # as systemd does, because pods with mountPropagation need it
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
    # Ignoring SIGCHLD makes the kernel reap orphaned processes automatically.
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    sleep = program("sleep")
    os.execv(sleep, [sleep, "infinity"])  # noqa: S606 - no shell is needed


def _mount_kernel_views(directory: Path) -> None:
    """Mounts /proc and /sys for the node's namespaces, keeping the machine's cgroup mounts."""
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
    for name in NODE_PROGRAMS:  # do this first, because the node's private directories may hide them
        (directory / "bin" / name).touch()
        _mount("--bind", program(name), directory / "bin" / name)
    changes, work = directory / "etc", directory / "etc-work"
    for path in (changes, work):
        path.mkdir(exist_ok=True)
    _mount("-t", "overlay", "-o", f"lowerdir=/etc,upperdir={changes},workdir={work}", "overlay", "/etc")
    _write_etc()
    for name in PRIVATE_DIRECTORIES:
        if name == "/run":  # as on a real host; its new file system ID tells the daemon of the boot
            _mount("-t", "tmpfs", "-o", "mode=755", "tmpfs", name)
            continue
        private = directory / "disk" / name.lstrip("/")
        private.mkdir(parents=True, exist_ok=True)
        _mount("--bind", private, name)
    for name in ("/run/lock", "/run/netns", "/opt/cni/bin"):
        Path(name).mkdir(parents=True, exist_ok=True)


def _change_root(directory: Path) -> None:
    """Moves to a root with only the node's mounts, the cluster's directory and read-only system programs."""
    root = directory / "root"
    root.mkdir(exist_ok=True)
    _mount("-t", "tmpfs", "-o", "mode=755", "tmpfs", root)
    for name in (str(directory.parent), "/dev", "/etc", "/proc", "/sys", *PRIVATE_DIRECTORIES):
        _mount("--rbind", "-o", "X-mount.mkdir", name, f"{root}{name}")
    for name in ("/usr", "/bin", "/sbin", "/lib", "/lib64"):
        if Path(name).exists():
            _mount("--bind", "-o", "ro,X-mount.mkdir", name, f"{root}{name}")
    (root / "var" / "run").symlink_to("/run")
    for name in ("tmp", "machine"):
        (root / name).mkdir()
    os.chdir(root)
    subprocess.run([program("pivot_root"), ".", "machine"], check=True)
    subprocess.run([program("umount"), "--lazy", "/machine"], check=True)


def _write_etc() -> None:
    """
    Hides the machine's CNI configurations on first boot, and makes DNS lookups fail immediately.

    The cluster has no name server, so the resolver points to localhost, which refuses the queries.
    """
    configurations = Path("/etc/cni/net.d")
    configurations.mkdir(parents=True, exist_ok=True)
    marker = Path("/etc/weaveipam-node")
    if not marker.exists():
        for path in configurations.iterdir():
            path.unlink()
        marker.touch()
    resolv_conf = Path("/etc/resolv.conf")
    resolv_conf.unlink(missing_ok=True)  # it may be a symlink into /run
    resolv_conf.write_text("nameserver 127.0.0.1\n")


def _mount(*arguments: str | Path) -> None:
    subprocess.run([program("mount"), *map(str, arguments)], check=True)


if __name__ == "__main__":
    main()
