"""
Call CNI programs as a container runtime does: many times, and some at once.

A small program in C makes the calls, since starting processes from Python costs more than some of the
measured times.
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
ANSWER_CHARACTERS = 500
"""Maximum number of characters that an error quotes from an answer."""


class CallError(Exception):
    """A program did not exit with 0, so its times are worthless."""


@dataclass(frozen=True, slots=True)
class CallSeries:
    """Several calls, one after the other or concurrent."""

    seconds: tuple[float, ...]
    """From the start of each process to its end; in the order in which they ended."""
    wall_s: float
    """Duration of all calls together."""


@dataclass(frozen=True, slots=True)
class Program:
    """A CNI program and its arguments."""

    path: Path
    config: Path
    """The network configuration for standard input."""
    callers: Path
    """The program that `build` made of SOURCE."""
    netns: str = "/var/run/netns/bench"
    """Of all containers; an IPAM program never enters it."""

    def call(self, verb: str, first: int, count: int, at_once: int = 1) -> CallSeries:
        """
        Call it for that many containers, numbered from `first`.

        Raises:
            CallError: it refused a call; the message has its last answer.
        """
        environ = {
            "CNI_COMMAND": verb,
            "CNI_NETNS": self.netns,
            "CNI_PATH": str(self.path.parent),
        }
        command = map(str, (self.callers, self.path, self.config, at_once, first, count))
        with self.config.with_suffix(".answers").open("w+b") as responses:
            ran = subprocess.run(
                [*command], env=environ, stdout=subprocess.PIPE, stderr=responses, check=False
            )
            if ran.returncode != 0:
                responses.seek(0)
                said = responses.read().decode(errors="replace")[-ANSWER_CHARACTERS:]
                raise CallError(f"{self.path.name} {verb} failed; the end of its answers: {said}")
        wall_ns, *each_ns = map(int, ran.stdout.split())
        return CallSeries(tuple(duration_ns / 1e9 for duration_ns in each_ns), wall_ns / 1e9)


def configuration(path: Path, ipam: Mapping[str, object]) -> Path:
    """A new file with the configuration that a main plugin passes to its IPAM plugin."""
    path.write_text(json.dumps({"cniVersion": "1.0.0", "name": "bench", "type": "bridge", "ipam": ipam}))
    return path


def build(source: Path, program: Path) -> Path:
    """
    Compile a C file for this machine with `cc`, or with PyPI's `ziglang` if there is no `cc`.

    Raises:
        subprocess.CalledProcessError: neither is installed, or the compilation failed.
    """
    if shutil.which("cc") is not None:
        subprocess.run(["cc", "-Os", "-s", "-static", "-o", str(program), str(source)], check=True)
        return program
    target = f"{platform.machine()}-linux-musl"
    compiler = [sys.executable, "-m", "ziglang", "cc", "-Os", "-s", "-static", "-target", target]
    # The cache of our own program's build: without it the first build takes half a minute.
    cache = str(HOME / ".cache" / "zig")
    environ = {**os.environ, "ZIG_GLOBAL_CACHE_DIR": cache, "ZIG_LOCAL_CACHE_DIR": cache}
    subprocess.run([*compiler, "-o", str(program), str(source)], env=environ, check=True)
    return program
