"""
Handles Services whose status is also written by another controller, such as ServiceLB in K3s.

When the other controller replaces our addresses, the Service is *contested*, and this controller restores
them with exponential backoff. That way the two never fight in a hot loop, and the status is correct again
soon after the other controller has stopped. The module also builds the events that explain such conflicts.

This module performs no I/O.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import NamedTuple

from weaveipam.controller.services.catalog import Catalog
from weaveipam.controller.services.service import Service, parse_ips
from weaveipam.kube.events import Event
from weaveipam.kube.informer import Key
from weaveipam.kube.objects import condition_of
from weaveipam.kube.service_classes import how_to_serve
from weaveipam.kube.service_status import CONTESTED, FOREIGN_STATUS, TWO_CONTROLLERS

INITIAL_BACKOFF_S = 2.0
"""The initial backoff between two writes of the addresses, in seconds."""
MAX_BACKOFF_S = 300.0
"""The maximum backoff between two writes of the addresses, in seconds."""
CONTEST_EXPIRY_S = 600.0
"""Seconds for which our addresses must stay in the status before the other controller counts as gone."""
SHOWN_MAX = 3
"""The maximum number of foreign addresses in a message. K3s writes the addresses of all nodes."""
_ADVICE = "start all K3s servers with --disable=servicelb, or remove MetalLB or kube-vip"
_KEEP_BOTH = (
    "K3s's ServiceLB cannot run beside weaveipam. To keep a controller that respects loadBalancerClass, set "
    "`without-class: ignore` in the ConfigMap weaveipam-services"
)


class Verdict(NamedTuple):
    """What to do next about a Service that may be contested."""

    message: str = ""
    """The warning that two controllers serve the Service, or an empty string if it is not contested."""
    pauses: bool = False
    """Whether to back off, and leave the other controller's addresses in the status for now."""
    after_s: float | None = None
    """Seconds after which to reconcile the Service again even if it does not change, or None for no timer."""


@dataclass(slots=True)
class _Contest:
    """The backoff state of one contested Service."""

    written_at: float
    pause_s: float
    message: str = ""


class Contests:
    """Tracks the Services whose addresses another controller has recently replaced."""

    def __init__(self) -> None:
        self._contests: dict[Key, _Contest] = {}

    def forget(self, key: Key) -> None:
        """Forgets a Service that was deleted or is no longer served."""
        self._contests.pop(key, None)

    def accepts(self, service: Service, catalog: Catalog) -> bool:
        """
        Returns whether to adopt the addresses that another controller has written over ours.

        The new addresses qualify if each of them is in one of our groups or pools, or came from an external
        IPAM. That suggests that PureLB or MetalLB has served the Service in the meantime, from the same
        addresses that we manage. The Service then keeps its new addresses, instead of changing them a second
        time.

        Nothing is adopted if the Service is already contested, because the other controller is probably still
        running.
        """
        written = service.without_record()
        new = [ip for ip in written.addresses if ip not in service.addresses]
        return (
            service.key not in self._contests
            and bool(new)
            and all(catalog.source_of(ip, service) or ip in written.managers for ip in new)
        )

    def wrote(self, key: Key, now: float) -> None:
        """Records that our addresses were restored or the new ones adopted, and doubles the backoff."""
        contest = self._contests.setdefault(key, _Contest(now, 0.0))
        contest.written_at, contest.pause_s = (
            now,
            min(max(2 * contest.pause_s, INITIAL_BACKOFF_S), MAX_BACKOFF_S),
        )

    def judge(self, service: Service, now: float) -> Verdict:
        """Returns whether a Service that we serve is contested, and how long to wait. `now` is in seconds."""
        contest = self._contests.get(service.key)
        # An earlier leader may already have marked the Service as contested.
        if contest is None and (condition := condition_of(service.item, CONTESTED)):
            contest = self._contests[service.key] = _Contest(now, 0.0, condition["message"])
        if service.is_replaced:
            # A status that is cleared once proves nothing, because the API server does that when the
            # Service's type changes.
            if contest is None and not _foreign_addresses(service):
                return Verdict(after_s=CONTEST_EXPIRY_S)
            contest = self._contests.setdefault(service.key, _Contest(now, 0.0))
            if _foreign_addresses(service) or not contest.message:
                contest.message = _contest_message(service)
            remaining_s = contest.written_at + contest.pause_s - now
            return Verdict(
                contest.message, remaining_s > 0, remaining_s if remaining_s > 0 else CONTEST_EXPIRY_S
            )
        if contest and (remaining_s := contest.written_at + CONTEST_EXPIRY_S - now) > 0:
            return Verdict(contest.message, after_s=remaining_s)
        self.forget(service.key)
        return Verdict()


def served_by_other_event(service: Service) -> Event:
    """Returns the event for a Service that another controller served while it awaited our addresses."""
    other = f"another controller ({service.writer})" if service.writer else "another controller"
    message = (
        f"{other} has served this Service first, so weaveipam leaves it alone. To change that, {_ADVICE}. "
        f"Then run: kubectl weaveipam take-over {service.name}"
    )
    return Event(TWO_CONTROLLERS, message)


def foreign_status_event(service: Service, obstacle: Event | None) -> Event:
    """
    Returns the event that explains why a Service keeps another controller's addresses, and what to do.

    `obstacle` is the reason why the Service cannot get the addresses that it requests from us, or None.
    """
    other = f"another controller ({service.writer})" if service.writer else "another controller"
    cause = f"{other} wrote {_format_addresses(_ingress_texts(service))} into the status"
    if obstacle:
        return Event(FOREIGN_STATUS, f"{cause}, and weaveipam cannot replace that yet: {obstacle.message}")
    message = (
        f"{cause}, so weaveipam does not serve this Service. If that controller is gone, add the address to "
        f"a pool to keep it, or get a new one: kubectl weaveipam take-over {service.name} --renumber. "
        f"{_KEEP_BOTH}"
    )
    return Event(FOREIGN_STATUS, message)


def unserved_class_event(service: Service, catalog: Catalog) -> Event | None:
    """
    Returns the warning for a Service whose load balancer class this controller does not serve.

    The result is None unless the Service has or requests one of our addresses, groups or pools.
    """
    if service.ingress or service.specified_addresses:
        is_ours = any(
            catalog.source_of(ip, service)
            for ip in service.addresses or parse_ips(service.specified_addresses)
        )
    else:
        is_ours = any(name in catalog.groups or name in catalog.pools for name in service.names)
    message = (
        f"weaveipam has the addresses for this Service, but does not serve its class {service.class_name}. "
        f"If no other controller does, {how_to_serve(service.class_name)}"
    )
    return Event("ClassNotServed", message) if is_ours or service.has_source_record else None


def _foreign_addresses(service: Service) -> list[str]:
    """Returns the addresses and hostnames in the status that this controller did not assign."""
    own = {ip.address for ip in service.addresses}
    return [text for text in _ingress_texts(service) if text not in own]


def _ingress_texts(service: Service) -> list[str]:
    return [text for entry in service.ingress if (text := entry.get("ip") or entry.get("hostname"))]


def _format_addresses(texts: list[str]) -> str:
    return ", ".join(texts[:SHOWN_MAX]) + (" and more" if texts[SHOWN_MAX:] else "")


def _contest_message(service: Service) -> str:
    own, foreign = ", ".join(ip.address for ip in service.addresses), _foreign_addresses(service)
    other = f"another one ({service.writer})" if foreign and service.writer else "another one"
    return (
        f"two controllers serve this Service. weaveipam keeps {own} for it, and {other} "
        f"{f'writes {_format_addresses(foreign)} into' if foreign else 'removes addresses from'} its "
        f"status. Stop the other controller: {_ADVICE}. {_KEEP_BOTH}"
    )
