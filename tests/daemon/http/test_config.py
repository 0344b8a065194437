"""The routes for the configuration, on a real unix socket, with a double for the node."""

from __future__ import annotations

import socket
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from ring.ring import Peer
from weaveipam.config.config import Config, load
from weaveipam.config.pools import parse_pool
from weaveipam.config.toml_writer import toml_text
from weaveipam.core.protocol.requests import Request, Response
from weaveipam.core.protocol.requests.pools import ChangePool, GetPools, PoolChanged, PoolList, PoolUse
from weaveipam.core.protocol.requests.settings import SetJoin
from weaveipam.core.protocol.requests.status import GetStatus, Status
from weaveipam.daemon.http.application import application, serve
from weaveipam.daemon.keyring import KeyringEditor
from weaveipam.daemon.reload import Reloader

PEER = Peer("n1", 1)
P = {"name": "p", "ranges": ["10.0.0.0/24"]}


@dataclass
class Daemon:
    """A member of a cluster with one pool, and its next configuration."""

    file: Path
    """Has its pools."""
    formed: bool = True
    said: dict[str, Any] = field(default_factory=dict)
    waits: list[float] = field(default_factory=list)

    async def ask(self, request: Request) -> Response:
        """Applies every change immediately."""
        match request:
            case GetPools():
                return PoolList((PoolUse(parse_pool(P), 254, 254, 0, 0, 0),))
            case ChangePool():
                self.waits.append(request.wait_s)
                return PoolChanged(request.wanted)
        assert isinstance(request, GetStatus | SetJoin)
        cluster = "1" * 16 if self.formed else ""
        return Status(PEER, self.formed, "ready", "", cluster, 1, 1, (), 0, 0, (), "1")

    def read(self) -> Config:
        """The next configuration: pools in the file, and all other options as flags."""
        self.file.write_text(toml_text({}, self.said.get("pool", []), ""))
        flags = {**self.said, "pool": None}
        return load(flags, {"WEAVEIPAM_BIND": "127.0.0.1:1"}, self.file, host_name="host")


@pytest.fixture
async def daemon(tmp_path: Path) -> Daemon:
    """A daemon with only the options that it needs to listen."""
    return Daemon(tmp_path / "config.toml")


@pytest.fixture
async def client(daemon: Daemon, tmp_path: Path) -> AsyncIterator[aiohttp.ClientSession]:
    """An HTTP client of the served API."""
    listening = socket.socket(socket.AF_UNIX)
    listening.bind(str(tmp_path / "api.sock"))
    reloader = Reloader(
        daemon.read(), daemon.read, daemon.ask, KeyringEditor(None, daemon.ask), lambda _: None
    )
    runner = await serve(application(daemon.ask, _metrics, reloader=reloader), [listening])
    connector = aiohttp.UnixConnector(str(tmp_path / "api.sock"))
    async with aiohttp.ClientSession("http://daemon", connector=connector) as session:
        yield session
    await runner.cleanup()


async def _metrics() -> bytes:
    return b""


async def test_the_running_configuration_is_shown(daemon: Daemon, client: aiohttp.ClientSession) -> None:
    """The running configuration shows each option's value and source, and the cluster's current pools."""
    async with client.get("/v1/config") as response:
        shown = await response.json()
    assert {"formed": True, "pools": [P], "restart": []} == {
        key: shown[key] for key in shown if key != "options"
    }
    assert {"value": "127.0.0.1:1", "source": "environment", "where": "$WEAVEIPAM_BIND"} == shown["options"][
        "bind"
    ]
    assert {"value": "host", "source": "default", "where": ""} == shown["options"]["name"]

    daemon.formed = False
    async with client.get("/v1/config") as response:
        shown = await response.json()
    assert (False, []) == (shown["formed"], shown["pools"])


async def test_a_reload_returns_its_changes(daemon: Daemon, client: aiohttp.ClientSession) -> None:
    """A reload returns its changes, and waits for the members as long as the request specifies."""
    q = {"name": "q", "ranges": ["10.1.0.0/24"]}
    daemon.said = {"pool": [P, q], "log_level": "debug", "preset": "wan"}
    async with client.post("/v1/reload?wait=3000") as response:
        done = await response.json()

    pools = [
        {"name": "p", "outcome": "unchanged", "detail": ""},
        {"name": "q", "outcome": "created", "detail": ""},
    ]
    assert {"applied": ["log_level"], "restart": ["preset"], "pools": pools} == done
    assert [2000 < wait_s <= 3000 for wait_s in daemon.waits] == [True, True]  # p is confirmed, q is created
    async with client.get("/v1/config") as response:
        assert ["preset"] == (await response.json())["restart"]


async def test_a_dry_run_changes_nothing(daemon: Daemon, client: aiohttp.ClientSession) -> None:
    """A dry run changes nothing, and responds like a reload with each setting that would change."""
    daemon.said = {"pool": [{**P, "limit": 7}], "log_level": "debug"}
    async with client.post("/v1/reload?dry_run=true") as response:
        done = await response.json()

    changes = [{"key": "limit", "before": None, "after": 7}]
    pools = [{"name": "p", "outcome": "changed", "detail": "", "changes": changes}]
    options = [{"key": "log_level", "before": "info", "after": "debug"}]
    assert {
        "dry_run": True,
        "applied": ["log_level"],
        "restart": [],
        "pools": pools,
        "options": options,
    } == done
    assert [] == daemon.waits
    async with client.get("/v1/config") as response:
        assert "info" == (await response.json())["options"]["log_level"]["value"]


async def test_a_wrong_configuration_lists_all_errors(daemon: Daemon, client: aiohttp.ClientSession) -> None:
    """An invalid configuration produces one problem document with a sentence for each error."""
    daemon.said = {"pool": [{**P, "limit": 0, "order": "x"}], "log_level": "loud"}
    async with client.post("/v1/reload") as response:
        problem = await response.json()

    assert (400, "invalid", 3) == (response.status, problem["type"], len(problem["errors"]))
    assert "; ".join(problem["errors"]) == problem["detail"]
    assert [] == daemon.waits


@pytest.mark.parametrize("wait", ["x", "-1", "nan", "1e9"])
async def test_wait_is_checked(wait: str, client: aiohttp.ClientSession) -> None:
    """The `wait` parameter must be a number of seconds, up to one day."""
    async with client.post(f"/v1/reload?wait={wait}") as response:
        assert 400 == response.status
        assert "wait: expected" in (await response.json())["detail"]
