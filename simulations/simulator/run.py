"""
Executes one run, from its `Plan` to its `Outcome`.

There are four kinds of run. A *scenario* follows a script from `simulations.scenarios`. In a *swarm* run,
the seed chooses the cluster, the clients and the faults. A *record run* is a random run that concentrates on
durable records and lost disks, and an *old-disk run* on hosts that boot alone. All of them drive the cluster
through a `SimulatedStage`, which holds the machines, the clients and the checkers.

Most random choices have their own generator, derived from the seed and a label, so that adding a choice does
not change the others.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from random import Random
from types import ModuleType

from ring.address import Family, format_range
from simulations import scenarios
from simulations.checkers.all_checkers import AllCheckers, all_checkers
from simulations.checkers.cooldown import DRIFT_MARGIN
from simulations.simulator import (
    final_trials,
    landmarks,
    old_disk_runs,
    record_runs,
    revert_runs,
    user_cluster,
)
from simulations.simulator.faults import catalog
from simulations.simulator.faults.absence import has_all_electors, has_majority, remove_if_no_quorum
from simulations.simulator.faults.removal import AdmissionOperator
from simulations.simulator.faults.scaling import make_only_seed
from simulations.simulator.health import HealthMonitor
from simulations.simulator.outcome import Outcome, percentiles
from simulations.simulator.plan import SWARM, Plan
from simulations.simulator.quiescence import wait_for_adaptation
from simulations.simulator.simulated_stage import SimulatedStage
from simulations.simulator.user_cluster import UserCluster
from simulations.simulator.workloads import policies
from simulations.simulator.workloads.clients import ClientBehaviour
from simulations.simulator.workloads.cluster_keys import NameClients
from simulations.simulator.workloads.histories import HistoryQueries
from simulations.simulator.workloads.inspections import NetworkChecks
from simulations.simulator.workloads.searches import Searches
from simulations.simulator.world.machine import Machine, NodeError
from simulations.simulator.world.views import is_ready, members_of
from simulations.simulator.world.world import Layout, World
from simulations.sources import commit
from weaveipam.config.pools import parse_pools
from weaveipam.core.protocol.decisions import with_changes
from weaveipam.core.protocol.keyring import UNSEALED, Key, KeyRing
from weaveipam.core.protocol.values import DEFAULT_NETWORK, Pool, RingId
from weaveipam.core.state.settings import AllocationSettings

CLOCK_FAULTS = frozenset({"clock-jump"})
"""The faults that make it impossible to check cooldowns and TTLs."""
TEST_PRESET_MAX = 12
"""The largest cluster that can use the fast `test` preset. Larger clusters use `lan`."""
STEPWISE_CHANCE = 0.3
"""The probability that a machine performs its effects one at a time instead of in batches."""
ENCRYPTION_CHANCE = 0.5
"""The probability that a run's gossip is encrypted."""
CONSENSUS_CHANCE = 0.25
"""The probability that a cluster forms by consensus instead of from seeds, if the run loses no disks."""
RESTORE_FAULTS = frozenset({"roll-back", "restore"})
"""The faults that restore snapshots, with which a restarted daemon waits a long time for other members."""
DISK_LOSS_FAULTS = RESTORE_FAULTS | {"disk-loss"}
"""The faults that make a daemon forget its Paxos promises."""
RANDOM_OPTIONS_CHANCES = (0.2, 0.6)
"""The possible values of `ClientBehaviour.random_options` in a run whose pools have policies."""
STICKY_RUN_CHANCE = 1 / 3
"""The probability that a run's clients use sticky names."""
NAME_POOL_CHANCE = 0.5
"""
The probability that a run with sticky names starts with the internal pool that indexes them.

Otherwise the daemons create that pool when it is first needed.
"""
STICKY_CLIENT_CHANCE = 0.3
"""The probability that a client uses a name, in a run with sticky names."""
SEARCH_CHANCE = 0.1
"""The probability that operators search for text, and request reports on single pools, during a run."""
INSPECTION_CHANCE = 0.1
"""The probability that a run has network checks. It has history queries with the same probability."""
GATEWAY_RUN_CHANCE, GATEWAY_CLIENT_CHANCE = 0.2, 0.3
"""The probability that a run's clients specify gateways, and that a client in such a run does."""
CLUSTER_KEYS_CHANCE = 2 / 3
"""The probability that a run with sticky names also has cluster-wide keys and shared addresses."""
ROOMY_POOL_CHANCE = 0.15
"""The probability that a run's first pool is large enough for most clusters to gather headroom in it."""
BLOCKS = (("per_node", 0.1), ("block_size", 0.15))
"""The pool settings for address blocks, each with the probability that a run's first pool has it."""
BLOCKS_POOL_MIN = 64
"""The size of the smallest pool that can have a block setting."""
CORE_CHANCE = 0.4
"""The probability that only a subset of the machines, the *core*, survives at the end of a run."""
CORE_REMOVAL_CHANCE = 0.5
"""The probability that the machines outside the core are removed."""
BLOCKING_FAULTS = RESTORE_FAULTS | {"pools"}
"""The faults after which the surviving daemons can legitimately wait forever for lost ones."""
NEVER_REMOVED_CHANCE = 0.75
"""The probability that the `off` fault's machines are never removed, as long as the others have a quorum."""
CORE = "core"
"""The name of a pseudo-fault: at the end, only some machines are repaired, and the others are lost."""
RECORDS = "records"
"""The name of a pseudo-fault that selects a record run. See `record_runs`."""
RECORD_RUN_CHANCE = 0.25
"""The probability of a record run if the plan lists no faults. Changing it does not alter the other runs."""
OLD_DISK = "old-disk"
"""The name of a pseudo-fault that selects a run in which a host boots alone. See `old_disk_runs`."""
OLD_DISK_RUN_CHANCE = 0.1
"""The probability of such a run if the plan lists no faults, and the seed does not select a record run."""
REVERT = "revert"
"""The name of a pseudo-fault that selects a run with a snapshot of a host's memory. See `revert_runs`."""
REVERT_RUN_CHANCE = 0.4
"""The probability that such a run replaces an old-disk run that the seed has selected."""


def run(plan: Plan, watch: Callable[[float], None] = lambda _part: None) -> Outcome:
    """
    Runs a plan and returns its outcome. Equal plans have equal outcomes, apart from the wall-clock time.

    Args:
        plan: The plan to run.
        watch: Called periodically with the progress, from 0 to 1.

    Raises:
        KeyError: the scenario does not exist.
    """
    started, description = time.monotonic(), ""
    if plan.scenario == SWARM and _is_record_run(plan):
        stage, choices = _run_records(plan, watch)
    elif plan.scenario == SWARM and (_is_old_disk_run(plan) or _is_revert_run(plan)):
        stage, choices = _run_old_disk(plan, watch)
    elif plan.scenario == SWARM:
        stage, choices = _run_swarm(plan, watch)
    else:
        stage, description = _run_scenario(plan, watch)
        choices = {"seal": _describe_encryption(stage.world.layout)}
    return replace(_build_outcome(plan, stage, choices, time.monotonic() - started), cluster=description)


def pools_of(tables: Sequence[tuple[str, str]], **keys: str) -> tuple[Pool, ...]:
    """Builds pools from pairs of a name and comma-separated ranges. `keys` are settings for all the pools."""
    problems: list[str] = []
    settings = {key: value for key, value in keys.items() if value}
    named = [{"name": name, "ranges": ranges.split(","), **settings} for name, ranges in tables]
    pools = parse_pools("pool", named, problems)
    assert not problems, problems
    return pools


def _run_scenario(plan: Plan, watch: Callable[[float], None]) -> tuple[SimulatedStage, str]:
    """Plays a scenario, and returns its stage and the description of its cluster."""
    scenario: ModuleType = scenarios.load(plan.scenario)
    seed = f"{plan.seed}/{scenarios.short_name(plan.scenario)}"
    cluster = None
    if plan.cluster:
        cluster = user_cluster.resolve(plan.scenario, plan.cluster, plan.nodes, plan.minutes)
        nodes, seconds, pool, preset = cluster.nodes, cluster.seconds, cluster.pool, user_cluster.PRESET
    else:
        nodes, seconds = plan.nodes or scenario.NODES, 60 * (plan.minutes or scenario.MINUTES)
        pool, preset = scenarios.pool(scenario), _preset(nodes, getattr(scenario, "PRESET", "test"))
    keyring = getattr(scenario, "KEYRING", None) or _keyring(seed, 1.0 if cluster else ENCRYPTION_CHANCE)
    keys = {key: getattr(scenario, key.upper(), "") for key in ("per_node", "block_size")}
    pools = pools_of([("default", pool)], **keys)
    layout = Layout(
        pools=pools,
        preset=preset,
        probe_interval_s=getattr(scenario, "PROBE_INTERVAL_S", 0.0),
        keyring=keyring,
        consensus=getattr(scenario, "CONSENSUS", False),
        subnet_length=getattr(scenario, "SUBNET_LENGTH", 0),
        clocks_set=getattr(scenario, "CLOCKS_SET", False),
    )
    stage = _make_stage(seed, layout, seconds, watch, cooldown_s=_cooldown_s(preset))
    if cluster:
        run_guarded(stage, partial(_play_user_cluster, stage, cluster, Random(f"{plan.seed}/pods")))
    else:
        run_guarded(stage, partial(_play_scenario, stage, scenario, nodes))
    return stage, user_cluster.describe(pool, preset, cluster)


def _play_scenario(stage: SimulatedStage, scenario: ModuleType, nodes: int) -> None:
    stage.form(nodes, wait=getattr(scenario, "FORMED", True))
    stage.run(getattr(scenario, "WARM_UP_S", 0.0))
    stage.phases.begin_scenario()
    scenario.play(stage)
    stage.judge()


def _play_user_cluster(stage: SimulatedStage, cluster: UserCluster, rng: Random) -> None:
    stage.expect_healthy_disks()
    stage.form(cluster.nodes)
    pods = stage.create_pods(rng)
    cluster.populate(stage, pods)
    stage.phases.begin_scenario()
    cluster.play(stage, pods)
    stage.judge()


def _is_record_run(plan: Plan) -> bool:
    return _selects(plan, RECORDS, RECORD_RUN_CHANCE, "is-record-run")


def _is_old_disk_run(plan: Plan) -> bool:
    return _selects(plan, OLD_DISK, OLD_DISK_RUN_CHANCE, "is-old-disk-run")


def _is_revert_run(plan: Plan) -> bool:
    is_possible = plan.faults is not None or _is_old_disk_run(plan)
    return is_possible and _selects(plan, REVERT, REVERT_RUN_CHANCE, "is-revert-run")


def _selects(plan: Plan, pseudo_fault: str, chance: float, label: str) -> bool:
    """Returns whether a plan lists a pseudo-fault that needs a second disk, or its seed draws that fault."""
    if plan.faults is not None:
        return pseudo_fault in plan.faults
    has_second_disk = plan.nodes is None or 1 < plan.nodes <= TEST_PRESET_MAX
    return has_second_disk and Random(f"{plan.seed}/{label}").random() < chance


def _run_old_disk(plan: Plan, watch: Callable[[float], None]) -> tuple[SimulatedStage, dict[str, str]]:
    seed = str(plan.seed)
    rng = Random(f"{seed}/old-disk-run")
    nodes, loss = rng.choice((2, 3, 3, 4, 5)), rng.choice(old_disk_runs.LOSSES)
    nodes = nodes if plan.nodes is None else plan.nodes
    length = Family.V4.bits - (nodes * old_disk_runs.ADDRESSES_PER_NODE_MIN - 1).bit_length()
    layout = Layout(
        pools=pools_of([("blue", f"10.32.0.0/{length}")]),
        preset=_preset(nodes, rng.choice(("test", "lan"))),
        seeds=rng.choice((1, 2, 3)),
        keyring=_keyring(seed),
    )
    stage = _make_stage(seed, layout, 60 * (plan.minutes or 1.0), watch, cooldown_s=0.0)
    fault_names = [name for name in catalog.draw(seed, plan.faults) if name in record_runs.TRANSIENT]
    stage.world.on_end = _service_manager(stage, Random(f"{seed}/caretaker"))
    choices = {"preset": layout.preset, "seal": _describe_encryption(layout)}
    choices.update(dict.fromkeys(fault_names, "in phases"))
    if _is_revert_run(plan):
        run_guarded(stage, lambda: revert_runs.play(stage, seed, nodes, fault_names))
        return stage, {**choices, REVERT: "with memory"}
    run_guarded(stage, lambda: old_disk_runs.play(stage, seed, nodes, fault_names, loss))
    return stage, {**choices, OLD_DISK: loss}


def _run_records(plan: Plan, watch: Callable[[float], None]) -> tuple[SimulatedStage, dict[str, str]]:
    seed = str(plan.seed)
    rng = Random(f"{seed}/record-run")
    nodes, seconds = rng.choice((2, 3, 3, 3, 4, 5)), rng.uniform(40.0, 90.0)
    nodes = nodes if plan.nodes is None else plan.nodes
    seconds = seconds if plan.minutes is None else 60 * plan.minutes
    (pool,) = pools_of([("blue", f"10.32.0.0/{rng.choice((25, 26))}")])
    layout = Layout(
        pools=(_with_blocks(pool, Random(f"{seed}/blocks")),),
        preset=_preset(nodes, rng.choice(("test", "lan"))),
        seeds=rng.choice((1, 2, 3)),
        keyring=_keyring(seed),
    )
    stage = _make_stage(seed, layout, seconds, watch, cooldown_s=0.0)
    fault_names = [name for name in catalog.draw(seed, plan.faults) if name in record_runs.TRANSIENT]
    choices = {"preset": layout.preset, "seal": _describe_encryption(layout)}
    if layout.pools[0].per_node:
        choices["first pools"] = "with per_node"
    choices.update(dict.fromkeys(fault_names, "in phases"))
    losses: list[str] = []
    stage.world.on_end = _service_manager(stage, Random(f"{seed}/caretaker"))
    run_guarded(stage, lambda: record_runs.play(stage, seed, nodes, fault_names, losses))
    return stage, {**choices, RECORDS: ", ".join(losses) or "no loss"}


def _run_swarm(plan: Plan, watch: Callable[[float], None]) -> tuple[SimulatedStage, dict[str, str]]:
    seed = str(plan.seed)
    rng = Random(f"{seed}/swarm")
    nodes = rng.choice((3, 3, 4, 5, 6, 7, 9))
    preset = rng.choice(("test", "test", "test", "test", "lan"))
    seconds = rng.uniform(30.0, 60.0)
    pools, size = _random_pools(rng, is_roomy=Random(f"{seed}/roomy").random() < ROOMY_POOL_CHANCE)
    pools = (_with_blocks(pools[0], Random(f"{seed}/blocks")), *pools[1:])
    behaviour = _with_gateways(seed, _with_ttls(seed, _random_behaviour(rng, size)))
    node_labels: tuple[policies.Labels, ...] = ()
    policy_rng = Random(f"{seed}/policies")
    if policy_rng.random() < policies.POLICIES_CHANCE:
        pools = tuple(policies.random_policies(pool, policy_rng) for pool in pools)
        if Random(f"{seed}/draining").random() < 1 / 3:
            pools = tuple(map(policies.reserve_ipv6, pools))
        if Random(f"{seed}/restricted").random() < policies.RESTRICTED_CHANCE:
            pools = tuple(map(policies.make_restricted, pools))
        if Random(f"{seed}/not for pods").random() < policies.NOT_FOR_PODS_CHANCE:
            pools = (pools[0], *(replace(pool, pods=False) for pool in pools[1:]))
        if Random(f"{seed}/derived").random() < policies.DERIVED_CHANCE:
            pools = (pools[0], *map(policies.make_derived, pools[1:]))
        node_labels = policies.random_node_labels(policy_rng)
        behaviour = replace(behaviour, random_options=policy_rng.choice(RANDOM_OPTIONS_CHANCES))
    if Random(f"{seed}/names").random() < STICKY_RUN_CHANCE:
        if Random(f"{seed}/pool-for-names").random() < NAME_POOL_CHANCE:
            pools = with_changes(pools, pools_of([("names", "100::/64")]), ())
        behaviour = replace(behaviour, sticky=STICKY_CLIENT_CHANCE)
    seconds = seconds if plan.minutes is None else 60 * plan.minutes
    nodes = nodes if plan.nodes is None else plan.nodes
    preset = _preset(nodes, preset)
    fault_names = catalog.draw(seed, plan.faults)
    layout = Layout(
        pools=pools,
        preset=preset,
        seeds=rng.choice((1, 2, 3, 3)),
        consensus=_forms_by_consensus(seed, fault_names),
        keyring=_keyring(seed),
        node_labels=node_labels,
    )
    cooldown_s = 0.0 if CLOCK_FAULTS & set(fault_names) else DRIFT_MARGIN * _cooldown_s(preset)
    stage = _make_stage(seed, layout, seconds, watch, cooldown_s=cooldown_s)
    if behaviour.sticky:
        stage.world.rings = tuple(sorted({*stage.world.rings, RingId(DEFAULT_NETWORK, Family.V6)}))
    stage.world.guaranteed_ttl_fraction = 0.0 if CLOCK_FAULTS & set(fault_names) else DRIFT_MARGIN
    choices: dict[str, str] = {}
    run_guarded(stage, lambda: choices.update(_play_swarm(stage, seed, nodes, fault_names, behaviour, plan)))
    return stage, {
        "preset": preset,
        "first pools": f"{len(pools)} of {size} addresses" + (", with policies" if node_labels else ""),
        "clients": _describe_behaviour(behaviour),
        "seal": _describe_encryption(layout),
        "birth": "by consensus" if layout.consensus else f"by {layout.seeds} seeds",
        **choices,
    }


def _start_operators(stage: SimulatedStage, seed: str) -> None:
    """Starts, each in some runs, the operators who check the network, query the history, and search."""
    until, report_violation = stage.world.now + stage.seconds, partial(stage.claim, held=False)
    if Random(f"{seed}/inspected").random() < INSPECTION_CHANCE:
        inspectors = NetworkChecks(stage.clients, Random(f"{seed}/inspectors"))
        inspectors.start()
        stage.world.timeline.after(stage.seconds, inspectors.stop)
    if Random(f"{seed}/investigated").random() < INSPECTION_CHANCE:
        HistoryQueries(stage.clients, Random(f"{seed}/history"), until, report_violation).start()
    if (searcher := Random(f"{seed}/searches")).random() < SEARCH_CHANCE:
        Searches(stage.clients, searcher, until, report_violation).start()


def _play_swarm(
    stage: SimulatedStage,
    seed: str,
    nodes: int,
    fault_names: list[str],
    behaviour: ClientBehaviour,
    plan: Plan,
) -> dict[str, str]:
    """Runs a cluster under random faults, then repairs and checks it. Returns the fault intensities."""
    world, state = stage.world, stage.fault_state
    rng = Random(f"{seed}/life")
    names = [f"n{number + 1}" for number in range(nodes)]
    machines = world.add_founders(names)
    state.seeds = tuple(names[: world.layout.seeds])
    state.downtime_s = rng.choice((0.3, 2.0, 8.0))
    world.on_end = _service_manager(stage, Random(f"{seed}/caretaker"))
    for machine in machines:
        machine.stepwise = rng.random() < STEPWISE_CHANCE
    stage.observer.start()
    stage.phases.begin_scenario(is_scripted=False)
    _monitor_health(stage, behaviour)
    choices = catalog.begin(fault_names, state, seed)
    for machine in machines:
        world.timeline.at(rng.choice((0.0, 0.0, rng.uniform(0.0, 5.0))), state.restart_daemon, machine)
    stage.clients.load(behaviour)
    if behaviour.sticky and Random(f"{seed}/keys").random() < CLUSTER_KEYS_CHANCE:
        name_clients = NameClients(stage.clients, Random(f"{seed}/key-clients"))
        name_clients.start()
        world.timeline.after(stage.seconds, name_clients.stop)
        choices["keys"] = "cluster-wide keys, remote releases and shared addresses"
    _start_operators(stage, seed)
    stage.run(stage.seconds)
    may_have_core = (plan.faults is None or CORE in plan.faults) and BLOCKING_FAULTS.isdisjoint(fault_names)
    core = _choose_core(stage, Random(f"{seed}/core")) if may_have_core else None
    removes = "remove" in fault_names
    if core is not None:
        removes = removes or Random(f"{seed}/last-word").random() < CORE_REMOVAL_CHANCE
        choices[CORE] = f"only {', '.join(core)} are healed"
        if "readdress" in choices:  # two readdressed daemons cannot find each other through lost peers
            make_only_seed(stage.fault_state, stage.world.machines[core[0]])
        _lose_all_but(stage, core)
    catalog.end(state)
    remove_all = partial(_remove_all, stage, Random(f"{seed}/removal"))
    if state.never_removed and (
        RESTORE_FAULTS.intersection(fault_names) or Random(f"{seed}/neglect").random() >= NEVER_REMOVED_CHANCE
    ):
        state.never_removed.clear()
        removes = True
    if removes:
        remove_all()
    remove_if_no_quorum(state, remove_all)
    AdmissionOperator(state, Random(f"{seed}/attendant")).poll()
    stage.judge()
    wait_for_adaptation(stage)
    _run_final_trials(stage, seed, fault_names, behaviour)
    return choices


def _monitor_health(stage: SimulatedStage, behaviour: ClientBehaviour) -> None:
    """Lets the checkers know when releases of durable keys are replicated, if the cluster is small."""
    if behaviour.durable and len(stage.names) <= TEST_PRESET_MAX:
        HealthMonitor(stage.fault_state).start()


def _run_final_trials(
    stage: SimulatedStage, seed: str, fault_names: Sequence[str], behaviour: ClientBehaviour
) -> None:
    """Runs the final trials for the run's faults and clients, and stops at the first violation."""
    world, state = stage.world, stage.fault_state
    if behaviour.gateway and not stage.checkers.violations:
        final_trials.reserve_gateways(stage, Random(f"{seed}/trial/gateways"))
    has_losses = bool(state.gone - state.removed) or world.has_lost_records
    if has_losses and not stage.checkers.violations and has_majority(world):
        final_trials.grow_with_quorum(stage, Random(f"{seed}/growth"))
    for name, trial in final_trials.TRIALS.items():
        if name in fault_names and not stage.checkers.violations and has_all_electors(world):
            trial(stage, Random(f"{seed}/trial/{name}"))


def _choose_core(stage: SimulatedStage, rng: Random) -> list[str] | None:
    """
    Chooses the machines that survive, or returns None if all survive.

    All the chosen machines are ready, and at least one of them knows all the others.
    """
    machines = stage.world.machines
    gone = stage.fault_state.gone
    ready = [
        name
        for name, machine in machines.items()
        if machine.running and name not in gone and is_ready(machine)
    ]
    if rng.random() >= CORE_CHANCE or not ready:
        return None
    first = rng.choice(ready)
    known = members_of(machines[first])
    others = [name for name in ready if name in known and name != first]
    limit = max(0, min(len(others), len(machines) - len(gone) - 2))  # at least one machine must be lost
    return sorted([first, *rng.sample(others, rng.randint(0, limit))])


def _lose_all_but(stage: SimulatedStage, core: Sequence[str]) -> None:
    lost = [
        machine
        for name, machine in stage.world.machines.items()
        if name not in {*core, *stage.fault_state.gone}
    ]
    stage.fault_state.lose(lost)


def _remove_all(stage: SimulatedStage, rng: Random) -> None:
    """Starts the removal of all lost daemons, except those of the `off` fault."""
    state, machines = stage.fault_state, stage.world.machines
    survivors = [name for name in machines if name not in state.gone]
    if state.gone - state.never_removed:
        state.remove(state.gone - state.never_removed, rng.choice(survivors), rng)


def _service_manager(stage: SimulatedStage, rng: Random) -> Callable[[Machine, str], None]:
    """Returns a callback that restarts an exited daemon after a random delay, as a service manager would."""

    def restart_later(machine: Machine, _reason: str) -> None:
        delay_s = rng.expovariate(1 / stage.fault_state.downtime_s)
        stage.world.timeline.after(delay_s, stage.fault_state.restart_daemon, machine)

    return restart_later


def run_guarded(stage: SimulatedStage, play: Callable[[], None]) -> None:
    """Calls `play`, and records a `NodeError` as a violation. Other exceptions propagate."""
    try:
        play()
    except NodeError as error:
        stage.checkers.report("node", stage.world.now, str(error))


def _make_stage(
    seed: str, layout: Layout, seconds: float, watch: Callable[[float], None], *, cooldown_s: float
) -> SimulatedStage:
    checkers = AllCheckers(all_checkers(cooldown_s))
    world = World(seed, layout, checkers.on_fact)
    checkers.on_first = world.trace.freeze
    return SimulatedStage(world, checkers, Random(f"{seed}/stage"), seconds, watch)


def _preset(nodes: int, wanted: str) -> str:
    """Returns the preset to use, which is `lan` instead of `test` if the cluster is large."""
    return "lan" if wanted == "test" and nodes > TEST_PRESET_MAX else wanted


def _keyring(seed: str, chance: float = ENCRYPTION_CHANCE) -> KeyRing:
    """
    Returns a key ring with one random key, or with none.

    Both cases need testing, because encryption rejects duplicate packets before the rest of the daemon sees
    them.
    """
    rng = Random(f"{seed}/keyring")
    return KeyRing((Key(rng.randbytes(16)),)) if rng.random() < chance else UNSEALED


def _forms_by_consensus(seed: str, fault_names: Sequence[str]) -> bool:
    """Returns whether the cluster forms by consensus, which requires that no daemon loses its disk first."""
    return Random(f"{seed}/birth").random() < CONSENSUS_CHANCE and not DISK_LOSS_FAULTS & set(fault_names)


def _describe_encryption(layout: Layout) -> str:
    return "none" if layout.keyring == UNSEALED else f"key {layout.keyring.used.id}"


def _cooldown_s(preset: str) -> float:
    return AllocationSettings.preset(preset).cooldown_s


def _random_pools(rng: Random, *, is_roomy: bool) -> tuple[tuple[Pool, ...], int]:
    """Returns one to three random pools, and the size of the first."""
    length = rng.choice((22, 23, 23, 23, 23) if is_roomy else (24, 25, 26, 27, 28))
    tables = [("blue", f"10.32.0.0/{length}")]
    size = 1 << (32 - length)
    if rng.random() < 1 / 4:
        tables.append(("green", "10.40.0.16-10.40.0.47"))
    if rng.random() < 1 / 4:
        tables.append(("violet", "fd00:1::/122"))
    return pools_of(tables), size


def _with_blocks(pool: Pool, rng: Random) -> Pool:
    """Returns the pool, sometimes with blocks that are a quarter or an eighth of its first range."""
    first = pool.ranges[0]
    # The range's own prefix length, plus two or three bits.
    length = first.family.bits - first.range.size.bit_length() + 1 + rng.choice((2, 3))
    for key, chance in BLOCKS:
        if rng.random() < chance and first.range.size >= BLOCKS_POOL_MIN:
            return pools_of([(pool.name, format_range(first.family, first.range))], **{key: f"/{length}"})[0]
    return pool


def _random_behaviour(rng: Random, size: int) -> ClientBehaviour:
    hold_s = rng.choice((0.5, 3.0, 20.0))
    occupancy = rng.choice((0.1, 0.5, 0.9, 1.2))
    return ClientBehaviour(
        adds_per_s=min(15.0, occupancy * size / hold_s),
        hold_s=hold_s,
        repeat=rng.choice((0.0, 0.1, 0.5)),
        vanish=rng.choice((0.0, 0.05, 0.3)),
        cross=rng.choice((0.0, 0.05, 0.3)),
        durable=rng.choice((0.0, 0.2)),
        block=rng.choice((0.0, 0.05, 0.2)),
        wait_s=rng.choice((1.0, 8.0)),
        pair=rng.choice((0.0, 0.0, 0.1)),
    )


def _with_ttls(seed: str, behaviour: ClientBehaviour) -> ClientBehaviour:
    """Returns the behaviour with random TTL settings, which are independent of all other random choices."""
    rng = Random(f"{seed}/ttl")
    return replace(behaviour, ttl=rng.choice((0.0, 0.0, 0.3)), ttl_s=rng.choice((6, 20)))


def _with_gateways(seed: str, behaviour: ClientBehaviour) -> ClientBehaviour:
    """Returns the behaviour of clients that specify gateways, if the seed selects that."""
    if Random(f"{seed}/gateways").random() < GATEWAY_RUN_CHANCE:
        return replace(behaviour, gateway=GATEWAY_CLIENT_CHANCE)
    return behaviour


def _describe_behaviour(behaviour: ClientBehaviour) -> str:
    chances = {
        "repeated": behaviour.repeat,
        "vanish": behaviour.vanish,
        "cross": behaviour.cross,
        "durable": behaviour.durable,
        "blocks": behaviour.block,
        "from every pool": behaviour.pair,
        f"for {behaviour.ttl_s} s": behaviour.ttl,
        "choosy": behaviour.random_options,
        "sticky": behaviour.sticky,
        "with a gateway": behaviour.gateway,
    }
    details = ", ".join(f"{chance:.0%} {name}" for name, chance in chances.items() if chance)
    return f"{behaviour.adds_per_s:.1f} per second, held for {behaviour.hold_s:g} s" + (
        f"; {details}" if details else ""
    )


def _build_outcome(plan: Plan, stage: SimulatedStage, choices: Mapping[str, str], wall_s: float) -> Outcome:
    world, observer = stage.world, stage.observer
    sent = sum(world.network.sent_bytes.values())
    nodes = len(world.machines)
    chart = observer.chart()
    return Outcome(
        seed=plan.seed,
        scenario=plan.scenario,
        nodes=nodes,
        virtual_seconds=round(world.now, 3),
        wall_seconds=round(wall_s, 3),
        events=world.timeline.events_count,
        violations=tuple(stage.checkers.violations),
        trace_hash=world.trace.digest(),
        allocations=world.allocation_count,
        failures_by_reason=dict(sorted(world.failures.items())),
        gossip_bytes_per_node_per_second=round(sent / max(1, nodes) / max(world.now, 1e-9), 1),
        convergence_seconds=percentiles(observer.divergences_s),
        ring_runs_max=observer.samples.runs_max,
        ring_runs_final=observer.samples.runs_final,
        reached=_count_landmarks(stage),
        faults=dict(choices),
        replay=plan.command(),
        commit=commit(),
        tail=world.trace.tail,
        phases=stage.phases.phases(),
        during_scenario=stage.phases.figures(),
        guarantees=stage.checkers.guarantees.results(stage.checkers.violations),
        chart=chart,
    )


def _count_landmarks(stage: SimulatedStage) -> dict[str, int]:
    """Returns how often the run reached each of the rare situations that `landmarks` lists."""
    counts: Counter[str] = Counter(stage.fault_state.counts)
    counts.update(stage.world.network.counters)
    counts.update(stage.clients.counters)
    counts.update(stage.world.counters)
    for machine in stage.world.machines.values():
        counts.update(machine.reports)
        counts.update(machine.disk.counters)
    counts["exhausted"] = stage.world.failures.get("exhausted", 0)
    return landmarks.reached(counts)
