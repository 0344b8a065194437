"""The content of a profile."""

from __future__ import annotations

import json
from ipaddress import ip_address, ip_interface, ip_network
from random import Random
from typing import Any

import pytest

from weaveipam.core.protocol.fitness import Fault
from weaveipam.core.protocol.messages.profiles import CONTENT_BYTES_MAX
from weaveipam.core.protocol.node_profile import (
    Link,
    NodeProfile,
    ProbeResults,
    decode_profile,
    encode_profile,
    profile_from_document,
    profile_to_document,
)

ADDRESS = ip_address("192.0.2.9")
UPLINK = Link("eth0", (ip_interface("192.0.2.1/24"),), "02:00:00:00:00:01", "recovering", is_default=True)


def test_it_is_read_as_it_was_written() -> None:
    """A profile is read as it was written, and keys and fields of a later release are ignored."""
    vlan = Link("vlan", routes=(ip_network("203.0.113.0/24"),))
    node = NodeProfile(
        (vlan, UPLINK), (ADDRESS,), {ADDRESS: "m"}, {ADDRESS: "no"}, selectors=(7,), responds_in_process=True
    )
    node = node._replace(is_holding=True, probe_results=ProbeResults((ADDRESS,), (ADDRESS,), 2, (ADDRESS,)))
    node = node.with_local(held=frozenset({ADDRESS}), isolated=("eth0",), is_deaf=True, heard=(ADDRESS,))
    node = node._replace(terms={str(ADDRESS): 2}, is_cordoned=True, bond_ports=("m",))
    document = json.loads(json.dumps(profile_to_document(node)))
    document["links"][0].append("later")

    assert node == profile_from_document({**document, "later": 1})
    assert {} == profile_to_document(NodeProfile())


@pytest.mark.parametrize(
    "document",
    [None, [], {"links": [[]]}, {"links": 7}, {"gateways": [7]}, {"conflicts": []}, {"is_running": "no"}],
)
def test_other_forms_are_refused(document: Any) -> None:
    """A malformed profile always raises ValueError."""
    with pytest.raises(ValueError, match="Error: "):
        profile_from_document(document)


def test_a_large_host_keeps_its_uplink() -> None:
    """A large host's profile fits, with one address per network and the interface of the default route."""
    crowded = UPLINK._replace(addresses=tuple(ip_interface(f"192.0.2.{n}/24") for n in range(1, 250)))
    others = [Link(f"vlan{n}", (ip_interface(f"10.0.{n}.1/24"),)) for n in range(250)]

    content = encode_profile(NodeProfile((*others, crowded)), 1000)

    assert len(content) <= 1000
    assert (profile := decode_profile(content))
    assert UPLINK == profile.links[0]


def test_too_many_terms_cost_no_link() -> None:
    """
    A profile with too many terms drops them and keeps its links, so the node still announces.

    The daemons then choose by hash.
    """
    node = NodeProfile((UPLINK,), terms={f"192.0.2.{n}": 2 for n in range(250)})

    assert NodeProfile((UPLINK,)) == decode_profile(encode_profile(node, 500))


@pytest.mark.parametrize("first", ["198.18.0.0", "2001:db8:1234:5678::"])
def test_thousands_of_broken_addresses_fit(first: str) -> None:
    """A compressed profile has room for a third of a pool's 12,000 addresses, and lists them as broken."""
    texts = [str(ip_address(first) + number) for number in Random(0).sample(range(12_000), 4000)]
    fault = Fault("kind", "why", addresses=frozenset(texts))
    node = NodeProfile((UPLINK,), terms=dict.fromkeys(sorted(texts), 2), faults=(fault,))

    assert node == decode_profile(encode_profile(node, CONTENT_BYTES_MAX))
