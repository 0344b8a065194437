"""
Test hosts that boot a real systemd in `systemd-nspawn`, on the switch of a `Lab`.

A host shares this machine's /usr read-only, so it has the same packages and needs no download. Its /etc and
/var are new, so none of the machine's services is enabled. Each boot has a new network namespace and a new
/run. The hosts can reach only each other.
"""

from __future__ import annotations

import shutil
import signal
import subprocess
import sys
import sysconfig
import time
import uuid
from abc import abstractmethod
from functools import partial
from pathlib import Path

import weaveipam
from simulations.testbeds.hosts.closable import Closable
from simulations.testbeds.hosts.namespaces import SWITCH, Lab
from simulations.testbeds.kubernetes import cgroups
from simulations.testbeds.kubernetes.node_namespaces import CLONE_NEWNS, in_network
from simulations.testbeds.kubernetes.processes import Records, spawn, wait_for_exit
from simulations.testbeds.waiting import WaitTimeoutError, wait_until

INTERFACE = "host0"
"""The name of a host's interface."""
PYTHON = f"/usr/bin/python3.{sys.version_info.minor}"
"""The hosts' interpreter, which must be able to load the packages of this environment."""
PROGRAMS = {
    "/usr/bin/systemd-nspawn": "systemd-container",
    "/usr/bin/dbus-daemon": "dbus",
    "/usr/bin/busybox": "busybox-static",
    "/usr/sbin/iptables": "iptables",
    "/usr/lib/cni/portmap": "containernetworking-plugins",
    PYTHON: Path(PYTHON).name,
}
"""The files that a host requires, each mapped to its Debian package."""

_TIMEOUT_S = 120.0
_NSPAWN, _INIT = "nspawn", "init"
_COPIED = ("alternatives", "group", "ld.so.cache", "passwd", "protocols")
"""The files in this machine's /etc that its packages need."""
_UNITS = {
    "multi-user.target.d/testbed.conf": "[Unit]\nWants=systemd-networkd.service cgroups.service\n",
    # systemd-nspawn mounts the controllers of cgroup v1 read-only, but container runtimes write to them.
    # The host sees only its own subtree of each.
    "cgroups.service": """
[Unit]
DefaultDependencies=no
Before=sysinit.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=sh -c "findmnt --list -n -t cgroup -o TARGET | xargs -r -n1 mount -o remount,bind,rw"
""",
}
_START = """
mount --make-rprivate /
mount -t tmpfs run /run  # for the locks of systemd-nspawn
mount --bind -o ro /usr "$0/usr"  # before systemd-nspawn chooses a cgroup layout by the version of systemd
for group in $1; do echo $$ > "$group/cgroup.procs"; done
shift
exec "$@"
"""
# With the cgroup v2 option nsdelegate, which systemd sets, a container runtime cannot move a process that is
# outside its cgroup namespace. So a command joins the cgroup of the host's init before the namespaces.
_ENTER = """
group=$(sed -n 's/^0:://p' "/proc/$0/cgroup")
for hierarchy in /sys/fs/cgroup /sys/fs/cgroup/unified; do
  if [ -e "$hierarchy/cgroup.controllers" ]; then echo $$ > "$hierarchy$group/cgroup.procs"; fi
done
exec nsenter --target="$0" --all "$@"
"""


class HostError(Exception):
    """A command failed, or a host did not boot. The message includes the output."""


def why_no_systemd(**others: str) -> str | None:
    """
    Returns a message that lists the missing Debian packages, or None if everything is installed.

    Args:
        others: Further files that a test requires in /usr/bin, each mapped to its Debian package.
    """
    required = PROGRAMS | {f"/usr/bin/{name}": package for name, package in others.items()}
    missing = [package for path, package in required.items() if not Path(path).exists()]
    return f"needs apt-get install {' '.join(missing)}" if missing else None


class LinuxHost(Closable):
    """A container or virtual machine that runs systemd."""

    root: Path
    """The directory with the files for the host's disk."""

    @abstractmethod
    def run(self, commands: str) -> str:
        """Runs shell commands as root in /root, and returns their output. Raises `HostError` if one fails."""

    def repeat(self, commands: str) -> str:
        """Repeats `run` until it succeeds. On timeout, raises `HostError` with the end of the journal."""
        run = partial(self.run, commands)
        try:
            return wait_until(
                run, accept=lambda _: True, ignoring=HostError, timeout_s=_TIMEOUT_S, pause_s=0.5
            )
        except WaitTimeoutError as error:
            raise HostError(f"{error.last}\n{self.run('journalctl --lines=50')}") from None

    def write(self, path: str, text: str) -> None:
        """Writes a file under `root`, and creates its directory."""
        file = self.root / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)


class SystemdHost(LinuxHost):
    """
    A host whose disk is `directory`/root. It is powered off until `power_on` is called.

    Args:
        lab: The lab to whose switch the host is connected.
        name: The host name, which has at most 12 characters.
        address: The host's address, with a prefix length.
        directory: A new directory for the host's files.
    """

    def __init__(self, lab: Lab, name: str, address: str, directory: Path) -> None:
        self.name = name
        self.address = address.partition("/")[0]
        self.root = directory / "root"
        self.shared: dict[str, Path] = {}
        """The files of this machine that the next boot mounts read-only, by their paths on the host."""
        self._switch = lab.switch
        self._cgroup = f"{lab.switch}-{name}"
        self._records = Records(directory / "processes")
        self._log = directory / "console.log"
        for path in ("etc", "local/bin", "root", "usr", "var/log/journal"):
            (self.root / path).mkdir(parents=True)
        subprocess.run(["cp", "--archive", *_COPIED, self.root / "etc"], check=True, cwd="/etc")
        shutil.copy("/etc/os-release", self.root / "etc")
        for link in Path("/").iterdir():
            if link.is_symlink() and link.resolve().parent == Path("/usr"):
                (self.root / link.name).symlink_to(link.readlink())
        # Without an ID, systemd would enable every installed service at the first boot.
        self.write("/etc/machine-id", f"{uuid.uuid4().hex}\n")
        self.write("/etc/hosts", f"127.0.0.1 localhost\n{self.address} {name}\n")
        network = f"[Match]\nName={INTERFACE}\n[Network]\nAddress={address}\n"
        self.write("/etc/systemd/network/10-lan.network", network)
        for unit, text in _UNITS.items():
            self.write(f"/etc/systemd/system/{unit}", text)

    def share_weaveipam(self) -> None:
        """Makes this environment's weaveipam available in /opt/weaveipam, which is much faster than pip."""
        # The packages cannot keep their paths, because the units hide /home and /root.
        self.shared["/opt/sources"] = Path(weaveipam.__file__).parents[1]
        self.shared["/opt/packages"] = Path(sysconfig.get_path("purelib"))
        venv = self.root / "opt/weaveipam"
        subprocess.run([PYTHON, "-m", "venv", "--without-pip", venv], check=True)
        (packages,) = venv.glob("lib/*/site-packages")
        (packages / "shared.pth").write_text("/opt/sources\n/opt/packages\n")
        script = "#!/opt/weaveipam/bin/python\nfrom weaveipam.cli import main\nraise SystemExit(main())\n"
        self.write("/opt/weaveipam/bin/weaveipam", script)
        (venv / "bin/weaveipam").chmod(0o755)

    def power_on(self) -> None:
        """Boots the host, and waits until systemd has started all enabled units."""
        cgroups.create(self._cgroup)
        groups = [hierarchy / self._cgroup for hierarchy in cgroups.hierarchies()]
        if Path("/sys/fs/cgroup/unified").is_dir():
            groups.append(Path("/sys/fs/cgroup/unified", self._cgroup))
            groups[-1].mkdir(exist_ok=True)
        command = ["sh", "-ec", _START, str(self.root), " ".join(map(str, groups))]
        command += ["systemd-nspawn", "--boot", f"--directory={self.root}", f"--machine={self.name}"]
        command += ["--register=no", "--keep-unit", "--link-journal=no", "--resolv-conf=off"]
        command += [f"--network-bridge={SWITCH}", "--console=read-only"]
        command += ["--system-call-filter=@keyring bpf"]  # for runc
        command += [f"--bind-ro={source}:{target}" for target, source in self.shared.items()]
        command += [f"--bind={self.root}/local:/usr/local"]
        pid = in_network(Path("/run/netns", self._switch), lambda: spawn(command, self._log), CLONE_NEWNS)
        self._records.add(_NSPAWN, pid)
        self._records.add(_INIT, self._wait_for_init(pid))
        self.repeat("systemctl is-system-running --wait | grep -E 'running|degraded'")

    def run(self, commands: str) -> str:
        result = subprocess.run(
            ["sh", "-ec", _ENTER, str(self._records.pid(_INIT)), "bash", "-euc", f"cd; {commands}"],
            check=False,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            env={"PATH": "/usr/local/bin:/usr/sbin:/usr/bin", "HOME": "/root", "LANG": "C.UTF-8"},
            timeout=_TIMEOUT_S,
        )
        if result.returncode != 0:
            raise HostError(f"{self.name}: {commands}\n{result.stdout}{result.stderr}")
        return result.stdout.strip()

    def shut_down(self) -> None:
        """Lets systemd stop all units in order, and waits until the host is off."""
        self._records.end([_NSPAWN], signal.SIGTERM, _TIMEOUT_S)
        self.close()

    def close(self) -> None:
        """Simulates a power failure: all processes are killed, but every write to the disk survives."""
        self._records.end([_INIT], signal.SIGKILL)
        self._records.end([_NSPAWN], signal.SIGKILL)
        cgroups.remove(self._cgroup)
        # The kernel removes the link some time after the host's namespace, which is too late for a reboot.
        unplug = ["ip", "-netns", self._switch, "link", "delete", f"vb-{self.name}"]
        subprocess.run(unplug, check=False, capture_output=True)

    def _wait_for_init(self, nspawn: int) -> int:
        """Returns the PID of the host's systemd as soon as it accepts commands."""
        deadline = time.monotonic() + _TIMEOUT_S
        while not wait_for_exit(nspawn, 0.05) and time.monotonic() < deadline:
            for child in Path(f"/proc/{nspawn}/task/{nspawn}/children").read_text().split():
                if Path(f"/proc/{child}/root/run/systemd/private").exists():
                    return int(child)
        raise HostError(f"{self.name} has not booted:\n{self._log.read_text()[-2000:]}")
