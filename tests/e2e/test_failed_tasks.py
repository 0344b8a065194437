"""An exception in any task of a real process restarts that task or ends the process, and is logged."""

from __future__ import annotations

import json
import subprocess
import tarfile
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.announcing_cluster import AnnouncingCluster, find_address
from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.pod_daemon import PodDaemon
from simulations.testbeds.hosts.processes import WEAVEIPAM, clean_environ
from simulations.testbeds.waiting import wait_until
from support.lone_daemon import lone_daemon
from support.machine_claims import DEPLOY
from support.task_faults import BREAK_ELECTION, PLANTED, REPAIR_ELECTION, send_order, with_faults
from weaveipam.kube.service_status import Announced

pytestmark = [pytest.mark.slow, pytest.mark.rotates]

ADDRESS = find_address("172.30.0.200", ["node-1", "node-2"])
LIFETIME_S = 60
"""Seconds after which the kernel drops an address that `weaveipam routes` has not renewed."""
_NOT_TESTED = ("RequestHandler", "AioServer", ": restarting", ": Manager._keep_running")
"""The first two belong to libraries. The others only wait for the task that they restart."""
_ON_DEMAND = ("TCP sender: _Outgoing._run", "task: Streams._serve")
"""The two ends of a connection, which the next large packet opens again."""


class Subject(AbstractContextManager["Subject"]):
    """A process of weaveipam, which is started again whenever it has exited."""

    def __init__(
        self, command: Sequence[str], directory: Path, host: str | None = None, **environ: str
    ) -> None:
        directory.mkdir(parents=True, exist_ok=True)
        self.log = directory / "faults.log"
        self._directory, self._host = directory, host
        self._command, self._environ = with_faults(command, directory), clean_environ() | environ
        self._start()

    def _start(self) -> None:
        (self._directory / "tasks").unlink(missing_ok=True)
        with self.log.open("ab") as log:
            start = partial(subprocess.Popen, self._command, stdout=log, stderr=log, env=self._environ)
            self.process = within(self._host, start)

    def __exit__(self, *_: object) -> None:
        self.process.kill()
        self.process.wait()

    def tasks(self, order: str = "") -> Counter[str]:
        """Sends an order, and returns the tasks. There are none if the process has exited."""
        return send_order(self.process, self._directory, order) or Counter()

    def fail_each_task(self, *expected: str) -> set[str]:
        """Fails each long-lived task in turn, and returns those that ended the process."""
        wait_until(
            lambda: all(name in " ".join(self.tasks()) for name in expected), details=self.log.read_text
        )
        samples = [self.tasks()]
        for _ in range(20):  # each sample takes a moment, which ends the short-lived tasks
            samples.append(self.tasks() & samples[-1])
        lasting = {kind: n for kind, n in samples[-1].items() if not any(it in kind for it in _NOT_TESTED)}
        in_order = sorted(lasting, key=lambda kind: (kind not in _ON_DEMAND, kind))  # before any exit
        return {kind for kind in in_order if self._fail(kind, lasting[kind])}

    def _fail(self, kind: str, count: int) -> bool:
        """Fails a task, waits until it is back, and returns whether the process had to exit."""
        message, before = f"{PLANTED} in {kind}", self.process
        self.tasks(kind)
        wait_until(lambda: message in self.log.read_text(), f"the failure of {kind} is logged")

        def is_back() -> bool:
            if self.process.poll() is not None:
                assert self.process.returncode == 1, kind
                self._start()
            return kind in _ON_DEMAND or self.tasks()[kind] >= count

        wait_until(is_back, f"{kind} runs again", pause_s=0.1, details=self.log.read_text)
        return self.process is not before


@pytest.fixture
def cluster(
    own_api_server: ApiServer, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[AnnouncingCluster]:
    """Two nodes that do not run yet, and a Service with an endpoint on the first."""
    if why := why_unavailable():
        pytest.skip(why)
    with AnnouncingCluster(tmp_path_factory.mktemp("tasks"), own_api_server.kubeconfig, 2, "lan") as made:
        made.allow(DEPLOY / "services" / "node-rights.yaml")
        made.add_service("web", [Announced(ADDRESS, "layer2")], ["node-1"])
        made.proxy([ADDRESS])
        yield made


def start_node(cluster: AnnouncingCluster, name: str) -> Subject:
    """Starts a node whose daemon takes orders."""
    plan = cluster.daemons[name].plan
    cluster.lab.heal(name)
    subject = Subject(plan.command(), plan.directory, plan.place.namespace)
    cluster.routes[name].start()
    return subject


@pytest.mark.root
def test_each_task_of_the_daemon(cluster: AnnouncingCluster) -> None:
    """Only the tasks that read no Kubernetes objects end the daemon, and the Service works afterwards."""
    with start_node(cluster, "node-1") as daemon:
        cluster.start("node-2")
        cluster.wait(lambda: cluster.reach(ADDRESS), "the Service is announced")
        fatal = daemon.fail_each_task("Service election", "EndpointCache.follow", "UDP sender", "pod cache")

        assert {"driver: Driver.run", "sockets: SocketWatch.run", "task: _run"} == fatal
        cluster.move_endpoints("web", ["node-1"])
        with cluster.cordoned("node-2"):
            cluster.wait(lambda: cluster.reach(ADDRESS) == "node-1", "node-1 announces the Service")
        assert "Services" not in findings(cluster.daemons["node-2"]), "a single failure is no finding"


@pytest.mark.root
def test_each_task_of_the_controller(cluster: AnnouncingCluster) -> None:
    """The tasks of the controllers, the leader election and the webhook are all supervised."""
    cluster.install_controller()
    cluster.start("node-1", "node-2")
    socket = cluster.daemons["node-1"].socket
    command = [*WEAVEIPAM, "controller", f"--socket={socket}", "--namespace=kube-system"]
    kubeconfig = str(cluster.directory / "controller.conf")
    with Subject(command, cluster.directory / "controller", KUBECONFIG=kubeconfig) as controller:
        assert "webhook: Manager.run" in controller.fail_each_task(
            "webhook", "Informer.run", "WorkQueue._work"
        )


@pytest.mark.parametrize(
    ("arguments", "task"),
    [
        ("grpc --listen={0}/grpc.sock", "lost claims"),
        ("docker --listen={0}/docker.sock --docker-socket={0}/none --docker-pidfile={0}/none", "reconciler"),
        ("netbox sync --config={0}/netbox.toml", "mirror"),
    ],
)
def test_each_task_of_an_integration(tmp_path: Path, arguments: str, task: str) -> None:
    """The tasks of the gRPC server, the Docker driver and the NetBox synchronizer are all supervised."""
    (tmp_path / "token").write_text("0" * 40)
    settings = f'[netbox]\nurl = "https://127.0.0.1:1"\ntoken_file = "{tmp_path}/token"\nmirror = ["*"]\n'
    (tmp_path / "netbox.toml").write_text(settings)
    with lone_daemon(tmp_path / "n1", "pods=10.32.0.0/24") as daemon:
        command = [*WEAVEIPAM, *arguments.format(tmp_path).split(), f"--socket={daemon.socket}"]
        with Subject(command, tmp_path / "subject") as subject:
            assert subject.fail_each_task(task), "at least the main task is essential"


def findings(daemon: PodDaemon) -> list[str]:
    """Returns the subjects of the finding `task-failing` in the whole cluster."""
    problems = daemon.ask("GET", "/v1/cluster/check?cached=true")["problems"]
    return [problem["subject"] for problem in problems if problem["kind"] == "task-failing"]


@pytest.mark.root
@pytest.mark.nightly
@pytest.mark.timeout(600)
def test_an_election_that_keeps_failing(cluster: AnnouncingCluster, tmp_path: Path) -> None:
    """The task is reported and pods get addresses. Another node takes over, unless the bug hits it too."""
    first = cluster.daemons["node-1"]
    with start_node(cluster, "node-1") as one, start_node(cluster, "node-2") as two:
        with cluster.cordoned("node-2"):
            cluster.wait(lambda: cluster.reach(ADDRESS) == "node-1", "node-1 announces the Service")
        one.tasks(BREAK_ELECTION)
        cluster.move_endpoints("web", ["node-1", "node-2"])

        assert ["Service election"] == cluster.wait(partial(findings, first), "the task is reported")
        assert first.ask("POST", "/v1/allocations", {"key": "pod"})["addresses"]
        assert first.run("support-bundle", str(tmp_path / "bundle.tar.gz")).returncode == 0
        with tarfile.open(tmp_path / "bundle.tar.gz") as bundle:
            events = bundle.extractfile(next(it for it in bundle if it.name.endswith("events.json")))
            assert events is not None
            assert any("in _update_table" in it.get("trace", "") for it in json.load(events)["events"])
        cluster.wait(lambda: cluster.reach(ADDRESS) == "node-2", "node-2 takes over")

        two.tasks(BREAK_ELECTION)
        cluster.move_endpoints("web", ["node-2"])
        until = time.monotonic() + 1.5 * LIFETIME_S
        while time.monotonic() < until:
            assert ["node-2"] == cluster.holders(ADDRESS)
            time.sleep(1)

        one.tasks(REPAIR_ELECTION)
        cluster.wait(lambda: cluster.reach(ADDRESS) == "node-1", "the repaired node takes over")
