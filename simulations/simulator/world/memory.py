"""
Snapshots of a node's memory.

`copy.deepcopy` cannot copy a node, because its components hold closures. But a node is deterministic, so
repeating its inputs builds an exact copy.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from copy import copy
from dataclasses import dataclass, replace
from functools import partial
from random import Random

from ring.ring import Peer
from weaveipam.core.node.node import Node
from weaveipam.core.protocol.effects import Effect
from weaveipam.core.protocol.records import Record
from weaveipam.core.protocol.requests import Request
from weaveipam.core.protocol.values import Endpoint
from weaveipam.core.settings import NodeSettings


class RecordedNode(Node):
    """A node that records its inputs, so that it can take snapshots. Create it with `record`."""

    _recreate: Callable[[], RecordedNode]
    _entropy: Random
    _inputs: list[Callable[[RecordedNode], object]]

    @classmethod
    def record(
        cls, identity: Peer, settings: NodeSettings, rng: Random, records: Iterable[Record], now: float
    ) -> RecordedNode:
        """Creates a node like `Node.restore`."""
        records, entropy = tuple(records), Random(settings.session)
        node = cls.restore(identity, replace(settings, entropy=entropy), copy(rng), records, now)
        assert isinstance(node, RecordedNode)
        node.begin_recording(partial(cls.record, identity, settings, rng, records, now), entropy)
        return node

    def begin_recording(self, recreate: Callable[[], RecordedNode], entropy: Random) -> None:
        """Completes a new node. `recreate` returns a node with the same initial state."""
        self._recreate, self._entropy, self._inputs = recreate, entropy, []

    def snapshot(self) -> Memory:
        """Returns a snapshot of the node as it is now."""
        return Memory(self._recreate, tuple(self._inputs))

    def reseed(self, seed: str) -> None:
        """Reseeds `NodeSettings.entropy`, as the kernel does after a revert."""
        self._inputs.append(lambda node: node.reseed(seed))
        self._entropy.seed(seed)

    def receive(self, packet: bytes, source: Endpoint, now: float) -> tuple[Effect, ...]:
        self._inputs.append(lambda node: node.receive(packet, source, now))
        return super().receive(packet, source, now)

    def request(self, request_id: int, request: Request, now: float) -> tuple[Effect, ...]:
        self._inputs.append(lambda node: node.request(request_id, request, now))
        return super().request(request_id, request, now)

    def cancel(self, request_id: int, now: float) -> tuple[Effect, ...]:
        self._inputs.append(lambda node: node.cancel(request_id, now))
        return super().cancel(request_id, now)

    def wake(self, now: float) -> tuple[Effect, ...]:
        self._inputs.append(lambda node: node.wake(now))
        return super().wake(now)


@dataclass(frozen=True, slots=True)
class Memory:
    """A snapshot of a node's memory."""

    create: Callable[[], RecordedNode]
    inputs: tuple[Callable[[RecordedNode], object], ...]

    def resume(self, seed: str) -> RecordedNode:
        """Returns the node as it was at the snapshot, but with its entropy reseeded from `seed`."""
        node = self.create()
        for repeat in self.inputs:
            repeat(node)
        node.reseed(seed)
        return node
