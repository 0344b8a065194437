"""What a pod's whole network costs, and how much of that is its address."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from pathlib import Path
from statistics import median

from simulations.bench.bench import Bench
from simulations.bench.callers import SOURCE, Program, build, configuration
from simulations.bench.daemons import RANGE, alone, start
from simulations.bench.peers import HOST_LOCAL, OURS, PLUGIN_DIRECTORIES, install
from simulations.bench.results import Row, Table
from simulations.testbeds.hosts.conflist import PluginError, find_plugin
from simulations.testbeds.hosts.namespaces import Lab, why_unavailable
from simulations.testbeds.hosts.place import within

BRIDGE = "bridge"
ROUNDS = 10
PODS = 10
"""Pods in a round, for each program; their interfaces are in one namespace."""
SHARE_MAX = 0.05
"""Maximum share of our program in the time of a whole ADD."""
VERBS = ("ADD", "DEL")


def measure(bench: Bench) -> list[Table]:
    """
    Measure pods one after the other, each with both, and either IPAM program by itself.

    Raises:
        PluginError: a plugin is not installed, or namespaces are not available.
    """
    why = why_unavailable()
    if why is not None:
        raise PluginError(BRIDGE, "", 999, why)
    programs = install(bench.directory).parent
    for name in (BRIDGE, HOST_LOCAL):
        (programs / name).symlink_to(find_plugin(name, PLUGIN_DIRECTORIES))
    callers = build(SOURCE, bench.directory / "callers")
    taken: dict[tuple[str, str, str], list[float]] = {}
    with alone(bench.directory) as daemon, Lab() as lab:
        start(daemon)
        host, pod = lab.add_pod(), lab.add_pod()
        ipams: Mapping[str, Mapping[str, object]] = {
            OURS: {"type": OURS, "socket": str(daemon.cni_socket)},
            HOST_LOCAL: {
                "type": HOST_LOCAL,
                "ranges": [[{"subnet": RANGE}]],
                "dataDir": str(bench.directory / "files"),
            },
        }
        configs = {name: configuration(bench.directory / name, ipam) for name, ipam in ipams.items()}
        called = {
            (ipam, name): Program(programs / name, config, callers, netns=pod)
            for ipam, config in configs.items()
            for name in (BRIDGE, ipam)
        }
        for _ in range(bench.rounds(ROUNDS)):
            for load, program in called.items():
                for verb in VERBS:
                    spell = within(Path(host).name, partial(program.call, verb, 0, PODS))
                    taken.setdefault((verb, *load), []).extend(spell.seconds)
    rows: list[Row] = []
    for verb in VERBS:
        whole = [median(taken[verb, ipam, BRIDGE]) for ipam in ipams]
        own = [median(taken[verb, ipam, ipam]) for ipam in ipams]
        shares = [share / all_of_it for share, all_of_it in zip(own, whole, strict=True)]
        bar = [SHARE_MAX, None] if verb == "ADD" else None
        rows += [
            Row(text=f"{verb}, bridge and IPAM", unit="s", values=whole),
            Row(text=f"{verb}, IPAM alone", unit="s", values=own),
            Row(text="that is", unit="%", values=shares, bar=bar),
        ]
    text = (
        "The standard plugin `bridge` connects a pod, and asks an IPAM program for its address; medians."
        " `alone` is the same IPAM program without the plugin."
    )
    return [Table(title="A pod is connected", text=text, columns=[*ipams], rows=rows)]
