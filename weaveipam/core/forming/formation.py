"""
Forms a new cluster, or finds an existing cluster to join.

A daemon that belongs to no cluster periodically sends an `Inquiry` to all endpoints that it knows. If a
member of a cluster responds, the daemon joins that cluster. Otherwise the first of the `seeds`, or the winner
of the `consensus` election, becomes the *founder*. It creates the *genesis*, which consists of a random
nonce, the founding members and the initial pools.

Daemons that formed a cluster would form a second one if they all lost their disks. To prevent that, members
*greet* (contact) the founding members that are missing, and a daemon sends an inquiry to every member that
greets it. A daemon *listens* for a few seconds after its start, and after each greeting that may come from
its own cluster. It neither votes nor forms a cluster during that time.

A daemon that has lost its disk has usually lost the encryption key too, and cannot read such a greeting. So
while it has no key, or only a newly generated one, every packet that it cannot decrypt makes it listen.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass, replace
from random import Random

from ring.ring import Peer
from weaveipam.core.decisions.pool_change import clashes
from weaveipam.core.forming.election import FounderElection
from weaveipam.core.forming.known_identities import KnownIdentities
from weaveipam.core.forming.other_clusters import OtherClusters
from weaveipam.core.forming.other_daemons import JOIN_ONLY, Init, OtherDaemon, OtherDaemons
from weaveipam.core.forming.seeds import WHY_LISTENING, Seeds
from weaveipam.core.protocol.effects import Durability, Persist, Report, SendMessage
from weaveipam.core.protocol.messages import UNFORMED, Header
from weaveipam.core.protocol.messages.forming import Inquiry, InquiryReply
from weaveipam.core.protocol.records import BirthVote, KnownPeer, Record
from weaveipam.core.protocol.requests.settings import Join, SetInit, SetJoin, SetWaitReason
from weaveipam.core.protocol.requests.status import UnformedPeer
from weaveipam.core.protocol.values import ROUND_MAX, ClusterGenesis, Endpoint, GenesisBallot, Pool
from weaveipam.core.state.settings import AllocationSettings

GREETERS = 8
"""
The average number of members that greet a missing founder in each round, so that it rejoins their cluster.

It is also the maximum number of greeting members that the founder remembers.
"""
UNDECRYPTED_LISTENS = 10
"""How many times longer than usual a daemon listens after a packet that it could not decrypt."""


@dataclass(frozen=True, slots=True, kw_only=True)
class InitOptions:
    """The bootstrap options of a daemon."""

    endpoint: Endpoint
    join: tuple[Endpoint, ...]
    """The endpoints to contact in order to find a cluster."""
    init: Init
    """The bootstrap method."""
    pools: tuple[Pool, ...]
    """The initial pools if this daemon forms a cluster."""
    waits_for: str = ""
    """
    The reason to report while the daemon waits for a cluster. If empty, the daemon determines the reason.
    """
    has_key: bool = True
    """Whether the daemon has encryption keys. Without them, it contacts nobody and forms no cluster."""


class Formation:
    """Finds or forms a cluster for this daemon, and responds to other daemons that have no cluster yet."""

    def __init__(
        self, me: Peer, options: InitOptions, settings: AllocationSettings, rng: Random, now: float
    ) -> None:
        self.other_clusters = OtherClusters()
        self._me = me
        self._options = options
        self._inquiry_s = settings.inquiry_s
        self._listen_s = settings.listen_s
        self._seeds_listen_s = settings.seeds_listen_s
        self._rng = rng
        self.known = KnownIdentities(me)
        self._others = OtherDaemons()
        self._seeds = Seeds(me, options.init, options.pools, self._others, rng)
        self._election = FounderElection(me, options.init.consensus)
        self._accepted_from: Peer | None = None
        """COMPAT(0.1.0, stored): the proposer of an unfinished ballot that this daemon has accepted."""
        self._is_first = False
        """Whether this daemon forms a cluster immediately, because it was told that none exists."""
        self._wait_reason = options.waits_for
        """The externally supplied reason why this daemon waits; empty if there is none."""
        self._has_reported_options = False
        """Whether a daemon with different bootstrap options has already been reported."""
        self.has_key = options.has_key
        self._is_key_proposed = False
        self.undecrypted_from: Endpoint | None = None
        """The source of the last undecryptable packet, while this daemon may lack its cluster's key."""
        self._inquire_at = now
        self._listen_until = -math.inf
        """When this daemon stops listening for an existing cluster; `-math.inf` once it has stopped."""
        self._start_listening(now)
        self._last_greeter: Endpoint | None = None
        """The member whose greeting has most recently made this daemon listen."""
        self._declined: set[bytes] = set()
        """The IDs of the clusters that have greeted this daemon, but of which it never was a member."""
        self._greeters: list[Endpoint] = []
        """
        The endpoints of cluster members that have contacted this daemon, and that it did not know before.
        """
        self._founders: tuple[str, ...] = ()
        """The names of the founding members of this daemon's cluster."""
        self.refused = ""
        """The reason why this daemon must not join the cluster that it has found; empty if it may join."""
        self._name_conflict_s = settings.name_conflict_s
        self._name_conflict_first_at = math.inf
        """When a member first reported that this daemon's name is in use."""
        self._name_conflict_last_at = -math.inf
        """When a member last reported that this daemon's name is in use."""

    def restore(self, records: Iterable[Record]) -> None:
        """Loads the known identities and this daemon's vote from the stored records."""
        for record in records:
            match record:
                case KnownPeer():
                    self.known.restore(record)
                case BirthVote(promised, accepted):
                    # Only the round `ROUND_MAX` is a vote for a founder. Other rounds are ballots of an old
                    # release.
                    if promised.round == ROUND_MAX:
                        self._election.vote = promised.proposer
                    elif accepted is not None:
                        self._accepted_from = accepted.proposer

    @property
    def wake_at(self) -> float:
        """When `wake` is next due, in seconds on the monotonic clock; `math.inf` once there is a cluster."""
        return self._inquire_at

    def reconfigure(self, request: SetJoin | SetInit | SetWaitReason | Join, now: float) -> None:
        """Applies a request that changes the bootstrap options. Call `decide` afterwards."""
        match request:
            case SetJoin():
                if self._inquire_at < math.inf and not {*request.join} <= {*self._options.join}:
                    self._inquire_at = now
                self._options = replace(self._options, join=request.join)
            case SetWaitReason():
                self._wait_reason = request.reason
            case SetInit(is_first=True):
                # A refusal proves that a cluster exists. The caller repeats the request until there is one.
                self._end_listening(now)
                self._is_first = not (self.refused or self.is_listening)
            case SetInit():
                self._change_init(Init(request.seeds, request.consensus), now)
            case Join():
                pass  # handled by the node

    def set_key(self, now: float, *, is_proposed: bool) -> None:
        """Records that the daemon has keys now. `is_proposed` is as in `SetKeyring`."""
        is_first_key = not self.has_key
        if is_first_key and self._inquire_at < math.inf:
            self._inquire_at = now
        self.has_key, self._is_key_proposed = True, is_proposed
        # Packets that arrived before the first key may have used that very key. If a cluster with another
        # key has sent them, it greets this daemon again while it listens.
        if self.undecrypted_from is not None and (is_first_key or not is_proposed):
            self.undecrypted_from, self._listen_until = None, -math.inf
            self._listen(now, self._listen_s)

    def hear_undecrypted(self, source: Endpoint, now: float) -> None:
        """Handles a packet with another key, which may come from a cluster to which this daemon belongs."""
        if self._inquire_at < math.inf and (self._is_key_proposed or not self.has_key):
            self.undecrypted_from = source
            self._listen(now, UNDECRYPTED_LISTENS * self._listen_s)

    def _change_init(self, init: Init, now: float) -> None:
        """Restarts the bootstrap with a different method, unless the daemon already belongs to a cluster."""
        if init == self._options.init or self._inquire_at == math.inf:
            return
        self._options = replace(self._options, init=init)
        self._seeds = Seeds(self._me, init, self._options.pools, self._others, self._rng)
        self._election = FounderElection(self._me, init.consensus, self._election.vote)
        self._has_reported_options = False
        self._inquire_at = now
        self._start_listening(now)

    @property
    def is_listening(self) -> bool:
        """Whether this daemon must not form a cluster yet, because its earlier cluster may contact it."""
        return self._listen_until > -math.inf

    def _start_listening(self, now: float) -> None:
        self._listen(now, self._listen_s if self._forms_alone else self._seeds_listen_s)

    def _listen(self, now: float, duration_s: float) -> None:
        if duration_s:
            self._listen_until = max(self._listen_until, now + duration_s)

    def _end_listening(self, now: float) -> None:
        """Stops listening if the time is up."""
        if self._listen_until <= now:
            self._listen_until, self._last_greeter = -math.inf, None

    def set_endpoint(self, endpoint: Endpoint) -> None:
        """Changes this daemon's own endpoint."""
        self._options = replace(self._options, endpoint=endpoint)

    def stop(self, genesis: ClusterGenesis) -> None:
        """Stops sending inquiries, because the daemon now belongs to the cluster with this genesis."""
        self._inquire_at = math.inf
        self._founders = tuple(seed.name for seed in genesis.seeds)

    def endpoints(self) -> tuple[Endpoint, ...]:
        """Returns the distinct endpoints of the `join` option and of all known identities, except its own."""
        candidates = dict.fromkeys((*self._options.join, *self.known.endpoints()))
        return tuple(endpoint for endpoint in candidates if endpoint != self._options.endpoint)

    @property
    def _inquiry_endpoints(self) -> tuple[Endpoint, ...]:
        """The endpoints to which inquiries are sent."""
        if not self.has_key:
            return ()
        return tuple(dict.fromkeys((*self.endpoints(), *self._greeters)))

    def endpoints_to_greet(self, listening: frozenset[Endpoint]) -> set[Endpoint]:
        """
        Returns endpoints to contact because a daemon there may not know that this cluster exists.

        The result has one random endpoint that this daemon knows and at which no member is alive, if there is
        one. The founding members and the first few `join` endpoints are occasionally included too if they are
        missing, because those daemons would form a second cluster if they have lost their disks.

        Args:
            listening: The endpoints of all live members.
        """
        unused_endpoints = (
            {*self._options.join, *self.known.endpoints()} - listening - {self._options.endpoint}
        )
        if not unused_endpoints:
            return set()
        chosen: set[Endpoint] = set()
        # Each member contacts them with a probability of `GREETERS` divided by the cluster size.
        if self._rng.random() * len(listening) < GREETERS:
            chosen.update(*map(self.known.endpoints_of, self._founders), self._options.join[:GREETERS])
            chosen &= unused_endpoints
        return {self._rng.choice(sorted(unused_endpoints)), *chosen}

    @property
    def may_form(self) -> bool:
        """Whether this daemon's options allow it to form a cluster, rather than only to join one."""
        return bool(self._options.init.consensus) or self._me.name in self._options.init.seeds

    def wake(self, now: float) -> list[Persist | SendMessage]:
        """Sends inquiries to all endpoints if they are due, and votes if possible."""
        self._end_listening(now)
        steps: list[Persist | SendMessage] = []
        if self._inquire_at <= now:
            self._inquire_at = now + self._inquiry_s * self._rng.uniform(0.9, 1.1)
            for endpoint in self._inquiry_endpoints:
                self._others.ask(endpoint)
                # `back` tells the receiver that this inquiry is only a reaction to its greeting.
                is_back = endpoint in self._greeters and endpoint not in self._options.join
                inquiry = Inquiry(*self._options.init, back=is_back)
                steps.append(SendMessage(endpoint, inquiry))
        return [*steps, *self._vote()]

    def respond(
        self, asker: Header, inquiry: Inquiry, genesis: ClusterGenesis | None, *, in_use: bool
    ) -> list[Persist | Report | SendMessage]:
        """Responds to the inquiry of a daemon that belongs to no cluster."""
        # A cluster member stores only the identities of other members, because space is limited and the
        # inquiring daemon may never join.
        stored = self.known.store(asker.sender, asker.endpoint) if genesis is None else []
        if genesis is None and asker.sender not in self.known:
            # Responding before the identity is on disk could allow a second cluster to form.
            return [*stored]
        warnings = (
            [] if genesis is not None else self._record_daemon(asker, Init(inquiry.seeds, inquiry.consensus))
        )
        reply = self.reply(asker, genesis, in_use=in_use, back=inquiry.back)
        return [*stored, *warnings, *self.compare_init(asker, inquiry), reply]

    def receive_foreign(
        self, header: Header, source: Endpoint, ours: bytes, genesis: ClusterGenesis | None, now: float
    ) -> list[Report | SendMessage]:
        """
        Handles a packet whose sender is not a member of this daemon's cluster.

        A packet from another cluster is reported at a limited rate. With each report the sender gets a reply,
        because it may have no other way to learn of this cluster. A daemon without a cluster sends an inquiry
        to the sender instead, because it may have been a member.

        `genesis` is the genesis of this daemon's cluster, or None if it has no cluster. The other arguments
        are passed to `OtherClusters.heard`.
        """
        if genesis is None and header.cluster_id != UNFORMED:
            if header.endpoint not in self._inquiry_endpoints and len(self._greeters) < GREETERS:
                self._greeters.append(header.endpoint)
                self._inquire_at = now
            if header.cluster_id not in self._declined:
                self._last_greeter = header.endpoint
                self._listen(now, self._listen_s)
            return []
        reports = self.other_clusters.heard(header, source, ours, now)
        return [*reports, self.reply(header, genesis, in_use=False)] if reports else []

    def reply(
        self, asker: Header, genesis: ClusterGenesis | None, *, in_use: bool, back: bool = False
    ) -> SendMessage:
        """Returns an `InquiryReply` with this daemon's bootstrap options, vote and genesis."""
        seeds, consensus = self._options.init
        earlier = self.known.latest_other(asker.sender)
        vote = self._election.vote if consensus else None
        return SendMessage(
            asker.endpoint,
            InquiryReply(asker.sender, genesis, seeds, earlier, consensus, back, in_use, vote),
        )

    def receive_reply(
        self, header: Header, reply: InquiryReply, now: float
    ) -> list[Persist | Report | SendMessage]:
        """Records the reply of a daemon that belongs to no cluster either, and votes if possible."""
        stored = self.known.store(header.sender, header.endpoint)
        if self._options.init.consensus and reply.earlier is not None:
            # Persist this daemon's earlier identity, because the daemon that knows it may be gone after the
            # next restart.
            stored += self.known.store(reply.earlier, self._options.endpoint)
        warnings = self._record_daemon(header, Init(reply.seeds, reply.consensus))
        other = self._others.others.get(header.sender.name)
        if other is not None:
            if not other.has_responded and header.sender.name in self._options.init.seeds:
                self._listen(now, self._seeds_listen_s)  # the cluster may be able to reach only that seed
            other.has_responded, other.earlier, other.responded_at = True, reply.earlier, now
            other.vote = reply.vote
        return [*stored, *warnings, *self.compare_init(header, reply), *self._vote()]

    def compare_init(self, header: Header, message: Inquiry | InquiryReply) -> list[Report]:
        """Logs a warning about the first daemon whose bootstrap options conflict with this daemon's."""
        remote, own = Init(message.seeds, message.consensus), self._options.init
        if self._has_reported_options or remote == own or JOIN_ONLY in {remote, own}:
            return []
        self._has_reported_options = True
        return [Report.warning("seeds-differ", peer=str(header.sender), theirs=str(remote), ours=str(own))]

    def _record_daemon(self, header: Header, init: Init) -> list[Report]:
        needed = header.sender.name in self._options.init.seeds
        if self._others.note(header, init, needed=needed):
            return []
        return [Report.warning("answers-full", peer=str(header.sender))]

    def _with_same_options(self) -> list[OtherDaemon]:
        """Returns the other daemons that have the same bootstrap options, sorted by name."""
        return [other for _, other in sorted(self._others.others.items()) if other.init == self._options.init]

    def _votes(self) -> dict[Peer, Peer | None]:
        """
        Returns the vote of each other daemon, or None for a daemon that has not voted.

        A daemon with an earlier identity is left out, because that identity may have voted too.
        """
        votes = {other.header.sender: other.vote for other in self._with_same_options()}
        return {
            peer: vote
            for peer, vote in votes.items()
            if peer in self.known and self.known.latest_other(peer) is None
        }

    def _vote(self) -> list[Persist | SendMessage]:
        """Casts or updates this daemon's vote if possible, persists it, and sends it to the other voters."""
        if (
            not self._options.init.consensus
            or not self.has_key
            or self.is_listening
            or self.refused
            or self._why_no_vote()
            or not self._election.update_vote(self._votes())
        ):
            return []
        assert self._election.vote is not None, "a vote is only changed"
        vote = BirthVote(GenesisBallot(ROUND_MAX, self._election.vote), None, None)
        replies = [self.reply(other.header, None, in_use=False) for other in self._with_same_options()]
        return [Persist((vote,), (), Durability.HOST), *replies]

    def _why_no_vote(self) -> str:
        """Returns the reason why this daemon must not vote, or an empty string if it may."""
        voters = self._with_same_options()
        if len(voters) + 1 > self._options.init.consensus:
            names = ",".join((self._me.name, *(other.header.sender.name for other in voters)))
            return (
                f"more daemons than expected were started with --init {self._options.init} ({names}): start "
                "the extra ones with --init observe; if one of them is permanently gone, start the others "
                "again"
            )
        reason = self._others.earlier_identity()
        earlier = self.known.others(self._me)
        if earlier and not reason:
            reason = f"another daemon knew an earlier identity of this one ({earlier[-1]})"
        if reason:
            return (
                f"{reason}, so it does not vote, and joins the cluster that the others form; if there is "
                "none, and they cannot form one, stop all daemons, remove their data directories, and "
                "start them again"
            )
        if self._accepted_from is not None:
            return (
                f"in an earlier release this daemon agreed to a cluster of {self._accepted_from.name}: run "
                "weaveipam status there, since it may be down or unreachable; if its host is permanently "
                "down, stop all daemons, remove their data directories, and start them again"
            )
        return (
            ""
            if self._election.vote is not None
            else self._others.describe_pending_inquiry(self._inquiry_endpoints)
        )

    def check_name(self, reply: InquiryReply, now: float) -> str:
        """Updates and returns `refused`, which explains a name conflict that prevents joining the cluster."""
        name, earlier = self._me.name, reply.earlier
        if reply.in_use:
            self._name_conflict_first_at, self._name_conflict_last_at = (
                min(self._name_conflict_first_at, now),
                now,
            )
            self.refused = (
                f"the name {name} is in use by {earlier}; give this daemon another --name, or start it again "
                "once that one is gone"
            )
        elif self._name_conflict_last_at >= self._name_conflict_first_at + self._name_conflict_s:
            self.refused = (
                f"the name {name} was in use by another daemon, which may come back; give this one another "
                "--name, or start it again if the other one is permanently gone"
            )
        else:
            self.refused = ""
        return self.refused

    def may_join(self, reply: InquiryReply) -> bool:
        """
        Returns whether this daemon may join the cluster that has sent the reply.

        It always rejoins a cluster of which it was a member. Otherwise it does not join a cluster that
        contacted it first. If it would form a cluster on its own, its `join` option must also list another
        daemon.
        """
        founders = () if reply.genesis is None else reply.genesis.seeds
        if reply.earlier is not None or any(founder.name == self._me.name for founder in founders):
            return True
        return not reply.back and (bool(self._other_join_endpoints) or not self._forms_alone)

    def decline(self, cluster_id: bytes) -> None:
        """Records that this daemon may not join a cluster, whose greetings then no longer delay it."""
        if len(self._declined) < GREETERS:
            self._declined.add(cluster_id)
        self._last_greeter = None

    @property
    def _forms_alone(self) -> bool:
        """Whether this daemon is configured to form a cluster without any other daemon."""
        return self._options.init.is_alone(self._me.name)

    def decide(self, now: float) -> ClusterGenesis | None:
        """Returns the genesis of a new cluster if this daemon may form one now, and otherwise None."""
        if self._is_first:
            return self._seeds.new_genesis()
        self._end_listening(now)
        if self.is_listening or self.refused or not self.has_key:
            return None
        if not self._options.init.consensus:
            return self._seeds.decide([*self._other_join_endpoints, *self._greeters])
        votes = self._votes()
        won = self._election.has_won(votes) and not self._why_no_vote()
        return self._seeds.new_genesis(votes) if won else None

    @property
    def _other_join_endpoints(self) -> list[Endpoint]:
        return [endpoint for endpoint in self._options.join if endpoint != self._options.endpoint]

    def why(self) -> str:
        """Explains why this daemon belongs to no cluster yet, and what the operator can do."""
        return (
            self.refused
            or self._describe_greeter()
            or self._describe_other_key()
            or self._wait_reason
            or self._bootstrap_status() + self._others.describe_unresponsive(self.endpoints())
        )

    def _describe_greeter(self) -> str:
        if self._last_greeter is None:
            return ""
        return (
            f"a member of a cluster at {self._last_greeter} has contacted this daemon, which is asking "
            "whether it belongs to that cluster; if this persists, open the member's port in firewalls"
        )

    def _describe_other_key(self) -> str:
        if not (self._is_key_proposed and self.undecrypted_from and self.is_listening):
            return ""
        return (
            f"a daemon at {self.undecrypted_from.host} does not use the newly generated encryption key, and "
            "may belong to an existing cluster; if so, put that cluster's key into the Secret "
            "weaveipam-gossip, and otherwise stop that daemon or give it the new key"
        )

    def _bootstrap_status(self) -> str:
        init = self._options.init
        if init.consensus:
            why = self._why_no_vote() or (
                WHY_LISTENING if self.is_listening else self._election.why(self._votes())
            )
            return f"{why}{self._others.describe_conflicting_options(init)}"
        if not init.seeds:
            endpoints = ", ".join(map(str, self.endpoints())) or "nobody: give --join"
            return f"waiting for a member of a cluster to respond; contacting {endpoints}"
        if self._me.name not in init.seeds:
            return (
                f"waiting for the seeds {','.join(init.seeds)} to form a cluster; if this daemon should be "
                f"one of them, list it by its name, {self._me.name}"
            )
        return self._seeds.why(self._other_join_endpoints)

    def answered(self) -> tuple[UnformedPeer, ...]:
        """Returns the daemons that have responded, have no cluster and only join one, sorted by name."""
        return tuple(
            UnformedPeer(other.header.sender, other.header.endpoint, other.responded_at)
            for _, other in sorted(self._others.others.items())
            if other.has_responded and other.init == JOIN_ONLY
        )

    def announce(self, genesis: ClusterGenesis) -> list[SendMessage]:
        """Announces a new cluster to all waiting daemons, which inquire again if the message is lost."""
        return [self.reply(other.header, genesis, in_use=False) for other in self._others.others.values()]

    def seed_headers(self, genesis: ClusterGenesis) -> list[Header]:
        """Returns the packet headers of the founding members from which this daemon has heard."""
        return [
            other.header for other in self._others.others.values() if other.header.sender in genesis.seeds
        ]


def is_valid_genesis(genesis: ClusterGenesis) -> bool:
    """Returns whether a genesis is valid: it has at least one seed, and its pools do not conflict."""
    return bool(genesis.seeds) and not clashes(genesis.pools)
