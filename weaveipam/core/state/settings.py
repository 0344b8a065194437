"""
The timeouts, intervals and limits that govern how a daemon allocates and transfers addresses.

A daemon that needs addresses *searches* for them by asking other daemons (*donors*) in rounds, and a donor
responds with a *grant*. A *refill* is a search in the background, which starts when the daemon's free
addresses drop below its *watermark*. A *loan* protects an address that one daemon owns while another daemon
uses it.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Self

from ring.address import Family, Range

TURNS_MAX_S = 600.0
"""The longest time, in seconds, over which members stagger their announcements, however large the cluster."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AllocationSettings:
    """The settings for allocation and transfers. Durations are in seconds on the monotonic clock."""

    cooldown_s: float = 30.0
    """
    How long a released address stays in cooldown before it is reused.

    If this is too short, neighbours may still have the previous user in their ARP caches. The longer it is,
    the more addresses a pool needs.
    """
    sync_wait_s: float = 5.0
    """How long a restarted daemon waits to hear from another member before it continues on its own."""
    rollback_counter_s: float = 1.0
    """How soon after an allocation a daemon sends other members the counter that reveals disk rollbacks."""
    donor_timeout_s: float = 0.5
    """How long to wait for a donor's response before asking the next donor. Well above a round-trip time."""
    donor_tries: int = 3
    """How many times a search asks an unresponsive donor before it considers the donor unreachable."""
    refill_pause_s: float = 2.0
    """
    The longest pause after the first failed refill. It doubles with each failure, up to 16 times this value.
    """
    first_refill_s: float = 0.03
    """
    The factor that spreads out the members' first refills from a new pool.

    The refills are spread over this time multiplied by the square of the member count, because each member
    makes one request, and each grant is gossiped to all members.
    """
    headroom_turn_s: float = 0.2
    """The time for each member and pool over which requests for headroom are spread, up to `turns_s`."""
    round_pause_s: float = 0.1
    """How long a search pauses before its next round, if ownership changed during the previous round."""
    repeat_s: float = 0.3
    """
    How long until an unacknowledged grant is retransmitted. The pause doubles, up to 32 times this value.
    """
    inquiry_s: float = 0.5
    """The interval at which a daemon without a cluster asks its peers for one."""
    listen_s: float = 6.0
    """
    How long a daemon with an empty disk listens for its earlier cluster before it may form one alone.

    Members contact the endpoint of a lost member every five seconds.
    """
    seeds_listen_s: float = 6.0
    """
    How long daemons with empty disks listen for their earlier cluster before they may form one together.

    The preset `test` does not wait, because a useful time would be longer than most tests.
    """
    name_conflict_s: float = 120.0
    """
    How long a daemon waits for its name to become available before it gives up.

    This is longer than other members need to detect that the name's previous daemon is dead. So if the name
    is still in use afterwards, that daemon must be running.
    """
    leave_pause_s: float = 2.0
    """How long a leaving daemon waits after its last transfer before it leaves, and again before it exits."""
    coalesce_s: float = 1.0
    """How long after gaining a range a daemon merges it with its adjacent ranges."""
    defragment_pause_s: float = 5.0
    """
    How long a daemon waits before it grants small, isolated ranges to the owners of adjacent ones.

    Ranges that clients have released wait only for `coalesce_s`.
    """
    recently_heard_s: float = 5.0
    """
    How long after receiving a packet from a member a daemon refuses to help remove that member.

    This is longer than the gap between the packets of a running member, so an operator can remove a running
    member only by forcing it.
    """
    member_check_s: float = 10.0
    """
    The interval at which an elector checks for missing electors, and a daemon checks on leaving members.
    """
    unrenewed_loan_s: float = 150.0
    """
    How long a loan lasts while the daemon that uses the addresses has had no chance to renew it.

    This applies after the owner starts, after the owner receives the addresses in a grant, and while the
    other daemon is down.
    """
    watermark_min: int = 4
    """
    The lower bound for `watermark`, in addresses. With fewer free addresses in a pool, a daemon refills.
    """
    watermark_max: int = 256
    """
    The upper bound for `watermark`, in addresses. With this many free in a pool, a daemon never refills.
    """
    node_labels: tuple[tuple[str, str], ...] = ()
    """The sorted labels by which pools select this node."""
    object_labels: tuple[tuple[str, str], ...] = ()
    """The last known labels of this host's Kubernetes Node object. They override `node_labels`."""
    pod_cidrs: tuple[tuple[Family, Range], ...] = ()
    """The last known `podCIDRs` of this host's Kubernetes Node object."""
    guards_service_pools: bool = False
    """Whether other clients need the API server's consent to use a Service pool. See `service_guard`."""
    clock_offset_s: float | None = None
    """
    The Unix time at which the monotonic clock was 0, or None if unknown. Used only to timestamp idle names.
    """
    boot: str = ""
    """
    A value that changes whenever the host boots.

    If it is empty, because the kernel provides none, the daemon trusts its disk and has no boot reserve or
    quarantine.
    """
    pending_max: int = 1024
    """The most requests that may be waiting. Further ones are rejected as overloaded."""
    names_max: int = 100_000
    """The most sticky names and cluster-wide keys in a cluster. Further ones are rejected."""
    names_per_page: int = 128
    """How many name records are sent, and stored, at a time."""

    def watermark(self, owned: int, size: int) -> int:
        """
        Returns the number of free addresses below which a daemon requests more in advance.

        Args:
            owned: The number of the pool's addresses that the daemon owns.
            size: The total number of addresses in the pool.
        """
        return min(max(self.watermark_min, owned // 4), self.watermark_max, size)

    def turns_s(self, members: int) -> float:
        """Returns the seconds over which to stagger a change that every member announces to all others."""
        return min(self.first_refill_s * members**2, TURNS_MAX_S)

    @property
    def loan_s(self) -> float:
        """How long an owner reserves an address that another daemon uses. Normally this is one cooldown."""
        return max(self.cooldown_s, 10 * self.repeat_s)

    @classmethod
    def preset(cls, name: str) -> Self:
        """
        Returns the preset `lan`, `wan` or `test`. The last has short timings, for daemons on one machine.

        Raises:
            KeyError: there is no such preset.
        """
        lan = cls()
        quick = replace(lan, cooldown_s=5.0, sync_wait_s=2.0, donor_timeout_s=0.2, refill_pause_s=0.3)
        return {
            "lan": lan,
            "wan": replace(
                lan,
                donor_timeout_s=2.0,
                repeat_s=1.0,
                inquiry_s=2.0,
                listen_s=20.0,
                seeds_listen_s=20.0,
                name_conflict_s=900.0,
                recently_heard_s=15.0,
                member_check_s=30.0,
            ),
            "test": replace(
                quick,
                rollback_counter_s=0.3,
                first_refill_s=0.005,
                repeat_s=0.1,
                inquiry_s=0.1,
                listen_s=0.2,
                seeds_listen_s=0.0,
                name_conflict_s=30.0,
                leave_pause_s=0.5,
                coalesce_s=0.3,
                defragment_pause_s=0.5,
                recently_heard_s=1.5,
                member_check_s=2.0,
                unrenewed_loan_s=10.0,
            ),
        }[name]
