"""The ranges of a configuration, compared with the real host-local."""

from __future__ import annotations

import json
import subprocess
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from cni.codes import CniError
from cni.fields import Block
from cni.framing import Call
from cni.plugin import Plugin
from cni.ranges import read_range_sets
from ring.address import Family, Range, parse_address
from weaveipam.core.protocol.requests import Request, Response
from weaveipam.core.protocol.requests.allocation import Allocate, Allocated, Release, Released
from weaveipam.core.protocol.requests.status import GetMembers, MemberList
from weaveipam.core.protocol.values import Allocation, Assigned

MakeCall = Callable[..., Call]
Conf = Callable[..., bytes]

HOST_LOCAL = Path("/usr/lib/cni/host-local")

ACCEPTED: list[dict[str, Any]] = [
    {"subnet": "10.1.2.0/24"},
    {"subnet": "10.1.2.0/30"},
    {"subnet": "10.1.2.0/24", "rangeStart": "10.1.2.10", "rangeEnd": "10.1.2.20"},
    {"subnet": "10.1.2.0/24", "rangeStart": "10.1.2.0", "gateway": "10.1.2.255"},
    {"subnet": "10.1.2.0/24", "rangeStart": "", "gateway": ""},
    {"subnet": "10.1.2.0/24", "gateway": "10.9.0.1"},
    {"subnet": "fd00::/64"},
    {"subnet": "fd00::/126", "rangeStart": "fd00::3"},
    {"ranges": [[{"subnet": "10.1.2.0/24"}], [{"subnet": "fd00::/64"}]]},
    {"ranges": [[{"subnet": "10.1.2.0/30", "rangeStart": "10.1.2.2"}, {"subnet": "10.1.3.0/24"}]]},
    {"subnet": "10.1.2.0/24", "ranges": [[{"subnet": "fd00::/64", "gateway": "fd00::9"}]]},
    {"subnet": "10.1.2.0/24", "routes": [{"dst": "10.5.6.7/16"}, {"dst": "0.0.0.0/0", "gw": "10.1.2.9"}]},
    {
        "ranges": [
            [{"subnet": "10.1.2.0/24", "rangeEnd": "10.1.2.99"}],
            [{"subnet": "10.1.2.0/24", "rangeStart": "10.1.2.100"}],
        ]
    },
]
"""`ipam` blocks that host-local serves."""

REFUSED: list[dict[str, Any]] = [
    {"subnet": "10.1.2.5/24"},
    {"subnet": "10.1.2.0"},
    {"subnet": "10.1.2.0/31"},
    {"subnet": "fd00::/127"},
    {"subnet": "x"},
    {"subnet": "10.1.2.0/24", "rangeStart": "10.1.3.1"},
    {"subnet": "10.1.2.0/24", "rangeStart": "10.1.2.9", "rangeEnd": "10.1.2.8"},
    {"subnet": "10.1.2.0/24", "rangeEnd": "fd00::1"},
    {"ranges": [[]]},
    {"ranges": [[{}]]},
    {"ranges": [{"subnet": "10.1.2.0/24"}]},
    {"ranges": [[{"subnet": "10.1.2.0/24"}, {"subnet": "fd00::/64"}]]},
    {"ranges": [[{"subnet": "10.1.2.0/24"}, {"subnet": "10.1.2.0/25"}]]},
    {"ranges": [[{"subnet": "10.1.2.0/24"}], [{"subnet": "10.1.2.0/25"}]]},
    {"subnet": "10.1.2.0/24", "ranges": [[{"subnet": "10.1.0.0/16"}]]},
]
"""`ipam` blocks that host-local refuses."""


class FirstFit:
    """An allocator that owns all addresses, and gives the first one that fits."""

    def __init__(self) -> None:
        self.taken: set[tuple[Family, int]] = set()

    async def ask(self, request: Request) -> Response:
        """Answers the requests of an ADD."""
        if isinstance(request, Release):
            return Released(())
        if isinstance(request, GetMembers):
            return MemberList(())
        assert isinstance(request, Allocate)
        assigned: list[Assigned] = []
        for want in request.wants:
            assert want.family is not None
            free = (
                start
                for addresses in want.within
                for start in range(addresses.start, addresses.stop)
                if (want.family, start) not in self.taken
            )
            start = next(free)
            self.taken.add((want.family, start))
            assigned.append(Assigned("p", want.family, Range(start, start + 1), want.family.bits, None))
        return Allocated(Allocation(request.key, "default", tuple(assigned), durable=False))


def test_defaults() -> None:
    """The gateway is the first address. The range has all addresses of the subnet but its ends."""
    ranges = {"ranges": [[{"subnet": "10.0.0.0/29"}], [{"subnet": "fd00::/126"}]]}
    (v4,), (v6,) = read_range_sets(Block(ranges), Block({}))
    v6_start = parse_address("fd00::")[1]

    assert (Range(0x0A000001, 0x0A000007), 0x0A000001, 29) == (v4.addresses, v4.gateway, v4.prefix_length)
    assert (Range(v6_start + 1, v6_start + 4), v6_start + 1, 126) == (
        v6.addresses,
        v6.gateway,
        v6.prefix_length,
    )
    assert (Range(0x0A000002, 0x0A000007),) == v4.free


def test_a_gateway_in_a_range_is_not_allocated() -> None:
    """A gateway inside a range is not allocated, and splits the range in two."""
    ((span,),) = read_range_sets(Block({"subnet": "10.0.0.0/29", "gateway": "10.0.0.3"}, "ipam."), Block({}))

    assert (Range(0x0A000001, 0x0A000003), Range(0x0A000004, 0x0A000007)) == span.free
    assert [False, True] == [span.can_provide(Family.V4, item) for item in (0x0A000003, 0x0A000004)]


def test_iprange_of_nerdctl_is_ignored() -> None:
    """The `ipRange` of nerdctl is ignored if it repeats the range's bounds, and rejected without them."""
    block = {"subnet": "10.4.1.0/24", "ipRange": "10.4.1.128/25"}
    bounds = {"rangeStart": "10.4.1.129", "rangeEnd": "10.4.1.255"}

    ((span,),) = read_range_sets(Block({"ranges": [[block | bounds]]}), Block({}))

    assert span.addresses == Range(0x0A040181, 0x0A040200)
    with pytest.raises(CniError, match="ipRange"):
        read_range_sets(Block({"ranges": [[block]]}), Block({}))


def test_order_of_sets() -> None:
    """The runtime's ranges come first, then the single range, then the list."""
    ipam = {"subnet": "10.0.0.0/24", "ranges": [[{"subnet": "10.0.1.0/24"}]]}
    sets = read_range_sets(Block(ipam, "ipam."), Block({"ipRanges": [[{"subnet": "10.0.2.0/24"}]]}))

    assert [0x0A000201, 0x0A000001, 0x0A000101] == [pool_range.addresses.start for (pool_range,) in sets]


@pytest.mark.parametrize(
    "ipam",
    [
        {"rangeStart": "10.0.0.1"},
        {"subnet": "10.0.0.0/24", "gateway": "fd00::1"},
        {"subnet": "10.0.0.0/24", "rangeStart": "10.0.0.1", "rangeEnd": "10.0.0.1"},
        {"ranges": [[{"subnet": f"10.0.{number}.0/24"}] for number in range(65)]},
        {"ranges": [[{"subnet": f"10.0.{number}.0/24"} for number in range(65)]]},
        {"ranges": "x"},
        {"ranges": [[1]]},
    ],
)
def test_ranges_without_free_addresses_are_refused(ipam: dict[str, Any]) -> None:
    """Ranges without free addresses or without a subnet are rejected, as are too many ranges."""
    with pytest.raises(CniError):
        read_range_sets(Block(ipam, "ipam."), Block({}))


@pytest.mark.parametrize("ipam", REFUSED)
def test_what_host_local_refuses_is_refused(ipam: dict[str, Any]) -> None:
    """Ranges that host-local rejects are error 7."""
    with pytest.raises(CniError):
        read_range_sets(Block(ipam, "ipam."), Block({}))


def ran(env: dict[str, str], stdin: bytes) -> subprocess.CompletedProcess[bytes]:
    """The output of the real host-local."""
    return subprocess.run([HOST_LOCAL], env=env, input=stdin, capture_output=True, check=False)


def host_local(
    directory: Path, ipam: dict[str, Any], env: dict[str, str], **more: Any
) -> dict[str, Any] | None:
    """The result of the real host-local; None if it refuses."""
    document = {
        "cniVersion": "1.0.0",
        "name": "net",
        "type": "bridge",
        "ipam": {"type": "host-local", "dataDir": str(directory), **ipam},
        **more,
    }
    done = ran(env, json.dumps(document).encode())
    result: dict[str, Any] = json.loads(done.stdout)
    return result if done.returncode == 0 else None


OLD: list[dict[str, Any]] = [
    {"subnet": "10.1.2.0/24"},
    {"Subnet": "10.1.2.0/24", "RANGESTART": "10.1.2.10"},
    {"ranges": [[{"subnet": "fd00::/64"}], [{"SUBNET": "10.1.2.0/24"}]]},
    {
        "ranges": [[{"subnet": "10.1.2.0/24"}]],
        "routes": [{"dst": "0.0.0.0/0"}, {"dst": "::/0"}, {"Dst": "10.9.0.0/16", "GW": "10.1.2.9"}],
    },
    {"ranges": [[{"subnet": "10.1.2.0/24"}], [{"subnet": "10.1.3.0/24"}]]},
]
"""`ipam` blocks whose results depend on the version; the last one gives two addresses of one family."""


@pytest.mark.skipif(not HOST_LOCAL.exists(), reason=f"{HOST_LOCAL} is not installed")
@pytest.mark.parametrize("version", ["0.1.0", "0.2.0", "0.3.0", "0.3.1", "0.4.0", "", None])
@pytest.mark.parametrize("ipam", OLD)
async def test_old_versions_have_the_output_of_host_local(
    tmp_path: Path, env: Callable[..., dict[str, str]], ipam: dict[str, Any], version: str | None
) -> None:
    """In old versions, or without one, results and refusals are identical to those of host-local."""
    document = {"name": "net", "type": "macvlan", "ipam": {"type": "x", "dataDir": str(tmp_path), **ipam}}
    if version is not None:
        document["cniVersion"] = version
    stdin = json.dumps(document).encode()
    theirs = ran(env("ADD"), stdin)
    ours = await Plugin(FirstFit().ask).handle(Call(env("ADD"), stdin))

    assert (theirs.returncode == 0) == (ours.status == 0)
    if theirs.returncode == 0:
        assert theirs.stdout == ours.stdout


@pytest.mark.skipif(not HOST_LOCAL.exists(), reason=f"{HOST_LOCAL} is not installed")
@pytest.mark.parametrize("ipam", [*ACCEPTED, *REFUSED])
async def test_agrees_with_host_local(
    tmp_path: Path, make_call: MakeCall, conf: Conf, env: Callable[..., dict[str, str]], ipam: dict[str, Any]
) -> None:
    """Two containers get the results of the real host-local, except for its empty `dns`."""
    plugin = Plugin(FirstFit().ask)
    for container in ("c1", "c2"):
        theirs = host_local(tmp_path, ipam, env("ADD", container))
        stdin = conf(ipam={"type": "weaveipam", **ipam})
        if theirs is None and container == "c2":
            return  # host-local has no address left, and the double would raise StopIteration
        ours = await plugin.handle(make_call("ADD", stdin, container))

        assert (theirs is None) == (ours.status != 0)
        if theirs is None:
            return
        theirs.pop("dns")
        assert theirs == json.loads(ours.stdout)


@pytest.mark.skipif(not HOST_LOCAL.exists(), reason=f"{HOST_LOCAL} is not installed")
@pytest.mark.parametrize(
    ("ips", "args"),
    [
        (["10.1.2.50/16"], ""),
        ([], "IP=10.1.2.50"),
        (["10.1.2.50", "fd00::50"], "IP=10.1.2.50"),
        (["10.1.2.50", "10.1.2.51"], ""),
        (["10.1.2.1"], ""),
        (["192.0.2.1"], ""),
    ],
)
async def test_agrees_with_host_local_on_requested_addresses(
    tmp_path: Path,
    make_call: MakeCall,
    conf: Conf,
    env: Callable[..., dict[str, str]],
    ips: list[str],
    args: str,
) -> None:
    """Requested addresses are allocated or rejected as by the real host-local."""
    ipam = {"ranges": [[{"subnet": "10.1.2.0/24"}], [{"subnet": "fd00::/64"}]]}
    wishes = {"runtimeConfig": {"ips": ips}}
    theirs = host_local(tmp_path, ipam, env("ADD", CNI_ARGS=args), **wishes)
    stdin = conf(ipam={"type": "weaveipam", **ipam}, **wishes)
    ours = await Plugin(FirstFit().ask).handle(make_call("ADD", stdin, CNI_ARGS=args))

    assert (theirs is None) == (ours.status != 0)
    if theirs is not None:
        assert theirs["ips"] == json.loads(ours.stdout)["ips"]
