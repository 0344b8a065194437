"""Watches the templates in the namespace of FRR-K8s, and writes one node's copies."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress

from weaveipam.daemon.kubernetes.bgp.health import Observation
from weaveipam.daemon.kubernetes.bgp.templates import HOSTNAME_LABEL, Template, read_template
from weaveipam.daemon.kubernetes.services.model import Advertising, parse_address
from weaveipam.errors import ConfigError
from weaveipam.kube import frr
from weaveipam.kube.client import (
    ApiError,
    Client,
    ConflictError,
    Kind,
    NotFoundError,
    Object,
)
from weaveipam.kube.frr import copy_name, node_label, routers_of
from weaveipam.kube.informer import Informer, Source
from weaveipam.kube.objects import only_identity

ROLES = Kind("roles", "rbac.authorization.k8s.io", name="Role")
FAILURE_LENGTH_MAX = 400
_NETWORK_LINE = re.compile(r"^ +network ([\da-f.:]+)/(?:32|128)\b", re.MULTILINE)
_VTYSH_ERROR = re.compile(r"line \d+: % [^\\\n]+")
"""Matches the mistake in the long output of frr-reload.py, which may quote it as a bytes literal."""


class Copies:
    """
    The copies of the node `me`. The caller runs the `informers`.

    No daemon watches another node's copies, so a write costs the same in any cluster. `failed` is called with
    the errors of the watches on FRRConfigurations.
    """

    def __init__(
        self, client: Client, me: str, namespace: str, failed: Callable[[ApiError | ConfigError], None]
    ) -> None:
        self._client = client
        self._me = me
        self._namespace = namespace
        others = Source(frr.CONFIGURATIONS, _reduce_to_template, namespace, f"!{frr.NODE_KEY}")
        own = Source(frr.CONFIGURATIONS, namespace=namespace, labels=f"{frr.NODE_KEY}={node_label(me)}")
        states = Source(
            frr.SESSION_STATES, namespace=namespace, labels=f"{frr.SESSION_NODE_LABEL}={me}", may_lag=True
        )
        self._templates = Informer(client, others, failed)
        self._own = Informer(client, own, failed)
        self._states = Informer(client, states, lambda _: None)  # the sessions are then unknown
        node = Source(frr.NODE_STATES, _reduce_node_state, fields=f"metadata.name={me}", may_lag=True)
        self._node = Informer(client, node, lambda _: None)
        self.informers = self._templates, self._own, self._states, self._node
        self.write_count = 0

    async def synced(self) -> None:
        """Waits until the templates and the copies have been listed."""
        await self._templates.synced.wait()
        await self._own.synced.wait()

    def addresses(self) -> set[str]:
        """Returns the addresses that the copies list now."""
        routers = (it for item in self._own.objects.values() for it in routers_of(item.get("spec") or {}))
        return {prefix.partition("/")[0] for router in routers for prefix in router.get("prefixes") or ()}

    async def update(self, wanted: Advertising) -> Observation:
        """Creates, changes and deletes the copies. Raises ConflictError if one was changed meanwhile."""
        items = (self._templates.objects[key] for key in sorted(self._templates.objects))
        templates = [item["template"] for item in items if item["template"]]
        specs = dict(self._specs(templates, wanted))
        stored = {name: item for (_, name), item in self._own.objects.items()}
        refusals = {}
        # A renamed template's new copy comes first, so that the sessions stay configured.
        for name in dict.fromkeys((*specs, *stored)):
            try:
                await self._write(name, stored.get(name), specs.get(name))
            except ConflictError:
                raise
            except ApiError as error:  # including a timeout, which a hanging webhook causes
                refusals[name] = _without_passwords(str(error), specs.values())
        copies = [*self._own.objects.values()]
        states = [*self._states.objects.values()] if self._states.synced.is_set() else None
        node = self._node.objects.get(("", self._me), {}) if copies else {}
        failure = _without_passwords(node.get("failure", ""), specs.values())[:FAILURE_LENGTH_MAX]
        return Observation(templates, copies, states, refusals, failure, node.get("running", ()))

    def _specs(self, templates: Sequence[Template], wanted: Advertising) -> Iterator[tuple[str, Object]]:
        addresses = sorted(map(parse_address, wanted.addresses), key=lambda it: (it.version, it))
        hostname = wanted.labels.get(HOSTNAME_LABEL, self._me)
        for template in templates:
            spec = template.spec_for(hostname, addresses)
            # A Service keeps its address for a while after its pool has changed.
            is_needed = template.serves(wanted.pools) or any(it["prefixes"] for it in routers_of(spec))
            if is_needed and template.nodes.matches(wanted.labels):
                yield copy_name(template.name, self._me), spec

    async def _write(self, name: str, stored: Object | None, spec: Object | None) -> None:
        if stored and stored.get("spec") == spec:
            return
        self.write_count += 1
        if spec is None:
            with suppress(NotFoundError):
                await self._client.delete(frr.CONFIGURATIONS, name, self._namespace)
        elif stored:
            await self._own.write_spec(stored, spec)
        else:
            await self._create(name, spec)

    async def _create(self, name: str, spec: Object) -> None:
        role = await self._client.get(ROLES, frr.ROLE, self._namespace)
        owner = {"apiVersion": ROLES.api_version, "kind": ROLES.name, "name": frr.ROLE}
        metadata = {
            "name": name,
            "labels": {frr.NODE_KEY: node_label(self._me)},
            "annotations": {frr.NODE_KEY: self._me},
            "ownerReferences": [{**owner, "uid": role["metadata"]["uid"]}],
        }
        kind = {"apiVersion": frr.CONFIGURATIONS.api_version, "kind": frr.CONFIGURATIONS.name}
        await self._own.create({**kind, "metadata": metadata, "spec": spec}, self._namespace)


def _reduce_to_template(item: Object) -> Object:
    return {**only_identity(item), "template": read_template(item)}


def _reduce_node_state(item: Object) -> Object:
    status = item.get("status") or {}
    failure = _read_failure(status)
    running = _NETWORK_LINE.findall(status.get("runningConfig", "")) if failure else ()
    return {**only_identity(item), "failure": failure, "running": frozenset(running)}


def _read_failure(status: Object) -> str:
    """Returns why the status of an FRRNodeState says that FRR lacks the latest configuration, or ""."""
    if (conversion := status.get("lastConversionResult", "")).startswith("failed"):
        return f"the conversion in FRR-K8s has {conversion}"
    log = status.get("lastReloadResult", "").strip()
    if log in {"", "success"}:
        return ""
    if error := _VTYSH_ERROR.search(log):
        return f"FRR has rejected its configuration ({error[0].strip()})"
    return "FRR has failed to reload (see the log of the container reloader in the node's FRR-K8s pod)"


def _without_passwords(text: str, specs: Iterable[Object]) -> str:
    """Returns an error message without the passwords that it may quote from these specs."""
    neighbors = (it for spec in specs for router in routers_of(spec) for it in router.get("neighbors") or ())
    for password in filter(None, (neighbor.get("password") for neighbor in neighbors)):
        text = text.replace(password, "[password]")
    return text
