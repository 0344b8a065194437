"""The incremental election equals the full one, and its work follows the change."""

from __future__ import annotations

import json
from collections.abc import Iterator
from ipaddress import ip_address, ip_interface, ip_network
from random import Random
from typing import Any, get_args

import pytest

from ring.ring import Peer
from weaveipam.config.cluster_facts import EXCLUDED
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.fitness import ADDRESS_FILTERED, API, KUBE_PROXY, NOT_ADVERTISING, Effect, Fault
from weaveipam.core.protocol.messages.profiles import CONTENT_BYTES_MAX
from weaveipam.core.protocol.node_profile import Link, LocalReport, NodeProfile, ProbeResults, encode_profile
from weaveipam.core.protocol.requests.status import MemberList, MemberView, ServicePools
from weaveipam.core.protocol.values import Endpoint, MemberState
from weaveipam.daemon.kubernetes.services.candidates import PoolRules
from weaveipam.daemon.kubernetes.services.election import NodeElection
from weaveipam.daemon.kubernetes.services.model import AnnouncedService
from weaveipam.daemon.kubernetes.services.proxy_health import ProxyStatus
from weaveipam.daemon.kubernetes.services.results import ElectionResults
from weaveipam.daemon.kubernetes.services.state_machine import ElectionStateMachine, Inputs
from weaveipam.kube.service_status import Announced, Announcers
from weaveipam.routing.services.choice import parse_response
from weaveipam.routing.services.session import Session

pytestmark = pytest.mark.computes

ME = "n0"
NAMES = [f"n{number}" for number in range(6)]
ADDRESSES = [*(f"10.0.0.{200 + n}" for n in range(4)), "10.1.0.200", "192.0.2.1", "10.0.0.4", "fd00::200"]
DMZ = Announcers("dmz")


def host_of(name: str) -> str:
    """The address that a node advertises."""
    return str(ip_address("10.0.0.1") + int(name[1:]))


def plain_profile(name: str, length: int = 24) -> NodeProfile:
    """The profile of a healthy node with one link."""
    link = Link("eth0", (ip_interface(f"{host_of(name)}/{length}"),), f"mac {name}", is_default=True)
    return NodeProfile((link,), terms={}, faults=(), prerequisites=(API,), can_forward=True, knows_homes=True)


class World:
    """The inputs of the daemon `ME`, and what gossip tells it."""

    def __init__(self, profiles: dict[str, NodeProfile]) -> None:
        self.now = 0.0
        self.profiles = profiles
        self.states = dict.fromkeys(profiles, (MemberState.ALIVE, 0.0))
        self.hosts = {name: host_of(name) for name in profiles}
        self.services: dict[str, AnnouncedService] = {}
        self.inputs = Inputs({}, None)
        self.published = b""

    def members(self) -> MemberList:
        """The complete member list."""
        contents = {name: encode_profile(node, CONTENT_BYTES_MAX) for name, node in self.profiles.items()}
        contents[ME] = self.published
        return MemberList(
            tuple(
                MemberView(
                    Peer(name, 1),
                    Endpoint(self.hosts[name], 1),
                    state,
                    self.now - since,
                    0,
                    name == ME,
                    profile=contents.get(name, b""),
                )
                for name, (state, since) in sorted(self.states.items())
            )
        )

    def all_inputs(self) -> Inputs:
        """The inputs with all Services and members."""
        report = self.profiles[ME]
        held = frozenset(map(ip_address, report.terms or ()))
        report = report.with_local(held=held)._replace(is_holding=bool(held), terms=None)
        return self.inputs._replace(services=dict(self.services), members=self.members(), report=report)


class Daemon:
    """An election that is given only the changes, as in the daemon."""

    def __init__(self, world: World) -> None:
        self.state = ElectionStateMachine(ME, dict(world.hosts), 0)
        self.addresses: dict[str, object] = dict.fromkeys(ADDRESSES)
        self._world = world
        self._seen: dict[str, object] = {}

    def step(self) -> bytes | None:
        """Runs a step, and returns the profile to publish."""
        world, known = self._world, self.state.results.services
        inputs, members = world.all_inputs(), world.members()
        names = {*known, *world.services}
        changes = {
            name: world.services.get(name) for name in names if world.services.get(name) != known.get(name)
        }
        seen: dict[str, object] = {
            view.peer.name: (world.states[view.peer.name], view.endpoint, view.profile)
            for view in members.members
        }
        if self._seen:
            views = (
                view for view in members.members if seen[view.peer.name] != self._seen.get(view.peer.name)
            )
            members = MemberList(tuple(views), is_partial=True)
        self._seen = seen
        self.outcome = self.state.step(inputs._replace(services=changes, members=members), world.now)
        for address, services in self.outcome.addresses.items():
            self.addresses[address] = services and sorted(services)
        return self.outcome.profile


def change_service(world: World, rng: Random) -> None:
    """Creates, edits or deletes a Service, or changes its endpoints."""
    name, endpoints = f"a/{rng.randrange(8)}", sorted(rng.sample([*NAMES, ""], rng.choice([0, 1, 1, 2, 3])))
    if name in world.services and rng.random() < 0.2:
        del world.services[name]
    elif name in world.services and rng.random() < 0.6:
        world.services[name] = world.services[name]._replace(endpoints=endpoints)
    else:
        addresses = [
            Announced(
                address,
                rng.choice(["local", "layer2", "remote", "bgp", "auto"]),
                rng.choice(["", "10.9.0.0/24"]),
            )
            for address in rng.sample(ADDRESSES, rng.choice([0, 1, 1, 2]))
        ]
        ports, announcers = [f"{rng.randrange(2)}/TCP"], (DMZ,) * (rng.random() < 0.15)
        world.services[name] = AnnouncedService(
            name, addresses, rng.random() < 0.25, endpoints, ports, "", announcers
        )


def change_holdings(world: World, rng: Random) -> None:
    """Changes what a node holds or reports about one address."""
    name, address = rng.choice([*world.profiles]), rng.choice(ADDRESSES)
    node = world.profiles[name]
    terms = {key: term for key, term in (node.terms or {}).items() if rng.random() < 0.8}
    changes: list[dict[str, Any]] = [
        *[{"terms": terms | {address: rng.randrange(4)}, "is_holding": True}] * 4,
        {"terms": {}, "is_holding": False},
        {"conflicts": {ip_address(address): f"mac {rng.choice([*NAMES, 'printer'])}"}},
        {"failures": {ip_address(address): "broken"}},
        {"conflicts": {}, "failures": {}},
        {
            "drain_ranks": {address: rng.randrange(3)},
            "local": LocalReport(draining=frozenset([ip_address(address)])),
        },
        {"drain_ranks": {}, "local": LocalReport(), "offered": rng.choice([None, *(node.terms or ())])},
    ]
    world.profiles[name] = node._replace(**rng.choice(changes))


def change_node(world: World, rng: Random) -> None:
    """Changes anything else in a node's profile, or makes the node healthy again."""
    name = rng.choice([*world.states])
    plain = plain_profile(name)
    node, (link,) = world.profiles.get(name, plain), plain.links
    second = Link(
        "eth1", (ip_interface(rng.choice([f"10.1.0.{name[1:]}/24", "fd00::1/64", "10.0.0.201/32"])),), "mac"
    )
    scope = rng.choice(["", "", "eth0", "eth1"]), rng.choice([0, 4]), rng.choice(["", "", "local"])
    fault = Fault(
        ADDRESS_FILTERED, "why", rng.choice(get_args(Effect)), *scope, frozenset(rng.sample(ADDRESSES, 3))
    )
    fault = fault._replace(needs=rng.choice(["", API, KUBE_PROXY]))
    changes: list[dict[str, Any]] = [
        {"links": (link._replace(state=rng.choice(["recovering", "down", "unused"])),)},
        {"links": (link._replace(name="bond0"),)},
        {"links": (link, second)},
        {
            "links": (
                link,
                Link("vlan", hardware="mac", routes=rng.choice([(), (ip_network("10.1.0.0/24"),)])),
            )
        },
        {"gateways": (ip_address(rng.choice(["10.0.0.254", ADDRESSES[0]])),)},
        {"selectors": PoolRules((), [DMZ]).apply_to_profile(node, {"dmz": ""}).selectors},
        {"terms": None},
        {"faults": None},
        {"prerequisites": ()},
        {"faults": (fault._replace(kind=NOT_ADVERTISING, device="", mode="bgp"),)},
        *[{"faults": (fault,), "local": LocalReport(evidence=(fault,))}] * 8,
        *({flag: True} for flag in ("is_excluded", "is_cordoned", "needs_endpoints")),
        *({flag: False} for flag in ("is_running", "is_ready", "knows_homes", "can_forward")),
        {"local": LocalReport(is_deaf=True, has_lost_gateway=rng.random() < 0.5)},
        {"local": LocalReport(isolated=("eth0",))},
    ]
    is_cured = rng.random() < 0.55
    world.profiles[name] = (
        plain._replace(terms=node.terms or {}) if is_cured else node._replace(**rng.choice(changes))
    )


def change_probes(world: World, rng: Random) -> None:
    """Changes which nodes a watcher finds unresponsive, or who responds for the addresses that it holds."""
    name = rng.choice([*world.profiles][:2])
    node = world.profiles[name]
    quiet, silent, deaf = (
        tuple(ip_address(host_of(other)) for other in NAMES if rng.random() < share)
        for share in (0.3, 0.1, 0.3)
    )
    changes: list[dict[str, Any]] = [
        {"probe_results": ProbeResults(silent, quiet, rng.randrange(3), deaf, cut_off=deaf)},
        {"local": LocalReport(unheard=tuple(ip_address(host_of(other)) for other in NAMES))},
        {"probe_results": node.probe_results._replace(silent=node.probe_results.quiet)},
        {"conflicts": {ip_address(address): f"mac {rng.choice(NAMES)}" for address in node.terms or ()}},
    ]
    world.profiles[name] = node._replace(**rng.choice(changes))


def change_member(world: World, rng: Random) -> None:
    """Lets a member join, move, fail, return or leave."""
    name = rng.choice(NAMES[1:])
    state = rng.choice([MemberState.ALIVE, MemberState.ALIVE, *MemberState])
    world.states[name] = state, world.now
    world.hosts[name] = rng.choice([host_of(name)] * 5 + ["10.9.0.1", ADDRESSES[1], "example.org"])
    if state is MemberState.LEFT:
        world.profiles.pop(name, None)


def change_daemon(world: World, rng: Random) -> None:
    """Changes one of the other inputs, or lets time pass."""
    options: list[dict[str, Any]] = [{}, {"fast_failover": True}, {"announcer_interfaces": ["eth1"]}]
    settings = rng.choice([*options, {"preferred_announcers": "dmz"}, {"rebalance": False}])
    pool = parse_pool({"name": "p", "ranges": ["10.0.0.200-10.0.0.201"], "services": "local", **settings})
    changes: list[dict[str, Any]] = [
        {"pools": ServicePools((pool,), rng.choice([(), (), (("dmz", ""),), ((EXCLUDED, ""),)]))},
        {"is_ready": rng.random() < 0.8},
        {
            "proxies": [
                ProxyStatus(KUBE_PROXY, "closed", False, rng.random() < 0.7, frozenset(world.services))
            ]
        },
        {"proxies": ()},
        {"is_watching": rng.random() < 0.6},
        {"is_cordoned": rng.random() < 0.3},
        {"servers": rng.sample(ADDRESSES, rng.randrange(2))},
        {"node_addresses": rng.sample(ADDRESSES, rng.randrange(2))},
    ]
    world.inputs = world.inputs._replace(**rng.choice(changes))
    world.now += rng.choice([0, 4, 61, 181])


def random_changes(world: World, seed: int, count: int) -> Iterator[int]:
    """Makes one or a few changes at a time, and yields the number of each round."""
    rng = Random(seed)
    kinds = [change_service, change_holdings, change_node, change_probes, change_member, change_daemon]
    for number in range(count):
        for change in rng.choices(kinds, [4, 4, 5, 3, 3, 1], k=rng.choice([1, 1, 1, 3])):
            change(world, rng)
        world.now += 0.25
        if rng.random() < 0.95:
            world.inputs = world.inputs._replace(reported_at=world.now)
        yield number


def compare_with_full_election(seed: int, results: type[ElectionResults] = ElectionResults) -> None:
    """Asserts after each random change that the daemon and a client have the result of a full election."""
    world = World({name: plain_profile(name) for name in NAMES[:4]})
    daemon, oracle, client = Daemon(world), ElectionStateMachine(ME, dict(world.hosts), 0), Session()
    daemon.state.results = results(ME)
    for number in random_changes(world, seed, 400):
        # A host name among the node's addresses is ignored, but a new one makes the oracle build its view
        # of the cluster again. It also gets all Services again, so it elects every address.
        inputs = world.all_inputs()
        expected = oracle.step(
            inputs._replace(
                services=dict.fromkeys(oracle.results.services) | world.services,
                node_addresses=[*inputs.node_addresses, f"step-{number}"],
            ),
            world.now,
        )
        profile = daemon.step()
        world.published = world.published if profile is None else profile

        response = json.loads(oracle.table.encode())
        assert (expected.profile, response) == (profile, json.loads(daemon.state.table.encode()))
        assert (expected.findings, expected.outages) == (daemon.outcome.findings, daemon.outcome.outages)
        for address in ADDRESSES:
            services = expected.addresses.get(address)
            assert (services and sorted(services)) == daemon.addresses[address]
        if number % 3 == 0:
            client.receive(parse_response(json.loads(daemon.state.table.encode(client.response.version))))
            assert {choice.address: choice for choice in parse_response(response).choices} == client.choices


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(50))
def test_the_result_is_that_of_a_full_election(seed: int) -> None:
    """After any changes, the response and the published profile equal those of a full election."""
    compare_with_full_election(seed)


class IgnoresHoldings(ElectionResults):
    """Does not elect an address again when a node takes it, drops it or reports a problem with it."""

    def update_holdings(self, name: str, profile: NodeProfile | None) -> bool:
        """Updates only the election."""
        return self.election.update_holdings(name, profile) is not None


class IgnoresOpenChoices(ElectionResults):
    """Does not elect an address again that depends on all nodes, such as one that the hash has decided."""

    def update_view(self, election: NodeElection) -> None:
        """Pretends that such addresses depend on no node."""
        self._results = {key: item._replace(nodes=item.nodes or ()) for key, item in self._results.items()}
        super().update_view(election)


@pytest.mark.slow
@pytest.mark.parametrize("defect", [IgnoresHoldings, IgnoresOpenChoices])
def test_a_missed_invalidation_is_found(defect: type[ElectionResults]) -> None:
    """The comparison with the full election fails if a kind of change is ignored."""
    with pytest.raises(AssertionError):
        compare_with_full_election(1, defect)


@pytest.mark.parametrize("size", [10, pytest.param(300, marks=pytest.mark.slow)])
def test_the_work_follows_the_change(size: int) -> None:
    """In a cluster of any size, a change elects only the addresses that it concerns, and sends only those."""
    world = World({f"n{number}": plain_profile(f"n{number}", 16) for number in range(size)})
    for number in range(2 * size):
        address, name = str(ip_address("10.0.100.0") + number), f"n{number // 2}"
        service = AnnouncedService(f"a/{number}", [Announced(address, "local")], False, [name])
        world.services[service.name], node = service, world.profiles[name]
        world.profiles[name] = node._replace(terms={**(node.terms or {}), address: 2})
    world.inputs, daemon = world.inputs._replace(reported_at=0), Daemon(world)
    results, table = daemon.state.results, daemon.state.table

    def work() -> tuple[int, bool, int]:
        """The addresses elected, whether the nodes were examined, and the addresses in the response."""
        count, election, version = results.count, results.election, table.version
        world.published = daemon.step() or world.published
        changes = json.loads(table.encode(version))
        assert results.count - count + len(changes["removed"]) == len(daemon.outcome.addresses)
        return (
            results.count - count,
            results.election is not election,
            len(changes["addresses"] + changes["removed"]),
        )

    work()
    assert (0, False, 0) == work()
    for name in ("a/0", "a/4"):  # on this node, and on another one
        world.services[name] = world.services[name]._replace(endpoints=[])
        assert (1, False, 1) == work()
    for name in ("n0", "n2"):
        world.profiles[name] = world.profiles[name]._replace(
            terms=dict([*(world.profiles[name].terms or {}).items()][1:])
        )
        assert (1, False, 0) == work()
    del world.services["a/6"]
    assert (0, False, 1) == work()
    world.services["a/new"] = service._replace(name="a/new", addresses=[Announced("10.0.99.1", "remote")])
    assert (1, False, 1) == work()
    world.states["n4"] = MemberState.DEAD, 0
    assert (2, True, 2) == work()
    new = f"n{size}"
    world.states[new], world.hosts[new], world.profiles[new] = (
        (MemberState.ALIVE, 0),
        host_of(new),
        plain_profile(new, 16),
    )
    assert (2, True) == work()[:2], "only the addresses of the dead node have no incumbent"
