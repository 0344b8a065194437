"""
The intervals and limits for failure detection and dissemination.

The docstrings cite the SWIM and Lifeguard papers, and compare the defaults with HashiCorp's memberlist and
Serf. Settings that cite no paper are specific to weaveipam.
"""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Self

from weaveipam.errors import ConfigError

SUSPICION_DECADES_MIN = 3.0
"""
The lower limit for the factor log10(members) in the suspicion timeout.

A daemon's pauses are caused by its disk or host, so they are no shorter in a small cluster.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class GossipSettings:
    """
    The settings of the gossip package. The defaults are the `lan` preset, for a single data centre.

    Operators choose a `preset` instead of individual values. All durations are measured on the monotonic
    clock.
    """

    probe_interval_s: float = 1.0
    """
    Seconds from one probe round to the next, with 10% jitter.

    A lower value detects failures sooner, but each round costs one ping and one ack per member.

    This is the protocol period T' in SWIM, section 3.1. memberlist uses 1 s on a LAN and 5 s on a WAN.
    """
    probe_timeout_s: float = 0.3
    """
    Seconds to wait for an ack before asking other members, the *helpers*, to probe indirectly.

    A lower value involves helpers needlessly on a slow path, and a higher value leaves them too little of the
    round.

    SWIM, section 3.1, uses an estimate of the round-trip time that is well below the period. memberlist uses
    0.5 s of a 1 s period.
    """
    helpers: int = 3
    """
    How many members are asked to ping a member that has not sent an ack.

    More helpers cause fewer false suspicions under packet loss, but each costs four packets.

    This is k in SWIM, section 3.1. memberlist also uses 3.
    """
    dead_probe_rounds: int = 10
    """
    The number of rounds between two pings to a dead member.

    A lower value finds the other side of a healed partition sooner. A higher value wastes fewer packets on
    members that are permanently gone.

    Serf tries one failed member every 30 s.
    """
    healing_probes: int = 4
    """
    The minimum number of dead members to ping per `probe_interval_s` after a dead member has returned.

    A higher value rejoins the sides of a large partition faster, at the cost of a burst of packets.
    """
    health_max: int = 8
    """
    The worst possible health score, at which rounds and timeouts are `health_max + 1` times as long.

    A round in which neither the target nor the helpers respond adds one to the score, and each ack subtracts
    one. With a higher limit, an overloaded daemon is slower to accuse others, but also slower to detect real
    failures until it has recovered.

    This is S in Lifeguard, section IV-A. memberlist uses the same value.
    """
    suspicion_multiplier: float = 2.0
    """
    The base number of rounds that a suspect has to refute a suspicion that enough members confirm.

    It is multiplied by log10 of the cluster size, but at least by 3, because rumours take longer in a larger
    cluster. A lower value detects failures sooner, but causes more false positives.

    This is alpha in Lifeguard, section IV-B, which uses 5. With 2, all of 5,000 members learn of a failure
    within 15 s, and a daemon can pause for about 6 s in a cluster of any size.
    """
    suspicion_max_factor: float = 6.0
    """
    The factor by which the suspicion timeout is longer if only one member accuses the suspect.

    A higher value protects members from an accuser that is itself faulty. A lower value detects failures
    sooner if few members are left to confirm them.

    This is beta in Lifeguard, section IV-B. memberlist uses the same value.
    """
    suspicion_confirmations: int = 3
    """
    How many additional accusers reduce the suspicion timeout to its minimum.

    A daemon also spreads only this many additional accusations. In a cluster of up to four members, it waits
    for none. A higher value requires more evidence and more packets.

    This is K in Lifeguard, section IV-B. memberlist uses the suspicion multiplier minus 2, which is 2 on a
    LAN.
    """
    remember_s: float = 86400.0
    """
    Seconds for which a member that is dead or has left stays in the membership table.

    Dead members are pinged occasionally during that time. A lower value keeps the table smaller if names
    change often. However, if it is shorter than a partition or a daemon's pause, delayed rumours revive
    dropped members for half a minute.

    Serf also uses 24 hours, for its tombstone and reconnect timeouts.
    """
    retransmission_multiplier: float = 4.0
    """
    How many times a rumour is transmitted for each factor of ten in the cluster size.

    Rumours are transmitted less often if many are queued. A higher value reaches the last member more
    reliably under packet loss, but occupies space in packets for longer.

    This is lambda in SWIM, section 4.1. memberlist also uses 4.
    """
    rumour_interval_s: float = 0.2
    """
    The minimum seconds between two bursts of rumours. Each sends a datagram to `fan_out` members.

    Bursts are sent only while rumours are queued, and in addition to piggybacking. If the rumours exceed one
    datagram, a burst goes to up to four times as many members. A lower value spreads rumours faster, but
    raises the cost of frequent changes: 16 datagrams of 1,400 bytes every 0.2 s amount to 112 kB/s.

    Bursts exist because piggybacking on pings and acks alone takes ten or more rounds in a large cluster.
    They correspond to memberlist's gossip tick.
    """
    fan_out: int = 4
    """
    How many random members receive each burst of pushes or rumours.

    A higher value is faster, but costs proportionally more packets. Below 3, the last members have to wait
    for anti-entropy.

    memberlist's gossip tick uses 3.
    """
    push_again_s: tuple[float, ...] = (0.1, 0.2)
    """
    When a push is repeated to other random members, in ascending seconds after it was first sent.

    More repeats tolerate more packet loss. The values were chosen by simulation.
    """
    push_lossy_s: tuple[float, ...] = (0.3, 0.4)
    """
    The times of additional repeats after `push_again_s`, which are used if probes detect packet loss.

    Without them, at 25% packet loss, most pushes miss at least one member if the cluster has a few thousand.
    The values were chosen by simulation.
    """
    push_coalesce_s: float = 0.02
    """
    The minimum seconds between two bursts of pushes, so that simultaneous changes share a packet.

    An isolated push is not delayed. Each burst is one datagram to each of `fan_out` members, so this interval
    also bounds the cost: 4 datagrams of 1,400 bytes every 20 ms amount to 280 kB/s.
    """
    push_queue_max: int = 256
    """The most pending pushes. Beyond that, the oldest is dropped and left to anti-entropy."""
    reconcile_interval_s: float = 0.2
    """
    The minimum seconds between two anti-entropy exchanges that this daemon starts.

    A lower value repairs differences faster, but sends more data that is already on its way.

    memberlist's push/pull runs every 30 s, and less often in large clusters.
    """

    def __post_init__(self) -> None:
        assert 1.5 * self.probe_timeout_s <= self.probe_interval_s, "helpers need the last third of a round"

    @classmethod
    def preset(cls, name: str) -> Self:
        """
        Returns the settings for `lan` (one data centre), `wan` (several) or `test` (one host, fast timers).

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
        """Returns how many additional accusers a suspicion needs. `members_count` includes the suspect."""
        others_count = members_count - 2
        return self.suspicion_confirmations if others_count >= self.suspicion_confirmations else 0

    def suspicion_s(self, members_count: int, confirmations: int) -> float:
        """
        Returns the seconds after which a suspect is declared dead.

        The timeout falls from its maximum to its minimum with the logarithm of the confirmations (Lifeguard,
        section IV-B).

        Args:
            members_count: The size of the cluster, including the accuser and the suspect.
            confirmations: The number of accusers in addition to the first one.
        """
        decades = max(SUSPICION_DECADES_MIN, math.log10(max(1, members_count)))
        min_s = self.suspicion_multiplier * decades * self.probe_interval_s
        needed = self.confirmations(members_count)
        if confirmations >= needed:
            return min_s
        max_s = self.suspicion_max_factor * min_s
        return max_s - (max_s - min_s) * math.log(confirmations + 1) / math.log(needed + 1)

    def retransmissions(self, members_count: int) -> int:
        """Returns how many times each rumour is transmitted. `members_count` includes this daemon."""
        return math.ceil(self.retransmission_multiplier * math.ceil(math.log10(max(1, members_count) + 1)))
