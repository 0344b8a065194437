"""
The cluster is upgraded under load, first a canary and then two batches, and is then downgraded again.

The two releases have different wire versions (see `simulations.simulator.releases`). While a batch is down,
the other nodes must keep allocating. Each batch must allocate again after its restart, and the daemons must
converge even while their versions are mixed.
"""

from __future__ import annotations

from collections.abc import Sequence

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.releases import Release
from simulations.simulator.stage import Stage

NODES = 6
"""The default number of daemons at the start."""
MINUTES = 4.0
"""The default duration of the scenario."""
RELEASE: Release = "older"
"""The release that all daemons run at the start."""


def play(stage: Stage) -> None:
    """
    Upgrades the daemons batch by batch, and then downgrades the batches in reverse order.

    Each batch takes a tenth of the run, except that the canary's upgrade takes twice as long.
    """
    canary, *rest = stage.names
    batches = ([canary], rest[: len(rest) // 2], rest[len(rest) // 2 :])
    stage.load(adds_per_s=2.0, hold_s=10.0)
    stage.run(stage.seconds / 10)
    for batch, tenths in zip(batches, (2, 1, 1), strict=True):
        _switch_release(stage, "newer", batch, stage.seconds * tenths / 10)
    stage.claim("all nodes allocate after the upgrade", try_allocate(stage, stage.names))
    stage.run(stage.seconds / 10)
    for batch in reversed(batches):
        _switch_release(stage, "older", batch, stage.seconds / 10)
    stage.claim("all nodes allocate after the downgrade", try_allocate(stage, stage.names))
    stage.run(stage.seconds / 10)


def _switch_release(stage: Stage, release: Release, batch: Sequence[str], turn_s: float) -> None:
    """
    Drains a batch of nodes, and restarts their daemons with another release.

    The batch is down for a quarter of `turn_s` seconds. The remaining nodes must keep allocating meanwhile,
    and the batch must allocate again after its restart. Finally, the whole cluster must converge.
    """
    remaining = [name for name in stage.names if name not in batch]
    stage.load(adds_per_s=2.0, hold_s=10.0, at=remaining)
    # This releases the addresses of the batch's pods, as draining the nodes would.
    stage.release(batch)
    stage.stop(*batch)
    stage.install(release, *batch)
    stage.run(turn_s / 4)
    stage.claim(
        f"the remaining nodes keep allocating while a batch switches to the {release} release",
        try_allocate(stage, remaining),
    )
    stage.start(*batch)
    stage.load(adds_per_s=2.0, hold_s=10.0)
    stage.run(turn_s * 3 / 4)
    stage.claim(f"the batch allocates with the {release} release", try_allocate(stage, batch))
    stage.settle()
