"""
Asks for other nodes' Service addresses as a new client would, with a broadcast or multicast request.

A holder cannot notice requests that never reach its kernel. Each node asks only the nodes that it monitors,
for one address of each mode and IP version, so the cost does not grow with the number of Services.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import ExitStack, suppress
from itertools import product
from typing import NamedTuple

from weaveipam.core.protocol.findings import Problem
from weaveipam.core.protocol.node_profile import Link
from weaveipam.core.protocol.reports import LoggedProblem
from weaveipam.routing.model import Address
from weaveipam.routing.services.choice import Choice
from weaveipam.routing.services.driver.sockets import LinkSocket
from weaveipam.routing.services.messages import Channel, Probe
from weaveipam.routing.services.node_probe import Target

_WAITS_S = (0.02, 0.5, 0.5, 1.0, 1.0)
"""Seconds to wait after each request. An access point delays broadcasts, and an address may be moving."""


class _Sample(NamedTuple):
    choice: Choice
    probe: Probe
    control: Probe
    """The request for the node's own address, which shows that the node is reachable."""


def unanswered_findings(
    read_choices: Callable[[], Mapping[Address, Choice]], targets: Iterable[Target], links: Mapping[str, Link]
) -> list[Problem]:
    """Returns a finding for each sampled address that gets no response. It needs the capability NET_RAW."""
    samples = _choose_samples(read_choices().values(), targets, links)
    with suppress(OSError):
        silent = _find_silent({probe for it in samples for probe in (it.probe, it.control)})
        return [
            _describe(choice)
            for choice, probe, control in samples
            if probe in silent and control not in silent and choice == read_choices().get(choice.address)
        ]
    return []


def _choose_samples(
    choices: Iterable[Choice], targets: Iterable[Target], links: Mapping[str, Link]
) -> list[_Sample]:
    samples: dict[object, _Sample] = {}
    for choice, target in product(choices, targets):
        key, link = (target, choice.mode, choice.address.version), links.get(target.device)
        if choice.node != target.node or choice.reason or key in samples or link is None:
            continue
        if source := next((own.ip for own in link.addresses if choice.address in own.network), None):
            control = _request(link, target.address, target.source)
            samples[key] = _Sample(choice, _request(link, choice.address, source), control)
    return [*samples.values()]


def _request(link: Link, address: Address, source: Address) -> Probe:
    channel = Channel("addresses", link.name, address.version)
    return Probe(channel, address, source, link.hardware)


def _find_silent(probes: set[Probe]) -> set[Probe]:
    """Repeats the probes for a few seconds, and returns those that get no response."""
    with ExitStack() as stack:
        sockets = {key: stack.enter_context(LinkSocket(key)) for key in {probe.channel for probe in probes}}
        for opened in sockets.values():
            opened.attach()
        for wait_s in _WAITS_S:
            if not probes:
                break
            for probe in probes:
                sockets[probe.channel].probe(probe)
            time.sleep(wait_s)
            heard = {address for opened in sockets.values() for address, _ in opened.responses()}
            probes = {probe for probe in probes if probe.address not in heard}
    return probes


def _describe(choice: Choice) -> Problem:
    summary = (
        f"{choice.node} announces this address, but requests for it from another node get no response, "
        f"although those for {choice.node} itself do."
    )
    steps = (
        "So new clients cannot reach it.",
        (
            "Some Wi-Fi chips, such as a Raspberry Pi's, withhold such requests: set services: local in the "
            "pool, or run `ip link set INTERFACE promisc on` on the nodes."
        ),
        "Otherwise look for ARP suppression, port security or MLD snooping in the network",
    )
    services, fields = tuple(choice.services.split()), {"address": str(choice.address)}
    return LoggedProblem("service-address-unanswered", summary, steps=steps, services=services, fields=fields)
