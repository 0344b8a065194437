"""The table of routes."""

from __future__ import annotations

from pathlib import Path

import pytest

from simulations.testbeds.hosts.processes import HttpError
from support.lone_daemon import lone_daemon
from weaveipam.daemon.http.fields import parse_query
from weaveipam.daemon.http.operations import OPERATIONS
from weaveipam.daemon.http.parameters import WAIT_FOR_CHANGE, WAIT_FOR_MEMBERS
from weaveipam.errors import RequestError


@pytest.mark.parametrize("name", ["members", "news"])
def test_a_parameter_is_checked_as_described(name: str) -> None:
    """A parameter is validated with the default and the limit that its schema documents."""
    form = {"members": WAIT_FOR_MEMBERS, "news": WAIT_FOR_CHANGE}
    default, most = form[name].schema["default"], form[name].schema["maximum"]

    assert (default, most) == (parse_query([], form)[name], parse_query([(name, str(most))], form)[name])
    with pytest.raises(RequestError, match=f"{name}: expected 0 to {most} seconds"):
        parse_query([(name, str(most + 1))], form)[name]


@pytest.mark.slow
def test_the_daemon_has_each_route(tmp_path: Path) -> None:
    """Each row of the table has a handler, which refuses an unknown parameter and names the known ones."""
    with lone_daemon(tmp_path, "pods=10.32.0.0/24") as daemon:
        for operation in OPERATIONS.values():
            path = operation.path.replace(":.+", "").format_map(dict.fromkeys(operation.variables, "x"))
            if operation.is_public:
                assert daemon.ask(operation.method, f"{path}?other=1")
                continue
            with pytest.raises(HttpError, match="other: unknown parameter") as refused:
                daemon.ask(operation.method, f"{path}?other=1")
            assert ", ".join(operation.query) in refused.value.problem["detail"]
