"""Puts one daemon together from its parts, and runs it until it is told to stop."""

from __future__ import annotations

import asyncio
import contextlib
import os
import resource
import secrets
import signal
import sys
import time
import traceback
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from random import Random
from typing import Any, Literal, Protocol

from ring.ring import Peer
from weaveipam.config.config import Config
from weaveipam.core.gossip.seal import SESSION_BYTES
from weaveipam.core.node.former_member import StateMachine, restore
from weaveipam.core.protocol.effects import Level, Report, Restart
from weaveipam.core.protocol.keyring import PLAIN, UNSEALED, KeyRing
from weaveipam.core.protocol.notifications import (
    DecisionsApplied,
    InspectionWanted,
    Loss,
    Notification,
    OtherKeyMet,
    Ready,
)
from weaveipam.core.protocol.records import Born, Left, Record
from weaveipam.core.protocol.requests import Refusal
from weaveipam.core.protocol.requests.conflicts import Problem
from weaveipam.core.protocol.requests.remote import ClaimsWanted
from weaveipam.core.settings import NodeSettings
from weaveipam.daemon import set_aside
from weaveipam.daemon.advertise import AdvertisedEndpoint, follow
from weaveipam.daemon.claims import ClaimWorker
from weaveipam.daemon.damage import Findings
from weaveipam.daemon.driver import Driver
from weaveipam.daemon.garbage_collector import short_collections
from weaveipam.daemon.history import Historian
from weaveipam.daemon.http.netbox_report import NetBoxReport
from weaveipam.daemon.identity import (
    identity_of,
    identity_record,
    machine_hash,
    name_in_force,
    warn_of_host_name,
)
from weaveipam.daemon.idle_dates import with_idle_dates
from weaveipam.daemon.inbox import Inbox
from weaveipam.daemon.keyring import KeyringEditor, KeyringFile
from weaveipam.daemon.kubernetes.leftover import LeftoverCheck
from weaveipam.daemon.kubernetes.node_watch import with_stored_node
from weaveipam.daemon.kubernetes.shared_keys import SharedKeys
from weaveipam.daemon.kubernetes.startup import KubernetesParts, start_kubernetes
from weaveipam.daemon.lazy_imports import lasting
from weaveipam.daemon.listeners import LongPolls, open_listeners
from weaveipam.daemon.lock import DaemonLock
from weaveipam.daemon.log import Reporter
from weaveipam.daemon.metrics import Metrics, counts_of
from weaveipam.daemon.network_check import Inspector
from weaveipam.daemon.notify import Notifier
from weaveipam.daemon.paging import ask_in_pages
from weaveipam.daemon.previous_cluster.export import export_allocations
from weaveipam.daemon.previous_cluster.guard import Guard
from weaveipam.daemon.reload import Reloader, report_warnings
from weaveipam.daemon.restored import renewed
from weaveipam.daemon.store import STORE_NAME, Opened, Store
from weaveipam.daemon.tasks import Work, run_beside, start_task
from weaveipam.daemon.transport import Transport
from weaveipam.errors import ConfigError, WeaveipamError
from weaveipam.kube.access import from_pod


class WrongPoolsError(ConfigError):
    """The configuration has `pool_problems`, and the daemon has no cluster whose pools it could serve."""


class Read(Protocol):
    """Reads the configuration again. A ConfigError has one line for each problem."""

    def __call__(self, *, host_name: str | None = None, at_start: bool = False) -> Config:
        """`host_name` replaces the host's own name. `at_start` is as in `load`."""


def run(config: Config, read: Read) -> None:
    """
    Runs a daemon until SIGTERM or SIGINT.

    Args:
        config: Its configuration.
        read: Reads the configuration again for a reload.

    Raises:
        ConfigError: the daemon cannot run with this configuration. Nothing was changed.
        StorageError: the disk failed, and the daemon has stopped.
        WeaveipamError: the daemon has stopped because of a bug.
    """
    # Programs start with a limit of 1,024 open files, and may raise it.
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    if config.kubernetes:
        from_pod(os.environ)  # fails if this is not a pod
    style: Literal["json", "console"] = "json" if config.log_format == "json" else "console"
    reporter = Reporter(style, Level[config.log_level.upper()], sys.stderr)
    report_warnings(config, reporter)
    with (
        short_collections(),
        DaemonLock.acquire(config.data_dir, config.socket.parent) as lock,
        asyncio.Runner(loop_factory=_loop_factory(config)) as runner,
    ):
        runner.run(_run(config, read, lock, reporter))


def _loop_factory(config: Config) -> Callable[[], asyncio.AbstractEventLoop] | None:
    if not config.uvloop:
        return None
    try:
        import uvloop  # noqa: PLC0415 - an optional package
    except ImportError:
        return None
    return uvloop.new_event_loop


async def _run(config: Config, read: Read, lock: DaemonLock, reporter: Reporter) -> None:
    """Runs one daemon. Its parts end in the reverse order of their start."""
    loop = asyncio.get_running_loop()
    loop.set_exception_handler(lambda _, context: reporter(_fault(context)))
    stop_signal, reload_signal = _event_of(signal.SIGTERM, signal.SIGINT), _event_of(signal.SIGHUP)
    notifier, stored = Notifier(os.environ), Findings(config.data_dir / STORE_NAME)
    keyring = None if config.keyring is None else KeyringFile(config.keyring)
    ring = UNSEALED if keyring is None else keyring.read()
    async with contextlib.AsyncExitStack() as stack:
        if (opened := await _open_store(stack, config, stored, reporter, stop_signal)) is None:
            return
        config, read, opened, me = _identified(opened, config, read, lock, reporter)
        keys = SharedKeys(config, opened.records, reporter) if config.kubernetes and not keyring else None
        inspector, claims, guard = Inspector(config.socket), ClaimWorker(), Guard(config.data_dir)
        inbox, warn = Inbox(), partial(_warn_of_name, reporter)
        transport = await Transport.open(config.bind, inbox.deliver, missing=True, on_unresolved=warn)
        stack.push_async_callback(transport.close)
        advertised = AdvertisedEndpoint(transport.bound, config.advertise, config.join)
        transport.readdress(alone=advertised.alone)

        def rebuild(restart: Restart) -> StateMachine:
            records = opened.store.read()
            identity = identity_record(records)
            assert identity is not None, "a node that restarts has stored its next identity"
            settings = with_stored_node(reloader.running.settings(advertised.endpoint), config.data_dir)
            return _node(identity.peer, settings, restart.keyring, records, loop.time())

        settings = guard.with_holds(with_stored_node(config.settings(advertised.endpoint), config.data_dir))
        ring = ring if keys is None else keys.first_ring()
        node = _node(me, settings, ring, opened.records, loop.time())
        history = stack.enter_context(contextlib.closing(Historian(config, reporter)))
        driver = Driver(node, opened.store, transport, reporter, inbox, rebuild, history)
        driver.on_notification = partial(_dispatch, notifier, reporter, inspector, keys, claims, guard)
        reporter(Report.info("starting", identity=str(me), endpoint=str(advertised.endpoint)))
        _warn_of_open_packets(ring, reporter)
        ask = partial(ask_in_pages, driver.ask)
        metrics = Metrics(ask, partial(counts_of, driver, transport, reporter))
        editor = KeyringEditor(keyring, driver.ask)
        reloader = Reloader(config, read, ask, editor, reporter)
        reloader.on_change = partial(_follow, reporter, advertised)
        kubernetes = await start_kubernetes(stack, reloader, ask, reporter, advertised, metrics, keys)
        driver.on_revision, driver.on_losses = kubernetes.note_revision, stored.add
        polls = _long_polls(driver, kubernetes)
        cni = await open_listeners(stack, reloader, metrics, editor, reporter, polls, kubernetes.pods)
        # Ready means that the process has started: the node may need peers that only containers connect, and
        # container runtimes start after this unit.
        notifier.ready("not ready: calls wait until the daemon is part of a cluster")
        # After the sockets are open: a daemon that cannot serve must not join a cluster, and a ready one must
        # serve.
        driving = loop.create_task(driver.run(), name="driver")
        stack.push_async_callback(_finish, driver, driving)
        beside = {
            "reload": _reload_on_signal(reloader, reload_signal),
            "claims": claims.run(metrics.ask),
            "previous cluster": guard.run(ask),
            "watchdog": notifier.feed_watchdog(),
            **kubernetes.tasks(),
            "addresses": follow(advertised, transport, driver.ask, reporter),
            "inspector": inspector.run(ask, partial(_findings, stored, guard, kubernetes, polls, metrics)),
        }
        await _until_stopped(driving, stop_signal, beside)
        _announce_stop(notifier, reporter)
        cni.retire()
        # Before the sockets close, so that waiting clients get an answer.
        await _finish(driver, driving)
    reporter.flush()
    _raise_fault(driving.exception(), reporter)


def _announce_stop(notifier: Notifier, reporter: Reporter) -> None:
    notifier.stopping()
    reporter(Report.info("stopping"))
    reporter.recent.ended = True


async def _open_store(
    stack: contextlib.AsyncExitStack,
    config: Config,
    findings: Findings,
    reporter: Reporter,
    stop_signal: asyncio.Event,
) -> Opened | None:
    """
    Opens the store. On Kubernetes, first sets aside the state of another node or cluster.

    Returns None if the daemon is told to stop while it waits for the API server.
    """
    if config.kubernetes and set_aside.is_requested(config.data_dir):
        _set_state_aside(config, set_aside.REQUESTED, reporter)
    with lasting():
        opened = Store.open(config.data_dir / STORE_NAME)
    stack.callback(opened.store.close)
    if opened.has_lost_commits:  # now, because writing to the store or closing it destroys the evidence
        found_at = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
        findings.add([Loss("store-cut", f"at least {opened.cut_commits:,} commits, found at {found_at}")])
        opened.store.discard_cut()
    if not config.kubernetes:
        return opened
    with contextlib.suppress(ConfigError):  # without --name, a renamed host can keep the stored name
        config = replace(config, name=name_in_force(config, opened.records, machine_hash()))
    check = LeftoverCheck(config, opened.records, from_pod(os.environ), reporter)
    checking = asyncio.get_running_loop().create_task(check.before_serving(), name="leftover state")
    await _until_stopped(checking, stop_signal, {})
    if not checking.done():
        checking.cancel()
        await asyncio.wait((checking,))
        return None
    if reason := checking.result():
        opened.store.close()
        export_allocations(config, opened.records)
        _set_state_aside(config, reason, reporter)
        return await _open_store(stack, config, findings, reporter, stop_signal)
    run_beside(stack, check.while_serving(stop_signal.set), "leftover state")
    return opened


def _set_state_aside(config: Config, reason: str, reporter: Reporter) -> None:
    kept = set_aside.move_state(config.data_dir)
    reporter(Report.warning("state-set-aside", kept=str(kept), detail=reason))


def _identified(
    opened: Opened, config: Config, read: Read, lock: DaemonLock, reporter: Reporter
) -> tuple[Config, Read, Opened, Peer]:
    """
    Takes the daemon's name and identity from the store.

    Labels and seeds depend on the name, so the configuration is read again if the host has another one.
    """
    machine = machine_hash()
    name = name_in_force(config, opened.records, machine)
    reporter.bind(node=name)
    if name != config.name:
        warn_of_host_name(name, config.name, reporter)
        read = partial(read, host_name=name)
        config = read(at_start=True)
    _check_pools(config, opened.records, reporter)
    lock.hold_name(name)
    opened = with_idle_dates(renewed(config, opened, reporter))
    return config, read, opened, identity_of(config, opened, machine, reporter)


def _long_polls(driver: Driver, kubernetes: KubernetesParts) -> LongPolls:
    return LongPolls(
        driver.turned,
        kubernetes.announcements,
        driver.changes,
        driver.pool_changes,
        kubernetes.find,
        NetBoxReport(),
        kubernetes.audit,
    )


def _findings(
    stored: Findings, guard: Guard, kubernetes: KubernetesParts, polls: LongPolls, metrics: Metrics
) -> list[Problem]:
    """The problems of this node that only the daemon can see, and not its state machine."""
    causes = [*kubernetes.findings(), *polls.netbox.problems(), *stored.problems(), *guard.problems()]
    return [*causes, *metrics.controller_report.problems(), *metrics.refusals.problems()]


def _check_pools(config: Config, records: Sequence[Record], reporter: Reporter) -> None:
    """Reports wrong pools. They stop only a daemon that might begin a cluster with them."""
    if not config.pool_problems:
        return
    if not any(isinstance(record, Born | Left) for record in records):
        raise WrongPoolsError("\n".join(config.pool_problems))
    detail = f"{'; '.join(config.pool_problems)}. The daemon serves the pools of its cluster"
    reporter(Report.error("pools-invalid", detail=detail))


def _event_of(*signals: signal.Signals) -> asyncio.Event:
    """An event that is set when the process gets one of these signals."""
    event = asyncio.Event()
    for number in signals:
        asyncio.get_running_loop().add_signal_handler(number, event.set)
    return event


async def _until_stopped(
    driving: asyncio.Task[Any], stop_signal: asyncio.Event, beside: Mapping[str, Work]
) -> None:
    """Runs these tasks, by name, until `driving` ends or the daemon is told to stop."""
    tasks = [start_task(work, name) for name, work in beside.items()]
    stopping = asyncio.get_running_loop().create_task(stop_signal.wait(), name="signals")
    try:
        await asyncio.wait((driving, stopping), return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in (*tasks, stopping):
            task.cancel()


def _node(
    me: Peer, settings: NodeSettings, ring: KeyRing, records: Sequence[Record], now: float
) -> StateMachine:
    """Restores the node from the records of a store, with a new session for packets."""
    allocation = replace(settings.allocation, clock_offset_s=time.time() - now)
    settings = replace(
        settings, allocation=allocation, keyring=ring, session=secrets.token_bytes(SESSION_BYTES)
    )
    with lasting():
        return restore(me, settings, Random(secrets.randbits(256)), records, now)


def _warn_of_name(reporter: Reporter, host: str) -> None:
    detail = "cannot resolve the name of this peer. The daemon tries again. Check --join and your DNS"
    reporter(Report.warning("unresolved", host=host, detail=detail))


def _raise_fault(error: BaseException | None, reporter: Reporter) -> None:
    """
    Raises the error that ended the driver, if any.

    A bug becomes a short message, and the log gets the details.
    """
    if isinstance(error, WeaveipamError):
        raise error
    if error is not None:
        reporter(_fault({"message": "the driver has failed", "exception": error}))
        raise WeaveipamError("the daemon stopped because of a bug. See its log for the details")


async def _finish(driver: Driver, driving: asyncio.Task[None]) -> None:
    """Waits until the driver has finished its queue."""
    driver.stop()
    await asyncio.wait((driving,))


async def _reload_on_signal(reloader: Reloader, reload_signal: asyncio.Event) -> None:
    """Reloads after each signal. Signals during a reload cause one more."""
    while True:
        await reload_signal.wait()
        reload_signal.clear()
        try:
            if isinstance(await reloader.reload(), Refusal):
                reload_signal.set()  # another reload is running: try again after it
        except ConfigError:
            pass  # the reloader has logged it
        except Exception as error:  # noqa: BLE001 - the next signal must still be handled
            context = {"message": "the configuration was not reloaded", "exception": error}
            asyncio.get_running_loop().call_exception_handler(context)


def _follow(reporter: Reporter, advertised: AdvertisedEndpoint, running: Config) -> None:
    """Applies changed options that the parts started here use."""
    advertised.join = running.join
    reporter.level = Level[running.log_level.upper()]


def _warn_of_open_packets(ring: KeyRing, reporter: Reporter) -> None:
    """Warns at every start that any host can change such a cluster."""
    if ring.used == PLAIN:
        detail = (
            "packets are not sealed: any host that reaches this daemon can change the owners of addresses. "
            "Make a key with weaveipam keyring generate, and start all daemons with the same --keyring FILE. "
            "On Kubernetes, run weaveipam keyring rotate instead"
        )
        reporter(Report.warning("unsealed", detail=detail))
    elif PLAIN in ring.keys:
        detail = (
            "packets without a seal are accepted too. Remove `plain` from the key ring once all daemons seal"
        )
        reporter(Report.warning("unsealed", detail=detail))


def _dispatch(
    notifier: Notifier,
    reporter: Reporter,
    inspector: Inspector,
    keys: SharedKeys | None,
    claims: ClaimWorker,
    guard: Guard,
    news: Notification,
) -> None:
    """Passes a notification of the node to the part that it concerns."""
    match news:
        case Ready():
            notifier.status("ready")
            guard.wake()
        case DecisionsApplied():
            reporter.recent.add_decision(news)
            guard.wake()
        case InspectionWanted():
            inspector.want(news.inspection)
        case ClaimsWanted():
            claims.want(news)
        case OtherKeyMet() if keys is not None:
            keys.read_soon()
        case _:
            pass


def _fault(context: dict[str, Any]) -> Report:
    """The report of an uncaught error."""
    error = context.get("exception")
    trace = "".join(traceback.format_exception(error)) if isinstance(error, BaseException) else ""
    return Report.error("internal-error", detail=str(context.get("message")), error=repr(error), trace=trace)
