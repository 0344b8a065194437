"""Serves the Prometheus metrics and the health endpoint of `weaveipam netbox sync`."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractAsyncContextManager

from aiohttp import web
from prometheus_client import CONTENT_TYPE_LATEST, generate_latest
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from weaveipam.integrations.netbox.main import Synchronizer
from weaveipam.system.http_server import listening


class _Metrics(Collector):
    def __init__(self, synchronizer: Synchronizer) -> None:
        self._synchronizer = synchronizer

    def collect(self) -> Iterator[Metric]:
        mirror = self._synchronizer.mirror
        yield GaugeMetricFamily("weaveipam_netbox_backlog", "Records to be written.", len(mirror.backlog()))
        yield GaugeMetricFamily(
            "weaveipam_netbox_blocked",
            "Records that NetBox rejected or that conflict.",
            len(mirror.blocked()),
        )
        problems = GaugeMetricFamily(
            "weaveipam_netbox_problems", "Problems in the last sync round.", labels=["part"]
        )
        for part, messages in self._synchronizer.problems.items():
            problems.add_metric([part], len(messages))
        yield problems
        written = CounterMetricFamily("weaveipam_netbox_written", "Records written.", labels=["change"])
        for change, count in mirror.written.items():
            written.add_metric([change], count)
        yield written


def serve_metrics(synchronizer: Synchronizer, host: str, port: int) -> AbstractAsyncContextManager[int]:
    """
    Returns a context manager that serves `GET /metrics` and `GET /healthz`, and yields the port.

    If `port` is 0, a free port is chosen.
    """

    async def metrics(_request: web.Request) -> web.Response:
        body = generate_latest(_Metrics(synchronizer))
        return web.Response(body=body, headers={"Content-Type": CONTENT_TYPE_LATEST})

    async def healthz(_request: web.Request) -> web.Response:
        # Always 200, because a restart does not help while NetBox is down.
        backlog = len(synchronizer.mirror.backlog())
        return web.json_response({"backlog": backlog, "problems": synchronizer.problems})

    application = web.Application()
    application.add_routes([web.get("/metrics", metrics), web.get("/healthz", healthz)])
    return listening(application, host or None, port)
