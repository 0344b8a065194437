"""The JSON Schemas of all answers. `weaveipam/daemon/http/documents.py` builds most of the answers."""

from __future__ import annotations

from typing import Any

from tools.openapi.records import Entry, by_name, nullable, one_of, record, ref
from weaveipam.core.protocol.requests.conflicts import Conflicts, Problem, Resolution
from weaveipam.core.protocol.requests.history import ENDED_MAX, Ending
from weaveipam.core.protocol.requests.membership import DecisionProgress, LeaveProgress
from weaveipam.core.protocol.requests.pools import NetworkChanged, NetworkView, PoolUse
from weaveipam.core.protocol.requests.routing import RoutingView
from weaveipam.core.protocol.requests.settings import KeyView
from weaveipam.core.protocol.requests.status import Status
from weaveipam.daemon.http.fields import Schema
from weaveipam.daemon.kubernetes.services.election import NodeChoice
from weaveipam.daemon.kubernetes.services.watchers import WatchedLink

Entries = dict[str, Entry]
TEXT: Any = str | None
TIME = {"type": "string", "format": "date-time"}
FAMILY = ({"type": "integer", "enum": [4, 6]}, "The address family.")
STATE = (str, "`forming`, `joining`, `syncing`, `ready`, `leaving` or `left`.")
MEMBER_STATE = (one_of("alive suspect dead left"), "As this daemon sees it.")
NETWORK = (str, "The network.")
POOL = (str, "The name of the pool.")
SIZE = (int, "How many addresses the cluster can give out.")
LAST = (str, "The position for your next request.")
VERSION = (str, "Changes with the content. Equal answers have equal versions, also after a restart.")
UNANSWERED = (["SilentMember"], "The members that may know more. If it is empty, the answer is complete.")
CLOSED = (bool, "Whether its removal is decided, and waits for other members.")


def daemon(role: str, about: str, kind: Any = str) -> Entries:
    """The fields that `peer_document` writes."""
    name, number = (role, f"{role}_incarnation") if role else ("name", "incarnation")
    return {name: (kind, about), number: (kind, "The number of its identity: 16 hexadecimal digits.")}


IDENTITY = daemon("", "The name of the daemon.")
PLACE: Entries = {
    "network": NETWORK,
    "family": FAMILY,
    "range": (str, "The addresses."),
    "size": (int, "How many they are."),
}
HOLDER: Entries = {
    "key": (str, "The key with the address."),
    **daemon("holder", "The daemon that has the key."),
}
FINDING: Entries = {
    "allocation": (nullable(ref("Allocation")), "Null if this daemon has none."),
    **daemon("owner", "The daemon that owns the address, or this daemon for a key. Null: none yet.", TEXT),
    "pool": (TEXT, "The pool of the address."),
}
READINESS: Entries = {
    "state": STATE,
    "why_not_ready": (str, "The reason for which the daemon waits, or empty."),
    "cluster_id": (str, "16 hexadecimal digits. Empty before there is a cluster."),
    "members_alive": (int, "Including this daemon."),
    "members_total": (int, "Including this daemon."),
}
SETTINGS: Entries = {
    "name": POOL,
    "network": NETWORK,
    "kind": (TEXT, "Its kind among nested pools."),
    "disabled": (bool, "Whether it gives out no new addresses."),
    "definition": ("PoolDefinition", "All settings, as in the configuration."),
    "ranges": ([str], "Its addresses."),
    "excluded": ([str], "Addresses that are never allocated."),
    "reserved": ([str], "Addresses that only a request for exactly that address gets."),
    "gateways": ([str], "The gateways of its ranges."),
}
COUNTS: Entries = {
    "used": (int, "Allocated addresses."),
    "cooling": (int, "Addresses that were released a short time ago."),
    "free": (int, "Addresses that are free for any request."),
}
RELEASED = (["Allocation"], "Empty if the key had nothing.")

ANSWERS: dict[str, Schema] = {
    "Identity": record("A daemon.", **IDENTITY),
    "Allocation": record(
        "The addresses of a key.",
        None,
        "node node_incarnation",
        key=(str, "The name of the allocation."),
        network=NETWORK,
        addresses=(["Address"], "Its addresses or blocks."),
        name=(TEXT, "The name that the addresses stay with."),
        cluster_key=(bool, "Whether the key is the same one at every daemon."),
        durable=(bool, "Whether it survives a power cut."),
        labels=(by_name(str), "As in the request."),
        ttl=(int | None, "Seconds. Null: for ever."),
        since=(nullable(TIME), "When the key got the addresses, by the clock of its host. Null: not known."),
        expires_in=(float | None, "Seconds until it ends unless it is renewed. Null: never."),
        expires_at=(nullable(TIME), "The same by the clock of the daemon's host."),
        **daemon(
            "node", "The daemon that has it. A daemon leaves it out for its own, except in `/v1/cluster`."
        ),
    ),
    "Address": record(
        "An address or a block of an allocation.",
        None,
        "dns routes vlan",
        address=(str, "The address, or the first one of the block."),
        range=(str, "The address or block."),
        family=FAMILY,
        prefix_length=(int, "Of the subnet."),
        gateway=(TEXT, "The gateway of the subnet."),
        pool=POOL,
        dns=("Dns", "If the pool has name servers."),
        routes=(["Route"], "If the pool has routes."),
        vlan=(int, "If the pool has a VLAN."),
    ),
    "Released": record("The allocations that were released.", released=RELEASED),
    "Finding": record("A key or an address, as this daemon knows it.", **FINDING),
    "AllocationChanges": record(
        "Changes of this daemon's allocations.",
        changes=(["AllocationChange"], "Oldest first."),
        last=LAST,
        more=(bool, "Whether further changes are ready."),
    ),
    "AllocationChange": record(
        "A change. Renewals are no changes, so `expires_in` and `expires_at` are null.",
        network=NETWORK,
        key=(str, "The key."),
        allocation=(nullable(ref("Allocation")), "Null after a release."),
    ),
    "SilentMember": record(
        "A member that did not answer.",
        **IDENTITY,
        state=MEMBER_STATE,
        seconds_in_state=(float | None, "0 or null: not known."),
        why=(str, "Why there is no answer."),
        earlier=(bool, "Whether it is an earlier identity, whose daemon may run."),
        closed=CLOSED,
        advice=(str, "For a dead member: each way out, and a command at the end."),
    ),
    "ClusterFinding": record(
        "An address, a key or a pod, as the members know it.",
        **FINDING,
        found=(["Allocation"], "Those of all members."),
        unanswered=UNANSWERED,
    ),
    "History": record(
        "Present and ended allocations.",
        entries=(["HistoryEntry"], f"The present ones, and then up to {ENDED_MAX} ended ones, newest first."),
        more=(bool, "Whether older ones are left out. Ask for their time."),
        members=(["MemberHistory"], "Those that answered."),
        unanswered=UNANSWERED,
    ),
    "HistoryEntry": record(
        "An allocation that a member has or had.",
        allocation=("Allocation", "It has `node`."),
        until=(nullable(TIME), "When it ended, by the clock of its host. Null: it has not."),
        ended=(TEXT, f"Why: {', '.join(Ending)}. Later releases can have more reasons."),
    ),
    "MemberHistory": record(
        "How far back a member knows.", **IDENTITY, since=(TIME, "It has all allocations that ended later.")
    ),
    "ClusterAllocations": record(
        "Allocations of the members.", allocations=(["Allocation"], "Each has `node`."), unanswered=UNANSWERED
    ),
    "ClusterReleased": record(
        "The allocations that a member released.", released=RELEASED, unanswered=UNANSWERED
    ),
    "ClusterPools": record(
        "All pools.", pools=(["ClusterPool"], "One for each family."), unanswered=UNANSWERED
    ),
    "ClusterPool": record(
        "A pool in one address family, counted in the whole cluster.",
        name=POOL,
        family=FAMILY,
        size=SIZE,
        **COUNTS,
        set_apart=(int, "Reserved, gateways, or withheld because of a conflict."),
        reserved=(int, "How many of `size` only a request for exactly the address, or in its name, can get."),
        unreachable=(int, "Owned by members that have not answered, or being transferred."),
        nodes=(["PoolShare"], "Each member that owns a part."),
    ),
    "PoolShare": record(
        "The addresses of a pool that one member owns.",
        **IDENTITY,
        owned=(int, "How many they are."),
        **COUNTS,
        refill_below=(int, "With fewer free addresses, the member asks others for more. 0: it never does."),
    ),
    "ClusterCheck": record(
        "A check.",
        None,
        "findings",
        members=(["MemberReport"], "Those that answered."),
        unanswered=UNANSWERED,
        findings=(["KubernetesFinding"], "What this daemon has found at the API server of Kubernetes."),
    ),
    "KubernetesFinding": record(
        "One cause of trouble, with its consequences.",
        kind=(str, "As in the table of `weaveipam check`. Later releases can have more."),
        cure=(str, "What to do. Commands are in backticks."),
        cause=(str, "What is wrong."),
        detail=(str, "Both in one text."),
        nodes=([str], "The nodes that it is about."),
        services=([str], "The Services that have no address because of it, as `NAMESPACE/NAME`."),
    ),
    "MemberReport": record(
        "The state of a member.",
        None,
        "probing probes",
        **IDENTITY,
        version=(str, "Its release."),
        state=STATE,
        why_not_ready=READINESS["why_not_ready"],
        keys=([str], "The ids of the keys that it accepts, the one in use first."),
        options=(by_name(str), "Options that all members should have in common."),
        routes=(by_name(str), "The same for `weaveipam routes`. Empty if that does not run."),
        problems=(["Problem"], "Its problems."),
        probing=(one_of("done unfinished no-routes earlier-release"), "Only after a probe: how it ended."),
        probes=(["Probe"], "Only after a probe: the results."),
    ),
    "Probe": record(
        "Packets from one member to another.",
        to=(str, "The member that got the packets."),
        family=FAMILY,
        size=(int, "Bytes of the full packet."),
        small_ms=(float | None, "The time until the answer to a small packet. Null: no answer."),
        full_ms=(float | None, "The same for a packet of `size` bytes."),
        skipped=(str, "Why no packets were sent, or empty."),
    ),
    "Pool": record(
        "A pool, as this daemon sees it. Addresses of pools inside this one are not counted.",
        PoolUse,
        pool=None,
        **SETTINGS,
        parent=(TEXT, "The pool that contains it."),
        size=SIZE,
        unreachable="Addresses of daemons that cannot be reached, or that are being transferred to this one.",
        owned="How many belong to this daemon. The next counts are parts of them.",
        **COUNTS,
        set_apart=(int, "Free, but only for a request for exactly this address or in its name."),
        withheld="Not given out because of a conflict.",
        spare="Outside of the node's own block, with `per_node`.",
        blocks=(nullable(by_name([str])), "The blocks of each node, by its name."),
    ),
    "ChangedPool": record("A pool, without counts.", **SETTINGS),
    "PoolChanged": record(
        "The result of a change.", pool=(nullable(ref("ChangedPool")), "Null: it is deleted.")
    ),
    "PoolChanges": record(
        "The pools that have changed. Use them and `last` only if the state is `ready`.",
        **READINESS,
        pools=(["Pool"], "Those created or changed after the position. Empty without `after`."),
        deleted=([str], "The names of those deleted after it."),
        complete=(
            bool,
            (
                "Whether `pools` has all pools. This is so at first, after a restart of the daemon or"
                " the removal of a member, and if you are more than 10,000 changes behind."
            ),
        ),
        last=LAST,
    ),
    "Network": record(
        "An address space of its own.",
        NetworkView,
        name="Its name.",
        pools="The names of its pools.",
        rings=None,
        families=([FAMILY[0]], "The families of its pools."),
        size=SIZE,
        owned="How many of them this daemon owns.",
        used="How many of these are allocated.",
    ),
    "NetworkChanged": record(
        "The result of a change.", NetworkChanged, name=NETWORK, exists="Whether it exists."
    ),
    "Status": record(
        "The state of this daemon.",
        Status,
        peer=None,
        **IDENTITY,
        **READINESS,
        version="Its release.",
        ready="Whether it can allocate.",
        pools=(["Pool"], "All pools."),
        pending="Requests that wait for an answer.",
        outgoing="Transfers that the receiver has not confirmed.",
        conflicts="Up to 100 sentences.",
        contested="Addresses that this daemon and another one both claim.",
        foreign="Addresses that are in use here, and that other daemons own.",
        unadopted="Those of `foreign` that their owner does not protect yet.",
        lent="Addresses of this daemon that are in use at other daemons.",
        twice="Addresses that two keys use.",
        closed="Identities whose removal is decided, and that still own addresses.",
        sealed="Whether all packets are encrypted.",
    ),
    "Member": record(
        "A member of the cluster.",
        **IDENTITY,
        endpoint=(str, "Where it is reached."),
        state=MEMBER_STATE,
        seconds_in_state=(float, "How long it has had this state."),
        owned=(int, "How many addresses it owns."),
        self=(bool, "Whether it is this daemon."),
        removed=(bool, "Whether it was removed."),
        closed=CLOSED,
        interface_addresses=([str], "Its node's own addresses. Empty unless Services are turned on."),
    ),
    "Run": record(
        "A range of addresses with one owner.",
        **PLACE,
        **daemon("owner", "The daemon that owns it."),
        generation=(int, "With `epoch`, the version of this statement."),
        epoch=(int, "With `generation`, the version of this statement."),
        **daemon("author", "The daemon that made the statement."),
    ),
    "Problem": record(
        "Something that needs attention.",
        Problem,
        kind="`not-ready`, `ring-unsound`, `owner-away`, `identity-left-over`, `accounts-wrong`,"
        " `not-voting`, `decisions-split`,"
        " `foreign-cluster`, `pod-gone`, `pod-unallocated`, `in-use-twice`, `foreign`, `foreign-unadopted`,"
        " `name-lost`, or a finding about the network or Kubernetes. Later releases can have more.",
        detail="A sentence with the problem and its remedy.",
    ),
    "Conflicts": record(
        "Addresses that are in use away from their owner, or twice.",
        Conflicts,
        contested=([{"type": "object"}], "Always empty. Earlier releases listed addresses with two owners."),
        foreign=(["ForeignAddresses"], "In use here, and owned by other daemons."),
        lent=(["LentAddresses"], "Owned by this daemon, and in use at others."),
        twice=(["AddressesUsedTwice"], "In use by two keys."),
    ),
    "ForeignAddresses": record(
        "Addresses that a key uses here.",
        **PLACE,
        key=HOLDER["key"],
        **daemon("owner", "Their owner."),
        adopted=(bool, "Whether the owner protects them for the key."),
    ),
    "LentAddresses": record("Addresses that a key uses at another daemon.", **PLACE, **HOLDER),
    "AddressesUsedTwice": record("Addresses that two keys use.", **PLACE, holders=(["Holder"], "The two.")),
    "Holder": record("A key at a daemon.", **HOLDER),
    "Resolution": record("The owner of a range.", Resolution, detail="A sentence."),
    "Events": record("The latest events.", events=(["Event"], "Oldest first."), last=(int, LAST[1])),
    "Event": record(
        "An event of this daemon.",
        id=(int, "It grows."),
        at=(TIME, "By the clock of the host."),
        level=(one_of("info warning error"), "Its importance."),
        event=(str, "Its name in the log."),
        text=(str, "A sentence."),
    ),
    "Health": record("The daemon works.", status=(str, "`ok`.")),
    "Readiness": record("The daemon can allocate.", ready=(bool, "True."), state=STATE),
    "RollCall": record(
        "The progress of decisions: removals, and changes of pools.",
        DecisionProgress,
        number=None,
        decisions=(int, "How many have been made."),
        busy="Whether this daemon has one under way.",
        awaited="Members that have not answered. An earlier identity is `NAME#INCARNATION`.",
        agreed="Whether enough members have promised to agree, and only the final answers are missing.",
        detail="The obstacle, or empty.",
        needs_survivors="Whether a removal waits until the request names all others in `survivors`.",
        electors="The members that decide.",
        fenced="Daemons whose removal is under way.",
        removed="Those that you asked to remove, and that are removed.",
        absent="Members that do not answer, and have not left, and whose removal is not decided.",
        closed="Those in `fenced` whose removal is decided. Their addresses are freed when all in `awaited`"
        " have answered.",
        advice="Advice about the dead members in `awaited`, or empty.",
        stalled="For which dead members a change waits, and what to do; or empty.",
    ),
    "Departure": record(
        "The plan or the progress of a leave.",
        LeaveProgress,
        peer=None,
        **IDENTITY,
        state=(one_of("staying leaving left"), "How far it is."),
        why="The obstacle, or the reason for which it waits.",
        obstacles=(["Allocation"], "Allocations that prevent the leave."),
        addresses="How many it still owns.",
        ranges="How many ranges these are in.",
        gifts=(["Transfer"], "The next transfers."),
        unacknowledged=(by_name(int), "Transfers that are not confirmed, by member."),
        unheard="Members that do not know of the leave yet.",
    ),
    "Transfer": record(
        "A planned transfer.",
        heir=(str, "The receiver."),
        **PLACE,
        leases=(int, "Durable allocations in it."),
    ),
    "RoutingView": record(
        "Which member has which addresses.",
        RoutingView,
        version=VERSION,
        name="This daemon.",
        state=STATE,
        ready=(bool, "Whether it can allocate."),
        known="Whether it knows the owners. If not, `pools` and `members` are empty, and that means nothing.",
        pools=(["RoutedPool"], "The pools that are routed."),
        unrouted=(by_name(str), "Pools that you asked for and that cannot be routed, with the reason."),
        missing="The names in `unrouted` that no pool has.",
        members=(["MemberAddresses"], "This daemon, and all that own or use addresses of the pools."),
        older="Always empty. In 0.2.0 it names the members that run 0.1.0.",
    ),
    "RoutedPool": record(
        "A pool that is routed.",
        name=POOL,
        network=NETWORK,
        ranges=(["RoutedRange"], "Its ranges."),
        reserve=([str], "The addresses in its setting `reserve`."),
        masquerade=(bool | None, "Null if the pool does not set it."),
        manual=(bool, "Whether it serves only requests that name it."),
    ),
    "RoutedRange": record(
        "A range of a pool.",
        family=FAMILY,
        range=PLACE["range"],
        prefix_length=(int, "Of the subnet."),
        gateway=(TEXT, "The gateway of the subnet."),
    ),
    "MemberAddresses": record(
        "The addresses of a member.",
        name=(str, "The member."),
        host=(TEXT, "Its address or name."),
        owned=([str], "The ranges that it owns."),
        lent=(
            [str],
            "Ranges of this daemon that it uses. For this daemon: ranges of others that are used here.",
        ),
    ),
    "Announcements": record(
        "The nodes for the addresses of Services.",
        name=(str, "This node."),
        version=VERSION,
        known=(bool, "False while the daemon has not read the Services, or is in no cluster."),
        why=(str, "Why the answer may be incomplete; otherwise empty."),
        members=(
            str,
            "Changes when the live members change, and whenever two nodes may have had one address.",
        ),
        watched=(["WatchedLink"], "The interfaces that this node probes."),
        in_use=(
            by_name(str),
            (
                "The addresses of gateways and of the API server, each with its role. The"
                " controller assigns none of them. Addresses of nodes are left out."
            ),
        ),
        addresses=(["Announcement"], "One for each address."),
    ),
    "WatchedLink": record(
        "An interface of another node, or of a gateway.",
        WatchedLink,
        node="The other node. Empty for a gateway.",
        address="Its address.",
        hardware="Its hardware address. Empty for a gateway.",
        device="The interface of this node.",
        source="The address of this node.",
        is_needed="If not, its answers only show that this node is not cut off.",
        is_fast="Whether it has an address of a pool with `fast_failover`.",
    ),
    "Announcement": record(
        "The node that announces one address.",
        NodeChoice,
        address="The address.",
        services="The Services that have it, as `NAMESPACE/NAME`.",
        mode="`local` or `remote`.",
        node="The node that answers for a local address.",
        here="Whether this node has the address.",
        why="The reason for the choice, or why no node has it and what to do.",
        announced="Whether any node has it.",
        reason="Empty if so. Otherwise `NoEndpoints`, `AddressInUse` or `NoNode`. While an address moves,"
        " `NoNode` can last for a few seconds.",
        chosen="The node for a local address, also while another host or an absent node has the address.",
        device="The interface of that node.",
        previous="If the address has come here from a running node, the address of that node.",
        second="Another node that answers for the address too.",
        is_fast="Whether its pool has `fast_failover`.",
        rechecks="Whether this node may be cut off, and so looks for a second node with the address.",
        owner="The node whose own address it is.",
        length="The prefix length on the interface. Null: the default.",
        skips_dad="Whether the probe for an IPv6 address is left out.",
        ports="The ports of these Services, such as `80/TCP`. Null: not known.",
    ),
    "Configuration": record(
        "The configuration in force.",
        options=(by_name("Option"), "By key."),
        pools=(["PoolDefinition"], "Those of the cluster. Before there is one, those of the configuration."),
        formed=(bool, "Whether there is a cluster."),
        restart=([str], "Options that a reload found changed, and that need a restart."),
    ),
    "Option": record(
        "An option of the daemon.",
        value=({}, "As in a file. Null: not set."),
        source=(one_of("flag environment file default"), "The origin of the value."),
        where=(str, "The flag, variable or file."),
    ),
    "Reload": record(
        "The changes of a reload.",
        None,
        "dry_run options",
        applied=([str], "Options that are in force now. `keyring`: the key file had other keys."),
        restart=([str], "Options that need a restart."),
        pools=(["PoolOutcome"], "The result for each pool."),
        dry_run=(bool, "True in a dry run."),
        options=(["Difference"], "In a dry run: the options that would change."),
    ),
    "PoolOutcome": record(
        "The result of a reload for one pool.",
        None,
        "changes",
        name=POOL,
        outcome=(one_of("created changed unchanged refused unlisted ignored"), "The result."),
        detail=(str, "Why it was refused or ignored."),
        changes=(["Difference"], "In a dry run: the settings that would change."),
    ),
    "Difference": record(
        "A setting that changes.",
        key=(str, "Its key."),
        before=({}, "Its value now."),
        after=({}, "The new one."),
    ),
    "Key": record(
        "A key that encrypts packets. The key itself is never shown.",
        KeyView,
        id="Six hexadecimal digits, or `plain`.",
        used="Whether this daemon sends with it.",
        members="Names of daemons that still send with it.",
    ),
    "Token": record(
        "A named token.",
        None,
        "token",
        name=(str, "Unique at this daemon."),
        scope=(str, "`read` or `allocate`."),
        pools=([str], "The pools in which it may allocate and release."),
        created=(str, "When it was created, as in RFC 3339."),
        token=(str, "The secret. Only the answer to its creation has it."),
    ),
    "OpenApi": {"description": "This document.", "type": "object"},
}
