"""The status of IPAMClaims on a real API server."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from cni.claimstatus import ClaimStatuses
from cni.codes import CniError, Code
from ring.address import Family, Range
from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.installation import claims_definition
from simulations.testbeds.waiting import async_wait_until
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.keys import claim_name
from weaveipam.core.protocol.values import Allocation, Assigned
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import IPAM_CLAIMS, Client, NotFoundError
from weaveipam.kube.objects import DEFINITIONS

KEY = "default", "vm1.blue"
FULL = CniError(Code.EXHAUSTED, "there is no free address")


def allocation(last: int) -> Allocation:
    """The addresses of the claim."""
    given = Assigned("pods", Family.V4, Range(last, last + 1), 16, None)
    labels = (("pod", "launcher-1"),)
    return Allocation("k", "default", (given, given), durable=False, labels=labels, name=claim_name(*KEY))


@pytest.mark.slow
async def test_claims_show_what_their_pods_got(api_server: ApiServer, allocator: Any) -> None:
    """
    A claim's status shows its pod's addresses, even if the claim is created later.

    A pod that got no address does not replace the pod that has them.
    """
    reports: list[Report] = []
    async with Client(from_kubeconfig([api_server.kubeconfig])) as client:
        statuses = ClaimStatuses(client, allocator.ask, reports.append)

        async def read_status() -> Any:
            return (await client.get(IPAM_CLAIMS, KEY[1], KEY[0])).get("status") or {}

        statuses.record_failure(KEY, "launcher-0", FULL)
        await client.create(DEFINITIONS, claims_definition())
        kind = {"apiVersion": IPAM_CLAIMS.api_version, "kind": IPAM_CLAIMS.name}
        claim = {**kind, "metadata": {"name": KEY[1]}, "spec": {"network": "blue", "interface": "net1"}}
        await async_wait_until(lambda: client.create(IPAM_CLAIMS, claim, KEY[0]), ignoring=NotFoundError)
        failed = await async_wait_until(read_status, accept=lambda status: "conditions" in status)
        (condition,) = failed["conditions"]
        assert ([], "False", "SubnetExhausted") == (failed["ips"], condition["status"], condition["reason"])

        statuses.record_success(KEY, "launcher-1", allocation(0x0A200001))
        got = await async_wait_until(read_status, accept=lambda status: bool(status["ips"]))
        assert (["10.32.0.1/16"], {"name": "launcher-1"}) == (got["ips"], got["ownerPod"])
        assert "True" == got["conditions"][0]["status"]

        await asyncio.gather(*statuses._tasks.values())  # `resume` skips a claim whose write has not returned
        allocator.held["k"] = allocation(0x0A200002)  # written by an earlier process
        await statuses.resume()
        again = await async_wait_until(read_status, accept=lambda status: status["ips"] == ["10.32.0.2/16"])
        await asyncio.gather(*statuses._tasks.values())
        statuses.record_failure(KEY, "launcher-2", FULL)
        await asyncio.gather(*statuses._tasks.values())
        assert again == await async_wait_until(read_status)
        statuses.close()
        await client.delete(IPAM_CLAIMS, KEY[1], KEY[0])
    assert [] == reports
