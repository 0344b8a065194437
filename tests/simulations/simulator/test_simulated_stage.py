"""The simulated stage does what scenarios ask for, and judges the end."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from simulations.simulator.facts import Fact, Observed, RecordsLost
from simulations.simulator.simulated_stage import SimulatedStage
from simulations.simulator.stage import UNDECRYPTABLE_EVENTS
from simulations.simulator.world.views import is_ready, view_of
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.keyring import PLAIN, Key, KeyRing
from weaveipam.core.protocol.requests.allocation import GetAllocations

pytestmark = pytest.mark.computes

StageOf = Callable[..., SimulatedStage]


@pytest.fixture
def stage(stage_of: StageOf) -> SimulatedStage:
    """Three serving daemons with 29 usable addresses."""
    return stage_of()


def running(stage: SimulatedStage) -> list[str]:
    """The names of daemons that run and are not paused."""
    return [machine.name for machine in stage.world.running()]


def alive(stage: SimulatedStage, name: str) -> frozenset[str]:
    """The members that a daemon sees alive."""
    return view_of(stage.world.machines[name], stage.world.rings).alive


def test_a_stage_forms_its_cluster(stage: SimulatedStage) -> None:
    """All daemons serve and agree, and the size of the pool is known."""
    assert stage.names == ("n1", "n2", "n3")
    assert stage.pool_size == 29
    assert stage.seconds == 20.0
    assert all(is_ready(machine) for machine in stage.world.running())
    assert stage.observer.agree()
    assert stage.checkers.violations == []


def test_keys_are_set(stage: SimulatedStage) -> None:
    """
    Daemons use new keys at once and keep them over a restart.

    Packets that cannot be decrypted are counted.
    """
    old, new = Key(b"an old key......"), Key(b"and a new key...")
    for keys in ((PLAIN, old), (old, PLAIN), (old,)):  # packets are in flight during each step
        stage.set_keys(stage.names, *keys)
        stage.run(1.0)
    stage.kill("n2")
    stage.start("n2")
    stage.settle()
    assert stage.reported(UNDECRYPTABLE_EVENTS) == 0
    assert all(machine.settings.keyring == KeyRing((old,)) for machine in stage.world.running())

    stage.set_keys(["n1"], new, old)
    stage.run(1.0)
    assert stage.reported(UNDECRYPTABLE_EVENTS) > 0


def test_time_passes(stage: SimulatedStage) -> None:
    """Running the stage advances time by exactly the given duration."""
    before = stage.world.now
    stage.run(2.7)

    assert stage.world.now == pytest.approx(before + 2.7)


# Clients


def test_a_burst_is_answered(stage: SimulatedStage) -> None:
    """A burst goes to the running machines in turn, and returns the number of allocations."""
    stage.kill("n2")

    assert stage.burst(6, ["n1", "n2", "n3"]) == 6
    held = [client.machine.name for client in stage.clients.active.values()]
    assert [held.count(name) for name in stage.names] == [3, 0, 3]
    assert stage.burst(4, ["n2"]) == 0


def test_a_burst_beyond_what_there_is_is_refused(stage: SimulatedStage) -> None:
    """A burst that exceeds the pool gets no more allocations than there are addresses."""
    assert stage.burst(40, ["n1"]) == 29


def test_what_is_held_can_be_released(stage: SimulatedStage) -> None:
    """`release` works for some machines, or for all."""
    stage.burst(6, stage.names)
    stage.release(["n1"])
    assert {client.machine.name for client in stage.clients.active.values()} == {"n2", "n3"}

    stage.release()

    assert stage.clients.active == {}


def test_load_comes_and_ends(stage: SimulatedStage) -> None:
    """Clients arrive at the given rate. With rate 0, the remaining ones leave at their time."""
    stage.load(adds_per_s=10.0, hold_s=0.5)
    stage.run(5.0)
    count = stage.world.allocation_count
    assert 25 < count < 100

    stage.load(adds_per_s=0, hold_s=1)
    stage.run(10.0)

    assert stage.world.allocation_count <= count + 5
    assert stage.clients.active == {}


# The network


def test_groups_do_not_reach_each_other(stage_of: StageOf) -> None:
    """Machines reach only their own group. A machine without a group is alone."""
    stage = stage_of(nodes=4)
    stage.split(["n1", "n2"], ["n3"])
    reaches = stage.world.network.reaches

    assert {(name, other) for name in stage.names for other in stage.names if reaches(name, other)} == {
        ("n1", "n2"),
        ("n2", "n1"),
        *((name, name) for name in stage.names),
    }
    stage.run(10.0)
    assert alive(stage, "n1") == {"n1", "n2"}
    assert alive(stage, "n4") == {"n4"}


def test_a_cut_has_a_direction_and_heals(stage: SimulatedStage) -> None:
    """The cut stops packets in one direction until `heal`."""
    reaches = stage.world.network.reaches
    stage.cut(["n1"], ["n2", "n3"])
    assert not reaches("n1", "n2")
    assert reaches("n2", "n1")

    stage.heal()

    assert reaches("n1", "n2")


def test_links_are_impaired_and_heal(stage: SimulatedStage) -> None:
    """Impaired links lose packets until `heal`."""
    lost = stage.world.network.counters
    stage.run(5.0)
    assert lost["datagram.lost"] == 0
    stage.impair(["n1"], delay_s=0.01, loss=0.5, bytes_per_s=1e6)
    stage.run(5.0)
    count = lost["datagram.lost"]
    assert count > 0

    stage.heal()
    stage.run(5.0)

    assert lost["datagram.lost"] == count


# Machines


def test_daemons_join(stage: SimulatedStage) -> None:
    """New machines get the next numbers and become members."""
    assert stage.join(2) == ["n4", "n5"]
    stage.run(10.0)

    assert alive(stage, "n1") == {"n1", "n2", "n3", "n4", "n5"}
    assert stage.burst(4, ["n4", "n5"]) == 4


def test_daemons_end_and_begin(stage: SimulatedStage) -> None:
    """Daemons can be killed, stopped and started. Starting a running daemon does nothing."""
    stage.kill("n1")
    stage.stop("n2")
    assert running(stage) == ["n3"]

    stage.start("n1", "n2", "n3")
    stage.run(5.0)

    assert running(stage) == ["n1", "n2", "n3"]
    assert alive(stage, "n3") == {"n1", "n2", "n3"}


def test_paused_daemons_go_on(stage: SimulatedStage) -> None:
    """Others see a paused daemon dead, and alive after it has resumed."""
    stage.pause("n1")
    stage.run(10.0)
    assert running(stage) == ["n2", "n3"]
    assert alive(stage, "n2") == {"n2", "n3"}

    stage.resume("n1")
    stage.run(10.0)

    assert alive(stage, "n2") == {"n1", "n2", "n3"}


def test_a_power_cut_takes_the_pods_too(stage: SimulatedStage) -> None:
    """The power failure ends daemons and pods. After the boot, no address is in use there."""
    stage.burst(6, stage.names)
    stage.power_cut("n1", "n2")
    assert running(stage) == ["n3"]
    assert {client.machine.name for client in stage.clients.active.values()} == {"n3"}

    stage.start("n1", "n2")
    stage.run(10.0)

    shown = stage.world.machines["n1"].show(GetAllocations())
    assert getattr(shown, "allocations", None) == ()


def test_a_host_goes_back_to_its_snapshot(stage: SimulatedStage) -> None:
    """After a rollback, a host has the disk and the pods of its snapshot."""
    stage.burst(1, ["n1"])
    before = set(stage.clients.active)
    stage.snapshot("n1")
    stage.burst(2, ["n1"])
    stage.roll_back("n1")
    stage.run(5.0)

    assert set(stage.clients.active) == before
    assert view_of(stage.world.machines["n1"], stage.world.rings).keys == before


@pytest.mark.parametrize("keyword", ["isolated", "apart"])
def test_a_rollback_can_be_isolated(stage: SimulatedStage, keyword: str) -> None:
    """Under both of its names, the argument tells the checkers that the host is isolated."""
    facts: list[Fact] = []
    stage.snapshot("n1")
    stage.world.emit = facts.append
    stage.roll_back("n1", **{keyword: True})

    assert [True] == [fact.isolated for fact in facts if isinstance(fact, RecordsLost)]


def test_a_clone_runs_beside_the_original(stage: SimulatedStage) -> None:
    """The clone is another machine, whose daemon has the same identity."""
    assert stage.clone("n1") == "n4"

    assert stage.world.machines["n4"].identity == stage.world.machines["n1"].identity
    assert running(stage) == ["n1", "n2", "n3", "n4"]


# Judgement


def test_a_claim_that_is_not_so_is_a_violation(stage: SimulatedStage) -> None:
    """A false claim is a violation with its text. A true claim is not."""
    stage.claim("the sun shines", held=True)
    stage.claim("it rains", held=[])

    assert [(violation.checker, violation.text) for violation in stage.checkers.violations] == [
        ("claim", "it rains")
    ]


def test_settling_heals_everything(stage: SimulatedStage) -> None:
    """After `settle`, all daemons run and agree, whatever was cut, down or paused."""
    stage.split(["n1"], ["n2"], ["n3"])
    stage.pause("n1")
    stage.kill("n2")
    stage.run(10.0)
    stage.settle()

    assert running(stage) == ["n1", "n2", "n3"]
    assert stage.observer.agree()
    assert stage.checkers.violations == []


def test_who_never_agrees_is_found(stage: SimulatedStage) -> None:
    """If daemons do not agree in time, a violation says why."""
    stage.world.machines["n3"].disk.damage()
    stage.kill("n3")
    machine = stage.world.machines["n3"]
    machine.settings = stage.world.add("n4", []).settings  # it has nobody to join
    stage.fault_state.gone.add("n4")
    stage.settle()

    (found,) = stage.checkers.violations
    assert found.checker == "convergence"
    assert "n3 is running but not serving" in found.text


@pytest.mark.slow
def test_the_end_is_judged(stage: SimulatedStage) -> None:
    """The settled cluster is checked once. Then clients can allocate all free addresses."""
    settled: list[bool] = []
    judge = stage.world.emit

    def emit(fact: Fact) -> None:
        settled.extend([fact.settled] if isinstance(fact, Observed) else [])
        judge(fact)

    stage.world.emit = emit
    stage.burst(5, ["n1"])
    stage.judge()

    assert settled.count(True) == 1
    assert sum(client.size for client in stage.clients.active.values()) == 30
    assert stage.checkers.violations == []


@pytest.mark.slow
def test_what_nobody_holds_is_found(stage: SimulatedStage) -> None:
    """An allocation without a client is a violation at the end."""
    stage.burst(1, ["n1"])
    stage.clients.active.clear()
    stage.judge()

    assert "n1 has keys that no client uses: ['k1']" in [
        violation.text for violation in stage.checkers.violations
    ]


@pytest.mark.slow
def test_what_is_kept_is_had_by_who_may_have_it(stage_of: StageOf) -> None:
    """At the end, reserved and pre-allocated addresses are allocated too, so the whole pool is in use."""
    table = {"name": "p", "ranges": ["10.0.0.0/28"], "reserve": ["10.0.0.4-10.0.0.5"]}
    stage = stage_of(pools=(parse_pool({**table, "preallocate": {"vm": "10.0.0.9"}}),))
    stage.judge()

    assert sum(client.size for client in stage.clients.active.values()) == 14
    assert stage.checkers.violations == []
