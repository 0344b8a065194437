"""Builds the allocation key of a container's interface outside a CNI call, as `weaveipam import` must."""

from __future__ import annotations

from cni.environ import CONTAINER_ID_MAX, IDENTIFIER, is_ifname
from cni.fields import Block
from cni.netconf import NAME_CHARACTERS_MAX, VERSIONS, Network

QUOTED_CHARACTERS_MAX = 80
"""The maximum number of characters of an invalid name that an error message quotes."""


def attachment_key(network: str, container_id: str, ifname: str) -> str:
    """
    Returns the allocation key that the plugin uses for an interface of a container in a CNI network.

    Raises:
        ValueError: the plugin would reject one of the names in a call.
    """
    if not IDENTIFIER.fullmatch(network) or len(network) > NAME_CHARACTERS_MAX:
        raise ValueError(f"{_quote(network)} is not the name of a CNI network")
    if not IDENTIFIER.fullmatch(container_id) or len(container_id) > CONTAINER_ID_MAX:
        raise ValueError(f"{_quote(container_id)} is not a container id")
    if not is_ifname(ifname):
        raise ValueError(f"{_quote(ifname)} is not an interface name")
    return Network(network, VERSIONS[-1], Block({})).key(container_id, ifname)


def _quote(text: str) -> str:
    return ascii(text[:QUOTED_CHARACTERS_MAX])
