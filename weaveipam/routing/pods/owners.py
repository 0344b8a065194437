"""
Fetches the routing view, which lists the owner of each address, from this host's daemon.

A separate thread long-polls the daemon, so that the main loop can maintain routes while the daemon is down.
After the first response, the daemon sends only the members that have changed.
"""

from __future__ import annotations

import socket
import threading
import time
from bisect import bisect_left, insort
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from ipaddress import ip_address
from operator import attrgetter
from types import MappingProxyType
from typing import TYPE_CHECKING, Literal

from ring.address import Family, Range, blocks
from weaveipam.client.errors import DaemonError
from weaveipam.client.routes_client import RoutesClient
from weaveipam.core.protocol.reports import Report
from weaveipam.routing.model import Address, MemberRange, Prefix, RoutedPool, View
from weaveipam.routing.pods.prefixes import prefix_of
from weaveipam.system.log import PlainLog

if TYPE_CHECKING:  # not imported at run time, so that the process starts faster
    from weaveipam.client import responses

GOSSIP_PORT = 6783
"""The daemon's default gossip port."""
WAIT_S = 30.0
"""Seconds for which the daemon may hold a request open if nothing has changed."""
REFRESH_S = 600.0
"""Seconds after which the whole view is fetched and planned again, or `WAIT_S` if members have hostnames."""
_RETRY_DELAYS_S = (0.1, 0.3, 1.0)
"""Seconds to wait after consecutive failed requests. The last value applies to all further failures."""
_RESOLVE_S = 1.0
"""The time budget in seconds for resolving members' hostnames. The rest wait for the next response."""
_IDLE_RATIO = 4.0
"""How many times as long the thread pauses as the last view took to process. This limits CPU usage to 20%."""
_IDLE_S_MAX = 1.0
_ORDER = attrgetter("family", "range.start", "member")
"""The sort key of `View.owned` and `View.lent`."""


class OwnersWatch:
    """
    A watch that holds the daemon's latest routing view.

    Args:
        client: The client for the local daemon.
        pools: The names of the pools to route, or `*`. An empty list selects all pools.
        log: Receives an event when the daemon stops responding, and when it is back.
        wake: Called from the watch's thread when `view` has changed.
    """

    def __init__(
        self, client: RoutesClient, pools: Sequence[str], log: PlainLog, wake: Callable[[], None]
    ) -> None:
        self._client = client
        self._pools = ",".join(pools) or None
        self._log = log
        self._wake = wake
        self._resolved: dict[str, Address | None] = {}
        """The address of each member hostname, or None if it has never been resolved."""
        self.view: View | None = None
        """
        The view to route by, or None until the daemon has responded.

        Once the daemon has known the address owners, a later view without them does not replace this one.
        """
        self._changed: set[MemberRange] | None = None
        """The changed ranges that `take` returns next."""
        self._lock = threading.Lock()
        """Keeps `view` and `_changed` consistent."""
        self._latest: View | None = None
        """The daemon's latest view, even if it was not stored in `view`. None after an error."""
        self._position: str | None = None
        """The position of `_latest` in the daemon's feed of changes."""
        self._refresh_at = 0.0
        self.why_stale = "the daemon has not responded yet"
        """Why `view` may be out of date, or an empty string if it is current."""
        self.gossip_ports = frozenset({GOSSIP_PORT})
        """The gossip ports that the daemon listens on and advertises. They are updated before `view`."""

    def start(self) -> None:
        """Starts the polling thread, which runs until the process exits."""
        threading.Thread(target=self._poll_forever, name="answers", daemon=True).start()

    def take(self) -> tuple[View | None, Collection[MemberRange] | None]:
        """
        Returns `view`, and the ranges that have changed since the last call, as `apply_changes` defines them.

        The ranges are None if anything in the view may have changed.
        """
        with self._lock:
            changed, self._changed = self._changed, set()
            return self.view, changed

    def _poll_forever(self) -> None:
        failures = 0
        began_s = time.process_time()
        while True:
            try:
                view, changed = self._fetch_view()
            except (DaemonError, ValueError) as error:
                self._latest, self.why_stale = None, str(error)
                self._log.update(
                    "daemon",
                    Report.warning("daemon-away", why=self.why_stale, routes="they stay as they are"),
                )
                time.sleep(_RETRY_DELAYS_S[min(failures, len(_RETRY_DELAYS_S) - 1)])
                failures += 1
                continue
            self.why_stale = ""
            self._log.update("daemon", None)
            if failures:
                self._log(Report.info("daemon-back"))
                failures = 0
            self._latest = view
            # A daemon that has just restarted does not know the owners yet, so the view from before the
            # restart is still the best one.
            is_new = changed or view != self.view
            if is_new and (view.known or self.view is None or not self.view.known):
                with self._lock:
                    self.view = view
                    self._changed = (
                        None if changed is None or self._changed is None else self._changed | changed
                    )
                self._wake()
                # This includes the CPU time that the main loop spent on the previous view.
                cpu_s = time.process_time() - began_s
                began_s += cpu_s
                # Changes during the pause are coalesced, so the daemon has to build only one response.
                time.sleep(idle_time_s(cpu_s))
            else:
                began_s = time.process_time()

    def _fetch_view(self) -> tuple[View, set[MemberRange] | None]:
        """
        Returns the next view, and its changed ranges or None if the daemon has sent the whole view.

        The first request, and a retry after an error, return immediately.
        """
        latest = self._latest
        if latest is None:  # the ports change only when the daemon restarts
            self.gossip_ports = gossip_ports(self._client.config())
        if latest is None or time.monotonic() >= self._refresh_at:
            self._position = None
        changes = self._client.route_changes(self._pools, self._position, WAIT_S)
        with _parsing():
            self._position = changes["last"]
            document = changes["view"]
            if document is None:
                if latest is None:
                    raise ValueError("the first response has no view")
                self._resolve_hosts(changes["added"])
                return apply_changes(latest, changes, self._resolved)
        return self._read(document), None

    def _read(self, document: responses.RoutingView) -> View:
        self._refresh_at = time.monotonic() + REFRESH_S
        with _parsing():
            self._resolve_hosts(document["members"])
        return read(document, self._resolved)

    def _resolve_hosts(self, members: Iterable[responses.MemberAddresses]) -> None:
        if hostnames := names(members):
            # The daemon does not notice when a hostname gets another address.
            self._refresh_at = min(self._refresh_at, time.monotonic() + WAIT_S)
            resolve(hostnames, self._resolved, _RESOLVE_S)


def gossip_ports(document: responses.Configuration) -> frozenset[int]:
    """Returns the gossip ports in the daemon's configuration document."""
    endpoints = (document["options"][key]["value"] for key in ("bind", "advertise"))
    return frozenset(int(text.rpartition(":")[2]) for text in endpoints if text) - {0}


def member_addresses(client: RoutesClient) -> dict[str, Address]:
    """Returns the address of each member, even if it owns nothing. Empty if the daemon does not respond."""
    addresses = {}
    with suppress(DaemonError):
        for member in client.members():
            address = _parse_address(member["endpoint"].rpartition(":")[0].strip("[]"))
            if address is not None and not member["removed"] and member["state"] != "left":
                addresses[member["name"]] = address
    return addresses


def idle_time_s(worked_s: float) -> float:
    """Returns the seconds to pause before the next request, given the CPU time spent on the last view."""
    return min(_IDLE_RATIO * worked_s, _IDLE_S_MAX)


def resolve(hosts: Collection[str], cache: dict[str, Address | None], timeout_s: float) -> None:
    """
    Resolves hostnames, at least one per call, starting with those that have waited longest.

    Args:
        hosts: The hostnames.
        cache: The address of each hostname from earlier calls, which is updated in place. A hostname that
            fails to resolve keeps its previous address.
        timeout_s: The time budget in seconds, after which the remaining hostnames wait for the next call. An
            unresponsive name server costs seconds per name, and must not hold up route updates.
    """
    until_s = time.monotonic() + timeout_s
    unseen = [host for host in hosts if host not in cache]
    for host in [*unseen, *(host for host in cache if host in hosts)]:
        before = cache.pop(host, None)
        cache[host] = _resolve(host) or before
        if time.monotonic() >= until_s:
            return


def _resolve(host: str) -> Address | None:
    """Returns the current address of a hostname, or None if it cannot be resolved."""
    with suppress(OSError, ValueError):
        return ip_address(socket.getaddrinfo(host, None, type=socket.SOCK_DGRAM)[0][4][0])
    return None


NOTHING_RESOLVED: Mapping[str, Address | None] = MappingProxyType({})


def read(document: responses.RoutingView, resolved: Mapping[str, Address | None] = NOTHING_RESOLVED) -> View:
    """
    Converts the daemon's response to a `View`.

    Args:
        document: The decoded JSON.
        resolved: The addresses of the hostnames that `names` returns.

    Raises:
        ValueError: the response has an unexpected format, for example because it is from another release.
    """
    with _parsing():
        return _parse_view(document, resolved)


def apply_changes(
    view: View, changes: responses.RoutingChanges, resolved: Mapping[str, Address | None] = NOTHING_RESOLVED
) -> tuple[View, set[MemberRange]]:
    """
    Returns the view after a response of `/v1/routes/changes`, and the ranges whose routes may have changed.

    Those are the ranges that only one of the two views has, and those whose member has a new address. If no
    member has joined, left or moved, both views have the same `nodes` object.
    """
    removed, added = changes["removed"], changes["added"]
    before = {member["name"]: view.nodes[member["name"]] for member in removed}
    after = {member["name"]: _node_address(member["host"], resolved) for member in added}
    nodes = view.nodes
    if before != after:
        nodes = {**nodes, **after}
        for name in before.keys() - after.keys():
            del nodes[name]
    changed: set[MemberRange] = set()

    def updated(pieces: tuple[MemberRange, ...], field: Literal["owned", "lent"]) -> tuple[MemberRange, ...]:
        old, new = ({*_parse_member_ranges(members, field)} for members in (removed, added))
        changed.update(
            old ^ new, (piece for piece in old & new if before[piece.member] != after[piece.member])
        )
        result = list(pieces)
        for piece in old - new:
            del result[result.index(piece, bisect_left(result, _ORDER(piece), key=_ORDER))]
        for piece in new - old:
            insort(result, piece, key=_ORDER)
        return tuple(result)

    owned, lent = updated(view.owned, "owned"), updated(view.lent, "lent")
    return replace(view, nodes=nodes, owned=owned, lent=lent), changed


@contextmanager
def _parsing() -> Iterator[None]:
    """Raises ValueError for any error that a response of an unexpected format causes."""
    try:
        yield
    except (AttributeError, KeyError, TypeError, ValueError, OSError) as error:
        raise ValueError(f"cannot read the daemon's response: {type(error).__name__}: {error}") from None


def names(members: Iterable[responses.MemberAddresses]) -> frozenset[str]:
    """Returns the members' hosts that are hostnames rather than IP addresses, and so need resolving."""
    hosts = (member["host"] for member in members)
    return frozenset(host for host in hosts if host is not None and _parse_address(host) is None)


def _parse_view(document: responses.RoutingView, resolved: Mapping[str, Address | None]) -> View:
    members = document["members"]
    return View(
        version=document["version"],
        name=document["name"],
        state=document["state"],
        ready=document["ready"],
        known=document["known"],
        pools=tuple(_parse_pool(pool) for pool in document["pools"]),
        unrouted=dict(document["unrouted"]),
        nodes={member["name"]: _node_address(member["host"], resolved) for member in members},
        owned=_parse_member_ranges(members, "owned"),
        lent=_parse_member_ranges(members, "lent"),
        missing=frozenset(document.get("missing", ())),
        draining=_parse_prefixes(document.get("draining", ())),
    )


def _parse_pool(document: responses.RoutedPool) -> RoutedPool:
    return RoutedPool(
        document["name"],
        _parse_prefixes(part["range"] for part in document["ranges"]),
        document.get("masquerade"),
        bool(document.get("manual") or document.get("services")),
        frozenset(_parse_prefixes(document.get("reserve", ()))),
    )


def _parse_prefixes(texts: Iterable[str]) -> tuple[Prefix, ...]:
    ranges = sorted(map(_parse_range, texts))
    return tuple(prefix_of(family, block) for family, addresses in ranges for block in blocks(addresses))


def _parse_member_ranges(
    members: Iterable[responses.MemberAddresses], field: Literal["owned", "lent"]
) -> tuple[MemberRange, ...]:
    found = [MemberRange(*_parse_range(text), member["name"]) for member in members for text in member[field]]
    return tuple(sorted(found, key=_ORDER))


def _node_address(host: str | None, resolved: Mapping[str, Address | None]) -> Address | None:
    return None if host is None else _parse_address(host) or resolved.get(host)


def _parse_address(host: str) -> Address | None:
    """Parses `host` as an IP address. Returns None if it is a hostname."""
    try:
        return ip_address(host)
    except ValueError:
        return None


def _parse_range(text: str) -> tuple[Family, Range]:
    """Parses an address, a CIDR or `FIRST-LAST`. This is about ten times as fast as `parse_range`."""
    first, slash, length = text.partition("/")
    first, _, last = first.partition("-")
    family = Family.V6 if ":" in first else Family.V4
    start = _address_to_int(family, first)
    if slash:
        return family, Range(start, start + (1 << family.bits - int(length)))
    return family, Range(start, (_address_to_int(family, last) if last else start) + 1)


def _address_to_int(family: Family, text: str) -> int:
    kind = socket.AF_INET if family is Family.V4 else socket.AF_INET6
    return int.from_bytes(socket.inet_pton(kind, text), "big")
