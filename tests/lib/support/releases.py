"""The sources of earlier releases, from the history of this repository."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

import pytest

from simulations.testbeds.hosts.processes import WEAVEIPAM, Daemon, Process

LATE_0_1 = "94d593c8"
"""The commit of late 0.1.0."""
RELEASE_0_2 = "abb7b3cd"
"""The commit of 0.2.0."""
RELEASE_0_3 = "f4442af3"
"""The commit of 0.3.0."""
RELEASE_0_4 = "b0373b4b"
"""The commit of 0.4.0."""
RELEASE_0_5 = "01970ac9"
"""The commit of 0.5.0."""
RELEASE_0_6 = "3fd71f4c"
"""The commit of 0.6.0."""
RELEASE_0_7 = "b724d73a"
"""The commit of 0.7.0."""
RELEASE_0_8 = "8211c0cf"
"""The commit of 0.8.0."""
RELEASE_0_9 = "ad510ba8"
"""The commit of 0.9.0."""
RELEASE_0_10 = "3c75d53a"
"""The commit of 0.10.0."""
RELEASE_0_11 = "3b809c4b"
"""The commit of 0.11.0."""
RELEASE_0_12 = "14985a9e"
"""The commit of 0.12.0, the last release whose allocations were durable only on request."""
RELEASE_0_13 = "4fb57f15"
"""The commit of 0.13.0, the last release that enforced NetworkPolicies with kube-router."""
PREVIOUS = RELEASE_0_13
"""The only release whose daemons can share a cluster with this one."""


def check_out(commit: str, directory: Path, *paths: str) -> Path:
    """Writes these files of a commit, or all, and returns the directory. Skips without git."""
    script = 'cd "$(git rev-parse --show-toplevel)" && git archive "$@"'
    done = subprocess.run(
        ["sh", "-c", script, "-", commit, *paths], cwd=Path(__file__).parent, capture_output=True, check=False
    )
    if done.returncode != 0:
        pytest.skip(f"git does not have the commit {commit}")
    directory.mkdir()
    subprocess.run(["tar", "--extract", "--directory", directory], input=done.stdout, check=True)
    return directory


class AnyRelease(Daemon):
    """A daemon that can run any release."""

    sources: Path | None = None
    """Those of an earlier release."""

    def launch(self, command: Sequence[str], log: Path) -> Process:
        """Starts the program in the directory of its sources, where Python looks first."""
        assert tuple(command[: len(WEAVEIPAM)]) == WEAVEIPAM
        return super().launch(["env", "-C", str(self.sources), *command] if self.sources else command, log)

    def run(self, sources: Path | None) -> None:
        """Stops the daemon if it runs, and starts that of these sources."""
        assert self.pid is None or self.terminate() == 0
        self.sources = sources
        self.start()


@contextmanager
def controller_of(sources: Path, daemon: Daemon, kubeconfig: Path) -> Iterator[None]:
    """Runs the controller of an earlier release on a daemon's node."""
    command = ["env", "-C", str(sources), f"KUBECONFIG={kubeconfig}", *WEAVEIPAM, "controller"]
    options = ["--namespace", "kube-system", "--socket", str(daemon.socket), "--no-pod-network"]
    process = daemon.launch([*command, *options], daemon.log.with_name("controller.log"))
    try:
        yield
    finally:
        process.terminate()
        process.wait()
