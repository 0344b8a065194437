"""Collects what this host shows about its fitness to serve addresses. The daemon reaches the verdict."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import chain

from weaveipam.config.routes import RoutesConfig
from weaveipam.core.protocol.fitness import BRIDGE_DROPS, DEFAULT_ROUTE, IPVS, PROXY_RULES, Fault
from weaveipam.routing.model import Address
from weaveipam.routing.services.filter_watch import FilterWatch, SourceWatch
from weaveipam.routing.services.interfaces import Interfaces
from weaveipam.routing.services.messages import ProbeFilter, ReadProxyRules
from weaveipam.routing.services.planner import Planner
from weaveipam.routing.services.session import Session

_BRIDGE = "drops the IPv{} packets that kube-proxy forwards from the bridge {} to pods on other nodes"


class HostEvidence:
    """The detectors of one host. `LocalReport` describes their results."""

    def __init__(self, config: RoutesConfig, host: Interfaces, planner: Planner, session: Session) -> None:
        self._config = config
        self._host = host
        self._planner = planner
        self._session = session
        self.filters = FilterWatch()
        self.sources = SourceWatch()
        self.proxy_rules: Mapping[int, bool] = {}
        """Whether kube-proxy has rules in each IP version, as far as that is known."""

    @property
    def faults(self) -> tuple[Fault, ...]:
        return tuple(chain(self._planner.evidence, self.filters.evidence, self._bridges()))

    @property
    def observed(self) -> dict[str, bool]:
        routes = {
            name: version in self._host.facts.default_versions for version, name in DEFAULT_ROUTE.items()
        }
        return (
            routes
            | {IPVS: self._host.has_ipvs}
            | {PROXY_RULES[version]: has for version, has in self.proxy_rules.items()}
        )

    def investigate(self, now: float) -> Iterator[ReadProxyRules | ProbeFilter]:
        """Yields the requests that follow a read of the host."""
        response = self._session.response
        if response.checks_proxy_rules:
            yield ReadProxyRules()
        can_probe = self._config.monitor_paths and self._host.facts.can_probe and not self._host.has_ipvs
        targets = response.watched if can_probe else ()
        yield from self.filters.step(targets, self._uncontested, now)
        yield from self.sources.step(targets, now)

    def _uncontested(self, device: str, own: Address) -> list[Address]:
        """Returns the addresses that only this host holds, in the subnet of its `own` address."""
        link, planner = self._host.link(device), self._planner
        subnets = [it.network for it in link.addresses if it.ip == own] if link else []
        # A Service proxy that adds an address here adds it to all nodes, which then ignore ARP from it.
        contested = planner.claims.addresses.union(planner.watch.suspects, self._host.facts.foreign)
        return [
            address
            for subnet in subnets
            for address, choice in planner.staying.items()
            if choice.device == device and address in subnet and address not in contested
        ]

    def _bridges(self) -> Iterator[Fault]:
        """Yields a fault for each bridge through which pods on neighbouring nodes are routed."""
        bridged = self._host.facts.bridged
        if not bridged or self._host.has_ipvs:
            return
        gateways = {gateway for _, _, gateway in bridged}
        for device, version in sorted({entry[:2] for entry in bridged}):
            nodes = [it for it in self._session.response.watched if it.node and it.device == device]
            routers = {it.node for it in nodes if it.address in gateways}
            # A route through only one of several nodes is more likely a static one, such as to a VPN.
            has_pod_routes = len(routers) > 1 or (routers and routers == {it.node for it in nodes})
            if has_pod_routes and self.proxy_rules.get(version):
                yield Fault(BRIDGE_DROPS, _BRIDGE.format(version, device), "local-only", device, version)
