"""
Serves invented data of a large cluster, for tests of the web UI and for people who want to see it.

    PYTHONPATH=tests/lib python -m support.made_cluster SOCKET [NODES] [calm|cut|long]

Then `weaveipam --socket SOCKET ui` shows the web UI. The server has all routes that the web UI reads.
"""

from __future__ import annotations

import asyncio
import sys
import time
from dataclasses import dataclass, field
from random import Random
from typing import Any

from aiohttp import web

from ring.address import Family, Range, format_address, format_range, parse_range
from weaveipam.client.cluster_problems import combine

POOL_SIZE = 1 << 20
"""The size of the pool `pods`, a /12."""
FIRST = 10 << 24 | 32 << 16
CUT_S = 130.0
"""How many seconds ago the network partition began."""


@dataclass
class MadeCluster:
    """The documents of an invented cluster. Equal seeds give equal documents."""

    nodes: int = 300
    kind: str = "calm"
    """The scenario. `cut`: a third of the members do not respond. `long`: names have the maximum length."""
    rng: Random = field(default_factory=lambda: Random(1))
    began: float = field(default_factory=time.time)

    def __post_init__(self) -> None:
        self.names = [self._name(place) for place in range(self.nodes)]
        share = POOL_SIZE // self.nodes
        self.starts = [place * share for place in range(self.nodes)] + [POOL_SIZE]
        self.released: set[str] = set()
        """The addresses that `describe` no longer shows as in use."""
        self.problems: list[dict[str, Any]] = []
        """Further findings of `check`."""
        self.held: dict[str, asyncio.Event] = {}
        """The routes whose new requests wait, each until its event is set."""
        self.fills = [self.rng.betavariate(3, 4) for _ in self.names]

    def _name(self, place: int) -> str:
        if self.kind == "long":
            return (
                f"ip-10-0-{place >> 8}-{place & 255}.{'a-very-long-name-' * 3}x.eu-central-1.compute.internal"
            )
        return f"node-{place:03}"

    def is_silent(self, place: int) -> bool:
        """Whether a member is unreachable."""
        return self.kind == "cut" and place % 3 == 2

    def peer(self, place: int) -> dict[str, Any]:
        """The name and incarnation of a member."""
        return {"name": self.names[place], "incarnation": f"{place + 1:016x}"}

    def members(self) -> list[dict[str, Any]]:
        """Serves `/v1/members`."""
        now = time.time() - self.began
        return [
            {
                **self.peer(place),
                "endpoint": f"10.0.{place >> 8}.{place & 255}:6783",
                "state": "dead" if self.is_silent(place) else "alive",
                "seconds_in_state": now + (CUT_S if self.is_silent(place) else 86400.0 * (1 + place % 40)),
                "owned": self.starts[place + 1] - self.starts[place],
                "self": place == 0,
                "removed": False,
            }
            for place in range(self.nodes)
        ]

    def counts(self) -> dict[str, Any]:
        """Serves `/v1/cluster/pools`."""
        nodes = []
        for place in range(self.nodes):
            owned = self.starts[place + 1] - self.starts[place]
            used = int(owned * self.fills[place])
            part = {"owned": owned, "used": used, "cooling": used // 50, "free": owned - used - used // 50}
            if not self.is_silent(place):
                nodes.append({**self.peer(place), **part})
        sums = {name: sum(node[name] for node in nodes) for name in ("used", "cooling", "free")}
        silent = POOL_SIZE - sum(sums.values())
        row = {"name": "pods", "family": 4, "size": POOL_SIZE, **sums, "set_apart": 0, "nodes": nodes}
        pools = [{**row, "unreachable": silent}]
        for number in range(40 if self.nodes > 10 else 2):
            size = 256 << number % 5
            used = min(size, int(size * self.rng.random()))
            name = f"{'team-' * (12 if self.kind == 'long' else 1)}{number:02}"
            rest = {"used": used, "cooling": 0, "free": size - used, "set_apart": 0, "unreachable": 0}
            pools.append({"name": name, "family": 4, "size": size, **rest, "nodes": []})
        return {"pools": pools, "unanswered": self.unanswered()}

    def unanswered(self) -> list[dict[str, Any]]:
        """The unreachable members."""
        why = {"state": "dead", "seconds_in_state": CUT_S, "why": "it did not answer"}
        return [{**self.peer(place), **why} for place in range(self.nodes) if self.is_silent(place)]

    def events(self) -> dict[str, Any]:
        """Serves `/v1/events`."""
        at = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(self.began - CUT_S))
        kind = {"at": at, "level": "warning", "event": "member-dead"}
        events = [
            {"id": place, **kind, "text": f"{self.names[place]} is unreachable. It keeps its addresses."}
            for place in range(self.nodes)
            if self.is_silent(place)
        ]
        return {"events": events, "last": self.nodes}

    def pools(self) -> list[dict[str, Any]]:
        """Serves `/v1/pools` with the fields that the web UI reads."""
        shown = {"network": "default", "excluded": [], "reserved": [], "gateways": [], "disabled": False}
        ranges = {"pods": "10.32.0.0/12"}
        return [{"name": "pods", "ranges": [ranges["pods"]], "definition": {}, **shown}]

    def ring(self) -> list[dict[str, Any]]:
        """Serves `/v1/ring`."""
        return [
            {
                "family": 4,
                "range": format_range(
                    Family.V4, Range(FIRST + self.starts[place], FIRST + self.starts[place + 1])
                ),
                "owner": self.names[place],
            }
            for place in range(self.nodes)
        ]

    def allocations(self, text: str) -> dict[str, Any]:
        """Serves `/v1/cluster/allocations` for a range."""
        _, wanted = parse_range(text)
        found = []
        for address in range(max(wanted.start, FIRST), min(wanted.stop, FIRST + POOL_SIZE)):
            place = min((address - FIRST) // self.starts[1], self.nodes - 1)
            if address - FIRST - self.starts[place] < (self.starts[1]) * self.fills[place]:
                found.append(self._allocation(address, place))
        return {"allocations": found, "unanswered": []}

    def _allocation(self, address: int, place: int) -> dict[str, Any]:
        shown = format_address(Family.V4, address)
        return {
            "addresses": [{"address": shown, "range": shown, "pool": "pods"}],
            "key": f"{address:x}/eth0",
            "labels": {"namespace": "shop", "pod": f"web-{address & 4095}"},
            "node": self.names[place],
            "since": "2026-01-01T12:00:00Z",
        }

    def describe(self, address: str) -> dict[str, Any]:
        """Serves `/v1/cluster/describe/` for an address."""
        blank = {"why": "", "standby": [], "standby_count": 0, "interface": "", "assignment": ""}
        uses = [
            {
                **blank,
                "address": address,
                "pool": "pods",
                "users": [{"kind": "pod", "name": "{namespace}/{pod}".format(**allocation["labels"])}],
                "state": "in-use",
                "nodes": [allocation["node"]],
                "node_count": 1,
                "since": allocation["since"],
            }
            for allocation in self.allocations(address)["allocations"]
            if address not in self.released
        ]
        empty = dict.fromkeys(("matches", "facts", "earlier", "findings", "missing", "unanswered"), ())
        return {**empty, "subject": {"kind": "address", "name": address}, "addresses": uses, "more": False}

    def check(self) -> dict[str, Any]:
        """Serves `/v1/cluster/check`."""
        shown = {"state": "ready", "why_not_ready": "", "keys": ["777eb9"], "options": {}, "problems": []}
        members = [
            {**self.peer(place), "version": "0.1.0", **shown}
            for place in range(self.nodes)
            if not self.is_silent(place)
        ]
        check: Any = {"members": members, "unanswered": self.unanswered()}
        problems = [problem.document() for problem in combine(check, self.names[0])]
        return {**check, "problems": [*problems, *self.problems]}


def application(made: MadeCluster) -> web.Application:
    """A server for these documents."""
    counts = made.counts()
    idle = {"decisions": 0, "busy": False, "awaited": [], "detail": "", "fenced": [], "removed": []}
    electors = [made.peer(place) for place in range(min(made.nodes, 7))]
    documents = {
        "status": lambda _: {"name": made.names[0]},
        "members": lambda _: made.members(),
        "decisions": lambda _: {**idle, "electors": electors},
        "events": lambda request: {"events": [], "last": made.nodes} if request.query else made.events(),
        "pools": lambda _: made.pools(),
        "ring": lambda _: made.ring(),
        "cluster/pools": lambda _: counts,
        "cluster/check": lambda _: made.check(),
        "cluster/allocations": lambda request: made.allocations(request.query["range"]),
        "cluster/describe/{name:.+}": lambda request: made.describe(request.match_info["name"]),
    }

    def route(path: str, answer: Any) -> web.RouteDef:
        async def handle(request: web.Request) -> web.Response:
            if path in made.held:
                await made.held[path].wait()
            return web.json_response(answer(request))

        return web.get(f"/v1/{path}", handle)

    api = web.Application()
    api.add_routes(route(path, answer) for path, answer in documents.items())
    return api


async def _main(socket: str, nodes: str = "300", kind: str = "calm") -> None:
    runner = web.AppRunner(application(MadeCluster(int(nodes), kind)))
    await runner.setup()
    await web.UnixSite(runner, socket).start()
    await asyncio.Event().wait()


if __name__ == "__main__":
    asyncio.run(_main(*sys.argv[1:]))
