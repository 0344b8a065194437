"""
Calls CNI plugins as a container runtime does, repeatedly and concurrently, and times the calls.

A small C program, `callers.c`, makes the calls, because starting a process from Python takes longer than some
of the calls that are measured.
"""

from __future__ import annotations

import json
import os
import platform
import shutil
import subprocess
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from simulations.sources import HOME

SOURCE = Path(__file__).with_name("callers.c")
OUTPUT_CHARACTERS = 500
"""The most characters of a plugin's output that an error message quotes."""


class CallError(Exception):
    """A plugin exited with a non-zero status, so its timings are meaningless."""


@dataclass(frozen=True, slots=True)
class CallSeries:
    """The timings of a series of sequential or concurrent calls."""

    seconds: tuple[float, ...]
    """The duration of each call from process start to exit, in order of completion."""
    wall_s: float
    """The wall-clock duration of the whole series, in seconds."""


@dataclass(frozen=True, slots=True)
class Program:
    """A CNI plugin, together with everything that is needed to call it."""

    path: Path
    config: Path
    """The file with the network configuration, which the plugin reads from standard input."""
    callers: Path
    """The binary that `build` compiled from `SOURCE`."""
    netns: str = "/var/run/netns/bench"
    """The network namespace of every container. An IPAM plugin never enters it."""
    args: str = ""
    """The value of `CNI_ARGS`."""

    def call(self, verb: str, first: int, count: int, concurrency: int = 1) -> CallSeries:
        """
        Calls the plugin once for each of `count` containers, which are numbered from `first`.

        Up to `concurrency` calls run in parallel. The plugin's output is saved next to the configuration
        file, with the suffix `.answers`.

        Raises:
            CallError: a call failed. The message quotes the end of the plugin's output.
        """
        environ = {
            "CNI_COMMAND": verb,
            "CNI_NETNS": self.netns,
            "CNI_ARGS": self.args,
            "CNI_PATH": str(self.path.parent),
        }
        command = map(str, (self.callers, self.path, self.config, concurrency, first, count))
        with self.config.with_suffix(".answers").open("w+b") as responses:
            result = subprocess.run(
                [*command], env=environ, stdout=subprocess.PIPE, stderr=responses, check=False
            )
            if result.returncode != 0:
                responses.seek(0)
                output = responses.read().decode(errors="replace")[-OUTPUT_CHARACTERS:]
                raise CallError(f"{self.path.name} {verb} failed; its output ends with: {output}")
        wall_ns, *each_ns = map(int, result.stdout.split())
        return CallSeries(tuple(duration_ns / 1e9 for duration_ns in each_ns), wall_ns / 1e9)


def write_config(path: Path, ipam: Mapping[str, object]) -> Path:
    """Writes the configuration that a main plugin passes to its IPAM plugin, and returns `path`."""
    path.write_text(json.dumps({"cniVersion": "1.0.0", "name": "bench", "type": "bridge", "ipam": ipam}))
    return path


def build(source: Path, program: Path) -> Path:
    """
    Compiles a C file into the static binary `program`, and returns its path.

    The compiler is `cc` if it is installed, and otherwise the `ziglang` package from PyPI.

    Raises:
        subprocess.CalledProcessError: neither compiler is installed, or the compilation failed.
    """
    if shutil.which("cc") is not None:
        subprocess.run(["cc", "-Os", "-s", "-static", "-o", str(program), str(source)], check=True)
        return program
    target = f"{platform.machine()}-linux-musl"
    compiler = [sys.executable, "-m", "ziglang", "cc", "-Os", "-s", "-static", "-target", target]
    # Share the cache with the CNI plugin's build, because a build with a cold cache takes half a minute.
    cache = str(HOME / ".cache" / "zig")
    environ = {**os.environ, "ZIG_GLOBAL_CACHE_DIR": cache, "ZIG_LOCAL_CACHE_DIR": cache}
    subprocess.run([*compiler, "-o", str(program), str(source)], env=environ, check=True)
    return program
