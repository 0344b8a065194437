"""
Random namespaces, pods and NetworkPolicies, and an evaluator that says which connections they allow.

The evaluator follows the API reference of `networking.k8s.io/v1`, and shares no code with the enforcer.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from ipaddress import ip_address, ip_network
from random import Random
from typing import Any, NamedTuple

Object = dict[str, Any]

NAMESPACES = ("red", "green", "blue")
PORTS = (80, 81, 82)
_NAME_LABEL = "kubernetes.io/metadata.name"
_LABELS = {"app": ("web", "db"), "tier": ("front", "back")}
_PORT_NAMES = ("http", "metrics")


class End(NamedTuple):
    """One end of a connection."""

    address: str
    pod: Object | None = None
    node: str = ""
    """The name of the node, if the end is a node itself."""


@dataclass
class World:
    """The objects of a cluster."""

    labels: dict[str, dict[str, str]] = field(default_factory=dict)
    """The labels of each namespace."""
    policies: dict[tuple[str, str], Object] = field(default_factory=dict)
    """The `spec` of each policy, by namespace and name."""

    def allows(self, client: End, server: End, protocol: str, port: int) -> bool:
        """Returns whether a new connection passes."""
        if server.pod and client.node == server.pod["spec"]["nodeName"]:
            return True
        egress = self._permits("Egress", client, server, server, protocol, port)
        return egress and self._permits("Ingress", server, client, server, protocol, port)

    def _permits(self, kind: str, subject: End, peer: End, server: End, protocol: str, port: int) -> bool:
        if subject.pod is None:
            return True
        namespace, labels = subject.pod["metadata"]["namespace"], subject.pod["metadata"]["labels"]
        specs = [
            spec
            for (home, _), spec in self.policies.items()
            if home == namespace and kind in spec["policyTypes"] and _selects(spec["podSelector"], labels)
        ]
        peers = "from" if kind == "Ingress" else "to"
        return not specs or any(
            (not rule.get(peers) or any(self._is_peer(it, namespace, peer) for it in rule[peers]))
            and (not rule.get("ports") or any(_is_port(it, server, protocol, port) for it in rule["ports"]))
            for spec in specs
            for rule in spec.get(kind.lower(), ())
        )

    def _is_peer(self, entry: Object, namespace: str, peer: End) -> bool:
        if block := entry.get("ipBlock"):
            inside = [ip_address(peer.address) in ip_network(it) for it in (block["cidr"], *block["except"])]
            return inside[0] and not any(inside[1:])
        if peer.pod is None:
            return False
        metadata = peer.pod["metadata"]
        is_near = metadata["namespace"] == namespace
        if "namespaceSelector" in entry:
            is_near = _selects(entry["namespaceSelector"], self.labels[metadata["namespace"]])
        return is_near and _selects(entry.get("podSelector", {}), metadata["labels"])


def _selects(selector: Object, labels: dict[str, str]) -> bool:
    return selector.get("matchLabels", {}).items() <= labels.items() and all(
        (labels.get(it["key"]) in it["values"] if "values" in it else it["key"] in labels)
        == (it["operator"] in {"In", "Exists"})
        for it in selector.get("matchExpressions", ())
    )


def _is_port(entry: Object, server: End, protocol: str, port: int) -> bool:
    if entry["protocol"] != protocol:
        return False
    if isinstance(entry.get("port"), str):
        wanted = {"name": entry["port"], "protocol": protocol, "containerPort": port}
        return server.pod is not None and wanted in server.pod["spec"]["containers"][0]["ports"]
    return "port" not in entry or port in range(entry["port"], (entry.get("endPort") or entry["port"]) + 1)


# Random objects


def random_labels(rng: Random) -> dict[str, str]:
    """Returns labels for a pod."""
    return {key: rng.choice(values) for key, values in _LABELS.items() if rng.random() < 0.8}


def random_namespace_labels(rng: Random, name: str) -> dict[str, str]:
    """Returns labels for a namespace."""
    return {**random_labels(rng), _NAME_LABEL: name}


def random_pod(rng: Random, name: str, node: str) -> Object:
    """Returns a pod without a status."""
    numbers = rng.sample(PORTS, len(_PORT_NAMES))
    ports = [
        {"name": port_name, "protocol": rng.choice(["TCP", "TCP", "UDP"]), "containerPort": number}
        for port_name, number in zip(_PORT_NAMES, numbers, strict=True)
        if rng.random() < 0.8
    ]
    return {
        "metadata": {"namespace": rng.choice(NAMESPACES), "name": name, "labels": random_labels(rng)},
        "spec": {"nodeName": node, "containers": [{"name": "main", "image": "none", "ports": ports}]},
    }


def random_policy(rng: Random, addresses: Sequence[str]) -> Object:
    """Returns the `spec` of a policy, whose blocks lie around some of `addresses`."""
    types = rng.choice([["Ingress"], ["Egress"], ["Ingress", "Egress"], ["Ingress", "Egress"]])
    spec: Object = {"podSelector": _random_selector(rng), "policyTypes": types}
    for direction, peers in (("ingress", "from"), ("egress", "to")):
        spec[direction] = [
            {
                peers: [_random_peer(rng, addresses) for _ in range(rng.choice([0, 1, 1, 2]))],
                "ports": [_random_port(rng) for _ in range(rng.choice([0, 1, 1, 2]))],
            }
            for _ in range(rng.choice([0, 1, 1, 2, 3]))
        ]
    return spec


def _random_selector(rng: Random) -> Object:
    key, values = rng.choice([*_LABELS.items()])
    requirement: Object = rng.choice(
        [
            {"operator": rng.choice(["In", "NotIn"]), "values": rng.sample(values, rng.choice([1, 1, 2]))},
            {"operator": rng.choice(["Exists", "DoesNotExist"])},
        ]
    )
    by_label = {"matchLabels": {key: rng.choice(values)}}
    return rng.choice([{}, by_label, {"matchExpressions": [{"key": key, **requirement}]}])


def _random_peer(rng: Random, addresses: Sequence[str]) -> Object:
    address = ip_address(rng.choice(addresses))
    bits = address.max_prefixlen
    block = ip_network((address, rng.choice([0, bits - 16, bits - 2, bits])), strict=False)
    holes = [ip_network(it) for it in rng.sample(addresses, 4) if ip_address(it) in block]
    pods, namespaces = {"podSelector": _random_selector(rng)}, {"namespaceSelector": _random_selector(rng)}
    by_name = {"namespaceSelector": {"matchLabels": {_NAME_LABEL: rng.choice(NAMESPACES)}}}
    by_block = {"ipBlock": {"cidr": str(block), "except": [str(it) for it in holes if it != block]}}
    return rng.choice([pods, namespaces, pods | namespaces, pods | by_name, by_block, by_block])


def _random_port(rng: Random) -> Object:
    first = rng.choice(PORTS)
    named = {"port": rng.choice(_PORT_NAMES)}
    port: Object = rng.choice([{}, {"port": first}, {"port": first - 1, "endPort": first}, named, named])
    return {"protocol": rng.choice(["TCP", "TCP", "UDP", "SCTP"]), **port}
