"""Finds addresses that are allocated twice, in the list of all allocations of a cluster."""

from __future__ import annotations

import heapq
import json
import socket
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack
from itertools import islice
from typing import TYPE_CHECKING, NamedTuple

from ring.address import parse_range
from weaveipam.client.cluster_problems import ClusterProblem
from weaveipam.core.protocol.keys import is_shared
from weaveipam.core.protocol.wording import DUPLICATE_ADVICE

if TYPE_CHECKING:
    from weaveipam.client import responses

SORT_CHUNK_SIZE = 100_000
"""How many addresses are sorted in memory at a time (about 50 MB). Each full chunk is spilled to a file."""


class RangeUse(NamedTuple):
    """An address range that is allocated to a key on a node."""

    network: str
    family: int
    first: str
    """The first address as 32 hexadecimal digits, so that the strings sort in numeric order."""
    last: str
    range: str
    key: str
    node: str


def find_duplicate_ips(
    allocations: Iterable[responses.Allocation], chunk_size: int = SORT_CHUNK_SIZE
) -> Iterator[tuple[RangeUse, RangeUse]]:
    """
    Yields the pairs of allocations that have the same address, except those of a migrating virtual machine.

    This uses an external merge sort over chunks of `chunk_size` addresses, so that memory use does not grow
    with the size of the cluster.
    """
    uses = (json.dumps(use) + "\n" for allocation in allocations for use in _uses(allocation))
    with ExitStack() as stack:
        chunks: list[Iterable[str]] = []
        while chunk := sorted(islice(uses, chunk_size)):
            if len(chunk) < chunk_size:
                chunks.append(chunk)
                break
            file = stack.enter_context(tempfile.TemporaryFile("w+", encoding="ascii"))
            file.writelines(chunk)
            file.seek(0)
            chunks.append(file)
        # Among the ranges so far in the current network and family, the one that ends last.
        furthest: RangeUse | None = None
        for line in heapq.merge(*chunks):
            use = RangeUse(*json.loads(line))
            # The first two fields are the network and the IP family.
            if furthest is None or furthest[:2] != use[:2]:
                furthest = use
                continue
            if use.first <= furthest.last and not is_shared(furthest.key, use.key):
                yield furthest, use
            if use.last > furthest.last:
                furthest = use


def duplicate_ip_problem(uses: Sequence[RangeUse]) -> ClusterProblem:
    """Returns the `in-use-twice` problem for a pair from `find_duplicate_ips`."""
    users = " and ".join(f"{use.key} on {use.node}" for use in uses)
    address, nodes = uses[-1].range, tuple(use.node for use in uses)
    summary = f"{address} is in use twice: by {users}"
    return ClusterProblem(
        "in-use-twice", summary, address, steps=DUPLICATE_ADVICE, addresses=(address,), nodes=nodes
    )


def _uses(allocation: responses.Allocation) -> Iterator[RangeUse]:
    for address in allocation["addresses"]:
        text = address["range"]
        location = allocation["network"], *_parse_bounds(text), text
        yield RangeUse(*location, allocation["key"], allocation["node"])


def _parse_bounds(text: str) -> tuple[int, str, str]:
    """Returns the IP family of a range, and its first and last address in hexadecimal."""
    if "/" in text or "-" in text:
        family, addresses = parse_range(text)
        return int(family), f"{addresses.start:032x}", f"{addresses.stop - 1:032x}"
    # Most ranges are single addresses, for which this path is seven times faster.
    is_v6 = ":" in text
    address = socket.inet_pton(socket.AF_INET6 if is_v6 else socket.AF_INET, text).hex().zfill(32)
    return 6 if is_v6 else 4, address, address
