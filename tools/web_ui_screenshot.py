"""
Regenerates docs/page.png, a screenshot of the web UI.

It runs an API server, the controller, and five nodes in network namespaces, and creates Services and pods. It
needs root, Chromium, pngquant and `$KUBEBUILDER_ASSETS`, and takes half a minute:

    PYTHONPATH=tests/lib .venv/bin/python -m tools.web_ui_screenshot
"""

from __future__ import annotations

import asyncio
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.announcing_cluster import AnnouncingCluster
from support.browser import browsing, chromium
from support.pod_states import set_node
from support.real_page import add_service, running_with_services, serving_ui
from weaveipam.kube.client import Client

PICTURE = Path(__file__).resolve().parents[1] / "docs" / "page.png"
NODES = [f"node-{number}" for number in range(1, 6)]
POOLS = (
    {"name": "lan", "ranges": ["172.30.0.200-172.30.0.219"], "services": "layer2"},
    {"name": "storage", "ranges": ["10.40.0.0/26"]},
    {"name": "machines", "ranges": ["10.50.0.0/25"]},
)
ALLOCATIONS = {"pods": 110, "storage": 5, "machines": 9}
"""The number of addresses that each node allocates from each pool."""
SERVICES = (
    "ingress/traefik",
    "shop/web",
    "shop/checkout",
    "data/postgres",
    "data/kafka",
    "monitoring/grafana",
    "ci/registry",
)


async def add_workloads(client: Client) -> None:
    """Creates Services, two of which share an address."""
    for node in NODES:
        await set_node(client, node)
    for place, name in enumerate(SERVICES):
        await add_service(client, name, [NODES[place % len(NODES)]])
    for name, port in (("dns/resolver", 53), ("dns/over-tls", 853)):
        await add_service(client, name, NODES[2:], {"weaveipam.io/allow-shared-ip": "dns"}, port)


def fill(cluster: AnnouncingCluster) -> None:
    """Creates the pools, and allocates addresses from them."""
    for pool in POOLS:
        cluster.daemons[NODES[0]].ask("POST", "/v1/pools?wait=60", pool)
    for node, daemon in cluster.daemons.items():
        for name, count in ALLOCATIONS.items():
            for number in range(count):
                daemon.ask("POST", "/v1/allocations", {"key": f"{node}-{name}-{number}", "pools": [name]})
    cluster.administer(add_workloads)


async def take_screenshot(url: str, profile: Path) -> None:
    """Saves a screenshot of the Service pool, with the description of one Service."""
    async with browsing(profile) as page:
        await page.look(1400, 732)
        await page.open(f"{url}&pool=lan")
        await page.wait(f"document.querySelectorAll('#services .announced').length > {len(SERVICES)}")
        await page.wait_text("healthy", "#verdict")
        await page.click("#services [data-name='shop/web']")
        await page.wait_text("announced", "#found")
        await page.screenshot(PICTURE)


def run(directory: Path) -> None:
    """Starts the cluster and takes the screenshot. All processes store their files in `directory`."""
    with (
        ApiServer(directory) as server,
        running_with_services(server.kubeconfig, len(NODES), directory) as cluster,
        serving_ui(cluster.daemons[NODES[0]].socket) as url,
    ):
        fill(cluster)
        asyncio.run(take_screenshot(url, directory / "browser"))


if __name__ == "__main__":
    pngquant = shutil.which("pngquant")
    if chromium() is None or pngquant is None:
        sys.exit("The picture needs two programs. Install them: apt-get install chromium pngquant")
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as temporary:
        run(Path(temporary))
    # With 256 colours, the image looks the same at a third of the size.
    shrink = [pngquant, "--nofs", "--force", "--output", str(PICTURE), str(PICTURE)]
    subprocess.run(shrink, check=True)  # noqa: S603 - fixed arguments
    sys.stdout.write(f"Wrote {PICTURE}: {PICTURE.stat().st_size // 1000} KB\n")
