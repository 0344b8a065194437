"""Installing and removing the CNI binary and the example configuration."""

from __future__ import annotations

import json
import os
import platform
import subprocess
import sys
from pathlib import Path

import pytest

from cni.conflists import STANDARD_PLUGINS, Example, NetworkKind
from cni.install import (
    config_files,
    install_conflist,
    install_programs,
    needed_programs,
    program_path,
    restore_programs,
    uninstall,
)
from cni.standard_plugins import RECORD, SOURCES
from weaveipam.cli.cni import keep_plugins_installed
from weaveipam.cli.common import Failure
from weaveipam.core.protocol.reports import Level
from weaveipam.errors import ConfigError
from weaveipam.system.log import PlainLog

BRIDGE = Example(Path("/run/x/cni.sock"))
ROUTED = BRIDGE._replace(network=NetworkKind.ROUTED, mtu=1450)
needs_standard_plugins = pytest.mark.skipif(
    not any((source / "ptp").is_file() for source in SOURCES), reason="the standard CNI plugins are missing"
)


def install(bin_dir: Path, conf_dir: Path, example: Example = BRIDGE, *, force: bool = False) -> list[Path]:
    """Installs the programs and the conflist, and returns their paths."""
    programs = install_programs(bin_dir, example.network)
    config = install_conflist(conf_dir, example, force=force)
    return programs if config is None else [*programs, config]


def test_both_files_are_installed(tmp_path: Path, program: Path) -> None:
    """The installed binary runs on this machine, and the conflist names the bridge, socket and pools."""
    paths = install(tmp_path / "bin", tmp_path / "net.d", BRIDGE._replace(pools=["blue"]))

    assert [tmp_path / "bin" / "weaveipam", tmp_path / "net.d" / "10-weaveipam.conflist"] == paths
    assert (program.read_bytes(), 0o755) == (paths[0].read_bytes(), paths[0].stat().st_mode & 0o7777)
    assert subprocess.run([paths[0]], env={}, check=True, capture_output=True).stdout == b""
    document = json.loads(paths[1].read_text())
    bridge = document["plugins"][0]
    assert (document["cniVersion"], bridge["type"], bridge["bridge"]) == ("1.0.0", "bridge", "cni0")
    assert (bridge["isGateway"], bridge["ipMasq"]) == (False, False)
    assert bridge["ipam"] == {"type": "weaveipam", "socket": "/run/x/cni.sock", "pools": ["blue"]}


def test_a_repeat_changes_nothing(tmp_path: Path, program: Path) -> None:
    """A repeated install keeps the same files, and leaves no temporary ones."""
    assert program.exists()
    paths = install(tmp_path, tmp_path)
    before = [path.stat().st_ino for path in paths]

    assert before == [path.stat().st_ino for path in install(tmp_path, tmp_path)]
    assert sorted(tmp_path.iterdir()) == sorted(paths)


def test_a_changed_configuration_is_kept(tmp_path: Path, program: Path) -> None:
    """An edited configuration is overwritten only with `force`, but the binary is always installed."""
    assert program.exists()
    config = tmp_path / "net.d" / "10-weaveipam.conflist"
    config.parent.mkdir()
    config.write_text("mine")

    assert [tmp_path / "bin" / "weaveipam"] == install(tmp_path / "bin", tmp_path / "net.d")
    assert ("mine", program.read_bytes()) == (config.read_text(), (tmp_path / "bin/weaveipam").read_bytes())
    install(tmp_path / "bin", tmp_path / "net.d", force=True)
    assert json.loads(config.read_text()) == BRIDGE.document()


@pytest.mark.parametrize("left", [b"", b"\0" * 300])
def test_an_empty_configuration_is_written_again(tmp_path: Path, program: Path, left: bytes) -> None:
    """An empty configuration is written again, because a power cut can empty the file."""
    assert program.exists()
    config = tmp_path / "10-weaveipam.conflist"
    config.write_bytes(left)

    assert config in install(tmp_path / "bin", tmp_path)
    assert json.loads(config.read_text()) == BRIDGE.document()


def test_a_program_that_runs_is_replaced(tmp_path: Path, program: Path) -> None:
    """A binary is replaced by a new file, so running calls keep the old one."""
    target = tmp_path / "weaveipam"
    target.write_bytes(program.read_bytes() + b"old")
    target.chmod(0o755)
    reader, writer = os.pipe()
    with subprocess.Popen(
        [target], env={"CNI_COMMAND": "VERSION"}, stdin=reader, stdout=subprocess.PIPE
    ) as old:
        install(tmp_path, tmp_path)
        os.close(writer)
        os.close(reader)
        output, _ = old.communicate()

    assert target.read_bytes() == program.read_bytes()
    assert b"supportedVersions" in output


def test_machines_by_their_other_names(program: Path) -> None:
    """Both names of an architecture select the same binary."""
    other = {"x86_64": "AMD64", "aarch64": "arm64"}[platform.machine()]

    assert program == program_path(platform.machine())
    assert program == program_path(other)


def test_a_machine_without_a_program() -> None:
    """An architecture without a binary gives an error that names it."""
    with pytest.raises(ConfigError, match="no CNI plugin binary for sparc"):
        program_path("sparc")


def test_an_unchanged_configuration_is_replaced(tmp_path: Path, program: Path) -> None:
    """An unedited configuration is replaced by a later install with other pools."""
    assert program.exists()
    install(tmp_path, tmp_path)
    other = Example(Path("/run/y/cni.sock"), ["blue"])
    paths = install(tmp_path, tmp_path, other)

    assert other.document() == json.loads(paths[1].read_text())


@needs_standard_plugins
def test_another_kind_of_network_replaces_the_configuration(tmp_path: Path, program: Path) -> None:
    """Switching the network kind in either direction replaces the configuration, unless it was edited."""
    assert program.exists()
    config = install(tmp_path, tmp_path)[-1]
    install(tmp_path, tmp_path, ROUTED)
    assert json.loads(config.read_text()) == ROUTED.document()
    install(tmp_path, tmp_path)
    assert json.loads(config.read_text()) == BRIDGE.document()

    config.write_text(config.read_text().replace("cni0", "cni1"))
    assert config not in install(tmp_path, tmp_path, ROUTED)


@needs_standard_plugins
def test_standard_plugins_are_copied_and_removed(tmp_path: Path, program: Path) -> None:
    """`install` copies missing standard plugins, and `uninstall` removes only these copies."""
    assert program.exists()
    bin_dir, conf_dir = tmp_path / "bin", tmp_path / "net.d"
    bin_dir.mkdir()
    (bin_dir / "portmap").write_text("mine")
    installed = install(bin_dir, conf_dir, ROUTED)
    assert ["weaveipam", "loopback", "ptp", "10-weaveipam.conflist"] == [path.name for path in installed]
    assert installed == install(bin_dir, conf_dir, ROUTED)

    (conf_dir / "20-mine.conflist").write_text('{"type": "ptp"}')
    removed, kept = uninstall(bin_dir, conf_dir)
    assert [conf_dir / "10-weaveipam.conflist", bin_dir / "weaveipam"] == removed
    reason = f"{conf_dir}/20-mine.conflist uses it"
    assert {bin_dir / "loopback": reason, bin_dir / "ptp": reason} == kept

    (conf_dir / "20-mine.conflist").unlink()
    assert ([bin_dir / "loopback", bin_dir / "ptp"], {}) == uninstall(bin_dir, conf_dir)
    assert [bin_dir / "portmap"] == list(bin_dir.iterdir())


@needs_standard_plugins
def test_programs_alone(tmp_path: Path, program: Path) -> None:
    """The binaries can be installed without a configuration, so that the runtime starts no pods yet."""
    assert program.exists()
    installed = install_programs(tmp_path, NetworkKind.ROUTED)

    assert {"weaveipam", *STANDARD_PLUGINS[NetworkKind.ROUTED]} == {path.name for path in installed}
    assert {*installed, tmp_path / RECORD} == set(tmp_path.iterdir())


def test_installed_files_are_removed(tmp_path: Path, program: Path) -> None:
    """Uninstalling removes the installed files, and a repeated call finds nothing to remove."""
    assert program.exists()
    paths = install(tmp_path / "bin", tmp_path / "net.d", BRIDGE._replace(pools=["blue"]))

    assert ([*reversed(paths)], {}) == uninstall(tmp_path / "bin", tmp_path / "net.d")
    assert ([], {}) == uninstall(tmp_path / "bin", tmp_path / "net.d")
    assert ([], {}) == uninstall(tmp_path / "none", tmp_path / "none")
    assert [] == [path for path in tmp_path.rglob("*") if not path.is_dir()]


def test_files_in_use_are_kept(tmp_path: Path, program: Path) -> None:
    """Uninstalling keeps an edited configuration, a binary in use, and another binary of the same name."""
    assert program.exists()
    target, config = install(tmp_path, tmp_path)
    config.write_text(config.read_text().replace("cni0", "cni1"))
    assert ([], {config: "it was edited manually", target: f"{config} uses it"}) == uninstall(
        tmp_path, tmp_path
    )

    config.rename(tmp_path / "99-mine.conf")
    assert ([], {target: f"{tmp_path / '99-mine.conf'} uses it"}) == uninstall(tmp_path, tmp_path)

    (tmp_path / "99-mine.conf").unlink()
    target.write_text("#!/bin/sh")
    assert ([], {target: "it is not a weaveipam binary"}) == uninstall(tmp_path, tmp_path)
    assert ([target], {}) == uninstall(tmp_path, tmp_path, force=True)


def test_runtimes_read_files_with_three_endings(tmp_path: Path) -> None:
    """Configuration files are sorted by the bytes of their names, without directories and other files."""
    for name in ("b.conf", "a.json", "B.conflist", "10-x.conf.bak", "0", ".conf", "é.conf", "z.CONF"):
        (tmp_path / name).touch()
    (tmp_path / "0.conf").mkdir()

    assert [".conf", "B.conflist", "a.json", "b.conf", "é.conf"] == [
        path.name for path in config_files(tmp_path)
    ]
    assert [] == config_files(tmp_path / "none")


@pytest.mark.parametrize("network", NetworkKind)
def test_a_chained_plugin_does_not_freeze_the_configuration(tmp_path: Path, network: NetworkKind) -> None:
    """A reformatted file with another plugin is rewritten only for a change, and is uninstalled."""
    example, mesh = ROUTED._replace(network=network), {"type": "istio-cni", "log_level": "info"}
    config, document = tmp_path / "10-weaveipam.conflist", example.document()
    document["plugins"].append(mesh)
    config.write_text(theirs := json.dumps(document, sort_keys=True))
    assert (config, theirs) == (install_conflist(tmp_path, example), config.read_text())

    upgraded = example._replace(network=NetworkKind.VETH, mtu=1400)
    install_conflist(tmp_path, upgraded)
    assert [*upgraded.document()["plugins"], mesh] == json.loads(config.read_text())["plugins"]

    config.write_text(theirs)
    assert ([config], {}) == uninstall(tmp_path, tmp_path)


def test_only_deleted_plugins_are_restored(tmp_path: Path, program: Path) -> None:
    """Our binary returns under each of its names, and K3s's dangling links do not count as deleted."""
    for name in STANDARD_PLUGINS[NetworkKind.VETH]:
        (tmp_path / name).symlink_to(tmp_path / "not-mounted")
    paths = install_programs(tmp_path, NetworkKind.VETH, replace_whereabouts=True)
    names = needed_programs(tmp_path, NetworkKind.VETH)
    assert [] == restore_programs(tmp_path, NetworkKind.VETH, names)

    for path in paths:
        path.unlink()
        assert [path.name] == restore_programs(tmp_path, NetworkKind.VETH, names)
        assert program.read_bytes() == path.read_bytes()


@pytest.mark.usefixtures("program")
def test_a_deleted_directory_needs_a_restart(tmp_path: Path) -> None:
    """Restoring gives up if its path stays on a deleted directory, as a mount or an open descriptor does."""
    (tmp_path / "bin").mkdir()
    descriptor = os.open(tmp_path / "bin", os.O_RDONLY)
    (tmp_path / "bin").rmdir()
    log = PlainLog("json", Level.INFO, sys.stderr)

    with pytest.raises(Failure, match="was deleted"):
        keep_plugins_installed(Path(f"/proc/self/fd/{descriptor}"), "bridge", log)
    os.close(descriptor)
