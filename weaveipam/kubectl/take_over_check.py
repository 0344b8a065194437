"""Asks a daemon whether nodes can announce the addresses of `take-over`, and waits until they do."""

from __future__ import annotations

import json
import time
from collections.abc import Collection, Iterator

from weaveipam.config.cluster_facts import RELEASES, RELEASES_KEY
from weaveipam.kubectl.invocation import PROGRAM, Invocation, PluginError, note
from weaveipam.kubectl.objects import qualified_name, read_json, status_condition
from weaveipam.kubectl.pods import choose_pod
from weaveipam.kubectl.preflight.reader import Object, Reader
from weaveipam.kubectl.take_over_plan import ServiceStep

ANNOUNCEMENT_TIMEOUT_S = 60.0
"""Seconds to wait for an announcement. They cover the failover from a node that has just lost power."""
SETTLED_S = 5.0
"""Seconds for which the result of an election must last to count, unless a node has confirmed it."""
POLL_TIMEOUT_S = 20.0
"""Seconds after which a daemon that does not respond during the wait is replaced by another."""


class AnnouncementCheck:
    """Reads the state of Service addresses from a daemon pod, as rows of `responses.AnnouncementPreview`."""

    def __init__(self, invocation: Invocation, pod: str) -> None:
        self._invocation = invocation
        self._pod: str | None = pod

    def find_obstacles(
        self, steps: list[ServiceStep], services: list[Object], node_addresses: Collection[str]
    ) -> Iterator[str]:
        """Yields a message for each address, kept or new, that no node can announce. Raises PluginError."""
        request: Object = {"addresses": _addresses_to_announce([it.service for it in steps if it.keeps])}
        if names := [qualified_name(step.service) for step in steps if step.renumbers]:
            request |= self._describe_renumbering(names, services, node_addresses)
        if not any(request.values()):
            return
        rows = self._preview(request, timeout_s=None)
        if rows is None:
            note("warning: this daemon cannot predict whether a node can announce the addresses")
        for row in rows or ():
            users = ", ".join(row["services"])
            if not row["address"]:
                yield f"{users} would get no address: {row['why']}"
            elif row["state"] == "blocked":
                yield f"no node can announce {row['address']} for {users}: {row['why']}"

    def _describe_renumbering(
        self, names: list[str], services: list[Object], node_addresses: Collection[str]
    ) -> Object:
        """Returns the fields from which the preview predicts new addresses, or none if it cannot."""
        reader = Reader(self._invocation)
        namespaces = {
            it["metadata"]["name"]: it["metadata"].get("labels", {}) for it in reader.items("namespaces")
        }
        if reader.items("servicegroups.purelb.io", "--all-namespaces"):
            note("warning: cannot predict the new addresses, because the cluster has ServiceGroups")
            return {}
        if forbidden := ", ".join(reader.forbidden):
            note(f"warning: cannot predict the new addresses without RBAC permissions to list {forbidden}")
            return {}
        return {
            "renumbered": names,
            "services": [{**it, "metadata": {**it["metadata"], "managedFields": None}} for it in services],
            "namespaces": namespaces,
            "node_addresses": list(node_addresses),
            "releases": (reader.get(f"configmap/{RELEASES}").get("data") or {}).get(RELEASES_KEY, ""),
        }

    def wait(self, services: list[Object]) -> str:
        """
        Waits until nodes announce the addresses that the controller has assigned to some Services.

        Returns:
            Why an announcement cannot be confirmed, or an empty string if all are confirmed.

        Raises:
            PluginError: an announcement has not come.
        """
        addresses = _addresses_to_announce(services)
        if not addresses:
            return "weaveipam does not announce the addresses of its pool"
        previous, changed_at, why = None, time.monotonic(), ""
        deadline = changed_at + ANNOUNCEMENT_TIMEOUT_S
        while (now := time.monotonic()) < deadline:
            try:
                rows = self._read_rows(addresses)
            except PluginError as error:
                self._pod, previous, why = None, None, str(error)
                time.sleep(1)
                continue
            if rows is None:
                return "the daemon runs without --kubernetes"
            if rows != previous:
                previous, changed_at = rows, time.monotonic()
            is_settled = now >= changed_at + SETTLED_S
            pending = [row for row in rows if not self._is_done(row, is_settled=is_settled)]
            if not pending:
                return next((row["why"] for row in rows if row["state"] == "idle"), "")
            if blocked := next((row for row in pending if row["state"] == "blocked"), None):
                why = f"no node announces {blocked['address']}: {blocked['why']}"
                if is_settled:
                    break
            else:
                why = (
                    f"no node has announced {pending[0]['address']} within {ANNOUNCEMENT_TIMEOUT_S:g} s. "
                    "To find out why: kubectl weaveipam check --all"
                )
            time.sleep(0.5)
        raise PluginError(why)

    def _is_done(self, row: Object, *, is_settled: bool) -> bool:
        # Nodes confirm layer 2 addresses. For a BGP address they report only a failure, which takes a moment.
        if row["state"] == "announced" and row["node"]:
            return True
        # The preview lists the endpoints itself, whereas the election may not have read them yet.
        if row["state"] == "idle":
            return True
        return is_settled and row["state"] == "announced"

    def _read_rows(self, addresses: dict[str, list[str]]) -> list[Object] | None:
        """Returns one row for each address, or None if the daemon has no information about Services."""
        rows = self._preview({"addresses": addresses}, POLL_TIMEOUT_S)
        if rows is None:
            return None
        found = {row["address"]: row for row in rows}
        wanted = (address for texts in addresses.values() for address in texts)
        return [found.get(address, {"address": address, "state": "expected"}) for address in wanted]

    def _preview(self, request: Object, timeout_s: float | None) -> list[Object] | None:
        """Returns the result of `announcements --preview`, which is None if the daemon knows no Services."""
        self._pod = self._pod or choose_pod(self._invocation).name
        words = *PROGRAM, "--output=json", "announcements", "--preview"
        command = self._invocation.in_pod(self._pod, *words, flags=("--stdin",))
        body = json.dumps(request).encode()
        rows: list[Object] | None = read_json(command, "check the announcements", timeout_s, body)
        return rows


def _addresses_to_announce(services: list[Object]) -> dict[str, list[str]]:
    """Returns the addresses that the controller has told nodes to announce, for each Service that has any."""
    addresses = {}
    for service in services:
        entries = json.loads(status_condition(service, "weaveipam.io/AnnounceAs").get("message", "[]"))
        if texts := sorted({entry["address"] for entry in entries if entry["mode"] != "none"}):
            addresses[qualified_name(service)] = texts
    return addresses
