"""
Watches the Services whose addresses nodes announce, their endpoints, and the API server's addresses.

Their changes are an input of the election. Without the RBAC permissions in `deploy/services`, nothing is
watched (see `permissions`). If they are lost while the feature is enabled, the last known Services stay, as
they do while the API server is unreachable.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import math
import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from ipaddress import ip_address, ip_network
from typing import Any, NamedTuple
from urllib.parse import urlsplit

from weaveipam.daemon.kubernetes.services.endpoints import SELECTOR, EndpointCache, reduce_slice
from weaveipam.daemon.kubernetes.services.model import AnnouncedService
from weaveipam.daemon.kubernetes.services.permissions import Permission, ServicePermissions
from weaveipam.errors import ConfigError
from weaveipam.kube.client import (
    ApiError,
    Client,
    ForbiddenError,
    InvalidError,
    Keep,
    Kind,
    NotFoundError,
    Object,
)
from weaveipam.kube.discovery import SERVICE_NAME, SLICES
from weaveipam.kube.objects import only_identity
from weaveipam.kube.service_status import (
    LOAD_BALANCERS,
    SERVICES,
    Announced,
    announced_by,
    announcers_in,
    is_announced,
    kube_proxy_skip_label,
    ports_of,
)
from weaveipam.kube.watch import MAX_BACKOFF_S, Changes, follow

LENGTH_MIN = 8
"""The minimum prefix length of an address on an interface, as in PureLB."""
BURST, BATCH_S = 30, 1.0
"""
The first `BURST` of many new Services are passed on immediately, and the rest in one batch every `BATCH_S`.

A batch causes elections, reports and a gossiped profile, which cost much more than each Service in it.
A change to any other Service never waits.
"""

_ADVICE = "To announce addresses, set the Helm value services.enabled or apply deploy/services"
_API_SERVER = f"{SERVICE_NAME}=kubernetes"
_CILIUM_LABELS = frozenset({"cilium.io/ingress", "io.cilium.gateway/owning-gateway"})
"""The labels of Cilium's Ingress and Gateway Services, which every node serves without an endpoint."""
_SERVICE_QUERIES = ((SERVICES, LOAD_BALANCERS), (SERVICES, ""))
_SLICE_QUERIES = tuple((kind, "") for kind in SLICES)


class ServiceChanges(NamedTuple):
    """What `ServiceCache` has learned since it was last asked."""

    services: Mapping[str, AnnouncedService | None]
    """The Services that may have changed, by name. None stands for one that is not announced."""
    servers: Sequence[str]
    """All addresses of the API server."""


class _UnsupportedError(Exception):
    """The API server does not support this version of a kind, or this field selector."""


class ServiceCache:
    """
    Collects the changes to the announced Services while `follow` runs.

    Args:
        client: The API client, with the RBAC permissions of the daemon's pod.
        changed: Called when the result of `take_changes`, or an attribute, may have changed.
        known: The names of the Services that the caller already has. The first changes include them.
    """

    def __init__(
        self,
        client: Client,
        changed: Callable[[], None],
        known: Iterable[str] = (),
    ) -> None:
        self._client = client
        self._changed = changed
        self._services: dict[str, AnnouncedService] | None = None
        """The announced Services without their endpoints, by name. None until they are listed."""
        self._uids: dict[str, str] = {}
        """The UID of each announced Service, by name."""
        self.unannounced: dict[str, Sequence[str]] = {}
        """The addresses in the mode `none`, by Service. The election ignores them."""
        self._servers: dict[str, Object] | None = None
        """The EndpointSlices of the API server, by UID. None until they are listed."""
        self._pending = set(known)
        """The names of the Services for the next `take_changes`."""
        self._new: set[str] = set()
        """The names of the Services that have appeared since the last batch."""
        self._next_batch_at = -math.inf
        self._batch_timer: asyncio.TimerHandle | None = None
        self._endpoints = EndpointCache(self._watch_slices, self._note_endpoints)
        self._allowed = asyncio.Event()
        """Set once the Services have been listed."""
        self._is_disabled = False
        self._permissions = ServicePermissions(client, self._note_permission, self._note_failed_review)
        self._watches: asyncio.Task[None] | None = None
        self._denials: dict[object, float] = {}
        """Since when the access review and each watch have been denied, although Services are enabled."""
        self.last_error = "the API server has not responded yet"
        """Why Services cannot be read, or "" if they can."""
        self.is_forbidden = False
        """Whether `last_error` is caused by missing permissions."""
        self.interruptions: dict[object, str] = {}
        """The error of each watch that has failed, and has not been resumed yet."""

    @property
    def is_watching(self) -> bool:
        """Whether changes to the Services and their endpoints arrive."""
        return self._services is not None and self._endpoints.is_complete and not self.interruptions

    @property
    def denied_at(self) -> float:
        """Since when the daemon has lacked permissions although Services are enabled, or infinity."""
        return min(self._denials.values(), default=math.inf)

    def metadata_of(self, service: str) -> Object | None:
        """Returns the name, namespace and UID of an announced Service, or None unless it has been listed."""
        if service not in self._uids:
            return None
        namespace, name = service.split("/")
        return {"name": name, "namespace": namespace, "uid": self._uids[service]}

    def take_changes(self) -> ServiceChanges | None:
        """Returns the changes since the last call, or None until all initial lists have arrived."""
        texts = [text for part in (self._servers or {}).values() for text in part["addresses"]]
        names = set() if self._defer_batch() else self._pending
        services: dict[str, AnnouncedService | None] = dict.fromkeys(names)
        if not self._is_disabled and self._services != {}:
            if self._services is None or self._servers is None or not self._endpoints.is_complete:
                return None
            texts += parse_addresses([urlsplit(self._client.access.server).hostname])
            for name in names & self._services.keys():
                services[name] = self._endpoints.attach(self._services[name])
        if not self._new.isdisjoint(names):
            now = time.monotonic()
            self._next_batch_at = min(max(self._next_batch_at, now - BURST * BATCH_S), now) + BATCH_S
            self._new.clear()
        names.clear()
        return ServiceChanges(services, sorted(set(texts)))

    def _defer_batch(self) -> bool:
        """Returns whether the pending changes must wait for the next batch. If so, schedules `changed`."""
        wait_s = self._next_batch_at - time.monotonic()
        if wait_s <= 0 or not self._pending or not self._pending <= self._new:
            return False
        if self._batch_timer:
            self._batch_timer.cancel()
        self._batch_timer = asyncio.get_running_loop().call_later(wait_s, self._changed)
        return True

    def _report_pending(self) -> None:
        if self._pending and not self._defer_batch():
            self._changed()

    async def follow(self) -> None:
        """Runs the watches whenever the daemon has permission for them, until cancelled."""
        self._watches = None
        try:
            async with asyncio.TaskGroup() as self._group:
                await self._permissions.run()
        except Exception:
            self.interruptions[self] = "the daemon has failed to read the Services because of a bug"
            self._changed()
            raise

    def repeat_changes(self, known: Iterable[str]) -> None:
        """Makes the next `take_changes` include all Services, and those that the caller has as `known`."""
        self._new.clear()
        self._pending.update(known)
        if self._endpoints.is_listed:
            self._pending.update(self._services or ())

    async def _note_permission(self, permission: Permission) -> None:
        """Starts or stops the watches after an access review."""
        has_services = bool(self._services or self._pending) and not self._is_disabled
        if permission is Permission.MISSING or (permission is Permission.UNKNOWN and has_services):
            self._denials.setdefault(self._permissions, time.monotonic())
        else:
            self._denials.pop(self._permissions, None)
        if permission is Permission.GRANTED:
            self._watches = self._watches or self._group.create_task(self._run_watches())
            return
        if permission is Permission.DISABLED or (self._watches is None and not has_services):
            if self._watches is not None:
                self._watches.cancel()
                await asyncio.wait([self._watches])
            self._watches = None
            self._disable()
        if self._services is None:
            self.last_error, self.is_forbidden = f"this daemon may not watch Services. {_ADVICE}", True
            self._changed()

    def _note_failed_review(self, error: ApiError | ConfigError) -> None:
        if self._watches is None and not self._is_disabled:
            self.last_error, self.is_forbidden = str(error), False
            self._changed()

    async def _run_watches(self) -> None:
        """Runs all watches, starting with an empty cache of endpoints."""
        self._endpoints = EndpointCache(self._watch_slices, self._note_endpoints)
        self._allowed.clear()
        async with asyncio.TaskGroup() as group:
            group.create_task(self._watch(_SERVICE_QUERIES, _reduce_service, self._note_services))
            await self._allowed.wait()
            # The controller needs these addresses before it serves the first Service.
            group.create_task(
                self._watch(_SLICE_QUERIES, _reduce_server_slice, self._note_servers, _API_SERVER, "default")
            )
            group.create_task(self._endpoints.follow())

    def _disable(self) -> None:
        """Drops all cached objects, because Services are disabled."""
        self._pending.update(self._services or ())
        self._services, self._servers, self._is_disabled = None, None, True
        self._uids.clear()
        self.interruptions.pop(self, None)
        self.unannounced.clear()
        self._changed()

    async def _watch_slices(self, note: Callable[[Changes], None]) -> None:
        await self._watch(_SLICE_QUERIES, reduce_slice, note, SELECTOR)

    async def _watch(
        self,
        queries: Sequence[tuple[Kind, str]],
        keep: Keep,
        note: Callable[[Changes], None],
        labels: str = "",
        namespace: str | None = None,
    ) -> None:
        """Passes all changes to `note`, using the first kind and field selector that the server supports."""
        is_listed = False

        def failed(error: ApiError | ConfigError) -> None:
            if isinstance(error, InvalidError if fields else NotFoundError):
                raise _UnsupportedError
            is_denial = isinstance(error, ForbiddenError)
            if not is_listed:
                advice = f". {_ADVICE}" if is_denial else ""
                self.last_error, self.is_forbidden = f"{error}{advice}", is_denial
            self.interruptions[failed] = str(error)
            self._changed()
            if is_denial and failed not in self._denials:
                self._denials[failed] = time.monotonic()
                self._permissions.review_soon()

        recovered = partial(self._end_interruption, failed)
        start = partial(follow, labels=labels, keep=keep, failed=failed, recovered=recovered, may_lag=True)
        for kind, fields in itertools.cycle(queries):
            with contextlib.suppress(_UnsupportedError), contextlib.ExitStack() as stack:
                stack.callback(recovered)  # the watch may be cancelled
                async with contextlib.aclosing(start(self._client, kind, namespace, fields=fields)) as stream:
                    async for changes in stream:
                        note(changes)
                        is_news = changes.version or self.last_error
                        is_listed = True
                        self.last_error, self.is_forbidden, self._is_disabled = "", False, False
                        if is_news:
                            self._changed()
                        else:
                            self._report_pending()
            await asyncio.sleep(MAX_BACKOFF_S if (kind, fields) == queries[-1] else 0)

    def _end_interruption(self, watch: object) -> None:
        self._denials.pop(watch, None)
        if self.interruptions.pop(watch, None):
            self._changed()

    def _note_services(self, changes: Changes) -> None:
        services = self._services = self._services or {}
        announced = {item["service"].name: item["service"] for item in changes.items if "service" in item}
        names = services.keys() if changes.version else {*map(_name_of, (*changes.items, *changes.deleted))}
        removed = [name for name in names if name in services and name not in announced]
        for name in removed:
            del services[name], self._uids[name]
        for name in (*removed, *announced):
            self.unannounced.pop(name, None)
        self.unannounced |= {_name_of(it): it["unannounced"] for it in changes.items if it.get("unannounced")}
        # Most updates, such as the controller's record of the announcing node, do not affect the election.
        changed = [name for name, new in announced.items() if changes.version or new != services.get(name)]
        self._new.update(name for name in changed if name not in services)
        services.update(announced)
        self._uids |= {_name_of(item): item["metadata"]["uid"] for item in changes.items if "service" in item}
        self._pending.update(removed)
        if self._endpoints.is_listed:  # otherwise, the list of the endpoints makes the Services pending
            self._pending.update(changed)
        self._endpoints.update_wanted(announced, removed)
        self._end_interruption(self)
        self._allowed.set()

    def _note_endpoints(self, services: Iterable[str]) -> None:
        self._pending.update(services)
        self._report_pending()

    def _note_servers(self, changes: Changes) -> None:
        self._servers = self._servers or {}
        changes.apply_to(self._servers)
        self._changed()


def _name_of(item: Object) -> str:
    return f"{item['metadata']['namespace']}/{item['metadata']['name']}"


def _reduce_service(item: Object) -> Object:
    """Reduces a Service to its identity and, if nodes announce its addresses, an `AnnouncedService`."""
    if not is_announced(item):
        return only_identity(item)
    unannounced = parse_addresses(str(entry.address) for entry in announced_by(item) if entry.mode == "none")
    return {**only_identity(item), "service": read_service(item), "unannounced": unannounced}


def read_service(item: Object) -> AnnouncedService:
    """Returns what the election needs from a Service object, apart from its EndpointSlices."""
    metadata, spec = item["metadata"], item.get("spec") or {}
    addresses = [checked for announced in announced_by(item) if (checked := _normalize(announced))]
    # Without a selector, an endpoint is assumed to exist until the Service has an EndpointSlice.
    endpoints = () if spec.get("selector") else ("",)
    is_cilium_proxy = bool(endpoints) and not _CILIUM_LABELS.isdisjoint(metadata.get("labels") or ())
    is_local = spec.get("externalTrafficPolicy") == "Local" and not is_cilium_proxy
    name = _name_of(item)
    # Without kube-proxy's rules, a process on the node would receive the traffic for these ports.
    ports = () if kube_proxy_skip_label(item) else ports_of(item)
    service = AnnouncedService(name, addresses, is_local, endpoints, ports, metadata["creationTimestamp"])
    return service._replace(
        announcers=announcers_in(item),
        hides_backends=is_cilium_proxy,
        has_affinity=spec.get("sessionAffinity") == "ClientIP",
    )


def _normalize(announced: Announced) -> Announced | None:
    """Returns an announced address in canonical form, or None if the entry is invalid."""
    try:
        address = ip_address(str(announced.address))
        subnet = str(ip_network(str(announced.subnet), strict=False)) if announced.subnet else ""
    except ValueError:
        return None
    length: Any = announced.length
    fits = length is None or (isinstance(length, int) and LENGTH_MIN <= length <= address.max_prefixlen)
    if not fits or announced.mode not in ("layer2", "bgp", "local", "remote", "auto"):
        return None
    return Announced(str(address), announced.mode, subnet, length, bool(announced.skips_dad))


def _reduce_server_slice(item: Object) -> Object:
    """Reduces an EndpointSlice of the API server to its identity and its addresses."""
    texts = (text for entry in item.get("endpoints") or () for text in entry["addresses"])
    return {**only_identity(item), "addresses": parse_addresses(texts)}


def parse_addresses(texts: Iterable[str | None]) -> list[str]:
    """Returns the IP addresses among `texts` in canonical form, and skips host names."""
    addresses = []
    for text in texts:
        with contextlib.suppress(ValueError):
            addresses.append(str(ip_address(text or "")))
    return addresses
