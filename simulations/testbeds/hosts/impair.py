"""
Injects network faults between hosts: one-way partitions, packet loss, delay and bandwidth limits.

Partitions and loss use nftables. Delay and bandwidth limits use netem, or `Wires` if the kernel has no netem.
All rules are attached to the switch's ports and the hosts' uplinks, so they disappear with those namespaces.
"""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Iterable
from functools import partial

from pyroute2 import IPRoute
from pyroute2.netlink.exceptions import NetlinkError

from simulations.simulator.stage import UnsupportedError
from simulations.testbeds.hosts.closable import Closable
from simulations.testbeds.hosts.namespaces import UPLINK, Lab, port_of
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.wires import Wires

_LOSS_STEPS = 10_000
"""The resolution of the loss probability, which is set in steps of 0.01%."""


class Segment(Closable):
    """A `Lab` network whose links can be blocked or degraded. Closing it removes the whole network."""

    def __init__(self, *, use_netem: bool | None = None) -> None:
        """
        Creates a network without any hosts.

        Args:
            use_netem: Whether to slow links with netem. None means to use it if the kernel supports it.
        """
        self._has_nft = shutil.which("nft") is not None
        self.names: list[str] = []
        """Names of the hosts, in the order in which they were added."""
        self.cuts: set[tuple[str, str]] = set()
        """The (source, target) pairs of hosts for which traffic is blocked."""
        self._losses: dict[str, float] = {}
        self._slowed: set[str] = set()
        self.has_netem = has_netem() if use_netem is None else use_netem
        self._wires = None if self.has_netem else Wires()
        try:
            self.lab = Lab() if self._wires is None else Lab(self._wires.cable)
        except BaseException:
            self._close_wires()
            raise

    def close(self) -> None:
        """Removes the network. Safe to call more than once."""
        self._close_wires()
        self.lab.close()

    def add_host(self, name: str, address: str) -> None:
        """Adds a host with unimpaired links. See `Lab.add_host` for the arguments."""
        self.lab.add_host(name, address)
        self.names.append(name)

    def sent_bytes(self) -> dict[str, int]:
        """Returns the number of bytes that each host has sent since it was added, keyed by host name."""
        received = within(self.lab.switch, _received_bytes)
        return {name: received.get(port_of(name), 0) for name in self.names}

    def cut(self, pairs: Iterable[tuple[str, str]]) -> None:
        """
        Blocks all traffic from the first host of each pair to the second, but not in the other direction.

        Raises:
            UnsupportedError: nftables is not installed.
        """
        self._require_nft()
        self.cuts |= set(pairs)
        self._apply_ruleset()

    def impair(self, hosts: Iterable[str], *, delay_s: float, loss: float, bytes_per_s: float) -> None:
        """
        Applies a delay, a loss probability and a bandwidth limit to each direction of the hosts' links.

        Raises:
            UnsupportedError: loss was requested, but nftables is not installed. The other impairments still
                apply.
        """
        for host in hosts:
            self._shape_link(host, delay_s, bytes_per_s)
            self._losses[host] = loss
        if loss:
            self._require_nft()
        self._apply_ruleset()

    def heal(self) -> None:
        """Removes all partitions and impairments."""
        for host in sorted(self._slowed):
            self._shape_link(host, 0.0, 0.0)
        self.cuts.clear()
        self._losses.clear()
        self._apply_ruleset()

    def _require_nft(self) -> None:
        if not self._has_nft:
            raise UnsupportedError("partitions and packet loss require nft (apt-get install nftables)")

    def _apply_ruleset(self) -> None:
        if self._has_nft:
            rules = ruleset(self.cuts, self._losses)
            run = partial(subprocess.run, ["nft", "-f", "-"], input=rules, text=True, check=True)
            within(self.lab.switch, run)

    def _shape_link(self, host: str, delay_s: float, bytes_per_s: float) -> None:
        if delay_s or bytes_per_s:
            self._slowed.add(host)
        elif host in self._slowed:
            self._slowed.remove(host)
        else:
            return
        if self._wires is not None:
            self._wires.slow(port_of(host), delay_s=delay_s, bytes_per_s=bytes_per_s)
            return
        # netem only delays outgoing packets. So the switch's port delays traffic to the host, and the host's
        # uplink delays traffic from it.
        within(self.lab.switch, partial(_netem, port_of(host), delay_s, bytes_per_s))
        within(self.lab.place(host).namespace, partial(_netem, UPLINK, delay_s, bytes_per_s))

    def _close_wires(self) -> None:
        if self._wires is not None:
            self._wires.close()


def ruleset(cuts: Iterable[tuple[str, str]], losses: dict[str, float]) -> str:
    """
    Returns a script for `nft -f` that atomically replaces the table of partition and loss rules.

    >>> print(ruleset([("a", "b")], {"c": 0.2}))
    table bridge weaveipam
    delete table bridge weaveipam
    table bridge weaveipam {
      set cut { type ifname . ifname; elements = { "to-a" . "to-b" }; }
      chain forward {
        type filter hook forward priority 0;
        iifname . oifname @cut drop
        iifname "to-c" numgen random mod 10000 < 2000 drop
        oifname "to-c" numgen random mod 10000 < 2000 drop
      }
    }
    """
    pairs = ", ".join(f'"{port_of(source)}" . "{port_of(target)}"' for source, target in sorted(cuts))
    elements = f" elements = {{ {pairs} }};" if pairs else ""
    lines = [
        "table bridge weaveipam",
        "delete table bridge weaveipam",
        "table bridge weaveipam {",
        f"  set cut {{ type ifname . ifname;{elements} }}",
        "  chain forward {",
        "    type filter hook forward priority 0;",
        "    iifname . oifname @cut drop",
    ]
    for host, loss in sorted(losses.items()):
        threshold = round(loss * _LOSS_STEPS)
        if threshold:
            # nft rejects a comparison that is always true, so omit it for 100% loss.
            condition = f"numgen random mod {_LOSS_STEPS} < {threshold} " if threshold < _LOSS_STEPS else ""
            lines += [
                f'    {direction} "{port_of(host)}" {condition}drop' for direction in ("iifname", "oifname")
            ]
    return "\n".join([*lines, "  }", "}"])


def has_netem() -> bool:
    """Returns whether the kernel supports netem. Requires root."""

    def probe() -> bool:
        try:
            _netem("lo", 0.001, 0.0)
        except NetlinkError:
            return False
        return True

    with Lab() as lab:
        return within(lab.switch, probe)


def _received_bytes() -> dict[str, int]:
    """Returns the number of bytes that each interface in the current namespace has received."""
    with IPRoute() as route:
        return {
            link.get_attr("IFLA_IFNAME"): link.get_attr("IFLA_STATS64")["rx_bytes"]
            for link in route.get_links()
        }


def _netem(interface: str, delay_s: float, bytes_per_s: float) -> None:
    """Configures netem on an interface in the current namespace, or removes it if both values are zero."""
    with IPRoute() as route:
        index = route.link_lookup(ifname=interface)[0]
        if delay_s or bytes_per_s:
            rate = {"rate": round(bytes_per_s)} if bytes_per_s else {}
            route.tc("replace", "netem", index=index, handle="1:", delay=round(delay_s * 1e6), **rate)
        else:
            route.tc("del", index=index, root=True)
