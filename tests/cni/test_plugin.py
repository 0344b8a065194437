"""The six commands of CNI in every version, with an allocator in memory."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from cni.framing import Call
from cni.netconf import VERSIONS
from cni.plugin import Plugin
from ring.address import parse_address
from weaveipam.core.protocol.requests import Reason, Refusal
from weaveipam.core.protocol.requests.allocation import Allocate, Collect, Gateways, Subject
from weaveipam.daemon.kubernetes.pods import Namespace, Pod, PodLookup

MakeCall = Callable[..., Call]
Conf = Callable[..., bytes]

PARTS_OF = {
    "0.1.0": ("ADD", "DEL"),
    "0.2.0": ("ADD", "DEL"),
    "0.3.0": ("ADD", "DEL"),
    "0.3.1": ("ADD", "DEL"),
    "0.4.0": ("ADD", "CHECK", "DEL"),
    "1.0.0": ("ADD", "CHECK", "DEL"),
    "1.1.0": ("ADD", "STATUS", "CHECK", "GC", "DEL"),
}
"""The commands of each version, in the order of an attachment's life cycle."""


async def served(plugin: Plugin, call: Call) -> Any:
    """The output of a call that must succeed, as JSON; None if it prints nothing."""
    reply = await plugin.handle(call)
    assert reply.status == 0, reply.stdout
    return json.loads(reply.stdout) if reply.stdout else None


def by_family(printed: Any) -> list[str]:
    """The addresses of a result in the format of 0.2.0."""
    return [printed[name]["ip"] for name in ("ip4", "ip6")]


async def refused(plugin: Plugin, call: Call) -> Any:
    """The error of a call that must fail."""
    reply = await plugin.handle(call)
    assert reply.status == 1
    error = json.loads(reply.stdout)
    assert {"cniVersion", "code", "msg"} <= set(error) <= {"cniVersion", "code", "msg", "details"}
    assert all(error.values())
    return error


@pytest.mark.parametrize("version", VERSIONS)
async def test_all_commands_work_in_each_version(
    plugin: Plugin, allocator: Any, make_call: MakeCall, conf: Conf, version: str
) -> None:
    """All commands work in sequence in each version, and DEL releases all addresses."""
    extra: dict[str, Any] = {"cni.dev/valid-attachments": [{"containerID": "c1", "ifname": "eth0"}]}
    for verb in PARTS_OF[version]:
        printed = await served(plugin, make_call(verb, conf(version, **extra)))
        if verb == "ADD":
            extra["prevResult"] = printed
            ips = [ip["address"] for ip in printed["ips"]] if "ips" in printed else by_family(printed)
            assert (printed["cniVersion"], ips) == (version, ["10.1.0.2/16", "fd01::2/64"])
        else:
            assert printed is None

    assert allocator.held == {}


@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.parametrize("verb", ["CHECK", "GC", "STATUS"])
async def test_commands_that_a_version_lacks_are_refused(
    plugin: Plugin, allocator: Any, make_call: MakeCall, conf: Conf, version: str, verb: str
) -> None:
    """A command that its version lacks fails as an incompatible version, without reaching the allocator."""
    if verb in PARTS_OF[version]:
        return
    error = await refused(plugin, make_call(verb, conf(version)))

    assert (error["code"], error["cniVersion"], allocator.asked) == (1, version, [])


@pytest.mark.parametrize("version", ["0.0.9", "1.2.0", "2", 1, ["1.0.0"], {}])
@pytest.mark.parametrize("verb", ["ADD", "CHECK", "GC", "STATUS"])
async def test_other_versions_are_refused(
    plugin: Plugin, allocator: Any, make_call: MakeCall, conf: Conf, version: Any, verb: str
) -> None:
    """An unsupported version is error 1, and the allocator gets no request."""
    error = await refused(plugin, make_call(verb, conf(version)))

    assert (error["code"], allocator.asked) == (1, [])


@pytest.mark.parametrize("version", ["0.1.0", "0.2.0", "", None])
async def test_the_first_versions(plugin: Plugin, make_call: MakeCall, conf: Conf, version: Any) -> None:
    """Early versions have one address of each family. A missing or empty cniVersion means 0.1.0."""
    printed = await served(plugin, make_call("ADD", conf(version)))

    assert printed == {
        "cniVersion": version or "0.1.0",
        "ip4": {"ip": "10.1.0.2/16", "gateway": "10.1.0.1"},
        "ip6": {"ip": "fd01::2/64"},
        "dns": {},
    }


@pytest.mark.parametrize("stdin", [b"", b"{", b"[]", b"\xff\xfe{", b"[" * 100_000, b"9" * 10_000, b"null"])
@pytest.mark.parametrize("verb", ["ADD", "CHECK", "DEL", "GC", "STATUS"])
async def test_input_that_is_no_object_is_refused(
    plugin: Plugin, make_call: MakeCall, stdin: bytes, verb: str
) -> None:
    """Input that is not a JSON object is error 6 for every command that needs a configuration."""
    assert (await refused(plugin, make_call(verb, stdin)))["code"] == 6


@pytest.mark.parametrize("stdin", [b"", b"{", b'{"cniVersion": "1.0.0"}'])
async def test_version_needs_no_input(plugin: Plugin, make_call: MakeCall, stdin: bytes) -> None:
    """VERSION responds in the version of the caller, or else in the newest one."""
    printed = await served(plugin, make_call("VERSION", stdin))

    expected = "1.0.0" if b"1.0.0" in stdin else "1.1.0"
    assert printed == {"cniVersion": expected, "supportedVersions": list(VERSIONS)}


async def test_a_repeated_add_gets_the_same(plugin: Plugin, allocator: Any, make_call: MakeCall) -> None:
    """A repeated ADD gets the same result. Each network, container and interface has its own allocation."""
    first = await served(plugin, make_call("ADD"))
    again = await served(plugin, make_call("ADD"))
    others = [
        await served(plugin, make_call("ADD", container="c2")),
        await served(plugin, make_call("ADD", CNI_IFNAME="eth1")),
    ]

    assert first == again
    assert len({item["ips"][0]["address"] for item in [first, *others]}) == 3
    assert sorted(allocator.held) == ["cni/net/c1/eth0", "cni/net/c1/eth1", "cni/net/c2/eth0"]


async def test_a_repeated_deletion_succeeds(
    plugin: Plugin, allocator: Any, make_call: MakeCall, conf: Conf
) -> None:
    """DEL succeeds when repeated, without CNI_NETNS or prevResult, and without an allocation."""
    result = await served(plugin, make_call("ADD"))

    await served(plugin, make_call("DEL", conf(prevResult=result)))
    await served(plugin, make_call("DEL", CNI_NETNS=""))
    await served(plugin, make_call("DEL", container="never-seen"))
    assert allocator.held == {}


async def test_a_late_deletion_frees_nothing_of_a_new_container(
    plugin: Plugin, allocator: Any, make_call: MakeCall
) -> None:
    """A repeated DEL of an old container does not release an address that a new container has now."""
    old = await served(plugin, make_call("ADD"))
    await served(plugin, make_call("DEL"))
    new = await served(plugin, make_call("ADD", container="c2"))
    await served(plugin, make_call("DEL"))

    assert old["ips"] == new["ips"]
    assert list(allocator.held) == ["cni/net/c2/eth0"]


@pytest.mark.parametrize(
    "stdin",
    [
        b'{"name": "net"}',
        b'{"name": "net", "cniVersion": "9.9.9", "ipam": {"ranges": [[{"subnet": "nonsense"}]]}}',
        b'{"name": "net", "cniVersion": "1.0.0", "ipam": {"pools": ["gone"]}, "prevResult": 1}',
    ],
)
async def test_a_deletion_needs_only_the_name(
    plugin: Plugin, allocator: Any, make_call: MakeCall, stdin: bytes
) -> None:
    """DEL needs only the network name, and works with a configuration that is otherwise invalid."""
    await served(plugin, make_call("ADD"))

    await served(plugin, make_call("DEL", stdin, CNI_ARGS="nonsense"))
    assert allocator.held == {}


@pytest.mark.parametrize("verb", ["ADD", "DEL", "CHECK", "GC", "STATUS"])
async def test_a_network_has_a_name(plugin: Plugin, make_call: MakeCall, verb: str) -> None:
    """A missing network name is error 7, as is one with characters that a container ID cannot have."""
    for name in ("", '"name": "a/b",', '"name": "",', '"name": 1,', f'"name": "{"n" * 201}",'):
        stdin = f'{{{name} "cniVersion": "1.1.0"}}'.encode()

        assert (await refused(plugin, make_call(verb, stdin)))["code"] == 7


async def test_check_compares_with_the_result(plugin: Plugin, make_call: MakeCall, conf: Conf) -> None:
    """CHECK fails without an allocation, with another address, and without a result to compare."""
    previous = {"cniVersion": "1.0.0", "ips": [{"address": "10.1.0.2/16"}]}
    nothing_held = await refused(plugin, make_call("CHECK", conf(prevResult=previous)))
    await served(plugin, make_call("ADD"))
    different = await refused(plugin, make_call("CHECK", conf(prevResult=previous)))
    missing = await refused(plugin, make_call("CHECK"))

    assert [item["code"] for item in (nothing_held, different, missing)] == [104, 105, 7]
    assert "fd01::2" in different["msg"]


async def test_check_changes_nothing(plugin: Plugin, allocator: Any, make_call: MakeCall, conf: Conf) -> None:
    """CHECK accepts the final result of a chain, which has the interfaces and addresses of other plugins."""
    result = await served(plugin, make_call("ADD"))
    result["interfaces"] = [{"name": "eth0"}]
    result["ips"] = [{"address": "192.0.2.1/24"}, *({**ip, "interface": 0} for ip in result["ips"])]
    held = dict(allocator.held)
    await served(plugin, make_call("CHECK", conf(prevResult=result)))

    assert held == allocator.held


@pytest.mark.parametrize("name", ["cni.dev/valid-attachments", "cni.dev/attachments"])
async def test_gc_releases_addresses_that_are_not_listed(
    plugin: Plugin, allocator: Any, make_call: MakeCall, conf: Conf, name: str
) -> None:
    """GC releases unlisted addresses, under either name of the list, and keeps those of other networks."""
    for container in ("c1", "c2", "c3"):
        await served(plugin, make_call("ADD", container=container))
    await served(plugin, make_call("ADD", conf(name="net2")))
    keep = [{"containerID": "c2", "ifname": "eth0"}, {"containerID": "c3", "ifname": "eth1"}]

    await served(plugin, make_call("GC", conf("1.1.0", **{name: keep})))
    assert sorted(allocator.held) == ["cni/net/c2/eth0", "cni/net2/c1/eth0"]

    await served(plugin, make_call("GC", conf("1.1.0", **{name: []})))
    assert sorted(allocator.held) == ["cni/net2/c1/eth0"]


async def test_null_is_an_empty_list_of_attachments(
    plugin: Plugin, allocator: Any, make_call: MakeCall, conf: Conf
) -> None:
    """Runtimes in Go send null for an empty list, and GC releases all addresses of the network."""
    await served(plugin, make_call("ADD"))
    await served(plugin, make_call("ADD", conf(name="net2")))
    await served(plugin, make_call("GC", conf("1.1.0", **{"cni.dev/valid-attachments": None})))

    assert list(allocator.held) == ["cni/net2/c1/eth0"]


async def test_the_specified_list_wins(
    plugin: Plugin, allocator: Any, make_call: MakeCall, conf: Conf
) -> None:
    """If GC gets the list under both names, the name in the specification takes precedence."""
    await served(plugin, make_call("ADD"))
    valid = [{"containerID": "c1", "ifname": "eth0"}]
    both = {"cni.dev/valid-attachments": valid, "cni.dev/attachments": []}
    await served(plugin, make_call("GC", conf("1.1.0", **both)))

    assert list(allocator.held) == ["cni/net/c1/eth0"]


@pytest.mark.parametrize(
    "valid", [{}, [1], [{}], [{"containerID": "c1"}], [{"containerID": 1, "ifname": "e"}]]
)
async def test_gc_without_a_valid_list_is_refused(
    plugin: Plugin, allocator: Any, make_call: MakeCall, conf: Conf, valid: Any
) -> None:
    """GC without a list, or with an invalid entry, is rejected, and the allocator gets no request."""
    error = await refused(plugin, make_call("GC", conf("1.1.0", **{"cni.dev/valid-attachments": valid})))
    absent = await refused(plugin, make_call("GC", conf("1.1.0")))

    assert (error["code"], absent["code"], allocator.asked) == (7, 7, [])


async def test_status_is_readiness(plugin: Plugin, allocator: Any, make_call: MakeCall, conf: Conf) -> None:
    """STATUS is error 50 with the reason while the daemon is not ready."""
    allocator.ready = False
    error = await refused(plugin, make_call("STATUS", conf("1.1.0")))

    assert (error["code"], "waiting for seeds" in error["msg"]) == (50, True)


@pytest.mark.parametrize(
    ("reason", "code"),
    [
        (Reason.EXHAUSTED, 100),
        (Reason.IN_USE, 101),
        (Reason.NOT_OWNER, 102),
        (Reason.CONFLICT, 103),
        (Reason.NOT_FOUND, 104),
        (Reason.NO_SUCH_POOL, 7),
        (Reason.INVALID, 7),
        (Reason.NOT_READY, 11),
        (Reason.OVERLOADED, 11),
    ],
)
async def test_every_refusal_has_a_code(
    plugin: Plugin, allocator: Any, make_call: MakeCall, reason: Reason, code: int
) -> None:
    """A CNI error has the message of the refusal, whose reason determines the code."""
    allocator.responses = [Refusal(reason, "because")]
    error = await refused(plugin, make_call("ADD"))

    assert (error["code"], error["msg"]) == (code, "because")


async def test_only_try_later_may_be_repeated(plugin: Plugin, allocator: Any, make_call: MakeCall) -> None:
    """A reply indicates whether the same call may succeed later."""
    allocator.responses = [Refusal(Reason.NOT_READY, "soon"), Refusal(Reason.EXHAUSTED, "full")]
    later, full = await plugin.handle(make_call("ADD")), await plugin.handle(make_call("ADD"))

    assert (later.is_retryable, full.is_retryable) == (True, False)


async def test_dual_stack_is_all_or_nothing(
    plugin: Plugin, allocator: Any, make_call: MakeCall, conf: Conf
) -> None:
    """Both families are in one request. If one has no address, nothing is allocated."""
    both = {"type": "weaveipam", "pools": ["blue"], "family": "dual"}
    wanted = ["10.1.0.9", "192.0.2.1"]
    error = await refused(plugin, make_call("ADD", conf(ipam=both, runtimeConfig={"ips": wanted})))

    assert (error["code"], allocator.held, len(allocator.asked)) == (7, {}, 1)


async def test_the_pod_becomes_labels(plugin: Plugin, allocator: Any, make_call: MakeCall) -> None:
    """The pod's arguments from Kubernetes runtimes become labels, in whichever order they come."""
    args = "K8S_POD_UID=u-1;IgnoreUnknown=1;K8S_POD_NAMESPACE=ns;FOO=bar;K8S_POD_NAME=web-0"
    await served(plugin, make_call("ADD", CNI_ARGS=args))

    labels = (("namespace", "ns"), ("pod", "web-0"), ("uid", "u-1"))
    assert labels == allocator.held["cni/net/c1/eth0"].labels


async def test_an_exact_address(plugin: Plugin, allocator: Any, make_call: MakeCall) -> None:
    """`IP=` requests this address, and is refused while another container has it."""
    first = await served(plugin, make_call("ADD", CNI_ARGS="IP=10.1.0.77"))
    error = await refused(plugin, make_call("ADD", container="c2", CNI_ARGS="IP=10.1.0.77"))

    assert [{"address": "10.1.0.77/16", "gateway": "10.1.0.1"}] == first["ips"]
    assert (error["code"], list(allocator.held)) == (101, ["cni/net/c1/eth0"])


async def test_an_unknown_pool_is_a_wrong_configuration(
    plugin: Plugin, make_call: MakeCall, conf: Conf
) -> None:
    """An unknown pool is error 7, an invalid configuration."""
    error = await refused(plugin, make_call("ADD", conf(ipam={"type": "weaveipam", "pools": ["green"]})))

    assert (error["code"], "green" in error["msg"]) == (7, True)


@pytest.mark.parametrize(
    ("ipam", "main", "gateways"),
    [
        ({}, {}, ([], False)),
        ({"gateway": "10.1.0.9"}, {}, (["10.1.0.9"], False)),
        ({"subnet": "10.1.0.0/24"}, {}, (["10.1.0.1"], False)),
        ({"range": "10.1.0.0/24"}, {}, ([], False)),
        ({"range": "10.1.0.0/24"}, {"type": "ptp"}, (["10.1.0.1"], True)),
        ({"range": "10.1.0.0/24", "gateway": "10.1.0.9"}, {"type": "ptp"}, (["10.1.0.9"], True)),
        ({"addresses": [{"address": "10.1.0.7/24", "gateway": "10.1.0.9"}]}, {}, (["10.1.0.9"], False)),
        ({}, {"type": "bridge"}, ([], False)),
        ({}, {"type": "bridge", "isGateway": False}, ([], False)),
        ({}, {"type": "bridge", "ISGATEWAY": True}, ([], True)),
        ({}, {"type": "bridge", "isDefaultGateway": True}, ([], True)),
        ({}, {"type": "macvlan", "isGateway": True}, ([], False)),
    ],
)
async def test_the_allocator_gets_the_gateways(
    plugin: Plugin,
    allocator: Any,
    make_call: MakeCall,
    conf: Conf,
    ipam: dict[str, Any],
    main: dict[str, Any],
    gateways: tuple[list[str], bool],
) -> None:
    """The allocator gets the configured gateways, and whether the main plugin takes the first address."""
    named, first = gateways
    await served(plugin, make_call("ADD", conf(ipam={"type": "weaveipam", **ipam}, **main)))

    assert Gateways("net", tuple(map(parse_address, named)), first) == allocator.asked[0].gateways


async def test_an_unreadable_resolv_conf_takes_nothing(
    plugin: Plugin, allocator: Any, make_call: MakeCall, conf: Conf, tmp_path: Path
) -> None:
    """The file is read before anything is allocated, so a running container keeps its address."""
    await served(plugin, make_call("ADD"))
    ipam = {"type": "weaveipam", "resolvConf": str(tmp_path / "gone")}
    error = await refused(plugin, make_call("ADD", conf(ipam=ipam)))

    assert (error["code"], list(allocator.held)) == (7, ["cni/net/c1/eth0"])
    assert [Allocate] == [type(request) for request in allocator.asked]


async def test_the_key_is_scoped_by_network(
    plugin: Plugin, allocator: Any, make_call: MakeCall, conf: Conf
) -> None:
    """GC requests only keys of its own network, even if another name begins with the same letters."""
    await served(plugin, make_call("GC", conf("1.1.0", **{"cni.dev/valid-attachments": []})))

    assert [Collect("cni/net/", (), network=None)] == allocator.asked


@pytest.mark.parametrize(
    ("sticky", "expected"),
    [
        (None, False),
        (False, False),
        (True, True),
        ([], False),
        (["ns/web-*"], True),
        (["*/db-*", "ns/web-[0-9]"], True),
        (["ns/db-*"], False),
    ],
)
async def test_pods_that_match_a_pattern_keep_their_addresses(
    plugin: Plugin, allocator: Any, make_call: MakeCall, conf: Conf, sticky: Any, expected: bool
) -> None:
    """For a pod that matches a sticky pattern, ADD requests sticky addresses under its namespace and name."""
    ipam = {"type": "weaveipam"} if sticky is None else {"type": "weaveipam", "sticky": sticky}
    args = "IgnoreUnknown=1;K8S_POD_NAMESPACE=ns;K8S_POD_NAME=web-0"
    await served(plugin, make_call("ADD", conf("1.0.0", ipam=ipam), CNI_ARGS=args))

    asked = allocator.asked[-1]
    assert ("ns/web-0", expected) == (asked.name, asked.sticky)


async def test_containers_without_a_pod_are_not_sticky(
    plugin: Plugin, allocator: Any, make_call: MakeCall, conf: Conf
) -> None:
    """A container without a pod is not sticky, because no later request could have its name."""
    await served(plugin, make_call("ADD", conf("1.0.0", ipam={"sticky": True})))

    assert not allocator.asked[0].sticky


async def test_a_described_pod(allocator: Any, make_call: MakeCall) -> None:
    """The allocator gets the labels of the pod and its namespace. An annotation makes the pod sticky."""

    async def find(namespace: str, name: str, uid: str) -> PodLookup:
        annotations = {"weaveipam.io/sticky": "true"}
        pod = Pod(namespace, name, uid, {"b": "2", "a": "1"}, annotations, (), False, False, "")
        return PodLookup(pod, None)

    plugin = Plugin(allocator.ask, find)
    args = "K8S_POD_NAMESPACE=shop;K8S_POD_NAME=web-0;K8S_POD_UID=7"
    await served(plugin, make_call("ADD", CNI_ARGS=args))

    request = allocator.asked[-1]
    assert isinstance(request, Allocate)
    assert Subject("shop", "web-0", (("a", "1"), ("b", "2")), is_container=True) == request.subject
    assert request.sticky


@pytest.mark.parametrize("is_stateful", [True, False])
async def test_addresses_are_tied_to_a_stateful_set(
    allocator: Any, make_call: MakeCall, *, is_stateful: bool
) -> None:
    """With `sticky: StatefulSet`, only StatefulSet pods keep addresses, named as with "true"."""

    async def find(namespace: str, name: str, uid: str) -> PodLookup:
        pod = Pod(namespace, name, uid, {}, {}, (), False, False, "", is_stateful=is_stateful)
        return PodLookup(pod, Namespace(namespace, {}, {"weaveipam.io/sticky": "StatefulSet"}))

    await served(
        Plugin(allocator.ask, find), make_call("ADD", CNI_ARGS="K8S_POD_NAMESPACE=a;K8S_POD_NAME=b-0")
    )

    request, name = allocator.asked[-1], "a/b-0" if is_stateful else ""
    assert (name, name) == (request.sticky_name, dict(request.labels).get("weaveipam.io/stateful-pod", ""))


async def test_a_refusal_names_the_annotation(allocator: Any, make_call: MakeCall) -> None:
    """A refusal names the annotation, because the kubelet shows the message in the pod's events."""

    async def find(namespace: str, name: str, uid: str) -> PodLookup:
        del name, uid
        return PodLookup(None, Namespace(namespace, {}, {"weaveipam.io/pools": "green"}))

    plugin = Plugin(allocator.ask, find)
    error = await refused(plugin, make_call("ADD", CNI_ARGS="K8S_POD_NAMESPACE=shop;K8S_POD_NAME=web-0"))

    assert (
        "pod request rejected: annotation weaveipam.io/pools of namespace shop is green: no pool green"
        == error["msg"]
    )
    assert 7 == error["code"]
    assert "details" not in error, "the configuration is right"


POOLS, STATIC = {"weaveipam.io/pools": "green"}, {"weaveipam.io/addresses": "10.0.0.9"}


@pytest.mark.parametrize(
    ("annotations", "interface", "reason", "is_blamed"),
    [
        (POOLS, "eth0", Reason.NO_SUCH_POOL, True),
        (POOLS, "eth0", Reason.INVALID, True),
        (STATIC, "eth0", Reason.IN_USE, True),
        ({"weaveipam.io/pols": "green"}, "eth0", Reason.NOT_READY, True),
        ({"weaveipam.io/addresses": "10.0.9"}, "eth0", Reason.NOT_READY, True),
        ({}, "net1", Reason.NO_SUCH_POOL, True),
        ({}, "eth0", Reason.NO_SUCH_POOL, False),
        ({"weaveipam.io/sticky": "false"}, "eth0", Reason.NO_SUCH_POOL, False),
        (POOLS, "eth0", Reason.EXHAUSTED, False),
        (POOLS, "eth0", Reason.NOT_READY, False),
        (STATIC, "eth0", Reason.NOT_OWNER, False),
        ({}, "net1", Reason.NOT_READY, False),
    ],
)
async def test_an_error_says_whether_the_manifest_is_to_blame(
    make_call: MakeCall, annotations: dict[str, str], interface: str, reason: Reason, *, is_blamed: bool
) -> None:
    """Only a wrong request that the pod has chosen is marked, because such an error pages nobody."""

    async def find(namespace: str, name: str, uid: str) -> PodLookup:
        return PodLookup(Pod(namespace, name, uid, {}, annotations, (), False, False, ""), None)

    async def refuse(_request: object) -> Refusal:
        return Refusal(reason, "because")

    call = make_call("ADD", CNI_IFNAME=interface, CNI_ARGS="K8S_POD_NAMESPACE=shop;K8S_POD_NAME=web-0")
    error = await refused(Plugin(refuse, find), call)

    assert error["msg"].startswith("pod request rejected: ") is is_blamed
