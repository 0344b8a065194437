"""Reloading the configuration of a running daemon, with a double for the node."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from ring.ring import Peer
from weaveipam.config.config import Config, load
from weaveipam.config.pool_patch import apply_patch
from weaveipam.config.pools import parse_pool
from weaveipam.config.reload_plan import Difference, PoolOutcome
from weaveipam.config.toml_writer import toml_text
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.keyring import Key, KeyRing
from weaveipam.core.protocol.requests import Reason, Refusal, Request, Response
from weaveipam.core.protocol.requests.pools import (
    ChangeNetwork,
    ChangePool,
    GetPools,
    NetworkChanged,
    PoolChanged,
    PoolList,
    PoolUse,
)
from weaveipam.core.protocol.requests.settings import (
    GetKeyring,
    Keyring,
    KeyView,
    SetInit,
    SetJoin,
    SetKeyring,
)
from weaveipam.core.protocol.requests.status import GetStatus, Status
from weaveipam.core.protocol.values import Pool
from weaveipam.daemon.keyring import KeyringEditor, KeyringFile
from weaveipam.daemon.reload import Reloaded, Reloader
from weaveipam.errors import ConfigError

PEER = Peer("n1", 1)
OLD, NEW = Key(bytes(range(16))), Key(bytes(range(32)))
P = {"name": "p", "ranges": ["10.0.0.0/24"]}


@dataclass
class Node:
    """A node with pools and keys. It refuses pools called `no` at once, and `late` after a wait."""

    pools: dict[str, Pool] = field(default_factory=dict)
    formed: bool = True
    ring: KeyRing = field(default_factory=lambda: KeyRing((OLD,)))
    asked: list[Request] = field(default_factory=list)
    refuses: bool = False
    """Whether all changes of pools are refused."""

    async def ask(self, request: Request) -> Response:
        """Returns a response after a short delay."""
        await asyncio.sleep(0)
        match request:
            case GetStatus() | SetJoin() | SetInit():
                self.asked += [] if isinstance(request, GetStatus) else [request]
                cluster = "1" * 16 if self.formed else ""
                return Status(PEER, self.formed, "ready", "", cluster, 1, 1, (), 0, 0, (), "1")
            case GetPools():
                return PoolList(tuple(PoolUse(pool, 256, 256, 0, 0, 0) for pool in self.pools.values()))
            case GetKeyring():
                return Keyring(tuple(KeyView(key.id, used=False, members=()) for key in self.ring.keys))
            case SetKeyring():
                self.ring = request.ring
                return await self.ask(GetKeyring())
            case ChangeNetwork():
                self.asked.append(request)
                return NetworkChanged(request.name, request.exists)
            case ChangePool() if self.refuses:
                return Refusal(Reason.NOT_READY, "not done: waiting for b")
            case ChangePool(name="late" | "no"):
                await asyncio.sleep(request.wait_s + 0.05 if request.name == "late" else 0)
                return Refusal(Reason.NOT_READY, "not done: waiting for b")
            case ChangePool(beside=beside) if any(pool.name == "no" for pool in beside):
                return Refusal(Reason.CONFLICT, "no")
            case ChangePool(wanted=Pool() as wanted):
                self.asked.append(request)
                self.pools |= {pool.name: pool for pool in (wanted, *request.beside)}
                return PoolChanged(wanted)
        raise AssertionError(request)


class Place:
    """A reloader that reads the configuration in `said`, and records its reports."""

    def __init__(self, directory: Path, **said: object) -> None:
        self.node = Node()
        self.keys = directory / "keys"
        self.file = directory / "config.toml"
        KeyringFile(self.keys).write(self.node.ring)
        self.said: dict[str, Any] = {"keyring": str(self.keys), **said}
        self.flags: tuple[str, ...] = ()
        self.reports: list[Report] = []
        editor = KeyringEditor(KeyringFile(self.keys), self.node.ask)
        self.reloader = Reloader(self.read(), self.read, self.node.ask, editor, self.reports.append)

    def read(self) -> Config:
        """The present configuration: pools are in the file, and all other options are flags."""
        self.file.write_text(toml_text({}, self.said.get("pool", []), ""))
        return load({**self.said, "pool": self.flags}, {}, self.file, host_name="host")

    def told(self) -> list[tuple[str, dict[str, str | int]]]:
        """The reported events and their fields."""
        return [(report.event, dict(report.fields)) for report in self.reports]


@pytest.fixture
def place(tmp_path: Path) -> Place:
    """A daemon with one pool."""
    made = Place(tmp_path)
    made.node.pools["p"] = parse_pool(P)
    return made


async def test_what_can_be_taken_over_is(place: Place) -> None:
    """Options, keys and pools are applied. One log line has them, and the options that need a restart."""
    changed: list[Config] = []
    place.reloader.on_change = changed.append
    place.said |= {"join": ("b:1",), "log_level": "debug", "preset": "wan"}
    place.said["pool"] = [{**P, "manual": True}, {"name": "no", "ranges": ["10.1.0.0/24"]}]
    KeyringFile(place.keys).write(KeyRing((NEW, OLD)))

    done = await place.reloader.reload()

    refused = PoolOutcome("no", "refused", "not-ready: not done: waiting for b")
    assert (
        Reloaded(("join", "log_level", "keyring"), ("preset",), (refused, PoolOutcome("p", "changed")))
        == done
    )
    assert [place.reloader.running] == changed
    running = place.reloader.running
    assert ("debug", "lan", place.read().join) == (running.log_level, running.preset, running.join)
    assert KeyRing((NEW, OLD)) == place.node.ring
    assert [SetJoin(running.join)] == place.node.asked[:1]
    assert ("preset",) == place.reloader.restart
    line = {"applied": "join,log_level,keyring", "restart": "preset", "changed": "p", "refused": "no"}
    assert [("pool-not-reloaded", {"pool": "no", "why": refused.detail}), ("reloaded", line)] == place.told()


async def test_seeds_can_be_corrected_while_there_is_no_cluster(place: Place) -> None:
    """A daemon that waits for a wrong seed gets the right seeds and endpoints."""
    place.node.formed = False
    place.said |= {"join": ("b:1",), "init": "seeds=host,b"}

    done = await place.reloader.reload()

    assert isinstance(done, Reloaded)
    assert (("join", "init"), ()) == (done.applied, done.restart)
    assert [SetJoin(place.read().join), SetInit(("b", "host"))] == place.node.asked
    assert ("b", "host") == place.reloader.running.init.seeds


async def test_warnings_are_logged(place: Place) -> None:
    """Warnings do not prevent the reload."""
    place.file.write_text("")
    read = load({"keyring": str(place.keys)}, {}, place.file, host_name="host")
    editor = KeyringEditor(KeyringFile(place.keys), place.node.ask)
    await Reloader(place.read(), lambda: read, place.node.ask, editor, place.reports.append).reload()

    (warned, fields), (done, _) = place.told()
    assert ("config-warning", "reloaded") == (warned, done)
    assert f"{place.file} sets no option" in str(fields["detail"])


async def test_the_same_again_changes_nothing(place: Place) -> None:
    """Reloading an unchanged configuration changes nothing, even with two concurrent reloads."""
    place.said |= {"pool": [P, {"name": "q", "ranges": ["10.1.0.0/24"]}], "log_level": "error"}

    first, second = await asyncio.gather(place.reloader.reload(), place.reloader.reload())

    assert isinstance(first, Reloaded)
    assert isinstance(second, Reloaded)
    assert (PoolOutcome("p", "unchanged"), PoolOutcome("q", "created")) == first.pools
    assert (PoolOutcome("p", "unchanged"), PoolOutcome("q", "unchanged")) == second.pools
    assert (("log_level",), ()) == (first.applied, second.applied)


async def test_a_new_pool_brings_its_network_along(place: Place) -> None:
    """If a pool in the file is the first of its network, the network is created before it."""
    place.said["pool"] = [P, {"name": "q", "ranges": ["10.1.0.0/24"], "network": "red"}]

    done = await place.reloader.reload()

    assert isinstance(done, Reloaded)
    assert (PoolOutcome("p", "unchanged"), PoolOutcome("q", "created")) == done.pools
    asked = [request for request in place.node.asked if isinstance(request, ChangeNetwork | ChangePool)]
    assert ["p", "red", "q"] == [request.name for request in asked]  # the first one only confirms p


@pytest.mark.parametrize(("last", "decisions"), [("r", [3, 1]), ("no", [1, 1, 1])])
async def test_new_pools_are_made_together(place: Place, last: str, decisions: list[int]) -> None:
    """One decision creates all new pools. If one of them is impossible, the others are created one by one."""
    place.said["pool"] = [{**P, "manual": True}] + [
        {"name": name, "ranges": [f"10.{at}.0.0/24"]} for at, name in enumerate(("a", "b", last), 1)
    ]

    done = await place.reloader.reload()

    assert isinstance(done, Reloaded)
    outcomes = {pool.name: pool.outcome for pool in done.pools}
    assert {"a": "created", "b": "created", "p": "changed"} == {name: outcomes[name] for name in "abp"}
    assert ("refused" if last == "no" else "created") == outcomes[last]
    asked = [request for request in place.node.asked if isinstance(request, ChangePool)]
    assert decisions == [1 + len(change_pool.beside) for change_pool in asked]


async def test_pools_share_the_time_that_there_is(place: Place) -> None:
    """When the time is over, the remaining pools are not tried. The next reload continues with them."""
    place.said["pool"] = [
        {"name": name, "ranges": [f"10.{at}.0.0/24"]} for at, name in enumerate(("late", "z"))
    ]
    del place.node.pools["p"]

    done = await place.reloader.reload(0.01)

    assert isinstance(done, Reloaded)
    assert ["late", "z"] == [pool.name for pool in done.pools if pool.outcome == "refused"]
    assert "Reload again" in done.pools[1].detail
    assert ["late", "z"] == [pool.name for pool in place.reloader.running.pools]


async def test_a_reload_waits_for_its_turn_and_no_longer(place: Place) -> None:
    """
    A reload waits while another one is running.

    When its time is over it is refused, and the other continues.
    """
    place.said["pool"] = [{"name": "late", "ranges": ["10.1.0.0/24"]}]

    first, second = await asyncio.gather(place.reloader.reload(0.3), place.reloader.reload(0.01))

    assert isinstance(first, Reloaded)
    assert isinstance(second, Refusal)
    assert "another reload" in second.detail
    assert isinstance(await place.reloader.reload(0), Reloaded)


async def test_pools_that_are_not_said_stay(place: Place) -> None:
    """Pools that are not in the configuration stay, and the result names them."""
    assert Reloaded((), (), (PoolOutcome("p", "unlisted"),)) == await place.reloader.reload()
    assert {"p"} == set(place.node.pools)


async def test_a_change_by_a_command_outlives_a_reload(place: Place) -> None:
    """
    Keys that were never in the file keep their value.

    A key that was removed from it returns to its default.
    """
    place.said["pool"] = [{**P, "limit": 9}]
    await place.reloader.reload()
    by_hand = {"gateway": "10.0.0.1", "exclude": ["10.0.0.7"]}
    place.node.pools["p"] = apply_patch(place.node.pools["p"], by_hand)
    place.said |= {"log_level": "debug"}

    done = await place.reloader.reload()
    assert Reloaded(("log_level",), (), (PoolOutcome("p", "unchanged"),)) == done

    place.said["pool"] = [P]
    place.node.refuses = True
    for _ in range(2):
        done = await place.reloader.reload()
        assert isinstance(done, Reloaded)
        assert ["refused"] == [pool.outcome for pool in done.pools]
    place.node.refuses = False
    await place.reloader.reload()
    assert parse_pool({**P, **by_hand}) == place.node.pools["p"]


async def test_only_an_edited_pool_needs_a_quorum_to_be_unchanged(tmp_path: Path) -> None:
    """
    Only an edited pool needs a quorum to confirm that it is unchanged.

    The daemon's copy may be stale, so an edit that matches it proves nothing, however often it is applied.
    """
    place = Place(tmp_path, pool=[P])
    place.node.pools["p"], place.node.refuses = parse_pool(P), True

    async def outcome() -> str:
        done = await place.reloader.reload()
        assert isinstance(done, Reloaded)
        return done.pools[0].outcome

    assert await outcome() == "unchanged"
    place.said["pool"] = [{**P, "disabled": False}]
    assert [await outcome(), await outcome()] == ["refused", "refused"]
    place.node.refuses = False
    assert await outcome() == "unchanged"


async def test_a_pool_that_cannot_be_merged_is_refused(place: Place) -> None:
    """A pool that cannot be merged is rejected with a reason, and the other pools are still changed."""
    place.node.pools["p"] = apply_patch(place.node.pools["p"], {"gateway": "10.0.0.1"})
    place.said["pool"] = [
        {"name": "p", "ranges": ["10.0.0.128/25"]},
        {"name": "q", "ranges": ["10.1.0.0/24"]},
    ]

    done = await place.reloader.reload()

    assert isinstance(done, Reloaded)
    assert [("p", "refused"), ("q", "created")] == [(pool.name, pool.outcome) for pool in done.pools]
    assert "invalid: ranges[0].gateway: 10.0.0.1 is not on the link of" in done.pools[0].detail


async def test_pools_of_flags_are_changed_by_no_reload(place: Place) -> None:
    """A reload does not change pools that come from flags. The result names any that no longer exist."""
    place.flags = ("p=10.0.0.0/25", "gone=10.9.0.0/24")
    before = dict(place.node.pools)

    done = await place.reloader.reload()

    assert isinstance(done, Reloaded)
    assert [("gone", "ignored"), ("p", "unchanged")] == [(pool.name, pool.outcome) for pool in done.pools]
    assert "weaveipam pool create" in done.pools[0].detail
    assert ("reloaded", {"ignored": "gone"}) == place.told()[-1]
    assert before == place.node.pools


async def test_a_removed_range_is_named(place: Place) -> None:
    """A range that `--add-range` has added does not disappear silently."""
    place.node.pools["p"] = parse_pool({**P, "ranges": [*P["ranges"], "10.9.0.0/24"]})
    place.said["pool"] = [{**P, "limit": 9}]

    (outcome,) = (await place.reloader.preview()).pools

    assert outcome.detail == "the pool loses 10.9.0.0/24, which the file does not list"


async def test_a_preview_changes_nothing(place: Place) -> None:
    """A preview changes nothing, and lists each setting that a reload would change."""
    place.node.pools["r"] = parse_pool({"name": "r", "ranges": ["10.3.0.0/24"]})
    place.said |= {"log_level": "debug", "preset": "wan"}
    place.said["pool"] = [
        {**P, "limit": 9},
        {"name": "q", "ranges": ["10.1.0.0/24"]},
        {"name": "s", "ranges": ["10.3.0.0/25"]},
    ]
    KeyringFile(place.keys).write(KeyRing((NEW, OLD)))
    running, pools = place.reloader.running, dict(place.node.pools)

    seen = await place.reloader.preview()

    taken = PoolOutcome("s", "refused", "conflict: pool r has some of its addresses")
    outcomes = (PoolOutcome("p", "changed"), PoolOutcome("q", "created"), PoolOutcome("r", "unlisted"), taken)
    assert Reloaded(("log_level", "keyring"), ("preset",), outcomes) == seen
    assert (
        Difference("log_level", "info", "debug"),
        Difference("preset", "lan", "wan"),
        Difference("keyring", [OLD.id], [NEW.id, OLD.id]),
    ) == seen.options
    assert (Difference("limit", None, 9),) == seen.pools[0].differences
    assert ([], []) == (place.node.asked, place.reports)
    assert running is place.reloader.running
    assert (pools, KeyRing((OLD,))) == (place.node.pools, place.node.ring)


async def test_pools_wait_for_a_cluster(place: Place) -> None:
    """Without a cluster no pool is changed. The result says that pools need a restart."""
    place.node.formed = False
    place.said["pool"] = [P]

    assert Reloaded((), ("pool",), ()) == await place.reloader.reload()
    assert await place.reloader.current_pools() is None


def _nonsense(place: Place) -> None:
    place.said |= {"preset": "x", "log_level": "loud", "join": ("b:1",)}


def _no_keys(place: Place) -> None:
    place.keys.write_text("nonsense")
    place.said["join"] = ("b:1",)


@pytest.mark.parametrize(("spoil", "count"), [(_nonsense, 2), (_no_keys, 1)])
async def test_if_anything_is_wrong_nothing_is_changed(
    place: Place, spoil: Callable[[Place], None], count: int
) -> None:
    """An invalid configuration changes nothing, and the client and the log get all its errors together."""
    before = place.reloader.running
    place.said["pool"] = [{**P, "manual": True}]
    spoil(place)

    with pytest.raises(ConfigError) as refused:
        await place.reloader.reload()

    assert count == len(str(refused.value).splitlines())
    assert before is place.reloader.running
    assert ([], {"p": parse_pool(P)}) == (place.node.asked, place.node.pools)
    ((event, fields),) = place.told()
    assert ("reload-refused", count) == (event, fields["problems"])
    assert str(refused.value).replace("\n", "; ") == fields["detail"]
