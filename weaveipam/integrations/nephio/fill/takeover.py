"""
Imports the prefixes and addresses in k8s-ipam's ConfigMaps, for `weaveipam fill --from-k8s-ipam`.

Nephio's network controller claims addresses through gRPC and does not store the responses, so these
ConfigMaps are the only record of its addresses. The `data` key of the ConfigMap `ipam-INSTANCE` contains a
YAML document that maps each CIDR to its labels. k8s-ipam calls these entries routes.

Source: nokia/k8s-ipam, pkg/backend/ipam/storage_cm.go and applicator.go.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping
from dataclasses import replace
from ipaddress import ip_interface, ip_network
from typing import Any

from weaveipam.core.protocol.nesting import PrefixKind
from weaveipam.integrations.nephio.documents import OWNER_LABELS, read_claim
from weaveipam.integrations.nephio.errors import PlanError, Reason
from weaveipam.integrations.nephio.fields import DocumentFields
from weaveipam.integrations.nephio.fill.resources import Checkout, Resource, unwrap_lists
from weaveipam.integrations.nephio.fill.tree import TextError, parse
from weaveipam.integrations.nephio.inheritance import IMPORTED
from weaveipam.integrations.nephio.names import subnet_name
from weaveipam.integrations.nephio.placement import KIND_LABEL
from weaveipam.integrations.nephio.plan import order
from weaveipam.integrations.nephio.planner import Planner
from weaveipam.integrations.nephio.values import (
    CLAIM,
    GATEWAY_LABEL,
    GROUP,
    NAME_LABEL,
    VERSION,
    Block,
    Instance,
)

NAME_PREFIX = "ipam-"
_NAMESPACE_LABEL = "nephio.org/nsn-namespace"
_CIDR_FIELD = "route"
"""The status field in which a generated claim carries its CIDR from the ConfigMap."""

Routes = Mapping[Block, Mapping[str, Any]]


def read_config_maps(checkout: Checkout) -> None:
    """Replaces the checkout's resources with an IPClaim for each owner in its ConfigMaps, outermost first."""
    checkout.resources = []
    for file, documents in checkout.documents.items():
        for node in (node for document in documents for node in unwrap_lists(document)):
            if not node.entries or node.value.get("kind") != "ConfigMap":
                continue
            try:
                claims = list(_claims(DocumentFields(node.value), checkout.namespace))
            except (PlanError, TextError, ValueError) as error:
                checkout.problems.append(
                    f"{file.name}:{node.line}: this ConfigMap is not in the format that k8s-ipam writes: "
                    f"{error}"
                )
            else:
                checkout.resources += [Resource(file, node, CLAIM, claim) for claim in claims]
    if not checkout.resources and not checkout.problems:
        checkout.problems.append(
            f"the files contain no ConfigMap {NAME_PREFIX}INSTANCE with addresses. "
            "Save them with: kubectl get configmaps --all-namespaces -o yaml"
        )


async def take_over(checkout: Checkout, planner: Planner) -> None:
    """
    Gives each claim exactly the allocation that it had in k8s-ipam, and records the outcome.

    Claims that already exist are never changed.

    Raises:
        PlanError: a daemon is unavailable.
    """
    created = set()
    for resource in checkout.resources:
        try:
            claim = read_claim(resource.document)
            if claim.instance not in created:
                await planner.create_instance(Instance(claim.instance))
                created.add(claim.instance)
            existing = await planner.lookup(claim.instance, claim.owner)
            holding = existing or await planner.claim(replace(claim, mark=IMPORTED, stores_mark=True))
        except PlanError as error:
            if error.reason is Reason.UNAVAILABLE:
                raise
            resource.fail(str(error))
            continue
        allocated = ip_interface(holding.prefix)
        stored = resource.document["status"][_CIDR_FIELD]
        if ip_network(stored) == (allocated.network if claim.is_prefix else ip_network(allocated.ip)):
            resource.outcome, resource.fields = "kept" if existing else "allocated", holding.status
        else:
            resource.fail(
                f"It has {holding.prefix} already, but k8s-ipam gave it {stored}. If its client has claimed "
                "too early, stop the client, delete this claim or its instance, and repeat the command."
            )


def _claims(config_map: DocumentFields, namespace: str) -> Iterator[dict[str, Any]]:
    metadata, text = config_map.mapping("metadata"), config_map.mapping("data").get("data")
    if not metadata.text("name").startswith(NAME_PREFIX) or not isinstance(text, str) or GROUP not in text:
        return
    instance = {
        "namespace": metadata.text("namespace") or namespace,
        "name": metadata.text("name").removeprefix(NAME_PREFIX),
    }
    tables = [DocumentFields(document.value, "data.data") for document in parse(text)]
    routes = {ip_network(cidr): table.mapping(cidr).values for table in tables for cidr in table.values}
    owned: dict[tuple[str, ...], list[Block]] = defaultdict(list)
    for block in sorted(routes, key=lambda block: (block.num_addresses == 1, block.prefixlen, order(block))):
        labels = DocumentFields(routes[block], str(block))
        owned[tuple(map(labels.text, (_NAMESPACE_LABEL, NAME_LABEL, *OWNER_LABELS)))].append(block)
    for (owner_namespace, name, *_), blocks in owned.items():
        for block, spec in _specs(routes, blocks):
            yield {
                "apiVersion": f"{GROUP}/{VERSION}",
                "kind": CLAIM,
                "metadata": {"namespace": owner_namespace, "name": name},
                "spec": {"networkInstance": instance, "kind": routes[block].get(KIND_LABEL), **spec},
                "status": {_CIDR_FIELD: str(block)},
            }


def _specs(routes: Routes, blocks: list[Block]) -> Iterator[tuple[Block, dict[str, Any]]]:
    """
    Yields the CIDR and the claim spec for one owner's routes, which are listed in `blocks`.

    weaveipam allows only one claim per owner. If the routes amount to several claims, all of them are
    yielded, so that `take_over` reports the extra ones as failed.
    """
    first, *others = blocks
    # For a network prefix such as 10.0.1.1/24, k8s-ipam also stores single-address routes: for the first and
    # last addresses, and for 10.0.1.1 itself. These belong to the same claim.
    inner = [block for block in others if block.num_addresses == 1 and block[0] in first]
    hosts = [block for block in inner if block[0] not in {first[0], first[-1]}]
    gateways = [block for block in inner if block[0] == first[0] and GATEWAY_LABEL in routes[block]]
    host = next(iter(hosts or gateways), first)
    if first.num_addresses > 1:
        yield first, {"prefix": f"{host[0]}/{first.prefixlen}", "createPrefix": True, "labels": routes[host]}
    else:
        yield first, _address_spec(routes, first) | {"labels": routes[first]}
    if rest := [block for block in others if block not in inner]:
        yield from _specs(routes, rest)


def _address_spec(routes: Routes, address: Block) -> dict[str, Any]:
    """
    Returns the claim spec that requests exactly this single address.

    An address of kind `network` can lie directly in an aggregate prefix, where `spec.prefix` cannot request
    it. So whenever such an address has a parent prefix, the spec selects that parent by its labels, and gives
    the address's index in it.
    """
    enclosing = (address.supernet(new_prefix=length) for length in reversed(range(address.prefixlen)))
    parent = next((block for block in enclosing if block in routes), None)
    if parent is None or routes[address].get(KIND_LABEL) != PrefixKind.NETWORK:
        return {"prefix": str(address)}
    labels = {KIND_LABEL: routes[parent].get(KIND_LABEL), "nephio.org/subnet": subnet_name(parent)}
    return {"selector": {"matchLabels": labels}, "index": int(address[0]) - int(parent[0])}
