"""
The parts of a row in the table of `tests/e2e/test_situations.py`.

Every other module of this folder has a tuple `ROWS`. A row names a `Site`, which builds a cluster, may change
something in it, and says what it expects. Rows with the same site share one cluster, so they undo their
changes.
"""

from __future__ import annotations

import json
import operator
import shlex
import subprocess
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Generic, Protocol, TypeVar

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.announcing_cluster import AnnouncingCluster
from simulations.testbeds.hosts.pinger import ping_once
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.hosts.routed_cluster import RoutedCluster, RoutesProcess, log_tails
from simulations.testbeds.hosts.segments import Segments, set_sysctl
from simulations.testbeds.waiting import wait_until
from support.api_servers import empty_api_server

IPV4 = ("10.32.0.0/24",)
DUAL = (*IPV4, "fd00:32::/112")
ONE_SEGMENT = {"a": (0, 1), "b": (0, 2)}
TWO_SEGMENTS = {"a": (0, 1), "b": (0, 2), "c": (1, 1)}
"""Segment and number of each host. Packets between `c` and the others go through the tunnel."""

_RIGHTS = Path(__file__).parents[4] / "deploy" / "services" / "node-rights.yaml"


class Nodes(Protocol):
    """A `RoutedCluster` or an `AnnouncingCluster`."""

    lab: Segments
    routes: dict[str, RoutesProcess]

    @property
    def daemons(self) -> Mapping[str, Daemon]: ...


C = TypeVar("C", bound=Nodes)


@dataclass(frozen=True, eq=False)
class Site(Generic[C]):
    """The plan of a cluster."""

    build: Callable[[Path, Path], AbstractContextManager[C]]
    """Takes an empty directory and the CNI plugin, and yields the running cluster."""


@dataclass(frozen=True)
class Finding:
    """The only kind of problem that `check` may report."""

    kind: str
    words: Sequence[str] = ()
    """Texts that its details must contain, such as the cause and the command that helps."""
    nodes: Sequence[str] | None = None
    """The nodes that report it, sorted; None: any."""


@dataclass(frozen=True)
class Situation(Generic[C]):
    """One row of the table."""

    name: str
    site: Site[C]
    change: Callable[[C], AbstractContextManager[object]] = nullcontext
    """Brings the running cluster into the situation, and back afterwards."""
    works: Callable[[C], object] | None = None
    """Fails unless packets arrive, as `pods_reach_each_other` and `client_reaches` do."""
    finding: Finding | None = None
    """The expected finding, or None if `check` must find nothing."""
    flags: Sequence[str] = ("--all",)
    """The flags for `check`, which runs on the first node."""
    nightly: bool = False


def routed_site(
    hosts: Mapping[str, tuple[int, int]] = TWO_SEGMENTS,
    ranges: Sequence[str] = IPV4,
    arguments: Sequence[str] = (),
    *,
    prepare: Callable[[RoutedCluster], object] = lambda _: None,
    start: Callable[[RoutedCluster], object] = RoutedCluster.start,
) -> Site[RoutedCluster]:
    """
    Hosts with strict reverse path filters. The first arguments are those of `RoutedCluster`.

    `prepare` changes the hosts before anything runs. Replace `start` if the routes never become ready.
    """

    @contextmanager
    def build(directory: Path, program: Path) -> Iterator[RoutedCluster]:
        with RoutedCluster(directory, program, hosts, ranges, arguments) as cluster:
            for name in hosts:
                for scope in ("all", "default"):
                    set_sysctl(cluster.namespace(name), f"net.ipv4.conf.{scope}.rp_filter", "1")
            prepare(cluster)
            start(cluster)
            yield cluster

    return Site(build)


def announcing_site(
    count: int = 3,
    arguments: Sequence[str] = (),
    *,
    prepare: Callable[[AnnouncingCluster], object] = lambda _: None,
) -> Site[AnnouncingCluster]:
    """Nodes with an API server and RBAC permissions to announce. `prepare` runs before they start."""

    @contextmanager
    def build(directory: Path, _: Path) -> Iterator[AnnouncingCluster]:
        (directory / "nodes").mkdir()
        with (
            empty_api_server() as server,
            AnnouncingCluster(directory / "nodes", server.kubeconfig, count, "test", arguments) as cluster,
        ):
            cluster.allow(_RIGHTS)
            prepare(cluster)
            cluster.start(*cluster.daemons)
            cluster.wait_for_profiles()
            yield cluster

    return Site(build)


ORDINARY = routed_site()
"""Three healthy hosts on two segments, for all rows that only change something for a while."""


def namespace_of(cluster: Nodes, host: str) -> str:
    """The namespace of a host, or of `router`."""
    namespace = cluster.lab.switch if host == "router" else cluster.lab.place(host).namespace
    assert namespace is not None
    return namespace


def run(cluster: Nodes, host: str, *lines: str) -> str:
    """Runs commands on a host, or on `router`, without a shell. Returns their output."""

    def run_here(line: str) -> str:
        done = subprocess.run(shlex.split(line), check=False, capture_output=True, text=True)
        assert done.returncode == 0, f"{line} on {host}: {done.stderr}"
        return done.stdout

    return within(namespace_of(cluster, host), lambda: "".join(map(run_here, lines)))


def commands(
    host: str, do: Sequence[str], undo: Sequence[str]
) -> Callable[[Nodes], AbstractContextManager[None]]:
    """A change that consists of commands on a host."""

    @contextmanager
    def change(cluster: Nodes) -> Iterator[None]:
        run(cluster, host, *do)
        yield
        run(cluster, host, *undo)

    return change


def sysctl(host: str, name: str, value: str) -> Callable[[Nodes], AbstractContextManager[None]]:
    """A change of a network setting, as `net.ipv4.ip_forward`, on a host."""

    @contextmanager
    def change(cluster: Nodes) -> Iterator[None]:
        namespace = namespace_of(cluster, host)
        before = within(namespace, Path("/proc/sys", *name.split(".")).read_text)
        set_sysctl(namespace, name, value)
        yield
        set_sysctl(namespace, name, before)

    return change


def eventually(cluster: Nodes, trouble: Callable[[], object]) -> None:
    """Waits until a function returns something false. Otherwise fails with its result and the logs."""
    wait_until(trouble, accept=operator.not_, pause_s=0.2, details=lambda: log_tails(cluster.routes))


def pods_reach_each_other(cluster: RoutedCluster, size_bytes: int = 1400) -> None:
    """Starts a pod on each host, and waits until all pods and hosts reach all pods. Removes the pods."""
    with ExitStack() as stack:
        pods = [cluster.add_pod(host) for host in cluster.daemons]
        for pod in pods:
            stack.callback(cluster.remove_pod, pod)
        senders = {f"the pod on {pod.host}": pod.attachment.netns for pod in pods}
        senders |= {host: cluster.namespace(host) for host in cluster.daemons}
        pairs = [(sender, pod, address) for sender in senders for pod in pods for address in pod.addresses]

        def first_unreached() -> str | None:
            while pairs:
                sender, pod, address = pairs[-1]
                if not ping_once(senders[sender], address, size_bytes=size_bytes):
                    return f"{sender} does not reach {address} on {pod.host}"
                pairs.pop()
            return None

        eventually(cluster, first_unreached)


def client_reaches(address: str, *nodes: str) -> Callable[[AnnouncingCluster], None]:
    """Expects that one of these nodes, or any if none is named, responds to the client at an address."""

    def works(cluster: AnnouncingCluster) -> None:
        def trouble() -> str | None:
            node = cluster.reach(address)
            return None if node in (nodes or cluster.daemons) else f"{node or 'nobody'} answers at {address}"

        eventually(cluster, trouble)

    return works


def check(cluster: Nodes, flags: Sequence[str] = ("--all",), host: str = "") -> list[dict[str, Any]]:
    """The problems that `weaveipam check` prints on a host, by default the first."""
    daemon = cluster.daemons[host] if host else next(iter(cluster.daemons.values()))
    words = "--socket", str(daemon.socket), "check", *flags, "-o", "json"
    done = within(daemon.plan.place.namespace, lambda: forks.run(*words))
    assert done.stdout, done.stderr
    document = json.loads(done.stdout)
    problems: list[dict[str, Any]] = document["problems"] if "--network" in flags else document
    assert done.returncode == (4 if problems else 0), done.stderr
    return problems


def expect_finding(cluster: Nodes, finding: Finding | None, flags: Sequence[str] = ("--all",)) -> None:
    """Waits until `check` reports this finding and no other, or nothing for None."""

    def trouble() -> str | None:
        # No controller runs: the situations write the addresses of Services without allocating them.
        problems = [it for it in check(cluster, flags) if it["kind"] != "unallocated-ip" or it["nodes"]]
        return None if _matches(problems, finding) else f"expected {finding}, but check says {problems}"

    eventually(cluster, trouble)


def _matches(problems: Sequence[Mapping[str, Any]], finding: Finding | None) -> bool:
    if finding is None:
        return not problems
    details = "\n".join(problem["detail"] for problem in problems)
    nodes = sorted({node for problem in problems for node in problem.get("nodes", ())})
    return (
        {problem["kind"] for problem in problems} == {finding.kind}
        and all(word in details for word in finding.words)
        and (finding.nodes is None or nodes == list(finding.nodes))
    )
