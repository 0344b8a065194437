"""
Reads support bundles, so that CLI commands can query a bundle instead of a live daemon.

A support bundle is a tar archive of a daemon's API responses. Each response is stored in a file that is named
after the request's path, such as `v1/status.json`. Filters and lookups are evaluated here, on the stored
responses.
"""

from __future__ import annotations

import json
import tarfile
from collections.abc import Collection, Iterable, Mapping
from functools import cache, cached_property
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import parse_qsl, unquote, urlsplit

from ring.address import Family, parse_address, parse_range
from weaveipam.core.protocol.keys import workload_name

if TYPE_CHECKING:
    from weaveipam.client import responses

LOOKUP = "/v1/cluster/lookup/"
NOTES = "notes.json"
"""The file that records when and where the bundle was created, and why any responses are missing."""


class BundleError(Exception):
    """The file is not a support bundle, or the bundle cannot serve the request."""


class Bundle:
    """A support bundle, which serves read-only API requests in place of a daemon."""

    def __init__(self, path: Path) -> None:
        """
        Reads the whole archive into memory.

        Raises:
            BundleError: the file is unreadable, or is not a support bundle.
        """
        self._path = path
        try:
            with tarfile.open(path) as archive:
                self._files = {
                    member.name.partition("/")[2]: file.read()
                    for member in archive
                    if (file := archive.extractfile(member)) is not None
                }
            self.notes: Mapping[str, Any] = json.loads(self._files[NOTES])
        except (OSError, EOFError, tarfile.TarError, KeyError, ValueError) as error:
            # tarfile's own messages list compression methods, which would not help the user.
            strerror = error.strerror if isinstance(error, OSError) else None
            why = strerror or "the file is corrupt, or has a different format"
            raise BundleError(f"{path} is not a support bundle: {why}") from None

    def ask(self, method: str, target: str) -> Any:
        """
        Returns the response that the daemon would have sent when the bundle was created.

        Raises:
            BundleError: the bundle does not contain the response, or the method is not GET.
        """
        if method != "GET":
            raise BundleError("a support bundle is read-only. Run the command without --bundle")
        url = urlsplit(target)
        query = dict(parse_qsl(url.query))
        query.pop("wait", None)
        if url.path.startswith(LOOKUP):
            return self._lookup(unquote(url.path.removeprefix(LOOKUP)), query.get("network"))
        document = self._document(url.path)
        if "after" in query:
            raise BundleError(f"{self._path} has no events after {self.notes['at']}")
        if isinstance(document, dict) and "allocations" in document:
            return {**document, "allocations": _rows_matching(document["allocations"], query)}
        return _rows_matching(document, query) if query else document

    def _document(self, path: str) -> Any:
        content = self._files.get(f"{path.removeprefix('/')}.json")
        if content is None:
            why = self.notes["missing"].get(path, "this release of weaveipam does not collect it")
            raise BundleError(f"{self._path} contains no response for {path}: {why}")
        return json.loads(content)

    @cached_property
    def _allocations(self) -> list[responses.Allocation]:
        """The allocations of all daemons, or only the local ones if the cluster-wide list is missing."""
        if "v1/cluster/allocations.json" in self._files:
            allocations: list[responses.Allocation] = self._document("/v1/cluster/allocations")["allocations"]
            return allocations
        status = self._document("/v1/status")
        own: list[responses.Allocation] = self._document("/v1/allocations")
        return [{**entry, "node": status["name"], "node_incarnation": status["incarnation"]} for entry in own]

    @cached_property
    def _unanswered(self) -> list[dict[str, Any]]:
        """The members whose allocations are missing from the bundle."""
        if "v1/cluster/allocations.json" in self._files:
            unanswered: list[dict[str, Any]] = self._document("/v1/cluster/allocations")["unanswered"]
            return unanswered
        why = "the support bundle only has the allocations of its own daemon"
        return [
            {
                **{name: member[name] for name in ("name", "incarnation", "state", "seconds_in_state")},
                "why": why,
            }
            for member in self._document("/v1/members")
            if not (member["self"] or member["removed"] or member["state"] == "left")
        ]

    def _lookup(self, subject: str, network: str | None) -> dict[str, Any]:
        """Builds the response to a cluster-wide lookup of an address, a key, a pod or a container."""
        in_network = [found for found in self._allocations if network in {None, found["network"]}]
        try:
            address = parse_address(subject)
        except ValueError:
            matches = [allocation for allocation in in_network if subject == allocation["key"]]
            found = matches or [
                allocation
                for allocation in in_network
                if subject == workload_name(allocation["key"], allocation["labels"])
            ]
            location: dict[str, Any] = dict.fromkeys(("pool", "owner", "owner_incarnation"))
        else:
            found = matches = [
                allocation for allocation in in_network if _rows_containing(allocation["addresses"], address)
            ]
            location = self._locate(address, network or "default")
            if location["pool"] is None and not found:
                raise BundleError(f"{subject} is in no pool of network {network or 'default'}")
        local = next((allocation for allocation in matches if allocation["node"] == self.notes["node"]), None)
        shown = None
        if local is not None:
            if location["pool"] is None:
                location = {"pool": local["addresses"][0]["pool"], "owner": local["node"]}
                location["owner_incarnation"] = local["node_incarnation"]
            shown = {name: value for name, value in local.items() if not name.startswith("node")}
        return {**location, "allocation": shown, "found": found, "unanswered": self._unanswered}

    def _locate(self, address: tuple[Family, int], network: str) -> dict[str, Any]:
        """Returns the pool that contains an address and the daemon that owns it, as response fields."""
        pools = (
            pool["name"]
            for pool in self._document("/v1/pools")
            if pool["network"] == network
            and _rows_containing([{"range": text} for text in pool["ranges"]], address)
        )
        runs = [run for run in self._document("/v1/ring") if run["network"] == network]
        owner = next(iter(_rows_containing(runs, address)), {"owner": None, "owner_incarnation": None})
        return {
            "pool": next(pools, None),
            "owner": owner["owner"],
            "owner_incarnation": owner["owner_incarnation"],
        }


@cache
def read_bundle(path: str) -> Bundle:
    """Reads a bundle and caches it for a command's later requests. Raises BundleError if it is invalid."""
    return Bundle(Path(path))


def _rows_containing(
    rows: Iterable[Mapping[str, Any]], address: tuple[Family, int]
) -> list[Mapping[str, Any]]:
    """Returns the rows whose `range` contains the address."""
    matches = []
    for row in rows:
        family, addresses = parse_range(row["range"])
        if family is address[0] and address[1] in addresses:
            matches.append(row)
    return matches


def _rows_matching(rows: Iterable[Any], query: Mapping[str, str]) -> list[Any]:
    """Returns the rows that match all parameters of the query."""
    return [row for row in rows if all(value in _filter_values(row, name) for name, value in query.items())]


def _filter_values(row: Mapping[str, Any], name: str) -> Collection[str]:
    """Returns the values of the query parameter `name` that match this row."""
    if name == "namespace":
        return [str(row["labels"].get(name))]
    if name in {"pool", "range"}:  # commands only filter by whole ranges
        return {str(address[name]) for address in row["addresses"]}
    return [str(row[name])]
