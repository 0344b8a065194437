"""
Assembles a daemon from its components, and runs it until it receives a stop signal.

Startup locks the data directory, opens the store, restores the node (the I/O-free state machine in
`weaveipam.core`) from it, and opens the sockets. It then runs the driver and the background tasks. Shutdown
closes the components in reverse order.

`_run` lists these steps. To extend the daemon, add a row to `_finding_sources` or `_background_tasks`.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import resource
import secrets
import signal
import sys
import time
from collections.abc import Callable, Iterable, Sequence
from dataclasses import replace
from functools import partial
from random import Random, SystemRandom
from typing import Any, Literal, NamedTuple, Protocol

from cni.traces import read_boot
from ring.ring import Peer
from weaveipam.config.config import Config
from weaveipam.core.gossip.seal import SESSION_BYTES
from weaveipam.core.node.former_member import StateMachine, restore
from weaveipam.core.protocol.effects import Level, Report, Restart
from weaveipam.core.protocol.findings import GOSSIP_UNENCRYPTED, Problem
from weaveipam.core.protocol.keyring import KeyRing
from weaveipam.core.protocol.notifications import (
    DecisionsApplied,
    InspectionRequested,
    KeyMismatch,
    Loss,
    Notification,
    Ready,
)
from weaveipam.core.protocol.records import Record, has_had_cluster
from weaveipam.core.protocol.requests import Ask, Refusal, Request, Response
from weaveipam.core.protocol.requests.remote import ClaimsRequested
from weaveipam.core.settings import NodeSettings
from weaveipam.daemon.check.findings import Findings
from weaveipam.daemon.check.memory import memory_problems
from weaveipam.daemon.check.network import Inspector
from weaveipam.daemon.claims import ClaimWorker
from weaveipam.daemon.driver import Driver
from weaveipam.daemon.file_keys import FileKeys
from weaveipam.daemon.garbage_collector import short_collections
from weaveipam.daemon.keyring import KeyringEditor, new_key
from weaveipam.daemon.kubernetes import set_aside
from weaveipam.daemon.kubernetes.leftover import LeftoverCheck
from weaveipam.daemon.kubernetes.node_watch import with_stored_node
from weaveipam.daemon.kubernetes.shared_keys import SharedKeys
from weaveipam.daemon.kubernetes.startup import KubernetesParts, start_kubernetes
from weaveipam.daemon.lazy_imports import long_lived_objects
from weaveipam.daemon.listeners import Backend, open_listeners
from weaveipam.daemon.liveness import SocketWatch, feed_watchdog
from weaveipam.daemon.log import Reporter
from weaveipam.daemon.metrics import Metrics, collect_counters
from weaveipam.daemon.paging import ask_in_pages
from weaveipam.daemon.previous_cluster.export import export_allocations
from weaveipam.daemon.previous_cluster.guard import Guard
from weaveipam.daemon.reload import Reloader, report_warnings
from weaveipam.daemon.resume import ResumeWatch, open_uevents
from weaveipam.daemon.storage.damage import LossLog
from weaveipam.daemon.storage.history import Historian
from weaveipam.daemon.storage.identity import (
    effective_name,
    ensure_identity,
    identity_record,
    machine_hash,
    warn_of_renamed_host,
)
from weaveipam.daemon.storage.lock import DaemonLock
from weaveipam.daemon.storage.migration import migrate
from weaveipam.daemon.storage.restored import renew_if_restored
from weaveipam.daemon.storage.store import STORE_NAME, Opened, Store
from weaveipam.daemon.transport.advertise import AdvertisedEndpoint, choose_endpoint, keep_endpoint_current
from weaveipam.daemon.transport.inbox import Inbox
from weaveipam.daemon.transport.transport import Transport
from weaveipam.errors import ConfigError
from weaveipam.kube.access import from_pod
from weaveipam.system.event_loop import new_event_loop
from weaveipam.system.notify import Notifier
from weaveipam.system.tasks import (
    Supervisor,
    Work,
    first_of,
    keep_running,
    start_essential,
    stop_with,
    supervising,
    trace_of,
)


class WrongPoolsError(ConfigError):
    """The configured pools are invalid, and the daemon has no cluster whose pools it could serve instead."""


class ReadConfig(Protocol):
    """A function that rereads the configuration. It raises a ConfigError with one line per problem."""

    def __call__(self, *, host_name: str | None = None, at_start: bool = False) -> Config:
        """Returns the configuration. `host_name` overrides the host's name; for `at_start`, see `load`."""


def run(config: Config, read: ReadConfig) -> None:
    """
    Runs a daemon until SIGTERM or SIGINT, or until it has left its cluster.

    Args:
        config: The initial configuration.
        read: Rereads the configuration for a reload.

    Raises:
        ConfigError: the daemon cannot start with this configuration. It may already have created its store
            and its identity, or set leftover state aside.
        StorageError: the disk failed, and the daemon has stopped.
        WeaveipamError: the daemon has stopped because of a bug, or because its socket was deleted.
    """
    # The soft limit on open files is usually only 1,024, so raise it to the hard limit.
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (hard_limit, hard_limit))
    if config.kubernetes:
        from_pod(os.environ)  # fails if this is not a pod
    style: Literal["json", "console"] = "json" if config.log_format == "json" else "console"
    reporter = Reporter(style, Level[config.log_level.upper()], sys.stderr)
    report_warnings(config, reporter)
    with (
        short_collections(),
        DaemonLock.acquire(config.data_dir, config.socket.parent) as lock,
        asyncio.Runner(loop_factory=new_event_loop if config.uvloop else None) as runner,
    ):
        runner.get_loop().set_exception_handler(lambda _, context: reporter(_error_report(context)))
        runner.run(_run(config, read, lock, reporter))


class _Process(NamedTuple):
    """The parts of a daemon that exist before its store is open."""

    reporter: Reporter
    stop_signal: asyncio.Event
    reload_signal: asyncio.Event
    notifier: Notifier
    supervisor: Supervisor
    losses: LossLog


class _Stored(NamedTuple):
    """The open store, and the identity and configuration that result from it."""

    opened: Opened
    me: Peer
    config: Config
    read: ReadConfig


class _Components(NamedTuple):
    """The driver, which runs the node, and the components that work with it."""

    driver: Driver
    ask: Ask
    transport: Transport
    advertised: AdvertisedEndpoint
    reloader: Reloader
    editor: KeyringEditor
    keys: SharedKeys | FileKeys
    inspector: Inspector
    claims: ClaimWorker
    guard: Guard


async def _run(config: Config, read: ReadConfig, lock: DaemonLock, reporter: Reporter) -> None:
    """Starts the daemon's components, runs them until shutdown, and closes them in reverse order."""
    async with contextlib.AsyncExitStack() as stack:
        stack.callback(reporter.flush)
        process = _prepare_process(config, reporter, stack.enter_context(supervising(reporter)))
        opened = await _open_store(stack, config, process.losses, reporter, process.stop_signal)
        if opened is None:
            return
        stored = _resolve_identity(opened, config, read, lock, reporter)
        components = await _create_components(stack, process, stored)
        del opened, stored  # their records would keep every allocation in memory, even after its release
        await _serve(stack, process, components, await _start_backend(stack, process, components))


def _prepare_process(config: Config, reporter: Reporter, supervisor: Supervisor) -> _Process:
    """Installs the signal handlers."""
    return _Process(
        reporter=reporter,
        stop_signal=_signal_event(signal.SIGTERM, signal.SIGINT),
        reload_signal=_signal_event(signal.SIGHUP),
        notifier=Notifier(os.environ),
        supervisor=supervisor,
        losses=LossLog(config.data_dir / STORE_NAME),
    )


async def _create_components(
    stack: contextlib.AsyncExitStack, process: _Process, stored: _Stored
) -> _Components:
    """Opens the gossip sockets, restores the node, and connects it to a driver that does not run yet."""
    config, opened, reporter = stored.config, stored.opened, process.reporter
    store = opened.store
    host = _Host(" ".join(read_boot(config.socket.parent).marks.values()), asyncio.get_running_loop().time)

    async def ask_node(request: Request) -> Response:
        return await driver.ask(request)  # the driver needs the keys, so it is created after them

    keys, editor = _open_keys(config, opened.records, ask_node, reporter)
    inspector = Inspector(config.socket, on_kubernetes=bool(config.kubernetes))
    claims, guard = ClaimWorker(), Guard(config.data_dir)
    inbox = Inbox()
    transport, advertised = await _open_transport(stack, config, inbox, reporter)

    def rebuild(restart: Restart) -> StateMachine:
        records = store.read()
        identity = identity_record(records)
        assert identity is not None, "a node that restarts has stored its next identity"
        settings = with_stored_node(reloader.running.settings(advertised.endpoint), config.data_dir)
        keyring = None if keys.ring is None else restart.keyring
        return _restore_node(identity.peer, settings, keyring, records, host)

    settings = guard.with_holds(with_stored_node(config.settings(advertised.endpoint), config.data_dir))
    node = _restore_node(stored.me, settings, keys.ring, opened.records, host)
    history = stack.enter_context(contextlib.closing(Historian(config, reporter)))
    driver = Driver(node, store, transport, reporter, inbox, rebuild, history)
    driver.on_notification = partial(_dispatch, process.notifier, reporter, inspector, keys, claims, guard)
    driver.poll_resume = stack.enter_context(contextlib.closing(ResumeWatch(open_uevents()))).poll
    _log_start(stored.me, advertised, keys, reporter)
    ask = partial(ask_in_pages, driver.ask)
    reloader = Reloader(config, stored.read, ask, editor, reporter)
    reloader.on_change = partial(_apply_reloaded_options, reporter, advertised)
    return _Components(driver, ask, transport, advertised, reloader, editor, keys, inspector, claims, guard)


def _open_keys(
    config: Config, records: Sequence[Record], ask: Ask, reporter: Reporter
) -> tuple[SharedKeys | FileKeys, KeyringEditor]:
    """Returns the source of the encryption keys, and the editor that serves `weaveipam keyring`."""
    if config.kubernetes and config.keyring is None:
        return SharedKeys(config, records, reporter), KeyringEditor(None, ask)
    keys = FileKeys(config, records, ask, reporter)
    return keys, keys.editor


async def _start_backend(
    stack: contextlib.AsyncExitStack, process: _Process, components: _Components
) -> Backend:
    """Starts the Kubernetes components, and returns everything that the listeners need to serve clients."""
    driver, ask, reloader = components.driver, components.ask, components.reloader
    shared_keys = components.keys if isinstance(components.keys, SharedKeys) else None
    kubernetes = await start_kubernetes(
        stack, reloader, ask, process.reporter, components.advertised, shared_keys
    )
    driver.on_revision = kubernetes.note_revision
    if kubernetes.enforcer is not None:
        components.inspector.describe_isolation = kubernetes.enforcer.describe
    driver.on_losses = process.losses.add
    sources = _finding_sources(process, components, kubernetes)
    findings = Findings(sources, kubernetes.checks, reloader.acknowledged)
    counters = partial(collect_counters, driver, components.transport, process.reporter)
    announced = kubernetes.election.announced_here if kubernetes.election else None
    metrics = Metrics(ask, counters, findings, kubernetes.count_unannounced, announced)
    return Backend(ask, driver, kubernetes, findings, metrics)


def _finding_sources(
    process: _Process, components: _Components, kubernetes: KubernetesParts
) -> list[Callable[[], Iterable[Problem]]]:
    """Lists the functions that return this daemon's current findings. They run in the event loop."""
    return [
        kubernetes.findings,
        components.keys.problems,
        process.losses.problems,
        components.guard.problems,
        process.supervisor.problems,
        memory_problems,
    ]


def _background_tasks(process: _Process, components: _Components, backend: Backend) -> dict[str, Work]:
    """Lists the tasks that run for as long as the driver does, by name. Each is restarted if it fails."""
    advertised, transport, ask = components.advertised, components.transport, components.ask
    keys, reloader = components.keys, components.reloader
    tasks: dict[str, Work] = {
        "reload": partial(_reload_on_signal, reloader, process.reload_signal),
        "restored claims": partial(components.claims.run, backend.ask),
        "previous cluster": partial(components.guard.run, ask),
        "watchdog": partial(feed_watchdog, process.notifier),
        **backend.kubernetes.tasks,
        "endpoint": partial(keep_endpoint_current, advertised, transport, ask, process.reporter),
        "inspector": partial(components.inspector.run, ask, backend.findings.complete),
    }
    if isinstance(keys, FileKeys):
        tasks["key file"] = partial(keys.obtain, lambda: reloader.running)
    return tasks


async def _serve(
    stack: contextlib.AsyncExitStack, process: _Process, components: _Components, backend: Backend
) -> None:
    """Serves clients and peers until a stop signal arrives, or the node has left its cluster."""
    cni = await open_listeners(stack, components.reloader, backend, components.editor, process.reporter)
    # Tell systemd that the daemon is ready before it has joined a cluster. Its peers may only be reachable
    # through containers, and container runtimes start after this unit.
    process.notifier.ready("not ready: calls wait until the daemon is part of a cluster")
    # Start the driver only after the sockets are open, because a daemon that cannot serve clients must
    # not join a cluster or become ready. It also stops before they close, so that clients get a response.
    driver_task = start_essential("driver", components.driver.run())
    driver_task.add_done_callback(lambda _: process.stop_signal.set())
    stack.push_async_callback(_stop_driver, components.driver, driver_task)
    stack.callback(cni.stop_accepting)
    stack.callback(_announce_stop, process.notifier, process.reporter)
    stop_with(stack, start_essential("sockets", SocketWatch(components.reloader.running).run()))
    for name, work in _background_tasks(process, components, backend).items():
        stop_with(stack, keep_running(name, work))
    await process.stop_signal.wait()
    if backend.kubernetes.election and not driver_task.done():
        await backend.kubernetes.election.hand_over()


def _log_start(
    me: Peer, advertised: AdvertisedEndpoint, keys: SharedKeys | FileKeys, reporter: Reporter
) -> None:
    reporter(Report.info("starting", identity=str(me), endpoint=str(advertised.endpoint)))
    for problem in keys.problems():
        if problem.kind == GOSSIP_UNENCRYPTED:
            reporter(Report.warning("unsealed", detail=problem.detail))


def _announce_stop(notifier: Notifier, reporter: Reporter) -> None:
    notifier.stopping()
    reporter(Report.info("stopping"))
    reporter.recent.ended = True


async def _open_store(
    stack: contextlib.AsyncExitStack,
    config: Config,
    losses: LossLog,
    reporter: Reporter,
    stop_signal: asyncio.Event,
) -> Opened | None:
    """
    Opens the store. On Kubernetes, state that belongs to another node or cluster is first set aside.

    Returns None if the daemon receives a stop signal while it waits for the API server.
    """
    if config.kubernetes and set_aside.is_requested(config.data_dir):
        _set_state_aside(config, set_aside.REQUESTED, reporter)
    with long_lived_objects():
        opened = Store.open(config.data_dir / STORE_NAME)
    stack.callback(opened.store.close)
    # Record the loss now, because writing to the store or closing it destroys the evidence.
    if opened.has_lost_commits:
        found_at = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        losses.add(
            [Loss("store-cut", f"at least {opened.unreadable_commits:,} commits, found at {found_at}")]
        )
        opened.store.discard_unreadable_commits()
    if not config.kubernetes:
        return opened
    with contextlib.suppress(ConfigError):  # without --name, a renamed host can keep the stored name
        config = replace(config, name=effective_name(config, opened.records, machine_hash()))
    check = LeftoverCheck(config, opened.records, from_pod(os.environ), reporter)
    reason = await first_of(check.before_serving(), _wait_for(stop_signal))
    if reason is None:
        return None
    if reason:
        opened.store.close()
        export_allocations(config, opened.records)
        _set_state_aside(config, reason, reporter)
        return await _open_store(stack, config, losses, reporter, stop_signal)
    stop_with(stack, keep_running("leftover state", partial(check.while_serving, stop_signal.set)))
    return opened


async def _wait_for(event: asyncio.Event) -> None:
    await event.wait()


def _set_state_aside(config: Config, reason: str, reporter: Reporter) -> None:
    directory = set_aside.move_state(config.data_dir)
    reporter(Report.warning("state-set-aside", kept=str(directory), detail=reason))


def _resolve_identity(
    opened: Opened, config: Config, read: ReadConfig, lock: DaemonLock, reporter: Reporter
) -> _Stored:
    """
    Determines the daemon's name and identity from the store, and locks the name.

    Labels and seeds depend on the name, so the configuration is reread if the host has been renamed.
    """
    machine = machine_hash()
    name = effective_name(config, opened.records, machine)
    reporter.bind(node=name)
    if name != config.name:
        warn_of_renamed_host(name, config.name, reporter)
        read = partial(read, host_name=name)
        config = read(at_start=True)
    _check_pools(config, opened.records, reporter)
    lock.hold_name(name)
    opened = migrate(renew_if_restored(config, opened, reporter))
    return _Stored(opened, ensure_identity(config, opened, machine, reporter), config, read)


def _check_pools(config: Config, records: Sequence[Record], reporter: Reporter) -> None:
    """Logs invalid pools, or raises WrongPoolsError if the daemon might form a new cluster with them."""
    if not config.pool_problems:
        return
    if not has_had_cluster(records):
        raise WrongPoolsError("\n".join(config.pool_problems))
    detail = f"{'; '.join(config.pool_problems)}. The daemon serves the pools of its cluster"
    reporter(Report.error("pools-invalid", detail=detail))


def _signal_event(*signals: signal.Signals) -> asyncio.Event:
    """Returns an event that is set when the process receives one of these signals."""
    event = asyncio.Event()
    for number in signals:
        asyncio.get_running_loop().add_signal_handler(number, event.set)
    return event


class _Host(NamedTuple):
    """What a node needs to know about its host when it is restored."""

    boot: str
    clock: Callable[[], float]
    """The event loop's clock. A new identity is restored in the commit thread, which has no event loop."""


def _restore_node(
    me: Peer, settings: NodeSettings, keyring: KeyRing | None, records: Sequence[Record], host: _Host
) -> StateMachine:
    """
    Restores the node from the stored records, with a new random session for its packets.

    If `keyring` is None, the keys are still unknown, and a random key makes the node reject all packets.
    """
    now = host.clock()
    allocation = replace(settings.allocation, clock_offset_s=time.time() - now, boot=host.boot)
    settings = replace(
        settings,
        allocation=allocation,
        keyring=keyring or KeyRing((new_key(),)),
        has_key=keyring is not None,
        session=secrets.token_bytes(SESSION_BYTES),
        entropy=SystemRandom(),
    )
    with long_lived_objects():
        return restore(me, settings, Random(secrets.randbits(256)), records, now)


async def _open_transport(
    stack: contextlib.AsyncExitStack, config: Config, inbox: Inbox, reporter: Reporter
) -> tuple[Transport, AdvertisedEndpoint]:
    """Opens the gossip sockets, and determines the endpoint that the other members should use."""

    def warn(host: str) -> None:
        detail = "cannot resolve the name of this peer. The daemon tries again. Check --join and your DNS"
        reporter(Report.warning("unresolved", host=host, detail=detail))

    transport = await Transport.open(config.bind, inbox.deliver, allow_unassigned=True, on_unresolved=warn)
    stack.push_async_callback(transport.close)
    return transport, await choose_endpoint(transport, config.advertise, config.join)


async def _stop_driver(driver: Driver, driver_task: asyncio.Task[None]) -> None:
    """Stops the driver, and waits until it has processed its queue."""
    driver.stop()
    await asyncio.wait((driver_task,))


async def _reload_on_signal(reloader: Reloader, reload_signal: asyncio.Event) -> None:
    """Reloads the configuration after each SIGHUP. Signals during a reload trigger one more reload."""
    while True:
        await reload_signal.wait()
        reload_signal.clear()
        with contextlib.suppress(ConfigError):  # the reloader logs it
            if isinstance(await reloader.reload(), Refusal):
                reload_signal.set()  # another reload is running: try again after it


def _apply_reloaded_options(reporter: Reporter, advertised: AdvertisedEndpoint, running: Config) -> None:
    """Applies reloaded options to the components that this module has created."""
    advertised.join = running.join
    reporter.level = Level[running.log_level.upper()]


def _dispatch(
    notifier: Notifier,
    reporter: Reporter,
    inspector: Inspector,
    keys: SharedKeys | FileKeys,
    claims: ClaimWorker,
    guard: Guard,
    notification: Notification,
) -> None:
    """Forwards a notification from the node to the components that need it."""
    match notification:
        case Ready():
            notifier.status("ready")
            guard.wake()
        case DecisionsApplied():
            reporter.recent.add_decision(notification)
            guard.wake()
        case InspectionRequested():
            inspector.schedule(notification.inspection)
        case ClaimsRequested():
            claims.submit(notification)
        case KeyMismatch() if isinstance(keys, SharedKeys):
            keys.read_soon()
        case _:
            pass


def _error_report(context: dict[str, Any]) -> Report:
    """Returns the log report for an uncaught error, given the context from asyncio's exception handler."""
    error = context.get("exception")
    trace = trace_of(error) if isinstance(error, BaseException) else ""
    return Report.error("internal-error", detail=str(context.get("message")), error=repr(error), trace=trace)
