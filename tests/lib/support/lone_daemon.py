"""A real daemon that is a cluster by itself."""

from pathlib import Path

from simulations.testbeds.hosts.place import Place
from simulations.testbeds.hosts.processes import Daemon, DaemonPlan


def lone_daemon(directory: Path, *pools: str, config: Path | None = None) -> Daemon:
    """Starts daemon n1 on a port that the kernel chooses, and waits until it is ready. Use it in `with`."""
    place = Place(bind="127.0.0.1:0", advertise="", namespace=None)
    daemon = Daemon(DaemonPlan(name="n1", directory=directory, place=place, pools=pools, config=config))
    daemon.start()
    try:
        daemon.wait_ready()
    except BaseException:
        daemon.close()
        raise
    return daemon
