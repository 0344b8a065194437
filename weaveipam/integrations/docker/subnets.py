"""Chooses the weaveipam pool and the subnet for a Docker network, from its IPAM options."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from ipaddress import ip_address, ip_network
from typing import NamedTuple, Self

from ring.address import format_address
from weaveipam.client.results import AddressRange, IPAddress, IPNetwork, Pool, plain
from weaveipam.config.pools import parse_pool
from weaveipam.core.protocol.wording import listed
from weaveipam.integrations.docker.errors import CallError

OPTION = "pool"
"""The only key that `--ipam-opt` supports."""
_SUBNET_SIZE_MIN = 4
"""The size of the smallest subnet that has a network address and a broadcast address."""


class Subnet(NamedTuple):
    """One subnet of a Docker network. dockerd stores its `pool_id`, and sends it with every later call."""

    network: str
    """The weaveipam network of the pool, as opposed to the Docker network."""
    pool: str
    cidr: IPNetwork
    ip_range: IPNetwork
    """The range from which containers get their addresses, unless they request a specific one."""

    @property
    def pool_id(self) -> str:
        """All fields, encoded as one string. Future releases must still be able to parse this format."""
        return ",".join(map(str, self))

    @classmethod
    def of(cls, pool_id: str) -> Self:
        """Parses a `pool_id`. Raises ValueError if it is malformed."""
        network, pool, cidr, ip_range = pool_id.split(",")
        return cls(network, pool, ip_network(cidr), ip_network(ip_range))

    @property
    def usable(self) -> AddressRange:
        """
        `ip_range` without the network and broadcast addresses of `cidr`.

        The pool cannot be relied on to exclude them, because it may have a different subnet.
        """
        first, last = int(self.cidr[0]), int(self.cidr[-1])
        if self.cidr.num_addresses >= _SUBNET_SIZE_MIN:
            first, last = first + 1, last - (self.cidr.version == 4)  # noqa: PLR2004 - IPv4
        kind = type(self.cidr[0])
        return AddressRange(kind(max(first, int(self.ip_range[0]))), kind(min(last, int(self.ip_range[-1]))))

    def with_length(self, address: IPAddress) -> str:
        """Formats an address with the subnet's prefix length, as dockerd expects in responses."""
        return f"{address}/{self.cidr.prefixlen}"


def choose(
    pools: Sequence[Pool], options: Mapping[str, str], version: int, subnet: str = "", ip_range: str = ""
) -> tuple[Pool, Subnet]:
    """
    Returns the first pool in `--ipam-opt` that can serve a Docker network, and the network's subnet.

    Args:
        pools: All pools.
        options: The values of `--ipam-opt`.
        version: The IP version. It is used only if `subnet` is empty.
        subnet: The value of `--subnet`, or empty to use the pool's subnet.
        ip_range: The value of `--ip-range`, or empty to use the whole subnet.

    Raises:
        CallError: the options do not match the pools.
    """
    requested = _requested_pools(pools, options)
    cidr = ip_network(subnet, strict=False) if subnet else _only_subnet(requested, version)
    part = ip_network(ip_range, strict=False) if ip_range else cidr
    for pool in requested:
        chosen = Subnet(pool.network, pool.name, cidr, part)
        if part.version == cidr.version and any(
            _overlap(chosen.usable, pool_range) for pool_range in pool.ranges
        ):
            return pool, chosen
    ranges = listed([str(pool_range) for pool in requested for pool_range in pool.ranges])
    flag = "--ip-range" if ip_range else "--subnet"
    raise CallError(
        f"pool {options[OPTION]} has no address for containers in {part}. It has {ranges}. Correct {flag}, "
        "or specify another pool"
    )


def pool_gateway(pool: Pool, subnet: Subnet) -> IPAddress | None:
    """Returns the pool's gateway in the subnet, or None if it has none there."""
    return next((gateway for gateway in pool.gateways if gateway in subnet.cidr), None)


def default_gateway(pool: Pool, subnet: Subnet) -> IPAddress:
    """
    Returns the gateway for a Docker network that was created without `--gateway`.

    The result does not depend on `--ip-range`, so it is the same on all hosts.
    """
    return pool_gateway(pool, subnet) or subnet._replace(ip_range=subnet.cidr).usable.first


def pool_names(options: Mapping[str, str]) -> list[str]:
    """Returns the pool names that the `--ipam-opt` values list."""
    return [name.strip() for name in options.get(OPTION, "").split(",")]


def _requested_pools(pools: Sequence[Pool], options: Mapping[str, str]) -> list[Pool]:
    if unknown := sorted(set(options) - {OPTION}):
        raise CallError(f"there is no option {unknown[0]}. The only one is --ipam-opt {OPTION}=NAME")
    by_name = {pool.name: pool for pool in pools}
    advice = f"The pools are: {listed(sorted(by_name))}" if pools else "Create one: weaveipam pool create"
    if not options.get(OPTION):
        raise CallError(f"the network specifies no pool. Add --ipam-opt {OPTION}=NAME. {advice}")
    names = pool_names(options)
    if missing := [name for name in names if name not in by_name]:
        raise CallError(f"there is no pool {missing[0]}. {advice}")
    return [by_name[name] for name in names]


def _only_subnet(pools: Sequence[Pool], version: int) -> IPNetwork:
    """Returns the subnet of the first pool that has addresses of this IP version."""
    for pool in pools:
        subnets = {
            ip_network((ip_address(format_address(part.family, part.range.start)), part.prefix_length), False)
            for part in parse_pool(plain(pool.settings)).ranges
            if part.family == version
        }
        if len(subnets) > 1:
            shown = listed(sorted(map(str, subnets)))
            raise CallError(f"pool {pool.name} has the subnets {shown}. Choose one with --subnet")
        for subnet in subnets:
            if subnet.num_addresses == 1:
                raise CallError(f"pool {pool.name} has no prefix length. Specify its subnet with --subnet")
            return subnet
    names = ",".join(pool.name for pool in pools)
    raise CallError(
        f"pool {names} has no IPv{version} addresses. Add a range to it, or also specify a pool that has "
        f"some: --ipam-opt {OPTION}={names},OTHER"
    )


def _overlap(left: AddressRange, right: AddressRange) -> bool:
    first, last = max(int(left.first), int(right.first)), min(int(left.last), int(right.last))
    return left.first.version == right.first.version and first <= last
