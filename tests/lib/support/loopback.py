"""Addresses on loopback for real daemons."""

import os

from simulations.testbeds.hosts.place import Place


def own_host(network: int) -> str:
    """An address in 127.NETWORK.0.0/16 that only this process uses."""
    high, low = divmod(os.getpid() % 65536, 256)
    return f"127.{network}.{high}.{low}"


def own_place() -> Place:
    """Returns a loopback `Place` that only this process uses, for one daemon at a time."""
    endpoint = f"{own_host(85)}:6783"
    return Place(bind=endpoint, advertise=endpoint, namespace=None)
