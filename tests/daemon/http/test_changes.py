"""The feed of pool changes, with a real daemon."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from support.lone_daemon import lone_daemon


@pytest.mark.slow
def test_a_client_gets_the_pools_that_have_changed(tmp_path: Path) -> None:
    """A client gets the changed pools, or all pools at first, after a restart, or for an invalid position."""
    with lone_daemon(tmp_path, "a=10.1.0.0/24", "b=10.2.0.0/24", "c=10.3.0.0/24") as daemon:

        def read(query: str) -> tuple[tuple[list[str], list[str], bool], Any]:
            answer = daemon.ask("GET", f"/v1/changes/pools{query}")
            assert ("ready", 1) == (answer["state"], answer["members_alive"])
            names = [pool["name"] for pool in answer["pools"]]
            return (names, answer["deleted"], answer["complete"]), f"?after={answer['last']}"

        found, start = read("?after=0")
        assert (["a", "b", "c"], [], True) == found == read("?after=x-y")[0]
        assert (([], [], False), start) == read("") == read(start)

        daemon.ask("PATCH", "/v1/pools/a", {"cooldown": 5})
        daemon.ask("DELETE", "/v1/pools/b")
        daemon.ask("POST", "/v1/pools", {"name": "d", "ranges": ["10.4.0.0/24"]})
        daemon.ask("POST", "/v1/allocations", {"key": "vm", "sticky": True})  # this needs an automatic pool
        found, later = read(start)
        assert (["a", "d"], ["b"], False) == found
        assert ([], [], False) == read(later)[0]

        daemon.terminate()
        daemon.start()
        daemon.wait_ready()
        assert (["a", "c", "d"], [], True) == read(later)[0]
