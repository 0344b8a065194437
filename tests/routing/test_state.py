"""The state that the routes process reports to other programs on its host."""

from __future__ import annotations

from pathlib import Path

from weaveipam.config.options import ROUTES_SOCKET_NAME
from weaveipam.routing.state import HEARTBEAT_NAME, State, StateFile, read_state


def test_a_state_counts_while_its_process_runs(tmp_path: Path) -> None:
    """The state is valid while its process runs. No other process can have the file meanwhile."""
    socket = str(tmp_path / "api.sock")
    assert not read_state(socket).ready

    running, late = StateFile(socket), StateFile(socket)
    assert running.lock()
    running.publish(State(ready=False, detail="a rather long sentence"))
    state = State(ready=True, detail="all", prefixes=("10.32.0.0/12",), unrouted={"hosts": "hosts have it"})
    running.publish(state)

    assert read_state(socket) == state
    assert not late.lock()

    running.close()
    assert not read_state(socket).ready
    assert late.lock()
    assert not read_state(socket).ready, "it has said nothing yet"
    late.close()


def test_the_heartbeat_ends_with_the_socket(tmp_path: Path) -> None:
    """Neither systemd nor the kubelet gets a heartbeat from a process whose socket was deleted."""
    state, beats = StateFile(str(tmp_path / "api.sock")), list[str]()
    assert state.lock()
    (tmp_path / ROUTES_SOCKET_NAME).touch()
    state.beat(lambda: beats.append("before"))
    (tmp_path / HEARTBEAT_NAME).unlink()

    (tmp_path / ROUTES_SOCKET_NAME).unlink()
    state.beat(lambda: beats.append("after"))
    state.close()
    assert (["before"], False) == (beats, (tmp_path / HEARTBEAT_NAME).exists())
