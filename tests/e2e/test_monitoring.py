"""A real Prometheus reads a real daemon, with the rules and the dashboard of deploy/monitoring."""

from __future__ import annotations

import contextlib
import http.client
import json
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import pytest
import yaml

from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.hosts.place import Place, within
from simulations.testbeds.hosts.processes import Daemon, DaemonPlan
from simulations.testbeds.hosts.routed_cluster import RoutedCluster
from simulations.testbeds.ports import free_port
from simulations.testbeds.waiting import wait_until
from support.patience import PATIENCE_S
from weaveipam.config.routes import RoutesConfig

MONITORING = Path(__file__).resolve().parents[2] / "deploy" / "monitoring"
VARIABLES = {"$__rate_interval": "1m", "$job": ".*", "$pool": "pods|.*"}
"""The values that Grafana inserts into a query."""

pytestmark = [
    pytest.mark.skipif(shutil.which("prometheus") is None, reason="prometheus is not installed"),
]


class Prometheus:
    """A running Prometheus."""

    def __init__(self, port: int) -> None:
        self._port = port

    def query(self, expression: str) -> list[dict[str, Any]]:
        """
        The current samples of an expression.

        Raises:
            ConnectionError: Prometheus does not listen yet, or is not ready.

            AssertionError: Prometheus rejects the expression.
        """
        connection = http.client.HTTPConnection("127.0.0.1", self._port, timeout=10)
        try:
            connection.request("GET", "/api/v1/query?" + urlencode({"query": expression}))
            response = connection.getresponse()
            if response.status == http.client.SERVICE_UNAVAILABLE:
                raise ConnectionError("Prometheus is starting")
            answer = json.loads(response.read())
        finally:
            connection.close()
        assert answer["status"] == "success", answer
        samples: list[dict[str, Any]] = answer["data"]["result"]
        return samples


@pytest.fixture
def daemon(tmp_path: Path, start_daemon: Callable[[DaemonPlan], Daemon]) -> tuple[Daemon, int]:
    """A daemon with addresses of both families, and the port of its metrics."""
    port = free_port()
    config = tmp_path / "config.toml"
    config.write_text(f'http = "127.0.0.1:{port}"\nhttp_public = true\n')
    running = start_daemon(
        DaemonPlan(
            name="only",
            directory=tmp_path / "only",
            place=Place("127.0.0.1:0", "127.0.0.1:6783", None),
            seeds=("only",),
            pools=("pods=10.32.0.0/16,fd00::/112",),
            config=config,
        )
    )
    running.wait_ready()
    return running, port


@pytest.fixture
def prometheus(daemon: tuple[Daemon, int], tmp_path: Path) -> Iterator[Prometheus]:
    """A Prometheus with our rules, which reads the daemon twice a second."""
    with run_prometheus(tmp_path, daemon[1], "500ms") as running:
        yield running


@contextlib.contextmanager
def run_prometheus(
    tmp_path: Path, target: int, interval: str, namespace: str | None = None
) -> Iterator[Prometheus]:
    """Runs a Prometheus with our rules, which reads a local port."""
    config = {
        "global": {"scrape_interval": interval, "evaluation_interval": interval},
        "rule_files": [str(MONITORING / "rules.yaml")],
        "scrape_configs": [
            {"job_name": "weaveipam", "static_configs": [{"targets": [f"127.0.0.1:{target}"]}]}
        ],
    }
    (tmp_path / "prometheus.yaml").write_text(yaml.safe_dump(config))
    port = free_port()
    command = ["prometheus", f"--config.file={tmp_path / 'prometheus.yaml'}"]
    command += [f"--storage.tsdb.path={tmp_path / 'tsdb'}", f"--web.listen-address=127.0.0.1:{port}"]
    with (tmp_path / "prometheus.log").open("wb") as log:
        process = within(namespace, lambda: subprocess.Popen(command, stdout=log, stderr=log))
    try:
        yield Prometheus(port)
    finally:
        process.kill()
        process.wait()


def queries() -> list[str]:
    """All queries of the dashboard, as Grafana sends them."""
    panels = json.loads((MONITORING / "dashboard.json").read_text())["panels"]
    found = [target["expr"] for panel in panels for target in panel["targets"]]
    for name, value in VARIABLES.items():
        found = [expression.replace(name, value) for expression in found]
    return found


def used(prometheus: Prometheus) -> dict[str, int]:
    """Addresses in use in the whole cluster, by family."""
    samples = prometheus.query('pool:weaveipam_addresses:sum{state="used"}')
    return {sample["metric"]["family"]: int(sample["value"][1]) for sample in samples}


@pytest.mark.slow
def test_the_dashboard_shows_a_live_daemon(daemon: tuple[Daemon, int], prometheus: Prometheus) -> None:
    """Each panel has data, the pool's numbers match the daemon, and a healthy cluster has no alert."""
    waiting, number = queries(), 0
    deadline = time.monotonic() + PATIENCE_S
    while waiting and time.monotonic() < deadline:
        number += 1
        daemon[0].ask("POST", "/v1/allocations", {"key": f"pod-{number}", "family": "dual"})
        time.sleep(0.5)
        with contextlib.suppress(ConnectionError):  # the daemon has just started
            waiting = [expression for expression in waiting if not prometheus.query(expression)]
    assert waiting == []

    wait_until(lambda: used(prometheus), accept=lambda counts: counts == {"4": number, "6": number})
    assert prometheus.query("ALERTS") == []


@pytest.mark.nightly
@pytest.mark.root
@pytest.mark.timeout(900)
@pytest.mark.skipif(why_unavailable() is not None, reason=f"{why_unavailable()}")
def test_a_dead_pod_network_pages_within_three_minutes(tmp_path: Path, program: Path) -> None:
    """A rollout and a reboot page nobody, but a dropped tunnel does, even if its warning is acknowledged."""
    config = tmp_path / "config.toml"
    config.write_text('http = "127.0.0.1:6784"\nhttp_public = true\n')
    with RoutedCluster(
        tmp_path, program, {"a": (0, 1), "b": (1, 1), "c": (1, 2)}, ["10.32.0.0/24"]
    ) as cluster:
        daemon, host = cluster.daemons["a"], cluster.namespace("a")
        daemon.plan = replace(daemon.plan, config=config)
        cluster.start()
        with run_prometheus(tmp_path, 6784, "30s", host) as prometheus:

            def pages() -> list[str]:
                samples = within(host, lambda: prometheus.query('ALERTS{alertname="WeaveipamOutage"}[15m]'))
                return [sample["metric"]["kind"] for sample in samples]

            for name, down_s in (("a", 5), ("b", 5), ("c", 120)):
                cluster.routes[name].kill()
                cluster.daemons[name].kill()
                with cluster.lab.gap(name, 1) if name == "c" else contextlib.nullcontext():
                    time.sleep(down_s)
                cluster.daemons[name].start()
                cluster.routes[name].start()
                time.sleep(down_s)
            assert [] == pages()

            rule = f"-I INPUT -p udp --dport {RoutesConfig().port} -j DROP"
            subprocess.run(["ip", "netns", "exec", host, "iptables", *rule.split()], check=True)
            began = time.monotonic()
            assert "firewall-drops-tunnel" in {it["kind"] for it in daemon.ask("GET", "/v1/check")}
            config.write_text(f'{config.read_text()}acknowledged_findings = ["firewall-drops-tunnel"]\n')
            daemon.ask("POST", "/v1/reload")
            wait_until(pages, timeout_s=began + 180 - time.monotonic(), pause_s=1)
            print(f"paged after {time.monotonic() - began:.0f} s")  # noqa: T201 - for pytest -s
            assert ["packets-lost"] == pages() == [*{it["kind"] for it in daemon.ask("GET", "/v1/check")}]
