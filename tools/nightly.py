"""Runs the parts of `make sim-nightly`. An interrupted run continues unless the code has changed."""

from __future__ import annotations

import argparse
import signal
import subprocess
import sys
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import TypeAlias

from simulations.checkpoint import Checkpoint
from simulations.simulator.session import EXIT_INTERRUPTED
from simulations.sources import fingerprint
from support.defects import DEFECTS

CHECKPOINTS = Path("build/nightly")
SEEDS_PER_DAY = 1000
SEEDS_PER_STEP = 50
_DAY_S = 86_400

Steps: TypeAlias = Mapping[str, list[str]]
"""The command of each step, by name."""
Part: TypeAlias = Callable[[Checkpoint], Steps]


def _seeds(checkpoint: Checkpoint) -> Steps:
    """Returns the steps for the seeds of the day on which the run started."""
    first = checkpoint.started_at() // _DAY_S * SEEDS_PER_DAY
    starts = range(first, first + SEEDS_PER_DAY, SEEDS_PER_STEP)
    ranges = (f"{start}-{start + SEEDS_PER_STEP - 1}" for start in starts)
    return {seeds: [sys.executable, "-m", "simulations", "run", "--seeds", seeds] for seeds in ranges}


def _defects(_: Checkpoint) -> Steps:
    """Returns the steps that plant each known defect, and print the seeds that detect it."""
    return {it.name: [sys.executable, "-m", "support.defects", it.name, "1-200"] for it in DEFECTS}


def _tests(target: str) -> Part:
    """Returns the part for a make target that runs pytest, and so can continue with the next test."""
    return lambda checkpoint: {
        target: ["make", target, f"ARGS=--allow-empty -p support.resume --checkpoint={checkpoint.path}"]
    }


def _target(target: str) -> Part:
    return lambda _: {target: ["make", target, "ARGS="]}


PARTS: Mapping[str, Part] = {
    "seeds": _seeds,
    "tests": _tests("test-nightly"),
    "vm": _tests("test-vm"),
    "arm64": _target("test-arm64"),
    "fresh": _target("test-fresh"),
    "defects": _defects,
    "coverage": _target("coverage"),
}


class NightlyRun:
    """A run of some parts, each of which has a checkpoint in `directory`."""

    def __init__(self, parts: Mapping[str, Part], directory: Path, *, again: bool = False) -> None:
        self._checkpoints = {name: Checkpoint(directory / name) for name in parts}
        for checkpoint in self._checkpoints.values():
            checkpoint.start(fingerprint(), again=again)
        self._steps = {name: part(self._checkpoints[name]) for name, part in parts.items()}

    def run(self) -> int:
        """Runs the remaining steps, also those after a failed one. Returns the exit status."""
        failed, status = [], EXIT_INTERRUPTED
        with suppress(KeyboardInterrupt):
            for part, steps in self._steps.items():
                for step in self._remaining(part):
                    print(f"\n== {part}: {step}. Remaining: {self._describe_remaining()}", flush=True)
                    if _succeeds(steps[step]):
                        self._checkpoints[part].complete(step)
                    else:
                        failed.append(f"{part}: {step}")
            status = 1 if failed else 0
        if status == 0:
            for checkpoint in self._checkpoints.values():
                checkpoint.finish()
            print(f"\nAll parts passed: {', '.join(self._steps)}")
            return 0
        print("".join(f"\nFailed: {step}" for step in failed))
        print(f"Remaining: {self._describe_remaining()}")
        print("Repeat the command to continue, or add ARGS=--again to start over.")
        return status

    def _remaining(self, part: str) -> list[str]:
        completed = self._checkpoints[part].completed()
        return [step for step in self._steps[part] if step not in completed]

    def _describe_remaining(self) -> str:
        return ", ".join(
            f"{part} ({count} of {len(steps)} steps)" if len(steps) > 1 else part
            for part, steps in self._steps.items()
            if (count := len(self._remaining(part)))
        )


def _succeeds(command: list[str]) -> bool:
    """Runs a command. Unlike `subprocess.run`, this lets it remove its clusters after Ctrl-C."""
    with subprocess.Popen(command) as process:
        try:
            return process.wait() == 0
        except KeyboardInterrupt:
            process.wait()
            raise


def main() -> None:
    """Runs the parts that the command line names."""
    parser = argparse.ArgumentParser(prog="make sim-nightly", description=__doc__)
    parser.add_argument("parts", nargs="+", choices=PARTS)
    parser.add_argument("--again", action="store_true", help="also repeat the steps that have passed")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    parts = {name: PARTS[name] for name in options.parts}
    sys.exit(NightlyRun(parts, CHECKPOINTS, again=options.again).run())


if __name__ == "__main__":
    main()
