"""Intervals and limits of membership and dissemination."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Self

from weaveipam.errors import ConfigError

SUSPICION_DECADES_MIN = 3.0
"""
The least logarithm of the number of members for a suspicion's time-out.

A daemon's pauses come from its disk or host, and are not shorter in a small cluster.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class GossipSettings:
    """
    All settings of this package. The defaults are those of `lan`, one data centre.

    All seconds are of the monotonic clock. Operators choose a `preset`.
    """

    probe_interval_s: float = 1.0
    """
    Seconds from one probe round to the next, with a jitter of 10%.

    A lower value finds failures sooner, and costs one ping and one ack per member and round.

    Source: SWIM section 3.1 (the period T').  memberlist has 1 s in a LAN and 5 s over a WAN.
    """
    probe_timeout_s: float = 0.3
    """
    Seconds to wait for an ack before helpers are asked.

    A lower value asks helpers needlessly if the path is slow. A higher one leaves them too little of the
    round.

    Source: SWIM section 3.1 (an estimate of the round trip, much below the period).  memberlist has 0.5 s of
    1 s.
    """
    helpers: int = 3
    """
    Members that are asked to ping a member without an ack.

    More of them cause fewer wrong suspicions when packets are lost, and cost four packets each.

    Source: SWIM section 3.1 (k).  memberlist has 3.
    """
    dead_probe_rounds: int = 10
    """
    One round of this many also pings a dead member.

    A lower value finds the other side of a healed partition sooner. A higher one wastes less on members that
    are gone for good.

    Source: our own. Serf tries one failed member every 30 s.
    """
    healing_probes: int = 4
    """
    Dead members that are pinged at least in each `probe_interval_s` after the return of another one.

    A higher value joins the sides of a large partition faster, with a burst of packets.

    Source: our own.
    """
    health_max: int = 8
    """
    The worst score of a daemon's own health.

    Its rounds and time-outs are up to `health_max + 1` times as long.

    A round without an ack from the target or the helpers makes the score worse by one, and each ack better by
    one. With a higher value an overloaded daemon accuses others more slowly, and finds failures more slowly
    until it is well.

    Source: Lifeguard section IV-A (S).  memberlist has the same.
    """
    suspicion_multiplier: float = 2.0
    """
    Rounds that a suspect has to refute, if enough other members confirm the suspicion.

    It is multiplied by log10 of the members, and at least by 3, as rumours need longer among more members. A
    lower value finds failures sooner, and causes more wrong ones.

    Source: Lifeguard section IV-B (alpha, there 5). With 2 all of 5,000 members know a failure within 15 s,
    and a daemon may pause for some 6 s in a cluster of any size.
    """
    suspicion_max_factor: float = 6.0
    """
    The time-out is this many times longer if only one member accuses the suspect.

    A higher value protects members from an accuser that is faulty itself. A lower one finds failures sooner
    if few members are left to confirm them.

    Source: Lifeguard section IV-B (beta).  memberlist has the same.
    """
    suspicion_confirmations: int = 3
    """
    Further accusers that shorten the time-out to its minimum.

    A daemon also spreads only this many further accusers. With up to four members it waits for none. A
    higher value needs more evidence and more packets.

    Source: Lifeguard section IV-B (K).  memberlist has the suspicion multiplier less 2, so 2 in a LAN.
    """
    remember_s: float = 86400.0
    """
    Seconds for which a member that is dead or has left stays in the table.

    Dead members are pinged now and then. A lower value keeps the table smaller if names change often. If it
    is shorter than a partition, or than the pause of a daemon, late rumours bring dropped members back for
    half a minute.

    Source: our own. Serf has 24 h (tombstone and reconnect time-outs).
    """
    retransmission_multiplier: float = 4.0
    """
    A rumour travels on this many packets for every factor of ten of members, or on fewer if many are waiting.

    A higher value reaches the last member more surely when packets are lost, and fills packets for longer.

    Source: SWIM section 4.1 (lambda).  memberlist has 4.
    """
    rumour_interval_s: float = 0.2
    """
    Least seconds between two bursts of rumours. A burst is one datagram to each of `fan_out` members.

    There are bursts only while there are rumours, which also travel on other packets. If more are waiting
    than a datagram holds, a burst goes to up to four times as many members. A lower value spreads rumours
    faster, and raises the cost of frequent changes: 16 datagrams of 1,400 bytes every 0.2 s are 112 kB/s.

    Source: our own, as pings and acks alone need ten rounds and more in large clusters.  memberlist has a
    gossip tick.
    """
    fan_out: int = 4
    """
    Random members that receive each burst of pushes or rumours.

    A higher value is faster and costs as many packets. Below 3 the last members wait for anti-entropy.

    Source: our own.  memberlist's gossip tick has 3.
    """
    push_again_s: tuple[float, ...] = (0.1, 0.2)
    """
    Seconds after its first burst when a push is repeated to other random members; increasing.

    More repeats tolerate more loss.

    Source: our own, by simulation.
    """
    push_lossy_s: tuple[float, ...] = (0.3, 0.4)
    """
    Seconds after its first burst for further repeats, if probes show that the network loses packets.

    Without them, and with a quarter of packets lost, most pushes miss one of some thousand members.

    Source: our own, as above.
    """
    push_coalesce_s: float = 0.02
    """
    Least seconds between two bursts of pushes, so that changes at the same time travel together.

    A single push does not wait. Each burst is one datagram to each of `fan_out` members, so this also bounds
    the cost: 4 datagrams of 1,400 bytes every 20 ms are 280 kB/s.

    Source: our own.
    """
    push_queue_max: int = 256
    """
    Pushes under way. If there are more, the oldest is dropped, and anti-entropy delivers it.

    Source: our own.
    """
    reconcile_interval_s: float = 0.2
    """
    Least seconds between two exchanges of anti-entropy that this daemon starts.

    A lower value removes differences faster, and sends more that is already on its way.

    Source: our own.  memberlist's push/pull runs every 30 s, and more rarely in large clusters.
    """

    def __post_init__(self) -> None:
        assert 1.5 * self.probe_timeout_s <= self.probe_interval_s, "helpers need the last third of a round"

    @classmethod
    def preset(cls, name: str) -> Self:
        """
        The settings for `lan` (one data centre), `wan` (several) or `test` (one host, with short intervals).

        Raises:
            ConfigError: There is no such preset.
        """
        if name == "lan":
            return cls()
        if name == "wan":
            return cls(
                probe_interval_s=5.0,
                probe_timeout_s=2.0,
                suspicion_multiplier=3.0,
                rumour_interval_s=0.5,
                push_again_s=(0.3, 0.6),
                push_lossy_s=(0.9, 1.2),
                push_coalesce_s=0.05,
                reconcile_interval_s=1.0,
            )
        if name == "test":
            return cls(
                probe_interval_s=0.2,
                probe_timeout_s=0.08,
                suspicion_multiplier=1.7,
                rumour_interval_s=0.05,
                push_again_s=(0.05, 0.1),
                push_lossy_s=(0.15, 0.2),
                push_coalesce_s=0.01,
                reconcile_interval_s=0.1,
            )
        raise ConfigError(f"no gossip preset {name!r}: expected lan, wan or test")

    def confirmations(self, members_count: int) -> int:
        """Further accusers that a suspicion waits for, with this many members including the suspect."""
        others_count = members_count - 2
        return self.suspicion_confirmations if others_count >= self.suspicion_confirmations else 0

    def suspicion_s(self, members_count: int, confirmations: int) -> float:
        """
        Seconds from suspect to dead.

        Args:
            members_count: Members of the cluster, accuser and suspect included.
            confirmations: Accusers besides the first one.

        Source: Lifeguard section IV-B: from the longest to the shortest, by the logarithm of the
        confirmations.
        """
        decades = max(SUSPICION_DECADES_MIN, math.log10(max(1, members_count)))
        least = self.suspicion_multiplier * decades * self.probe_interval_s
        sought = self.confirmations(members_count)
        if confirmations >= sought:
            return least
        most = self.suspicion_max_factor * least
        return most - (most - least) * math.log(confirmations + 1) / math.log(sought + 1)

    def retransmissions(self, members_count: int) -> int:
        """Packets that carry one rumour in a cluster with this many members, this daemon included."""
        return math.ceil(self.retransmission_multiplier * math.ceil(math.log10(max(1, members_count) + 1)))
