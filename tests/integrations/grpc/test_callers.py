"""Which clients may use the port without TLS, tested with a real daemon."""

from __future__ import annotations

import asyncio
import tempfile
from contextlib import aclosing
from pathlib import Path

import grpc
import pytest

from simulations.bench.daemons import single_daemon, start
from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.pod_cluster import PodCluster
from simulations.testbeds.ports import free_port
from simulations.testbeds.waiting import wait_until
from support.grpc_calls import Caller, refusal, serving
from weaveipam.client.errors import RefusedError
from weaveipam.client.internal_client import InternalClient
from weaveipam.core.protocol.values import Endpoint
from weaveipam.integrations.grpc import schemas
from weaveipam.integrations.grpc.callers import Callers, address_of
from weaveipam.kube.client import NAMESPACES, PODS, Client, Kind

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


NO_SANDBOX = {"type": "PodReadyToStartContainers", "status": "False"}
CLAIMED = {"k8s.v1.cni.cncf.io/network-status": '[{"ips": ["10.244.0.9"]}]'}


async def create_pods(client: Client) -> None:
    """Creates the pods of another pod network."""

    async def create(
        namespace: str,
        *addresses: str,
        host_network: bool = False,
        annotations: object = None,
        **status: object,
    ) -> None:
        metadata = {"generateName": "pod-", "annotations": annotations}
        spec = {
            "nodeName": "node-1",
            "hostNetwork": host_network,
            "containers": [{"name": "c", "image": "c"}],
        }
        pod = await client.create(PODS, {"metadata": metadata, "spec": spec}, namespace)
        status = {
            "phase": "Running",
            "podIP": addresses[0],
            "podIPs": [{"ip": a} for a in addresses],
            **status,
        }
        await client.patch(PODS, pod["metadata"]["name"], {"status": status}, namespace, part="status")

    for namespace in ("nephio", "tenant"):
        await client.create(NAMESPACES, {"metadata": {"name": namespace}})
        await client.create(Kind("serviceaccounts"), {"metadata": {"name": "default"}}, namespace)
    await create("nephio", "10.244.0.1", "fd00::1", annotations=CLAIMED)
    await create("tenant", "10.244.0.1", phase="Succeeded")
    await create("nephio", "10.244.0.2", phase="Pending")
    await create("tenant", "10.244.0.3")
    await create("nephio", "10.244.0.4", host_network=True)
    await create("nephio", "10.244.0.5", phase="Failed")
    await create("nephio", "10.244.0.6", conditions=[NO_SANDBOX])
    await create("nephio", "10.244.0.7", "fd00::7")
    await create("tenant", "10.244.0.7", "fd00::7")
    await create("nephio", "10.32.0.10")
    await create("nephio", "10.32.0.11")


@pytest.mark.slow
@pytest.mark.root
def test_the_pods_of_another_pod_network_are_recognized(own_api_server: ApiServer, tmp_path: Path) -> None:
    """A client is admitted only if a pod of the namespace has its address now, and no other pod may."""
    expected = {
        "10.244.0.1": "admitted",  # although a tenant's finished pod still shows it
        "[fd00::1]": "admitted",
        "10.244.0.2": "admitted",  # an init container
        "10.244.0.3": "unauthorized",  # a tenant's pod
        "10.244.0.4": "unauthorized",  # the node's address
        "10.244.0.5": "unauthorized",  # a finished pod
        "10.244.0.6": "unauthorized",  # a pod that has lost its sandbox
        "10.244.0.7": "unauthorized",  # reused by a tenant, before the first pod's status was updated
        "[fd00::7]": "unauthorized",
        "10.244.0.8": "unauthorized",  # unknown
        "10.244.0.9": "unauthorized",  # only in an annotation
        "10.32.0.10": "unauthorized",  # allocated to a tenant's pod that has no status yet
        "10.32.0.11": "admitted",  # a tenant has it only on a secondary network
    }

    async def answer(address: str) -> str:
        async with aclosing(InternalClient(str(daemon.socket))) as client:
            try:
                await Callers(client, ["other", "nephio"], wait_s=0.5).admit(f"ip:{address}:4000")
            except RefusedError as error:
                return error.reason
        return "admitted"

    async def answers() -> dict[str, str]:
        return dict(zip(expected, await asyncio.gather(*map(answer, expected)), strict=True))

    with PodCluster(tmp_path, own_api_server.kubeconfig, 1) as cluster:
        cluster.administer(create_pods)
        daemon = cluster.daemons["node-1"]
        daemon.start()
        daemon.wait_ready()
        for interface, address in (("eth0", "10.32.0.10"), ("net1", "10.32.0.11")):
            request = {"key": f"cni/net/c/{interface}", "labels": OUTSIDE[0], "address": address}
            daemon.ask("POST", "/v1/allocations", request)

        assert asyncio.run(answers()) == expected

        cluster.has_api_server = False
        wait_until(lambda: asyncio.run(answer("10.244.0.1")) == "not-ready")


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
