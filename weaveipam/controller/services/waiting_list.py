"""
Which Services wait for what.  Without I/O.

A topic is a tuple. Those that begin with a word in `QUEUES` are about something that one Service uses up, so
their Services are called one after the other, until one of them has to wait again.

| topic | news |
| --- | --- |
| `free`, source, family, and perhaps one range | an address is free |
| `manager`, group | the manager can be asked |
| `trouble`, group | the manager has stopped working |
| `full`, group, request | the manager may have a free address |
| `address`, address | its Services or their ports have changed |
| `sharing`, key | the Services with this sharing key have changed |
| `namespace`, name | its labels have changed |
| `nodes` | the networks of the nodes have changed |
| `catalog` | a group or pool has changed. This calls the Services of all topics |
| `retry` | some seconds have passed |
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Hashable, Iterable

from weaveipam.controller.reconciler import Key

QUEUES = ("free", "manager", "full")
CATALOG = ("catalog",)
NODES = ("nodes",)
RETRY = ("retry",)


class Waiting:
    """Calls Services when there is news for them."""

    def __init__(self, again: Callable[[Key], None]) -> None:
        """`again` has a Service handled soon."""
        self._again = again
        self._keys: dict[Hashable, OrderedDict[Key, None]] = {}
        self._topics: dict[Key, tuple[Hashable, ...]] = {}

    def wait(self, key: Key, topics: Iterable[Hashable]) -> None:
        """Replaces the topics of a Service. It keeps its place in the queues that it stays in."""
        before, now = self._topics.pop(key, ()), tuple(dict.fromkeys(topics))
        if now:
            self._topics[key] = now
        for topic in now:
            self._keys.setdefault(topic, OrderedDict()).setdefault(key)
        for topic in (topic for topic in before if topic not in now):
            del self._keys[topic][key]
            if not self._keys[topic]:
                del self._keys[topic]
            elif _is_queue(topic):
                self.wake(topic)

    def wake(self, topic: Hashable) -> None:
        """Calls the first Service of a queue, or all Services of another topic."""
        for key in self._keys.get(topic, ()):
            self._again(key)
            if _is_queue(topic):
                return

    def add(self, key: Key, topics: Iterable[Hashable]) -> None:
        """Adds to the topics of a Service."""
        self.wait(key, (*self._topics.get(key, ()), *topics))

    def retry(self, start: tuple[str, ...] = ()) -> None:
        """Wakes the queues and `RETRY`, as far as their topics begin with `start`."""
        for topic in self._keys:
            if isinstance(topic, tuple) and topic[: len(start)] == start and topic[0] in (*QUEUES, *RETRY):
                self.wake(topic)

    def needs_addresses(self, ips: Iterable[Hashable]) -> bool:
        """Whether a Service waits for one of these addresses, or for any."""
        is_any = any(isinstance(topic, tuple) and topic[0] == "free" for topic in self._keys)
        return is_any or any(("address", ip) in self._keys for ip in ips)

    def wake_all(self) -> None:
        """Calls all Services that wait, those that have waited longest first."""
        for keys in self._keys.values():
            for key in keys:
                self._again(key)


def _is_queue(topic: Hashable) -> bool:
    return isinstance(topic, tuple) and topic[0] in QUEUES
