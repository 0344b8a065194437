"""
The `weaveipam demo` command: three real daemons keep allocating through a partition and a crash.

When run as root on Linux with the standard CNI plugins, each host is a network namespace, and `weaveipam
routes` connects the hosts' pods. Otherwise the daemons listen on loopback addresses, and a relay between them
simulates the partition.

The demo is divided into *chapters*. Each one records *claims*, such as "no address leaked", which are checked
against what was observed during the run. Allocations are judged only by the responses of the CNI plugin.
"""

from __future__ import annotations

import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import dataclass
from functools import partial
from itertools import combinations, zip_longest
from pathlib import Path
from typing import Any, NamedTuple

from ring.address import parse_cidr, parse_range
from simulations.testbeds.hosts.cluster import Cluster, plan_cluster
from simulations.testbeds.hosts.conflist import (
    DEBIAN_PLUGINS,
    Attachment,
    ConflistRunner,
    PluginError,
    addresses_of,
)
from simulations.testbeds.hosts.demo_output import STRIP_CELLS, DemoOutput, size_of
from simulations.testbeds.hosts.namespaces import Lab, ping, routes_via, why_unavailable
from simulations.testbeds.hosts.place import Network
from simulations.testbeds.hosts.processes import Daemon, DaemonError, HttpError
from simulations.testbeds.hosts.relay import Relay
from simulations.testbeds.hosts.routed_cluster import RoutesProcess
from weaveipam.config.routes import RoutesConfig
from weaveipam.routing.state import read_state

NAMES = ("alpha", "beta", "gamma")
POOL = "10.32.0.0/24"
"""The pool, with 253 addresses for pods. It is so small that the daemons have to transfer ranges."""

BEFORE_PARTITION, ON_ALPHA, ON_BETA, ON_GAMMA = 8, 90, 12, 30
"""
The number of containers per daemon before the partition, and on alpha, beta and gamma during it.

alpha gets more containers than its third of the pool can hold.
"""

WORKERS = 8
"""The most ADDs that run concurrently."""


@dataclass(frozen=True, slots=True)
class Pod:
    """A network namespace that the `ptp` plugin has connected to its host, like a real pod."""

    host: str
    attachment: Attachment
    address: str


class Demo:
    """The chapters of the demo. Each is a method that performs one step and records its claims."""

    def __init__(self, output: DemoOutput, directory: Path, network: Network) -> None:
        """
        Installs the CNI plugin and prepares the daemons, without starting them.

        Raises:
            subprocess.CalledProcessError: `weaveipam cni install` failed.
        """
        self.output = output
        self.network = network
        self._lab = network if isinstance(network, Lab) else None
        plans = plan_cluster(NAMES, network, directory, (f"pods={POOL}",))
        kind = "bridge" if self._lab is None else "routed"
        installed = {
            plan.name: install_cni(plan.directory, plan.directory / "api.sock", kind) for plan in plans
        }
        self.cluster = Cluster(plans, installed[NAMES[0]].program)
        daemons = self.cluster.daemons if self._lab is not None else {}
        self.routes = {name: RoutesProcess(daemon, ["--pool", "pods"]) for name, daemon in daemons.items()}
        """The `weaveipam routes` process of each host, keyed by host name. Empty on loopback addresses."""
        self._pods: list[Pod] = []
        self._runtimes = {
            name: ConflistRunner(conflist, (program.parent, DEBIAN_PLUGINS), network.place(name).namespace)
            for name, (program, conflist) in installed.items()
        }

    def run(self) -> None:
        """
        Runs all chapters in order.

        Raises:
            DaemonError, PluginError, HttpError, OSError: a step failed on which the later steps depend.
        """
        self.form()
        self.allocate()
        self.cut()
        self.allocate_in_partition()
        self.heal()
        self.kill()
        self.release_all()
        self.output.claim(
            "no address was allocated twice",
            not self.cluster.responses.duplicates,
            "; ".join(self.cluster.responses.duplicates[:3])
            or f"{self.cluster.responses.assigned_count} responses from the CNI plugin",
        )

    def form(self) -> None:
        """Starts the three daemons, and checks that they agree on one ring."""
        self.output.chapter("Form a three-node cluster")
        with self.output.waiting("three daemons start, discover each other and divide the pool"):
            self.cluster.start()
            self.cluster.wait_agreed()
        parts = [self._owned_count(name) for name in NAMES]
        whole = parse_cidr(POOL)[1].size
        evidence = " + ".join(map(str, parts)) + f" = {sum(parts)} addresses"
        self.output.claim(
            "three daemons agreed on one ring", min(parts) > 0 and sum(parts) == whole, evidence
        )
        self.output.say(
            f"the ring (each letter stands for {whole // STRIP_CELLS} addresses, and is their owner's "
            "initial):"
        )
        self._show_ring()
        if self.routes:
            self._start_routes()

    def allocate(self) -> None:
        """Allocates the first addresses on every daemon."""
        self.output.chapter("Allocate addresses through the CNI plugin")
        if self._lab is not None:
            for name in NAMES:
                self._add_pod(name)
        seconds = self._add_all(dict.fromkeys(NAMES, BEFORE_PARTITION), "first")
        self.output.table(NAMES, self._addresses_by_host())
        evidence = f"{len(seconds)} ADDs, median {1000 * statistics.median(seconds):.1f} ms"
        self.output.claim("every ADD got an address", len(seconds) == BEFORE_PARTITION * len(NAMES), evidence)
        self._ping_all("pods ping each other across hosts")

    def cut(self) -> None:
        """Isolates gamma from the other daemons."""
        self.output.chapter("Partition gamma from the network")
        self.network.cut("gamma")
        method = (
            "gamma's network link is disconnected"
            if self._lab is not None
            else "the relay drops all of gamma's packets"
        )
        self.output.say(f"{method}; the daemons are not notified")

    def allocate_in_partition(self) -> None:
        """Allocates on both sides of the partition. alpha runs out, and needs addresses from beta."""
        self.output.chapter("Allocate on both sides of the partition")
        before, runs = self._owned_count("alpha"), self.cluster.daemons["alpha"].ask("GET", "/v1/ring")
        wanted = {"alpha": ON_ALPHA, "beta": ON_BETA, "gamma": ON_GAMMA}
        with self.output.waiting(", ".join(f"{count} ADDs on {name}" for name, count in wanted.items())):
            seconds = self._add_all(wanted, "apart")
        evidence = f"{len(seconds)} of {sum(wanted.values())} ADDs, slowest {1000 * max(seconds):.0f} ms"
        self.output.claim("both sides kept allocating", len(seconds) == sum(wanted.values()), evidence)
        with self.output.waiting("both sides detect the partition"):
            self.cluster.daemons["alpha"].wait(self._is_partition_detected, "aware of the partition")
        self.output.claim("each side marked the other as dead", held=True)
        for viewer in ("alpha", "gamma"):
            states = ", ".join(f"{name} {state}" for name, state in self.cluster.states(viewer).items())
            self.output.say(f"{viewer} sees {states}; its ring:")
            self.output.strip(POOL, self.cluster.daemons[viewer].ask("GET", "/v1/ring"))
        after = self._owned_count("alpha")
        self.output.claim(
            "addresses moved to where they were needed", after > before, f"alpha owned {before}, now {after}"
        )
        if self._lab is not None:
            for name in NAMES:
                self._add_pod(name)
            # The newest pods are the three that were just added, and the first of them is on alpha.
            self._report_previous_owner(self._pods[-len(NAMES)], runs)
            self._ping_across_partition()

    def heal(self) -> None:
        """Heals the partition, and checks that all daemons converge."""
        self.output.chapter("Heal the partition")
        self.network.heal("gamma")
        started = time.monotonic()
        with self.output.waiting("all three agree on the ring, and on who is alive"):
            self.cluster.wait_agreed()
        evidence = f"{1000 * (time.monotonic() - started):.0f} ms after reconnecting"
        self.output.claim("the cluster converged", held=True, evidence=evidence)
        self._show_ring()
        self._ping_all("pods from both sides ping each other")
        held, listed = set(self._addresses_held()), self._addresses_listed()
        self.output.claim(
            "allocations match the CNI responses",
            len(listed) == len(held) and set(listed) == held,
            f"{len(held)} addresses in use",
        )

    def kill(self) -> None:
        """Kills beta, deletes one of its containers while it is down, and restarts it."""
        self.output.chapter("Kill beta with kill -9, and restart it")
        beta, runtime = self.cluster.daemons["beta"], self.cluster.runtimes["beta"]
        beta.kill()
        gone = runtime.containers()[0]
        runtime.delete(gone)
        self.output.say(f"{gone} is deleted while beta is down, so the CNI plugin queues its release")
        self._ping_all("pods ping without beta's daemon")
        with self.output.waiting("beta restarts"):
            beta.start()
            beta.wait_ready()
        kept = [name for name in runtime.containers() if self._passes_check("beta", name)]
        self.output.claim(
            "kill -9 lost no allocation",
            kept == runtime.containers(),
            f"CHECK passes for {len(kept)} of {len(runtime.containers())}",
        )
        keys = [allocation["key"] for allocation in beta.ask("GET", "/v1/allocations")]
        self.output.claim(
            "the queued release was applied",
            not any(f"/{gone}/" in key for key in keys),
            gone,
        )
        with self.output.waiting("all three agree again"):
            self.cluster.wait_agreed()

    def release_all(self) -> None:
        """Deletes every container, and checks that no address has leaked."""
        self.output.chapter("Release all addresses")
        for pod in self._pods:
            self.cluster.responses.record_release(pod.attachment.container_id)
            self._runtimes[pod.host].delete(pod.attachment)
        jobs = [
            (name, container)
            for name, runtime in self.cluster.runtimes.items()
            for container in runtime.containers()
        ]
        with (
            self.output.waiting(f"{len(jobs) + len(self._pods)} DELs"),
            ThreadPoolExecutor(WORKERS) as workers,
        ):
            list(workers.map(lambda job: self.cluster.runtimes[job[0]].delete(job[1]), jobs))
        left = self._addresses_listed()
        self.output.claim("no address leaked", not left, f"{len(left)} left")

    def _start_routes(self) -> None:
        """Starts `weaveipam routes` on each host, and waits until the kernel's routes match the ring."""
        assert self._lab is not None
        protocol = RoutesConfig().protocol
        with self.output.waiting(
            "weaveipam routes installs a route for each range of the ring, on every host"
        ):
            for process in self.routes.values():
                process.start()
            for daemon in self.cluster.daemons.values():
                daemon.wait(partial(_has_routes, daemon), "in all routes")
        routes = {name: routes_via(self._lab.place(name).namespace, protocol) for name in NAMES}
        counts = ", ".join(f"{name} {len(found)}" for name, found in routes.items())
        self.output.claim("every host has routes to the others' pods", all(routes.values()), counts)
        self.output.say(f"for example, on alpha: {' via '.join(routes['alpha'][0])}")

    def _add_all(self, wanted: dict[str, int], label: str) -> list[float]:
        """Sends `wanted[name]` ADDs to each daemon concurrently, and returns the seconds of each success."""
        lists = ([(name, f"{label}-{name}-{n:02}") for n in range(count)] for name, count in wanted.items())
        # Interleave the daemons' jobs, so that all daemons allocate at the same time.
        jobs = [job for turn in zip_longest(*lists) for job in turn if job is not None]
        with ThreadPoolExecutor(WORKERS) as workers:
            outcomes = list(workers.map(lambda job: self._add(*job), jobs))
        refusals = [outcome for outcome in outcomes if isinstance(outcome, PluginError)]
        if len(refusals) == len(jobs):
            raise refusals[0]  # no ADD succeeded, so there is nothing to show
        for refusal in refusals[:3]:
            self.output.say(str(refusal))
        return [outcome for outcome in outcomes if isinstance(outcome, float)]

    def _add(self, name: str, container: str) -> float | PluginError:
        """Sends one ADD, and returns the seconds that it took or its error."""
        started = time.monotonic()
        try:
            self.cluster.runtimes[name].add(container)
        except PluginError as error:
            return error
        return time.monotonic() - started

    def _add_pod(self, host: str) -> None:
        assert self._lab is not None
        container = f"pod{len(self._pods) + 1}-{host}"
        attachment = Attachment(container, self._lab.add_pod())
        addresses = addresses_of(self._runtimes[host].add(attachment))
        self.cluster.responses.record_allocation(container, addresses)
        self._pods.append(Pod(host, attachment, addresses[0]))
        self.output.say(f"{container} has {', '.join(addresses)}")

    def _report_previous_owner(self, pod: Pod, runs: Sequence[Mapping[str, Any]]) -> None:
        """Prints a remark if the pod's address belonged to another daemon in the earlier ring `runs`."""
        address = parse_cidr(f"{pod.address}/32")[1]
        owner = next(run["owner"] for run in runs if parse_range(run["range"])[1].covers(address))
        if owner != pod.host:
            self.output.say(
                f"{pod.address} belonged to {owner} before the partition, and its route has moved with it"
            )

    def _ping_all(self, claim: str) -> None:
        pairs = [pair for pair in combinations(self._pods, 2) if pair[0].host != pair[1].host]
        if pairs:
            replied = [ping(source.attachment.netns, target.address) is not None for source, target in pairs]
            self.output.claim(claim, all(replied), f"{sum(replied)} of {len(pairs)} pairs")

    def _ping_across_partition(self) -> None:
        """Checks that the newest pods reach each other within one side of the partition, but not across."""
        alpha, beta, gamma = self._pods[-len(NAMES) :]
        inside = ping(alpha.attachment.netns, beta.address), ping(beta.attachment.netns, alpha.address)
        across = ping(alpha.attachment.netns, gamma.address, timeout_s=0.6)
        self.output.claim("pods on one side ping each other", None not in inside, "alpha and beta")
        response = "no reply" if across is None else "a reply"
        self.output.claim("no ping crosses the partition", across is None, f"alpha to gamma: {response}")

    def _is_partition_detected(self) -> bool:
        """Returns whether each side of the partition considers the other side dead."""
        alpha_view, gamma_view = self.cluster.states("alpha"), self.cluster.states("gamma")
        return (
            alpha_view["gamma"] == "dead"
            and alpha_view["beta"] == "alive"
            and gamma_view["alpha"] == gamma_view["beta"] == "dead"
        )

    def _owned_count(self, name: str) -> int:
        runs = self.cluster.daemons[name].ask("GET", "/v1/ring")
        return size_of(runs, name, parse_cidr(POOL)[1])

    def _show_ring(self) -> None:
        used = {
            name: sum(len(allocation["addresses"]) for allocation in daemon.ask("GET", "/v1/allocations"))
            for name, daemon in self.cluster.daemons.items()
        }
        self.output.ring(POOL, self.cluster.rings()[0], used)

    def _addresses_by_host(self) -> list[tuple[str, ...]]:
        """Returns the first few allocated addresses as table rows, with one column per host."""
        containers = sorted(self.cluster.responses.held().items())
        columns = [
            [" ".join(addresses) for label, addresses in containers if name in label] for name in NAMES
        ]
        return list(zip_longest(*(column[:4] for column in columns), fillvalue=""))

    def _addresses_held(self) -> list[str]:
        return [address for addresses in self.cluster.responses.held().values() for address in addresses]

    def _addresses_listed(self) -> list[str]:
        """Returns the addresses that the daemons report as allocated."""
        tables = (daemon.ask("GET", "/v1/allocations") for daemon in self.cluster.daemons.values())
        return [each["address"] for table in tables for row in table for each in row["addresses"]]

    def _passes_check(self, name: str, container: str) -> bool:
        try:
            self.cluster.runtimes[name].check(container)
        except PluginError as error:
            self.output.say(f"{container}: {error}")
            return False
        return True


class Installed(NamedTuple):
    """The paths of the files that `weaveipam cni install` has installed."""

    program: Path
    conflist: Path


def install_cni(directory: Path, api_socket: Path, network: str = "bridge") -> Installed:
    """
    Installs the CNI plugin and the example conflist into `directory`, for the daemon at `api_socket`.

    `network` is the value of the command's `--network` option, either `bridge` or `routed`.

    Raises:
        subprocess.CalledProcessError: the command failed, and has printed the reason to standard error.
        OSError: the command wrote no conflist.
    """
    bin_dir, conf_dir = directory / "bin", directory / "net.d"
    command = [sys.executable, "-m", "weaveipam", "--socket", str(api_socket), "cni", "install"]
    options = ["--network", network, "--bin-dir", str(bin_dir), "--conf-dir", str(conf_dir)]
    subprocess.run([*command, *options], check=True, stdout=subprocess.DEVNULL)
    conflists = sorted(conf_dir.glob("*.conflist"))
    if not conflists:
        raise FileNotFoundError(f"weaveipam cni install wrote no conflist into {conf_dir}")
    return Installed(bin_dir / "weaveipam", conflists[0])


def why_no_namespaces() -> str | None:
    """Returns the reason why hosts cannot be network namespaces on this machine, or None if they can."""
    missing = [name for name in ("bridge", "portmap", "ptp") if not (DEBIAN_PLUGINS / name).is_file()]
    if missing:
        return f"the plugins {', '.join(missing)} are not in {DEBIAN_PLUGINS}"
    return why_unavailable()


def _has_routes(daemon: Daemon) -> bool:
    """Returns whether `weaveipam routes` has installed all routes on the daemon's host."""
    return read_state(str(daemon.socket)).ready


def main(*, loopback: bool = False) -> int:
    """
    Runs the demo, and returns the exit status, which is 0 only if every claim held.

    Args:
        loopback: Whether to use loopback addresses even if network namespaces are available.
    """
    output = DemoOutput(NAMES)
    if sys.platform != "linux":
        output.failure("the demo requires Linux, because the CNI plugin runs only on Linux")
        return 1
    reason = "as requested" if loopback else why_no_namespaces()
    directory = Path(tempfile.mkdtemp(prefix="weaveipam-demo-"))
    where = "in network namespaces" if reason is None else f"on loopback addresses ({reason})"
    output.title("weaveipam demo", f"three daemons {where}", f"files in {directory}")
    before = signal.signal(signal.SIGTERM, signal.default_int_handler)  # clean up on SIGTERM as on Ctrl-C
    try:
        with ExitStack() as stack:
            network = _lab() if reason is None else Relay(list(NAMES))
            stack.enter_context(network)
            demo = Demo(output, directory, network)
            stack.enter_context(demo.cluster)
            for process in demo.routes.values():
                stack.enter_context(process)
            demo.run()
    except (DaemonError, PluginError, HttpError, OSError, subprocess.SubprocessError) as error:
        output.claim("the demo ran to completion", False, type(error).__name__)
        output.failure(str(error))
    except KeyboardInterrupt:
        output.failure("interrupted")
        shutil.rmtree(directory)
        return 130
    finally:
        signal.signal(signal.SIGTERM, before)
    output.summary()
    if output.held:
        shutil.rmtree(directory)
        return 0
    output.failure(f"the logs, data and this output are kept in {directory}")
    output.save(directory / "demo.txt")
    return 1


def _lab() -> Lab:
    lab = Lab()
    try:
        for number, name in enumerate(NAMES, 11):
            lab.add_host(name, f"172.30.0.{number}/24")
    except BaseException:
        lab.close()
        raise
    return lab
