"""
A simulated host with its clocks, its disk and its daemon, which runs the production `Node`.

A node performs no I/O. It returns *effects*, such as writes, packets and responses, which the machine
performs on its simulated disk and network.

`Machine` follows the same contract as `weaveipam.daemon.driver`: inputs are processed in batches, all writes
of a batch form one commit, and no packet or response of the batch is sent before that commit has finished. A
`stepwise` machine instead performs one effect at a time. The contract allows that too, and it lets a fault
kill the daemon between any two effects.

*Virtual time* is the time of the whole simulation. *Local time* is the reading of this machine's monotonic
clock, which can drift and jump, and is the only time that the node sees.
"""

from __future__ import annotations

import math
import traceback
from collections import Counter, deque
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from random import Random
from typing import NamedTuple, ParamSpec, TypeAlias, TypeVar

from ring.ring import Peer
from simulations.simulator.world.clock import Clock
from simulations.simulator.world.cpu_cost import Processor
from simulations.simulator.world.disk import Disk
from simulations.simulator.world.memory import Memory, RecordedNode
from simulations.simulator.world.network import Network, Port
from simulations.simulator.world.timeline import Timeline
from simulations.simulator.world.trace import Trace
from weaveipam.core.gossip.seal import SESSION_BYTES
from weaveipam.core.node.node import Node
from weaveipam.core.protocol.effects import (
    Durability,
    Effect,
    HangUp,
    NoteHistory,
    Notify,
    Persist,
    Reply,
    Report,
    Restart,
    Send,
    Stop,
)
from weaveipam.core.protocol.keyring import KeyRing
from weaveipam.core.protocol.notifications import Ready
from weaveipam.core.protocol.records import (
    ConfigRecord,
    Cooling,
    Identity,
    Leased,
    Leaving,
    Left,
    Owned,
    PendingGrant,
    Record,
    RollbackMark,
)
from weaveipam.core.protocol.requests import Reason, Refusal, Request, Response
from weaveipam.core.protocol.requests.history import ReadHistory
from weaveipam.core.protocol.values import Endpoint
from weaveipam.core.settings import NodeSettings
from weaveipam.daemon.driver import StateMachine
from weaveipam.daemon.transport.inbox import PACKETS_PER_BATCH_MAX, Inbox
from weaveipam.errors import StorageError

Inputs = ParamSpec("Inputs")
Result = TypeVar("Result")

WAKES_MAX = 500
"""The most wake-ups allowed at one instant. Any more indicate a timer that is always due."""
REQUESTS_MAX = 256
"""The most requests in one batch, as in the real driver."""

Callback: TypeAlias = Callable[["RequestResult | None"], None]
"""A callback that is called once, with the result of a request or with None if the daemon has exited."""


Restore: TypeAlias = Callable[[Peer, NodeSettings, Random, Sequence[Record], float], StateMachine]
"""A factory with the signature of `Node.restore`."""


MORTALITY_BOOST = 40
"""
The factor by which a daemon is more likely to be killed just before a write that follows an output.

That is where the order of the node's effects matters most.
"""


class NodeError(Exception):
    """A bug in the node: it raised an exception, or its timer is always due."""


class RequestResult:
    """A daemon's response, together with details of how the request was served."""

    __slots__ = ("free_before", "immediate", "response")

    def __init__(self, response: Response, *, immediate: bool, free_before: int | None) -> None:
        self.response = response
        self.immediate = immediate
        """Whether the node responded in the call that submitted the request, without waiting."""
        self.free_before = free_before
        """The result of `Machine.measure` just before the request was submitted to the node."""


class MemorySnapshot(NamedTuple):
    """What a snapshot with memory contains besides the disk."""

    memory: Memory
    local_now: float
    boots: int


class _PendingRequest:
    """A request whose client is waiting for the response."""

    __slots__ = ("callback", "free_before", "is_submitted", "request")

    def __init__(self, request: Request, callback: Callback) -> None:
        self.request = request
        self.callback = callback
        self.is_submitted = False
        """Whether the request was submitted to the node, which did not respond immediately."""
        self.free_before: int | None = None


class Machine:
    """A simulated host. Its daemon runs from `start` until `kill`, `stop`, `lose_power` or a disk failure."""

    def __init__(  # noqa: PLR0915 - it only declares the attributes
        self,
        name: str,
        settings: NodeSettings,
        timeline: Timeline,
        network: Network,
        trace: Trace,
        seed: str,
        restore: Restore = Node.restore,
    ) -> None:
        self.name = name
        self.settings = settings
        """The settings for the daemon's next start. Each start adds a new random session."""
        self.seed = seed
        self.clock = Clock(timeline, offset_s=Random(f"{seed}/clock").uniform(10.0, 1e5))
        self.disk = Disk(Random(f"{seed}/disk"))
        self.node: StateMachine | None = None
        self.identity = Peer(name, 0)
        """The daemon's latest identity."""
        self.identity_count = 0
        """The number of identities that the daemon has had."""
        self.has_uncounted_allocation = False
        """Whether peers could miss a rollback, as they have not been told of the latest allocation."""
        self._boots, self.paused = 1, False
        self.stepwise = False
        """Whether effects are performed one at a time, instead of in batches with a group commit."""
        self.mortality = 0.0
        """The probability that the daemon is killed before any given effect."""
        self.processor = Processor()
        self.reports: Counter[str] = Counter()
        """The number of times that each event was reported on this machine, across restarts."""
        self.on_report: Callable[[Machine, Report], None] = lambda _machine, _report: None
        self.on_ownership: Callable[[Machine], None] = lambda _machine: None
        """Called when the daemon becomes ready, and after each commit that changes owners or pools."""
        self.on_left: Callable[[Machine], None] = lambda _machine: None
        """Called, possibly more than once, when the disk records that the daemon has left the cluster."""
        self.on_end: Callable[[Machine, str], None] = lambda _machine, _reason: None
        """Called with the reason when the daemon's process exits."""
        self.on_history: Callable[[Machine, NoteHistory | ReadHistory], None] = lambda _machine, _effect: None
        """Called to perform the effects that write or read the allocation history."""
        self.measure: Callable[[Machine, Request], int | None] = lambda _machine, _request: None
        """Called before each request. Returns how many free addresses could serve it, or None if unknown."""
        self._restore = restore
        self._timeline = timeline
        self._network = network
        self._trace = trace
        self._port: Port | None = None
        self._rng = Random(f"{seed}/machine")
        self._starts = 0
        """
        Incremented on every start, exit and new identity, which invalidates the events scheduled before.
        """
        self._packets = Inbox(clock=self.clock.read)
        self._leftover_effects: list[Effect] = []
        """What the node did in response to `show`, apart from its reply. The next batch performs it."""
        # The queued request IDs, each with True for a new request or False for a cancellation.
        self._requests: deque[tuple[int, bool]] = deque()
        self._pending: dict[int, _PendingRequest] = {}
        self._busy = False
        """Whether the daemon is waiting for a commit, or is spending the CPU time of a batch."""
        # The action that became due while the process was paused, and that runs when it resumes.
        self._deferred_action: Callable[[], None] | None = None
        # The local time of the node's last input. `show` reuses it, because a later time could cause effects.
        self._local_now = -math.inf
        # The virtual time of the scheduled wake-up, or infinity if there is none.
        self._armed_at = math.inf
        # The local time of the node's next deadline. Only an input can change it.
        self._wake_at = math.inf
        # The local time of the latest wake-up, and the number of wake-ups at that instant.
        self._wakes = (-math.inf, 0)

    # Starting and stopping

    @property
    def running(self) -> bool:
        """Whether the daemon's process exists. It may be paused."""
        return self.node is not None

    @property
    def idle(self) -> bool:
        """Whether the daemon can be queried: it is running, and its state is complete and committed."""
        return self.node is not None and not self._busy and not self._is_adopting

    @property
    def _is_adopting(self) -> bool:
        """Whether the node is still taking over allocations from another member, and so cannot list them."""
        return isinstance(self.node, Node) and self.node.is_adopting

    @property
    def boot(self) -> str:
        """The ID of the host's current boot."""
        return f"{self.name}/{self._boots}"

    @property
    def starts_count(self) -> int:
        """A counter that changes whenever the daemon starts, exits or takes a new identity."""
        return self._starts

    @property
    def incarnation_now(self) -> int:
        """The host's wall-clock time as an incarnation number, without the random bits."""
        # Microseconds, shifted to leave room for the ten random bits that `start` adds.
        return int(self.clock.wall() * 1e6) << 10

    def start(self) -> None:
        """Starts the daemon from its disk. If the disk is empty, the daemon gets a new identity."""
        assert self.node is None, f"{self.name} is already running"
        opened = self.disk.open()
        identity = next((record.peer for record in opened.records if isinstance(record, Identity)), None)
        if any(isinstance(record, Left) and record.peer == self.identity for record in opened.records):
            self.on_left(self)
        if identity is None:
            identity = Peer(self.name, self.incarnation_now | self._rng.getrandbits(10))
            try:
                self.disk.write([Persist((Identity(identity),), (), Durability.HOST)])
            except StorageError:
                self.disk.die()
                self._trace.note(self.name, "unstarted", "the disk is full")
                return
            self.identity_count += 1
            self.reports["second-life"] += self.identity_count > 1
        self.reports["restart-with-grant"] += any(
            isinstance(record, PendingGrant) for record in opened.records
        )
        self.reports["restart-with-resting"] += any(isinstance(record, Cooling) for record in opened.records)
        self.reports["restart-leaving"] += any(isinstance(record, Leaving) for record in opened.records)
        self._starts += 1
        self._trace.note(self.name, "start", f"{identity} {len(opened.records)} {opened.damage}")
        self._local_now = self.clock.read()
        self._port = self._network.attach(self.name, self.settings.endpoint, self.deliver)
        self._make_node(identity, opened.records, self.settings.keyring)
        self._process_inputs()

    def _make_node(self, identity: Peer, records: Sequence[Record], keyring: KeyRing) -> None:
        self.identity = identity
        rng = Random(f"{self.seed}/{self._starts}")
        session = Random(f"{self.seed}/{self._starts}/session").randbytes(SESSION_BYTES)
        allocation = replace(self.settings.allocation, boot=self.boot)
        settings = replace(self.settings, allocation=allocation, session=session, keyring=keyring)
        self.node = self._call(self._restore, identity, settings, rng, records, self._local_now)
        self._wake_at = self.node.wake_at

    def _restart(self, effect: Restart) -> None:
        """Replaces the node with one that has a new identity, while the process keeps running."""
        records = self.disk.read()
        identity = next(record.peer for record in records if isinstance(record, Identity))
        self._starts += 1
        self._armed_at = math.inf
        self._trace.note(self.name, "restart", f"{identity} {len(records)}")
        self.identity_count += 1
        self._make_node(identity, records, effect.keyring)
        for request_id in [number for number, pending in self._pending.items() if pending.is_submitted]:
            self._timeline.after(0.0, self._pending.pop(request_id).callback, None)
        # A new node adds the effects of its start to its first input, which must therefore not be a `show`.
        self._timeline.after(0.0, self.on_ownership, self)

    def kill(self, reason: str = "killed") -> None:
        """Kills the daemon, like `kill -9`. Does nothing if the daemon is not running."""
        if self.node is not None:
            self._terminate(reason)
            self.disk.die()

    def stop(self) -> None:
        """
        Stops the daemon, like SIGTERM: it processes its queued inputs and closes its store.

        The daemon is killed instead if it is paused, or if it would have to wait for its disk or its CPU.
        """
        if self.node is None:
            return
        if self._busy or self.paused:
            self.kill("killed, as it did not stop in time")
            return
        self._process_inputs()
        if self._busy:
            self.kill("killed, as it did not stop in time")
        elif self.node is not None:
            self._exit("stopped")

    def _exit(self, reason: str) -> None:
        if self._port is not None:
            self._port.close()
        self._terminate(reason)
        self.disk.close()

    def lose_power(self) -> None:
        """Powers off the whole host immediately, so that its kernel does not even reset connections."""
        if self._port is not None:
            self._port.abort(silent=True)
        self._terminate("lost its power")
        self.disk.lose_power()
        self._boots += 1

    @property
    def is_at_rest(self) -> bool:
        """Whether the daemon is `idle`, and has no effect left to perform, so that its disk is complete."""
        return self.idle and not self._leftover_effects

    def snapshot_memory(self) -> MemorySnapshot:
        """Returns a snapshot of the host's memory. The daemon must be a `RecordedNode`, and at rest."""
        assert isinstance(self.node, RecordedNode)
        assert self.is_at_rest
        return MemorySnapshot(self.node.snapshot(), max(self._local_now, self.clock.read()), self._boots)

    def load_memory(self, snapshot: MemorySnapshot) -> None:
        """Loads a snapshot into a host that is off, and has that snapshot's disk. Call `resume` next."""
        assert self.node is None, f"{self.name} is running"
        self.disk.open()
        self._starts += 1
        self._boots, self._local_now = snapshot.boots, snapshot.local_now
        self.clock.revert(snapshot.local_now)
        self.node = node = self._call(snapshot.memory.resume, f"{self.seed}/{self._starts}/entropy")
        self.identity, self._wake_at, self.paused = node.me, node.wake_at, True
        self._trace.note(self.name, "revert", str(node.me))
        self._port = self._network.attach(self.name, self.settings.endpoint, self.deliver)

    def move(self, endpoint: Endpoint) -> None:
        """Changes the host's address without informing a running daemon."""
        self.settings = replace(self.settings, endpoint=endpoint)
        if self._port is not None and self.node is not None:
            self._port.abort(silent=True)
            self._port = self._network.attach(self.name, endpoint, self.deliver)

    def pause(self) -> None:
        """Pauses the process, but not the host's kernel. Does nothing if the daemon is not running."""
        if self.node is None:
            return
        self.paused = True
        self.reports["paused"] += 1
        self._trace.note(self.name, "pause")

    def resume(self) -> None:
        """Resumes the paused process."""
        self.paused = False
        self._trace.note(self.name, "resume")
        action, self._deferred_action = self._deferred_action, None
        if action is not None:
            action()
        self._process_inputs()

    def reschedule_timer(self) -> None:
        """Reschedules the daemon's timer. Call it after changing the clock."""
        self._armed_at = math.inf
        self._process_inputs()

    def _terminate(self, reason: str) -> None:
        if self.node is None:
            return
        self._trace.note(self.name, "end", reason)
        self.node = None
        self.paused = self._busy = False
        self._deferred_action = None
        self._starts += 1  # invalidates all events that were scheduled for this process
        self._armed_at = math.inf
        self._packets = Inbox(clock=self.clock.read)
        self._requests.clear()
        self._leftover_effects.clear()
        if self._port is not None:
            self._port.abort()
        pending, self._pending = self._pending, {}
        self.on_end(self, reason)
        for client in pending.values():
            self._timeline.after(0.0, client.callback, None)

    # Inputs

    def ask(self, request_id: int, request: Request, callback: Callback) -> None:
        """Sends a request to the daemon, which must be running. `request_id` must be unique in the run."""
        assert self.node is not None
        self._pending[request_id] = _PendingRequest(request, callback)
        self._requests.append((request_id, True))
        self._trace.note(self.name, "ask", (request_id, request))
        self._process_inputs()

    def cancel(self, request_id: int) -> None:
        """Disconnects the client of a request. Does nothing if the request has already been served."""
        pending = self._pending.pop(request_id, None)
        if pending is not None and pending.is_submitted:
            self._requests.append((request_id, False))
            self._process_inputs()

    def show(self, request: Request) -> Response:
        """Serves a read-only request immediately, without tracing it. The daemon must be `idle`."""
        assert self.node is not None
        effects = self.node.request(0, request, self._local_now)
        if not effects and self._is_adopting:
            self.node.cancel(0, self._local_now)
            return Refusal(Reason.NOT_READY, "the daemon is adopting allocations")
        (reply,) = (it for it in effects if isinstance(it, Reply) and it.request_id == 0)
        # A sole elector can have a decision left over, which any input completes.
        self._leftover_effects += (it for it in effects if it is not reply)
        return reply.response

    def deliver(self, packet: bytes, source: Endpoint) -> None:
        """Delivers a packet to the daemon, which must be running."""
        self._packets.deliver(packet, source)
        self._process_inputs()

    # The driver

    def _process_inputs(self) -> None:
        """Processes batches until there are no more inputs or the daemon is busy."""
        while self.node is not None and not self._busy and not self.paused:
            now = max(self._local_now, self.clock.read())
            if not (self._wake_at <= now or self._packets or self._requests or self._leftover_effects):
                break
            self._local_now = now
            self._execute_batch(self._submit_batch(now))
        self._arm_timer()

    def _submit_batch(self, now: float) -> Sequence[Effect]:
        """
        Submits one batch to the node (requests, then packets, then the timer) and returns the effects.

        A stepwise machine submits only a single input that has effects. If the node requests a restart, the
        batch ends early and the remaining inputs go to the new node.
        """
        node = self.node
        assert node is not None
        effects, self._leftover_effects = self._leftover_effects, []
        for _ in range(min(len(self._requests), 1 if self.stepwise else REQUESTS_MAX)):
            self.processor.take_request()
            effects += self._submit_request(node, now)
            if _needs_restart(effects):
                return effects
        packets_max = int(not effects) if self.stepwise else PACKETS_PER_BATCH_MAX
        for packet, source in self._packets.take(packets_max):
            self.processor.take_packet(packet)
            self._trace.note(self.name, "receive", packet)
            effects += self._call(node.receive, packet, source, now)
            if _needs_restart(effects):
                return effects
        self._wake_at = node.wake_at
        if (
            self._wake_at <= now
            and not (self.stepwise and effects)
            and not self._packets.has_before(self._wake_at)
        ):
            self._check_wake_loop(now)
            self._trace.note(self.name, "wake")
            effects += self._call(node.wake, now)
            self._wake_at = node.wake_at
        return effects

    def _submit_request(self, node: StateMachine, now: float) -> Sequence[Effect]:
        request_id, is_request = self._requests.popleft()
        if not is_request:
            return self._call(node.cancel, request_id, now)
        pending = self._pending.get(request_id)
        if pending is None:
            return ()
        pending.free_before = self.measure(self, pending.request)
        effects = self._call(node.request, request_id, pending.request, now)
        pending.is_submitted = not any(
            isinstance(effect, Reply) and effect.request_id == request_id for effect in effects
        )
        return effects

    def _check_wake_loop(self, now: float) -> None:
        """Counts a wake-up, and raises `NodeError` if there were too many at the same instant."""
        at, count = self._wakes
        self._wakes = (now, count + 1 if at == now else 1)
        if self._wakes[1] > WAKES_MAX:
            raise NodeError(f"{self.name} is stuck in a loop of wake-ups at {self._timeline.now}")

    def _call(self, method: Callable[Inputs, Result], *args: Inputs.args, **options: Inputs.kwargs) -> Result:
        """
        Calls a method of the node, and returns its result.

        Raises:
            NodeError: the method raised an exception.
        """
        try:
            return method(*args, **options)
        except Exception as error:
            *_, last = traceback.extract_tb(error.__traceback__)
            where = f"{last.name} ({Path(last.filename).name}:{last.lineno})"
            raise NodeError(f"the daemon at {self.name} raised {error!r} in {where}") from error

    def _execute_batch(self, effects: Sequence[Effect]) -> None:
        """Performs the effects of a batch, either immediately or when its commit has finished."""
        if self.stepwise:
            for number, effect in enumerate(effects):
                if self._maybe_kill(effects, number):
                    return
                self._perform_effect(effect)
                if self.node is None:
                    return
            self._spend_cpu_time(effects)
            return
        persists = [effect for effect in effects if type(effect) is Persist]
        if not persists:
            self._perform_outputs(effects)
            self._spend_cpu_time(effects)
            return
        if self._maybe_kill(effects, effects.index(persists[0])):
            return
        try:
            delay_s = self.disk.begin(persists)
        except StorageError as error:
            self._fail(error)
            return
        self._busy = True
        self._timeline.after(delay_s, self._finish_commit, self._starts, persists, effects)

    def _finish_commit(self, starts: int, persists: Sequence[Persist], effects: Sequence[Effect]) -> None:
        if starts != self._starts:
            return
        if self.paused:  # the commit has finished, but a paused process cannot continue
            self._deferred_action = partial(self._finish_commit, starts, persists, effects)
            return
        self.disk.finish()
        self._busy = False
        self._after_write(persists)
        self._perform_outputs(effects)
        self._spend_cpu_time(effects)
        self._process_inputs()

    def _spend_cpu_time(self, effects: Sequence[Effect]) -> None:
        """Keeps a slow machine busy for the CPU time that a batch costs."""
        seconds = self.processor.finish(effects)
        if seconds and self.node is not None:
            self._busy = True
            self._timeline.after(seconds, self._finish_work, self._starts)

    def _finish_work(self, starts: int) -> None:
        if starts == self._starts:
            self._busy = False
            self._process_inputs()

    def _after_write(self, persists: Sequence[Persist]) -> None:
        """Traces a finished commit, and calls the callbacks that its records concern."""
        for persist in persists:
            self._trace.note(self.name, "persist", (persist.durability, persist.delete, persist.put))
            for record in persist.put:
                if type(record) is Leased:
                    self.has_uncounted_allocation = True
                elif type(record) is RollbackMark and record.peer == self.identity:
                    self.has_uncounted_allocation = False
        if any(type(record) in {Owned, ConfigRecord} for persist in persists for record in persist.put):
            self.on_ownership(self)
        if any(
            type(record) is Left and record.peer == self.identity
            for persist in persists
            for record in persist.put
        ):
            self.on_left(self)

    def _perform_outputs(self, effects: Sequence[Effect]) -> None:
        for number, effect in enumerate(effects):
            if type(effect) is not Persist:
                if self._maybe_kill(effects, number):
                    return
                self._perform_effect(effect)
                if self.node is None:  # a callback has terminated the daemon
                    return

    def _perform_effect(self, effect: Effect) -> None:  # noqa: C901 - a case for each kind of effect
        match effect:
            case Send():
                self._trace.note(self.name, "send", effect.packet)
                if self._port is not None:
                    self._port.send(effect)
            case Persist():
                try:
                    self.disk.write([effect])
                except StorageError as error:
                    self._fail(error)
                    return
                self._after_write([effect])
            case Reply():
                self._reply(effect)
            case Restart():
                self._restart(effect)
            case Stop():
                self._exit("left")
            case Report():
                self._report(effect)
            case Notify(Ready()):
                self.on_ownership(self)
            case NoteHistory() | ReadHistory():
                self.on_history(self, effect)

    def _report(self, report: Report) -> None:
        self._trace.note(self.name, "report", (report.event, report.fields))
        self.reports[report.event] += 1
        self.on_report(self, report)

    def _reply(self, reply: Reply) -> None:
        self._trace.note(self.name, "reply", (reply.request_id, reply.response))
        pending = self._pending.pop(reply.request_id, None)
        if pending is not None:
            result = RequestResult(
                reply.response, immediate=not pending.is_submitted, free_before=pending.free_before
            )
            # Defer the callback, because the client may send its next request before this batch is done.
            self._timeline.after(0.0, pending.callback, result)

    def _maybe_kill(self, effects: Sequence[Effect], number: int) -> bool:
        """Kills the daemon at random before the effect at index `number`, and returns whether it did."""
        if not self.mortality or type(effects[number]) in {HangUp, Notify, NoteHistory}:  # no visible output
            return False
        follows_output = (
            number
            and type(effects[number]) is Persist
            and type(effects[number - 1]) not in {Persist, NoteHistory}
        )
        if self._rng.random() >= self.mortality * (MORTALITY_BOOST if follows_output else 1):
            return False
        self._trace.note(self.name, "dies", (number, len(effects)))
        effect_name = "Persist" if type(effects[number]) is Persist else type(effects[number]).__name__
        self.reports[f"death-before-{effect_name.lower()}"] += 1
        for effect in effects[number:]:
            if type(effect) is Report:  # the event is missing from the log, but its change is on disk
                self.on_report(self, effect)
        self.kill("died between two effects")
        return True

    def _fail(self, error: StorageError) -> None:
        """Terminates the daemon after a storage error."""
        self._trace.note(self.name, "refused", str(error))
        self.reports["storage-error"] += 1
        self.kill("ended: the disk refused")

    # Time

    def _arm_timer(self) -> None:
        """
        Schedules the next wake-up, unless an earlier one is already scheduled.

        The earlier wake-up will call this method again.
        """
        if self.node is None or self.paused or self._busy:
            return
        due = self._wake_at
        if due == math.inf:
            return
        when = max(self.clock.when(due), self._timeline.now)
        if when < self._armed_at:
            self._armed_at = when
            self._timeline.at(when, self._on_timer, self._starts, when)

    def _on_timer(self, starts: int, when: float) -> None:
        if starts != self._starts or when != self._armed_at or self.node is None:
            return
        self._armed_at = math.inf
        due = self._wake_at
        # Because of rounding, the clock may read slightly less than the deadline.
        if self.clock.when(due) <= self._timeline.now:
            self._local_now = max(self._local_now, due)
        self._process_inputs()


def _needs_restart(effects: Sequence[Effect]) -> bool:
    """Returns whether these effects end with a request to recreate the node with a new identity."""
    return bool(effects) and type(effects[-1]) is Restart
