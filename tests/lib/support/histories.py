"""Random histories of a host that all end in the same state, for tests that history does not matter."""

from __future__ import annotations

import random
import subprocess
from collections.abc import Iterator, Sequence
from typing import Literal

Step = tuple[Literal["add", "remove", "restart", "wait"], str]


def history(seed: int, inputs: Sequence[str]) -> Iterator[Step]:
    """
    Yields steps that add the inputs in a random order, and then remove each for a moment.

    Restarts and long waits come in between. There is no restart after the last removal, because it would
    hide what the process remembers. In the end all inputs are present.
    """
    rng = random.Random(seed)

    def interruptions(*kinds: Literal["restart", "wait"]) -> list[Step]:
        return [(kind, "") for kind in kinds if rng.random() < 0.3]

    for name in rng.sample(inputs, len(inputs)):
        yield "add", name
        yield from interruptions("restart", "wait")
    for name in rng.sample(inputs, len(inputs)):
        yield from interruptions("restart")
        absent = dict.fromkeys([name, rng.choice(inputs)])
        for other in absent:
            yield "remove", other
        yield from interruptions("restart", "wait")
        for other in rng.sample([*absent], len(absent)):
            yield "add", other


def ip(*lines: str) -> None:
    """Runs `ip` commands in the network namespace of the calling thread. All must succeed."""
    subprocess.run(["ip", "-batch", "-"], input="\n".join(lines), text=True, check=True)
