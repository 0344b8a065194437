"""The network namespaces of tests, which run in several processes at once."""

from pyroute2 import netns


def namespaces_of(pid: int) -> list[str]:
    """The network namespaces that the labs of a process have made, and that still exist."""
    return [name for name in netns.listnetns() if name.startswith(f"weaveipam-{pid}-")]
