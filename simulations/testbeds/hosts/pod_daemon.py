"""
Runs a daemon as it would run in a pod, without a kubelet. This needs root.

A pod's service account has a fixed path, so each process gets its own mount namespace.
"""

from __future__ import annotations

import shlex
import shutil
import subprocess
from dataclasses import dataclass, fields
from functools import partial
from pathlib import Path
from typing import Self

from cni.traces import BOOT_ID
from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.processes import WEAVEIPAM, Daemon, DaemonPlan, Process, clean_environ
from simulations.testbeds.installation import NAMESPACE
from weaveipam.kube.access import ACCOUNT


def write_account(directory: Path, token: str, kubeconfig: Path) -> None:
    """Creates a directory for `PodPlan.account`, given the kubeconfig of an `ApiServer`."""
    directory.mkdir(parents=True)
    (directory / "token").write_text(token)
    (directory / "namespace").write_text(NAMESPACE)
    shutil.copy(kubeconfig.with_name("ca.crt"), directory)


@dataclass(frozen=True, slots=True, kw_only=True)
class PodPlan(DaemonPlan):
    """The plan for a daemon that finds the API server and its service account as it would in a pod."""

    account: Path
    """The directory with the service account's token, namespace and CA certificate."""
    port: int
    """The API server's port on the node's loopback interface."""
    var_lib: Path | None = None
    """The container runtime's /var/lib. If it is set, the pod also sees the namespaces in /run/netns."""
    sources: Path | None = None
    """The sources of an earlier release to run instead of this one."""
    boot: Path | None = None
    """A file with the boot ID that the pod sees instead of the kernel's."""

    @classmethod
    def of(cls, plan: DaemonPlan, account: Path, port: int) -> Self:
        """Returns a plan that runs the daemon of another plan in a pod."""
        values = {field.name: getattr(plan, field.name) for field in fields(DaemonPlan)}
        values["has_default_key"] = True
        return cls(**values, account=account, port=port)

    def arguments(self) -> list[str]:
        """Returns the arguments of `weaveipam`."""
        return [*DaemonPlan.command(self)[len(WEAVEIPAM) :], "--kubernetes"]

    def variables(self) -> dict[str, str]:
        """Returns the environment variables that the kubelet would set."""
        return {"KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": str(self.port)}

    def mounts(self) -> str:
        """Returns the shell commands that set up the pod's files in a new mount namespace."""
        commands = [
            "cd /run",  # the host's /run stays reachable by relative paths
            "mount -t tmpfs none /run",
            f"mkdir -p {ACCOUNT}",
            f"cp {shlex.quote(str(self.account.absolute()))}/* {ACCOUNT}",
        ]
        if self.boot:
            commands.append(f"mount --bind {shlex.quote(str(self.boot))} {BOOT_ID}")
        if self.var_lib:
            commands += [
                "mkdir /run/netns",
                "mount --no-canonicalize --rbind netns /run/netns",
                f"mount --bind {shlex.quote(str(self.var_lib.absolute()))} /var/lib",
            ]
        return " && ".join(commands)

    def command(self) -> list[str]:
        """Returns a command line that sets up the pod and starts the daemon, which keeps the process ID."""
        script = f'({self.mounts()}) && exec env "$@"'
        unshare = ["unshare", "--mount", "--propagation", "private", "sh", "-c", script, "sh"]
        release = [f"--chdir={self.sources}"] if self.sources else []  # Python looks there first
        variables = [f"{name}={value}" for name, value in self.variables().items()]
        return [*unshare, *release, *variables, *WEAVEIPAM, *self.arguments()]


class PodDaemon(Daemon):
    """A daemon with a `PodPlan`. Like other daemons, it is forked if `is_forked` is set."""

    plan: PodPlan

    def run(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Runs a `weaveipam` command in the daemon's pod, as `kubectl exec` does."""
        run = partial(forks.run, environ=clean_environ() | self.plan.variables(), mounts=self.plan.mounts())
        return within(self.plan.place.namespace, lambda: run("--socket", self.socket, *arguments))

    def _spawn(self) -> Process:
        plan = self.plan
        if plan.sources or not self.is_forked:
            return super()._spawn()
        environ = clean_environ() | plan.variables()
        return within(
            plan.place.namespace, lambda: forks.start(plan.arguments(), self.log, environ, plan.mounts())
        )
