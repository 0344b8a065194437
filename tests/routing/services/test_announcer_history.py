"""
A node announces the same in the end, in whatever order its inputs appeared or were briefly missing.

Each Service has `externalTrafficPolicy: Local` and one endpoint, so history cannot choose its node.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Any

import pytest

from support.failover import Segment
from weaveipam.routing.services.messages import Mode

pytestmark = [pytest.mark.slow, pytest.mark.computes]

NODES = "abc"
Input = Callable[[bool], object]
"""Makes one input of a node present or absent."""


def inputs_of(segment: Segment, name: str) -> dict[str, Input]:
    """Returns the inputs of a node, by description."""
    host = segment.hosts[name]

    def unless_present(group: set[str]) -> Input:
        return lambda present: group.discard(name) if present else group.add(name)

    return {
        "address": lambda present: host.set_address(exists=present),
        "carrier": lambda present: host.change_device(has_carrier=present),
        "link": lambda present: host.change_device(is_up=present),
        "default route": lambda present: host.set_default_route(exists=present),
        "API server": unless_present(segment.unwatching),
        "kube-proxy": lambda present: segment.proxies.update({name: "healthy" if present else "closed"}),
        "kube-proxy's rules": unless_present(segment.flushed),
        "endpoint": lambda present: segment.endpoints.update({name: name if present else ""}),
        "schedulable": unless_present(segment.cordoned),
    }


def started(seed: int, mode: Mode) -> Segment:
    """Returns a segment on which all inputs are present."""
    segment = Segment(NODES, seed, mode=mode)
    segment.proxies.update(dict.fromkeys(NODES, "healthy"))
    for service in NODES:
        segment.change(service, is_local=True)
    segment.run(10)
    return segment


def state_of(segment: Segment) -> dict[str, Any]:
    """Returns what the nodes hold, filter, listen for and report, and where the gateway sends traffic."""
    state: dict[str, Any] = {"findings": segment.findings(), "gateway": segment.announced}
    for name, host in segment.hosts.items():
        state[f"addresses of {name}"] = host.places
        state[f"rules of {name}"] = host._rules._replace(serial=0)
        state[f"sockets of {name}"] = {*host._listening.channels}
        state[f"election at {name}"] = [segment.entry(name, service) for service in NODES]
    return state


@pytest.mark.parametrize("mode", ["layer2", "local"])
@pytest.mark.parametrize("seed", range(1, 21))
def test_history_does_not_change_the_announcements(seed: int, mode: Mode) -> None:
    """A node boots without inputs, gets them in any order, loses each briefly, and restarts in between."""
    rng, segment = Random(seed), started(seed, mode)
    expected = state_of(started(seed, mode))
    name = rng.choice(NODES)
    inputs = inputs_of(segment, name)

    def wait_or_restart() -> None:
        restart = rng.choice([segment.stop, segment.stop_daemon, lambda _: segment.hosts[name].stop(), None])
        if restart and rng.random() < 0.4:
            restart(name)
            segment.run(rng.uniform(0, 3))
            segment.start(name)
        segment.run(rng.choice([0.1, 1, 5]))

    segment.power_off(name)
    for change in inputs.values():
        change(False)
    segment.start(name)
    for description in rng.sample(sorted(inputs), len(inputs)):
        wait_or_restart()
        inputs[description](True)
    for description in rng.sample(sorted(inputs), len(inputs)):
        inputs[description](False)
        wait_or_restart()
        inputs[description](True)
        segment.run(rng.uniform(0, 3))
    segment.run(90)

    segment.assert_calm()
    assert state_of(segment) == expected
