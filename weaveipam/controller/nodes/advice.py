"""
Builds the events that tell operators which daemons are unreachable, and what they can do about it.

The addresses of an unreachable daemon stay unusable until it returns or is removed, and the right remedy
depends on its Node. If the kubelet is running, the daemon needs repair. Otherwise the operator must check the
host, and then either restart it or confirm that it is down. The suggested commands work as printed on any
machine with `kubectl`.

A daemon's *identity* has the form `NAME#INCARNATION`, and its *binding* records the Node on which it runs
(see `removal`). After quorum loss, a removal also needs the list of all remaining daemons, the *survivors*
(see `survivors`). This module performs no I/O.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from weaveipam.client.responses import Identity, RollCall
from weaveipam.controller.nodes import bindings
from weaveipam.controller.nodes.removal import (
    MemberInfo,
    RemovalPlan,
    electors_suffice,
    name_of,
    removed_events,
)
from weaveipam.controller.nodes.survivors import Survivors
from weaveipam.core.protocol.wording import listed
from weaveipam.kube.events import MESSAGE_MAX, Event
from weaveipam.kube.node import OUT_OF_SERVICE

NAMED_MAX = 5
"""The maximum number of nodes or pods in a suggested command, and of node events in the status ConfigMap."""


def identities(rows: Collection[Identity]) -> list[str]:
    """Converts a list of members from the HTTP API into identities of the form `NAME#INCARNATION`."""
    return [f"{row['name']}#{row['incarnation']}" for row in rows]


@dataclass(frozen=True, slots=True)
class Advice:
    """Builds the events for operators that result from one `RemovalPlan`."""

    plan: RemovalPlan
    members: Collection[MemberInfo]
    view: RollCall
    """The daemon's latest report on the electors and on the progress of removals (a `RollCall`)."""
    namespace: str
    """The namespace of the weaveipam DaemonSet."""

    def unreachable_node_events(self) -> dict[str, Event]:
        """Returns an event for each Node whose daemon has been unreachable for the grace period, by name."""
        return {
            name_of(identity): Event(
                "NodeAway",
                f"the daemon of {name_of(identity)} is not responding, so no other node can use its "
                "addresses. " + self._remedies([identity]),
            )
            for identity in self.plan.on_unresponsive_nodes
            if identity not in self._being_removed
        }

    def unknown_daemon_events(self) -> list[Event]:
        """Returns the event about unreachable daemons that were never seen with a Node object, if any."""
        lost = [identity for identity in self.plan.unknown if identity not in self._being_removed]
        if not lost:
            return []
        join_warning = (
            "" if self._electors_suffice(lost) else " No new node can join until the removal is complete."
        )
        message = (
            f"these daemons are not responding, and were never seen with a Node object: {listed(lost)}. "
            f"They may belong to an earlier Kubernetes cluster on the same disks.{join_warning} "
            f"{self._manual_removal_advice(lost)}"
        )
        return [Event("UnknownNode", message)]

    def blocking_pods_event(self, identity: str, pods: Sequence[str]) -> Event:
        """
        Returns the event that an earlier identity cannot be removed while pods still use its addresses.

        The pods are given as `NAMESPACE/NAME`.
        """
        namespace = pods[0].partition("/")[0]
        pod_names = [pod.partition("/")[2] for pod in pods if pod.startswith(f"{namespace}/")][:NAMED_MAX]
        return Event(
            "PodsHaveOldAddresses",
            f"the daemon of {name_of(identity)} has a new identity, for example because it lost its disk. "
            f"The earlier identity, {identity}, is removed when no pod has its addresses any more: "
            f"{listed(pods)}. Reboot the host, or delete these pods, for example with `kubectl -n "
            f"{namespace} delete pod {' '.join(pod_names)}`",
        )

    def progress(self, requested: Collection[str], survivors: Survivors | None = None) -> list[Event]:
        """
        Returns events that report what a removal is waiting for, and what an operator can do about it.

        Args:
            requested: The identities whose removal the controller has requested.
            survivors: The remaining daemons after quorum loss, or None if the quorum is intact.
        """
        removed = set(identities(self.view["removed"]))
        done_events = removed_events(sorted(removed.intersection(requested)))
        remaining = sorted(set(requested) - removed)
        if not remaining:
            return [*done_events]
        if survivors is not None and (self.view["needs_survivors"] or not survivors.is_complete):
            return [*done_events, *self._quorum_loss_events(remaining, survivors)]
        unreachable = self._needing_operator(self.view["awaited"])
        if not unreachable:
            return [*done_events]
        message = (
            f"the addresses of {listed(remaining)} are freed when all other daemons have responded. The "
            f"removal is waiting for {listed([self._display_name(identity) for identity in unreachable])}. "
            f"{self._remedies(unreachable)}"
        )
        return [*done_events, Event("RemovalWaits", message)]

    def truncate(self, event: Event) -> Event:
        """Truncates an event that exceeds the API server's limit, and points to the complete command."""
        if len(event.message) <= MESSAGE_MAX:
            return event
        command = f"kubectl -n {self.namespace} get configmap {bindings.NAME} -o jsonpath='{{.data.status}}'"
        suffix = f"... To see the whole command, run `{command}`"
        start = event.message.partition(" `kubectl ")[0]
        return event._replace(message=start[: MESSAGE_MAX - len(suffix)] + suffix)

    def _quorum_loss_events(self, gone: Collection[str], survivors: Survivors) -> list[Event]:
        """
        Returns the event that explains why a removal after quorum loss cannot proceed.

        There is none if the obstacle resolves automatically, or if another event reports it.
        """
        summary = "half or more of the electors are gone, so no new node can join"
        if survivors.unresponsive_nodes:
            message = (
                f"{summary} until a daemon responds on each Node. The removal is waiting for "
                f"{listed(survivors.unresponsive_nodes)}."
            )
            return [
                Event(
                    "RemovalWaits",
                    f"{message} {self._unresponsive_node_advice(survivors.unresponsive_nodes)}",
                )
            ]
        if survivors.outside:
            to_remove = sorted({*gone, *self.plan.unknown, *self.plan.outside})
            message = (
                f"{summary} until you specify the remaining daemons. The controller cannot do that, because "
                f"hosts outside Kubernetes may be members: {listed(survivors.outside)}. If no pod has an "
                f"address of {listed(to_remove)} any more, and the list has all other daemons, run "
                f"`{self._removal_command(to_remove, needs_survivors=True)}`"
            )
            return [Event("RemovalNeedsOperator", message)]
        if survivors.unreachable:
            return []
        return [Event("RemovalWaits", f"{summary} yet: {self.view['detail']}")]

    def _unresponsive_node_advice(self, names: Sequence[str]) -> str:
        """Returns advice for Nodes on which no daemon responds."""
        running = [name for name in names if name in self.plan.running]
        maybe_down = [name for name in names if name not in running]
        remedies = [self._repair_advice(running)] if running else []
        if maybe_down:
            remedies.append(f"{_check_host_advice(maybe_down)} {_confirm_shutdown_advice(maybe_down)}")
        return " ".join(remedies)

    @property
    def _being_removed(self) -> list[str]:
        """The identities whose removal is already in progress."""
        return identities(self.view["fenced"])

    def _needing_operator(self, awaited: Collection[str]) -> list[str]:
        """
        Filters the members that a removal is waiting for down to those that need an operator's help.

        The others will either respond or be removed automatically.
        """
        reachable = {member.name for member in self.members if member.is_reachable}
        return [
            identity
            for identity in sorted((*self.plan.on_unresponsive_nodes, *self.plan.unknown, *self.plan.outside))
            if identity in awaited or (name_of(identity) in awaited and name_of(identity) not in reachable)
        ]

    def _display_name(self, identity: str) -> str:
        return name_of(identity) if identity in self.plan.on_unresponsive_nodes else identity

    def _remedies(self, unreachable: Sequence[str]) -> str:
        """
        Returns the possible remedies for unreachable daemons.

        Deleting a Node is suggested only for a daemon with a binding, because the controller removes only
        daemons that are known to have run on that Node.
        """
        with_node = [identity for identity in unreachable if identity in self.plan.on_unresponsive_nodes]
        running = [identity for identity in with_node if name_of(identity) in self.plan.running]
        maybe_down = [identity for identity in unreachable if identity not in running]
        removable = set(with_node).intersection(self.plan.bindings)
        bound = [name_of(identity) for identity in maybe_down if identity in removable]
        others = [identity for identity in maybe_down if identity not in removable]
        remedies = [self._repair_advice([*map(name_of, running)])] if running else []
        if maybe_down:
            remedies.append(_check_host_advice([*map(name_of, maybe_down)]))
        if bound:
            remedies.append(_confirm_shutdown_advice(bound))
        if others:
            remedies.append(self._manual_removal_advice(others))
        return " ".join(remedies)

    def _repair_advice(self, names: Sequence[str]) -> str:
        """Returns advice for running Nodes. Their pods still run, so their daemons must not be removed."""
        return (
            f"The kubelet runs on {listed(names)}. Repair the daemon's pod there, or the network path to "
            f"its gossip port. To see the pod, run `kubectl -n {self.namespace} get pods -l "
            f"app.kubernetes.io/name=weaveipam --field-selector spec.nodeName={names[0]}`."
        )

    def _manual_removal_advice(self, gone: Collection[str]) -> str:
        """
        Returns instructions for removing daemons manually.

        The command also lists all other daemons that will never respond, because it would otherwise wait for
        them.
        """
        to_remove = sorted({*gone, *self.plan.unknown, *self.plan.remove})
        needs_survivors = not self._electors_suffice(to_remove)
        if needs_survivors and (
            others := sorted(set(self.plan.unreachable).difference(to_remove, self._being_removed))
        ):
            # The list of survivors may neither omit these daemons nor include one that is unreachable.
            awaited = listed([*map(self._display_name, others)])
            return f"To remove {listed(to_remove)}, first see what weaveipam check reports about {awaited}"
        command = self._removal_command(to_remove, needs_survivors=needs_survivors)
        return f"If no pod has an address of {listed(to_remove)} any more, run `{command}`"

    def _electors_suffice(self, gone: Collection[str]) -> bool:
        return electors_suffice((*gone, *self._being_removed), identities(self.view["electors"]))

    def _removal_command(self, gone: Sequence[str], *, needs_survivors: bool) -> str:
        namespace = "" if self.namespace == "kube-system" else f"-n {self.namespace} "
        command = f"kubectl weaveipam {namespace}peer remove {' '.join(gone)}"
        if not needs_survivors:
            return command
        reachable = {
            member.identity for member in self.members if member.is_reachable and not member.is_removed
        }
        remaining = reachable.difference(gone, self._being_removed)
        return f"{command} --survivors {','.join(sorted(set(map(name_of, remaining))))}"


def _check_host_advice(nodes: Sequence[str]) -> str:
    """Returns the advice to check the hosts first, because an isolated host looks like a powered-off one."""
    return (
        f"First check the console of {listed(nodes)}. If a host is running, repair its daemon or its "
        "network. If not, start it."
    )


def _confirm_shutdown_advice(nodes: Sequence[str]) -> str:
    """Returns the commands with which an operator confirms that hosts are powered off."""
    names = " ".join(nodes[:NAMED_MAX])
    return (
        f"If the host is permanently down, run `kubectl delete node {names}`. If it is powered off, and you "
        f"want to keep its Node, run `kubectl taint node {names} {OUT_OF_SERVICE}=nodeshutdown:NoExecute`."
    )
