"""
Runs Debian's systemd-networkd, NetworkManager and firewalld in the network namespace of a test host.

`make network-services` unpacks them into `.cache`, because installing them would reconfigure this machine.
They run in a chroot with its own D-Bus, and without systemd or udev, so a test starts and stops them itself.
"""

from __future__ import annotations

import operator
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

from simulations.sources import HOME
from simulations.testbeds import debian
from simulations.testbeds.hosts.closable import Closable
from simulations.testbeds.hosts.place import within
from simulations.testbeds.waiting import wait_until

SYSTEM = HOME / ".cache" / "network-services"


class SystemService(NamedTuple):
    """A service, described by shell commands."""

    command: str
    """Runs the service in the foreground."""
    readiness: str
    """Succeeds once the service has applied its configuration."""
    stop_signal: signal.Signals = signal.SIGTERM
    """The signal with which `systemctl restart` stops the service."""


NETWORKD = SystemService(
    "/usr/lib/systemd/systemd-networkd",
    "busctl get-property org.freedesktop.network1 /org/freedesktop/network1 "
    "org.freedesktop.network1.Manager OperationalState && networkctl list eth0 | grep -w configured",
    signal.SIGUSR2,
)
NETWORK_MANAGER = SystemService(
    "NetworkManager --debug", "nmcli -g GENERAL.STATE device show eth0 | grep -x '100 (connected)'"
)
FIREWALLD = SystemService("firewalld --nofork --nopid --log-target=console", "firewall-cmd --state")
_DBUS = SystemService("dbus-daemon --system --nofork --nopidfile", "busctl list")

_PACKAGES = ("base-files", "dash", "dbus", "firewalld", "grep", "iptables", "network-manager", "systemd")
_TIMEOUT_S = 60.0
# Only the network sysctls are writable. A read-only /sys also tells the services not to wait for udev.
_ENTER = """
cd "$0"
mount --bind -o ro "$1/usr" usr
mount -t sysfs -o ro sysfs sys
mount -t proc proc proc
mount --bind proc/sys/net proc/sys/net
mount --rbind -o ro proc/sys proc/sys
for device in null urandom; do touch dev/$device; mount --bind /dev/$device dev/$device; done
exec setpriv --bounding-set=-sys_module chroot . sh -ec "$2"
"""


class ServiceError(Exception):
    """A command failed. The message includes its output, and the end of the services' log."""


def why_not_unpacked() -> str | None:
    """Returns a message if the services are missing, and otherwise None."""
    return None if SYSTEM.exists() else "needs `make network-services`"


class NetworkServices(Closable):
    """The services of the host in `namespace`, whose files are in the new directory `root`."""

    def __init__(self, namespace: str, root: Path) -> None:
        self._namespace = namespace
        self._root = root
        self._log = root / "services.log"
        self._processes: dict[SystemService, subprocess.Popen[bytes]] = {}
        shutil.copytree(SYSTEM, root, symlinks=True, ignore=shutil.ignore_patterns("usr"))
        for folder in ("usr", "run/dbus"):
            (root / folder).mkdir()
        self._log.touch()
        self.run("systemd-sysusers; systemd-machine-id-setup")
        self.run("systemd-tmpfiles --create dbus.conf systemd-network.conf var.conf")
        self.start(_DBUS)

    def write(self, path: str, text: str) -> None:
        """Writes a file on the host, and creates its directory."""
        file = self._root / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)

    def run(self, commands: str) -> str:
        """Runs shell commands, and returns their output. Raises `ServiceError` if one fails."""
        with self._spawn(commands, subprocess.PIPE) as process:
            output = process.communicate()[0].decode()
        if process.returncode != 0:
            raise ServiceError(f"{commands}\n{output}\n{self._log.read_text()[-2000:]}")
        return output

    def start(self, service: SystemService) -> None:
        """Starts or restarts a service, and waits until it is ready."""
        self.stop(service)
        with self._log.open("ab") as log:
            self._processes[service] = self._spawn(f"exec {service.command}", log.fileno())
        self.wait_ready(service)

    def wait_ready(self, service: SystemService) -> None:
        """Waits until a service has applied its configuration. Raises `ServiceError` if it exits."""

        def find_error() -> ServiceError | None:
            try:
                self.run(service.readiness)
            except ServiceError as error:
                if self._processes[service].poll() is not None:
                    raise
                return error
            return None

        wait_until(find_error, f"`{service.readiness}` succeeds", accept=operator.not_, timeout_s=_TIMEOUT_S)

    def stop(self, service: SystemService) -> None:
        """Stops a service if it is running, and waits until it has exited."""
        if process := self._processes.pop(service, None):
            process.send_signal(service.stop_signal)
            process.wait(_TIMEOUT_S)

    def close(self) -> None:
        """Stops all services. Safe to call more than once."""
        for service in reversed([*self._processes]):
            self.stop(service)

    def _spawn(self, commands: str, output: int) -> subprocess.Popen[bytes]:
        command = ["unshare", "--mount", "--uts", "sh", "-ec", _ENTER, str(self._root), str(SYSTEM), commands]
        environ = {
            "PATH": "/usr/sbin:/usr/bin",
            "PYTHONPYCACHEPREFIX": "/var/cache/python",
            "SYSTEMD_IGNORE_CHROOT": "1",
        }
        return within(
            self._namespace,
            lambda: subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=output, stderr=subprocess.STDOUT, env=environ
            ),
        )


def main() -> None:
    """Unpacks the services, unless that has been done."""
    if SYSTEM.exists():
        return
    print(f"Unpacking the network services of Debian {debian.RELEASE} into {SYSTEM}", flush=True)
    draft = SYSTEM.with_suffix(".draft")
    shutil.rmtree(draft, ignore_errors=True)
    try:
        debian.unpack(debian.RELEASE, _PACKAGES, draft, with_dependencies=True)
    except OSError as error:
        sys.exit(str(error))
    # firewalld looks for these links, which the install script of iptables would create.
    for name in ("iptables", "iptables-restore", "ip6tables", "ip6tables-restore"):
        (draft / "usr/sbin" / name).symlink_to("xtables-nft-multi")
    # D-Bus would otherwise try to start polkit for each of firewalld's hundreds of objects.
    shutil.rmtree(draft / "usr/share/dbus-1/system-services")
    draft.rename(SYSTEM)


if __name__ == "__main__":
    main()
