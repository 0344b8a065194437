"""Reading the annotations of pods and namespaces."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

import pytest

from cni.annotations import (
    ANNOTATIONS,
    NO_CHOICE,
    Choice,
    addresses_of,
    find_unused,
    has_cidrs,
    read_annotations,
    resolve_cidrs,
)
from cni.codes import CniError, Code
from ring.address import Family, parse_address, parse_cidr
from weaveipam.core.protocol.values import Pool, PoolRange
from weaveipam.daemon.kubernetes.pods import Namespace, Pod, PodLookup

POD = Pod("shop", "web-1", "1", {}, {}, (), host_network=False, has_current_addresses=False, deleted_at="")


def found(pod: Mapping[str, str] = {}, namespace: Mapping[str, str] = {}) -> PodLookup:
    """A pod and its namespace with these annotations."""
    return PodLookup(replace(POD, annotations=pod), Namespace("shop", {}, namespace))


def chosen(choice: Choice) -> tuple[dict[int, tuple[str, ...]], tuple[str, ...], tuple[str, ...]]:
    """The values of a choice: pools by family, addresses, and sticky."""
    pools = {int(family): setting.values for family, setting in choice.pools.items()}
    addresses = () if choice.addresses is None else choice.addresses.values
    return pools, addresses, () if choice.sticky is None else choice.sticky.values


@pytest.mark.parametrize(
    ("annotations", "pools", "addresses"),
    [
        ({"weaveipam.io/pools": "fast, slow"}, {4: ("fast", "slow"), 6: ("fast", "slow")}, ()),
        ({"weaveipam.io/addresses": "10.0.0.9, fd00::9"}, {}, ("10.0.0.9", "fd00::9")),
        ({"cni.projectcalico.org/ipv4pools": '["a", "10.0.0.0/24"]'}, {4: ("a", "10.0.0.0/24")}, ()),
        ({"cni.projectcalico.org/ipv6pools": '["a"]'}, {6: ("a",)}, ()),
        ({"cni.projectcalico.org/ipAddrs": '["10.0.0.9"]'}, {}, ("10.0.0.9",)),
        ({"ipam.cilium.io/ip-pool": "a"}, {4: ("a",), 6: ("a",)}, ()),
        ({"ipam.cilium.io/ip-pool": "a", "ipam.cilium.io/ipv6-pool": "b"}, {4: ("a",), 6: ("b",)}, ()),
        (
            {"ipam.antrea.io/ippools": "a,b", "ipam.antrea.io/pod-ips": "::1"},
            {4: ("a", "b"), 6: ("a", "b")},
            ("::1",),
        ),
        ({"ipam.spidernet.io/ippool": '{"ipv4": ["a"]}'}, {4: ("a",)}, ()),
        ({"weaveipam.io/pools": "", "unrelated": "x"}, {}, ()),
    ],
)
def test_annotations_of_pods(
    annotations: Mapping[str, str], pools: Mapping[int, tuple[str, ...]], addresses: tuple[str, ...]
) -> None:
    """The annotations of other plugins have the same meaning as in those plugins."""
    assert (pools, addresses, ()) == chosen(read_annotations(found(annotations), "eth0"))


def test_the_order_of_annotations() -> None:
    """Pod annotations take precedence over namespace annotations, and ours over those of other plugins."""
    pod = {"cni.projectcalico.org/ipv4pools": '["calico"]', "weaveipam.io/sticky": "false"}
    namespace = {"weaveipam.io/pools": "of-namespace", "weaveipam.io/sticky": "true"}

    both = read_annotations(found(pod, namespace), "eth0")

    assert ({4: ("calico",), 6: ("of-namespace",)}, (), ("false",)) == chosen(both)
    ours = read_annotations(found({**pod, "weaveipam.io/pools": "ours"}, namespace), "eth0")
    assert {4: ("ours",), 6: ("ours",)} == chosen(ours)[0]
    exact = read_annotations(found({"weaveipam.io/addresses": "::1"}, namespace), "eth0")
    assert ({}, ("::1",), ("true",)) == chosen(exact), "the pod's addresses can be in any pool"
    assert NO_CHOICE == read_annotations(PodLookup(None, None), "eth0")


def test_names_that_never_return_keep_no_addresses() -> None:
    """A Deployment's pods keep no addresses, even in a sticky namespace, as each new pod has another name."""
    temporary = replace(POD, has_stable_name=False)
    for value, expected in (("true", ()), ("false", ("false",))):
        space = Namespace("shop", {}, {"weaveipam.io/sticky": value})
        assert ({}, (), expected) == chosen(read_annotations(PodLookup(temporary, space), "eth0"))


def test_other_interfaces_have_annotations_of_their_own() -> None:
    """
    Annotations for a secondary interface start with its name.

    Those of other plugins apply only to the first interface.
    """
    pod = {"weaveipam.io/pools": "a", "net1.weaveipam.io/pools": "b", "ipam.cilium.io/ip-pool": "c"}

    assert {4: ("b",), 6: ("b",)} == chosen(read_annotations(found(pod), "net1"))[0]
    assert NO_CHOICE == read_annotations(found(pod), "net2")


@pytest.mark.parametrize(
    ("annotations", "message", "remedy"),
    [
        (
            {"weaveipam.io/pools": "fast,,slow"},
            "annotation weaveipam.io/pools of pod shop/web-1 is fast,,slow, which has the wrong form",
            "write names of pools, separated by commas: fast,slow",
        ),
        ({"weaveipam.io/sticky": "yes"}, "is yes", 'write "true" or "false"'),
        ({"cni.projectcalico.org/ipv4pools": "fast"}, "is fast", 'as a JSON list: ["fast"]'),
        ({"cni.projectcalico.org/ipFamilies": '["6"]'}, 'is ["6"]', '["IPv4", "IPv6"]'),
        ({"cni.projectcalico.org/ipAddrs": "[1]"}, "is [1]", 'as a JSON list: ["10.32.0.9"]'),
        ({"ipam.spidernet.io/ippool": '["a"]'}, 'is ["a"]', '{"ipv4": ["fast"], "ipv6": ["fast6"]}'),
        (
            {"weaveipam.io/pool": "a"},
            "weaveipam.io/pool of pod shop/web-1 is unknown. Did you mean pools?",
            "",
        ),
    ],
)
def test_wrong_annotations_are_refused(annotations: Mapping[str, str], message: str, remedy: str) -> None:
    """The error for an invalid annotation names the annotation, its value, and what to write."""
    with pytest.raises(CniError) as caught:
        read_annotations(found(annotations), "eth0")

    assert Code.BAD_CONFIG is caught.value.code
    assert message in caught.value.message
    assert remedy in caught.value.details


def test_a_namespace_has_no_addresses() -> None:
    """A namespace cannot specify addresses, because all its pods would request them."""
    with pytest.raises(CniError, match=r"of namespace shop is 10\.0\.0\.9: it has no effect on a namespace"):
        read_annotations(found(namespace={"weaveipam.io/addresses": "10.0.0.9"}), "eth0")


def test_wrong_addresses_are_refused() -> None:
    """Invalid addresses and too many addresses are rejected, and repeated addresses count once."""
    for text, problem in (("10.0.0.300", "is not an IPv4"), (",".join(["::1"] * 17), "at most 16")):
        setting = read_annotations(found({"weaveipam.io/addresses": text}), "eth0").addresses
        assert setting is not None
        with pytest.raises(CniError, match=problem):
            addresses_of(setting)
    setting = read_annotations(found({"weaveipam.io/addresses": "::1,0::1"}), "eth0").addresses
    assert setting is not None
    assert (parse_address("::1"),) == addresses_of(setting)


def test_calico_names_pools_by_their_range() -> None:
    """Calico's annotation can select a pool by a CIDR, which must be one of the pool's ranges."""
    family, addresses, length = parse_cidr("10.0.0.0/24")
    pools = (Pool("a", "default", (PoolRange(family, addresses, length),)),)
    key = "cni.projectcalico.org/ipv4pools"
    choice = read_annotations(found({key: '["b", "10.0.0.0/24"]'}), "eth0")

    assert has_cidrs(choice)
    assert ("b", "a") == resolve_cidrs(choice, pools).pools[Family.V4].values
    for value, problem in (
        ("10.0.0.0/25", "no pool has the range"),
        ("10.0.0.1/24", "host bits|10.0.0.0/24"),
    ):
        with pytest.raises(CniError, match=problem):
            resolve_cidrs(read_annotations(found({key: f'["{value}"]'}), "eth0"), pools)


@pytest.mark.sources
def test_the_manual_lists_all_annotations() -> None:
    """The manual lists every annotation, so that users of other plugins can find theirs by name."""
    page = (Path(__file__).parents[2] / "docs" / "kubernetes" / "pod-addresses.md").read_text()

    assert [] == [each.key for each in ANNOTATIONS if f"`{each.key}" not in page]


def test_a_virtual_machine_is_sticky_despite_its_generated_name() -> None:
    """The `sticky` annotation applies to the pod of a virtual machine, although the pod's name changes."""
    annotations = {"weaveipam.io/sticky": "true"}
    launcher = replace(POD, name="virt-launcher-vm-x7k2p", annotations=annotations, has_stable_name=False)

    assert read_annotations(PodLookup(launcher, None), "eth0").sticky is not None


NETWORKS = "k8s.v1.cni.cncf.io/networks"
OF_A_VM = '[{"name": "vlan7", "namespace": "shop", "interface": "pod16477688c0e"}]'
"""What KubeVirt writes for the network `blue` of a virtual machine, with `networkName: vlan7`."""


@pytest.mark.parametrize(
    ("networks", "interface", "name", "applies"),
    [
        (OF_A_VM, "pod16477688c0e", "blue", True),
        (OF_A_VM, "pod16477688c0e", "vlan7", True),
        (OF_A_VM, "pod16477688c0e", "pod16477688c0e", True),
        (OF_A_VM, "pod16477688c0e", "net1", False),
        ("red, other/blue", "net2", "blue", True),
        ("red@data", "data", "red", True),
        ("red@data", "data", "net1", False),
        ('[{"name": "red"}, 7]', "net1", "red", True),
        ("[", "net1", "net1", True),
        ("red", "eth0", "eth0", False),
        ("", "eth0", "net1", False),
    ],
)
def test_an_annotation_names_an_interface_or_its_network(
    networks: str, interface: str, name: str, *, applies: bool
) -> None:
    """An annotation applies under the name of an interface, NAD or VM network, or is reported as unused."""
    key = f"{name}.weaveipam.io/pools"
    lookup = found({NETWORKS: networks, key: "fast"})

    assert applies == bool(read_annotations(lookup, interface).pools)
    assert lookup.pod is not None
    assert ([] if applies else [key]) == find_unused(lookup.pod, interface)


def test_the_name_of_an_interface_overrides_that_of_a_network() -> None:
    """A NAD's name covers its interfaces that have no annotation, unless another interface has that name."""
    pools = {"red.weaveipam.io/pools": "fast", "net2.weaveipam.io/pools": "slow"}
    twice, crossed = found({NETWORKS: "red,red", **pools}), found({NETWORKS: "red,blue@red", **pools})

    assert ("fast",) == read_annotations(twice, "net1").pools[Family.V4].values
    assert ("slow",) == read_annotations(twice, "net2").pools[Family.V4].values
    assert NO_CHOICE == read_annotations(crossed, "net1")
