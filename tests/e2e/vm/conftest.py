"""A virtual machine and its peers, which the tests of a module share because booting is slow."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from simulations.testbeds.hosts.routed_cluster import RoutedCluster
from simulations.testbeds.hosts.segments import bridge_of
from simulations.testbeds.vm.machine import VirtualMachine
from support.virtual_machine import configure


@pytest.fixture(scope="module")
def cluster(program: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RoutedCluster]:
    """The host `near` on the machine's segment, and `far` behind a router. Their processes do not run yet."""
    hosts, ranges = {"near": (0, 1), "far": (1, 1)}, ["10.32.0.0/16", "fd00:32::/64"]
    with RoutedCluster(tmp_path_factory.mktemp("hosts"), program, hosts, ranges) as made:
        for daemon in made.daemons.values():
            daemon.plan = replace(daemon.plan, preset="lan")
        yield made


@pytest.fixture(scope="module")
def machine(cluster: RoutedCluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[VirtualMachine]:
    """A booted machine that has weaveipam's configuration, but none of its units."""
    with VirtualMachine(cluster.lab, [bridge_of(0)], tmp_path_factory.mktemp("vm")) as made:
        configure(made, "eth0", cluster.daemons["near"])
        made.power_on()
        yield made
