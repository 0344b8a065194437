"""
The main loop of `weaveipam routes`, which applies each change, and checks all routes every few seconds.

Only the main thread changes routes. Calls to the daemon and to iptables can block, so they run in separate
threads, and the loop continues to maintain the routes while the daemon is down.
"""

from __future__ import annotations

import errno
import os
import select
import socket
import sys
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

from weaveipam.client.errors import DaemonError
from weaveipam.client.routes_client import RoutesClient
from weaveipam.config.routes import RoutesConfig
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.reports import Level, LoggedProblem, Report
from weaveipam.routing.check.applied import AppliedRouting
from weaveipam.routing.check.inspection import NetworkInspector
from weaveipam.routing.check.server import remove_socket, serve
from weaveipam.routing.check.transit import Sources
from weaveipam.routing.check.tunnel_sources import ROUND_S, TunnelSources
from weaveipam.routing.firewall.expiry import EXPIRY_S, has_service_rules, set_expiry
from weaveipam.routing.firewall.reconciler import Firewall, FirewallInputs
from weaveipam.routing.firewall.stale_flows import PortChanges
from weaveipam.routing.kernel.iptables import IptablesError
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.model import Port, View
from weaveipam.routing.pods import kube_router
from weaveipam.routing.pods.departed_pods import DepartedPods
from weaveipam.routing.pods.host import Host, ReconcileResult
from weaveipam.routing.pods.host_ports import HostPorts
from weaveipam.routing.pods.owners import OwnersWatch, member_addresses
from weaveipam.routing.pods.pod_routes import PodRoutes
from weaveipam.routing.pods.route_events import RouteEvents
from weaveipam.routing.pods.tunnel_addresses import TunnelAddresses
from weaveipam.routing.pods.tunnel_filter import TunnelFilter
from weaveipam.routing.pods.tunnel_tracking import TunnelTracking
from weaveipam.routing.policies.follower import PolicyFollower
from weaveipam.routing.rounds import Rounds
from weaveipam.routing.services.calico import tunnel_findings
from weaveipam.routing.services.driver.host import ServiceHost
from weaveipam.routing.services.driver.loop import AnnouncerLoop
from weaveipam.routing.state import State, StateFile
from weaveipam.system.log import PlainLog
from weaveipam.system.notify import Notifier

CHECK_S = 10.0
"""The most seconds between two full reconciliations, which repair what no notification has reported."""
_NODES_PER_CHECK = 1000
"""A full reconciliation reads the entries of all nodes, so its interval is `CHECK_S` for each this many."""

_ROUND_TIMEOUT_S = 3.0
"""Seconds for which an inspection waits for each reconcile loop, before it settles for the last findings."""
_LOCK_PAUSE_S = 0.5
_DEBOUNCE_S = 0.02
"""Seconds to wait after a kernel notification, because more changes usually follow immediately."""
_VIEW_CHANGED = "the daemon reported a change"
_LEAVING = frozenset({"leaving", "left"})
"""The states in which the daemon is giving up all its addresses, so the tunnel addresses are released."""


def exit_on_thread_error() -> None:
    """Makes an unhandled exception in any thread exit the process, since nothing else would do its work."""

    def end(failed: threading.ExceptHookArgs) -> None:
        sys.excepthook(failed.exc_type, failed.exc_value or failed.exc_type(), failed.exc_traceback)
        os._exit(1)

    threading.excepthook = end


class RoutesLoop:
    """
    The loop that maintains this host's routes, and starts the other threads of the routes process.

    Args:
        config: The `[routes]` settings.
        log: Receives each change, with its reason.
        ready: Called with the pod MTU whenever all routes are installed and the daemon can allocate. None
            means that no CNI configuration file waits for this, so the process is also ready while there is
            no pool to route.
        findings: Returns additional findings about the host. Called for each inspection.
        is_migrating: Whether another pod network also runs on this host.
    """

    def __init__(
        self,
        config: RoutesConfig,
        log: PlainLog,
        ready: Callable[[int], None] | None,
        findings: Callable[[], Sequence[Problem]] = tuple,
        *,
        is_migrating: bool = False,
    ) -> None:
        self._config = config
        self._log = log
        self._ready = ready
        self._wake_reader, self._wake_writer = socket.socketpair()
        self._wake_reader.setblocking(False)
        self._wake_writer.setblocking(False)
        self._is_woken = False
        """Whether `wake` has requested a full reconciliation."""
        self._client = RoutesClient(config.socket)
        self._owners = OwnersWatch(self._client, config.pools, log, self._interrupt_wait)
        self._tunnel_addresses = TunnelAddresses(self._client, log, self.wake)
        self._rules_due = threading.Event()
        self._rules_lock = threading.Lock()
        self._announcer = AnnouncerLoop(config, log, self.wake, self._rules_due.set)
        self._state = StateFile(config.socket)
        self._notifier = Notifier(os.environ)
        self._firewall_inputs = FirewallInputs()
        """The inputs for the firewall rules, except the Service addresses, which the announcer supplies."""
        self._applied_inputs: FirewallInputs | None = None
        """
        The inputs that the firewall thread last applied or tried to apply, or None before its first round.
        """
        self._outcome: ReconcileResult | None = None
        """The result of the last successful reconciliation."""
        self._other_rules_due = threading.Event()
        self._route_rounds = Rounds(self.wake)
        self._rule_rounds = Rounds(self._rules_due.set)
        self._departed = DepartedPods(log, self._other_rules_due.set)
        self._pods = PodRoutes(config.socket, log, self._departed.add)
        self._tracking = TunnelTracking(config.track_tunnel, log)
        self._filter_due = threading.Event()
        self._probe_sources = Sources()
        self._policies = PolicyFollower(self._client, log)
        self._kube_router = kube_router.KubeRouterCleanup(log, is_migrating=is_migrating)
        self._inspector = NetworkInspector(
            config,
            log,
            self._repair,
            lambda: [*findings(), *self._findings()],
            self._announcer,
            self._probe_sources,
            self._policies.read_drops,
        )
        self._ended = False

    def _findings(self) -> list[Problem]:
        tunnel = tunnel_findings(self._announcer.calico, self._tunnel_addresses.addresses.values())
        return [*self._pods.findings(time.monotonic()), *tunnel]

    def wake(self) -> None:
        """Makes the loop reconcile immediately. Safe to call from any thread, and from a signal handler."""
        self._is_woken = True
        self._interrupt_wait()

    def _interrupt_wait(self) -> None:
        try:
            self._wake_writer.send(b"!")
        except BlockingIOError:
            return  # the socket buffer is full, so a wakeup is already pending

    def end(self) -> None:
        """Asks the loop to exit. The routes stay installed."""
        self._ended = True
        self.wake()

    def run(self, has_successor: Callable[[], bool] = lambda: False) -> None:
        """
        Maintains the routes until `end` is called.

        The rules for Services then expire, unless `has_successor` says that another process will follow.

        Raises:
            OSError: the process is not allowed to read routes, or the state file cannot be written.
        """
        self._acquire_lock()
        if self._ended:
            return  # the inspection socket still belongs to the other process
        self._serve()
        with (
            Netlink() as netlink,
            RouteEvents(self._config.protocol, netlink.port, self._pods.note) as events,
        ):
            host = Host(self._config, netlink, self._log)
            if self._config.pod_network:
                self._tunnel_addresses.start(host.sources())
                threading.Thread(target=self._watch_other_rules, name="other-rules", daemon=True).start()
                threading.Thread(target=self._filter_tunnel, name="tunnel", daemon=True).start()
                self._policies.start()
                threading.Thread(target=self._clean_up_kube_router, name="kube-router", daemon=True).start()
            self._owners.start()
            service_host = ServiceHost(self._config, Netlink())
            self._announcer.start(service_host)
            threading.Thread(target=self._maintain_rules, name="firewall", daemon=True).start()
            why = ""
            while not self._ended:
                self._state.beat(self._notifier.keep_alive)
                with self._route_rounds.track_round():
                    view, changed = self._owners.take()
                    if view is not None and view.known:
                        self._reconcile(host, view, _VIEW_CHANGED if changed is None or changed else why)
                    else:
                        why = "the daemon has not responded yet" if view is None else self._why_unknown(view)
                        self._state.publish(State(ready=False, detail=self._owners.why_stale or why))
                why = self._wait_for_round(netlink, events, host, len(view.nodes) if view else 0)
        self._announcer.hand_over(service_host)
        self._expire_rules(has_successor)
        if not self._config.pod_network:
            # There are no routes that could become stale, so the daemon must not report this exit as a
            # problem, for example after Services have been disabled.
            remove_socket(self._config.socket)

    def _expire_rules(self, has_successor: Callable[[], bool]) -> None:
        problem = "iptables does not respond"
        if self._rules_lock.acquire(timeout=_ROUND_TIMEOUT_S):  # stops the firewall thread
            try:
                if has_service_rules() and not has_successor():
                    set_expiry(EXPIRY_S)
            except IptablesError as error:
                problem = str(error)
            else:
                return
        why = f"{problem}. Any rules for Services stay until you run `weaveipam routes --remove`"
        self._log(Report.warning("firewall-incomplete", why=why))

    def _serve(self) -> None:
        """Opens the socket on which the daemon requests findings. Routing works even if this fails."""
        try:
            serve(self._config.socket, self._inspector.handle_request)
        except OSError as error:
            why = f"cannot create a socket beside {self._config.socket}: {error.strerror or error}"
            self._log(Report.warning("findings-not-served", why=why))

    def _repair(self) -> None:
        """Triggers a reconciliation of routes and rules, and waits for it. Called from another thread."""
        self._tunnel_addresses.retry(_ROUND_TIMEOUT_S)
        self._policies.repair(is_thorough=True)
        self._route_rounds.await_next(_ROUND_TIMEOUT_S)
        self._rule_rounds.await_next(_ROUND_TIMEOUT_S)

    def _acquire_lock(self) -> None:
        """Waits for the state file's lock, which another routes process holds while it is being replaced."""
        while not self._ended and not self._state.lock():
            self._log.update(
                "lock", Report.warning("routes-waiting", why="another weaveipam routes runs on this host")
            )
            time.sleep(_LOCK_PAUSE_S)

    def _why_unknown(self, view: View) -> str:
        """Returns why the daemon does not know the address owners yet. The pod's events show the text."""
        why = None
        with suppress(DaemonError):
            why = self._client.status()["why_not_ready"]
        return why or f"the daemon does not know yet who owns which addresses; it is {view.state}"

    def _reconcile(self, host: Host, view: View, why: str) -> None:
        """Reconciles the kernel with `view`, and passes the result to other threads and the state file."""
        host.services = self._announcer.exported
        try:
            outcome = host.reconcile(view, self._tunnel_addresses.addresses, why)
        except OSError as error:
            steps = ("The process needs the capability NET_ADMIN",) if error.errno == errno.EPERM else ()
            summary = f"the kernel rejected a change: {error.strerror}"
            problem = LoggedProblem("kernel-refused", summary, steps=steps, level=Level.ERROR)
            self._log.update("kernel", problem)
            self._state.publish(State(ready=False, detail=problem.detail))
            return
        self._log.update("kernel", None)
        if outcome != self._outcome:
            self._outcome = outcome
            self._other_rules_due.set()
        self._filter_due.set()
        self._pods.set_prefixes(outcome.prefixes)
        sources = {} if view.state in _LEAVING else outcome.sources
        self._tunnel_addresses.set_desired(view.name, sources, outcome.pools, view.draining)
        self._tunnel_addresses.node_count = len(view.nodes)
        masquerade = {
            prefix: pool.masquerade
            for pool in view.pools
            if pool.masquerade is not None
            for prefix in pool.prefixes
        }
        closed = self._closed_ports()
        inputs = FirewallInputs(
            outcome.prefixes, outcome.pods, closed, masquerade=masquerade, node=outcome.node
        )
        if inputs != self._firewall_inputs:
            self._firewall_inputs = inputs
            self._rules_due.set()
        if inputs == self._applied_inputs:
            self._inspector.routed = AppliedRouting(
                view, outcome.prefixes, outcome.mtu, self._owners.gossip_ports
            )
        self._publish_state(view, outcome)

    def _follow(self, host: Host) -> bool:
        """Applies the latest changes of the view. Returns False if they need a full reconciliation."""
        view, changed = self._owners.take()
        self._filter_due.set()
        if view is None or changed is None or not host.follow(view, changed, _VIEW_CHANGED):
            return False
        if self._inspector.routed is not None:
            self._inspector.routed = self._inspector.routed._replace(view=view)
        return True

    def _closed_ports(self) -> frozenset[Port]:
        """Returns the ports to block for pods: `close_tcp_ports`, and with `close_ports` our own."""
        configured = frozenset(Port("tcp", port) for port in self._config.close_tcp_ports)
        if not self._config.close_ports:
            return configured
        gossip = (Port(protocol, port) for protocol in ("tcp", "udp") for port in self._owners.gossip_ports)
        return configured | {*gossip, Port("udp", self._config.port)}

    def _publish_state(self, view: View, outcome: ReconcileResult) -> None:
        """Writes the state file, and calls the `ready` callback if pods can start."""
        if outcome.refused:
            self._state.publish(State(ready=False, detail=f"the kernel refused {outcome.refused} routes"))
        elif not outcome.prefixes and (outcome.unrouted or self._ready):
            reasons = [f"{pool}: {why}" for pool, why in outcome.unrouted.items()] or ["there are none"]
            refused = {pool: why for pool, why in outcome.unrouted.items() if pool not in view.missing}
            detail = f"none of the pools can be routed. {'. '.join(reasons)}"
            self._state.publish(State(ready=False, detail=detail, unrouted=refused))
        elif self._applied_inputs != self._firewall_inputs:
            self._state.publish(State(ready=False, detail="the iptables rules are not set yet"))
        else:
            prefixes = tuple(map(str, outcome.prefixes))
            detail = "all routes are set" if prefixes else "no pool needs routes"
            self._state.publish(
                State(
                    ready=True,
                    detail=detail,
                    prefixes=prefixes,
                    unrouted=outcome.unrouted,
                    pools=self._config.pools,
                )
            )
            if view.ready and self._ready:
                self._ready(outcome.mtu)

    def _maintain_rules(self) -> None:
        """Maintains the firewall rules. Runs in its own thread, because iptables waits for other programs."""
        firewall = Firewall(
            masquerade=self._config.masquerade,
            masquerade_except=self._config.masquerade_except,
            random_fully=self._config.random_fully,
            forward_accept=self._config.forward_accept,
            log=self._log,
        )
        while True:
            self._rules_due.clear()
            with self._rules_lock, self._rule_rounds.track_round():
                inputs, rules = self._firewall_inputs, self._announcer.rules
                firewall.reconcile(
                    inputs._replace(
                        services=rules.services, moved=rules.moved, own=rules.own, unserved=rules.unserved
                    )
                )
            self._announcer.note_rules(rules)
            if inputs != self._applied_inputs:
                self._applied_inputs = inputs
                self.wake()
            self._rules_due.wait(CHECK_S)

    def _watch_other_rules(self) -> None:
        """Reacts to other programs' rules and to ended pods. Has its own thread, to delay no Service."""
        host_ports = HostPorts(self._config.socket, self._log)

        def update_rules() -> PortChanges:
            if self._outcome is not None:
                self._tracking.update(self._outcome.tunnel)
                self._filter_due.set()
            return host_ports.reconcile()

        while True:
            self._other_rules_due.clear()
            self._departed.clean_up(update_rules)
            self._other_rules_due.wait(CHECK_S)

    def _filter_tunnel(self) -> None:
        """Keeps the tunnel closed to other hosts. Has its own thread, so that no member has to wait."""
        list_members = partial(member_addresses, self._client)
        sources = TunnelSources(TunnelFilter(), self._probe_sources, list_members, self._log)
        while True:
            self._filter_due.clear()
            outcome, view = self._outcome, self._owners.view
            if outcome is not None and view is not None:
                exemption = self._tracking.exemption
                sources.reconcile(outcome.tunnel, view, outcome.prefixes, exemption, time.monotonic())
            self._filter_due.wait(ROUND_S if outcome and outcome.tunnel else CHECK_S)

    def _clean_up_kube_router(self) -> None:
        """Deletes a stopped kube-router's rules. Has its own thread, because it calls iptables."""
        while True:
            self._kube_router.reconcile(time.monotonic(), is_replaced=self._policies.is_enforcing)
            time.sleep(kube_router.POLL_S)

    def _wait_for_round(self, netlink: Netlink, events: RouteEvents, host: Host, nodes: int) -> str:
        """Waits until a full reconciliation is due, and returns why."""
        for _ in range(max(1, round(nodes / _NODES_PER_CHECK))):
            if why := self._wait(netlink, events, host):
                return why
            self._state.beat(self._notifier.keep_alive)
        return "something was missing"

    def _wait(self, netlink: Netlink, events: RouteEvents, host: Host) -> str:
        """Applies changes of the view and of local pods for `CHECK_S`, or returns why that is not enough."""
        deadline = time.monotonic() + CHECK_S
        while (now := time.monotonic()) < deadline:
            if now >= self._pods.due_at:
                self._pods.reconcile(netlink, now)
            remaining_s = min(deadline, self._pods.due_at) - now
            ready, _, _ = select.select([self._wake_reader.fileno(), events.fileno()], [], [], remaining_s)
            if self._wake_reader.fileno() in ready:
                self._wake_reader.recv(4096)
                if self._is_woken:
                    self._is_woken = False
                    return "this node's addresses or rules have changed"
                if not self._follow(host):
                    return _VIEW_CHANGED
            if events.fileno() in ready:
                time.sleep(_DEBOUNCE_S)
                if reason := events.consume(host.devices):
                    return reason
        return ""
