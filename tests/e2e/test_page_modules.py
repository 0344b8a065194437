"""The calculations in the web UI's JavaScript modules, in a real browser."""

from __future__ import annotations

import json
from collections.abc import Sequence
from ipaddress import IPv4Address, IPv6Address, IPv6Network
from pathlib import Path
from random import Random
from typing import Any

import pytest

from support.browser import Page, chromium
from support.made_cluster import MadeCluster
from support.made_page import showing
from weaveipam.client.cluster_problems import combine
from weaveipam.daemon.events import EVENTS_MAX, ROUTINE

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(chromium() is None, reason="needs a browser: apt-get install chromium"),
]


async def call(page: Page, module: str, expression: str, argument: object) -> Any:
    """The value of an expression. `m` is a module, and `x` the argument."""
    return await page.evaluate(
        f"import('/ui/{module}.js').then(m => (x => {expression})({json.dumps(argument)}))"
    )


def addresses() -> list[str]:
    """Addresses of both families in Python's notation, with zeros at the start, middle and end."""
    chance = Random(5)
    words = [[chance.choice([0, 0, 1, 0xFFFF, chance.getrandbits(16)]) for _ in range(8)] for _ in range(300)]
    six = [IPv6Address(sum(word << 16 * place for place, word in enumerate(group))) for group in words]
    mapped = IPv6Network("::/80")  # some programs write the last 32 bits of these as an IPv4 address
    four = [IPv4Address(chance.getrandbits(32)) for _ in range(50)]
    return [str(address) for address in [*four, *six] if address not in mapped]


async def test_addresses_are_those_of_python(tmp_path: Path) -> None:
    """The web UI parses and formats addresses as Python does, and ranges as the API does."""
    ranges = [
        "10.0.0.0/8",
        "0.0.0.0/0",
        "10.0.0.3-10.0.0.9",
        "10.0.0.7",
        "::/0",
        "fd00::/64",
        "fd00::1-fd00::5",
    ]
    async with showing(MadeCluster(3), tmp_path) as page:
        texts = addresses()
        expression = "x.map(text => m.formatAddress(m.familyOf(text), m.parseAddress(text)))"
        assert texts == await call(page, "addresses", expression, texts)
        assert ranges == await call(
            page, "addresses", "x.map(text => m.formatRange(m.parseRange(text)))", ranges
        )
        short = "[...m.shortNames(x).values()]"
        for names, expected in (
            (["node-1", "node-10", "node-2"], ["1", "10", "2"]),
            (["a.example.org", "bb.example.org"], ["a", "bb"]),
            (["node", "node-1"], ["node", "node-1"]),
            (["only"], ["only"]),
        ):
            assert expected == await call(page, "words", short, names)


async def test_pools_for_names_are_recognised(tmp_path: Path) -> None:
    """The web UI recognizes the internal pool for names, but shows other fully reserved pools."""
    pools = [{"name": "names", "ranges": ["100::/64"]}, {"name": "kept", "ranges": ["fd00::/64"]}]
    counts = [{"name": pool["name"], "family": 6, "size": 2**64 - 1, "reserved": 2**64 - 1} for pool in pools]
    expression = "x[1].map(count => Object.assign(new m.Model(), {pools: x[0]}).isForNames(count))"
    async with showing(MadeCluster(3), tmp_path) as page:
        assert await call(page, "model", expression, [pools, counts]) == [True, False]


async def test_the_busiest_pool_opens_first(tmp_path: Path) -> None:
    """The map opens on the busiest pool, and stays there when another pool overtakes it."""
    rounds = [[{"name": "a", "used": used}, {"name": "b", "used": 5}] for used in (0, 9)]
    expression = "(model => x.map(counts => (model.setCounts(counts), model.poolOf({}).name)))(new m.Model())"
    async with showing(MadeCluster(3), tmp_path) as page:
        assert await call(page, "model", expression, rounds) == ["b", "b"]


async def test_shares_tell_members_apart(tmp_path: Path) -> None:
    """Percentages keep two decimals for tiny shares, and never round up to 100%."""
    shares = [[0, 10], [1, 10**6], [9, 10**4], [52, 10**4], [999, 1000], [5, 5]]
    async with showing(MadeCluster(3), tmp_path) as page:
        texts = await call(page, "words", "x.map(([part, whole]) => m.percent(part, whole))", shares)
    assert texts == ["0%", "<0.01%", "0.09%", "0.5%", "99%", "100%"]


async def test_ages_do_not_jump(tmp_path: Path) -> None:
    """A slow response does not make a member's state look younger, but a new state gets a new start time."""
    answers = [[10_000, 5.0], [12_500, 6.8], [14_000, 9.2], [16_000, 0.5]]
    setting = """(() => { const model = new m.Model(); return x.map(([now, age]) => {
      model.setMembers([{name: "a", incarnation: "1", seconds_in_state: age}], now);
      return model.begins.get("1"); }); })()"""
    async with showing(MadeCluster(3), tmp_path) as page:
        assert await call(page, "model", setting, answers) == [5000, 5000, 5000, 15_500]


async def test_the_ownership_chart_is_drawn_if_it_changes(tmp_path: Path) -> None:
    """The ownership chart is redrawn once the difference is visible, and immediately for a new owner."""
    drawing = """(() => {
      const past = new m.History(), colours = {}, box = document.querySelector("#history");
      const data = {parts: [{family: 4, start: 0n, stop: 256n, owner: "a"}],
        colourOf: () => "#000000", inkOn: () => "#ffffff", shortOf: name => name};
      const drawn = [];
      for (const [at, owner] of x) {
        data.parts = [{...data.parts[0], owner}];
        past.add("p 4", data.parts, at);
        past.show(data, colours, at);
        if (drawn.at(-1) !== box.firstChild) drawn.push(box.firstChild);
      }
      return drawn.length;
    })()"""
    async with showing(MadeCluster(3), tmp_path) as page:
        assert await call(page, "history", drawing, [[0, "a"], [100_000, "a"]]) == 2
        assert await call(page, "history", drawing, [[0, "a"], [100_000, "a"], [101_000, "a"]]) == 2
        assert await call(page, "history", drawing, [[0, "a"], [100_000, "a"], [110_000, "a"]]) == 3
        assert await call(page, "history", drawing, [[0, "a"], [100_000, "a"], [101_000, "b"]]) == 3


async def test_thousands_of_services_begin_with_their_problems(tmp_path: Path) -> None:
    """A long table shows only its first rows, problems first. The filter and a button reach the others."""

    def use(name: str, address: str | None, state: str) -> dict[str, Any]:
        users = [{"kind": "service", "name": name}]
        return {
            "address": address,
            "users": users,
            "state": state,
            "why": "<i>",
            "nodes": [],
            "node_count": 0,
        }

    uses = [use("late", None, "pending"), use("six", "fd00::1", "announced")]
    uses += [use(f"s{n}", f"10.0.{n >> 8}.{n & 255}", "announced") for n in range(1999)]
    uses += [use("idle", "10.0.9.0", "unannounced")]
    reading = """(() => {
      const button = document.querySelector("#more-services");
      button.replaceWith(button.cloneNode()); // without the listener of the page's own table
      const table = new m.Services(() => {});
      const cells = column => [...services.rows].map(row => row.cells[column]);
      const names = () => cells(1).map(cell => cell.textContent);
      const show = text => (table.show({name: "p", family: 4}, {addresses: x, missing: []}, text), names());
      const [filtered, first] = [show("S1998"), show("")];
      document.querySelector("#more-services").click();
      return [filtered, first.slice(0, 3), first.length, names().length, cells(3)[0].textContent];
    })()"""
    async with showing(MadeCluster(3), tmp_path) as page:
        shown = await call(page, "services", reading, uses)
    assert shown == [["s1998"], ["late", "idle", "s0"], 100, 2001, "pending <i>"]


def member(name: str, state: str = "alive", seconds: float = 1000.0) -> dict[str, Any]:
    """A member in `/v1/members`, with the fields that sentences need."""
    return {"name": name, "incarnation": name, "state": state, "seconds_in_state": seconds, "removed": False}


def report(name: str, **changes: object) -> dict[str, Any]:
    """A member in `/v1/cluster/check`."""
    ready = {"state": "ready", "why_not_ready": "", "version": "1.0", "keys": ["k"], "problems": []}
    return {"name": name, "options": {}, **ready, **changes}


def checked(*reports: dict[str, Any], counts: Sequence[Any] = (), for_services: str = "") -> dict[str, Any]:
    """The model with these reports and counts, after the daemon has combined them."""
    check: Any = {"members": reports, "unanswered": []}
    problems = [problem.document() for problem in combine(check, "a", counts, [for_services])]
    return {"check": {**check, "problems": problems}, "counts": counts}


IDLE = {"busy": False, "awaited": [], "detail": "", "fenced": []}
POOL = {"name": "p", "family": 4, "size": 100, "used": 10, "free": 90, "unreachable": 0}
FULL = {**POOL, "used": 100, "free": 0, "cooling": 0, "reserved": 0, "nodes": []}
REFUSED = {"kind": "requests-refused", "detail": "x", "causes": [{"kind": "pool-full", "subject": "p"}]}
STORIES: list[tuple[dict[str, Any], list[str]]] = [
    ({"members": [member("a")], "decisions": IDLE, "counts": [POOL]}, []),
    # Of two electors, only the first one has a quorum on its own.
    ({"members": [member("a")], "electors": [member("a"), member("b")]}, []),
    (
        {"members": [member("b")], "electors": [member("a"), member("b")]},
        ["bad No quorum: 1 of 2 electors reachable."],
    ),
    (
        {"members": [member("a"), member("b"), member("c", "dead", 200)]},
        ["bad c has been unreachable for 3 minutes."],
    ),
    (
        {"members": [*map(member, "abc"), member("d", "dead", 70), member("e", "suspect", 61)]},
        ["bad d and e became unreachable at the same time, 1 minute ago."],
    ),
    (
        {"members": [member("a"), member("b", "dead", 9), member("c", "dead", 9)]},
        [
            (
                "bad This node can reach only 1 of 3 members, including itself. "
                "It may be isolated by a network partition."
            ),
            "bad b and c became unreachable at the same time, 9 seconds ago.",
        ],
    ),
    (
        {
            "members": [member("a"), member("b"), member("c", "dead")],
            "decisions": {**IDLE, "fenced": [{"name": "c", "incarnation": "c"}], "awaited": ["b"]},
        },
        ["warn c is being removed. Waiting for b."],
    ),
    (
        {
            "members": [member("a"), {**member("c", "dead"), "closed": True}],
            "decisions": {**IDLE, "fenced": [member("c")], "closed": [member("c")]},
        },
        ["warn The removal of c is decided."],
    ),
    (
        {"members": [member("a"), member("b")], "unanswered": [{**member("b", "dead"), "earlier": True}]},
        ["warn An earlier identity of b was never removed."],
    ),
    (
        checked(report("a", state="leaving"), report("b", version="2.0")),
        [
            "warn a is leaving, and transferring its addresses to other nodes.",
            "news The members differ in version: 1.0 on a; 2.0 on b.",
        ],
    ),
    (
        {"counts": [POOL], "pools": [{"name": "p", "disabled": True}]},
        ["news Pool p is disabled. 10 addresses are still in use."],
    ),
    (
        {"check": {"members": [report("a"), report("b", state="joining", why_not_ready="is c running?")]}},
        ["warn b is not ready: is c running?"],
    ),
    (
        checked(report("a", routes={"vni": "87"}), report("b", routes={"vni": "1"}), report("c")),
        ["warn The members differ in routes.vni: 87 on a; 1 on b."],
    ),
    (
        checked(*(report(n, problems=[{"kind": "packets-lost", "detail": n}]) for n in "abcde")),
        ["bad a.", "bad b.", "bad c.", "bad 2 more like this."],
    ),
    (
        checked(report("a", problems=[REFUSED]), counts=[FULL]),
        ["bad Pool p has no free IPv4 address: 100 in use."],
    ),
    (checked(counts=[{**FULL, "size": 1, "used": 1}]), ["news Pool p has no free address."]),
    (checked(counts=[FULL], for_services="p"), ["news Pool p has no free address."]),
    ({"counts": [{**POOL, "used": 99, "free": 1}]}, ["warn Pool p is nearly full: 1 address is free."]),
]


async def test_the_cluster_is_told_in_sentences(tmp_path: Path) -> None:
    """The web UI summarizes removals, drains, partitions and full pools, the most serious first."""
    async with showing(MadeCluster(3), tmp_path) as page:
        for model, expected in STORIES:
            told = await call(page, "story", "m.sentences(x).map(s => `${s.level} ${s.text}`)", model)
            assert expected == told


async def test_equal_events_are_one(tmp_path: Path) -> None:
    """Simultaneous equal events of several members are one line. A later repeat is another line."""
    happened = [
        ("00:00:01", "member-dead", "a is away."),
        ("00:00:02", "decided", "Pool p was created."),
        ("00:00:03", "member-dead", "b is away."),
        ("00:00:04", "member-dead", "a is away."),
        ("00:01:00", "member-dead", "c is away."),
    ]
    events = [{"at": f"2026-01-01T{clock}Z", "event": event, "text": text} for clock, event, text in happened]
    async with showing(MadeCluster(3), tmp_path) as page:
        texts = await call(page, "events", "m.daemonEvents(x).map(event => event.text)", events)
    assert texts == [
        "a is away. This also applies to b.",
        "Pool p was created.",
        "a is away.",
        "c is away.",
    ]


async def test_routine_events_displace_no_others(tmp_path: Path) -> None:
    """The web UI folds routine events, so an earlier event stays however many of them arrive."""
    adding = """(() => { const events = new m.Events(), at = "2026-01-01T00:00:00Z";
      events.add([{at, event: "member-dead", text: "c is away."}]);
      for (const event of x.routine) events.add(Array.from({length: x.each}, (_, id) => ({id, at, event})));
      return [...document.querySelectorAll("#events span, #routine summary")].map(line => line.innerText);
    })()"""
    async with showing(MadeCluster(3), tmp_path) as page:
        folded = await call(page, "events", "m.ROUTINE.flatMap(kind => kind.events)", None)
        lines = await call(page, "events", adding, {"routine": folded, "each": 2 * EVENTS_MAX})
    assert set(folded) == ROUTINE
    expected = ["1,000 transfers", "1,000 expired allocations", "c is away."]
    assert expected == [line.partition(" since ")[0] for line in lines]


async def test_a_busy_pool_is_few_events(tmp_path: Path) -> None:
    """Addresses in transfer are not reported as unreachable, and a threshold crossed often is one line."""
    counts = [{**POOL, "used": 79}, {**POOL, "used": 80, "unreachable": 1}] * 3
    counting = """(() => { const events = new m.Events();
      for (const pool of x) events.count([pool], []);
      return events.filled.map(event => event.text);
    })()"""
    async with showing(MadeCluster(3), tmp_path) as page:
        assert await call(page, "events", counting, counts) == ["Pool p is 80% full."]
