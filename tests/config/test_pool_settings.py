"""The table of settings, and what follows from it."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from weaveipam.config.pool_definition import DnsDefinition, PoolDefinition, RangeOptions
from weaveipam.config.pool_printer import pool_table
from weaveipam.config.pool_settings import DNS_SETTINGS, RANGE_SETTINGS, SETTINGS, Setting, Type
from weaveipam.config.pools import parse_pool

ROOT = Path(__file__).resolve().parents[2]
GENERATED = ("deploy/kubernetes/objects.yaml", "docs/reference/config.md", "docs/reference/cli.md")
EXAMPLES: dict[Type, Any] = {
    Type.NAME: "red",
    Type.TEXT: "text",
    Type.TEXTS: ["eth0"],
    Type.SELECTOR: "zone=a",
    Type.SWITCH: True,
    Type.NUMBER: 7,
    Type.RANGES: ["10.1.0.0/24"],
    Type.PREFIX_LENGTHS: ["/26"],
    Type.LABELS: {"zone": "a"},
    Type.ADDRESSES_BY_NAME: {"vm": ["10.0.0.7"]},
}


def generate(root: Path, *arguments: str) -> subprocess.CompletedProcess[str]:
    """Runs the program of `make generate` for the files below a directory."""
    command = [sys.executable, str(root / "tools" / "pool_settings.py"), *arguments]
    return subprocess.run(command, capture_output=True, text=True, check=False)


@pytest.mark.parametrize(
    "setting",
    [setting for setting in SETTINGS.values() if setting not in RANGE_SETTINGS],
    ids=lambda setting: setting.key,
)
def test_a_setting_is_printed_as_it_was_read(setting: Setting) -> None:
    """Each setting is printed as it was read, so every row of the settings table has a place in `Pool`."""
    value = setting.choices[-1] if setting.choices else EXAMPLES[setting.type]
    if setting.default is True:
        value = False
    prefixes = "service_", "announcer_", "fast_", "preferred_", "rebalance"
    needed = {"services": "local"} if setting.key.startswith(prefixes) else {}
    pool = parse_pool({"name": "p", "ranges": ["10.0.0.0/24"], **needed, setting.key: value})

    assert value == pool_table(pool).get(setting.key)


@pytest.mark.slow
@pytest.mark.sources
def test_the_generated_files_are_up_to_date() -> None:
    """The WeavePool CRD and the manual have all settings. If they do not, run `make generate`."""
    ran = generate(ROOT, "--check")

    assert 0 == ran.returncode, ran.stderr


@pytest.mark.slow
@pytest.mark.sources
def test_a_changed_file_is_found_and_written_again(tmp_path: Path) -> None:
    """A modified generated file is reported with its name and the command that regenerates it."""
    shutil.copytree(ROOT / "tools", tmp_path / "tools")
    for name in GENERATED:
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, tmp_path / name)
    page = tmp_path / GENERATED[1]
    right = page.read_text()
    page.write_text(right.replace("| `vlan` |", "| `vlans` |"))

    ran = generate(tmp_path, "--check")
    assert (1, f"out of date: {GENERATED[1]}. Run `make generate`\n") == (ran.returncode, ran.stderr)
    assert 0 == generate(tmp_path).returncode
    assert right == page.read_text()


def test_definition_types_have_every_setting() -> None:
    """The types that mypy checks have exactly the keys that the parser accepts."""
    assert SETTINGS.keys() == PoolDefinition.__annotations__.keys()
    assert {setting.key for setting in RANGE_SETTINGS} == RangeOptions.__annotations__.keys()
    assert {setting.key for setting in DNS_SETTINGS} == DnsDefinition.__annotations__.keys()
