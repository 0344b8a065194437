"""The rules that enforce NetworkPolicies, as the daemon sends them to `weaveipam routes`."""

from typing import Annotated, TypedDict

from weaveipam.client.responses.common import OneOf


class PolicySet(TypedDict):
    """A set of addresses of both IP versions. It never changes its definition."""

    has_ports: bool
    """Whether each address in the set has a port number."""
    ranges: list[list[str]] | None
    """The first and the last address of each range, or null for a set of pods."""


class PolicyPorts(TypedDict):
    """Destination ports."""

    protocol: Annotated[str, OneOf(("TCP", "UDP", "SCTP"))]
    """The transport protocol."""
    first: int
    """The lowest port number."""
    last: int
    """The highest port number."""
    named: str
    """The set that has the port number of each destination, in place of `first` and `last`. Can be empty."""


class PolicyRule(TypedDict):
    """Allows the connections that match any of the peers and any of the ports."""

    peers: list[str]
    """The names of sets. An empty list matches every peer."""
    ports: list[PolicyPorts]
    """An empty list matches every protocol and port."""


class PolicyChain(TypedDict):
    """The rules of one policy, or the policies of one pod, in one direction."""

    direction: Annotated[str, OneOf(("ingress", "egress"))]
    """Whether the chain filters the connections to pods, or from pods."""
    rules: list[PolicyRule]
    """The rules of a policy."""
    policies: list[str]
    """The chains that a pod's chain calls."""
    addresses: list[str]
    """The addresses of the pod, whose chain drops what no policy allows. Empty for a policy."""


class PolicyAddresses(TypedDict):
    """Addresses that have the same chains, and are in the same sets."""

    addresses: list[str]
    """The IP addresses."""
    chains: dict[str, str]
    """The pod's chain for each direction in which it is isolated."""
    sets: list[str]
    """The sets without ports that have the addresses."""
    ports: dict[str, list[int]]
    """The port numbers of the addresses in each set that has ports."""


class PolicyUpdate(TypedDict):
    """An update of a node's rules. A chain or set that is null is deleted."""

    version: str
    """The value of `after` that confirms that the kernel has these rules."""
    mode: Annotated[str, OneOf(("changes", "whole", "partial", "empty", "disabled"))]
    """
    What becomes of the rules that the update does not mention.

    They stay with `changes`, and go with `whole`. With `partial`, only the other addresses in the sets of
    pods stay, because the daemon has not listed those pods yet. The node needs no table if the cluster is
    `empty` of policies, or if the enforcer is `disabled`.
    """
    sets: dict[str, PolicySet | None]
    """The sets by name."""
    chains: dict[str, PolicyChain | None]
    """The chains by name."""
    addresses: list[PolicyAddresses]
    """Each entry replaces all that was known about its addresses."""
