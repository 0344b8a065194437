"""The kubectl plugin lists 100,000 keys in a daemon's container, which has the shipped memory limit."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from support.kubernetes_page import User
from support.load_balancer import dual_stack_cluster

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.root,
    pytest.mark.nightly,
    pytest.mark.lengthy,
    pytest.mark.timeout(1800),
    pytest.mark.usefixtures("kubernetes_machine"),
]

KEYS_PER_NODE = 33_334
ALLOCATE = f"""
import asyncio, aiohttp

async def allocate(session, numbers):
    for number in numbers:
        body = dict(key=f"vm-{{number}}", network="bulk", durable=False)
        async with session.post("/v1/allocations?wait=60", json=body, raise_for_status=True) as response:
            await response.read()

async def main():
    numbers, connector = iter(range({KEYS_PER_NODE})), aiohttp.UnixConnector("/run/weaveipam/api.sock")
    async with aiohttp.ClientSession("http://daemon", connector=connector) as session:
        await asyncio.gather(*(allocate(session, numbers) for _ in range(32)))

asyncio.run(main())
"""
"""Fills the daemon in whose container it runs."""
DAEMONS = "kubectl -n kube-system get pods -l app.kubernetes.io/name=weaveipam"


def test_a_listing_does_not_exhaust_the_daemons_memory(tmp_path: Path) -> None:
    """Both listings are complete, and no container is killed."""
    with dual_stack_cluster("iptables") as cluster:
        user = User(cluster, tmp_path)
        user.run("kubectl -n kube-system rollout status daemonset/weaveipam --timeout=5m")
        user.repeat("kubectl weaveipam network create bulk")
        user.run("kubectl weaveipam pool create bulk --range 100.64.0.0/14 --network bulk")
        (user.checkout / "allocate.py").write_text(ALLOCATE)
        pods = user.run(f"{DAEMONS} -o name").split()
        fills = [
            f"kubectl -n kube-system exec -i {pod} -c weaveipam -- python - < allocate.py" for pod in pods
        ]
        with ThreadPoolExecutor() as executor:
            list(executor.map(user.run, fills))
        count_restarts = f"{DAEMONS} -o jsonpath='{{..restartCount}}'"
        restarts = user.run(count_restarts)

        listed = json.loads(user.run("kubectl weaveipam allocations --all --pool bulk -o json"))
        table = user.run("kubectl weaveipam allocations --all --pool bulk")

        assert 3 * KEYS_PER_NODE == len({entry["addresses"][0]["address"] for entry in listed})
        assert len(listed) + 1 == table.count("\n")
        assert restarts == user.run(count_restarts)
