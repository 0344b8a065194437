"""
Enumerates the spontaneous steps of a member, which are all steps other than receiving a message.

The model checker needs every step that could happen next in a state. Spontaneous steps include crashes and
restarts, grants (transfers of addresses), client requests, and the proposals that operator commands trigger.
The `World`, which describes the model cluster, limits which of them can happen, and the `Shell` executes
them. Each step has a label, which counterexamples show and the scripts of worlds refer to.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import replace
from functools import partial
from itertools import combinations
from typing import NamedTuple, TypeAlias

from ring.address import Range
from ring.ring import Peer
from simulations.explorer.member import POOL, Member, Step
from simulations.explorer.old_release import OldProposal
from simulations.explorer.shell import Shell
from simulations.explorer.step_labels import format_names, format_pools
from simulations.explorer.worlds import OperatorClaim, World, pool
from weaveipam.core.decisions.acceptor import AcceptorState
from weaveipam.core.decisions.ballot import DecisionRequest, Proposal
from weaveipam.core.decisions.pool_change import request_for
from weaveipam.core.protocol.decisions import SURVIVORS_SKIP
from weaveipam.core.protocol.requests.pools import ChangePool

Choice: TypeAlias = tuple[str, Callable[[], Step | None]]
"""
The label of a step, and a function that executes it. The function returns None if the step is impossible.
"""


class Scene(NamedTuple):
    """The facts about the whole cluster that limit which steps a single member can take."""

    running: frozenset[Peer]
    admitted: frozenset[Peer]
    """The members that were ever admitted. Crashed members count, because their requests may still arrive."""
    known_to_operators: frozenset[Peer]
    """The running members that operators know of, because they are admitted or have requested admission."""


def choices(world: World, shell: Shell, member: Member, scene: Scene) -> Iterator[Choice]:
    """Yields all spontaneous steps of one member, including operator commands, in a fixed order."""
    me = member.me.name
    # In this module, `me in (world.crashing or me)` and similar tests treat an empty list as "all members".
    if len(world.peers) - len(scene.running) < world.crashes_max and me in (world.crashing or me):
        yield f"{me} crashes", partial(_crash, member)
    if world.restarts and (member.proposal or member.admitted_by):
        yield f"{me} restarts", partial(_restart, member)
    yield from _address_steps(world, shell, member, scene)
    if world.coalesces and all(run.token.epoch < world.grants_max for run in member.ring):
        yield f"{me} coalesces its runs", partial(shell.coalesce, member)
    if member.acceptor.config.absent:
        yield f"{me} renews its tokens", partial(shell.renew, member)
        if world.keeps_epochs:
            yield f"{me} renews only its generations", partial(shell.renew, member, keeps_epochs=True)
    if me in world.newcomers:
        yield f"{me} asks to be admitted", partial(shell.request_admission, member)
    # After a loss of quorum, the surviving members skip `SURVIVORS_SKIP` decision numbers. The skipped
    # numbers do not count towards the limit.
    if member.acceptor.config.number % SURVIVORS_SKIP < world.decisions_max and me in (world.proposers or me):
        yield from _ballot_steps(world, shell, member, scene)


def _address_steps(world: World, shell: Shell, member: Member, scene: Scene) -> Iterator[Choice]:
    """Yields the member's grants to other members, and the allocations and releases of its clients."""
    me = member.me.name
    for address in member.owned():
        run = member.ring.at(address)
        if run is not None and run.token.epoch < world.grants_max:
            for receiver in sorted(
                peer for peer in scene.admitted if peer.name in (world.receivers or peer.name)
            ):
                yield (
                    f"{me} grants {address} to {receiver.name}",
                    partial(shell.grant, member, address, receiver),
                )
        if me in world.leavers:
            for receiver in sorted(scene.admitted):
                step = partial(shell.transfer_in_use, member, address, receiver)
                yield f"{me} transfers {address} to {receiver.name} with its client", step
        if me in world.users and world.names and run is not None and run.token.epoch <= world.grants_max:
            yield f"{me} claims {address}", partial(shell.claim, member, address)
        if me in world.users:
            yield f"{me} allocates {address}", partial(shell.allocate, member, address)
    for address in sorted(member.used):
        yield f"{me} releases {address}", partial(shell.release, member, address)


def _ballot_steps(world: World, shell: Shell, member: Member, scene: Scene) -> Iterator[Choice]:
    """Yields the steps in which the member continues its current ballot or starts a new one."""
    me, acceptor = member.me.name, member.acceptor
    protected = acceptor.config.former_peers | {member.me}
    if world.claim is OperatorClaim.TRUE:
        protected |= scene.running
    removable = [peer for peer in world.peers if peer not in protected]
    if member.proposal is not None:
        for extra_victims in _subsets(removable):
            if not member.proposal.fenced.issuperset(extra_victims):
                yield (
                    f"{me} is told that {format_names(extra_victims)} is gone too",
                    partial(shell.widen, member, extra_victims),
                )
        if member.proposal.asked < world.prepares_max:
            yield f"{me} asks again", partial(shell.repeat_prepare, member)
        yield f"{me} waits no longer", partial(shell.stop_waiting, member)
    if acceptor.promised is not None and acceptor.promised.round >= world.rounds_max:
        return
    crashed = acceptor.electors - scene.running if acceptor.config.by_majority else frozenset()
    retired = frozenset(peer for peer in world.peers if peer.name in world.retiring)
    marks = frozenset(peer for peer in world.peers if peer.name in world.marked)
    kinds = (Proposal,) if acceptor.config.by_majority else world.unanimous
    for description, request in _proposals(world, acceptor, scene, removable):
        for kind in kinds:
            text = (
                f"{me} proposes {description}{' as 0.1.0' if kind is OldProposal and len(kinds) > 1 else ''}"
            )
            yield (
                text,
                partial(
                    shell.begin,
                    member,
                    replace(request, overdue_electors=crashed, retired=retired, marks=marks),
                    kind,
                ),
            )


def _proposals(
    world: World, acceptor: AcceptorState, scene: Scene, removable: Sequence[Peer]
) -> Iterator[tuple[str, DecisionRequest]]:
    """Yields each decision that a member may propose, together with its description for the label."""
    # A decision that removes no member and changes no pool can still replace electors, or mark members as
    # absent.
    is_idle = acceptor.config.number < world.idle_decisions_max or bool(acceptor.config.closed)
    is_idle = is_idle or bool(acceptor.config.absent)
    for victims in _subsets(removable, at_least=int(not is_idle)):
        request = DecisionRequest(
            removes=frozenset(victims),
            forced=frozenset(victims) if world.claim is OperatorClaim.FORCED else frozenset(),
            survivors=None
            if world.claim is OperatorClaim.PARTITIONED
            else _names(scene.known_to_operators.difference(victims)),
        )
        yield f"the removal of {format_names(victims)}" if victims else "a decision", request
    if world.names:
        for owner in sorted(set(world.peers) - {acceptor.me}):
            yield (
                f"to take the unused names of {owner.name}",
                DecisionRequest(unreachable_name_owners=frozenset((owner,))),
            )
    excluding = [pool(Range(0, len(world.owners)), (Range(0, 1),))] if world.excludes else []
    for after in (*(None if extent is None else pool(extent) for extent in world.extents), *excluding):
        change = request_for(ChangePool(POOL, next(iter(acceptor.pools), None), after), acceptor.config)
        if isinstance(change, DecisionRequest):
            yield format_pools(change.put), replace(change, survivors=_names(scene.known_to_operators))


def _names(peers: Collection[Peer]) -> frozenset[str]:
    return frozenset(peer.name for peer in peers)


def _crash(member: Member) -> Step:
    return replace(member, alive=False, proposal=None), ()


def _restart(member: Member) -> Step:
    """Returns the step of a restart, in which the member loses all state that is not on disk."""
    return replace(member, proposal=None, admitted_by=frozenset()), ()


def _subsets(peers: Sequence[Peer], at_least: int = 1) -> Iterator[tuple[Peer, ...]]:
    for count in range(at_least, len(peers) + 1):
        yield from combinations(peers, count)
