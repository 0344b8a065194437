"""
The work queue topics (events) that a Service can wait for.

A Service that cannot be served now does not poll. Its reconciliation returns the topics that could change the
outcome, and the queue reconciles it again when one of them is woken. A *source* is a ServiceGroup or a pool.
"""

from __future__ import annotations

from ring.address import Family
from weaveipam.controller.free_list import AddressRange
from weaveipam.controller.services.sources import AddressSource, Subrange
from weaveipam.kube.workqueue import Topic

CATALOG = Topic("catalog")
"""Woken when a group or pool changes. Every waiting Service also waits for this topic."""
NODES = Topic("nodes")
"""Woken when the addresses of the ready nodes change."""
RETRY = Topic("retry")
"""
Woken every few seconds, for obstacles whose end triggers no other topic.

As a safety net, each `in_turn` topic is woken at the same time, which retries its first waiting Service.
"""


def free(source: AddressSource, family: Family, subrange: Subrange | None = None) -> Topic:
    """Returns the topic that is woken when an address becomes free in a source, or in one of its ranges."""
    return Topic("free", (str(source), family, subrange and subrange.text), in_turn=True)


def address(ip: AddressRange) -> Topic:
    """Returns the topic that is woken when the users of an address, or their ports, change."""
    return Topic("address", ip)


def sharing(key: str) -> Topic:
    """Returns the topic that is woken when the Services with a sharing key change."""
    return Topic("sharing", key)


def namespace(name: str) -> Topic:
    """Returns the topic that is woken when the labels of a namespace change."""
    return Topic("namespace", name)
