"""
A small cluster runs for a week, with day and night load, restarts, partitions and a power failure.

Every day has a busy half and a quiet half. During the busy half, one daemon is restarted, and is then
isolated for a while. Both sides of that partition must keep allocating. At the end of the week, no address
may have leaked, and the map of address ownership must not have become fragmented.
"""

from __future__ import annotations

from simulations.simulator.expected_addresses import try_allocate
from simulations.simulator.stage import Stage

NODES = 3
"""The default number of daemons at the start."""
MINUTES = 7 * 24 * 60.0
"""The default duration of the scenario."""
PRESET = "wan"
"""The preset for the daemons' timeouts and intervals."""
PROBE_INTERVAL_S = 60.0
"""
Infrequent probes let the simulated week run in about a minute.

The interval can be this long because the scenario only needs the daemons to detect each fault eventually.
"""
DAYS = 7
"""The number of days into which the run is divided, however long it is."""
PODS_A_DAY = 1000
"""The rate at which pods start during the busy half of a day, in pods per day."""
ADDS_PER_S_MAX = 4.0
"""The most pod starts per second. It matters if `--minutes` makes the days very short."""
PARTITION_S = 1800.0
"""The duration of a partition in seconds, long enough for each side to declare the other dead."""


def play(stage: Stage) -> None:
    """Simulates the week day by day. New hosts join on days three and five, and all lose power on day six."""
    day_s = stage.seconds / DAYS
    adds_per_s = min(PODS_A_DAY / day_s, ADDS_PER_S_MAX)
    for day in range(1, DAYS + 1):
        name = stage.names[day % len(stage.names)]
        stage.load(adds_per_s, hold_s=day_s / 40)
        stage.run(day_s / 4)
        if day in {3, 5}:
            stage.join(1)
        stage.stop(name)
        stage.run(min(60.0, day_s / 20))
        stage.start(name)
        stage.run(day_s / 4)
        others = [other for other in stage.names if other != name]
        stage.split([name], others)
        stage.run(min(PARTITION_S, day_s / 20))
        sides = [name, others[0]]
        stage.claim(f"both sides of the partition on day {day} keep allocating", try_allocate(stage, sides))
        stage.heal()
        stage.load(adds_per_s / 10, hold_s=day_s / 10)
        if day == DAYS - 1:
            stage.power_cut(*stage.names)
            stage.run(min(600.0, day_s / 20))
            stage.start(*stage.names)
        stage.run(day_s / 2)
