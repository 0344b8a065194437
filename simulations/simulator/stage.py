"""
The interface through which a scenario controls a cluster of simulated or real daemons.

Scenarios use only `Stage`, so the same scenario runs both in virtual time and on real hosts.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Protocol

from weaveipam.core.protocol.keyring import Key

UNDECRYPTABLE_EVENTS = frozenset({"unsealed-packet", "unknown-key", "forged-packet"})
"""The events that a daemon reports for packets that it cannot decrypt. Replayed packets are not included."""


class UnsupportedError(Exception):
    """
    The stage does not support an action or a scenario. The message says what is missing.

    If only an action is unsupported, the run continues without it.
    """


class Stage(Protocol):
    """
    A running cluster, with operations that advance time, generate load and inject faults.

    Machines are identified by name. A parameter called `at` specifies the daemons that an operation applies
    to.
    """

    @property
    def seconds(self) -> float:
        """The planned duration of the scenario, which the scenario divides into its phases."""
        ...

    @property
    def names(self) -> Sequence[str]:
        """The names of all machines that were ever started, in order. Initially, the requested number."""
        ...

    @property
    def pool_size(self) -> int:
        """The number of allocatable addresses in the whole cluster."""
        ...

    def run(self, seconds: float) -> None:
        """Lets time pass."""
        ...

    # Clients

    def load(self, adds_per_s: float, hold_s: float, at: Sequence[str] = ()) -> None:
        """Starts a stream of clients on the daemons in `at`, or on all daemons. A rate of 0 stops it."""
        ...

    def burst(self, count: int, at: Sequence[str]) -> int:
        """Sends concurrent requests, spread over the daemons in `at`. Returns how many got an address."""
        ...

    def release(self, at: Sequence[str] = ()) -> None:
        """Releases all addresses that clients hold on the daemons in `at`, or on all daemons."""
        ...

    def use_name(self, name: str, at: str, pool: str = "default") -> bool:
        """Starts a pod with a sticky name, then deletes it, and returns whether it got an address."""
        ...

    def use_key(self, key: str, at: str) -> None:
        """Requests a cluster-wide key, and waits briefly. The key stays allocated until the run ends."""
        ...

    def set_pool(self, name: str, ranges: Sequence[str], at: str) -> None:
        """Asks a daemon to create or change a manual pool with these ranges, and waits for the response."""
        ...

    # The network

    def split(self, *groups: Sequence[str]) -> None:
        """Blocks all traffic between the groups. A machine that is in no group is isolated."""
        ...

    def cut(self, sources: Sequence[str], targets: Sequence[str]) -> None:
        """Blocks all traffic from `sources` to `targets`, but not in the other direction."""
        ...

    def heal(self) -> None:
        """Ends all partitions and link impairments."""
        ...

    def impair(
        self, at: Sequence[str], *, delay_s: float = 0.0, loss: float = 0.0, bytes_per_s: float = 0.0
    ) -> None:
        """Adds delay, loss and a bandwidth limit to all links of these machines. A limit of 0 means none."""
        ...

    # Machines

    def join(self, count: int) -> Sequence[str]:
        """Starts new daemons, which join through a running daemon, and returns their names."""
        ...

    def kill(self, *names: str) -> None:
        """Kills the daemons, like `kill -9`. Their hosts keep running."""
        ...

    def stop(self, *names: str) -> None:
        """Stops the daemons gracefully, as a service manager does."""
        ...

    def leave(self, *names: str) -> None:
        """Drains the hosts, tells their daemons to leave the cluster, and waits until they have exited."""
        ...

    def start(self, *names: str) -> None:
        """Starts daemons that are down, with the state on their disks."""
        ...

    def power_cut(self, *names: str) -> None:
        """Powers off the hosts immediately, so that their daemons, pods and unsynced data are lost."""
        ...

    def lose(self, *names: str) -> None:
        """Permanently loses the hosts and their pods. Only `start` brings a daemon back, with its disk."""
        ...

    def remove(self, names: Sequence[str], at: str, wait_s: float, *, force: bool = False) -> bool:
        """
        Asks a daemon to remove lost daemons, or paused daemons that have no pods.

        Returns whether the removal completed within `wait_s`. If it did not, it continues in the background.
        """
        ...

    def set_zone(self, zone: str, *names: str) -> None:
        """Sets the zone label of the nodes."""
        ...

    def drain(self, *names: str) -> None:
        """Makes Kubernetes evict the pods from the nodes, and schedule no new pods there."""
        ...

    def delete(self, *names: str) -> None:
        """Deletes the Nodes and permanently powers off their hosts, without any weaveipam command."""
        ...

    def slow_down(self, names: Sequence[str], times: float) -> None:
        """Makes the daemons take `times` times as long for their work as they would on an idle core."""
        ...

    def pause(self, *names: str) -> None:
        """Suspends the daemons' processes."""
        ...

    def resume(self, *names: str) -> None:
        """Resumes paused processes."""
        ...

    def snapshot(self, name: str) -> None:
        """Takes a snapshot of a host, including its disk and its pods."""
        ...

    def roll_back(self, name: str, *, isolated: bool = False, apart: bool = False) -> None:
        """
        Restores a host's disk and pods from its snapshot, and starts its daemon.

        Set `isolated` if the host can reach no daemon that has newer records. The checkers then tolerate that
        two daemons own the same address. `apart` is an older name for `isolated`.
        """
        ...

    def clone(self, name: str) -> str:
        """Starts a new host with a different address and a copy of this host's disk, and returns its name."""
        ...

    def scrap(self, name: str) -> None:
        """Permanently shuts down a host."""

    # Conflicts

    def used_twice(self) -> int:
        """Returns the number of duplicate IPs that the daemons report, summed over all daemons."""
        ...

    def unreachable(self, at: str) -> int:
        """Returns the number of addresses whose owners a daemon cannot reach."""
        ...

    # Encryption keys

    def set_keys(self, at: Sequence[str], *keys: Key) -> None:
        """Makes the daemons encrypt with the first key and accept all the keys, also after a restart."""
        ...

    # Checks

    def reported(self, events: Collection[str]) -> int:
        """Returns how often the daemons have reported these events so far."""
        ...

    def processor_s(self) -> float:
        """Returns the CPU seconds that the daemons have used. Simulated ones count only after `slow_down`."""
        ...

    def claim(self, text: str, held: object) -> None:
        """Asserts a condition. If `held` is false, `text` is reported as a violation."""
        ...

    def expect_majority(self) -> None:
        """Declares that a quorum stays connected, so that no request may fail or be slow until `settle`."""
        ...

    def settle(self) -> None:
        """
        Ends all faults, starts the daemons that are down but not lost, and waits for convergence.

        If the cluster does not converge in time, that is a violation.
        """
        ...
