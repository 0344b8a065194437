"""Pods that must keep their addresses towards some networks."""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial

from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.routed_cluster import RoutedCluster
from support.patience import PATIENCE_S
from support.situations.base import ONE_SEGMENT, Situation, eventually, namespace_of, routed_site, run

COMPANY, INTERNET = "192.168.7.1", "203.0.113.1"
"""Addresses of the router."""


def _connect_router(cluster: RoutedCluster) -> None:
    addresses = (f"ip address add {address} dev lo" for address in (COMPANY, INTERNET))
    run(cluster, "router", *addresses, "ip route add 10.32.0.0/24 via 172.30.0.1")


SITE = routed_site(ONE_SEGMENT, arguments=("--masquerade-except", "192.168.0.0/16"), prepare=_connect_router)


def _source_seen(cluster: RoutedCluster, namespace: str, target: str) -> str:
    """The source address of a new connection, as the router sees it."""
    with within(namespace_of(cluster, "router"), partial(socket.create_server, (target, 0))) as server:
        connect = partial(socket.create_connection, server.getsockname(), PATIENCE_S)
        with within(namespace, connect):
            connection, (source, _) = server.accept()
            connection.close()
    return str(source)


def _keeps_address_towards(*targets: str) -> Callable[[RoutedCluster], None]:
    def works(cluster: RoutedCluster) -> None:
        pod = cluster.add_pod("a")

        def trouble() -> str | None:
            seen = {
                target: _source_seen(cluster, pod.attachment.netns, target) for target in (COMPANY, INTERNET)
            }
            kept = tuple(target for target, source in seen.items() if source in pod.addresses)
            return None if kept == targets else f"the router sees {seen}"

        eventually(cluster, trouble)
        cluster.remove_pod(pod)

    return works


@contextmanager
def _pool_without_masquerading(cluster: RoutedCluster) -> Iterator[None]:
    daemon = cluster.daemons["b"]
    (pool,) = daemon.ask("GET", "/v1/pools")
    daemon.ask("PATCH", f"/v1/pools/{pool['name']}", {"masquerade": False})
    yield
    daemon.ask("PATCH", f"/v1/pools/{pool['name']}", {"masquerade": None})


ROWS = (
    Situation("network-without-masquerading", SITE, works=_keeps_address_towards(COMPANY)),
    Situation(
        "pool-without-masquerading",
        SITE,
        _pool_without_masquerading,
        _keeps_address_towards(COMPANY, INTERNET),
    ),
)
