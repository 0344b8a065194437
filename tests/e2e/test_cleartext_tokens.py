"""A real daemon accepts a token from another host only with TLS, unless both sides ask for clear text."""

from __future__ import annotations

import http.client
from contextlib import closing
from pathlib import Path

import pytest

import weaveipam
from simulations.testbeds.hosts.namespaces import Lab, why_unavailable
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.processes import Daemon, DaemonPlan

pytestmark = [
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.skipif(why_unavailable() is not None, reason=f"{why_unavailable()}"),
]

HOST = "172.30.0.11:6784"


def status_of(path: str) -> int:
    """The status of a request without a token."""
    with closing(http.client.HTTPConnection(HOST)) as connection:
        connection.request("GET", path, headers={"Accept": "text/html"})
        return connection.getresponse().status


@pytest.mark.parametrize("cleartext", [False, True])
def test_another_host_needs_tls_or_a_choice(tmp_path: Path, cleartext: bool) -> None:
    """Health checks, metrics and clients on the daemon's own host work in any case."""
    config = tmp_path / "config.toml"
    config.write_text(f'http = "0.0.0.0:6784"\nhttp_public = true\nhttp_cleartext = {str(cleartext).lower()}')
    with Lab() as lab:
        own, other = lab.add_host("a", "172.30.0.11/24"), lab.add_host("b", "172.30.0.12/24")
        with Daemon(
            DaemonPlan(name="a", directory=tmp_path / "a", place=lab.place("a"), config=config)
        ) as daemon:
            daemon.start()
            daemon.wait_ready()
            token = (tmp_path / "a" / "data" / "http.token").read_text()

            def list_pools(namespace: str, host: str) -> object:
                with weaveipam.Client(host=host, token=token) as client:
                    return within(namespace, client.pools)

            assert [200, 200] == [
                within(other, lambda: status_of("/healthz")),
                within(other, lambda: status_of("/metrics")),
            ]
            assert not list_pools(own, "127.0.0.1:6784")
            with pytest.raises(weaveipam.TlsError, match=f"use http://{HOST}"):
                list_pools(other, HOST)
            if cleartext:
                assert not list_pools(other, f"http://{HOST}")
            else:
                assert 403 == within(other, lambda: status_of("/"))
                with pytest.raises(weaveipam.ForbiddenError, match="without TLS"):
                    list_pools(other, f"http://{HOST}")
