"""Changes travel from a daemon's ring to the kernel, and must end where the full computation ends."""

from __future__ import annotations

import io
import subprocess
from collections.abc import Callable, Collection
from functools import partial
from ipaddress import IPv4Address, ip_address
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest

from ring.address import Family
from ring.ring import Peer, Ring, Run, Token
from simulations.testbeds.hosts.place import within
from weaveipam.config.pools import parse_pool
from weaveipam.config.routes import RoutesConfig
from weaveipam.core.protocol.reports import Level
from weaveipam.core.protocol.requests.routing import GetRouting, RoutingView
from weaveipam.core.protocol.values import Loan, RingId
from weaveipam.core.requests.routing import Routing
from weaveipam.daemon.documents import response_document
from weaveipam.daemon.http.routes import member_changes
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.model import MemberRange, View
from weaveipam.routing.pods.host import Host
from weaveipam.routing.pods.owners import apply_changes, read
from weaveipam.routing.pods.plan import Plan
from weaveipam.routing.pods.prefixes import Stretch, flatten, merge_adjacent, range_of
from weaveipam.system.log import PlainLog

Steps = Callable[[Callable[[], object]], int]
Changed = Collection[MemberRange]

POOL = parse_pool({"name": "pods", "ranges": ["10.32.0.0/13", "fd00:32::/64"]})
RINGS = {RingId("default", part.family): part.range for part in POOL.ranges}
SOURCES = {4: ip_address("10.32.0.9"), 6: ip_address("fd00:32::9")}
ME = "n0"


class _Pools(tuple[Any, ...]):
    __slots__ = ()
    revision = 1


class Cluster:
    """The state from which the daemon `ME` responds, and the view that its routes process has."""

    def __init__(self, nodes: int, seed: int = 0) -> None:
        self.rng = Random(seed)
        self.hosts: dict[str, str | None] = {
            f"n{n}": str(IPv4Address("172.30.1.0") + n) for n in range(nodes)
        }
        self.hosts[ME] = "172.30.0.1"
        self._span = 3 * 16 * nodes
        self._moves = 0
        self._loans: dict[RingId, tuple[Any, ...]] = dict.fromkeys(RINGS, ())
        self._borrowed: tuple[Loan, ...] = ()
        self._rings = {
            ring: Ring.of(
                (_run(whole.start + 16 * n, 16, f"n{n % nodes}") for n in range(3 * nodes)), chunk_runs_max=16
            )
            for ring, whole in RINGS.items()
        }
        self._routing = Routing(ME, self.hosts.get)
        self._response = self._respond(self._routing)
        self.view = self.whole_view()

    def _respond(self, routing: Routing) -> RoutingView:
        loans = SimpleNamespace(of=self._loans.get)
        local: Any = SimpleNamespace(
            rings=self._rings,
            loans=loans,
            pools=_Pools([POOL]),
            cooldowns=SimpleNamespace(withheld=lambda _: ()),
        )
        return routing.respond(GetRouting(), local, self._borrowed, "ready", self._moves, known=True)

    def whole_view(self) -> View:
        """The view of a daemon and a routes process that have both just started."""
        document: Any = response_document(self._respond(Routing(ME, self.hosts.get)))
        return read(document | {"version": ""})

    def poll(self) -> Changed:
        """Updates `view` as the long poll does, and returns the changed ranges."""
        before, self._response = self._response, self._respond(self._routing)
        removed, added = member_changes(before, self._response)
        self.view, changed = apply_changes(
            self.view, {"last": "", "view": None, "removed": removed, "added": added}
        )
        return changed

    def transfer(self, offset: int, size: int, receiver: str, family: Family = Family.V4) -> None:
        """Gives addresses to a member."""
        ring = RingId("default", family)
        self._rings[ring] = (
            self._rings[ring].overlaid([_run(RINGS[ring].start + offset, size, receiver)]).ring
        )

    def move(self, name: str, host: str | None) -> None:
        """Sets the host of a member, which may be new."""
        self.hosts[name] = host
        self._moves += 1

    def change(self) -> None:
        """Makes a random change. Most are small transfers, which split cells, while large ones merge them."""
        rng = self.rng
        ring, name = rng.choice([*RINGS]), rng.choice([*self.hosts][1:])
        offset, kind = rng.randrange(self._span), rng.randrange(20)
        addresses = _run(RINGS[ring].start + offset, rng.randint(1, 40), name).range
        host = f"172.30.{rng.randrange(3)}.{rng.randint(2, 200)}"
        if kind == 0:
            self.transfer(offset, rng.randint(1, self._span // 3), name, ring.family)
        elif kind == 1:
            self._rings[ring] = self._rings[ring].without([addresses]).ring
        elif kind == 2:
            lent = SimpleNamespace(holder=Peer(name, 1), loan=Loan(ring, addresses, "pod"))
            self._loans[ring] = (lent,) * rng.randrange(2)
        elif kind == 3:
            self._borrowed = (Loan(ring, addresses, "pod"),) * rng.randrange(2)
        elif kind < 7:
            self.move(name, rng.choice([None, None, host, host, self.hosts[ME]]))
        elif kind < 9:
            self.move(name := f"n{len(self.hosts)}", host)
            self.transfer(offset, 8, name, ring.family)
        else:
            for _ in range(rng.randint(1, 6)):
                receiver = rng.choice([ME, *self.hosts])
                self.transfer(offset + rng.randrange(64), rng.randint(1, 8), receiver, ring.family)


def _run(start: int, size: int, name: str) -> Run:
    return Run(start, start + size, Token(0, 1), Peer(name, 1), Peer(name, 1))


def _check_plans(seed: int, defect: Callable[[Cluster, Changed], Changed] = lambda _, same: same) -> None:
    cluster = Cluster(30, seed)
    plan = Plan(cluster.view)
    routes = set(plan)
    for _ in range(60):
        for _ in range(cluster.rng.randint(1, 3)):
            cluster.change()
        changed = defect(cluster, cluster.poll())
        assert cluster.whole_view() == cluster.view
        expected = set(Plan(cluster.view, routes))
        lost, gained = plan.update(cluster.view, changed)
        routes = routes - lost | gained
        assert expected == routes == set(plan)
        assert len(routes) == len(plan)


@pytest.mark.slow
@pytest.mark.computes
@pytest.mark.parametrize("seed", range(12))
def test_changes_lead_to_the_view_and_the_plan_of_a_full_computation(seed: int) -> None:
    """After any changes of owners, loans and hosts, view and routes equal those that a restart computes."""
    _check_plans(seed)


@pytest.mark.slow
@pytest.mark.computes
def test_a_forgotten_range_is_found() -> None:
    """The comparison finds a planted defect, which ignores the ranges of members whose host has changed."""
    hosts: dict[str, str | None] = {}

    def defect(cluster: Cluster, changed: Changed) -> Changed:
        moved = {name for name in hosts if hosts[name] != cluster.hosts[name]}
        hosts.update(cluster.hosts)
        return [piece for piece in changed if piece.member not in moved]

    with pytest.raises(AssertionError, match="NodeRoute"):
        _check_plans(0, defect)


def test_cells_route_every_address_to_its_owner() -> None:
    """A plan of many cells leads each address to its owner, with hardly more routes than ranges."""
    view = Cluster(100).view
    routes = [route for route in Plan(view) if route.prefix.version == 4]
    found = flatten(
        Stretch(span.start, span.stop, node) for prefix, node in routes for span in [range_of(prefix)]
    )

    assert [stretch for stretch in merge_adjacent(found) if stretch.hop] == [
        (piece.range.start, piece.range.stop, view.nodes[piece.member])
        for piece in view.owned
        if piece.family is Family.V4 and piece.member != ME
    ]
    assert len(routes) < 1.05 * 300


def _kernel() -> list[str]:
    """The routes of all tables, and the MTU of every device."""
    commands = ("ip -4 route show table all proto 87", "ip -6 route show table all proto 87", "ip -o link")
    return sorted(line.split(" qdisc")[0] for command in commands for line in _output(command))


def _peers() -> set[str]:
    commands = ("ip neigh show nud permanent", "bridge fdb show")
    return {line for command in commands for line in _output(command) if "weaveipam0" in line}


def _output(command: str) -> list[str]:
    return subprocess.run(command.split(), check=True, capture_output=True, text=True).stdout.splitlines()


def _host(netlink: Netlink, config: RoutesConfig = RoutesConfig()) -> Host:  # noqa: B008 - it is frozen
    return Host(config, netlink, PlainLog("json", Level.INFO, io.StringIO()))


@pytest.mark.root
@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_a_restart_finds_nothing_to_change_in_the_kernel(host: str, seed: int) -> None:
    """After `follow`, a full reconciliation changes no route, and adds no tunnel peer."""
    cluster, config = Cluster(20, seed), RoutesConfig(export_table=200)

    def job() -> int:
        followed = 0
        with Netlink() as netlink:
            running = _host(netlink, config)
            result = running.reconcile(cluster.view, SOURCES, "a test")
            for number in range(30):
                cluster.change()
                changed = cluster.poll()
                if running.follow(cluster.view, changed, "a test"):
                    followed += 1
                else:
                    result = running.reconcile(cluster.view, SOURCES, "a test")
                if number % 3 == 2:
                    routes, peers = _kernel(), _peers()
                    assert result == _host(netlink, config).reconcile(cluster.whole_view(), SOURCES, "a test")
                    assert routes == _kernel()
                    assert peers >= _peers()
                    running.reconcile(cluster.view, SOURCES, "a test")
        return followed

    assert within(host, job) > 25


@pytest.mark.root
@pytest.mark.parametrize(
    ("first", "name", "then"),
    [
        pytest.param("172.30.0.2", "n1", "172.30.1.2", id="the first far node"),
        pytest.param("172.30.1.2", "n1", "172.30.0.2", id="the last far node"),
        pytest.param("172.30.1.2", "n1", "10.32.9.9", id="a node in the pool"),
        pytest.param("172.30.1.2", "n1", "fd30:1::1", id="an unreachable node"),
        pytest.param("172.30.1.2", ME, "172.30.0.9", id="this node"),
    ],
)
def test_some_nodes_need_a_reconciliation(host: str, first: str, name: str, then: str) -> None:
    """`follow` declines a change of nodes that affects the tunnel, the firewall or the findings."""
    cluster = Cluster(2)
    cluster.move("n1", first)
    cluster.poll()

    def job() -> bool:
        with Netlink() as netlink:
            running = _host(netlink)
            running.reconcile(cluster.view, SOURCES, "a test")
            cluster.move(name, then)
            changed = cluster.poll()
            return running.follow(cluster.view, changed, "a test")

    assert not within(host, job)


@pytest.mark.root
def test_a_reconciliation_repairs_what_changes_do_not_touch(host: str) -> None:
    """Routes and tunnel peers that another program has deleted return, although the plan is reused."""
    cluster = Cluster(3)

    def job() -> None:
        with Netlink() as netlink:
            running = _host(netlink)
            running.reconcile(cluster.view, SOURCES, "a test")
            cluster.transfer(4, 4, "n2")
            changed = cluster.poll()
            assert running.follow(cluster.view, changed, "a test")
            before = _kernel(), _peers()
            _output("ip route flush proto 87")
            _output("ip neigh flush dev weaveipam0 nud permanent")
            running.reconcile(cluster.view, SOURCES, "a test")
            assert before == (_kernel(), _peers())

    within(host, job)


@pytest.mark.root
@pytest.mark.slow
def test_cost_follows_the_change(host: str, steps: Steps) -> None:
    """A transfer costs about the same at any size, and a new node far less than a reconciliation."""

    def costs(nodes: int) -> tuple[int, int, int]:
        cluster = Cluster(nodes)
        with Netlink() as netlink:
            running = _host(netlink)
            running.reconcile(cluster.view, SOURCES, "a test")

            def follow() -> None:
                changed = cluster.poll()
                assert running.follow(cluster.view, changed, "a test")

            cluster.transfer(100, 4, "n1")
            transfer = steps(follow)
            cluster.move("new", "172.30.200.1")
            cluster.transfer(200, 4, "new")
            join = steps(follow)
            return transfer, join, steps(lambda: running.reconcile(cluster.whole_view(), SOURCES, "a test"))

    (few, _, _), (many, join, full) = (within(host, partial(costs, nodes)) for nodes in (50, 500))

    assert many < 1.3 * few
    assert join < full / 10
