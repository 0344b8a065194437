"""Nokia's wire format, with the requests that its client builds, beside a real daemon."""

from __future__ import annotations

import asyncio
import itertools
import json
from collections.abc import AsyncIterator
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from typing import Any

import grpc
import pytest

from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.ports import free_port
from support.grpc_calls import Caller, refusal, serving
from weaveipam.core.protocol.values import Endpoint
from weaveipam.integrations.grpc import schemas

pytestmark = pytest.mark.slow

GROUP = {"group": "ipam.resource.nephio.org", "version": "v1alpha1"}
NUMBERS = itertools.count(1)
AGGREGATE = {"kind": "aggregate", "prefix": "10.0.0.0/8", "prefixLength": 8, "createPrefix": True}
NETWORK = {"prefix": "10.0.1.1/24", "prefixLength": 24, "createPrefix": True}
LABELS = {"nephio.org/gateway": "true", "nephio.org/network-name": "net1"}
DYNAMIC = {"selector": {"matchLabels": {"nephio.org/network-name": "net1"}}}


class Client:
    """Builds requests for a new instance, as pkg/proxy/clientproxy of k8s-ipam does."""

    def __init__(self, caller: Caller) -> None:
        self.call = replace(caller, service=schemas.nephio())
        self.instance = f"vpc-{next(NUMBERS)}"

    async def prepare(self) -> None:
        """Creates the instance, its aggregate and a network."""
        await self.index("CreateIndex")
        await self.claim("Claim", f"10.0.0.0-8-{self.instance}-aggregate", AGGREGATE, "NetworkInstance")
        await self.claim("Claim", "net1", NETWORK | {"labels": LABELS}, "IPPrefix")

    def index(self, method: str) -> Any:
        """Sends the NetworkInstance."""
        about = {"name": self.instance, "namespace": "default"}
        document = {"metadata": about, "spec": {"prefixes": [{"prefix": "10.0.0.0/8"}]}, "status": {}}
        header = {"gvk": GROUP | {"kind": "NetworkInstance"}, "nsn": about}
        return self.call(method, header=header, spec=json.dumps(document), expiryTime="never")

    def claim(
        self, method: str, name: str, spec: dict[str, Any], owner: str = "IPClaim", expiry: str = "never"
    ) -> Any:
        """Sends an IPClaim."""
        about = {"name": name, "namespace": "default"}
        labels = spec.get("labels", {}) | {
            "nephio.org/owner-gvk": f"{owner}.v1alpha1.ipam.resource.nephio.org",
            "nephio.org/gvk": "IPClaim.v1alpha1.ipam.resource.nephio.org",
            **{f"nephio.org/{of}nsn-{key}": text for of in ("", "owner-") for key, text in about.items()},
        }
        document = {
            "kind": "IPClaim",
            "apiVersion": "ipam.resource.nephio.org/v1alpha1",
            "metadata": about | {"creationTimestamp": None},
            "spec": {"kind": "network", "networkInstance": {"name": self.instance}, **spec, "labels": labels},
            "status": {},
        }
        kinds = {"gvk": GROUP | {"kind": "IPClaim"}, "ownerGvk": GROUP | {"kind": owner}}
        header = kinds | {"nsn": about, "ownerNsn": about}
        return self.call(method, header=header, spec=json.dumps(document), expiryTime=expiry)

    def watch(self) -> Any:
        """Watches the claims whose owners are IPClaims."""
        kind = GROUP | {"kind": "IPClaim"}
        return self.call.stream("WatchClaim", header={"gvk": kind, "ownerGvk": kind})


@pytest.fixture
async def client(daemon: Daemon) -> AsyncIterator[Client]:
    """A client of the port without TLS, with a prepared instance."""
    port = Endpoint("127.0.0.1", free_port())
    async with (
        serving(daemon, insecure_nephio=port) as ipam,
        grpc.aio.insecure_channel(str(port), [("grpc.enable_http_proxy", 0)]) as channel,
    ):
        prepared = Client(replace(ipam, channel=channel))
        await prepared.prepare()
        yield prepared


def after(seconds: float) -> str:
    """A time as Go writes it."""
    return f"{datetime.now(UTC) + timedelta(seconds=seconds):%FT%T.%f}123Z"


async def test_claim_refresh_get_delete(client: Client) -> None:
    """A response's status is a whole IPClaim, and the response can be sent again as a refresh."""
    given = await client.claim("Claim", "web", DYNAMIC, expiry=after(3600))
    claim = json.loads(given.status)
    assert (given.statusCode, claim["metadata"]["name"], claim["status"]["gateway"]) == (0, "web", "10.0.1.1")
    assert claim["status"]["prefix"].startswith("10.0.1.")
    refreshed = await client.call("Claim", header=given.header, spec=given.spec, expiryTime=after(7200))
    for again in (refreshed, await client.claim("GetClaim", "web", DYNAMIC)):
        assert json.loads(again.status)["status"]["prefix"] == claim["status"]["prefix"]
    for _ in range(2):
        await client.claim("DeleteClaim", "web", DYNAMIC)
    assert (await refusal(client.claim("GetClaim", "web", DYNAMIC)))[0] == "NOT_FOUND"


async def test_refusals(client: Client) -> None:
    """Refusals have status codes and types, and the port without TLS offers no other service."""
    header = {"gvk": GROUP | {"kind": "IPClaim"}}
    vlan = {"gvk": {"group": "vlan.resource.nephio.org", "version": "v1alpha1"}}
    assert (await refusal(client.claim("Claim", "twice", NETWORK)))[0] == "FAILED_PRECONDITION"
    assert "whole object as JSON" in (await refusal(client.call("Claim", header=header, spec="[")))[2]
    assert "has only ipam" in (await refusal(client.call("Claim", header=vlan, spec="{}")))[2]
    assert (await refusal(replace(client.call, service=schemas.ipam())("ListPools")))[0] == "UNIMPLEMENTED"
    await client.index("DeleteIndex")
    assert (await refusal(client.claim("Claim", "web", DYNAMIC)))[:2] == ("NOT_FOUND", "not-found")


async def test_owners_hear_of_a_deleted_prefix(client: Client) -> None:
    """When a prefix is deleted, the watch reports the lost claim, but not one that its owner has deleted."""
    watch = client.watch()
    await client.claim("Claim", "deleted", DYNAMIC)
    await client.claim("DeleteClaim", "deleted", DYNAMIC)
    given = await client.claim("Claim", "web", DYNAMIC)
    await client.claim("DeleteClaim", "net1", NETWORK, "IPPrefix")
    event = await watch.read()

    assert (event.header, event.statusCode) == (given.header, 2)


@pytest.mark.nightly
async def test_claims_expire_on_request(daemon: Daemon) -> None:
    """A claim that is not refreshed ends, and one that is refreshed stays."""
    async with serving(daemon, expire_claims=True) as ipam:
        client = Client(replace(ipam, timeout_s=150))
        await client.prepare()
        for expiry in (after(-5), "tomorrow", "2100-01-01T00:00:00"):
            assert (await refusal(client.claim("Claim", "web", DYNAMIC, expiry=expiry)))[1] == "invalid"
        for name, seconds in (("kept", 5), ("kept", 3600), ("over", 5)):
            await client.claim("Claim", name, DYNAMIC, expiry=after(seconds))

        assert (await asyncio.wait_for(client.watch().read(), 100)).header.nsn.name == "over"
        assert (await refusal(client.claim("GetClaim", "over", DYNAMIC)))[0] == "NOT_FOUND"
        assert (await client.claim("GetClaim", "kept", DYNAMIC)).statusCode == 0
