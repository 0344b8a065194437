"""The running configuration, and changes to a new one."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import pytest

from ring.address import parse_range
from weaveipam.config.config import OPTIONS, Config, load
from weaveipam.config.pool_holds import hold_of, with_hold
from weaveipam.config.pools import parse_pool
from weaveipam.config.reload_plan import (
    PoolOutcome,
    ReloadPlan,
    applied_to,
    option_values,
    plan,
    with_former_tables,
)
from weaveipam.config.toml_writer import toml_text
from weaveipam.core.protocol.values import Pool


def config(*tables: dict[str, Any], **flags: object) -> Config:
    """The configuration for these flags and a file with these pools."""
    with TemporaryDirectory() as directory:
        file = Path(directory) / "config.toml"
        file.write_text(toml_text({}, tables, ""))
        return load(flags, {}, file, host_name="host")


def pool(name: str, *ranges: str, **more: Any) -> Pool:
    """A pool with these ranges."""
    return parse_pool(table(name, *ranges, **more))


def table(name: str, *ranges: str, **more: Any) -> dict[str, Any]:
    """The table of a pool, as in a file."""
    return {"name": name, "ranges": list(ranges), **more}


def steps(found: ReloadPlan) -> list[tuple[str, str]]:
    """The planned changes of pools, in order."""
    return [("create" if step.base is None else "change", step.wanted.name) for step in found.steps]


P, Q = table("p", "10.0.0.0/24"), table("q", "10.0.1.0/24")


def test_option_values_are_as_in_a_file() -> None:
    """Options are shown as in a file, in the order of the reference, and as None if they are not set."""
    told = option_values(
        config(P, join=("a:1", "[::1]:2"), init="consensus=2", sync_wait=3, keyring="/k", uvloop=False)
    )
    labels = option_values(config(label=("zone=a", "kubernetes.io/hostname=other")))["label"]

    assert [option.key for option in OPTIONS.values()] == list(told)
    assert (["a:1", "[::1]:2"], "consensus=2", 3.0, "/k", False) == tuple(
        told[key] for key in ("join", "init", "sync_wait", "keyring", "uvloop")
    )
    assert ("0.0.0.0:6783", None, None, [P]) == tuple(
        told[key] for key in ("bind", "advertise", "http", "pool")
    )
    assert ([], ["kubernetes.io/hostname=other", "zone=a"]) == (told["label"], labels)
    assert "observe" == option_values(config(join=("a:1",)))["init"]


def test_each_option_has_its_source(tmp_path: Path) -> None:
    """Each option has its source: a flag, an environment variable, the file, or the default."""
    file = tmp_path / "c.toml"
    file.write_text('preset = "wan"\nbind = "127.0.0.1:1"')
    environ = {"WEAVEIPAM_PRESET": "test"}
    found = load({"log_level": "debug"}, environ, file, host_name="host")

    said = {key: found.options[key] for key in ("log_level", "preset", "bind", "name", "http")}
    assert ["flag", "environment", "file", "default", "default"] == [value.source for value in said.values()]
    assert ["--log-level", "$WEAVEIPAM_PRESET", f"{file}: bind"] == [item.where for item in said.values()][:3]


@pytest.mark.parametrize(
    ("before", "after", "formed", "applied", "restart"),
    [
        ({}, {}, True, (), ()),
        ({}, {"log_level": "debug", "join": ("a:1",)}, True, ("join", "log_level"), ()),
        ({}, {"join": ("a:1",)}, False, ("join", "init"), ()),
        ({"http": "127.0.0.1:1"}, {"http": "127.0.0.1:1", "http_public": True}, True, ("http_public",), ()),
        ({}, {"name": "x", "bind": "127.0.0.1:1", "keyring": "/k"}, True, (), ("name", "bind", "keyring")),
        ({"init": "seeds=host"}, {"init": "seeds=host,b", "join": ("b:1",)}, True, ("join",), ()),
        ({}, {"sync_wait": 7.0, "uvloop": False}, True, (), ("sync_wait", "uvloop")),
    ],
)
def test_an_option_changes_at_once_or_after_a_restart(
    before: dict[str, object],
    after: dict[str, object],
    formed: bool,
    applied: tuple[str, ...],
    restart: tuple[str, ...],
) -> None:
    """An option changes either immediately or after a restart. `init` matters only without a cluster."""
    found = plan(config(**before), config(**after), () if formed else None)

    assert (applied, restart, ()) == (found.applied, found.restart, found.steps)


def test_applied_options_are_in_the_running_configuration() -> None:
    """Applied options enter the running configuration with their source, and all other options stay."""
    before, after = config(bind="127.0.0.1:1"), config(join=("a:1",), preset="wan", init="observe")
    running = applied_to(before, after, ("join",))

    assert replace(before, join=after.join) == running
    assert ["flag", "default", "flag"] == [running.options[key].source for key in ("join", "preset", "bind")]


def test_pools_follow_the_file() -> None:
    """A reload creates the file's new pools, changes its existing ones, and keeps pools that it omits."""
    held = (pool("p", "10.0.0.0/24"), pool("r", "10.0.2.0/24"), pool("s", "10.0.3.0/24"))
    found = plan(config(), config(P, Q, table("r", "10.0.2.0/24", manual=True)), held)

    assert [("create", "q"), ("change", "r")] == steps(found)
    assert (PoolOutcome("p", "unchanged"), PoolOutcome("s", "unlisted")) == found.others
    assert () == found.restart
    assert [None, held[1]] == [step.base for step in found.steps]


@pytest.mark.parametrize(
    ("flags", "environ"),
    [
        ({"pool": ("p=10.0.0.0/24", "q=10.0.1.0/24")}, {}),
        ({}, {"WEAVEIPAM_POOL": "p=10.0.0.0/24 q=10.0.1.0/24"}),
    ],
    ids=["flags", "environment"],
)
def test_flags_and_environment_change_no_pool(flags: dict[str, object], environ: dict[str, str]) -> None:
    """Pools from flags or the environment only initialize a new cluster, and change no existing pool."""
    read = load(flags, environ, None, host_name="host")
    found = plan(read, read, (pool("p", "10.0.0.0/24", limit=9), pool("r", "10.0.2.0/24")))

    assert () == found.steps
    assert [("p", "unchanged"), ("r", "unlisted"), ("q", "ignored")] == [
        (pool.name, pool.outcome) for pool in found.others
    ]
    assert "only sets the initial pools of a new cluster" in found.others[-1].detail


def test_pools_of_a_file_that_a_flag_overrides_are_named(tmp_path: Path) -> None:
    """Pools in the file are listed as ignored if a flag overrides them, as editing them has no effect."""
    file = tmp_path / "config.toml"
    file.write_text(toml_text({}, [{**P, "limit": 9}, Q], ""))
    read = load({"pool": ("p=10.0.0.0/24",)}, {}, file, host_name="host")
    found = plan(read, read, (pool("p", "10.0.0.0/24"), pool("r", "10.0.2.0/24")))

    assert () == found.steps
    assert [("r", "unlisted", False), ("p", "ignored", True), ("q", "ignored", True)] == [
        (pool.name, pool.outcome, "--pool overrides" in pool.detail) for pool in found.others
    ]


def test_a_reload_changes_only_keys_of_the_file() -> None:
    """Changes by commands stay, and removed keys return to their default."""
    held = (pool("p", "10.0.0.0/24", vlan=7, limit=9), pool("q", "10.0.1.0/24", gateway="10.0.1.1"))
    same = plan(config({**P, "limit": 9}, Q), config({**P, "limit": 9}, Q), held)
    less = plan(config({**P, "limit": 9}, Q), config(P, table("q", "10.0.1.128/25")), held)

    assert (PoolOutcome("p", "unchanged"), PoolOutcome("q", "unchanged")) == same.others
    assert () == same.steps
    assert [pool("p", "10.0.0.0/24", vlan=7)] == [step.wanted for step in less.steps]
    why = "invalid: ranges[0].gateway: 10.0.1.1 is not on the link of 10.0.1.128/25"
    assert (PoolOutcome("q", "refused", why),) == less.others


def test_earlier_tables_are_kept_until_the_pool_has_changed() -> None:
    """
    A pool's earlier table is kept until the pool has changed.

    Otherwise a key that was removed from the file would stay forever after a rejected change.
    """
    before, after = config({**P, "limit": 9}, Q), config(P, Q)
    held = (pool("p", "10.0.0.0/24", limit=9), pool("q", "10.0.1.0/24"))
    running = applied_to(before, after, ("pool",))

    assert () == plan(running, after, held).steps
    (step,) = plan(with_former_tables(running, before, ["p"]), after, held).steps
    assert pool("p", "10.0.0.0/24") == step.wanted
    assert running == with_former_tables(running, before, ["p"])


def test_pools_need_a_restart_before_there_is_a_cluster() -> None:
    """Before a cluster exists, pool changes need a restart, because they define the initial pools."""
    found = plan(config(P), config(Q), None)

    assert ("pool",) == found.restart
    assert ((), ()) == (found.steps, found.others)


@pytest.mark.parametrize(("said", "disabled"), [({}, True), ({"disabled": False}, False)])
def test_a_pool_that_was_disabled_by_hand_stays_so(said: dict[str, bool], disabled: bool) -> None:
    """A pool that was disabled manually stays disabled, unless its table specifies `disabled`."""
    held = pool("p", "10.0.0.0/24", disabled=True)
    found = plan(config(), config(table("p", "10.0.0.0/24", limit=9, **said)), (held,))

    assert [disabled] == [step.wanted.disabled for step in found.steps]


def test_addresses_are_given_up_before_another_pool_gets_them() -> None:
    """
    One pool gives up addresses before another gets them.

    If no such order exists, each change is tried, and the members reject it.
    """
    held = (pool("p", "10.0.0.0/25"), pool("q", "10.0.0.128/25"))
    wider = plan(config(), config(P, table("q", "10.0.9.0/24")), held)
    swapped = plan(config(), config(table("p", "10.0.0.128/25"), table("q", "10.0.0.0/25")), held)
    other = plan(config(), config(table("p", "10.0.0.0/24", network="red")), held[1:])

    assert [("change", "q"), ("change", "p")] == steps(wider)
    assert [("change", "p"), ("change", "q")] == steps(swapped)
    assert [("create", "p")] == steps(other)


@pytest.mark.parametrize(
    "change",
    [{"ranges": ["10.0.1.0/24"]}, {"reserve": ["10.0.0.200"]}, {"exclude": ["10.0.0.128/25"]}, {"limit": 10}],
)
def test_a_reload_cannot_shrink_a_hold(change: dict[str, Any]) -> None:
    """A reload that would remove held addresses is rejected for that pool. Other changes keep the hold."""
    held = with_hold(parse_pool(P), [parse_range("10.0.0.200-10.0.0.209")])

    refused = plan(config(P), config(P | change), [held])
    (step,) = plan(config(P), config(P | {"reserve": ["10.0.0.5"]}), [held]).steps

    assert ((), ["refused"]) == (refused.steps, [each.outcome for each in refused.others])
    assert "pool change p --clear hold" in refused.others[0].detail
    assert hold_of(held) == hold_of(step.wanted)
