"""
Random runs in which a host is reverted to a snapshot that includes its memory.

1. A snapshot of one host is taken, with its daemon's memory and its clock. That host then serves machines.
2. Transient faults occur, and a host is live-migrated. Its daemon sees the signs of a revert, but must keep
   its identity, and must serve a pod immediately.
3. The first host is reverted. It may be down for a while, may get no sign from its hypervisor, and may be in
   a network partition at first.
4. Its daemon must take a new identity in time, and report the allocation that it has made in between.

Other clients avoid the host from the revert until the new identity, because no daemon could serve them
safely. After that, the `uniqueness` and `records` checkers find any duplicate IP or lost record.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from simulations.simulator.faults.recoveries import is_witnessed
from simulations.simulator.old_disk_runs import start_cluster
from simulations.simulator.record_runs import WITNESS_S, inject_faults
from simulations.simulator.simulated_stage import SimulatedStage
from simulations.simulator.world.machine import Machine, RequestResult
from simulations.simulator.world.memory import RecordedNode
from weaveipam.core.forming.rollback import WITNESSES
from weaveipam.core.protocol.requests import Request, Response
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, Release
from weaveipam.core.protocol.requests.settings import NoteResume

SIGN = NoteResume("the virtual machine has a new generation ID")
DETECTION_S = 1.0
"""Seconds within which a daemon that has seen a sign must notice the revert."""
DETECTION_ROUNDS = 4
"""The probe rounds within which a daemon without a sign must notice it, because it has pinged a witness."""
HEALING_S = 60.0
"""Seconds within which the two sides of a healed partition find each other."""
STEP_S = 0.01


def play(stage: SimulatedStage, seed: str, nodes: int, fault_names: Sequence[str]) -> None:
    """Executes and checks a run with the given transient faults."""
    rng, records = Random(f"{seed}/revert"), stage.records
    stage.world.restore = RecordedNode.record
    workload = start_cluster(stage, seed, nodes)
    if not records.recover():
        return

    victim = stage.world.machines[rng.choice(stage.names)]
    stage.wait(lambda: victim.is_at_rest, WITNESS_S, STEP_S)
    snapshot = stage.fault_state.snapshot(victim)._replace(clients=[], memory=victim.snapshot_memory())
    stage.run(2 * stage.world.allocation.rollback_counter_s)  # an increment may have been due already
    for number in range(rng.randint(1, 8)):
        records.allocate(f"machine-{number}", "ordinary", victim.name)
    inject_faults(stage, seed, fault_names, rng, rng.uniform(1.0, 6.0))
    if not records.recover():
        return
    _migrate(stage, stage.world.machines[rng.choice(stage.names)], rng)

    workload.is_stopped = True
    stage.clients.cordoned.add(victim.name)
    if not records.recover():
        return
    witnesses = min(WITNESSES, nodes - 1)
    is_counted = stage.wait(lambda: is_witnessed(stage.world, victim, witnesses), 2 * WITNESS_S, STEP_S)
    stage.claim(f"the witnesses of {victim.name} have its counter", is_counted)
    victim.pause()
    stage.run(rng.choice((0.0, rng.uniform(0.0, 3.0), rng.uniform(0.0, 20.0))))
    stage.observer.mark("disk", f"{victim.name} is reverted with its memory", [victim.name])
    stage.fault_state.count("memory-reverted")
    is_isolated = rng.random() < 1 / 4
    if is_isolated:
        stage.split([victim.name], [name for name in stage.names if name != victim.name])
    stage.fault_state.roll_back(victim, snapshot, isolated=True)
    _await_detection(stage, victim, rng, is_isolated=is_isolated)

    stage.clients.cordoned.discard(victim.name)
    for number in range(rng.randint(1, 8)):
        records.allocate(f"new-machine-{number}", "ordinary", victim.name)
    if records.recover():
        records.repeat_all()
        stage.judge()


def _migrate(stage: SimulatedStage, machine: Machine, rng: Random) -> None:
    """Pauses a host, and resumes it with the signs of a revert, but with its current memory."""
    identity, pause_s = machine.identity, rng.uniform(0.0, 4.0)
    stage.observer.mark("pause", f"{machine.name} is live-migrated", [machine.name], pause_s)
    machine.pause()
    stage.run(pause_s)
    machine.ask(stage.world.next_request(), SIGN, lambda _result: None)
    machine.resume()
    stage.claim(f"{machine.name} starts a pod after a live migration", stage.burst(1, [machine.name]) == 1)
    stage.run(2 * DETECTION_S)
    stage.claim(f"{machine.name} keeps its identity after a live migration", machine.identity == identity)


def _await_detection(stage: SimulatedStage, victim: Machine, rng: Random, *, is_isolated: bool) -> None:
    """Resumes the reverted host, and checks that its daemon notices the revert, and reports what it did."""
    identity, has_sign, is_asked = victim.identity, rng.random() < 1 / 2, rng.random() < 1 / 2
    if has_sign:
        victim.ask(stage.world.next_request(), SIGN, lambda _result: None)
    # The checkers do not see this client, whose address may be a duplicate.
    responses = _submit(stage, victim, Allocate("in-between", wait_s=0.0)) if is_asked else []
    victim.resume()
    limit_s = DETECTION_S if has_sign else DETECTION_ROUNDS * stage.world.gossip.probe_interval_s
    if is_isolated:
        stage.run(rng.uniform(0.0, 15.0))
        stage.heal()
        _wait_for_contact(stage, victim)
    has_noticed = stage.wait(lambda: victim.identity != identity, limit_s, STEP_S)
    stage.claim(f"{victim.name} notices its revert within {limit_s:g} s", has_noticed)
    stage.run(STEP_S)
    if any(isinstance(response, Allocated) for response in responses):
        stage.claim(f"{victim.name} reports its allocation", victim.reports["allocated-after-revert"])
        _submit(stage, victim, Release("in-between"))


def _wait_for_contact(stage: SimulatedStage, victim: Machine) -> None:
    """Waits until a daemon that was isolated has a new identity, or hears what the others think of it."""
    identity, refuted = victim.identity, victim.reports["suspicion-refuted"]
    stage.wait(
        lambda: victim.identity != identity or victim.reports["suspicion-refuted"] > refuted,
        HEALING_S,
        STEP_S,
    )


def _submit(stage: SimulatedStage, machine: Machine, request: Request) -> list[Response]:
    """Sends a request without telling the checkers. The response is appended to the returned list."""
    responses: list[Response] = []

    def collect(result: RequestResult | None) -> None:
        if result is not None:
            responses.append(result.response)

    machine.ask(stage.world.next_request(), request, collect)
    return responses
