"""The simulated world reports facts about requests."""

from __future__ import annotations

from collections.abc import Callable
from itertools import pairwise

import pytest

from simulations.simulator.facts import (
    Abandoned,
    DaemonExited,
    Fact,
    KeyAllocated,
    KeyReleased,
    KeyRequested,
    OwnershipReport,
    RecordsLost,
    Refused,
    RunStarted,
)
from simulations.simulator.run import pools_of
from simulations.simulator.simulated_stage import SimulatedStage
from simulations.simulator.world.clock import WALL_EPOCH_S
from simulations.simulator.world.views import runs_of
from simulations.simulator.world.world import FULL_CHECKS_MAX, Layout, World
from weaveipam.core.protocol.requests import Response
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, Release, Released, Want

pytestmark = pytest.mark.computes

StageOf = Callable[..., SimulatedStage]
WANT = (Want(pools=("default",)),)


class Heard:
    """A world, its facts from now on, and the responses to clients."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.facts: list[Fact] = []
        self.responses: list[Response | None] = []
        judge = world.emit

        def emit(fact: Fact) -> None:
            self.facts.append(fact)
            judge(fact)

        world.emit = emit

    def ask(self, machine: str, request: Allocate | Release) -> int:
        """Sends a request."""
        return self.world.ask(self.world.machines[machine], request, self.responses.append)

    def run(self, seconds: float = 1.0) -> None:
        """Lets time pass."""
        self.world.timeline.run(self.world.now + seconds)

    def of(self, *kinds: type[Fact]) -> list[Fact]:
        """The facts of these kinds."""
        return [fact for fact in self.facts if isinstance(fact, kinds)]


@pytest.fixture
def heard(stage_of: StageOf) -> Heard:
    """A formed cluster of three machines."""
    return Heard(stage_of().world)


def test_requests_are_facts(heard: Heard) -> None:
    """Each request and response is reported once, and the client gets the same response."""
    number = heard.ask("n1", Allocate("a", wants=WANT, durable=True))
    heard.run()
    heard.ask("n1", Release(key="a"))
    heard.run()

    asked, given, back, taken = heard.of(KeyRequested, KeyAllocated, KeyReleased, Refused, Abandoned)
    assert isinstance(asked, KeyRequested)
    assert isinstance(given, KeyAllocated)
    assert isinstance(back, KeyRequested)
    assert isinstance(taken, KeyReleased)
    assert (asked.request_id, asked.machine, asked.key, asked.is_allocation) == (number, "n1", "a", True)
    assert (asked.durable, asked.size, asked.identity) == (True, 1, heard.world.machines["n1"].identity)
    assert (back.is_allocation, back.key) == (False, "a")
    assert given.addresses == taken.addresses
    assert given.immediate
    assert [type(answer) for answer in heard.responses] == [Allocated, Released]
    assert [fact.when for fact in heard.facts] == sorted(fact.when for fact in heard.facts)


def test_what_was_free_is_measured_when_the_request_is_taken(heard: Heard) -> None:
    """Each response has the number of free addresses just before the request."""
    for number in range(3):
        heard.ask("n1", Allocate(f"k{number}", wants=WANT))
    heard.run()

    counts = [fact.free_before for fact in heard.of(KeyAllocated) if isinstance(fact, KeyAllocated)]
    assert counts[0] is not None
    assert counts == [counts[0], counts[0] - 1, counts[0] - 2]


def test_blocks_are_told_by_their_size(heard: Heard) -> None:
    """The size of an aligned block is its number of addresses."""
    family = heard.world.layout.pools[0].ranges[0].family
    heard.ask("n1", Allocate("a", wants=(Want(family=family, pools=("default",), prefix_length=30),)))

    assert [fact.size for fact in heard.facts if isinstance(fact, KeyRequested)] == [4]


def test_refusals_are_facts_and_counted(heard: Heard) -> None:
    """A refusal is reported with its reason, and refused allocations are counted."""
    heard.ask("n1", Allocate("a", wants=(Want(pools=("nowhere",)),)))
    heard.run()

    (refused,) = heard.of(Refused)
    assert isinstance(refused, Refused)
    assert refused.reason == "no-such-pool"
    assert heard.world.failures == {"no-such-pool": 1}
    assert heard.world.allocation_count == 0


def test_who_dies_answers_nobody(heard: Heard) -> None:
    """The end of a daemon is reported. Its clients get no response, which is reported too."""
    machine = heard.world.machines["n2"]
    machine.pause()
    number = heard.ask("n2", Allocate("a", wants=WANT))
    machine.kill()
    heard.run()

    assert [fact.machine for fact in heard.facts if isinstance(fact, DaemonExited)] == ["n2"]
    assert [fact.request_id for fact in heard.facts if isinstance(fact, Abandoned)] == [number]
    assert heard.responses == [None]
    assert heard.world.failures == {"no-answer": 1}


def test_a_client_may_go_away(heard: Heard) -> None:
    """A cancelled request gets no response, and that is reported."""
    machine = heard.world.machines["n1"]
    machine.pause()
    number = heard.ask("n1", Allocate("a", wants=WANT))
    heard.world.cancel(machine, number)
    machine.resume()
    heard.run()

    assert [type(fact) for fact in heard.of(KeyAllocated, Abandoned)] == [Abandoned]
    assert heard.responses == []


def test_waiting_and_rest_are_counted(stage_of: StageOf) -> None:
    """Counters have the clients that waited, and the addresses that were allocated during their cooldown."""
    world = stage_of(nodes=2, pool="10.0.0.0-10.0.0.5").world  # six addresses
    heard = Heard(world)
    for number in range(6):
        heard.ask("n1", Allocate(f"k{number}", wants=WANT))
    heard.run(5.0)
    assert world.counters["waited"] > 0
    assert world.counters["rested-given"] == 0

    heard.ask("n1", Release(key="k0"))
    heard.ask("n1", Allocate("late", wants=WANT))
    heard.run(5.0)

    assert world.allocation_count == 7
    assert world.counters["rested-given"] == 1


def test_what_a_daemon_owns_is_stated_when_it_changes(stage_of: StageOf) -> None:
    """
    In a small cluster, each change of ownership is reported.

    Together the machines own all addresses once.
    """
    stage = stage_of(nodes=0)
    heard = Heard(stage.world)
    stage.form(3)

    last = {fact.machine: fact for fact in heard.facts if isinstance(fact, OwnershipReport)}
    assert set(last) == {"n1", "n2", "n3"}
    assert sum(span.size for owns in last.values() for spans in owns.ranges.values() for span in spans) == 32
    stated = [(fact.machine, fact.ranges) for fact in heard.facts if isinstance(fact, OwnershipReport)]
    assert all(statement != other for statement, other in pairwise(stated) if statement[0] == other[0])


@pytest.mark.slow
def test_a_large_world_is_not_watched_closely(stage_of: StageOf) -> None:
    """With many machines, ownership and free addresses are not observed at each change and request."""
    stage = stage_of(nodes=0, pool="10.0.0.0/24")
    heard = Heard(stage.world)
    stage.form(FULL_CHECKS_MAX + 1)
    heard.ask("n1", Allocate("a", wants=WANT))
    heard.run()

    assert heard.of(OwnershipReport) == []
    assert [fact.free_before for fact in heard.facts if isinstance(fact, KeyAllocated)] == [None]


def test_the_first_few_found_the_cluster(stage_of: StageOf) -> None:
    """The first machines are seeds with pools. All others join them."""
    world = stage_of(nodes=5).world
    world.add("n6", ["n4"])
    settings = {name: machine.settings for name, machine in world.machines.items()}

    assert {name for name, node_settings in settings.items() if node_settings.pools} == {"n1", "n2", "n3"}
    assert settings["n1"].seeds == ("n1", "n2", "n3")
    assert settings["n5"].seeds == ()
    assert settings["n6"].join == (settings["n4"].endpoint,)
    assert len({setting.endpoint for setting in settings.values()}) == 6
    assert all(setting.endpoint not in setting.join for setting in settings.values())


def test_a_clone_has_the_same_disk_elsewhere(heard: Heard) -> None:
    """A clone has its own name and endpoint, but the identity of the original."""
    original = heard.world.machines["n1"]
    copy = heard.world.clone(original, "n4")
    copy.start()

    assert copy.settings.endpoint != original.settings.endpoint
    assert copy.identity == original.identity


def test_the_limit_on_commits_applies_to_a_clone(heard: Heard) -> None:
    """The limit on the duration of commits also applies to the copied disk of a clone."""
    heard.world.limit_commits(0.01)

    assert heard.world.clone(heard.world.machines["n1"], "n4").disk.longest_s == 0.01


def test_the_beginning_and_losses_are_facts() -> None:
    """The first fact has the pools. The loss of a disk is reported when `forgot` is called."""
    facts: list[Fact] = []
    layout = Layout(pools=pools_of([("default", "10.0.0.0/28")]))
    world = World("1", layout, facts.append)
    (machine,) = world.add_founders(["n1"])
    assert not world.has_lost_records

    world.report_lost_records(machine, older=True)

    assert world.has_lost_records
    assert facts == [RunStarted(0.0, layout.pools), RecordsLost(0.0, "n1", older=True)]


def test_who_cannot_be_asked_does_not_serve(heard: Heard) -> None:
    """Daemons that are paused or down do not count as serving."""
    world = heard.world
    one, two, three = world.machines.values()
    one.pause()
    two.kill()

    assert [world.serving(machine) for machine in (one, two, three)] == [False, False, True]
    assert world.running() == [three]
    assert runs_of(three, world.rings[0])


def test_wall_clocks_may_be_right() -> None:
    """With `clocks_set`, the wall clocks of all machines are right, including later ones."""
    world = World("1", Layout(pools=pools_of([("default", "10.0.0.0/24")]), clocks_set=True), lambda _: None)
    world.add_founders(["a", "b", "c"])
    world.timeline.run(60.0)
    world.add("d", ["a"])

    assert all(
        machine.clock.wall() == pytest.approx(WALL_EPOCH_S + 60.0, abs=1e-3)
        for machine in world.machines.values()
    )
