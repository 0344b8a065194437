"""An audit while pods start and end, against a real API server."""

from __future__ import annotations

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from ring.address import format_address, parse_range
from ring.ring import Peer
from support.pod_states import run_pod
from weaveipam.core.protocol.requests import Request, Response
from weaveipam.core.protocol.requests.allocation import Allocations, GetAllocations
from weaveipam.core.protocol.requests.pools import PoolList, PoolUse
from weaveipam.core.protocol.requests.remote import MemberResponse, MemberResponses, SilentMember
from weaveipam.core.protocol.values import Allocation, Assigned, MemberState, Pool, PoolRange
from weaveipam.daemon.kubernetes.check.address_audit import AddressAudit
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import PODS, Client

POOL = Pool("pods", "default", (PoolRange(*parse_range("10.32.0.0/24"), 24),))
DOWN = (SilentMember(Peer("down", 1), MemberState.DEAD, 0),)


async def ask(_request: Request) -> Response:
    """Responds to the only request that an audit makes."""
    return PoolList((PoolUse(POOL, 256, 256, 0, 0, 0),))


@pytest.mark.slow
async def test_only_lasting_problems_are_reported(any_kubeconfig: Path) -> None:
    """The audit does not report terminating pods, late allocations, or addresses of a daemon that is down."""
    pods = {"ends": 1, "late": 2, "owner-down": 3, "lost": 4, "replaced": 2}

    async def read(query: GetAllocations) -> AsyncIterator[MemberResponses]:
        address = format_address(*query.address) if query.address else ""
        if not address:  # between the first and the second reading of pods
            for name in ("ends", "replaced"):
                await client.delete(PODS, name, "default")
        given = (Assigned("pods", *parse_range("10.32.0.2"), 24, None),)
        held = (Allocation("late", "default", given, durable=False),) if address == "10.32.0.2" else ()
        silent = DOWN if address in {"", "10.32.0.3"} else ()
        yield MemberResponses((MemberResponse(Peer("n1", 1), Allocations(held)),), silent)

    async with Client(from_kubeconfig([any_kubeconfig])) as client:
        for name, number in pods.items():
            await run_pod(client, name, "n1", f"10.32.0.{number}")
        await run_pod(client, "node-down", "down", "10.32.0.5")
        assert [4, 2] == [len(page) async for page in client.pages(PODS, 4)]

        (finding,) = await AddressAudit(client, ask, settle_s=0).run(read)

    assert ("unallocated-ip", ("n1",)) == (finding.kind, finding.nodes)
    assert finding.summary.endswith(": 10.32.0.4 of pod default/lost on n1.")
