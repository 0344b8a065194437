"""The status of IPAMClaims on a real API server."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pytest

from cni.claimstatus import ClaimStatuses
from cni.codes import CniError, Code
from ring.address import Family, Range
from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.installation import claims_definition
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

        async def shown(holds: Callable[[Any], bool]) -> Any:
            """Waits until the claim has the expected status, and returns it."""
            async with asyncio.timeout(30):
                while True:
                    status = (await client.get(IPAM_CLAIMS, KEY[1], KEY[0])).get("status") or {}
                    if holds(status):
                        return status
                    await asyncio.sleep(0.05)

        statuses.record_failure(KEY, "launcher-0", FULL)
        await client.create(DEFINITIONS, claims_definition())
        kind = {"apiVersion": IPAM_CLAIMS.api_version, "kind": IPAM_CLAIMS.name}
        claim = {**kind, "metadata": {"name": KEY[1]}, "spec": {"network": "blue", "interface": "net1"}}
        await _create(client, claim)
        failed = await shown(lambda status: "conditions" in status)
        (condition,) = failed["conditions"]
        assert ([], "False", "SubnetExhausted") == (failed["ips"], condition["status"], condition["reason"])

        statuses.record_success(KEY, "launcher-1", allocation(0x0A200001))
        got = await shown(lambda status: bool(status["ips"]))
        assert (["10.32.0.1/16"], {"name": "launcher-1"}) == (got["ips"], got["ownerPod"])
        assert "True" == got["conditions"][0]["status"]

        allocator.held["k"] = allocation(0x0A200002)  # written by an earlier process
        await statuses.resume()
        again = await shown(lambda status: status["ips"] == ["10.32.0.2/16"])
        await asyncio.gather(*statuses._tasks.values())
        statuses.record_failure(KEY, "launcher-2", FULL)
        await asyncio.gather(*statuses._tasks.values())
        assert again == await shown(bool)
        statuses.close()
        await client.delete(IPAM_CLAIMS, KEY[1], KEY[0])
    assert [] == reports


async def _create(client: Client, claim: dict[str, Any]) -> None:
    """Creates a claim as soon as the API server knows its kind."""
    async with asyncio.timeout(30):
        while True:
            with suppress(NotFoundError):
                await client.create(IPAM_CLAIMS, claim, KEY[0])
                return
            await asyncio.sleep(0.1)
