"""Addresses on loopback for real daemons."""

import os

from simulations.testbeds.hosts.place import Place


def own_place() -> Place:
    """A place that only this process uses, for one daemon at a time."""
    high, low = divmod(os.getpid() % 65536, 256)
    endpoint = f"127.85.{high}.{low}:6783"
    return Place(bind=endpoint, advertise=endpoint, namespace=None)
