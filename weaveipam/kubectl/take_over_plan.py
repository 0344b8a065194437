"""
Decides what `take-over` does with each Service that K3s's ServiceLB or kube-vip has served.

The controller automatically adopts addresses that are in its pools, and marks any other Service status as
foreign. The plan relies on that classification. This module performs no I/O.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator
from ipaddress import ip_address, ip_network
from typing import NamedTuple

from weaveipam.kube.service_classes import how_to_serve
from weaveipam.kubectl.objects import qualified_name, status_addresses, status_condition, status_ingress
from weaveipam.kubectl.preflight.reader import Object

ASSIGNED, FOREIGN_STATUS = "weaveipam.io/AddressAssigned", "ForeignStatus"
KUBE_VIP_CLASS = "kube-vip.io/kube-vip-class"
_REQUEST_KEY = re.compile(r"[/-](load[bB]alancerIPs|addresses|ips|pools|address-pool|service-group)$")
_SHARING_KEY = re.compile(r"[/-](allow-shared-ip|sharing-key)$")
_NO_REQUEST = {"", "0.0.0.0", "::"}  # noqa: S104 - kube-vip's placeholders for DHCP


class ServiceStep(NamedTuple):
    """The planned action for one Service, with its description for the user."""

    service: Object
    text: str
    renumbers: bool = False
    keeps: bool = False
    """Whether the Service already has addresses from the controller."""
    is_blocked: bool = False


class TakeOverPlanner(NamedTuple):
    """The facts that determine the steps."""

    pools: list[Object]
    """The pools for Services, as `weaveipam pools` prints them."""
    classes: Collection[str]
    node_addresses: Collection[str]
    may_renumber: bool
    control_plane_addresses: Collection[str] = ()

    def plan(self, service: Object) -> ServiceStep:
        """Returns the step for a Service."""
        addresses, condition = status_addresses(service), status_condition(service, ASSIGNED)
        if (name := service["spec"].get("loadBalancerClass", "")) not in self.classes:
            return ServiceStep(service, f"is not served: {how_to_serve(name)}", is_blocked=True)
        if "deletionTimestamp" in service["metadata"]:
            return ServiceStep(service, "is being deleted")
        if not condition:
            text = "has not been seen by the controller. To find out why: kubectl weaveipam check --all"
            return ServiceStep(service, text, is_blocked=True)
        if not addresses:
            # Removing the finalizer of a deleted Service can free the address that this one waits for.
            is_blocked = condition["reason"] not in {"AddressInUse", "Exhausted"}
            return ServiceStep(service, f"is pending: {condition['message']}", is_blocked=is_blocked)
        shown = ", ".join(addresses[:3]) + (" and more" if addresses[3:] else "")
        if condition["reason"] == "TwoControllers":
            return ServiceStep(service, f"is contested: {condition['message']}", is_blocked=True)
        if condition["reason"] != FOREIGN_STATUS:
            return ServiceStep(service, f"keeps {shown}", keeps=True)
        if obstacle := self._find_obstacle(service, shown):
            return ServiceStep(service, obstacle, is_blocked=True)
        return ServiceStep(service, f"gets a new address in place of {shown}", renumbers=True)

    def _find_obstacle(self, service: Object, shown: str) -> str:
        # The controller would already have replaced the status if it could fulfil the request.
        requests = {service["spec"].get("loadBalancerIP", ""), *_annotation_values(service, _REQUEST_KEY)}
        requested = ", ".join(sorted(requests - _NO_REQUEST))
        shared = [address for address in status_addresses(service) if address in self.control_plane_addresses]
        if shared and (requested or not self.may_renumber):
            return (
                f"shares the control plane's address {shared[0]}, which must not be in a pool. Remove any "
                "request for it, and accept a new address with --renumber"
            )
        if requested:
            return f"requests {requested}, which is in no pool or is taken. Add it, or remove the request"
        if self.may_renumber or any(address in self.node_addresses for address in status_addresses(service)):
            return ""
        return f"would lose {shown}. Add the address to a pool, or accept a new one with --renumber"

    def find_conflicts(self, steps: list[ServiceStep]) -> Iterator[str]:
        """Yields a message for each shared address that only one of its Services would keep."""
        users = defaultdict(list)
        for step in steps:
            for address in status_addresses(step.service):
                if not step.renumbers and address not in self.node_addresses:
                    users[address].append(step.service)
        for address, services in users.items():
            if len(set(map(_sharing_group, services))) > 1:
                yield (
                    f"{', '.join(map(qualified_name, services))} share {address}. Give them the same "
                    "annotation weaveipam.io/allow-shared-ip"
                )

    def find_shortages(self, steps: list[ServiceStep], services: list[Object]) -> Iterator[str]:
        """Yields a message for each IP family in which the pools are too small, given all Services."""
        needed: Counter[int] = Counter()
        specs = {_sharing_group(step.service): step.service["spec"] for step in steps if step.renumbers}
        for spec in specs.values():
            required = 2 if spec.get("ipFamilyPolicy") == "RequireDualStack" else 1
            needed.update(int(family[-1]) for family in spec["ipFamilies"][:required])
        used = {entry["ip"] for item in services for entry in status_ingress(item) if "ip" in entry}
        for version, count in needed.items():
            free = sum(_count_free(pool, used, version) for pool in self.pools if not pool["disabled"])
            if free < count:
                yield f"the pools have {free} of the {count} IPv{version} addresses needed. Add a range"


def _annotation_values(service: Object, pattern: re.Pattern[str]) -> list[str]:
    return [text for key, text in service["metadata"].get("annotations", {}).items() if pattern.search(key)]


def _sharing_group(service: Object) -> str:
    """Returns a value that Services have in common only if they may share an address."""
    return min(filter(None, _annotation_values(service, _SHARING_KEY)), default=qualified_name(service))


def _count_free(pool: Object, used: Iterable[str], version: int) -> int:
    taken = sorted(_spans([*used, *pool["excluded"], *pool["reserved"], *pool["gateways"]], version))
    free = 0
    for start, stop in _spans(pool["ranges"], version):
        position = start
        for taken_start, taken_stop in (*taken, (stop, stop)):
            free += max(0, min(taken_start, stop) - position)
            position = max(position, taken_stop)
    return free


def _spans(texts: Iterable[str], version: int) -> Iterator[tuple[int, int]]:
    """Yields the addresses, CIDRs and `FIRST-LAST` ranges of one IP version as half-open intervals."""
    for text in texts:
        first, _, last = text.partition("-")
        network = ip_network(first)
        if network.version == version:
            yield int(network[0]), int(ip_address(last) if last else network[-1]) + 1
