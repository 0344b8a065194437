"""
Generates client load on real hosts by acting as their container runtimes.

Each test pod gets addresses from a CNI ADD, holds them for a random time, and releases them with a DEL.
Before a DEL, the runtime calls CHECK to find out whether the daemon still has the allocation.

Every ADD and DEL is recorded in the journal as two facts for the invariant checkers. `KeyRequested` precedes
the call. It is followed by `KeyAllocated` for an allocation, `KeyReleased` for a release, `Refused` for a
rejection, or `Abandoned` if the outcome is unknown.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from heapq import heappop, heappush
from itertools import count
from random import Random

from cni.codes import Code
from ring.address import Range, parse_address
from simulations.simulator.facts import Abandoned, KeyAllocated, KeyReleased, KeyRequested, PowerLost, Refused
from simulations.simulator.workloads.pods import TICK_S, Pods
from simulations.testbeds.hosts.conflist import PluginError
from simulations.testbeds.hosts.host import Host, Pod, addresses_in
from simulations.testbeds.hosts.journal import Journal
from simulations.testbeds.hosts.namespaces import Lab
from weaveipam.core.protocol.requests import Reason
from weaveipam.core.protocol.values import DEFAULT_NETWORK, RingId

WORKERS = 24
"""The maximum number of concurrent calls. A scheduled ADD is skipped while all workers are busy."""

REPEAT_SHARE = 0.05
"""The fraction of ADDs that are repeated, as if the runtime had missed the response."""

CONNECTED_PODS_MAX = 6
"""The maximum number of pods that get a real namespace and a bridge port, which makes their calls slow."""

DELETE_ATTEMPTS_MAX = 3
"""
The maximum number of attempts to delete a pod.

A DEL succeeds even without a daemon, so it only fails if the plugin itself is killed.
"""

_REASONS = {
    Code.EXHAUSTED: Reason.EXHAUSTED,
    Code.IN_USE: Reason.IN_USE,
    Code.NOT_OWNER: Reason.NOT_OWNER,
    Code.CONFLICT: Reason.CONFLICT,
    Code.BAD_CONFIG: Reason.INVALID,
}
"""
The CNI error codes that guarantee that nothing was allocated. After any other code, the outcome is unknown.
"""

_ALLOCATION_MISSING = frozenset({Code.NOTHING_HELD, Code.DIFFERENT})
"""The CHECK error codes that mean that the daemon no longer has the pod's allocation."""

Addresses = tuple[tuple[RingId, Range], ...]


@dataclass(frozen=True, slots=True)
class _Demand:
    """The current load: the rate of ADDs, the mean pod lifetime, and the target hosts (empty for all)."""

    adds_per_s: float = 0.0
    hold_s: float = 0.0
    hosts: tuple[str, ...] = ()


class Clients:
    """The container runtimes of all hosts. Their threads run from construction until `close`."""

    def __init__(self, hosts: dict[str, Host], journal: Journal, rng: Random, lab: Lab | None = None) -> None:
        """
        Starts the threads, initially without any load.

        Args:
            hosts: The hosts, keyed by name. The caller may add more later.
            journal: The journal that records every call.
            rng: The random number generator that chooses the host and time of each call.
            lab: The network in which to create pod namespaces. If it is None, pods only get addresses.
        """
        self._hosts = hosts
        self._journal = journal
        self._rng = rng
        self._lab = lab
        self._demand = _Demand()
        self._next_add_at = self._next_tick_at = 0.0
        self._population: Pods | None = None
        self._pods: dict[str, tuple[Host, Pod]] = {}
        """The pods that hold addresses, each with its host, keyed by container ID."""
        self._deletions: list[tuple[float, str]] = []
        """A heap of scheduled deletions, as (time, container ID) pairs."""
        self._numbers = count(1)
        self._connected_count = 0
        self._busy_count = 0
        self._closing = False
        self._changed = threading.Condition(journal.lock)
        self._workers = ThreadPoolExecutor(WORKERS, "runtime")
        self._thread = threading.Thread(target=self._run, name="clients", daemon=True)
        self._thread.start()

    def load(self, adds_per_s: float, hold_s: float, at: Sequence[str]) -> None:
        """Sets the rate of new pods, their mean lifetime, and the hosts to use (all if `at` is empty)."""
        with self._changed:
            self._demand = _Demand(adds_per_s, hold_s, tuple(at))
            self._schedule_next_add()
            self._changed.notify_all()

    def burst(self, number: int, at: Sequence[str]) -> int:
        """
        Adds pods concurrently, and returns how many of them got an address.

        The pods are spread over the hosts in `at` whose daemon is up, and keep their addresses until
        `release`.
        """
        up = [self._hosts[name] for name in at if self._hosts[name].daemon.pid is not None]
        hosts = [up[turn % len(up)] for turn in range(number if up else 0)]
        return sum(self._workers.map(partial(self._add, hold_s=None), hosts))

    def release(self, at: Sequence[str]) -> None:
        """Deletes all pods on the given hosts, or on all hosts if `at` is empty, and waits for the result."""
        with self._changed:
            names = [container for container, (host, _) in self._pods.items() if not at or host.name in at]
        list(self._workers.map(self._delete, names))

    def create_pods(self, rng: Random) -> Pods:
        """Returns an empty population of pods, which follows its schedule from now on."""
        with self._changed:
            self._population = Pods(self, lambda: self._journal.now, rng, self._changed)
            self._changed.notify_all()
            return self._population

    def add_pod(self, node: str, pod: str, done: Callable[[bool], None]) -> None:
        """Runs one ADD for a member of `Pods`, which does its own retries. See `pods.Runtime`."""

        def add(host: Host, new: Pod) -> None:
            is_served = self._run_add(host, new, host.power_failure_count)
            with self._changed:
                if is_served:
                    self._pods[pod] = host, new
                done(is_served)

        self._submit(add, self._hosts[node], Pod(pod, None))

    def delete_pod(self, pod: str) -> None:
        """Runs DEL for a member of `Pods`."""
        self._submit(self._delete, pod)

    def lose_power(self, host: Host) -> None:
        """Simulates a power failure, which kills the host's processes and pods."""
        host.lose_power()
        with self._changed:
            self._journal.record(partial(PowerLost, machine=host.name))
            for pod in self.pods_of(host):
                self._forget_lost_pod(host, pod)

    def roll_back(self, host: Host, pods: Sequence[Pod]) -> None:
        """Kills the host's processes, and discards the pods that are not in its snapshot, `pods`."""
        host.lose_power()
        with self._changed:
            known = {pod.container for pod in pods}
            for pod in self.pods_of(host):
                if pod.container not in known:
                    number = self._record_request(host, pod, is_allocation=False)
                    self._journal.record(partial(Abandoned, request_id=number))
                    self._forget_lost_pod(host, pod)
            host.lost = [pod for pod in pods if pod.container not in self._pods]

    def power_on(self, host: Host) -> None:
        """Schedules DELs for the pods that the host lost. Call it after restarting the host's daemon."""
        lost, host.lost = host.lost, []
        for pod in lost:
            self._submit(self._run_del, host, pod)

    def pods_of(self, host: Host) -> list[Pod]:
        """Returns the pods that currently hold addresses on a host."""
        with self._changed:
            return [pod for other, pod in self._pods.values() if other is host]

    def mismatched_pods(self) -> list[str]:
        """Returns a message for each pod whose interface has different addresses than its ADD result."""
        with self._changed:
            pods = [(pod, pod.namespace) for _, pod in self._pods.values() if pod.namespace is not None]
        found = []
        for pod, namespace in pods:
            with suppress(OSError):  # the pod has just been removed
                found.append((pod, addresses_in(namespace)))
        with self._changed:  # ignore pods that are being deleted, whose addresses are unpredictable
            return [
                f"{pod.container} holds {addresses}, but received {pod.addresses}"
                for pod, addresses in found
                if pod.container in self._pods and addresses != tuple(sorted(pod.addresses))
            ]

    def finish_calls(self) -> None:
        """Waits until no scheduled call is in progress."""
        with self._changed:
            self._changed.wait_for(lambda: not self._busy_count)

    def stop(self) -> None:
        """Prevents any further calls from starting."""
        with self._changed:
            self._closing = True
            self._changed.notify_all()

    def close(self) -> None:
        """Prevents any further calls from starting, and waits for those in progress."""
        self.stop()
        self._thread.join()
        self._workers.shutdown(cancel_futures=True)

    # Scheduling

    def _run(self) -> None:
        while True:
            with self._changed:
                while not self._closing and self._wait_s() > 0:
                    self._changed.wait(min(self._wait_s(), threading.TIMEOUT_MAX))
                if self._closing:
                    return
                self._start_due_calls()

    def _wait_s(self) -> float:
        """Returns the seconds until the next call is due, or infinity if none is scheduled."""
        due = [self._deletions[0][0]] if self._deletions else []
        if self._demand.adds_per_s:
            due.append(self._next_add_at)
        if self._population is not None:
            due.append(self._next_tick_at)
        return min(due, default=float("inf")) - self._journal.now

    def _start_due_calls(self) -> None:
        """Starts every call that is due."""
        now = self._journal.now
        if self._population is not None:
            self._next_tick_at = now + TICK_S
            self._population.advance()
        while self._deletions and self._deletions[0][0] <= now:
            self._submit(self._delete, heappop(self._deletions)[1])
        if self._demand.adds_per_s and self._next_add_at <= now:
            self._schedule_next_add()
            names = self._demand.hosts or tuple(self._hosts)
            hosts = [self._hosts[name] for name in names if self._hosts[name].running]
            if hosts and self._busy_count < WORKERS:
                hold_s = self._rng.expovariate(1 / max(self._demand.hold_s, 1e-3))
                self._submit(self._add, self._rng.choice(hosts), hold_s)

    def _schedule_next_add(self) -> None:
        if self._demand.adds_per_s:
            self._next_add_at = self._journal.now + self._rng.expovariate(self._demand.adds_per_s)

    def _submit(self, job: Callable[..., object], *args: object) -> None:
        with self._changed:
            if self._closing:
                return
            self._busy_count += 1
            self._workers.submit(job, *args).add_done_callback(self._on_call_done)

    def _on_call_done(self, job: Future[object]) -> None:
        with self._changed:
            self._busy_count -= 1
            self._changed.notify_all()
        error = None if job.cancelled() else job.exception()
        if error is not None and not self._closing:
            self._journal.report_violation("claim", f"the CNI plugin returned: {error!r}")

    # CNI calls

    def _add(self, host: Host, hold_s: float | None) -> bool:
        """
        Adds a pod, and returns whether it got an address.

        The pod is deleted after `hold_s` seconds. If `hold_s` is None, it stays until `release`.
        """
        pod, power_failures = self._make_pod(may_connect=hold_s is not None), host.power_failure_count
        if not self._run_add(host, pod, power_failures):
            return False
        if pod.namespace is None and self._rng.random() < REPEAT_SHARE:
            self._run_add(host, pod, power_failures)
        with self._changed:
            is_alive = host.power_failure_count == power_failures
            if is_alive:
                self._pods[pod.container] = host, pod
                if hold_s is not None:
                    heappush(self._deletions, (self._journal.now + hold_s, pod.container))
                    self._changed.notify_all()
        if not is_alive:
            self._run_del(host, pod)
        return is_alive

    def _make_pod(self, *, may_connect: bool) -> Pod:
        container = f"pod{next(self._numbers)}"
        with self._changed:
            if (
                self._lab is None
                or not may_connect
                or self._connected_count >= CONNECTED_PODS_MAX
                or self._closing
            ):
                return Pod(container, None)
            self._connected_count += 1
        return Pod(container, self._lab.add_pod())

    def _remove_namespace(self, pod: Pod) -> None:
        """Removes a pod's network namespace, if it has one."""
        if pod.namespace is not None and self._lab is not None:
            with self._changed:
                self._connected_count -= 1
            self._lab.remove_pod(pod.namespace)
            pod.namespace = None

    def _forget_lost_pod(self, host: Host, pod: Pod) -> None:
        """Forgets a pod that died without a DEL, and queues it for deletion after the next power-on."""
        del self._pods[pod.container]
        self._remove_namespace(pod)
        host.lost.append(pod)

    def _run_add(self, host: Host, pod: Pod, power_failures: int) -> bool:
        """
        Runs ADD for a pod, records the outcome, and returns whether the pod now holds addresses.

        The result is discarded if the host has lost power since its `power_failure_count` was
        `power_failures`.
        """
        number = self._record_request(host, pod, is_allocation=True)
        try:
            host.add(pod)
        except PluginError as error:
            reason = _REASONS.get(Code(error.code)) if error.code in set(Code) else None
            self._handle_failed_add(host, pod, number, reason, str(error))
            return False
        addresses = _parse_addresses(pod.addresses)
        with self._changed:
            is_alive = host.power_failure_count == power_failures
            if is_alive:
                self._journal.record(
                    partial(KeyAllocated, request_id=number, addresses=addresses, immediate=False)
                )
            else:  # the host lost power during the call, so the pod is gone
                self._journal.record(partial(Abandoned, request_id=number, by_client=True))
        if not is_alive:
            self._run_del(host, pod)
        return is_alive

    def _handle_failed_add(
        self, host: Host, pod: Pod, number: int, reason: Reason | None, detail: str
    ) -> None:
        with self._changed:
            self._journal.failures[str(reason or "no-answer")] += 1
            if reason is None:
                self._journal.record(partial(Abandoned, request_id=number))
            else:
                self._journal.record(partial(Refused, request_id=number, reason=str(reason), detail=detail))
        if reason is None:  # the ADD may have allocated something, so a runtime must send a DEL
            self._run_del(host, pod)
        else:
            self._remove_namespace(pod)

    def _delete(self, container: str) -> None:
        with self._changed:
            found = self._pods.pop(container, None)
        if found is None:  # another call has deleted the pod, or it died with its host
            return
        host, pod = found
        self._run_del(host, pod, checked=True)

    def _run_del(self, host: Host, pod: Pod, *, checked: bool = False) -> None:
        """Runs DEL for a pod. If `checked` is true, first asks whether the allocation still exists."""
        confirmed = self._run_check(host, pod) if checked else None
        for _ in range(DELETE_ATTEMPTS_MAX):
            number = self._record_request(host, pod, is_allocation=False)
            try:
                host.delete(pod)
            except PluginError:  # the plugin was killed by a power failure, so retry
                self._journal.record(partial(Abandoned, request_id=number))
                continue
            if confirmed is None:
                self._journal.record(partial(Abandoned, request_id=number))
            else:
                self._journal.record(partial(KeyReleased, request_id=number, addresses=confirmed))
            break
        self._remove_namespace(pod)

    def _run_check(self, host: Host, pod: Pod) -> Addresses | None:
        """
        Runs CHECK, and returns the addresses that the daemon confirms.

        The result is empty if the daemon no longer has the allocation, and None if it did not respond.
        """
        if not host.running:
            return None
        try:
            host.check(pod)
        except PluginError as error:
            return () if error.code in _ALLOCATION_MISSING else None
        return _parse_addresses(pod.addresses)

    def _record_request(self, host: Host, pod: Pod, *, is_allocation: bool) -> int:
        """Records the start of an ADD (if `is_allocation` is true) or a DEL, and returns its number."""
        number, key = self._journal.next_request(), host.key(pod)
        self._journal.record(
            partial(
                KeyRequested,
                request_id=number,
                machine=host.name,
                identity=host.identity,
                key=key,
                is_allocation=is_allocation,
            )
        )
        return number


def _parse_addresses(texts: Sequence[str]) -> Addresses:
    found = []
    for text in texts:
        family, address = parse_address(text)
        found.append((RingId(DEFAULT_NETWORK, family), Range(address, address + 1)))
    return tuple(found)
