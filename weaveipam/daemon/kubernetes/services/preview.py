"""
Predicts which node will announce each address of the Services that another load balancer serves.

The prediction is the real election, run on the nodes' current profiles as if the given pools existed.
`import metallb` asks about the addresses that Services have, and `take-over` also about those they will get.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from ipaddress import ip_address
from typing import NamedTuple, cast

from ring.address import parse_address
from weaveipam.client.responses import AnnouncementPreview
from weaveipam.core.protocol.values import Pool
from weaveipam.daemon.kubernetes.services.cache import parse_addresses, read_service
from weaveipam.daemon.kubernetes.services.candidates import PoolRules
from weaveipam.daemon.kubernetes.services.election import NodeElection
from weaveipam.daemon.kubernetes.services.endpoints import list_endpoints
from weaveipam.daemon.kubernetes.services.model import AnnouncedService
from weaveipam.daemon.kubernetes.services.presence import ClusterView
from weaveipam.daemon.kubernetes.services.terms import YIELDING
from weaveipam.kube import frr
from weaveipam.kube.client import CONFIG_MAPS, NODES, Client, NotFoundError, Object
from weaveipam.kube.service_classes import CLASSLESS_KEY, how_to_serve, served_classes
from weaveipam.kube.service_status import SERVICES, SETTINGS, Announced, Mode, announced_by, is_announced

_NO_POOL = "it is in none of these pools"
_DISABLED = "weaveipam does not serve Services. Set the Helm value services.enabled, or apply deploy/services"
_BGP_DISABLED = (
    "BGP is disabled. Set the Helm values services.bgp.enabled and services.bgp.namespace, "
    "or apply deploy/bgp"
)


class Candidate(NamedTuple):
    """A LoadBalancer Service with the addresses in its status, whichever controller wrote them."""

    service: AnnouncedService
    addresses: Sequence[str]
    class_name: str = ""
    is_adopted: bool = False
    """Whether our controller already serves these addresses."""
    recorded: Sequence[Announced] = ()
    """The controller's entries that apply in place of the pools, which do not cover ServiceGroups."""


class Takeover(NamedTuple):
    """What a prediction depends on, apart from the nodes' profiles."""

    pools: Sequence[Pool]
    speakers: Mapping[str, str]
    """The node from which the other load balancer announces each Service, if that is known."""
    candidates: Sequence[Candidate]
    classes: Collection[str]
    """The load balancer classes that weaveipam serves. It is empty if Services are disabled."""
    labels: Mapping[str, Mapping[str, str]]
    """The labels of each Node, if a pool or a Service selects nodes."""


async def preview(
    client: Client,
    read_view: Callable[[], Awaitable[ClusterView]],
    pools: Sequence[Pool],
    speakers: Mapping[str, str],
    addresses: Mapping[str, Sequence[str]] | None,
) -> list[AnnouncementPreview]:
    """
    Reads the cluster, and returns the prediction for each address. Raises ApiError.

    Args:
        client: The daemon's API client.
        read_view: Returns the nodes as the election sees them.
        pools: The pools, which need not exist yet.
        speakers: The node from which the other load balancer announces each Service.
        addresses: The only addresses to predict, by the Service that has them or will get them. None selects
            the addresses in the status of every Service.
    """
    classes: Collection[str] = ()
    with suppress(NotFoundError):
        settings = await client.get(CONFIG_MAPS, SETTINGS, client.access.namespace)
        classes = served_classes(settings.get("data") or {})
    candidates = [
        it["candidate"] for it in (await client.listing(SERVICES, keep=_reduce_service)).items if it
    ]
    if addresses is not None:
        candidates = select_addresses(candidates, addresses)
    candidates = [it for it in candidates if it.addresses]
    if classes:
        services = await list_endpoints(client, [it.service for it in candidates])
        candidates = [it._replace(service=service) for it, service in zip(candidates, services, strict=True)]
    labels = {}
    has_announcers = any(it.service.announcers for it in candidates)
    if has_announcers or any(
        it.announcer_selector or it.node_selector or it.preferred_announcers for it in pools
    ):
        labels = {it["name"]: it["labels"] for it in (await client.listing(NODES, keep=_reduce_node)).items}
    takeover = Takeover(pools, speakers, candidates, classes, labels)
    rows = await asyncio.to_thread(predict, takeover, await read_view())
    await _mark_disabled_bgp(client, pools, rows)
    return rows


async def _mark_disabled_bgp(
    client: Client, pools: Sequence[Pool], rows: Sequence[AnnouncementPreview]
) -> None:
    """Marks the `bgp` addresses as `disabled` unless the daemons may use FRR-K8s."""
    bgp_pools = [pool for pool in pools if pool.services == "bgp"]
    if not bgp_pools or (await frr.find_namespace(client))[1]:
        return
    for row in rows:
        is_bgp = any(pool.range_with(*parse_address(row["address"])) for pool in bgp_pools)
        if is_bgp and row["state"] not in {"blocked", "disabled"}:
            row["state"], row["why"] = "disabled", _BGP_DISABLED


def select_addresses(
    candidates: Sequence[Candidate], addresses: Mapping[str, Sequence[str]]
) -> list[Candidate]:
    """Gives the named Services these addresses, and leaves the others only the ones that they share."""
    wanted = {address for texts in addresses.values() for address in texts}
    selected = []
    for it in candidates:
        shared = [address for address in it.addresses if it.is_adopted and address in wanted]
        texts = addresses.get(it.service.name, shared)
        is_adopted = it.is_adopted and set(texts) <= set(it.addresses)
        selected.append(it._replace(addresses=texts, is_adopted=is_adopted, recorded=it.service.addresses))
    return selected


def _reduce_service(item: Object) -> Object:
    ingress = ((item.get("status") or {}).get("loadBalancer") or {}).get("ingress") or ()
    addresses = parse_addresses(entry.get("ip") for entry in ingress)
    if item["spec"].get("type") != "LoadBalancer":
        return {}
    is_adopted = is_announced(item) and len(announced_by(item)) == len(addresses)
    class_name = item["spec"].get("loadBalancerClass", "")
    return {"candidate": Candidate(read_service(item), addresses, class_name, is_adopted)}


def _reduce_node(item: Object) -> Object:
    return {"name": item["metadata"]["name"], "labels": item["metadata"].get("labels") or {}}


def predict(takeover: Takeover, view: ClusterView) -> list[AnnouncementPreview]:
    """Returns the prediction for each address, sorted by Service. It performs no I/O."""
    users: dict[str, list[Candidate]] = {}
    for candidate in sorted(takeover.candidates, key=lambda it: it.service.name):
        for address in candidate.addresses:
            users.setdefault(address, []).append(candidate)
    election = _election_after(takeover, view)
    return [_predict_address(address, users[address], takeover, election, view) for address in users]


def _election_after(takeover: Takeover, view: ClusterView) -> NodeElection:
    """Returns the election in which the pools exist, and the speakers' nodes hold their addresses."""
    inherited: dict[str | None, dict[str, int]] = {}
    for candidate in takeover.candidates:
        node = takeover.speakers.get(candidate.service.name)
        inherited.setdefault(node, {}).update(dict.fromkeys(candidate.addresses, YIELDING))
    rules = PoolRules(
        takeover.pools, {entry for it in takeover.candidates for entry in it.service.announcers}
    )
    profiles = {
        name: profile._replace(
            selectors=rules.selectors_matching(takeover.labels.get(name, {})),
            terms={**inherited.get(name, {}), **(profile.terms or {})},
        )
        for name, profile in view.profiles.items()
    }
    # No node is "this node" here, and a node without a profile must not count as a presumed announcer.
    nodes = {name: pod for name, pod in view.nodes.items() if name in profiles}
    return NodeElection("", view._replace(nodes=nodes, profiles=profiles, reported=()), rules)


def _predict_address(
    address: str, users: Sequence[Candidate], takeover: Takeover, election: NodeElection, view: ClusterView
) -> AnnouncementPreview:
    services = [user.service for user in users]
    speaker = next(filter(None, (takeover.speakers.get(service.name) for service in services)), None)

    def result(state: str, why: str, node: str | None = None) -> AnnouncementPreview:
        names = [service.name for service in services]
        return {
            "address": address,
            "services": names,
            "speaker": speaker,
            "node": node,
            "state": state,
            "why": why,
        }

    announced = next((entry for user in users for entry in user.recorded if entry.address == address), None)
    if announced is None:
        pool = _pool_of(address, takeover.pools)
        if pool is None:
            return result("foreign", _NO_POOL)
        if pool.services == "none":
            return result("idle", f"the pool {pool.name} is not announced")
        announced = Announced(address, cast("Mode", pool.services))
    if not takeover.classes:
        return result("disabled", _DISABLED)
    if unserved := [user.class_name for user in users if user.class_name not in takeover.classes]:
        return result("blocked", _explain_class(unserved[0]))
    has_endpoints = any(service.endpoints for service in services)
    # An address that no node could announce would fail as soon as the Service has pods again.
    assumed = services if has_endpoints else [it._replace(endpoints=[*view.profiles, ""]) for it in services]
    choice = election.choose(announced, assumed)
    if choice.reason:
        return result("blocked", choice.why)
    if not has_endpoints:
        return result("idle", "no endpoint is ready")
    why = choice.why
    if speaker and choice.node:
        why = "it stays on its node" if choice.node == speaker else "it moves, which resets open connections"
    # A node publishes no terms if it holds too many addresses for its profile.
    terms = view.profiles[choice.node].terms if choice.node else None
    is_held = terms is None or address in terms
    is_ready = is_held and all(user.is_adopted for user in users)
    return result("announced" if is_ready else "expected", why, choice.node)


def _pool_of(text: str, pools: Sequence[Pool]) -> Pool | None:
    address = ip_address(text)
    for pool in pools:
        if any(part.family == address.version and int(address) in part.range for part in pool.ranges):
            return pool
    return None


def _explain_class(name: str) -> str:
    if name:
        return f"its class is not served. To change that, {how_to_serve(name)}"
    return f"it has no class. Set {CLASSLESS_KEY} to serve in the ConfigMap {SETTINGS}"
