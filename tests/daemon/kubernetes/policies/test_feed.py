"""Which update the routes process gets next, and when a pod may start."""

from __future__ import annotations

import asyncio
from pathlib import Path

from weaveipam.daemon.kubernetes.policies.feed import Progress, RuleFeed
from weaveipam.daemon.kubernetes.policies.ruleset import Ruleset

ADDRESS = "10.32.0.5"
ISOLATED = frozenset({("ingress", "chain")})


def new_feed(directory: Path, progress: Progress) -> tuple[Ruleset, RuleFeed]:
    """Returns the rules and the feed of a daemon that has just started."""
    ruleset = Ruleset()
    feed = RuleFeed(ruleset, lambda: {ADDRESS}, directory / "addresses")
    feed.advance(progress)
    return ruleset, feed


async def test_a_client_that_has_missed_an_update_gets_everything(tmp_path: Path) -> None:
    """Changes follow only the last version, and a daemon without policies sends nothing."""
    ruleset, feed = new_feed(tmp_path, Progress.UNKNOWN)
    assert (await feed.poll(None, 0))["version"] == ""
    feed.advance(Progress.COMPLETE)
    first = await feed.poll(None, 0)
    ruleset.addresses.put(ADDRESS, ISOLATED)
    lost, again = await feed.poll(first["version"], 0), await feed.poll(first["version"], 0)
    assert ["whole", "changes", "whole"] == [it["mode"] for it in (first, lost, again)]
    assert lost["addresses"] == again["addresses"] != []


async def test_an_address_has_leftovers_until_their_removal_is_confirmed(tmp_path: Path) -> None:
    """Rules that were never sent do not count, and a new daemon knows those of its predecessor."""
    ruleset, feed = new_feed(tmp_path, Progress.COMPLETE)
    ruleset.addresses.put(ADDRESS, ISOLATED)
    ruleset.addresses.put(ADDRESS, None)
    assert not feed.has_leftovers([ADDRESS])
    ruleset.addresses.put(ADDRESS, ISOLATED)
    version = (await feed.poll(None, 0))["version"]
    ruleset.addresses.put(ADDRESS, None)
    assert feed.has_leftovers([ADDRESS])
    version = (await feed.poll(version, 0))["version"]
    assert feed.has_leftovers([ADDRESS])
    assert new_feed(tmp_path, Progress.UNKNOWN)[1].has_leftovers([ADDRESS])
    await feed.poll(version, 0)
    assert not feed.has_leftovers([ADDRESS])


async def test_missing_peers_delay_an_update_unless_a_pod_waits(tmp_path: Path) -> None:
    """The update that a pod forces is partial, and its confirmation lets the pod start."""
    _, feed = new_feed(tmp_path, Progress.INCOMPLETE)
    async with asyncio.TaskGroup() as group:
        polling = group.create_task(feed.poll(None, 0))
        await asyncio.sleep(0)
        assert not polling.done()
        waiting = group.create_task(feed.wait_until_installed(60))
        update = await polling
        assert ("partial", False, True) == (update["mode"], waiting.done(), feed.behind_since is not None)
        await feed.poll(update["version"], 0)
        assert (True, None) == (await waiting, feed.behind_since)
    feed.advance(Progress.COMPLETE)
    assert (await feed.poll(update["version"], 0))["mode"] == "whole"
