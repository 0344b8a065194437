"""
Measures how long it takes to set up a pod's whole network, and how much of that is address allocation.

One table compares weaveipam as the main plugin with a chain of standard plugins. The other uses the standard
`bridge` plugin, and compares weaveipam with host-local as its IPAM plugin.
"""

from __future__ import annotations

import json
import time
from collections.abc import Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from statistics import median
from typing import Any

from cni.conflists import MAIN_PROGRAM, Example, NetworkKind
from simulations.bench.bench import Bench
from simulations.bench.callers import SOURCE, Program, build, write_config
from simulations.bench.daemons import RANGE, single_daemon, start
from simulations.bench.plugins import HOST_LOCAL, OURS, PLUGIN_DIRECTORIES, install
from simulations.bench.results import Row, Table
from simulations.testbeds.hosts.conflist import PluginError, find_plugin
from simulations.testbeds.hosts.namespaces import Lab, why_unavailable
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.processes import Daemon
from weaveipam.core.decisions.pool_change import POOLS_MAX

BRIDGE = "bridge"
ROUNDS = 10
PODS = 10
"""The number of pods per round and plugin in the `bridge` measurement. They share one network namespace."""
SHARE_MAX = 0.05
"""The maximum fraction of a whole ADD that weaveipam's IPAM plugin may take."""
VERBS = ("ADD", "DEL")

STANDARD = "standard plugins"
EXISTING_PODS = (0, 250)
"""The numbers of pods that already run on the node during the measurements."""
CHAIN_ROUNDS = 50
PAUSE_S = 1.0
"""Seconds between two pods on the same node. A tight loop would keep all caches unrealistically warm."""
FLOOR, MANY_POOLS = "only the kernel's work", f"weaveipam with {POOLS_MAX:,} pools"
"""The names of two cases: a minimal plugin (`floor.c`) as a lower bound, and a daemon with many pools."""
ABOVE_FLOOR_MAX = 1.6
"""The maximum duration of weaveipam's ADD, as a multiple of the lower bound."""
SPEEDUP_MIN = 3.0
"""The minimum speedup of ADD over the standard plugins."""
MTU = 1450


class Node:
    """A host in its own network namespace, which calls a chain of plugins as a container runtime does."""

    def __init__(
        self, lab: Lab, programs: Path, callers: Path, document: Mapping[str, Any], namespace: str = ""
    ) -> None:
        """Uses the network namespace of an existing host, or creates one if `namespace` is empty."""
        self._lab, self._programs, self._callers, self._document = lab, programs, callers, document
        self._namespace = namespace or Path(lab.add_pod()).name
        self.pods = 0
        """The number of pods that keep running on the node."""

    def add_pod(self) -> None:
        """Adds a pod that keeps running until the end of the benchmark."""
        self._call("ADD", self._lab.add_pod())
        self.pods += 1

    def time_pod(self, netns: str, args: str = "") -> dict[str, float]:
        """Adds one more pod with `args` as `CNI_ARGS`, and deletes it. Returns the seconds of each verb."""
        return {verb: self._call(verb, netns, args) for verb in VERBS}

    def _call(self, verb: str, netns: str, args: str = "") -> float:
        """Calls every plugin of the chain, and returns their total seconds without the runtime's overhead."""
        config, plugins = self._programs.with_name("plugin"), self._document["plugins"]
        shared = {key: self._document[key] for key in ("cniVersion", "name")}
        took_s = 0.0
        for plugin in plugins if verb == "ADD" else reversed(plugins):
            config.write_text(json.dumps({**plugin, **shared}))
            program = Program(self._programs / plugin["type"], config, self._callers, netns, args)
            took_s += within(self._namespace, partial(program.call, verb, self.pods, 1)).seconds[0]
            if verb == "ADD":
                shared["prevResult"] = json.loads(config.with_suffix(".answers").read_text())
        return took_s


def measure(bench: Bench) -> list[Table]:
    """
    Measures whole plugin chains, and the fraction of a `bridge` call that is spent on IPAM.

    Raises:
        PluginError: a plugin is not installed, or network namespaces are unavailable.
    """
    why = why_unavailable()
    if why is not None:
        raise PluginError(BRIDGE, "", 999, why)
    programs, callers = prepare_programs(bench.directory)
    build(SOURCE.with_name("floor.c"), programs / "floor")
    with single_daemon(bench.directory) as daemon, _daemon_with_many_pools(bench) as crowded:
        start(daemon)
        start(crowded)
        bridge = _measure_bridge(bench, daemon, programs, callers)
        return [_measure_chains(bench, {OURS: daemon, MANY_POOLS: crowded}, programs, callers), bridge]


def prepare_programs(directory: Path) -> tuple[Path, Path]:
    """Returns a new directory with our plugins and the standard ones, and the binary that calls them."""
    programs = install(directory).parent
    (programs / MAIN_PROGRAM).symlink_to(programs / OURS)
    for name in (BRIDGE, HOST_LOCAL, "ptp", "portmap"):
        (programs / name).symlink_to(find_plugin(name, PLUGIN_DIRECTORIES))
    return programs, build(SOURCE, directory / "callers")


def _daemon_with_many_pools(bench: Bench) -> Daemon:
    """Returns a daemon with the maximum number of pools, all of which are eligible for pods."""
    config = bench.directory / "pools.json"
    numbers = range(min(POOLS_MAX, bench.scaled(POOLS_MAX)))
    pools = [{"name": f"p{n}", "ranges": [f"10.{n >> 6}.{n % 64 * 4}.0/23"]} for n in numbers]
    config.write_text(json.dumps({"pool": pools}))
    return Daemon(replace(single_daemon(bench.directory, "crowded").plan, pools=(), config=config))


def standard_conflist(directory: Path) -> dict[str, Any]:
    """Returns a configuration of standard plugins that is equivalent to weaveipam's default install."""
    ranges, routes = [[{"subnet": RANGE}]], [{"dst": "0.0.0.0/0"}]
    ipam = {"type": HOST_LOCAL, "ranges": ranges, "routes": routes, "dataDir": str(directory)}
    plugins = [{"type": "ptp", "mtu": MTU, "ipam": ipam}, {"type": "portmap", "snat": True}]
    return {"cniVersion": "0.4.0", "name": "standard", "plugins": plugins}


def _measure_chains(bench: Bench, daemons: Mapping[str, Daemon], programs: Path, callers: Path) -> Table:
    """Times ADD and DEL through each plugin chain, on an empty node and on a full one."""
    conflists = {
        name: Example(daemon.cni_socket, network=NetworkKind.VETH, mtu=MTU).document()
        for name, daemon in daemons.items()
    }
    conflists[STANDARD] = standard_conflist(bench.directory / "files")
    conflists[FLOOR] = {**conflists[STANDARD], "plugins": [{"type": "floor"}]}
    timings: dict[tuple[str, str, int], list[float]] = {}
    with Lab() as lab:
        nodes = {name: Node(lab, programs, callers, document) for name, document in conflists.items()}
        for pod_count in EXISTING_PODS:
            bench.progress(f"{pod_count} pods on the node")
            for node in nodes.values():
                while node.pods < pod_count:
                    node.add_pod()
            # Keep the namespaces until the end, because the kernel deletes them in the background, which
            # would delay other calls.
            for _ in range(bench.scaled(CHAIN_ROUNDS)):
                for name, node in nodes.items():
                    time.sleep(PAUSE_S / len(nodes))
                    for verb, took_s in node.time_pod(lab.add_pod()).items():
                        timings.setdefault((verb, name, pod_count), []).append(took_s)
    rows = [
        Row(
            text=f"{verb}, {name}",
            unit="s",
            values=[median(timings[verb, name, pods]) for pods in EXISTING_PODS],
        )
        for verb in VERBS
        for name in (conflists if verb == "ADD" else (OURS, STANDARD))
    ]

    def ratios(name: str, other: str) -> list[float]:
        return [
            median(timings["ADD", name, pods]) / median(timings["ADD", other, pods]) for pods in EXISTING_PODS
        ]

    rows += [
        Row(
            text="ADD, standard plugins beside ours",
            unit="x",
            values=ratios(STANDARD, OURS),
            bar=SPEEDUP_MIN,
            more_is_better=True,
        ),
        Row(
            text="ADD, ours beside the kernel's work",
            unit="x",
            values=ratios(OURS, FLOOR),
            bar=ABOVE_FLOOR_MAX,
        ),
        Row(text="ADD, many pools beside one", unit="x", values=ratios(MANY_POOLS, OURS), bar=1.1),
    ]
    text = (
        "Median time to set up or tear down a pod's interface, IPv4 address and routes, at one pod per"
        " second and without host ports. weaveipam uses the configuration of the default Kubernetes"
        " install. The time of the standard plugins is the sum of `ptp`, host-local and `portmap`."
    )
    return Table(
        title="The whole chain", text=text, columns=EXISTING_PODS, across="pods on the node", rows=rows
    )


def _measure_bridge(bench: Bench, daemon: Daemon, programs: Path, callers: Path) -> Table:
    """Times `bridge` with each IPAM plugin, and each IPAM plugin on its own, one pod at a time."""
    timings: dict[tuple[str, str, str], list[float]] = {}
    with Lab() as lab:
        host, pod = lab.add_pod(), lab.add_pod()
        ipams: Mapping[str, Mapping[str, object]] = {
            OURS: {"type": OURS, "socket": str(daemon.cni_socket)},
            HOST_LOCAL: {
                "type": HOST_LOCAL,
                "ranges": [[{"subnet": RANGE}]],
                "dataDir": str(bench.directory / "files"),
            },
        }
        configs = {name: write_config(bench.directory / name, ipam) for name, ipam in ipams.items()}
        programs_by_load = {
            (ipam, name): Program(programs / name, config, callers, netns=pod)
            for ipam, config in configs.items()
            for name in (BRIDGE, ipam)
        }
        for _ in range(bench.scaled(ROUNDS)):
            for load, program in programs_by_load.items():
                for verb in VERBS:
                    series = within(Path(host).name, partial(program.call, verb, 0, PODS))
                    timings.setdefault((verb, *load), []).extend(series.seconds)
    rows: list[Row] = []
    for verb in VERBS:
        whole = [median(timings[verb, ipam, BRIDGE]) for ipam in ipams]
        own = [median(timings[verb, ipam, ipam]) for ipam in ipams]
        shares = [ipam_s / total_s for ipam_s, total_s in zip(own, whole, strict=True)]
        bar = [SHARE_MAX, None] if verb == "ADD" else None
        rows += [
            Row(text=f"{verb}, bridge and IPAM", unit="s", values=whole),
            Row(text=f"{verb}, IPAM alone", unit="s", values=own),
            # The IPAM plugin's share of the whole call.
            Row(text="that is", unit="%", values=shares, bar=bar),
        ]
    text = (
        "Median time for the standard `bridge` plugin to connect a pod, including its call of the IPAM"
        " plugin. The `IPAM alone` rows call the same IPAM plugin directly."
    )
    return Table(title="A pod is connected", text=text, columns=[*ipams], rows=rows)
