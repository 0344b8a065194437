"""
Regenerates docs/page.png, a screenshot of the web UI.

It runs five real daemons on the loopback interface, and simulates nodes that join and pods that start and
stop. It needs Chromium and pngquant, and takes about a minute:

    PYTHONPATH=tests/lib .venv/bin/python -m tools.web_ui_screenshot
"""

from __future__ import annotations

import asyncio
import shutil
import subprocess
import sys
import tempfile
from dataclasses import replace
from itertools import product
from pathlib import Path
from random import Random

from cni.install import program_path
from simulations.testbeds.hosts.cluster import Cluster, plan_cluster
from simulations.testbeds.hosts.processes import Daemon
from simulations.testbeds.hosts.relay import Relay
from support.browser import Page, browsing, chromium
from support.real_page import serving_ui

PICTURE = Path(__file__).resolve().parents[1] / "docs" / "page.png"
NODES = ("control", "worker-1", "worker-2", "worker-3", "gpu-1")
POOLS = ("pods=10.32.0.0/22",)
LATER_POOLS = {"storage": "10.40.0.0/26", "machines": "10.50.0.0/25"}
APPLICATIONS = ("shop/web", "shop/cart", "shop/checkout", "data/postgres", "data/kafka", "batch/report")
ROUNDS = (
    {"control": 25},
    {"worker-1": 110},
    {"worker-2": 90, "worker-1": 30},
    {"worker-3": 120, "worker-2": 40},
    {"gpu-1": 45, "worker-1": 60},
    {"worker-3": 70, "worker-2": 60},
)
"""
The number of pods that start on each node, per round.

A node joins just before its first pod, and receives addresses from the other nodes.
"""
ROUND_S = 4.0
"""Seconds per round, which is long enough for the web UI to show each one."""


def start_pods(daemon: Daemon, pool: str, count: int, rng: Random) -> list[str]:
    """Allocates addresses as the CNI plugin does, and returns their keys."""
    keys = [f"{rng.getrandbits(48):012x}/eth0" for _ in range(count)]
    for key in keys:
        namespace, application = rng.choice(APPLICATIONS).split("/")
        pod = f"{application}-{''.join(rng.choices('bcdfghjklmnpqrstvwxz2456789', k=5))}"
        labels = {"namespace": namespace, "pod": pod}
        daemon.ask("POST", "/v1/allocations", {"key": key, "pools": [pool], "labels": labels})
    return keys


async def run_scenario(cluster: Cluster, page: Page) -> None:
    """Starts daemons and pods, creates pools, stops some pods, and waits for the web UI to catch up."""
    rng = Random(1)
    started: list[tuple[Daemon, str]] = []
    for pods in ROUNDS:
        for node, count in pods.items():
            daemon = cluster.daemons[node]
            if daemon.pid is None:
                daemon.start()
                daemon.wait_ready()
            started += [(daemon, key) for key in start_pods(daemon, "pods", count, rng)]
        await asyncio.sleep(ROUND_S)
    for pool, addresses in LATER_POOLS.items():
        cluster.daemons[NODES[0]].ask("POST", "/v1/pools", {"name": pool, "ranges": [addresses]})
        await asyncio.sleep(ROUND_S)
        for daemon in cluster.daemons.values():
            start_pods(daemon, pool, rng.randint(2, 10), rng)
    ended = rng.sample(started, len(started) // 10)
    for daemon, key in ended:
        daemon.ask("DELETE", f"/v1/allocations/{key}")
    await page.wait_text(f"{len(started) - len(ended)} used", "#pools")
    await asyncio.sleep(2 * ROUND_S)  # the address map polls every five seconds
    await page.wait_text("healthy", "#verdict")


async def point_at_pod(page: Page) -> None:
    """Moves the mouse right and down from the centre of the address map until the tooltip shows a pod."""
    x, y = await page.point("#map")
    await page.evaluate("scrollTo(0, 0)")
    for down, right in product(range(5, 100, 20), range(40, 320, 14)):
        await page.call("Input.dispatchMouseEvent", type="mouseMoved", x=x + right, y=y + down)
        if "/eth0" in await page.text("#tip"):
            return


async def watch(cluster: Cluster, url: str, profile: Path) -> None:
    """Keeps the web UI open while the scenario runs, and then saves the screenshot."""
    async with browsing(profile) as page:
        await page.look(1400, 900)
        await page.open(f"{url}&pool=pods")
        await page.wait("document.querySelector('#map')?.ariaLabel")
        await run_scenario(cluster, page)
        await point_at_pod(page)
        await page.screenshot(PICTURE)


async def take_screenshot(directory: Path) -> None:
    """Starts the cluster and takes the screenshot. The daemons and the browser store files in `directory`."""
    with Relay(list(NODES)) as relay:
        plans = [
            replace(plan, seeds=NODES[:1], join=plan.join[:1] if index else (), preset="lan")
            for index, plan in enumerate(plan_cluster(NODES, relay, directory, POOLS))
        ]
        with Cluster(plans, program_path()) as cluster:
            first = cluster.daemons[NODES[0]]
            first.start()
            first.wait_ready()
            with serving_ui(first.socket) as url:
                await watch(cluster, url, directory / "browser")


if __name__ == "__main__":
    pngquant = shutil.which("pngquant")
    if chromium() is None or pngquant is None:
        sys.exit("The picture needs two programs. Install them: apt-get install chromium pngquant")
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as temporary:
        asyncio.run(take_screenshot(Path(temporary)))
    # With 256 colours, the image looks the same at a third of the size.
    shrink = [pngquant, "--nofs", "--force", "--output", str(PICTURE), str(PICTURE)]
    subprocess.run(shrink, check=True)  # noqa: S603 - fixed arguments
    sys.stdout.write(f"Wrote {PICTURE}: {PICTURE.stat().st_size // 1000} KB\n")
