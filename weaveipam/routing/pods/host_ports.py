"""
Makes the host port rules match the running pods, for example after a firewall reload.

`weaveipam-veth` keeps a note for each pod with host ports (see `cni/native/hostports.c`). This module
restores missing rules from the notes. It cannot pass them to `portmap` again, because `portmap` writes to
`/proc/sys`, which is read-only in a container.

Stale rules are deleted afterwards, so that a port stays open if they lead to the right address.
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
from typing import NamedTuple

from weaveipam.client.routes_client import RoutesClient
from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.keys import CniContainer
from weaveipam.core.protocol.reports import Report
from weaveipam.routing.firewall.stale_flows import PortChanges
from weaveipam.routing.kernel.iptables import Iptables, IptablesError, of_host, rules_generation
from weaveipam.routing.kernel.netlink import Netlink
from weaveipam.routing.model import PortMapping
from weaveipam.routing.pods.pod_links import LinkPart, read_parts
from weaveipam.routing.pods.portmap_chains import InstalledPorts, PodChain, read_installed
from weaveipam.routing.pods.portmap_rules import PodPorts, pod_ports
from weaveipam.routing.pods.stale_host_ports import Wanted, hidden_ports, wanted_mappings
from weaveipam.system.log import PlainLog


class _Note(NamedTuple):
    """The CNI plugin's record of a pod with host ports."""

    path: Path
    container: CniContainer
    device: int
    """The index of the pod's interface on the host."""
    ports: list[PodPorts]
    """The pod's host ports in each IP version."""

    def wanted(self) -> set[PortMapping] | None:
        """Returns the pod's mappings, or None if its interface is gone."""
        if not _has_device(self.device):
            return None
        return {mapping for pod in self.ports for mapping in pod.mappings}


class HostPorts:
    """The reconciler for the host ports of this host's pods. `socket` is the path of the daemon's socket."""

    def __init__(self, socket: str, log: PlainLog) -> None:
        self._directory = Path(socket).parent
        self._client = RoutesClient(socket)
        self._log = log
        self._installed = InstalledPorts((), ())
        self._generation: int | None = None
        """The generation of the rules when `_installed` was read, or None if it must be read again."""

    def reconcile(self) -> PortChanges:
        """Restores missing rules, and deletes stale ones. Returns the changes that make flows stale."""
        opened: set[PortMapping] = set()
        closed: set[PortMapping] = set()
        errors: list[str] = []
        try:
            installed = self._read_installed()  # first, so that no rule is newer than the list of pods
            notes = [*_read_notes(self._directory)]
            for note, pod in _missing_ports(notes, installed):
                try:
                    opened.update(self._restore(note, pod))
                except IptablesError as error:
                    errors.append(f"cannot restore host ports: {error}. Recreate the pod with {pod.address}")
            noted = {note.container: note.wanted() for note in notes}
            wanted = wanted_mappings(installed.chains, noted, self._client)
            for chain in installed.chains:
                try:
                    closed.update(self._delete_stale(chain, wanted))
                except IptablesError as error:
                    errors.append(f"cannot delete the stale host ports in {chain.name}: {error}")
            if opened or closed:
                installed = self._read_installed()
            hidden = {problem.subject: problem for problem in hidden_ports(installed.chains, wanted)}
            self._log.update_all("hidden host ports", hidden)
        except (OSError, IptablesError) as error:
            errors.append(f"cannot check the host ports: {error}")
        self._log.update("host ports", Problem("firewall-incomplete", "; ".join(errors)) if errors else None)
        return PortChanges(frozenset(opened), frozenset(closed))

    def _read_installed(self) -> InstalledPorts:
        generation = rules_generation()
        if generation is None or generation != self._generation:
            self._installed, self._generation = read_installed(), generation
        return self._installed

    def _restore(self, note: _Note, pod: PodPorts) -> Collection[PortMapping]:
        """Installs a pod's rules and returns its mappings, unless a CNI call for the pod has intervened."""
        with suppress(FileNotFoundError, BlockingIOError), note.path.open() as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            # A container that has restarted has another note under the same name.
            if os.fstat(file.fileno()).st_nlink and _read_note(note.path) == note:
                # The pod's ADD may have finished since the rules were read.
                if not self._read_installed().has(pod):
                    self._generation = None
                    _install(of_host(), pod)
                    self._log(Report.info("host-ports-restored", address=str(pod.address)))
                return pod.mappings
        return ()

    def _delete_stale(self, chain: PodChain, wanted: Wanted) -> Collection[PortMapping]:
        """Deletes a chain's stale mappings, and returns those that no running pod has as well."""
        if chain.container not in wanted:
            return ()
        mappings = wanted[chain.container]
        stale = chain.mappings.difference(mappings or ())
        if mappings is not None and not stale:
            return ()
        self._generation = None
        is_deleted = chain.delete() if mappings is None else chain.delete_mappings(stale)
        if is_deleted:
            self._log(Report.info("host-ports-removed", chain=chain.name, container=chain.container.id))
        return stale.difference(*filter(None, wanted.values()))


def _read_notes(directory: Path) -> Iterator[_Note]:
    folder = f"*.ports-{Path('/proc/thread-self/ns/net').stat().st_ino}"
    return filter(None, map(_read_note, sorted(directory.glob(f"{folder}/*:*"))))


def _read_note(path: Path) -> _Note | None:
    """Returns a note, or None if it is gone or malformed."""
    network, _, container = path.name.partition(":")
    with suppress(FileNotFoundError, AttributeError, KeyError, TypeError, ValueError):
        note = json.loads(path.read_bytes())
        addresses = [ip_interface(entry["address"]).ip for entry in note["ips"]]
        # `portmap` uses the first address of each version.
        firsts = {address.version: address for address in reversed(addresses)}.values()
        ports = [pod_ports(container, address, note["network"]) for address in firsts]
        return _Note(path, CniContainer(network, container), int(note["index"]), ports)
    return None


def _has_device(index: int) -> bool:
    try:
        if_indextoname(index)
    except OSError as error:
        if error.errno not in {errno.ENXIO, errno.ENODEV}:
            raise
        return False
    return True


def _missing_ports(notes: Collection[_Note], installed: InstalledPorts) -> list[tuple[_Note, PodPorts]]:
    """Returns the ports that lack rules, for every IP version in which the host still routes to the pod."""
    missing = [(note, pod) for note in notes for pod in note.ports if pod.mappings and not installed.has(pod)]
    if not missing:
        return []
    with Netlink() as netlink:
        links = set(read_parts(netlink))
    return [
        (note, pod) for note, pod in missing if LinkPart(note.device, pod.address, is_route=True) in links
    ]


def _install(iptables: Iptables, pod: PodPorts) -> None:
    def succeeds(*arguments: str) -> bool:
        return iptables.run(pod.address.version, ["-t", "nat", *arguments]) is not None

    for chain in {rule.chain for rule in pod.rules if rule.chain.startswith("CNI-")}:
        succeeds("-N", chain)  # fails if the chain exists
    for chain, arguments, position in pod.rules:
        if not succeeds("-C", chain, *arguments) and not succeeds(position, chain, *arguments):
            raise IptablesError(f"iptables rejects the rule {' '.join(arguments)}")
