"""
The page "Share a cluster between teams", against a real daemon, API server and controller.

Each pair of a rule and a kind of client in its tables becomes several trials. A trial has its own two
addresses, and a rule that guards one or both. Its clients try to get them, and must get exactly those that
the tables allow. The trials of a kind of client run together, step by step.
"""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import count
from pathlib import Path

import pytest
import yaml

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts.pod_cluster import PodCluster
from simulations.testbeds.waiting import async_wait_until
from support.client_kinds import (
    AUTOMATIC,
    CLIENTS,
    STATIC,
    TENANT,
    Attachments,
    ClientKind,
    Lot,
    Request,
    Rig,
)
from weaveipam.controller.pools.deletion import POOLS
from weaveipam.controller.pools.reservations import RESERVATIONS
from weaveipam.controller.services.service import ADDRESSES, FOREIGN_ADDRESSES
from weaveipam.kube.client import EVENTS, NAMESPACES, InvalidError, Kind, Object
from weaveipam.kube.objects import condition_of
from weaveipam.kube.service_status import SERVICES

pytestmark = [pytest.mark.slow, pytest.mark.root]

PAGE = (Path(__file__).parents[2] / "docs" / "shared-cluster.md").read_text()
_RULE_ROWS, _CLIENT_ROWS = (
    [[cell.strip() for cell in line.strip("|").split("|")] for line in table.splitlines()[2:]]
    for table in re.findall(r"(?:^\|.*\n)+", re.sub(r"\[(.*?)\]\(.*?\)", r"\1", PAGE), re.MULTILINE)
)
REJECTED: dict[str, list[str]] = {
    rule: styles.split(", ") for rules, styles in _RULE_ROWS for rule in rules.split(", ")
}
"""The styles of request that each rule rejects."""
EXEMPTIONS = {
    re.sub(r"\w+ \((\w+)\)", r"\1", client): (rules, reason)
    for clients, rules, reason in _CLIENT_ROWS
    for client in clients.split(", ")
}
"""The rules that do not apply to each kind of client, and the reason. A kind's key is its abbreviation."""
UNLESS_FOR_POD = " unless the request specifies a pod"

NO_RULE, GATEWAY, RESERVATION = "no rule", "`gateway`", "WeaveReservation"
NAMESPACE_RULE, SELECTORS = "`namespaceSelector`", "other selectors"
RESTRICTED = "other selectors with `restricted`"
DEFAULT_GATEWAY = "the default gateway of a pod pool that reserves the whole range"
OWN_RANGE_CLIENTS = ("Service group", "Machine claim")
"""The clients that ignore `reserve` if it has their whole range, according to the text below the tables."""
ONLY_WARNS = "the warning event `PoolRestricted`"
RULES: dict[str, Callable[[str], Object]] = {
    NO_RULE: lambda _: {},
    "`exclude`": lambda address: {"exclude": [address]},
    GATEWAY: lambda address: {"gateway": address},
    "`limit`": lambda _: {"limit": 1},
    "`disabled`": lambda _: {"disabled": True},
    "`preallocate` for other names": lambda address: {"preallocate": {"shop/db": [address]}},
    "`reserve`": lambda address: {"reserve": [address]},
    RESERVATION: lambda _: {},
    "`manual`": lambda _: {"manual": True},
    NAMESPACE_RULE: lambda _: {},
    SELECTORS: lambda _: {},
    RESTRICTED: lambda _: {"restricted": True},
}
"""The settings of a WeavePool with which each rule guards an address. `Trial.selectors` adds to them."""
ADDRESS_RULES = ("`exclude`", GATEWAY, "`preallocate` for other names", "`reserve`", RESERVATION)
"""The rules that can guard any single address. `limit` guards the higher one, and the others guard both."""

OTHER_NAMESPACE, OTHER_LABELS, THE_CLIENT = "another namespace", "other labels", "the client"
"""What the selectors of a trial select."""

RULE_FIRST = "the rule is first"
WIDENED = "the client waits until its full range is widened"
CREATED = "the client waits until its range is created"
PAUSE_S, STEP_S = 0.3, 120.0
"""The pause between two rounds of all clients, and the time limit for one step of all trials."""
RETRIES_S = 6.0
"""Seconds within which the controllers retry a client whose address the daemon has rejected."""


@dataclass(frozen=True)
class Trial:
    """One way to test a cell."""

    rule: str
    order: str
    is_served: bool
    """Whether the table says that a client gets the guarded address."""
    requests: tuple[Request, ...]
    selected: str = ""
    """What the pool's selectors select, if the rule has selectors."""

    @property
    def lot(self) -> Lot:
        """The trial's addresses."""
        return self.requests[0].lot

    @property
    def expected(self) -> set[str]:
        """The addresses that the clients must have in the end."""
        addresses = {self.lot.guarded} if self.is_served else set()
        leaves_one_open = self.rule in {*ADDRESS_RULES, DEFAULT_GATEWAY, "`limit`"}
        if self.requests[0].style != STATIC and (self.is_served or leaves_one_open or self.order == WIDENED):
            addresses.add(self.lot.unguarded)
        return addresses

    def selectors(self, own_setting: str) -> Object:
        """The selectors of the pool, of which `own_setting` selects by the labels of the client itself."""
        if not self.selected:
            return {}
        namespace = "shop" if self.selected == OTHER_NAMESPACE else TENANT
        lot = "other" if self.selected == OTHER_LABELS else self.lot.name
        return {"namespaceSelector": f"kubernetes.io/metadata.name={namespace}", own_setting: f"lot={lot}"}

    def problem(self, assigned: set[str]) -> str:
        """Describes how the trial has failed, or returns an empty string."""
        found = assigned & {self.lot.first, self.lot.last}
        if found == self.expected:
            return ""
        request = self.requests[0]
        rule = f"{self.rule} for {self.selected}" if self.selected else self.rule
        style = f"{request.style} requests{' for a pod' if request.is_for_pod else ''}"
        return f"{rule}: {style} get {sorted(found)} instead of {sorted(self.expected)} if {self.order}"


def exempt_rules(client_kind: str, *, is_for_pod: bool) -> set[str]:
    """Returns the rules that do not apply to a kind of client, according to the table."""
    text = EXEMPTIONS[client_kind][0]
    if text == "none" or (is_for_pod and text.endswith(UNLESS_FOR_POD)):
        return set()
    listed = {*text.removeprefix("all except ").removesuffix(UNLESS_FOR_POD).split(", ")}
    assert listed <= REJECTED.keys()
    return REJECTED.keys() - listed if text.startswith("all except ") else listed


def rejected_styles(rule: str, client_kind: str, *, is_for_pod: bool) -> list[str]:
    """Returns the styles of request that a rule rejects, according to the table."""
    if rule == NO_RULE:
        return []
    if rule not in exempt_rules(client_kind, is_for_pod=is_for_pod):
        styles = REJECTED[rule]
        assert {*styles} & {*CLIENTS[client_kind].styles}, f"{rule} has nothing to reject"
        return styles
    if rule in {NAMESPACE_RULE, RESTRICTED}:
        return rejected_styles(SELECTORS, client_kind, is_for_pod=is_for_pod)
    return []


def plan_trials(client_kind: str) -> list[Trial]:
    """Returns the trials of a kind of client. Those without a rule show that it can be served at all."""
    kind, trials = CLIENTS[client_kind], list[Trial]()
    lots = (Lot(f"lot-{number}", f"10.100.{number}") for number in count())
    for rule in (NO_RULE, *REJECTED):
        orders = [RULE_FIRST, WIDENED if kind.can_widen else CREATED]
        if rule == RESERVATION and kind.can_widen:  # the only rule that is not part of the new pool
            orders.append(CREATED)
        depends_on_pod = EXEMPTIONS[client_kind][0].endswith(UNLESS_FOR_POD) and rule in exempt_rules(
            client_kind, is_for_pod=False
        )
        for is_for_pod in (False, True) if depends_on_pod else (False,):
            rejected = rejected_styles(rule, client_kind, is_for_pod=is_for_pod)
            for order, style in ((order, style) for order in orders for style in kind.styles):
                # A client that does not skip a guarded address is stuck only if that address comes first.
                lot = next(lots)._replace(guards_first=order == RULE_FIRST and rule in ADDRESS_RULES)
                selected = {NAMESPACE_RULE: OTHER_NAMESPACE, SELECTORS: OTHER_LABELS}.get(rule, "")
                if rule == RESTRICTED:
                    selected = OTHER_LABELS if order == RULE_FIRST else OTHER_NAMESPACE
                requests = plan_requests(lot, style, is_for_pod=is_for_pod)
                trials.append(Trial(rule, order, style not in rejected, requests, selected))
    for style in kind.styles:
        requests = plan_requests(next(lots), style, is_for_pod=True)
        trials.append(Trial(RESTRICTED, RULE_FIRST, is_served=True, requests=requests, selected=THE_CLIENT))
    if client_kind in OWN_RANGE_CLIENTS:  # the daemon rejects other gateways itself, but not this one
        requests = plan_requests(next(lots)._replace(guards_first=True), AUTOMATIC, is_for_pod=False)
        trials.append(Trial(DEFAULT_GATEWAY, RULE_FIRST, is_served=False, requests=requests))
    return trials


def plan_requests(lot: Lot, style: str, *, is_for_pod: bool) -> tuple[Request, ...]:
    """Returns one static request, or else one request for each address."""
    clients = "a" if style == STATIC else "ab"
    return tuple(Request(f"{lot.name}-{it}", lot, style, is_for_pod) for it in clients)


class Trials:
    """The steps of the trials for one kind of client."""

    def __init__(self, clients: ClientKind) -> None:
        self._rig = clients.rig
        self._clients = clients

    async def run(self, trials: Sequence[Trial]) -> set[str]:
        """Returns the addresses that the clients have in the end."""
        widened = [trial for trial in trials if trial.order == WIDENED]
        await self._offer_first_address(widened)
        await self._clients.start([each for it in trials if it.order != RULE_FIRST for each in it.requests])
        filling = {trial.lot.first for trial in widened if trial.requests[0].style != STATIC}
        assert await self._settle(filling) == filling, "the ranges are full, and the other clients wait"

        await self._offer_guarded_address(trials)
        await self._clients.start([each for it in trials if it.order == RULE_FIRST for each in it.requests])
        return await self._settle({address for trial in trials for address in trial.expected})

    async def _offer_first_address(self, trials: Sequence[Trial]) -> None:
        """Creates pools and ranges that have only the lower address, and no rule."""
        await self._write_pools({it.lot: {"ranges": [it.lot.first]} for it in trials if self._has_pool(it)})
        await asyncio.gather(*(self._clients.offer(it.lot, it.lot.first) for it in trials))

    async def _offer_guarded_address(self, trials: Sequence[Trial]) -> None:
        """Creates the reservations, and adds the higher address and its rule to each pool and range."""
        reserved = [trial.lot for trial in trials if trial.rule == RESERVATION]
        for lot in reserved:
            network = self._clients.pool_settings(lot).get("network", "default")
            spec = {"network": network, "addresses": [lot.guarded]}
            await self._rig.apply(RESERVATIONS, lot.name, spec, None)
        await self._wait_observed(RESERVATIONS, reserved)
        await self._write_pools({it.lot: self._guarding_spec(it) for it in trials if self._has_pool(it)})
        await asyncio.gather(
            *(self._clients.offer(it.lot, it.lot.last) for it in trials if it.rule != GATEWAY),
            *(self._clients.offer_with_gateway(it.lot) for it in trials if it.rule == GATEWAY),
        )

    def _guarding_spec(self, trial: Trial) -> Object:
        """The spec of a pool that has both addresses and the rule."""
        lot, selectors = trial.lot, trial.selectors(self._clients.selector_setting)
        if trial.rule == DEFAULT_GATEWAY:
            subnet = {"ranges": [f"{lot.octets}.8/30"], "prefixLength": 30, "reserve": [lot.first, lot.last]}
            return {**subnet, "services": None, "serviceSelector": None}
        return {"ranges": [f"{lot.first}-{lot.last}"], **RULES[trial.rule](lot.guarded), **selectors}

    def _has_pool(self, trial: Trial) -> bool:
        """A reservation must also hold in the pools that the controller creates for a client's range."""
        return not (trial.rule == RESERVATION and self._clients.has_range)

    async def _write_pools(self, specs: dict[Lot, Object]) -> None:
        async def write(lot: Lot) -> None:
            spec = {"prefixLength": 24, **self._clients.pool_settings(lot), **specs[lot]}
            await self._rig.apply(POOLS, lot.name, spec, None)

        await asyncio.gather(*map(write, specs))
        await self._wait_observed(POOLS, [*specs], must_be_ready=True)

    async def _wait_observed(self, kind: Kind, lots: Sequence[Lot], *, must_be_ready: bool = False) -> None:
        """Waits until the controller has processed the lots' objects. The clients keep trying meanwhile."""

        def is_pending(item: Object) -> bool:
            is_observed = item.get("status", {}).get("observedGeneration") == item["metadata"]["generation"]
            return not is_observed or (must_be_ready and condition_of(item, "Ready").get("status") != "True")

        async def pending() -> list[Object]:
            await self._clients.addresses()
            objects = await self._rig.objects(kind, None)
            return [objects[lot.name] for lot in lots if is_pending(objects[lot.name])]

        await async_wait_until(pending, accept=lambda items: not items, pause_s=PAUSE_S, timeout_s=STEP_S)

    async def _settle(self, expected: set[str]) -> set[str]:
        """Returns the assigned addresses, once the expected ones are among them and all work is done."""

        async def are_assigned() -> bool:
            return expected <= await self._clients.addresses()

        with suppress(TimeoutError):  # the caller reports what is missing
            await self._rig.controller.hasten(are_assigned, pause_s=PAUSE_S, timeout_s=STEP_S)
        await self._rig.controller.advance(RETRIES_S)
        return await self._clients.addresses()


@pytest.fixture
def cluster(own_api_server: ApiServer, tmp_path_factory: pytest.TempPathFactory) -> Iterator[PodCluster]:
    """One node with a new daemon, because the pools of other tests would only slow it down."""
    directory = tmp_path_factory.mktemp("shared")
    with PodCluster(directory, own_api_server.kubeconfig, 1) as started:
        daemon = started.daemons["node-1"]
        daemon.start()
        started.install_controller()
        daemon.wait_ready()
        yield started


def test_the_tables_are_complete() -> None:
    """The page lists every rule and every kind of client that has trials."""
    assert RULES.keys() == {NO_RULE, *REJECTED}
    assert CLIENTS.keys() == EXEMPTIONS.keys()


@pytest.mark.parametrize("client_kind", CLIENTS)
async def test_each_cell_of_the_table_is_true(cluster: PodCluster, client_kind: str) -> None:
    """Clients get exactly the addresses that the table allows, whether they or the rule came first."""
    trials = plan_trials(client_kind)
    async with CLIENTS[client_kind].running(cluster) as clients:
        assigned = await Trials(clients).run(trials)
        wrong = [problem for trial in trials if (problem := trial.problem(assigned))]
        assert not wrong, "\n".join(wrong)
        if ONLY_WARNS in EXEMPTIONS[client_kind][1]:
            excluded = {it.lot.name for it in trials if it.rule == RESTRICTED and it.selected != THE_CLIENT}
            await check_warnings(clients.rig, excluded)
        if isinstance(clients, Attachments):
            await check_gateways(clients, trials)


async def check_gateways(clients: Attachments, trials: Sequence[Trial]) -> None:
    """A NAD's gateway takes an address of a restricted pool only if the pool selects the pod."""
    static = [trial for trial in trials if trial.requests[0].style == STATIC]  # each has left an address free
    own = next(trial.lot for trial in static if trial.selected == THE_CLIENT)
    foreign = next(trial.lot for trial in static if trial.rule == RESTRICTED and not trial.is_served)
    open_lots = [trial.lot for trial in static if trial.rule == NO_RULE]
    for lot, target in zip(open_lots, (own, foreign), strict=True):
        request = Request(f"{lot.name}-routed", lot, AUTOMATIC)
        await clients.create_pod(request, own.labels)
        assert await async_wait_until(partial(clients.call_with_gateway, request, target.unguarded))

    listing = clients.rig.daemon.ask("GET", "/v1/allocations")
    allocated = {entry["address"].partition("/")[0] for each in listing for entry in each["addresses"]}
    assert allocated & {own.unguarded, foreign.unguarded} == {own.unguarded}


async def check_warnings(rig: Rig, lots: set[str]) -> None:
    """Clients of these lots, and of no others, get the warning that the table names."""

    async def warned_lots() -> set[str]:
        events = await rig.admin.listing(EVENTS, TENANT, fields="type=Warning,reason=PoolRestricted")
        return {event["involvedObject"]["name"].rpartition("-")[0] for event in events.items}

    assert await async_wait_until(warned_lots, accept=lambda warned: warned >= lots) == lots


async def apply_example(rig: Rig, number: int) -> None:
    """Creates the objects of one of the page's YAML blocks."""
    for item in yaml.safe_load_all(re.findall(r"```yaml\n(.*?)```", PAGE, re.DOTALL)[number]):
        plural = f"{item['kind'].lower()}s".replace("policys", "policies")
        await rig.admin.create(Kind(plural, *item["apiVersion"].split("/")), item)


async def create_service(rig: Rig, namespace: str, annotations: Object, **more: str) -> str:
    """Creates a LoadBalancer Service, and returns its name."""
    spec = {"type": "LoadBalancer", "ports": [{"port": 80}], **more}
    service = {"metadata": {"generateName": "web-", "annotations": annotations}, "spec": spec}
    return str((await rig.admin.create(SERVICES, service, namespace))["metadata"]["name"])


async def test_the_examples_work(cluster: PodCluster) -> None:
    """The pool serves only its team, and the policy limits every annotation that can request static IPs."""
    async with CLIENTS["Service"].running(cluster) as clients:
        await check_restricted_pool(clients.rig)
        await check_admission_policy(clients.rig)


async def check_restricted_pool(rig: Rig) -> None:
    """The team gets the first address, which another team can neither withhold nor request."""

    async def wait_for(namespace: str, annotations: Object, text: str) -> None:
        name = await create_service(rig, namespace, annotations)
        read = partial(rig.admin.get, SERVICES, name, namespace)
        await async_wait_until(read, accept=lambda service: text in json.dumps(service["status"]))

    await rig.admin.create(NAMESPACES, {"metadata": {"name": "shop"}})
    await create_service(rig, TENANT, {"weaveipam.io/addresses": "192.0.2.240"}, loadBalancerClass="other")
    await apply_example(rig, 0)
    await wait_for("shop", {}, '"ip": "192.0.2.240"')
    await wait_for(TENANT, {"weaveipam.io/pools": "shop"}, '"reason": "PoolRestricted"')
    await wait_for(TENANT, {"weaveipam.io/addresses": "192.0.2.245"}, '"reason": "PoolRestricted"')


async def check_admission_policy(rig: Rig) -> None:
    """The API server accepts no annotation and two static IPs, and rejects three."""
    two = "198.51.100.1, 2001:db8::1"

    async def rejection_of_three(key: str) -> str:
        try:
            await create_service(rig, TENANT, {key: f"{two},198.51.100.2"})
        except InvalidError as error:
            return str(error)
        return ""

    await apply_example(rig, 1)
    for key in (*ADDRESSES, *FOREIGN_ADDRESSES):
        assert "at most two" in await async_wait_until(partial(rejection_of_three, key), pause_s=0.5)
        await create_service(rig, TENANT, {key: two})
    await create_service(rig, TENANT, {})
