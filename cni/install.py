"""Installs and removes the CNI binary, the standard plugins and an example network configuration."""

from __future__ import annotations

import json
import os
import platform
import re
from collections.abc import Mapping, Sequence
from pathlib import Path

from cni.conflists import MAIN_PROGRAM, PROGRAM, STANDARD_PLUGINS, is_example, read_example
from cni.conflists import Example as Example  # noqa: PLC0414 - commands import it from here
from cni.conflists import NetworkKind as NetworkKind  # noqa: PLC0414 - as above
from cni.standard_plugins import copy_plugins, find_plugins, forget_copies, list_copies
from weaveipam.config.options import CNI_SOCKET_NAME, DEFAULT_SOCKET
from weaveipam.core.protocol.text import decode_text
from weaveipam.errors import ConfigError
from weaveipam.system import files

CONFLIST = "10-weaveipam.conflist"
FIRST_CONFLIST = "00-weaveipam.conflist"
"""
The name of our conflist on nodes that were switched from another pod network, even after the migration.

It sorts before the conflists of other networks, but after `00-multus.conf`, which delegates to the next file.
"""
WHEREABOUTS = "whereabouts"
SUFFIXES = (".conf", ".conflist", ".json")
"""The suffixes of the files that containerd and CRI-O read as network configurations."""

_BINARIES_DIR = Path(__file__).parent / "bin"
_ARCHITECTURES: Mapping[str, str] = {
    "x86_64": "x86_64",
    "amd64": "x86_64",
    "aarch64": "aarch64",
    "arm64": "aarch64",
}
"""The architecture in the names of our binaries, by the machine name that a kernel reports."""
_MARK = str(Path(DEFAULT_SOCKET).with_name(CNI_SOCKET_NAME)).encode()
"""A string that the CNI binary of every release contains, and that identifies a file as ours."""


def program_path(machine: str | None = None) -> Path:
    """
    Returns the path of the bundled CNI binary for a machine.

    `machine` is an architecture as `uname -m` prints it, or None for this host's.

    Raises:
        ConfigError: there is no binary for that architecture, or it has not been built.
    """
    machine = machine or platform.machine()
    architecture = _ARCHITECTURES.get(machine.lower(), machine)
    path = _BINARIES_DIR / f"{PROGRAM}-{architecture}"
    if not path.is_file():
        raise ConfigError(
            f"this installation has no CNI plugin binary for {machine}: install weaveipam from source "
            "there, or run `python hatch_build.py` in the source tree"
        )
    return path


def install_programs(
    bin_dir: Path, network: NetworkKind = NetworkKind.BRIDGE, *, replace_whereabouts: bool = False
) -> list[Path]:
    """
    Installs the CNI binary, and any standard plugins that the network needs and the node lacks.

    Args:
        bin_dir: The directory in which the runtime looks for plugins. It is created if necessary.
        network: The kind of network, which determines the plugins.
        replace_whereabouts: Whether to also install a copy named `whereabouts`. An existing copy is always
            upgraded.

    Returns:
        The paths of our files: first the CNI binary under each of its names, then the copied standard
            plugins.

    Raises:
        ConfigError: a binary cannot be found. Nothing has been written.
        OSError: a file cannot be written.
    """
    program, plugins = program_path().read_bytes(), find_plugins(bin_dir, STANDARD_PLUGINS[network])
    bin_dir.mkdir(mode=0o755, parents=True, exist_ok=True)
    copied = copy_plugins(bin_dir, plugins)
    ours = [bin_dir / PROGRAM]
    if network is NetworkKind.VETH or (bin_dir / MAIN_PROGRAM).exists():
        ours.append(bin_dir / MAIN_PROGRAM)
    whereabouts = bin_dir / WHEREABOUTS
    _replace_link_with_copy(whereabouts, bin_dir / PROGRAM)
    if replace_whereabouts or _is_ours(whereabouts):
        ours.append(whereabouts)
    for path in ours:
        files.put(path, program, 0o755)
    return [*ours, *copied]


def needed_programs(bin_dir: Path, network: NetworkKind) -> list[str]:
    """Returns the names of a network's plugins, and `whereabouts` if our binary currently replaces it."""
    names = [PROGRAM, *STANDARD_PLUGINS[network]]
    if network is NetworkKind.VETH:
        names.append(MAIN_PROGRAM)
    if _is_ours(bin_dir / WHEREABOUTS):
        names.append(WHEREABOUTS)
    return names


def restore_programs(bin_dir: Path, network: NetworkKind, names: Sequence[str]) -> list[str]:
    """Calls `install_programs` if any of the `needed_programs` are missing, and returns their names."""
    # K3s and MicroK8s install symbolic links, whose targets are not mounted in our container.
    missing = [name for name in names if not os.path.lexists(bin_dir / name)]
    if missing:
        install_programs(bin_dir, network, replace_whereabouts=WHEREABOUTS in missing)
    return missing


def _replace_link_with_copy(path: Path, target: Path) -> None:
    """
    Makes `path` an independent file if it is a symlink or hard link to `target`.

    The installer of whereabouts writes into the existing file, so a link would let it overwrite our binary.
    """
    if path.exists() and target.exists() and path.samefile(target):
        files.replace(path, target.read_bytes(), 0o755)


def _is_ours(binary: Path) -> bool:
    return binary.is_file() and _MARK in binary.read_bytes()


def conflist_path(conf_dir: Path) -> Path:
    """Returns the path of our conflist, whether or not the file exists."""
    first = conf_dir / FIRST_CONFLIST
    return first if first.exists() else conf_dir / CONFLIST


def install_conflist(conf_dir: Path, example: Example, *, force: bool = False) -> Path | None:
    """
    Writes the example configuration, after which the runtime can start pods.

    Plugins that others have chained in the existing file are kept.

    Args:
        conf_dir: The directory in which the runtime looks for configurations. It is created if necessary.
        example: The configuration. If it has no MTU, routed pods get the largest MTU that fits into VXLAN.
        force: Whether to replace the whole file, even if it was edited manually.

    Returns:
        The path of the file, or None if a manually edited configuration was kept.

    Raises:
        OSError: a file cannot be written.
    """
    config = conflist_path(conf_dir)
    content = config.read_bytes() if config.exists() and not force else b""
    if not is_example(content):
        return None
    if example.mtu is None and example.network is not NetworkKind.BRIDGE:
        example = example._replace(mtu=overlay_mtu())
    if installed := read_example(content):
        example = example.with_chained(installed.chained)
        if installed.chained or content != installed.content():  # the operator may have chosen the pools
            example = example._replace(pools=example.pools or installed.pools)
        # Service meshes watch the file, and would answer each write with one in their own format.
        if example.document() == installed.document() == json.loads(content):
            return config
    conf_dir.mkdir(mode=0o755, parents=True, exist_ok=True)
    files.put(config, example.content(), 0o644)
    return config


def restore_conflist(bin_dir: Path, conf_dir: Path, socket: Path) -> bool:
    """
    Writes the `routed` example if our binary is installed, but the node has no network configuration.

    Returns whether the file was written.
    """
    if not (bin_dir / PROGRAM).exists() or config_files(conf_dir):
        return False
    install_conflist(conf_dir, Example(socket, network=NetworkKind.ROUTED))
    return True


def withdraw_1_1(conf_dir: Path) -> bool:
    """
    Removes CNI 1.1.0 from the installed example configuration, so that runtimes do not call STATUS.

    Returns whether the file was changed.
    """
    installed = installed_example(conf_dir)
    if installed is None or b'"cniVersions"' not in conflist_path(conf_dir).read_bytes():
        return False
    install_conflist(conf_dir, installed._replace(offers_1_1=False))
    return True


def installed_example(conf_dir: Path) -> Example | None:
    """Returns the installed example configuration, or None if it is missing or was edited manually."""
    config = conflist_path(conf_dir)
    return read_example(config.read_bytes()) if config.is_file() else None


def uninstall(bin_dir: Path, conf_dir: Path, *, force: bool = False) -> tuple[list[Path], dict[Path, str]]:
    """
    Removes the files that any release has installed.

    The configuration is removed first, because runtimes call the binaries for as long as it exists.

    Args:
        bin_dir: The directory in which the runtime looks for plugins.
        conf_dir: The directory in which the runtime looks for configurations.
        force: Whether to also remove a manually edited configuration, binaries that another configuration
            uses, and a foreign binary that has our name. Standard plugins that we did not copy are always
            kept, and so is the real whereabouts binary.

    Returns:
        The removed files, and the reason for each file that was kept. Missing files appear in neither.

    Raises:
        OSError: a file cannot be removed.
    """
    removed: list[Path] = []
    kept: dict[Path, str] = {}
    for config in filter(Path.exists, (conf_dir / CONFLIST, conf_dir / FIRST_CONFLIST)):
        if force or is_example(config.read_bytes()):
            _remove(config, removed)
        else:
            kept[config] = "it was edited manually"
    programs = [bin_dir / name for name in list_copies(bin_dir)]
    for target in filter(Path.exists, (bin_dir / MAIN_PROGRAM, bin_dir / PROGRAM)):
        if force or _is_ours(target):
            programs.insert(0, target)
        else:
            kept[target] = "it is not a weaveipam binary"
    _replace_link_with_copy(bin_dir / WHEREABOUTS, bin_dir / PROGRAM)
    if _is_ours(bin_dir / WHEREABOUTS):
        programs.append(bin_dir / WHEREABOUTS)
    for program in programs:
        users = [path for path in config_files(conf_dir) if _uses(path, program.name)]
        if users and not force:
            kept[program] = f"{users[0]} uses it"
        else:
            _remove(program, removed)
    forget_copies(bin_dir)
    return removed, kept


def config_files(conf_dir: Path) -> list[Path]:
    """Returns the network configurations in a directory, sorted as by runtimes, which use the first one."""
    if not conf_dir.is_dir():
        return []
    return sorted(
        (path for path in conf_dir.iterdir() if path.name.endswith(SUFFIXES) and not path.is_dir()),
        key=lambda file: file.name.encode(errors="surrogateescape"),
    )


def _uses(config: Path, plugin: str) -> bool:
    """Returns whether a network configuration needs a plugin. Runtimes always call `loopback`."""
    text = decode_text(config.read_bytes(), lenient=True)
    return plugin == "loopback" or re.search(rf'"type"\s*:\s*"{plugin}"', text, re.IGNORECASE) is not None


def _remove(path: Path, removed: list[Path]) -> None:
    path.unlink()
    files.sync(path.parent)
    removed.append(path)


VXLAN_BYTES = 50
"""The overhead of VXLAN over IPv4, in bytes per packet."""
VXLAN_V6_BYTES = 70
"""The overhead of VXLAN over IPv6, in bytes per packet."""

_ETHERNET_MTU = 1500


def overlay_mtu(proc: Path = Path("/proc/net"), interfaces: Path = Path("/sys/class/net")) -> int:
    """
    Returns the MTU for pods on this host, in bytes.

    This is the MTU of the interface with the default route, minus the VXLAN overhead. Without a default
    route, the standard Ethernet MTU is assumed.
    """
    # `zeros` are the columns of the destination and of its mask or prefix length, which are zero in a default
    # route.
    for table, zeros, added_bytes in (
        ("route", (1, 7), VXLAN_BYTES),
        ("ipv6_route", (0, 1), VXLAN_V6_BYTES),
    ):
        for columns in _rows(proc / table):
            device = columns[0 if table == "route" else -1]
            mtu = interfaces / device / "mtu"
            if device != "lo" and mtu.is_file() and all(not columns[zero].strip("0") for zero in zeros):
                return int(mtu.read_text()) - added_bytes
    return _ETHERNET_MTU - VXLAN_BYTES


def _rows(table: Path) -> list[list[str]]:
    """Returns the rows of a routing table, split into columns. Empty if the kernel has no such table."""
    return [line.split() for line in table.read_text().splitlines()] if table.is_file() else []
