"""Each scenario exists, makes sense for any cluster, and holds."""

from __future__ import annotations

import itertools
from collections.abc import Collection, Sequence

import pytest

from ring.address import parse_cidr
from simulations import scenarios
from simulations.simulator.plan import Plan
from simulations.simulator.run import run
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.keyring import Key, KeyRing

pytestmark = pytest.mark.computes

DEMANDED = [
    "idle",
    "split-two",
    "split-three",
    "minority-of-one",
    "asymmetric-partition",
    "rolling-restart",
    "mass-death",
    "mass-start",
    "exact-exhaustion",
    "slow-link",
    "flapping-link",
    "power-cut",
    "zombie-return",
    "restored-snapshot",
    "cloned-image",
    "remove-both-sides",
    "remove-taker-dies",
    "remove-amid-change",
    "remove-late-words",
    "remove-two-at-once",
    "remove-zombie",
    "leave",
    "churn-week",
]
"""Names that operators and scripts rely on."""

SMALL = {"churn-week": 5.0, "parked-node": 2.0, "replace-nodes": 2.0, "spot-loss": 1.0, "zones": 5.0}
"""The minutes of scenarios that need more time than others in a small run."""

WITH_RECORDS = [name for name in scenarios.names() if hasattr(scenarios.load(name), "RECORDS")]
"""Scenarios that need simulated disks. They have a fixed sequence, and their own number of nodes."""
WITH_REQUESTS = [name for name in scenarios.names() if hasattr(scenarios.load(name), "VIRTUAL")]
"""Scenarios that send their own requests, and so cannot be rehearsed."""


class Rehearsal:
    """A stage that only checks whether its calls make sense."""

    def __init__(self, nodes: int, seconds: float, pool_size: int) -> None:
        self.seconds = seconds
        self.pool_size = pool_size
        self.spent_s = 0.0
        self.troubled = False
        """Whether the network has a cut or an impairment."""
        self.claims: dict[str, bool] = {}
        self.paused: set[str] = set()
        self._lost: set[str] = set()
        self._drained: set[str] = set()
        self._names = [f"n{number}" for number in range(nodes)]
        self._up = set(self._names)
        self._held: dict[str, int] = {}
        self._snapshots: dict[str, int] = {}
        self._copies: set[str] = set()
        """Names of copied machines, which allocate nothing."""

    @property
    def names(self) -> tuple[str, ...]:
        """The names of all machines."""
        return tuple(self._names)

    def run(self, seconds: float) -> None:
        """The time must be positive."""
        assert seconds > 0
        self.spent_s += seconds

    def used_twice(self) -> int:
        """Always 0: there are no allocations."""
        return 0

    def set_keys(self, at: Sequence[str], *keys: Key) -> None:
        """The daemons must exist, and the keys must be valid for a key ring."""
        assert set(at) <= set(self._names)
        assert KeyRing(keys).keys == keys

    def reported(self, events: Collection[str]) -> int:
        """Always 0: there are no daemons."""
        assert events
        return 0

    def processor_s(self) -> float:
        """Always 0: there are no daemons."""
        return 0.0

    def slow_down(self, names: Sequence[str], times: float) -> None:
        """The daemons must exist, and cannot become faster."""
        self._check_known(names)
        assert times >= 1

    def load(self, adds_per_s: float, hold_s: float, at: Sequence[str] = ()) -> None:
        """The rate must not be negative, and clients must hold addresses for some time."""
        assert adds_per_s >= 0
        assert hold_s > 0
        self._check_known(at)

    def burst(self, count: int, at: Sequence[str]) -> int:
        """Allocates free addresses. All daemons that are asked must be able to respond."""
        assert count >= 0
        assert at
        self._check_known(at)
        assert set(at) <= self._up - self.paused
        asked = [name for name in itertools.islice(itertools.cycle(at), count) if name not in self._copies]
        served = asked[: self.pool_size - sum(self._held.values())]
        for name in served:
            self._held[name] = self._held.get(name, 0) + 1
        return len(served)

    def release(self, at: Sequence[str] = ()) -> None:
        """Releases the addresses of `burst`."""
        self._check_known(at)
        for name in at or self.names:
            self._held.pop(name, None)

    def use_name(self, name: str, at: str, pool: str = "default") -> bool:
        """The daemon must be able to respond."""
        assert name
        assert pool
        assert at in self._up - self.paused
        return True

    def unreachable(self, at: str) -> int:
        """Always 0: there are no addresses."""
        assert at in self._up - self.paused
        return 0

    def use_key(self, key: str, at: str) -> None:
        """The daemon must be able to respond, as for `use_name`."""
        self.use_name(key, at)

    def set_pool(self, name: str, ranges: Sequence[str], at: str) -> None:
        """The pool must be valid, and the daemon must be able to respond."""
        assert parse_pool({"name": name, "ranges": list(ranges)}).ranges
        assert at in self._up - self.paused

    def expect_majority(self) -> None:
        """Most machines must run, not counting those that were drained."""
        assert 2 * len(self._up - self._drained) > len(set(self._names) - self._drained)

    def split(self, *groups: Sequence[str]) -> None:
        """Groups must not be empty, and must not overlap."""
        self._check_groups(*groups)
        self.troubled = True

    def cut(self, sources: Sequence[str], targets: Sequence[str]) -> None:
        """The two sides must not overlap."""
        self._check_groups(sources, targets)
        self.troubled = True

    def heal(self) -> None:
        """There must be a cut or an impairment."""
        assert self.troubled
        self.troubled = False

    def impair(
        self, at: Sequence[str], *, delay_s: float = 0.0, loss: float = 0.0, bytes_per_s: float = 0.0
    ) -> None:
        """At least one property must get worse, and some packets must still pass."""
        self._check_groups(at)
        assert max(delay_s, loss, bytes_per_s) > 0
        assert min(delay_s, loss, bytes_per_s) >= 0
        assert loss < 1
        self.troubled = True

    def join(self, count: int) -> Sequence[str]:
        """A running daemon must exist that the new ones can join."""
        assert count > 0
        assert self._up - self.paused
        fresh = [f"n{len(self._names) + number}" for number in range(count)]
        self._names += fresh
        self._up.update(fresh)
        return fresh

    def kill(self, *names: str) -> None:
        """Only running daemons can be killed."""
        self._check_groups(names)
        assert set(names) <= self._up - self.paused
        self._up -= set(names)

    stop = kill

    def leave(self, *names: str) -> None:
        """Only running daemons can leave, and one must stay."""
        self.kill(*names)
        self.release(names)
        assert self._up

    def power_cut(self, *names: str) -> None:
        """Ends daemons and their pods."""
        self.kill(*names)
        self.release(names)

    def lose(self, *names: str) -> None:
        """Ends machines permanently. One must be left."""
        self.power_cut(*names)
        assert self._up
        self._lost |= set(names)

    def remove(self, names: Sequence[str], at: str, wait_s: float, *, force: bool = False) -> bool:
        """Only lost or paused machines can be removed. During a fault, that succeeds only by force."""
        self._check_groups(names, [at])
        assert set(names) <= self._lost | self.paused
        assert at in self._up - self.paused
        assert wait_s >= 0
        return force or not self.troubled

    def set_zone(self, zone: str, *names: str) -> None:
        """The machines must exist."""
        assert zone
        self._check_groups(names)

    def drain(self, *names: str) -> None:
        """Only running daemons can be drained."""
        self._check_groups(names)
        assert set(names) <= self._up - self.paused
        self._drained.update(names)
        self.release(names)

    def delete(self, *names: str) -> None:
        """Deletes nodes, which loses their machines."""
        self.lose(*names)

    def start(self, *names: str) -> None:
        """Only stopped daemons can be started."""
        self._check_groups(names)
        assert not set(names) & self._up
        self._up |= set(names)
        self._lost -= set(names)

    def pause(self, *names: str) -> None:
        """Only running daemons can be paused."""
        self._check_groups(names)
        assert set(names) <= self._up - self.paused
        self.paused |= set(names)

    def resume(self, *names: str) -> None:
        """Only paused daemons can be resumed."""
        self._check_groups(names)
        assert set(names) <= self.paused
        self.paused -= set(names)

    def snapshot(self, name: str) -> None:
        """The host must exist."""
        self._check_known([name])
        self._snapshots[name] = self._held.get(name, 0)

    def roll_back(self, name: str, *, isolated: bool = False, apart: bool = False) -> None:
        """There must be a snapshot. `isolated` needs a cut network."""
        assert self.troubled or not (isolated or apart)
        self._held[name] = self._snapshots[name]
        self._up.add(name)

    def clone(self, name: str) -> str:
        """Adds a copy of a host."""
        self._check_known([name])
        (copied,) = self.join(1)
        self._copies.add(copied)
        return copied

    def scrap(self, name: str) -> None:
        """Stops a running daemon permanently."""
        self.kill(name)

    def claim(self, text: str, held: object) -> None:
        """Records a claim, which must have a text."""
        assert text
        self.claims[text] = self.claims.get(text, True) and bool(held)

    def settle(self) -> None:
        """Ends all faults."""
        self.troubled = False

    def _check_known(self, names: Sequence[str]) -> None:
        assert set(names) <= set(self._names)

    def _check_groups(self, *groups: Sequence[str]) -> None:
        named = [name for group in groups for name in group]
        self._check_known(named)
        assert len(named) == len(set(named))
        assert all(groups)


@pytest.mark.parametrize("name", DEMANDED)
def test_what_is_relied_upon_is_there(name: str) -> None:
    """Each documented name can be loaded."""
    assert scenarios.load(name).play


def test_scenarios_are_listed_in_order_with_a_sentence_each() -> None:
    """Names are sorted, and each scenario has its own one-line description."""
    names = scenarios.names()
    sentences = [scenarios.description_of(scenarios.load(name)) for name in names]

    assert list(names) == sorted(set(names))
    assert all(sentence.endswith(".") for sentence in sentences)
    assert len(set(sentences)) == len(names)


@pytest.mark.parametrize("minutes", [0.1, 1.0])
@pytest.mark.parametrize("nodes", [3, 5, 8])
@pytest.mark.parametrize(
    "name", [name for name in scenarios.names() if name not in WITH_RECORDS + WITH_REQUESTS]
)
def test_a_scenario_makes_sense_for_any_cluster(name: str, nodes: int, minutes: float) -> None:
    """The scenario takes its time, uses only existing machines, and repairs what it breaks."""
    scenario = scenarios.load(name)
    assert scenario.NODES >= 3
    assert scenario.MINUTES > 0
    pool_size = parse_cidr(scenarios.pool(scenario))[1].size - 2
    stage = Rehearsal(nodes, minutes * 60, pool_size)

    scenario.play(stage)

    assert 0.8 * stage.seconds <= stage.spent_s <= 1.2 * stage.seconds
    assert not stage.troubled
    assert not stage.paused
    assert all(stage.claims.values()), stage.claims


@pytest.mark.slow
@pytest.mark.parametrize("name", scenarios.names())
def test_a_scenario_holds(name: str) -> None:
    """A small run with the real state machines violates no invariant."""
    nodes = None if name in WITH_RECORDS + WITH_REQUESTS else 4

    outcome = run(Plan(seed=1, scenario=name, nodes=nodes, minutes=SMALL.get(name, 0.5)))

    assert outcome.held, "\n".join([outcome.replay, *(str(violation) for violation in outcome.violations)])
    assert outcome.allocations > 0 or name == "idle"


@pytest.mark.nightly
@pytest.mark.lengthy
def test_a_hundred_slow_daemons_calm_down() -> None:
    """
    A hundred slow daemons recover from an overload.

    The overload needs the full size, because each daemon hears of the transfers of all others.
    """
    outcome = run(Plan(seed=1, scenario="overload"))

    assert outcome.held, "\n".join([outcome.replay, *(str(violation) for violation in outcome.violations)])


@pytest.mark.nightly
@pytest.mark.lengthy
def test_a_hundred_nodes_need_no_operator() -> None:
    """Any one of three zones can be off, and the cluster can shrink to one node and grow again."""
    outcome = run(Plan(seed=1, scenario="zones"))

    assert outcome.held, "\n".join([outcome.replay, *(str(violation) for violation in outcome.violations)])
