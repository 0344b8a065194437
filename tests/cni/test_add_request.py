"""The pools and addresses that the allocator is asked for when annotations choose them."""

from __future__ import annotations

from collections.abc import Callable, Mapping

import pytest

from cni.add_request import apply_annotations, read_request
from cni.annotations import read_annotations
from cni.codes import CniError
from ring.address import format_range, parse_cidr
from weaveipam.core.protocol.requests import Refusal
from weaveipam.core.protocol.requests.allocation import Allocate
from weaveipam.core.protocol.values import Pool, PoolRange
from weaveipam.core.requests.resolve import resolve
from weaveipam.core.state.pools import Pools
from weaveipam.daemon.kubernetes.pods import Pod, PodLookup

Conf = Callable[..., bytes]


def pool(name: str, *cidrs: str) -> Pool:
    """A pool with these ranges."""
    parsed = [parse_cidr(cidr) for cidr in cidrs]
    return Pool(
        name, "default", tuple(PoolRange(family, inside, length) for family, inside, length in parsed)
    )


BOTH = pool("both", "10.1.0.0/24", "fd01::/64")
POOLS = Pools(
    (
        BOTH,
        pool("four", "10.2.0.0/24"),
        pool("six", "fd02::/64"),
        pool("too", "10.3.0.0/24", "fd03::/64"),
    ),
    0,
    initial=(BOTH,),
)
FOUR, SIX = {"cni.projectcalico.org/ipv4pools": '["four"]'}, {"cni.projectcalico.org/ipv6pools": '["six"]'}

FAMILY = {"cni.projectcalico.org/ipFamilies": '["IPv6"]'}


def resolved(stdin: bytes, annotations: Mapping[str, str]) -> list[str]:
    """The pools for each address, or the address that is requested; or why none is possible."""
    pod = Pod(
        "shop",
        "web",
        "1",
        {},
        annotations,
        (),
        host_network=False,
        has_current_addresses=False,
        deleted_at="",
    )
    choice = read_annotations(PodLookup(pod, None), "eth0")
    request = apply_annotations(read_request(stdin, ()), choice)
    asked = Allocate(
        "k", wants=request.wants, other_families=request.other_families, other_pools=request.other_pools
    )
    queries = resolve(asked, POOLS, {})
    if isinstance(queries, Refusal):
        return [queries.detail]
    return [
        f"{int(query.ring.family)}:"
        + (
            format_range(query.ring.family, query.within[0])
            if query.within
            else ",".join(each.pool for each in query.slices)
        )
        for query in queries
    ]


@pytest.mark.parametrize(
    ("ipam", "annotations", "expected"),
    [
        ({}, {}, ["4:both,four,too", "6:both,six,too"]),
        ({}, {"weaveipam.io/pools": "too"}, ["4:too", "6:too"]),
        ({}, {"weaveipam.io/pools": "four"}, ["4:four"]),
        ({}, {"weaveipam.io/pools": "six"}, ["6:six"]),
        ({"family": "4"}, {"weaveipam.io/pools": "too"}, ["4:too"]),
        ({"family": "all", "pools": ["both"]}, {"weaveipam.io/pools": "too"}, ["4:too", "6:too"]),
        ({"pools": ["both"]}, {"weaveipam.io/pools": "four,too"}, ["4:four,too", "6:too"]),
        # An annotation for one family does not change the other.
        ({}, FOUR, ["4:four", "6:both,six,too"]),
        ({}, SIX, ["4:both,four,too", "6:six"]),
        ({}, {**FOUR, **SIX}, ["4:four", "6:six"]),
        ({"pools": ["both"]}, FOUR, ["4:four", "6:both"]),
        ({"family": "6"}, FOUR, ["6:both,six,too"]),
        ({"family": "dual"}, FOUR, ["4:four", "6:both,six,too"]),
        ({"subnet": "10.1.0.0/24"}, {"weaveipam.io/pools": "too"}, ["4:too"]),
        ({}, {**FOUR, "ipam.cilium.io/ip-pool": "too"}, ["4:four", "6:too"]),
        (
            {},
            {"weaveipam.io/pools": "tow"},
            ["network default has no pool tow. Did you mean too? To list the pools: weaveipam pools"],
        ),
    ],
)
def test_annotations_count_before_the_configuration(
    conf: Conf, ipam: Mapping[str, object], annotations: Mapping[str, str], expected: list[str]
) -> None:
    """The pod gets an address of each family that the pools have, unless the configuration has `family`."""
    assert expected == resolved(conf(ipam={"type": "weaveipam", **ipam}), annotations)


def test_requested_addresses(conf: Conf) -> None:
    """A pod gets exactly the addresses that it requests, but a gateway of the network is rejected."""
    ranged = conf(ipam={"type": "weaveipam", "subnet": "10.1.0.0/24"})

    def exact(addresses: str, **more: str) -> Mapping[str, str]:
        return {"weaveipam.io/addresses": addresses, **{f"weaveipam.io/{key}": more[key] for key in more}}

    assert ["4:10.3.0.9"] == resolved(ranged, exact("10.3.0.9", pools="too"))
    assert ["4:10.1.0.9", "6:fd02::9"] == resolved(conf(), exact("10.1.0.9,fd02::9"))
    (refusal,) = resolved(conf(), exact("10.1.0.9", pools="four"))
    assert "10.1.0.9 is in pool both, not in pool four" in refusal
    with pytest.raises(CniError, match=r"is 10\.1\.0\.1: 10\.1\.0\.1 is a gateway of this network"):
        resolved(ranged, exact("10.1.0.1"))
