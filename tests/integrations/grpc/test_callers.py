"""Which clients may use the port without TLS, tested with a real daemon."""

from __future__ import annotations

import tempfile
from pathlib import Path

import grpc
import pytest

from simulations.bench.daemons import single_daemon, start
from simulations.testbeds.ports import free_port
from support.grpc_calls import Caller, refusal, serving
from weaveipam.core.protocol.values import Endpoint
from weaveipam.integrations.grpc import schemas
from weaveipam.integrations.grpc.callers import address_of

OUTSIDE = {"namespace": "tenant", "pod": "web"}, {"namespace": "nephio", "service": "web"}


@pytest.mark.slow
async def test_only_pods_of_the_namespace_may_call() -> None:
    """The client's address, here the loopback, must be allocated to a pod of the allowed namespace."""
    port = Endpoint("127.0.0.1", free_port())

    async def answer() -> str:
        options = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]
        async with grpc.aio.insecure_channel(str(port), options) as channel:
            return (await refusal(Caller(channel, schemas.nephio())("GetClaim")))[0]

    with tempfile.TemporaryDirectory() as directory, single_daemon(Path(directory)) as daemon:
        start(daemon)
        async with serving(daemon, insecure_nephio=port, nephio_namespaces=("nephio",)):
            assert await answer() == "UNAUTHENTICATED"
            daemon.ask("POST", "/v1/pools", {"name": "lo", "ranges": ["127.0.0.1-127.0.0.1"], "manual": True})
            for labels in (*OUTSIDE, {"namespace": "nephio", "pod": "controller"}):
                daemon.ask("POST", "/v1/allocations", {"key": "client", "pool": "lo", "labels": labels})
                assert (await answer() == "UNAUTHENTICATED") is (labels in OUTSIDE), labels
                daemon.ask("DELETE", "/v1/allocations/client")
            assert await answer() == "UNAUTHENTICATED"


@pytest.mark.parametrize(
    ("peer", "address"),
    [
        ("ipv4:192.0.2.1:4000", "192.0.2.1"),
        ("ipv6:%5B2001:db8::1%5D:4000", "2001:db8::1"),
        ("ipv6:[::ffff:192.0.2.1]:4000", "192.0.2.1"),
        ("ipv6:%5Bfe80::1%252%5D:4000", "fe80::1"),
    ],
)
def test_the_address_of_a_peer(peer: str, address: str) -> None:
    """Peer addresses of both families are parsed, with and without escapes."""
    assert address_of(peer) == address
