"""
Implements the six CNI commands as requests to the daemon's node.

CNI calls the combination of network, container ID and interface an attachment. Each attachment has its own
allocation key, `cni/<network>/<container id>/<interface>`. That is why a repeated ADD returns the same
addresses, and why a late DEL of an old container cannot release the addresses of its successor.

| command | what the plugin does |
| --- | --- |
| ADD | looks up the pod, applies its annotations, allocates, and waits for its NetworkPolicies |
| DEL | releases the key. An unknown key is not an error |
| CHECK | verifies that `prevResult` contains every address of the key |
| GC | releases all keys of the network that the runtime does not list as valid |
| STATUS | fails unless the daemon is ready |
| VERSION | lists the supported versions of the specification |
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import NamedTuple

from cni import result
from cni.add_request import AddRequest, apply_annotations, for_interface, read_request
from cni.annotations import (
    NO_CHOICE,
    PRIMARY_INTERFACE,
    TIED_TO_STATEFULSET,
    Choice,
    find_unused,
    has_cidrs,
    read_annotations,
    resolve_cidrs,
)
from cni.claims import IpamClaim, claim_of, wants_to_restore
from cni.claimstatus import ClaimStatuses
from cni.codes import CniError, Code, expect
from cni.environ import Environment, Verb, parse_environment
from cni.framing import Call, CniReply
from cni.gateways import (
    check_gateways,
    may_have_default_gateway,
    without_default_gateways,
)
from cni.holders import explain_changed_network, explain_shortage, name_holder
from cni.ipam import Ipam
from cni.isolation import Isolation
from cni.known_addresses import KnownAddresses
from cni.lastroutes import LastRoutes
from cni.nadstatus import NadStatus
from cni.netconf import (
    VERSIONS,
    Network,
    read_network,
    read_previous_result,
    read_valid_attachments,
    version_of,
)
from cni.pod_events import PodEvents, lost_address_event, temporary_address_event, unused_annotation_event
from cni.resolvconf import read_resolv_conf
from cni.routed import (
    await_routes,
    last_known_routes,
    needs_routes,
    read_routes,
    reject_other_purposes,
    reject_unrouted,
    routable_pools,
    routed_ranges,
    unrouted_addresses,
)
from cni.sticky_names import NameSearch
from cni.unread_pods import pod_from_runtime, require_enough_facts, split_annotations
from cni.virtual_machines import machine_of, vm_name_of
from cni.whereabouts import apply_defaults
from ring.address import format_address
from weaveipam.core.protocol.keys import claim_name, idle_name_key, machine_in
from weaveipam.core.protocol.requests import Ask, Reason, Refusal
from weaveipam.core.protocol.requests.allocation import (
    Allocate,
    Allocated,
    Allocations,
    Collect,
    GetAllocations,
    Lookup,
    LookupResult,
    Release,
    Released,
    Subject,
)
from weaveipam.core.protocol.requests.membership import DecisionProgress, GetDecisionProgress
from weaveipam.core.protocol.requests.pools import GetNetworks, GetPools, Networks, PoolList
from weaveipam.core.protocol.requests.status import GetStatus, Status
from weaveipam.core.protocol.values import DEFAULT_NETWORK, STATEFUL_POD_LABEL, Allocation, Pool
from weaveipam.daemon.kubernetes.pods import Namespace, Pod, PodLookup
from weaveipam.kube.events import Event
from weaveipam.routing.state import State

WAIT_S = 8.0
"""Seconds that an ADD may spend on looking up its pod and waiting for addresses."""

CLAIM_S = 2.0
"""The part of `WAIT_S` for reading an IPAMClaim, and again for restoring its addresses."""

OPTIONAL_NAME_S = 2.0
"""The part of `WAIT_S` for finding a virtual machine's addresses while there is no quorum."""

NEW_POOL_S = 2.0
"""Seconds to wait for a pool that an annotation refers to, but that this daemon does not know yet."""

Find = Callable[[str, str, str], Awaitable[PodLookup]]
"""Looks up a pod by its namespace, name and UID."""


class PodInfo(NamedTuple):
    """What an ADD knows about its pod."""

    subject: Subject
    """The pod's name and labels, which the selectors of pools match."""
    choice: Choice = NO_CHOICE
    """What the annotations of the pod and its namespace request."""
    elapsed_s: float = 0.0
    """Seconds of `WAIT_S` that are already spent."""
    claim: IpamClaim | None = None
    """The IPAMClaim of the interface."""
    lookup: PodLookup = PodLookup(None, None)

    @property
    def found(self) -> Pod | None:
        """The Pod object, or what the runtime has said about the pod."""
        return self.lookup.pod

    @property
    def name(self) -> str:
        """The pod as `NAMESPACE/NAME`, or empty for a container that is no pod."""
        return f"{self.subject.namespace}/{self.subject.name}" if self.subject.name else ""


class Sticky(NamedTuple):
    """How an interface keeps its addresses when its pod is recreated."""

    name: str = ""
    """The sticky name under which the addresses are kept. Empty if they are not kept."""
    shared: bool = False
    """Whether several pods can use the addresses at the same time, as in the live migration of a VM."""
    labels: tuple[tuple[str, str], ...] = ()
    """Additional labels for the allocation."""
    exchange: bool = True
    """Whether the name's addresses are known to be this interface's, so that others may replace them."""
    is_optional: bool = False
    """Whether nobody has asked for the name, so that the pod starts without it if there is no quorum."""


class Plugin:
    """Handles CNI calls. It keeps no state between calls, so any number of them can run concurrently."""

    def __init__(  # noqa: PLR0913 - most arguments are optional
        self,
        ask: Ask,
        find: Find | None = None,
        *,
        claims: ClaimStatuses | None = None,
        pod_warnings: PodEvents | None = None,
        last_routes: LastRoutes | None = None,
        on_add: Callable[[str, str], None] | None = None,
        nad_status: NadStatus | None = None,
        known: KnownAddresses | None = None,
        isolation: Isolation | None = None,
    ) -> None:
        """
        Creates the plugin.

        Args:
            ask: Sends a request to the daemon's node.
            find: Looks up a pod in the Kubernetes API. None outside Kubernetes.
            claims: Records the result of an ADD in the pod's IPAMClaim. None outside Kubernetes.
            pod_warnings: Writes warning events for pods that got unexpected addresses. None outside
                Kubernetes.
            last_routes: Determines which pools to prefer while `weaveipam routes` is not ready.
            on_add: Called at the start of each ADD, with its allocation key and its network namespace.
            nad_status: Explains why a secondary interface gets no address. None outside Kubernetes.
            known: Recognizes the addresses that no container may get. The default omits this host's.
            isolation: Applies NetworkPolicies to new pods. None outside Kubernetes.
        """
        self._ask = ask
        self._find = find
        self._claims = claims
        self._pod_warnings = pod_warnings
        self._last_routes = last_routes
        self._on_add = on_add
        self._nad_status = nad_status or NadStatus()
        self._known = known or KnownAddresses(ask)
        self._isolation = isolation

    def refresh_routes(self) -> None:
        """Saves the state of `weaveipam routes`. Call it periodically, as routes change between calls."""
        if self._last_routes is not None:
            self._last_routes.refresh()

    async def handle(self, call: Call) -> CniReply:
        """
        Handles a call, and returns its output and exit status. A failed call returns an error reply.

        Raises:
            Exception: only if `ask` raises it.
        """
        try:
            environment = parse_environment(call.environ)
            return CniReply(0, await self._dispatch(environment, call))
        except CniError as error:
            is_retryable = error.code is Code.TRY_LATER
            return CniReply(1, result.format_error(version_of(call.stdin), error), is_retryable, error)

    async def _dispatch(self, environment: Environment, call: Call) -> bytes:
        """Runs the call's command, and returns what the binary prints. Only ADD and VERSION have output."""
        verb, stdin = environment.verb, call.stdin
        if verb is Verb.VERSION:
            return result.format_versions(version_of(stdin, VERSIONS[-1]))
        if verb is Verb.ADD:
            try:
                return await self._add(environment, call)
            except CniError as error:
                # On Kubernetes, a pod chooses the configuration of its secondary interfaces.
                if self._find is not None and environment.ifname != PRIMARY_INTERFACE:
                    error.blame = error.blame_for_manifest_request()
                raise
        network = read_network(verb, stdin)
        key = network.key(environment.container_id, environment.ifname)
        if verb is Verb.DEL:
            await self._release(key)
        elif verb is Verb.CHECK:
            await self._check(network, key)
        elif verb is Verb.GC:
            expect(
                Released,
                await self._ask(Collect(network.prefix, read_valid_attachments(network), network=None)),
            )
        else:
            await self._require_ready()
        return b""

    # ADD

    async def _add(self, environment: Environment, call: Call) -> bytes:
        """Allocates the addresses of an attachment, and returns the CNI result."""
        stdin, annotations = split_annotations(apply_defaults(call))
        configured = read_request(stdin, environment.args.ips)
        if self._on_add is not None:
            key = configured.network.key(environment.container_id, environment.ifname)
            self._on_add(key, call.environ["CNI_NETNS"])
        configured = for_interface(configured, environment.ifname)
        configured = configured._replace(address_space=await self._choose_address_space(configured.ipam))
        # The file is read before the allocation, so that an unreadable file leaks no addresses.
        dns = configured.ipam.dns or read_resolv_conf(configured.ipam.resolv_conf, call.environ)

        pod = await self._look_up_pod(environment, configured.address_space, annotations)
        add_request = apply_annotations(configured, pod.choice)
        if pod.claim is None or self._claims is None:
            allocation = await self._allocate(environment, add_request, pod)
        else:
            allocation = await self._allocate_for_claim(environment, add_request, pod, self._claims)

        # This costs another request, so it is skipped unless a gateway may have to be left out.
        if any(
            may_have_default_gateway(add_request.ipam, assigned) for assigned in allocation.client_addresses
        ):
            names = tuple({assigned.pool for assigned in allocation.client_addresses})
            listing = expect(PoolList, await self._ask(GetPools(only=names)))
            pools = (use.pool for use in listing.pools)
            allocation = without_default_gateways(add_request.ipam, allocation, pools)
        return result.format_result(add_request.network, add_request.ipam, dns, allocation)

    async def _choose_address_space(self, ipam: Ipam) -> str:
        """Returns the weaveipam network (not the CNI network) that a configuration selects."""
        if ipam.network:
            return ipam.network
        if not ipam.network_name:
            return DEFAULT_NETWORK
        # whereabouts' `network_name` selects a network only if one with that name exists.
        listing = expect(Networks, await self._ask(GetNetworks(only=ipam.network_name)))
        return ipam.network_name if listing.networks else DEFAULT_NETWORK

    async def _confirm_address_space(self, add_request: AddRequest) -> None:
        """Fails if the daemon learned of the network in `network_name` while the allocation was waiting."""
        chosen = await self._choose_address_space(add_request.ipam)
        if chosen != add_request.address_space:
            raise CniError(Code.TRY_LATER, f"the daemon has just learned of network {chosen}", "try again")

    async def _allocate(self, environment: Environment, add_request: AddRequest, pod: PodInfo) -> Allocation:
        """Allocates addresses for the pod, under a sticky name if it has one."""
        loop = asyncio.get_running_loop()
        started_at = loop.time()
        sticky = await self._choose_sticky(environment, add_request, pod, pod.name)
        if sticky.name:
            pod = pod._replace(elapsed_s=pod.elapsed_s + round(loop.time() - started_at, 1))
        if not (sticky.is_optional and await self._lacks_quorum()):
            return await self._allocate_as(sticky, environment, add_request, pod)
        try:  # an existing name needs only the daemon that holds it
            hurried = pod._replace(elapsed_s=WAIT_S - OPTIONAL_NAME_S)
            return await self._allocate_as(sticky, environment, add_request, hurried)
        except CniError as error:
            if error.code is not Code.TRY_LATER:
                raise
        await self._release(add_request.network.key(environment.container_id, environment.ifname))
        self._warn_pod(pod, temporary_address_event(environment.ifname))
        pod = pod._replace(elapsed_s=pod.elapsed_s + OPTIONAL_NAME_S)
        return await self._allocate_as(Sticky(), environment, add_request, pod)

    async def _lacks_quorum(self) -> bool:
        progress = await self._ask(GetDecisionProgress())
        return isinstance(progress, DecisionProgress) and bool(progress.quorum and progress.quorum.is_lost)

    async def _allocate_as(
        self, sticky: Sticky, environment: Environment, add_request: AddRequest, pod: PodInfo
    ) -> Allocation:
        """Allocates addresses. If the pod cannot use one of them, releases them all and fails."""
        key = add_request.network.key(environment.container_id, environment.ifname)
        # The last known routes may be outdated, so they only steer the choice of pools. Only the current
        # routes can reject an address.
        current_routes = read_routes(add_request.network)
        known_routes = last_known_routes(add_request.network, current_routes, self._last_routes)
        request = Allocate(
            key,
            add_request.address_space,
            wants=add_request.wants,
            labels=environment.args.labels + sticky.labels,
            wait_s=WAIT_S - pod.elapsed_s,
            name=pod.name,
            sticky=bool(sticky.name),
            sticky_name=sticky.name,
            shared=sticky.shared,
            exchange=sticky.exchange,
            subject=pod.subject,
            gateways=add_request.gateways,
            other_families=add_request.other_families,
            other_pools=add_request.other_pools,
            routed=routed_ranges(known_routes),
            routable=routable_pools(known_routes),
            packed=needs_routes(add_request.network),
        )
        is_static = any(want.within for want in add_request.wants)
        try:
            response = await self._request_addresses(add_request, request, is_static=is_static)
        except CniError as error:
            explained = await self._explain_rejection(error, environment, add_request, request)
            raise pod.choice.explain(explained) from None
        allocation = response.allocation
        # `_allocate_for_claim` replaces a claim's addresses on purpose, which needs no warning.
        if response.lost and not (is_static and pod.claim):
            self._warn_pod(pod, lost_address_event(environment.ifname, response))

        try:
            await self._confirm_address_space(add_request)
            check_gateways(add_request.ipam, allocation)
            await self._check_purpose(environment, add_request, known_routes, allocation)
            current_routes = await await_routes(add_request.network, current_routes, known_routes, allocation)
            reject_unrouted(current_routes, allocation)
            if self._isolation is not None:
                await self._isolation.admit(key, dict(environment.args.labels), allocation, pod.lookup)
        except CniError as error:
            await self._release(key)  # an ADD gets all of its addresses or none
            raise pod.choice.explain(error) from None
        return allocation

    async def _request_addresses(
        self, add_request: AddRequest, request: Allocate, *, is_static: bool
    ) -> Allocated:
        """Sends a request, and repeats it if the daemon has chosen the address of a router or a node."""
        response = expect(Allocated, await self._ask(request), is_static=is_static)
        is_known_name = request.exchange
        while corrected := await self._known.correct(add_request, request, response.allocation):
            await self._release(request.key)
            answer = await self._ask(request := corrected)
            if isinstance(answer, Refusal) and request.sticky:  # the name must not keep that address
                await self._ask(Release(key=idle_name_key(request.sticky_name), network=request.network))
            response = expect(Allocated, answer, is_static=is_static)
            if not is_known_name:
                response = replace(response, lost=())
        return response

    async def _check_purpose(
        self, environment: Environment, add_request: AddRequest, routes: State | None, allocation: Allocation
    ) -> None:
        """Keeps the pod network to the pools for pods, and other networks out of them unless they ask."""
        if routes is None and self._last_routes is not None:
            routes = self._last_routes.state
        if routes is None or allocation.network != DEFAULT_NETWORK:
            return
        unrouted = {it.pool for it in unrouted_addresses(routes, allocation)}
        if needs_routes(add_request.network):
            if unrouted:
                reject_other_purposes(
                    await self._list_pools(DEFAULT_NETWORK, wait_s=0.0), unrouted - {*routes.pools}
                )
            return
        is_secondary = self._find is not None and environment.ifname != PRIMARY_INTERFACE
        is_unspecific = not any(want.pools or want.within for want in add_request.wants)
        routed = [it.pool for it in allocation.client_addresses if it.pool not in unrouted]
        if is_secondary and is_unspecific and routed and routes.prefixes:
            await self._nad_status.require_earlier_network(add_request.network.name, routed[0])

    async def _explain_rejection(
        self, error: CniError, environment: Environment, add_request: AddRequest, request: Allocate
    ) -> CniError:
        """Adds the holders of the addresses and the state of the NetworkAttachmentDefinition to an error."""
        if changed := explain_changed_network(request, error):
            return changed
        if error.code is Code.IN_USE:
            return await name_holder(self._ask, request, error)
        is_secondary = environment.ifname != PRIMARY_INTERFACE
        if (
            is_secondary
            and error.code in {Code.BAD_CONFIG, Code.EXHAUSTED}
            and not add_request.specifies_pools
        ):
            with suppress(CniError):  # keep the original error if the pools cannot be listed
                pools = await self._list_pools(add_request.address_space, wait_s=0.0)
                error = await self._nad_status.explain(error, add_request, request.subject.namespace, pools)
        if error.code is Code.EXHAUSTED:
            return await explain_shortage(self._ask, request, error, is_secondary=is_secondary)
        return error

    async def _allocate_for_claim(
        self, environment: Environment, add_request: AddRequest, pod: PodInfo, claims: ClaimStatuses
    ) -> Allocation:
        """Allocates the addresses of the pod's IPAMClaim, and records the outcome in the claim's status."""
        assert pod.claim is not None, "the caller has checked this"
        claim = (pod.claim.namespace, pod.claim.name)
        try:
            allocation = await self._allocate(environment, add_request, pod)
            # The claim's sticky name is lost if its node and all electors lose their disks. The status
            # still lists the old addresses then, so try to get those back.
            in_status = await claims.read_addresses(claim, CLAIM_S - pod.elapsed_s)
            if old_addresses := wants_to_restore(add_request, allocation, in_status):
                await self._release(add_request.network.key(environment.container_id, environment.ifname))
                pod = pod._replace(elapsed_s=WAIT_S - CLAIM_S)  # leaves CLAIM_S for each attempt
                restoring = add_request._replace(wants=old_addresses, other_families=False)
                try:
                    allocation = await self._allocate(environment, restoring, pod)
                except CniError:  # another pod has the old addresses
                    allocation = await self._allocate(environment, add_request, pod)
        except CniError as error:
            claims.record_failure(claim, pod.subject.name, error)
            raise
        claims.record_success(claim, pod.subject.name, allocation)
        return allocation

    # ADD: the pod

    async def _look_up_pod(
        self, environment: Environment, address_space: str, annotations: Mapping[str, str] | None
    ) -> PodInfo:
        """Looks up the pod of a call. Outside Kubernetes, only the name in `CNI_ARGS` is known."""
        labels = dict(environment.args.labels)
        subject = Subject(labels.get("namespace", ""), labels.get("pod", ""), is_container=True)
        if self._find is None or not subject.name:
            return PodInfo(subject)
        loop = asyncio.get_running_loop()
        started_at = loop.time()
        lookup = await self._find(subject.namespace, subject.name, labels.get("uid", ""))
        if lookup.pod is None and annotations is not None:
            lookup = lookup._replace(pod=pod_from_runtime(labels, annotations))
        require_enough_facts(lookup, labels.get("uid", ""), environment.ifname)
        pod = await self._parse_pod(lookup, subject, environment.ifname, address_space)
        for key in () if lookup.pod is None else find_unused(lookup.pod, environment.ifname):
            self._warn_pod(pod, unused_annotation_event(key))
        return pod._replace(elapsed_s=round(loop.time() - started_at, 1))

    async def _parse_pod(
        self, lookup: PodLookup, subject: Subject, ifname: str, address_space: str
    ) -> PodInfo:
        """Extracts the labels, the annotations and the claim that apply to one interface."""
        choice = read_annotations(lookup, ifname)
        if has_cidrs(choice):  # annotations can specify pools by CIDR, but the node needs their names
            try:
                choice = resolve_cidrs(choice, await self._list_pools(address_space, wait_s=0.0))
            except CniError:  # the pool may have been created on another daemon a moment ago
                choice = resolve_cidrs(choice, await self._list_pools(address_space, wait_s=NEW_POOL_S))
        labels = _labels_of(lookup.pod) if lookup.pod and lookup.pod.has_known_labels else None
        subject = replace(subject, labels=labels, namespace_labels=_labels_of(lookup.namespace))
        claim = None if lookup.pod is None else claim_of(lookup.pod, ifname)
        return PodInfo(subject, choice, claim=claim, lookup=lookup)

    async def _list_pools(self, network: str, wait_s: float) -> tuple[Pool, ...]:
        listing = expect(PoolList, await self._ask(GetPools(wait_s=wait_s)))
        return tuple(use.pool for use in listing.pools if use.pool.network == network)

    def _warn_pod(self, pod: PodInfo, event: Event) -> None:
        if self._pod_warnings is not None and pod.found is not None:
            self._pod_warnings.warn(pod.found, event)

    # ADD: sticky addresses

    async def _choose_sticky(
        self, environment: Environment, add_request: AddRequest, pod: PodInfo, pod_name: str
    ) -> Sticky:
        """Decides whether the addresses are sticky. A claim overrides annotations, which override `ipam`."""
        if pod.claim is not None:
            return Sticky(claim_name(pod.claim.namespace, pod.claim.name), shared=pod.claim.shared)
        annotation = pod.choice.sticky
        is_tied = annotation is not None and annotation.values == (TIED_TO_STATEFULSET,)
        if annotation is None:
            is_sticky = bool(pod_name) and add_request.ipam.is_sticky_pod(pod_name)
        else:
            is_sticky = is_tied or annotation.values == ("true",)
        machine = machine_of(pod_name, vm_name_of(pod.found))
        is_guest_interface = environment.ifname != PRIMARY_INTERFACE and machine_in(machine) == (
            pod.subject.namespace,
            vm_name_of(pod.found),
        )
        if not is_sticky and annotation is None and is_guest_interface:
            owner = ((STATEFUL_POD_LABEL, machine),)  # the controller releases the name with the VM
            return Sticky(f"{machine}/{environment.ifname}", shared=True, labels=owner, is_optional=True)
        if not is_sticky:
            return Sticky()
        # The label lets the controller release the addresses when the StatefulSet no longer has the pod.
        labels = ((STATEFUL_POD_LABEL, pod_name),) if is_tied else ()
        if machine:  # a VM's pod gets a new name on every restart and migration, so use the VM's name
            return Sticky(f"{machine}/{environment.ifname}", shared=not is_tied, labels=labels)
        name, exists = await NameSearch(self._ask, environment, add_request, pod_name).run()
        return Sticky(name, labels=labels, exchange=exists)

    # DEL, CHECK and STATUS

    async def _release(self, key: str) -> None:
        """Releases a key in whichever network has it, as the configuration may differ from the ADD's."""
        if await self._release_in(DEFAULT_NETWORK, key):  # the usual case takes only one request
            return
        for allocation in await self._find_allocations(key):
            await self._release_in(allocation.network, key)

    async def _release_in(self, network: str, key: str) -> bool:
        """Releases a key in one network, and returns whether it had addresses there."""
        response = await self._ask(Release(key=key, network=network))
        if isinstance(response, Refusal) and response.reason is Reason.NOT_FOUND:
            return False
        return bool(expect(Released, response).allocations)

    async def _find_allocations(self, key: str) -> tuple[Allocation, ...]:
        """Returns the allocations of a key in all networks."""
        return expect(Allocations, await self._ask(GetAllocations(key=key))).allocations

    async def _check(self, network: Network, key: str) -> None:
        """Fails unless the key has addresses, and `prevResult` contains all of them."""
        previous = read_previous_result(network)
        response = await self._ask(Lookup(key=key))
        if isinstance(response, Refusal) and (in_other_networks := await self._find_allocations(key)):
            response = await self._ask(Lookup(key=key, network=in_other_networks[0].network))
        allocation = expect(LookupResult, response).allocation
        if allocation is None:
            raise CniError(Code.NOTHING_HELD, f"{key} holds no address", "run DEL and ADD again")
        missing = [
            assigned
            for assigned in allocation.client_addresses
            if (assigned.family, assigned.range.start) not in previous
        ]
        if missing:
            addresses = ", ".join(
                format_address(assigned.family, assigned.range.start) for assigned in missing
            )
            raise CniError(
                Code.DIFFERENT,
                f"{key} holds {addresses}, which is missing in prevResult",
                "run DEL and ADD again",
            )

    async def _require_ready(self) -> None:
        """Fails unless the daemon is ready. A full pool is not an error, as that would block all pods."""
        status = expect(Status, await self._ask(GetStatus(only_pools=())))
        if not status.ready:
            why = status.why_not_ready or status.state
            raise CniError(Code.NOT_AVAILABLE, f"the daemon is not ready: {why}", "see `weaveipam status`")


def _labels_of(item: Pod | Namespace | None) -> tuple[tuple[str, str], ...] | None:
    """Returns an object's labels as `Subject` has them. None means unknown, which differs from no labels."""
    if item is None:
        return None
    return tuple(sorted(item.labels.items()))
