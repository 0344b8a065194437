"""
Implements the scenarios' `Stage` interface with real daemons in network namespaces.

A *stage* is the environment that a scenario controls to generate load and inject faults. Here time and faults
are real, and the load consists of real CNI plugin calls, so this stage is meant for short runs with few
hosts. If a scenario asks for something that the stage cannot do, or can only approximate, the stage records
the limitation in `unavailable` and continues.
"""

from __future__ import annotations

import math
import operator
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from functools import partial
from ipaddress import IPv4Address
from itertools import permutations
from pathlib import Path
from random import Random

from simulations.checkers.convergence import disagreements
from simulations.simulator.facts import DaemonExited, Departed, RecordsLost, RemovalRequested, View
from simulations.simulator.phases import PhaseLog
from simulations.simulator.pools import size_of
from simulations.simulator.stage import UnsupportedError
from simulations.testbeds.hosts.cluster import plan_cluster
from simulations.testbeds.hosts.conflist import DEBIAN_PLUGINS
from simulations.testbeds.hosts.host import Host, Pod
from simulations.testbeds.hosts.impair import Segment
from simulations.testbeds.hosts.journal import Journal
from simulations.testbeds.hosts.load import Clients
from simulations.testbeds.hosts.processes import DaemonError, DaemonPlan, HttpError
from simulations.testbeds.hosts.watcher import Reach, Watcher
from simulations.testbeds.waiting import WaitTimeoutError, wait_until
from weaveipam.core.protocol.keyring import Key, KeyRing
from weaveipam.core.protocol.values import Pool
from weaveipam.daemon.keyring import KeyringFile

OBSERVE_S = 0.5
"""The normal interval between two observations of the daemons, in seconds."""

OBSERVE_FAST_S = 0.05
"""The shorter interval that is used while connected daemons have different rings, and just after `heal`."""

FAST_POLLING_S = 2.0
"""Seconds after `heal` during which the shorter interval is used."""

START_S = 5.0
"""Seconds to wait for started daemons to become ready. After that, the scenario continues without waiting."""

SETTLE_S = 30.0
"""Seconds within which the daemons must converge after all faults have ended."""

LOG_LINES_MAX = 100_000
"""The number of lines at the end of each daemon's log that are searched for events."""

DRAIN_MAX = 1024
"""The size of the largest pool for which the final check allocates every address."""

_NETWORK = IPv4Address("172.30.0.0")
"""The base address of the /16 from which the hosts are numbered."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Setting:
    """The cluster's configuration at the start of a scenario."""

    nodes: int
    seconds: float
    pool: Pool
    pool_text: str
    """The definition of `pool` in the syntax of the daemon's `--pool` option."""
    preset: str
    rest_s: float
    """Seconds to wait until all cooldowns have expired, so that every address can be allocated again."""
    seed: int
    directory: Path
    keyring: KeyRing | None = None
    """The daemons' initial encryption keys, or None to generate a random key."""
    consensus: bool = False
    """Whether the daemons only know how many of them form the cluster, instead of a list of seeds."""
    formed: bool = True
    """Whether the cluster has already formed when the scenario starts."""


class HostStage:
    """
    A stage of real hosts, which must be closed after use.

    `simulations.simulator.stage.Stage` specifies the methods that scenarios call.
    """

    def __init__(self, setting: Setting, segment: Segment, watch: Callable[[float], None]) -> None:
        """Creates a stage without hosts. `watch` receives the elapsed fraction of `Setting.seconds`."""
        self.seconds = setting.seconds
        self.unavailable: dict[str, None] = {}
        """An ordered set of messages about the limitations that affected this run."""
        self.journal = Journal()
        self._setting = setting
        self._segment = segment
        self._watch = watch
        self._ends_at = math.inf
        self._fast_polling_until = 0.0
        self._observed_at = 0.0
        self._hosts: dict[str, Host] = {}
        self._snapshot_pods: dict[str, list[Pod]] = {}
        self._gone: set[str] = set()
        """The hosts that are permanently lost."""
        self._retired: set[str] = set()
        """The hosts whose daemon has left the cluster, and must not be restarted."""
        self._rolled_back = False
        """Whether an old snapshot was restored, which leaves the old identity's addresses unavailable."""
        has_bridge = (DEBIAN_PLUGINS / "bridge").is_file()
        if not has_bridge:
            self.note_limitation(
                "pods have no network namespaces, because the bridge plugin is not installed"
            )
        self.watcher = Watcher(self._hosts, (setting.pool,), self.journal, segment.sent_bytes)
        self.phases = PhaseLog(
            lambda: self.journal.now, lambda: self._hosts, segment.sent_bytes, self.watcher.spells
        )
        """The phases of the run. Clients report from other threads, so hold the journal's lock to use it."""
        self.journal.checkers.listeners.append(self.phases.on_fact)
        self.journal.on_mark = self.phases.note_mark
        lab = segment.lab if has_bridge else None
        self.clients = Clients(self._hosts, self.journal, Random(f"{setting.seed}/clients"), lab)
        self.nodes = setting.nodes
        """The initial number of daemons."""

    def open(self) -> None:
        """
        Creates the initial hosts and starts their daemons, waiting for convergence if `Setting.formed`.

        Raises:
            DaemonError: a daemon did not become ready in time.
            ConfigError: the CNI plugin has not been built.
        """
        setting, names = self._setting, [self._add_host() for _ in range(self.nodes)]
        for plan in plan_cluster(names, self._segment.lab, setting.directory, (setting.pool_text,)):
            keyring = self._write_keyring(plan.name, setting.keyring) or plan.keyring
            adjusted = replace(plan, preset=setting.preset, keyring=keyring)
            if setting.consensus:
                adjusted = replace(adjusted, seeds=(), consensus=len(names))
            self._hosts[plan.name] = Host(plan.name, adjusted)
        for host in self._hosts.values():
            host.start()
        if setting.formed:
            for host in self._hosts.values():
                host.daemon.wait_ready()
            self.settle()

    def begin_scenario(self) -> None:
        """Ends the cluster's formation."""
        self._ends_at = time.monotonic() + self.seconds
        with self.journal.lock:
            self.phases.begin_scenario()

    def close(self) -> None:
        """Kills all daemons and clients, and removes the namespaces. Safe to call more than once."""
        self.journal.close()
        self.clients.stop()
        self._segment.close()
        self.clients.close()
        self._segment.close()  # again, because a client may have just created a pod
        for host in self._hosts.values():
            host.kill()

    @property
    def names(self) -> Sequence[str]:
        """The names of all hosts, in the order in which they were added."""
        return tuple(self._hosts)

    @property
    def pool_size(self) -> int:
        """The number of allocatable addresses in the cluster."""
        return size_of((self._setting.pool,))

    def run(self, seconds: float) -> None:
        """Lets real time pass, while observing the daemons periodically."""
        until = time.monotonic() + seconds
        while True:
            left_s = until - time.monotonic()
            fraction = 1 - (self._ends_at - time.monotonic()) / self.seconds
            self._watch(min(max(fraction, 0.0), 1.0))
            if left_s <= 0:
                return
            polls_fast = self.watcher.rings_differ or time.monotonic() < self._fast_polling_until
            time.sleep(min(left_s, OBSERVE_FAST_S if polls_fast else OBSERVE_S))
            self._observe()

    # Clients

    def load(self, adds_per_s: float, hold_s: float, at: Sequence[str] = ()) -> None:
        """Sets the rate at which pods are added, and their mean lifetime. A rate of 0 stops the load."""
        self.journal.end("load")
        if adds_per_s:
            text = f"{adds_per_s:g} ADD/s, held for {hold_s:g} s"
            self.journal.mark("load", at, text, lasting=True)
        self.clients.load(adds_per_s, hold_s, at)

    def burst(self, count: int, at: Sequence[str]) -> int:
        """Adds pods concurrently on the given hosts, and returns how many of them got an address."""
        self.journal.mark("load", at, f"{count} concurrent ADDs")
        return self.clients.burst(count, at)

    def release(self, at: Sequence[str] = ()) -> None:
        """Deletes all pods on the given hosts, or on all hosts if `at` is empty."""
        self.journal.mark("load", at, "all addresses are released")
        self.clients.release(at)

    # Network faults

    def split(self, *groups: Sequence[str]) -> None:
        """Partitions the network into groups. A host that is in no group is isolated."""
        side = {name: number for number, group in enumerate(groups) for name in group}
        pairs = [
            (source, target)
            for source, target in permutations(self._hosts, 2)
            if source not in side or side[source] != side.get(target)
        ]
        text = " | ".join(" ".join(group) for group in groups)
        self._cut(pairs, (), f"split: {text}" if text else "every host is isolated")
        with self.journal.lock:
            self.phases.split(groups)

    def cut(self, sources: Sequence[str], targets: Sequence[str]) -> None:
        """Blocks all traffic from `sources` to `targets`, but not in the other direction."""
        pairs = [(source, other) for source in sources for other in targets if source != other]
        self._cut(
            pairs,
            (*sources, *targets),
            f"all packets from {' '.join(sources)} to {' '.join(targets)} are dropped",
        )
        with self.journal.lock:
            self.phases.cut(sources, targets)

    def heal(self) -> None:
        """Removes all partitions and impairments."""
        self._segment.heal()
        with self.journal.lock:
            self.phases.heal()
        self.journal.end("cut")
        self.journal.end("slow")
        self._fast_polling_until = time.monotonic() + FAST_POLLING_S
        if self._hosts:
            self._observe()

    def impair(
        self, at: Sequence[str], *, delay_s: float = 0.0, loss: float = 0.0, bytes_per_s: float = 0.0
    ) -> None:
        """Adds delay, packet loss or a bandwidth limit to the links of the given hosts."""
        parts = [f"{1000 * delay_s:g} ms"] if delay_s else []
        parts += [f"{100 * loss:g} % lost"] if loss else []
        parts += [f"{bytes_per_s / 1000:g} kB/s"] if bytes_per_s else []
        self.journal.end("slow", at)
        self.journal.mark("slow", at, ", ".join(parts), lasting=True)
        with self._recording_limitations():
            self._segment.impair(at, delay_s=delay_s, loss=loss, bytes_per_s=bytes_per_s)

    # Host lifecycle and faults

    def join(self, count: int) -> Sequence[str]:
        """Adds hosts whose daemons join through the running ones, and returns their names."""
        running = tuple(
            host.daemon.plan.place.advertise for host in self._hosts.values() if host.daemon.pid is not None
        )
        new_names = []
        for _ in range(count):
            name = self._add_host()
            plan = replace(
                self._copy_first_plan(name), name=name, seeds=(), consensus=0, pools=(), join=running
            )
            self._hosts[name] = Host(name, plan)
            new_names.append(name)
        self.journal.mark("join", new_names, "new daemons")
        self._start(new_names)
        return new_names

    def kill(self, *names: str) -> None:
        """Kills daemons with SIGKILL. Their pods keep running."""
        self._take_down(names, "crash", "kill -9", Host.kill)

    def stop(self, *names: str) -> None:
        """Stops daemons gracefully with SIGTERM."""
        self._take_down(names, "stop", "SIGTERM", self._stop)

    def leave(self, *names: str) -> None:
        """Deletes the hosts' pods, and makes their daemons leave the cluster permanently."""
        self.clients.release(names)
        self._retired.update(names)
        for name in names:
            identity = self._hosts[name].identity
            self._take_down([name], "stop", "told to leave", self._leave)
            self.journal.record(partial(Departed, machine=name, identity=identity))

    def start(self, *names: str) -> None:
        """Restarts the given daemons if they are down, unless they have left the cluster."""
        self._gone.difference_update(names)
        down = [name for name in names if self._hosts[name].daemon.pid is None and name not in self._retired]
        if down:
            self.journal.mark("start", down, "started again")
            self._start(down)

    def power_cut(self, *names: str) -> None:
        """Kills the hosts' daemons and pods. Unlike in a real power failure, unsynced writes survive."""
        self.note_limitation(
            "a power cut kills all processes and pods of a host, but their unsynced writes survive"
        )
        self._take_down(names, "power-cut", "power cut", self.clients.lose_power)

    def lose(self, *names: str) -> None:
        """Powers hosts off permanently, so that `settle` does not restart them."""
        self._take_down(names, "crash", "permanently lost", self.clients.lose_power)
        self._gone.update(names)

    def remove(self, names: Sequence[str], at: str, wait_s: float, *, force: bool = False) -> bool:
        """
        Asks the daemon `at` to remove members, and returns whether it finished within `wait_s`.

        An unfinished removal continues in that daemon.
        """
        self.journal.mark("phase", (at, *names), f"{at} is asked to remove {' '.join(names)}")
        self.journal.record(
            partial(RemovalRequested, identities=tuple(self._hosts[name].identity for name in names))
        )
        deadline = time.monotonic() + wait_s
        survivors: list[str] | None = None
        while True:
            body = {"also": list(names[1:]), "force": force, "survivors": survivors}
            view = self._hosts[at].daemon.ask("POST", f"/v1/peers/{names[0]}/remove", body)
            fenced, removed = ({member["name"] for member in view[part]} for part in ("fenced", "removed"))
            if removed.issuperset(names) and fenced.isdisjoint(names):
                return True
            if view["needs_survivors"]:
                survivors = [name for name in self._hosts if name not in self._gone]
            if time.monotonic() > deadline:
                return False
            self.run(OBSERVE_S)

    def set_zone(self, zone: str, *names: str) -> None:  # noqa: ARG002 - required by Stage
        """Only records a limitation, because these hosts have no zone labels."""
        self.note_limitation("hosts have no zones here")

    def drain(self, *names: str) -> None:
        """Deletes the hosts' pods, which is the closest equivalent of a drain without Kubernetes."""
        self.release(names)

    def delete(self, *names: str) -> None:
        """Powers hosts off permanently, and removes their daemons explicitly because no controller runs."""
        self.note_limitation(
            "hosts are not Kubernetes nodes here, so deleted hosts are removed with a command"
        )
        self.lose(*names)
        self.remove(names, next(name for name in self._hosts if name not in self._gone), 0)

    def use_name(self, name: str, at: str, pool: str = "default") -> bool:  # noqa: ARG002 - required by Stage
        """Only records a limitation and reports success, because these pods have no sticky names."""
        self.note_limitation("pods have no sticky names here")
        return True

    def use_key(self, key: str, at: str) -> None:  # noqa: ARG002 - required by Stage
        """Only records a limitation, because these clients do not use cluster-wide keys."""
        self.note_limitation("clients have no cluster-wide keys here")

    def set_pool(self, name: str, ranges: Sequence[str], at: str) -> None:  # noqa: ARG002 - required by Stage
        """Only records a limitation, because this stage does not change pools."""
        self.note_limitation("pools are not changed here")

    def expect_majority(self) -> None:
        """Only records a limitation, because this stage does not check response times."""
        self.note_limitation("response times are not checked here")

    def slow_down(self, names: Sequence[str], times: float) -> None:  # noqa: ARG002 - required by Stage
        """Only records a limitation, because this stage cannot slow daemons down."""
        self.note_limitation("daemons are not slowed down here")

    def pause(self, *names: str) -> None:
        """Suspends daemons with SIGSTOP."""
        for name in names:
            self._hosts[name].pause()
            self.journal.mark("pause", (name,), "SIGSTOP", lasting=True)
        self.watcher.note_connectivity(self._connectivity())

    def resume(self, *names: str) -> None:
        """Resumes suspended daemons."""
        for name in names:
            self._hosts[name].resume()
            self.journal.end("pause", (name,))

    def snapshot(self, name: str) -> None:
        """Saves a copy of a host's disk and its list of pods, for `roll_back`."""
        self.note_limitation(
            "a snapshot is a copy of the data directory and the spool, taken while the daemon is paused; "
            "when it is restored, pods created since then are gone, and pods deleted since then are "
            "deleted again"
        )
        host = self._hosts[name]
        host.save(self._snapshot_path(name))
        self._snapshot_pods[name] = self.clients.pods_of(host)
        self.journal.mark("disk", (name,), "snapshot")

    def roll_back(self, name: str, *, isolated: bool = False, apart: bool = False) -> None:
        """Restores a host from its snapshot, and restarts its daemon."""
        self._take_down(
            (name,), "disk", "rolled back", partial(self.clients.roll_back, pods=self._snapshot_pods[name])
        )
        self._hosts[name].restore(self._snapshot_path(name))
        self._rolled_back = True
        self.journal.record(partial(RecordsLost, machine=name, older=True, isolated=isolated or apart))
        self._start((name,))

    def clone(self, name: str) -> str:
        """Starts a new host from a copy of an existing host's disk, and returns the new host's name."""
        original, copy = self._hosts[name], self._add_host()
        source = self._setting.directory / f"{copy}.image"
        original.save(source)
        # A disk image includes the configuration, so the clone has the same daemon name at a new address.
        self._hosts[copy] = Host(copy, replace(self._copy_first_plan(copy), name=original.daemon.plan.name))
        self._hosts[copy].restore(source)
        self.journal.mark("join", (copy,), f"a copy of {name}")
        self._start((copy,))
        return copy

    def scrap(self, name: str) -> None:
        """Kills a host's daemon permanently."""
        self._gone.add(name)
        self.kill(name)

    # Conflicts

    def used_twice(self) -> int:
        """Returns the number of duplicate IPs that the daemons report, summed over all daemons."""
        return sum(view.duplicates for view in self._observe().values())

    def unreachable(self, at: str) -> int:
        """Returns the number of addresses whose owner the daemon `at` cannot reach."""
        return self._observe()[at].unreachable

    # Encryption keys

    def set_keys(self, at: Sequence[str], *keys: Key) -> None:
        """Replaces the encryption keys on the given hosts. The scenario must define a `KEYRING`."""
        self.journal.mark("phase", at, f"keys {', '.join(key.id for key in keys)}")
        for name in at:
            daemon = self._hosts[name].daemon
            assert daemon.plan.keyring is not None, "the scenario has a KEYRING"
            KeyringFile(daemon.plan.keyring).write(KeyRing(keys))
            if daemon.pid is not None:
                daemon.ask("POST", "/v1/keyring/reload")

    # Checks

    def reported(self, events: Collection[str]) -> int:
        """
        Counts the log entries for the given events.

        This is a lower bound, because a daemon logs the first occurrence of an event but not every repeat.
        """
        count = 0
        for host in self._hosts.values():
            lines = host.daemon.log_tail(LOG_LINES_MAX).splitlines()
            count += sum(f'"event": "{event}"' in line for line in lines for event in events)
        return count

    def processor_s(self) -> float:
        """Returns the CPU time used by the daemon processes that are currently running, in seconds."""
        return sum(host.daemon.cpu_s for host in self._hosts.values() if host.daemon.pid)

    def claim(self, text: str, held: object) -> None:
        """Records one of the scenario's assertions, which is a violation if `held` is false."""
        self.journal.mark("phase", (), text if held else f"NOT: {text}")
        if not held:
            self.journal.report_violation("claim", text)

    def settle(self) -> None:
        """Ends all faults and waits for convergence. Records a violation if that takes too long."""
        self.heal()
        self.resume(*(name for name, host in self._hosts.items() if host.paused))
        self.start(*(name for name in self._hosts if name not in self._gone))
        self.journal.mark("phase", (), "all faults are healed")
        try:
            wait_until(
                lambda: self._problems(self._observe()),
                accept=operator.not_,
                timeout_s=SETTLE_S,
                pause_s=OBSERVE_FAST_S,
            )
        except WaitTimeoutError as error:
            text = f"no convergence within {SETTLE_S:g} s after healing: {'; '.join(error.last)}"
            self.journal.report_violation("convergence", text)

    def judge(self) -> None:
        """
        Runs the final checks for leaked allocations and lost addresses.

        Once the cluster has settled, all pods are deleted, after which no daemon may have any allocation
        left. When the cooldowns have expired, it must be possible to allocate every address again.
        """
        self.load(0.0, 0.0)
        with self.journal.lock:
            self.phases.begin_final_check()
        self.settle()
        self.clients.finish_calls()
        self.clients.release(())
        self.run(self._setting.rest_s)
        views = self._observe(settled=True)
        for name, view in views.items():
            if view.keys:
                self.journal.report_violation(
                    "durability", f"{name} has keys that no client uses: {sorted(view.keys)[:5]}"
                )
        if self.pool_size <= DRAIN_MAX:
            remaining = [name for name in self._hosts if name not in self._gone | self._retired]
            expected = self.pool_size - self._count_stranded(views)
            allocated = self.burst(self.pool_size, remaining)
            if allocated != expected:
                text = f"{allocated} of {expected} addresses could be allocated at the end"
                self.journal.report_violation("coverage", text)
        self._observe()

    def _count_stranded(self, views: Mapping[str, View]) -> int:
        """Counts the addresses of a rolled-back identity, which are unusable until an operator removes it."""
        return max((view.unreachable for view in views.values()), default=0) if self._rolled_back else 0

    def note_limitation(self, message: str) -> None:
        """Records a limitation: something that this stage cannot do, or can only approximate."""
        self.unavailable.setdefault(message)

    # Helpers

    def _observe(self, *, settled: bool = False) -> dict[str, View]:
        self._observed_at = time.monotonic()
        for text in self.clients.mismatched_pods():
            self.journal.report_violation("uniqueness", text)
        for name, host in self._hosts.items():
            if host.expected and host.daemon.pid is None:
                last_line = host.daemon.log_tail(1)
                self.journal.report_violation(
                    "node", f"the daemon of {name} exited unexpectedly; its last log line was: {last_line}"
                )
                self.journal.record(partial(DaemonExited, machine=name))
                host.expected = False
        reach = self._connectivity()
        views = self.watcher.observe(reach, settled=settled)
        with self.journal.lock:
            self.phases.compare(views, reach)
        return views

    def _problems(self, views: dict[str, View]) -> list[str]:
        """Returns the reasons why the cluster does not count as converged yet."""
        wanted = [name for name in self._hosts if name not in self._gone | self._retired]
        silent = [f"{name} does not respond" for name in wanted if name not in views]
        return [*silent, *disagreements(views)]

    def _connectivity(self) -> Reach:
        """Returns, for each running host, the running hosts that it can reach in both directions."""
        running = [name for name, host in self._hosts.items() if host.running]
        cuts = self._segment.cuts
        return {
            name: frozenset(
                other for other in running if (name, other) not in cuts and (other, name) not in cuts
            )
            for name in running
        }

    def _cut(self, pairs: Iterable[tuple[str, str]], machines: Sequence[str], text: str) -> None:
        self.journal.mark("cut", machines, text, lasting=True)
        with self._recording_limitations():
            self._segment.cut(pairs)
        self.watcher.note_connectivity(self._connectivity())

    def _take_down(
        self, names: Sequence[str], kind: str, text: str, action: Callable[[Host], object]
    ) -> None:
        """Stops the running daemons among `names` by calling `action`, and records that they are down."""
        running = [name for name in names if self._hosts[name].daemon.pid is not None]
        if running:
            self.journal.mark(kind, running, text)
        for name in running:
            self.journal.end("pause", (name,))
            action(self._hosts[name])
            self.journal.record(partial(DaemonExited, machine=name))
        self.watcher.note_connectivity(self._connectivity())

    def _stop(self, host: Host) -> None:
        try:
            host.stop()
        except DaemonError as error:
            self.journal.report_violation("claim", str(error).partition(";")[0])

    def _leave(self, host: Host) -> None:
        try:
            host.leave()
        except DaemonError as error:
            self.journal.report_violation("claim", str(error).partition(";")[0])

    def _start(self, names: Sequence[str]) -> None:
        for name in names:
            self._hosts[name].start()
        deadline = time.monotonic() + START_S
        for name in names:
            host = self._hosts[name]
            self._wait_serving(host, deadline)
            self.clients.power_on(host)

    def _wait_serving(self, host: Host, deadline: float) -> None:
        """Waits until a daemon is ready or the deadline passes. It may be waiting for other daemons."""
        while time.monotonic() < deadline and host.daemon.pid is not None:
            try:
                host.daemon.ask("GET", "/readyz")
            except (HttpError, OSError):
                if time.monotonic() > self._observed_at + OBSERVE_S:
                    self._observe()
                time.sleep(0.05)
            else:
                return

    def _add_host(self) -> str:
        """Connects a new host to the network, and returns its name."""
        number = len(self._segment.names) + 1
        name = f"n{number}"
        self._segment.add_host(name, f"{_NETWORK + number}/16")
        return name

    def _copy_first_plan(self, name: str) -> DaemonPlan:
        """Returns a copy of the first daemon's plan, with the directory, address and keys of another host."""
        first = next(iter(self._hosts.values())).daemon.plan
        ring = None if first.keyring is None else KeyringFile(first.keyring).read()
        return replace(
            first,
            directory=self._setting.directory / name,
            place=self._segment.lab.place(name),
            keyring=self._write_keyring(name, ring),
        )

    def _write_keyring(self, name: str, ring: KeyRing | None) -> Path | None:
        """Writes a host's keyring file and returns its path, or returns None if there are no keys."""
        if ring is None:
            return None
        path = self._setting.directory / f"{name}.keys"
        KeyringFile(path).write(ring)
        return path

    def _snapshot_path(self, name: str) -> Path:
        return self._setting.directory / f"{name}.snapshot"

    @contextmanager
    def _recording_limitations(self) -> Iterator[None]:
        """Records an `UnsupportedError` from the `with` block as a limitation, instead of raising it."""
        try:
            yield
        except UnsupportedError as error:
            self.note_limitation(str(error))
