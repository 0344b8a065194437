"""
Landmarks: the rare situations that a simulation run can reach, such as a crash in the middle of a commit.

They serve as a coverage measure, because a run that never reaches a situation proves nothing about it. The
summary of a run shows how often each landmark was reached.

A landmark's name is the name of the counter that detects it. That is either an event that the daemon logs, or
a counter of the simulated network, disks, clients or faults.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

LANDMARKS: Mapping[str, str] = {
    "member-dead": "a member was declared dead",
    "suspicion-refuted": "a suspected member responded",
    "member-joined": "a member appeared, or came back",
    "member-moved": "a member had a new address",
    "disk-confirmed": "a host that had booted alone reached a member, which confirmed its disk",
    "memory-reverted": "a host was reverted to a snapshot with its memory",
    "serving-alone": "a restarted daemon found no other member, and was ready without them",
    "space-granted": "addresses were transferred between daemons",
    "space-drifted": "a small free range was transferred to the owner of its neighbours",
    "block-assembled": "a block was collected from several daemons",
    "block-given-up": "the parts of a block were returned, because one was missing",
    "left": "a daemon transferred all its addresses and left",
    "space-bequeathed": "a leaving daemon transferred addresses",
    "space-spared": "a cordoned daemon transferred addresses that it did not use",
    "drained": "a cordoned node was drained, and kept the addresses of its DaemonSet pods",
    "drained-and-deleted": "a drained node was deleted",
    "staying": "a leaving daemon was told to stay",
    "followed": "a key's addresses moved from the daemon that allocated them to another daemon",
    "restart-leaving": "a daemon crashed while leaving, and continued to leave after its restart",
    "bad-packet": "an invalid packet was rejected",
    "forged-packet": "an encrypted packet was modified in transit, and was rejected",
    "replayed-packet": "an encrypted packet was replayed or arrived far too late, and was rejected",
    "death-before-persist": "a daemon crashed before a write",
    "death-before-send": "a daemon crashed between a write and sending",
    "death-before-reply": "a daemon crashed between a write and its response",
    "restart-with-grant": "a daemon started with an unconfirmed grant",
    "restart-with-resting": "a daemon started with cooling addresses",
    "decided": "the members made a decision",
    "lost": "a machine was permanently lost, and had to be removed",
    "off": "a machine was permanently powered off, and was not removed",
    "served-by-majority": (
        "while some members were down, the others admitted a member, created a pool and served a name"
    ),
    "returned": "a lost machine came back with its disk after its removal",
    "released-after-return": "a pod of a removed node was deleted after the node had come back",
    "away": "a machine was down for a long time, while names were released and created",
    "lost-with-name": "a machine was lost just after it served a name, or began to transfer one",
    "zone-failed": "all machines of a zone lost their power or their network",
    "served-without-zone": "a zone was down, and the other zones created pools",
    "scaled-down": "several machines were scaled down at the same time",
    "spot": "a spot node joined while another node was parked",
    "survived-lost-disk": "a daemon with durable records was lost and removed, and the others kept them",
    "served-after-scale-down": (
        "after an announced scale-down, the others created pools and admitted a member"
    ),
    "elector-restored": "an elector was restored while the others that knew a decision were down",
    "competed": "all daemons proposed concurrently, with long round trips",
    "used-new-pool": "a daemon was asked for a pool that was created while it was busy",
    "removed-earlier": "an earlier identity of a running daemon was removed",
    "second-life": "a daemon lost its disk, and came back with a new identity",
    "next-life": "a running daemon took a new identity",
    "storage-error": "a disk failed, and the daemon exited",
    "torn": "an incomplete commit was found and dropped",
    "lost-commits": "a power cut removed commits that were not synced",
    "damaged": "a damaged store was found and renamed",
    "salvaged": "a daemon started with the records that were recovered from a damaged store",
    "marked-restored": "a restored snapshot was marked with `weaveipam restored`",
    "replicated": "the cluster was healthy for long enough that all durable records were checked",
    "repeated-before-removal": "a durable key was requested again before a lost identity was removed",
    "unfinished-kept": "a daemon crashed during a commit, which was on disk afterwards",
    "unfinished-lost": "a daemon crashed during a commit, which was not on disk afterwards",
    "datagram.lost": "a datagram was lost",
    "datagram.duplicated": "a datagram was duplicated",
    "datagram.late": "a datagram arrived after later ones",
    "datagram.corrupted": "a datagram was corrupted",
    "datagram.replayed": "a datagram was replayed by an attacker, possibly to another daemon",
    "datagram.cut": "a datagram was dropped by a partition",
    "datagram.queue-full": "a link had too little bandwidth",
    "stream.lost": "a packet on a stream was lost",
    "stream.reset": "a connection was reset",
    "stream.half-open": "data was sent on a connection whose other end had closed",
    "stream.repeated": "a segment of a stream was repeated",
    "repeated": "a client repeated a request",
    "vanished": "a client exited while it was waiting",
    "crossed": "a client released addresses before it received the response",
    "retried": "a client retried a request",
    "renewed": "a client renewed an allocation",
    "lapsed": "a client stopped renewing an allocation",
    "lease-expired": "an allocation expired",
    "waited": "a request waited for addresses of other daemons",
    "name-moved": "the addresses of a name moved to the daemon that was asked for it",
    "name-ended": "a name was permanently released during the faults",
    "name-forgotten": "unused addresses of a name were released",
    "key-elsewhere": "a daemon responded for a cluster-wide key that another daemon holds",
    "released-elsewhere": "a key was released at all members, through one of them",
    "address-shared": "a container got the address that all containers of its virtual machine share",
    "exhausted": "a request failed because no daemon had free addresses",
    "rested-given": "a cooling address was allocated, because there was no other",
    "clock-jump": "a clock jumped",
    "rekeyed": "all daemons switched to a new encryption key",
    "paused": "a process was paused, and resumed later",
    "given-by-name": "an address that is reserved for a name was allocated",
    "given-reserved": "a reserved address was allocated by request",
    "given-selected": "an address was allocated from a pool that the request did not specify",
    "given-fallback": "an address was allocated from the fallback of the requested pool",
    "node-limited": "a request failed because of the pool's node_limit",
    "pool-changed": "a pool was created, changed or deleted",
    "block-found": "a free block was found for a new pool",
    "pool-conflict": "a pool change was rejected because it conflicted with another pool",
    "pool-in-use": "a pool change was rejected because addresses were in use",
    "pool-not-ready": "a pool change was withdrawn, because members did not respond in time",
    "network-changed": "a network was created or deleted",
    "network-in-use": "a network was not deleted, because it had pools",
    "ownership-lost": "a daemon detected that another daemon owns its addresses",
    "address-in-use-twice": "two keys had the same address",
}
"""The description of each landmark, by name."""


def reached(counts: Mapping[str, int]) -> dict[str, int]:
    """Returns the count of every landmark, in the order of `LANDMARKS`, and drops all other counters."""
    return {name: counts.get(name, 0) for name in LANDMARKS}


def sum_reached(runs: list[dict[str, int]]) -> dict[str, int]:
    """Returns the total count of every landmark over several runs."""
    total: Counter[str] = Counter()
    for counts in runs:
        total.update(counts)
    return reached(total)
