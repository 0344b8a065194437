"""Sets up weaveipam's CNI plugin and the plugins that it is compared with, with addresses already in use."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from ipaddress import IPv4Address
from pathlib import Path
from typing import TypeAlias

from simulations.bench.bench import Bench
from simulations.bench.callers import SOURCE, Program, build, write_config
from simulations.bench.daemons import RANGE, add_allocations, single_daemon, start
from simulations.testbeds.hosts.conflist import DEBIAN_PLUGINS, find_plugin

OURS = "weaveipam"
HOST_LOCAL = "host-local"
ECHO = "an echo server"
"""The name of a baseline: weaveipam's plugin, connected to a stub server that responds immediately."""
NOTHING = "a program that does nothing"
"""The name of a baseline: a static binary that exits immediately."""

PLUGIN_DIRECTORIES = (Path("/opt/cni/bin"), DEBIAN_PLUGINS)
"""The directories that are searched for the standard plugins, starting with the one that runtimes use."""

Plugins: TypeAlias = Mapping[tuple[str, int], Program]
"""Plugins, keyed by name and by the number of addresses in use. That number is 0 for the baselines."""


@contextmanager
def prepare_plugins(bench: Bench, in_use: Sequence[int]) -> Iterator[Plugins]:
    """
    Yields all plugins, ready to be called, and stops their daemons afterwards.

    weaveipam and host-local are set up once for each number of addresses in use in `in_use`.

    Raises:
        PluginError: host-local is not installed.
    """
    host_local = find_plugin(HOST_LOCAL, PLUGIN_DIRECTORIES)
    directory = bench.directory
    callers = build(SOURCE, directory / "callers")
    ours = install(directory)
    programs: dict[tuple[str, int], Program] = {}
    with ExitStack() as stack:
        for count in in_use:
            bench.progress(f"preparing plugins with {count:,} addresses in use")
            daemon = stack.enter_context(single_daemon(directory, f"held-{count}"))
            start(daemon)
            if count:
                daemon.terminate()
                add_allocations(daemon, count)
                start(daemon)
            config = write_config(
                directory / f"ours-{count}", {"type": OURS, "socket": str(daemon.cni_socket)}
            )
            programs[OURS, count] = Program(ours, config, callers)
            config = write_config(
                directory / f"theirs-{count}", _prepare_host_local(directory / f"files-{count}", count)
            )
            programs[HOST_LOCAL, count] = Program(host_local, config, callers)
        socket = directory / "echo.sock"
        stack.enter_context(_run_echo_server(socket))
        config = write_config(directory / "echo", {"type": OURS, "socket": str(socket)})
        programs[ECHO, 0] = Program(ours, config, callers)
        (directory / "nothing.c").write_text("int main(void) { return 0; }\n")
        programs[NOTHING, 0] = Program(build(directory / "nothing.c", directory / "nothing"), config, callers)
        yield programs


def install(directory: Path) -> Path:
    """Installs weaveipam's CNI plugin with `weaveipam cni install`, and returns the path of the binary."""
    options = [f"--bin-dir={directory / 'bin'}", f"--conf-dir={directory / 'net.d'}"]
    command = [sys.executable, "-m", "weaveipam", "cni", "install", *options]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    return directory / "bin" / OURS


def version(program: Path) -> str:
    """
    Returns the version that a standard plugin prints, such as `v1.9.1`.

    Debian's plugins print no version, so they are described by their directory instead.
    """
    result = subprocess.run([program], stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    words = result.stderr.partition("\n")[0].split()
    return words[-1] if words and words[-1] != "unknown" else f"from {program.parent}"


def _prepare_host_local(directory: Path, count: int) -> Mapping[str, object]:
    """Writes host-local's state files for `count` addresses in use, and returns its IPAM configuration."""
    network = directory / "bench"
    network.mkdir(parents=True)
    first = IPv4Address(RANGE.partition("/")[0]) + 2  # after the gateway
    for index in range(count):
        (network / str(first + index)).write_text(f"{index:064x}\r\neth0")
    if count:
        (network / "last_reserved_ip.0").write_text(str(first + count - 1))
    return {"type": HOST_LOCAL, "ranges": [[{"subnet": RANGE}]], "dataDir": str(directory)}


@contextmanager
def _run_echo_server(socket: Path) -> Iterator[None]:
    command = [sys.executable, "-m", "simulations.bench.echo", str(socket)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as server:
        assert server.stdout is not None
        server.stdout.readline()  # wait until the server is listening
        try:
            yield
        finally:
            server.terminate()
