"""A real daemon that is a cluster by itself."""

from pathlib import Path

from simulations.testbeds.hosts.place import Place
from simulations.testbeds.hosts.processes import Daemon, DaemonPlan


def lone_daemon(directory: Path, *pools: str, config: Path | None = None) -> Daemon:
    """Starts daemon n1 on any free port, and waits until it has settled. Use it in `with`."""
    place = Place(bind="127.0.0.1:0", advertise="", namespace=None)
    daemon = Daemon(DaemonPlan(name="n1", directory=directory, place=place, pools=pools, config=config))
    daemon.start()
    try:
        wait_settled(daemon)
    except BaseException:
        daemon.close()
        raise
    return daemon


def wait_settled(daemon: Daemon) -> None:
    """Waits until a new daemon is ready and has made its first decision, which comes a moment later."""
    daemon.wait_ready()
    daemon.wait(lambda: bool(daemon.ask("GET", "/v1/decisions")["decisions"]), "past the first decision")
