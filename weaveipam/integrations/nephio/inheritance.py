"""
Lets a claim keep what k8s-ipam allocated to it, although the planner would have chosen differently.

k8s-ipam ignores the `index` and `addressFamily` of some claims. It also makes the network address the gateway
of a dynamic network, so that the first host gets the address that the planner would use for the gateway.

An inherited allocation has a *mark*, which is a digest of the allocation and of those parts of the claim. The
mark stops matching when a user edits one of them, and the usual rules then apply. This module performs no
I/O.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from ipaddress import ip_network

from weaveipam.integrations.nephio import names
from weaveipam.integrations.nephio.values import GATEWAY_LABEL, Block, Claim, Interface

IMPORTED = "imported"
"""The mark of an imported allocation, which matches any claim because the real one is not known yet."""


def block_of(claim: Claim, result: Interface) -> Block:
    """Returns the prefix or single address that a claim's `status.prefix` stands for."""
    return result.network if claim.is_prefix else ip_network(result.ip)


def mark_of(claim: Claim, block: Block) -> str:
    """Returns the mark that lets this claim keep this block."""
    return names.digest(str(block), claim.family, claim.index, claim.labels.get(GATEWAY_LABEL))


def is_inherited(claim: Claim, block: Block) -> bool:
    """Returns whether k8s-ipam allocated a block for this claim."""
    return bool(claim.mark) and claim.mark in {IMPORTED, mark_of(claim, block)}


def with_stored_mark(claim: Claim, block: Block, labels: Mapping[str, str]) -> Claim:
    """Returns the claim with the mark in the labels of its current block, if that mark still matches."""
    if is_inherited(replace(claim, mark=labels.get(names.INHERITED, "")), block):
        return replace(claim, mark=mark_of(claim, block), stores_mark=True)
    return claim
