"""Finds the pods and Services that have an address of a pool whose `namespaceSelector` excludes them."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import suppress
from ipaddress import ip_address, summarize_address_range

from weaveipam.kubectl.objects import qualified_name, status_addresses
from weaveipam.kubectl.preflight.cluster import Cidr, parse_cidrs
from weaveipam.kubectl.preflight.reader import Object, Reader

NETWORK_STATUS = "k8s.v1.cni.cncf.io/network-status"
"""The annotation in which Multus lists the addresses of all interfaces of a pod."""


def unselected_holders(reader: Reader) -> dict[str, list[str]]:
    """
    Returns such holders as `KIND NAMESPACE/NAME`, by the name of the pool.

    Restricted pools are skipped, because they have always rejected these holders' replacements.
    """
    pools = [
        pool
        for pool in reader.items("weavepools.weaveipam.io")
        if pool["spec"].get("namespaceSelector") and not pool["spec"].get("restricted")
    ]
    holders = [*_holders(reader)] if pools else []
    found = {}
    for pool in pools:
        namespaces = reader.items("namespaces", f"--selector={pool['spec']['namespaceSelector']}")
        selected, cidrs = {it["metadata"]["name"] for it in namespaces}, [*_cidrs(pool["spec"])]
        names = [
            f"{item['kind']} {qualified_name(item)}"
            for item, addresses in holders
            if item["metadata"]["namespace"] not in selected
            and any(address[0] in cidr for address in addresses for cidr in cidrs)
        ]
        if names and "namespaces" not in reader.forbidden:
            found[pool["metadata"]["name"]] = names
    return found


def _holders(reader: Reader) -> Iterator[tuple[Object, list[Cidr]]]:
    for service in reader.items("services", "--all-namespaces"):
        yield service, parse_cidrs(",".join(status_addresses(service)))
    for pod in reader.items("pods", "--all-namespaces", "--field-selector=status.phase=Running"):
        addresses = [entry["ip"] for entry in pod["status"].get("podIPs", ())]
        with suppress(ValueError, TypeError, AttributeError):  # the pod's owner can write the annotation
            networks = json.loads(pod["metadata"].get("annotations", {}).get(NETWORK_STATUS, "[]"))
            addresses += [str(address) for network in networks for address in network.get("ips", ())]
        if not pod["spec"].get("hostNetwork"):
            yield pod, parse_cidrs(",".join(addresses))


def _cidrs(spec: Object) -> Iterator[Cidr]:
    for text in (*spec.get("ranges", ()), *(subnet["range"] for subnet in spec.get("subnets", ()))):
        first, dash, last = text.replace(" ", "").partition("-")
        if not dash:
            yield from parse_cidrs(first)
            continue
        with suppress(ValueError, TypeError):  # the controller has rejected such a pool
            yield from summarize_address_range(ip_address(first), ip_address(last))
