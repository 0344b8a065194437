"""
The commands that messages about pools print can be pasted.

Each test provokes a message at a real daemon, and runs the command in it. The pool has many other settings
and a live allocation. Afterwards the problem is gone, and only the intended setting has changed.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.processes import Daemon
from support.lone_daemon import lone_daemon
from weaveipam import Client, ConflictError

pytestmark = pytest.mark.slow

CONFIG = """
[[pool]]
name = "lan"
ranges = ["10.9.0.0/27", "fd00:9::/64"]
gateway = ["10.9.0.30", "fd00:9::fe"]
exclude = ["10.9.0.2"]
reserve = ["10.9.0.3"]
dns = { nameservers = ["10.0.0.53"] }
labels = { zone = "a" }
vlan = 12
"""
INHERITED = {"dns": {"nameservers": ["10.0.0.53"]}, "vlan": 12}
_COMMAND = re.compile(
    r"weaveipam (pool (?:change|enable) \S+(?: --[a-z-]+(?: (?:[0-9A-Z]|fd|hold)[^\s`]*)?)*)"
)


@dataclass
class Operator:
    """A user of the CLI, whose pool `lan` comes from a configuration file."""

    daemon: Daemon
    file: Path

    def run(self, command: str, status: int = 0) -> str:
        """Runs a command, and returns all that it prints, as one line."""
        ran = forks.run("--socket", str(self.daemon.socket), *shlex.split(command))
        assert ran.returncode == status, ran.stdout + ran.stderr
        return " ".join((ran.stdout + ran.stderr).split())

    def follow(self, message: str, gateway: str = "", **placeholders: str) -> None:
        """
        Runs the first command in a message, which must succeed without a warning.

        If the command adds a range, it must first ask for the range's `gateway`.
        """
        found = _COMMAND.search(message)
        assert found, message
        words = [placeholders.get(word, word) for word in found[1].rstrip(".").split()]
        if gateway:
            assert "with --gateway ADDRESS" in self.run(" ".join(words), status=1)
            words += ("--gateway", gateway)
        assert "warning" not in self.run(" ".join(words))

    def settings(self) -> dict[str, Any]:
        """Returns the pool's settings. Those of a range have keys such as `10.9.0.0/27 exclude`."""
        (pool,) = (each for each in self.daemon.ask("GET", "/v1/pools") if each["name"] == "lan")
        settings = dict(pool["definition"])
        for entry in settings.pop("ranges"):
            settings |= {f"{entry['range']} {key}": value for key, value in entry.items() if key != "range"}
        return settings

    @contextmanager
    def changing_only(self, **expected: Any) -> Iterator[None]:
        """Asserts that a block changes exactly these settings, and no allocation."""
        before, allocations = self.settings(), self.daemon.ask("GET", "/v1/allocations")
        yield
        after = self.settings()
        assert {
            key: after.get(key) for key in before | after if before.get(key) != after.get(key)
        } == expected
        assert self.daemon.ask("GET", "/v1/allocations") == allocations


def new_range(text: str, gateway: str) -> dict[str, Any]:
    """Returns the settings that a range gets when it is added to `lan`."""
    return {f"{text} gateway": gateway, **{f"{text} {key}": value for key, value in INHERITED.items()}}


@pytest.fixture
def operator(tmp_path: Path) -> Iterator[Operator]:
    """An operator whose pool has one allocation."""
    file = tmp_path / "config.toml"
    file.write_text(CONFIG)
    with lone_daemon(tmp_path / "n1", config=file) as daemon:
        daemon.ask("POST", "/v1/allocations", {"key": "vm"})
        yield Operator(daemon, file)


def test_a_block_that_is_too_large_to_import(operator: Operator, tmp_path: Path) -> None:
    """The block is excluded in addition to the earlier exclusions."""
    (tmp_path / "list.txt").write_text("fd00:9::100/120 dhcp\n")
    message = operator.run(f"import addresses {tmp_path / 'list.txt'}", status=1)

    with operator.changing_only(**{"fd00:9::/64 exclude": ["fd00:9::100/120"]}):
        operator.follow(message, POOL="lan")


def test_a_range_that_was_meant_to_be_added(operator: Operator) -> None:
    """Both rejections of `--range` lead to `--add-range`, and the old ranges keep allocating."""
    assert "--add-range" in operator.run("pool change lan --range 10.10.0.0/24", status=1)
    cleared = " ".join(f"--clear {key}" for key in ("gateway", "exclude", "reserve", "dns", "vlan"))
    message = operator.run(f"pool change lan --range 10.10.0.0/24 {cleared}", status=1)

    assert "would remove 10.9.0.0/27, fd00:9::/64" in message
    with operator.changing_only(**new_range("10.10.0.0/24", "10.10.0.254")):
        operator.follow(message, gateway="10.10.0.254")
        operator.follow(message)
    assert "10.9.0.5" in operator.run("claim 10.9.0.5 --key next")


def test_a_range_that_overlaps_the_pool(operator: Operator) -> None:
    """The advice adds only the addresses that the pool lacks."""
    message = operator.run("pool change lan --add-range 10.9.0.0/26", status=1)

    with operator.changing_only(**new_range("10.9.0.32/27", "10.9.0.62")):
        operator.follow(message, gateway="10.9.0.62")


def test_a_full_pool(operator: Operator) -> None:
    """The advice of `check` makes room."""
    for number in range(26):
        operator.daemon.ask("POST", "/v1/allocations", {"key": f"vm-{number}"})
    message = operator.run("check --all", status=4)
    assert f"Add a range to the pool in {operator.file}, and run `weaveipam reload`." in message

    with operator.changing_only(**new_range("10.10.0.0/24", "10.10.0.254")):
        wider = CONFIG.replace('/27", ', '/27", "10.10.0.0/24", ').replace('30", ', '30", "10.10.0.254", ')
        operator.file.write_text(wider)
        operator.run("reload")
    assert "10.10.0." in operator.run("allocate --key next")
    operator.run("check --all")


@pytest.mark.parametrize(
    ("obstacle", "expected"),
    [("pool change lan --node-limit 1", {"node_limit": 9}), ("pool disable lan", {"disabled": None})],
)
def test_a_setting_that_rejects_requests(operator: Operator, obstacle: str, expected: dict[str, Any]) -> None:
    """The command in a client's error removes the obstacle."""
    operator.run(obstacle)
    ran = forks.run("--socket", str(operator.daemon.socket), "allocate", "--key", "next")

    with operator.changing_only(**expected):
        operator.follow(ran.stderr, N="9")
    operator.run("allocate --key next")


def test_addresses_on_hold(operator: Operator) -> None:
    """Abandoning a restore lifts only the hold."""
    operator.daemon.ask("PATCH", "/v1/pools/lan", {"hold": ["10.9.0.20"]})
    message = operator.run("check", status=4)

    with operator.changing_only():
        operator.follow(message)
    operator.run("check")


def test_a_pool_that_contains_the_node(operator: Operator) -> None:
    """The warning's command makes the pool manual."""
    message = operator.run("pool change lan --add-range 127.0.0.0/24 --gateway none")

    with operator.changing_only(manual=True):
        operator.follow(message)


@pytest.mark.parametrize(
    ("edit", "freed"),
    [
        ("--exclude 10.9.0.9", "10.9.0.2"),
        ("--reserve 10.9.0.8", "10.9.0.3"),
        ("--gateway 10.9.0.29 --gateway fd00:9::fe", "10.9.0.30"),
        ("--clear reserve --exclude 10.9.0.9", "10.9.0.2"),
    ],
)
def test_no_command_frees_addresses_as_a_side_effect(operator: Operator, edit: str, freed: str) -> None:
    """A change that would free an address is rejected, and succeeds with the option that the error names."""
    with operator.changing_only():
        message = operator.run(f"pool change lan {edit}", status=1)

    assert f"would let any client get {freed}, " in message
    assert "add --free-addresses" in message
    assert f"no longer excludes or reserves {freed}" in operator.run(
        f"pool change lan {edit} --free-addresses"
    )


def test_the_python_client_frees_addresses_only_on_purpose(operator: Operator) -> None:
    """Changing or replacing a pool needs `free_addresses` if it drops an exclusion."""
    with Client(operator.daemon.socket) as client:
        replacement = {"ranges": ["10.9.0.0/27", "fd00:9::/64"], "gateway": "none"}
        with pytest.raises(ConflictError, match="free_addresses"):
            client.update_pool("lan", exclude=["10.9.0.9"])
        with pytest.raises(ConflictError, match="free_addresses"):
            client.replace_pool("lan", replacement)

        client.update_pool("lan", exclude=["10.9.0.9"], free_addresses=True)
        assert client.claim("a", "10.9.0.2").addresses
        client.replace_pool("lan", replacement, free_addresses=True)
        assert client.claim("b", "10.9.0.9").addresses


@pytest.mark.parametrize(
    "edit", ["--exclude 10.9.0.9 --free-addresses", "--clear reserve", "--clear exclude", "--gateway none"]
)
def test_a_command_that_frees_addresses(operator: Operator, edit: str) -> None:
    """Freeing addresses on purpose prints a warning, whose command keeps them out of use again."""
    operator.follow(operator.run(f"pool change lan {edit}"))

    settings = operator.settings()
    assert "10.9.0.2" in settings["10.9.0.0/27 exclude"]
    assert "10.9.0.3" in settings["10.9.0.0/27 reserve"]


def test_a_reload_frees_only_what_was_deleted_from_the_file(operator: Operator) -> None:
    """An unrelated edit keeps what a command has excluded, and a deleted exclusion causes a warning."""
    operator.run("pool change lan --add-exclude 10.9.0.9")
    operator.file.write_text('log_level = "debug"\n' + CONFIG)
    with operator.changing_only():
        assert "unchanged exclude also keeps 10.9.0.9" in operator.run("reload")

    operator.file.write_text(CONFIG.replace('exclude = ["10.9.0.2"]', ""))
    with operator.changing_only():
        assert "no longer excludes or reserves 10.9.0.2," in operator.run("reload --dry-run")
        operator.follow(operator.run("reload"))
