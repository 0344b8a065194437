"""
Makes the host port rules match the running pods, for example after a firewall reload.

`weaveipam-veth` keeps a note for each pod with host ports (see `cni/native/hostports.c`). This module
restores missing rules from the notes. It cannot pass them to `portmap` again, because `portmap` writes to
`/proc/sys`, which is read-only in a container.

Before that, `stale_host_ports` deletes the rules of pods that are gone.
"""

from __future__ import annotations

import errno
import fcntl
import json
import os
from collections.abc import Collection, Iterator
from contextlib import suppress
from ipaddress import ip_interface
from pathlib import Path
from socket import if_indextoname

from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.keys import CniContainer
from weaveipam.core.protocol.reports import Report
from weaveipam.routing.firewall.stale_flows import reset_flows_to_ports
from weaveipam.routing.kernel.iptables import (
    Iptables,
    IptablesError,
    in_use,
    of_host,
    rules_generation,
)
from weaveipam.routing.kernel.netlink import FAMILIES, Netlink
from weaveipam.routing.kernel.nft_netlink import Connection
from weaveipam.routing.kernel.nftables_rules import NftTable
from weaveipam.routing.pods.pod_links import LinkPart, read_parts
from weaveipam.routing.pods.portmap_rules import DISPATCH, HOOKS, PodPorts, pod_ports
from weaveipam.routing.pods.stale_host_ports import StaleHostPorts
from weaveipam.system.log import PlainLog

_NFTABLES_TABLE = "cni_hostport"
"""The table of `portmap`'s nftables backend, whose rules have the container's ID as their comment."""


class HostPorts:
    """The reconciler for the host ports of this host's pods. `socket` is the path of the daemon's socket."""

    def __init__(self, socket: str, log: PlainLog) -> None:
        self._directory = Path(socket).parent
        self._log = log
        self._stale = StaleHostPorts(socket, log)
        self._intact: tuple[list[tuple[Path, PodPorts]], int | None] | None = None
        """The pods and the generation of the rules when nothing was last found missing."""

    def reconcile(self) -> None:
        """Deletes the rules of pods that are gone, and restores missing rules."""
        folder = f"*.ports-{Path('/proc/thread-self/ns/net').stat().st_ino}"
        self._stale.read_chains()
        notes = sorted(self._directory.glob(f"{folder}/*:*"))
        problems = []
        try:
            self._stale.delete_stale(dict(_noted_containers(notes)))
        except (OSError, IptablesError) as error:
            problems.append(f"cannot delete the host ports of a pod that is gone: {error}")
        try:
            pods = [*_connected_pods(notes)]
            errors = self._restore_missing(pods) if pods else []
        except (OSError, IptablesError) as error:
            errors = [str(error)]
        if errors:
            advice = "Recreate the pods that have host ports"
            problems.append(f"cannot restore host ports: {'; '.join(errors)}. {advice}")
        report = Problem("firewall-incomplete", "; ".join(problems)) if problems else None
        self._log.update("host ports", report)

    def _restore_missing(self, pods: list[tuple[Path, PodPorts]]) -> list[str]:
        """Returns an error message for each pod whose rules were rejected."""
        current = pods, rules_generation()
        if current == self._intact and current[1] is not None:
            return []
        rules = {version: _active_rules(version) for version in {pod.address.version for _, pod in pods}}
        missing = [(note, pod) for note, pod in pods if not _is_open(pod, rules[pod.address.version])]
        if not missing:
            self._intact = current
            return []
        iptables, errors = of_host(), []
        for note, pod in missing:
            try:
                self._restore(iptables, note, pod)
            except IptablesError as error:
                errors.append(str(error))
        return errors

    def _restore(self, iptables: Iptables, note: Path, pod: PodPorts) -> None:
        """Installs a pod's rules, unless the CNI plugin is adding or deleting them, or has just done so."""
        version = pod.address.version
        with suppress(FileNotFoundError, BlockingIOError), note.open() as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            if os.fstat(file.fileno()).st_nlink and not _is_open(pod, _active_rules(version)):
                _install(iptables, pod)
                self._log(Report.info("host-ports-restored", address=str(pod.address)))
        with suppress(OSError):  # `Firewall` reports a kernel that cannot do this
            reset_flows_to_ports(version, pod.ports)


def _noted_containers(notes: Collection[Path]) -> Iterator[tuple[CniContainer, bool]]:
    """Yields the container of each readable note, and whether its interface on the host still exists."""
    for path in notes:
        network, _, container = path.name.partition(":")
        with suppress(FileNotFoundError, KeyError, TypeError, ValueError):
            yield CniContainer(network, container), _has_device(json.loads(path.read_bytes())["index"])


def _has_device(index: int) -> bool:
    try:
        if_indextoname(index)
    except OSError as error:
        if error.errno not in {errno.ENXIO, errno.ENODEV}:
            raise
        return False
    return True


def _connected_pods(notes: Collection[Path]) -> Iterator[tuple[Path, PodPorts]]:
    """Yields each note with its ports, for every IP version in which the host still routes to that pod."""
    if not notes:
        return
    with Netlink() as netlink:
        links = set(read_parts(netlink))
    for path in notes:
        with suppress(FileNotFoundError, AttributeError, KeyError, TypeError, ValueError):
            note = json.loads(path.read_bytes())
            addresses = [ip_interface(entry["address"]).ip for entry in note["ips"]]
            # `portmap` uses the first address of each version.
            for address in {address.version: address for address in reversed(addresses)}.values():
                pod = pod_ports(path.name.partition(":")[2], address, note["network"])
                if pod.ports and LinkPart(note["index"], address, is_route=True) in links:
                    yield path, pod


def _active_rules(version: int) -> str:
    """Returns the text of the rules that lead to pods' host ports, in all firewall backends."""
    texts = [
        _list(iptables, version, DISPATCH)
        for iptables in in_use()
        if all(DISPATCH in _list(iptables, version, hook) for hook in HOOKS)
    ]
    with suppress(OSError), Connection() as connection:
        rules = NftTable(connection, FAMILIES[version], _NFTABLES_TABLE).all_rules()
        texts += [f"{rule.comment}\0" for _, rule in rules]
    return "\n".join(texts)


def _is_open(pod: PodPorts, active_rules: str) -> bool:
    jumps = {tuple(rule.arguments) for rule in pod.rules if rule.chain == DISPATCH}
    return active_rules.count(pod.chain) >= len(jumps) or f"{pod.container}\0" in active_rules


def _list(iptables: Iptables, version: int, chain: str) -> str:
    return iptables.run(version, ["-t", "nat", "-S", chain]) or ""


def _install(iptables: Iptables, pod: PodPorts) -> None:
    def succeeds(*arguments: str) -> bool:
        return iptables.run(pod.address.version, ["-t", "nat", *arguments]) is not None

    for chain in {rule.chain for rule in pod.rules if rule.chain.startswith("CNI-")}:
        succeeds("-N", chain)  # fails if the chain exists
    for chain, arguments, position in pod.rules:
        if not succeeds("-C", chain, *arguments) and not succeeds(position, chain, *arguments):
            raise IptablesError(f"iptables rejects the rule {' '.join(arguments)} for {pod.address}")
