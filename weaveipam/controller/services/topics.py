"""The topics that Services wait for."""

from __future__ import annotations

from ring.address import Family
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.services.sources import AddressSource, Subrange
from weaveipam.kube.workqueue import Topic

CATALOG = Topic("catalog")
"""A group or pool has changed. Every Service that waits has this topic too."""
NODES = Topic("nodes")
"""The addresses of the ready nodes have changed."""
RETRY = Topic("retry")
"""Some seconds have passed. The first Service of each topic with `in_turn` is woken at the same time."""


def free(source: AddressSource, family: Family, subrange: Subrange | None = None) -> Topic:
    """An address of a source is free, or of one of its ranges."""
    return Topic("free", (str(source), family, subrange and subrange.text), in_turn=True)


def address(ip: AddressRange) -> Topic:
    """The Services with an address have changed, or their ports."""
    return Topic("address", ip)


def sharing(key: str) -> Topic:
    """The Services with a sharing key have changed."""
    return Topic("sharing", key)


def namespace(name: str) -> Topic:
    """The labels of a namespace have changed."""
    return Topic("namespace", name)
