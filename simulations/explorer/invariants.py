"""
The safety properties that the model checker verifies in every state of a small model cluster.

`Invariant` lists the properties, and `Checker` has one method for each. Such a method takes the states of all
members, and returns a description of the violation, or an empty string if the property holds.

The properties use these terms, which `docs/design/safety.md` explains in full:

- A member's *ring* is its copy of the map from addresses to owners. Each entry has a version, the *token*.
- A *decision* is a change that the members agree on by consensus, such as the removal of a member or the
  change of a pool. Decisions are numbered consecutively. The *electors* are the members that vote on them.
- If most electors are lost, an operator lists the surviving members. The survivors then skip many decision
  numbers, so that their decisions supersede any that only the lost electors knew.
- If `World.names` is set, each address represents a *sticky name*, which is a name that keeps its IP
  addresses from one pod to the next. Names have owners just as addresses do.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from enum import Enum

from ring.address import Range, subtract
from ring.merge import merge
from ring.ring import EMPTY, Token
from simulations.explorer.graph import Graph, State
from simulations.explorer.member import RING, Member, pool_index
from simulations.explorer.names import revived_record
from simulations.explorer.worlds import OperatorClaim
from weaveipam.core.protocol.decisions import SURVIVORS_SKIP
from weaveipam.core.rules import RULES


class Invariant(Enum):
    """A property that must hold in every reachable state."""

    ONE_OWNER = "one owner"
    """
    No two running members own the same address.

    An owner does not count if it cannot use the address on its own. That applies to a name that is not in
    use, and to an address that the owner has stopped allocating because of a pending pool change.
    """
    NOTHING_LOST = "nothing lost"
    """Once all crashed members are removed, running members own all addresses of the pool."""
    INSIDE_POOL = "inside"
    """No address outside the pool is in use or has an owner, and no excluded address is in use."""
    ONE_TOKEN = "one token"  # noqa: S105  # not a password
    """If two rings have the same token for an address, they also have the same owner for it."""
    AGREEMENT = "agreement"
    """Members that know the same number of decisions have the same configuration."""
    REMOVED_IS_BEHIND = "latest"
    """
    A removed member that returns cannot appear to have the latest configuration.

    Until it learns of its removal, the number of its last decision must therefore be lower than the number of
    the decision that removed it.
    """
    ELECTORS_KNOW_MEMBERS = "enrolled"
    """
    While the running electors form a quorum, at least one of them knows each admitted member.

    A removal could otherwise overlook a member that has received addresses from the removed one.
    """
    STAYS_RELEASED = "released"
    """Once a quorum has confirmed the release of a name, no later ballot lists the name as in use."""
    STOPS_ONLY_IF_REMOVED = "called gone"
    """A member shuts itself down only if some member is removing it or has removed it."""


class Checker:
    """
    Checks the invariants in the states of one graph.

    A failed assertion in the daemon's code is always a violation. Which other invariants apply depends on how
    operators behave in the model cluster:

    - If they force the removal of running members, only `ONE_OWNER` is checked. A member that was removed in
      this way is ignored until it learns of its removal.
    - If they let the two sides of a partition remove each other, only `AGREEMENT` is checked.
    """

    def __init__(self, graph: Graph, invariants: Collection[Invariant] = tuple(Invariant)) -> None:
        self._graph = graph
        self._forced = graph.world.claim is OperatorClaim.FORCED
        checks = {
            Invariant.ONE_OWNER: self._check_one_owner,
            Invariant.NOTHING_LOST: self._check_nothing_lost,
            Invariant.INSIDE_POOL: self._check_inside_pool,
            Invariant.ONE_TOKEN: self._check_one_token,
            Invariant.AGREEMENT: self._check_agreement,
            Invariant.REMOVED_IS_BEHIND: self._check_removed_is_behind,
            Invariant.ELECTORS_KNOW_MEMBERS: self._check_electors_know_members,
            Invariant.STAYS_RELEASED: self._check_stays_released,
            Invariant.STOPS_ONLY_IF_REMOVED: self._check_stops_only_if_removed,
        }
        applicable = {
            OperatorClaim.FORCED: {Invariant.ONE_OWNER},
            OperatorClaim.PARTITIONED: {Invariant.AGREEMENT},
        }
        enabled = applicable.get(graph.world.claim, set(Invariant)).intersection(invariants)
        self._checks = [
            self._check_assertions,
            *(check for invariant, check in checks.items() if invariant in enabled),
        ]
        self._passed: set[tuple[int, ...]] = set()
        """The combinations of member states that have already passed all checks."""

    def violation(self, state: State) -> str:
        """Returns a description of a state's first violation, or an empty string if it has none."""
        if state[0] in self._passed:
            return ""
        members = self._graph.members_in(state)
        description = next((violation for check in self._checks if (violation := check(members))), "")
        if not description:
            self._passed.add(state[0])
        return description

    def _check_assertions(self, members: Sequence[Member]) -> str:
        return next(
            (
                f"{member.me.name} fails an assertion: {member.failed_assertion}"
                for member in members
                if member.failed_assertion
            ),
            "",
        )

    def _check_one_owner(self, members: Sequence[Member]) -> str:
        owners: dict[int, Member] = {}
        for member in members:
            if self._forced and not member.is_notified and self._is_fenced(member, members):
                continue  # it was forcibly removed, and does not know that yet
            for address in member.owned():
                if (self._graph.world.names or member.withholds(address)) and address not in member.used:
                    continue  # it cannot use the address without the consent of other members
                if address in owners:
                    return f"{address} has two owners: {owners[address].me.name} and {member.me.name}"
                owners[address] = member
        return self._check_names_in_use(members) if self._graph.world.names else ""

    def _check_names_in_use(self, members: Sequence[Member]) -> str:
        """Checks that no member still uses a name that a later decision has given to another member."""
        for user in (member for member in members if member.is_running):
            later = (other for other in members if other.acceptor.config.number > user.acceptor.config.number)
            for other in later:
                if contested := user.used.intersection(other.owned()):
                    return (
                        f"{min(contested)} has two owners: {user.me.name} uses it, and {other.me.name} has "
                        "received it"
                    )
        return ""

    def _check_stays_released(self, members: Sequence[Member]) -> str:
        """Checks that no proposal lists a name whose release a quorum has confirmed."""
        for proposer in members:
            proposal = proposer.proposal
            if proposal is None or not proposal.names:
                continue
            for owner in members:
                if record := revived_record(owner, proposal.names, proposal.number):
                    return f"{record.address.start} has ended, and {proposer.me.name} lists it as in use"
        return ""

    def _check_nothing_lost(self, members: Sequence[Member]) -> str:
        """Checks that running members own the whole pool once all other members are removed."""
        gone = {member.me for member in members if not member.is_running}
        running = [member for member in members if member.is_running]
        removed = {past.peer for member in running for past in member.acceptor.config.removed}
        if not running or not gone <= removed:
            return ""
        merged_ring = EMPTY
        for member in running:
            merged_ring = merge(merged_ring, member.ring).ring
        domain = _pool_ranges(_best_informed(running))
        # A member that is marked as absent takes no part in a removal, so the removal misses any addresses
        # that this member had transferred to the removed one. The next decision reclaims those addresses, so
        # they do not count as lost.
        world = self._graph.world
        runs = (run for addresses in domain for run in merged_ring.within(addresses) if run.owner in gone)
        lost = next(
            (run for run in runs if {run.author.name, world.owners[0]}.isdisjoint(world.marked)), None
        )
        if lost is not None:
            return f"{lost.start} is lost: its owner {lost.owner.name} was removed"
        unowned = subtract(domain, [Range(run.start, run.stop) for run in merged_ring])
        return f"{unowned[0].start} is lost: it has no owner" if unowned else ""

    def _check_inside_pool(self, members: Sequence[Member]) -> str:
        """Checks that no address is in use or owned outside the pool, and that no excluded one is in use."""
        running = [member for member in members if member.is_running]
        pool_ranges = _pool_ranges(_best_informed(running)) if running else ()
        for member in running:
            for used in sorted(member.in_use):
                if not any(used in addresses for addresses in pool_ranges):
                    return f"{used} is in use at {member.me.name}, and in no pool"
            if excluded := sorted(filter(_best_informed(running).excludes, member.in_use)):
                return f"{excluded[0]} is in use at {member.me.name}, and excluded"
            owned_ranges = [Range(run.start, run.stop) for run in member.ring]
            outside = subtract(owned_ranges, _pool_ranges(member))
            if outside:
                return f"{member.me.name} knows an owner of {outside[0].start}, which is in no pool"
        return ""

    def _check_one_token(self, members: Sequence[Member]) -> str:
        """Checks that all rings agree on the owner that belongs to each token of an address."""
        first_seen: dict[tuple[int, Token], Member] = {}
        for member in _comparable_members(members):
            for run in member.ring:
                for address in range(run.start, run.stop):
                    other = first_seen.setdefault((address, run.token), member)
                    other_run = other.ring.at(address)
                    if other_run is not None and other_run.owner != run.owner:
                        both = f"{other.me.name} and {member.me.name}"
                        return f"{both} know one token of {address} with two owners"
        return ""

    def _check_agreement(self, members: Sequence[Member]) -> str:
        """Checks that members with the same last decision number have the same configuration."""
        members = _comparable_members(members)
        configs = {member.acceptor.config.number: member for member in members}
        for member in members:
            other = configs[member.acceptor.config.number]
            if member.acceptor.config != other.acceptor.config:
                return f"{member.me.name} and {other.me.name} disagree about what was decided"
        return ""

    def _check_removed_is_behind(self, members: Sequence[Member]) -> str:
        """Checks that some running elector knows each admitted member, if the electors have a quorum."""
        configs = {member.me: member.acceptor.config for member in members}
        for member in members:
            for number, peer in member.acceptor.config.removed:
                if (
                    member.is_running
                    and configs[peer].number >= number
                    and peer not in configs[peer].former_peers
                ):
                    return (
                        f"{member.me.name} and the removed {peer.name} disagree about what was decided last"
                    )
        return ""

    def _check_electors_know_members(self, members: Sequence[Member]) -> str:
        """Checks that each admitted member is known to a running elector, if those electors form a quorum."""
        running = [member for member in members if member.is_running]
        if not running:
            return ""
        electors = _best_informed(running).acceptor.electors
        remaining = [member for member in running if member.me in electors]
        if not RULES.electors_suffice(electors.difference(member.me for member in remaining), electors):
            return ""
        known_members = {peer for member in remaining for peer in member.acceptor.roster}
        overlooked = next(
            (member for member in running if member.acceptor.admitted and member.me not in known_members),
            None,
        )
        return f"{overlooked.me.name} is admitted, and no elector knows it" if overlooked else ""

    def _check_stops_only_if_removed(self, members: Sequence[Member]) -> str:
        """Checks that every member that has shut itself down is removed or being removed."""
        for member in members:
            if member.stopped and not self._is_fenced(member, members):
                return f"{member.me.name} has stopped, and no member removes it"
        return ""

    def _is_fenced(self, suspect: Member, members: Sequence[Member]) -> bool:
        """Returns whether any member is removing `suspect`, or has removed it."""
        return any(
            suspect.me in member.acceptor.fenced or suspect.me in member.acceptor.config.former_peers
            for member in members
        )


def _comparable_members(members: Sequence[Member]) -> Sequence[Member]:
    """
    Returns the members whose rings and configurations must be consistent with each other.

    Normally that is all members. Once survivors have skipped decision numbers, however, the lost electors may
    know decisions that were superseded, so only the running members are compared.
    """
    has_skipped = any(member.acceptor.config.number > SURVIVORS_SKIP for member in members)
    return [member for member in members if member.is_running] if has_skipped else members


def _best_informed(members: Sequence[Member]) -> Member:
    """Returns the member that knows the most decisions."""
    return max(members, key=lambda member: member.acceptor.config.number)


def _pool_ranges(member: Member) -> tuple[Range, ...]:
    """Returns the address ranges of the pools that a member knows."""
    return pool_index(member.acceptor.pools).whole(RING)
