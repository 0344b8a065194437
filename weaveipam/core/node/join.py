"""
Initializes the components of a node for its cluster, once the node has formed or found one.

`Formation` decides which cluster that is. A cluster is identified by its *genesis*, which contains its seeds
and initial pools.
"""

from __future__ import annotations

from collections.abc import Iterable

from weaveipam.core.forming.formation import Formation, InitOptions, is_valid_genesis
from weaveipam.core.forming.other_daemons import Init
from weaveipam.core.gossip.gossip import Gossip
from weaveipam.core.node.anti_entropy import AntiEntropy
from weaveipam.core.node.decision_follower import DecisionFollower
from weaveipam.core.node.packets import Packets
from weaveipam.core.node.startup import Startup
from weaveipam.core.protocol import codec
from weaveipam.core.protocol.effects import Report, Step, TakeNewIdentity
from weaveipam.core.protocol.messages import UNFORMED, Header, Message
from weaveipam.core.protocol.messages.forming import Inquiry, InquiryReply
from weaveipam.core.protocol.values import ClusterGenesis, Endpoint
from weaveipam.core.settings import NodeSettings


def init_options(settings: NodeSettings) -> InitOptions:
    """Extracts the settings with which a node forms or finds a cluster."""
    return InitOptions(
        endpoint=settings.endpoint,
        join=settings.join,
        init=Init(settings.seeds, settings.consensus),
        pools=settings.pools,
        waits_for=settings.waits_for,
        has_key=settings.has_key,
    )


class Joiner:
    """The component that makes a node a member of a cluster, and records which cluster that is."""

    def __init__(
        self,
        settings: NodeSettings,
        gossip: Gossip,
        formation: Formation,
        packets: Packets,
        anti_entropy: AntiEntropy,
        startup: Startup,
        decisions: DecisionFollower,
    ) -> None:
        self._me = gossip.members.me.peer
        self._settings = settings
        self._gossip = gossip
        self._formation = formation
        self._packets = packets
        self._anti_entropy = anti_entropy
        self._startup = startup
        self._decisions = decisions
        self.genesis: ClusterGenesis | None = None
        """The genesis of this node's cluster, or None if the node does not belong to a cluster yet."""
        self.cluster_id = UNFORMED

    def is_same_cluster(self, header: Header) -> bool:
        """Returns whether the sender of a packet belongs to the same cluster as this node."""
        return self.genesis is not None and header.cluster_id == self.cluster_id

    def restore(self, genesis: ClusterGenesis, now: float) -> None:
        """Rejoins the stored cluster after a restart."""
        self._bind(genesis)
        others = bool(self._formation.endpoints()) or len(genesis.seeds) > 1
        self._startup.resume_membership(now, others=others)

    def try_to_form(self, now: float) -> list[Step]:
        """Forms a cluster, if this node has none and may form one now."""
        genesis = None if self.genesis is not None else self._formation.decide(now)
        if genesis is None:
            return []
        announcements = self._formation.announce(genesis)
        return [*self._enter(genesis, now), *announcements, *self._startup.serve(now)]

    def receive_from_outside(
        self, header: Header, source: Endpoint, messages: Iterable[Message], now: float
    ) -> list[Step]:
        """Handles a packet from outside this node's cluster, or any packet while the node has no cluster."""
        steps: list[Step] = []
        steps += self._formation.receive_foreign(header, source, self.cluster_id, self.genesis, now)
        for message in messages:
            match message:
                case Inquiry():
                    in_use = self._is_name_in_use(header)
                    steps += self._formation.respond(header, message, self.genesis, in_use=in_use)
                case InquiryReply() if self.genesis is None and message.asker == self._me:
                    steps += self._receive_reply(header, message, now)
                case _:
                    pass
        return steps

    def _receive_reply(self, header: Header, reply: InquiryReply, now: float) -> list[Step]:
        if reply.genesis is None:
            return [*self._formation.receive_reply(header, reply, now), *self.try_to_form(now)]
        if not is_valid_genesis(reply.genesis):
            why = "it describes a cluster that cannot exist"
            return [Report.warning("bad-packet", source=str(header.endpoint), why=why)]
        before, why = self._formation.refused, self._formation.check_name(reply, now)
        if why:
            report = Report.error("name-in-use", detail=why, seen_by=str(header.sender))
            return [report] if why != before else []
        if not self._formation.may_join(reply):
            self._formation.decline(header.cluster_id)
            return []
        if reply.earlier is not None and reply.earlier > self._me:
            return [TakeNewIdentity("the cluster knows a later identity of this daemon", reply.earlier)]
        return [*self._formation.compare_init(header, reply), *self._join(header, reply.genesis, now)]

    def _is_name_in_use(self, header: Header) -> bool:
        holder = self._gossip.duplicates.holder(header)
        return self.genesis is not None and holder is not None and holder.peer != header.sender

    def _join(self, header: Header, genesis: ClusterGenesis, now: float) -> list[Step]:
        """Joins the cluster of the member that has replied. This node may have belonged to it before."""
        steps: list[Step] = [*self._formation.known.store(header.sender, header.endpoint)]
        steps += self._enter(genesis, now)
        if self._me in genesis.seeds:
            self._startup.resume_membership(now, others=True)
            return steps
        return [*steps, *self._startup.request_initial_sync(header.endpoint)]

    def _enter(self, genesis: ClusterGenesis, now: float) -> list[Step]:
        """Persists the genesis and starts all components, after forming or when joining a cluster."""
        steps: list[Step] = []
        if self._settings.pools and self._settings.pools != genesis.pools:
            names = ", ".join(pool.name for pool in genesis.pools) or "none"
            detail = f"the cluster's pools are used instead of the configured ones: {names}"
            steps.append(Report.warning("pools-differ", detail=detail))
        self._bind(genesis)
        self._startup.begin(now)
        steps += self._decisions.join(genesis, now)
        names = ",".join(seed.name for seed in genesis.seeds)
        steps.append(Report.info("cluster-joined", cluster=self.cluster_id.hex(), seeds=names))
        # Introduce the other seeds to gossip, or their addresses would appear unreachable at first.
        for header in self._formation.seed_headers(genesis):
            steps += self._anti_entropy.follow(self._gossip.receive_header(header, now))
        return steps

    def _bind(self, genesis: ClusterGenesis) -> None:
        self.genesis = genesis
        self.cluster_id = codec.cluster_id(genesis)
        self._gossip.duplicates.serving = False
        self._packets.set_cluster_id(self.cluster_id)
        self._gossip.bind(codec.digest_key(genesis))
        self._formation.stop(genesis)
