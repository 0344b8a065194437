"""Kubernetes's own network tests, from `e2e.test`, on three nodes."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path

import pytest
import yaml

from simulations.testbeds import frr_k8s
from simulations.testbeds.kubernetes import checks
from simulations.testbeds.kubernetes.image import NAME
from simulations.testbeds.kubernetes.layout import Variant
from support.chart import needs_helm
from support.cluster_dns import needs_coredns, start_cluster_dns
from support.kubernetes_page import WEAVEIPAM, User, user_of_new_cluster
from support.supplied import supplied
from support.upstream import images, network
from support.upstream.suite import DIRECTORY, Selection, run_suite

pytestmark = [
    needs_helm,
    needs_coredns,
    pytest.mark.cluster,
    pytest.mark.root,
    pytest.mark.nightly,
    pytest.mark.timeout(7500),
    pytest.mark.usefixtures("kubernetes_machine"),
]

UNAVAILABLE = r"\[(Disruptive|Serial|Alpha|Provider:GCE|Feature:(Networking-.*|Ingress|SCTPConnectivity))\]"
"""The tests that need SSH, the internet, a cloud, an Ingress controller, SCTP or a feature gate."""
CONFORMANCE = Selection(r"\[Conformance\]", "^$")
OTHERS = Selection(".", rf"{UNAVAILABLE}|\[(Conformance|Feature:LoadBalancer|Feature:NetworkPolicy)\]")
POLICIES = Selection(r"\[Feature:NetworkPolicy\]", UNAVAILABLE)
LOAD_BALANCERS = Selection(r"\[Feature:LoadBalancer\]", UNAVAILABLE)
"""On dual-stack nodes, one of them expects kube-proxy to serve an IPv4 Service's health check over IPv6."""

EXPECTED_FAILURES = {
    "NodePort and HealthCheckNodePort correctly when ExternalTrafficPolicy changes": (
        "It expects a client on a node to have the node's main address, but that client reaches the pods of "
        "other nodes from the address of the pod network's tunnel."
    ),
    "handle load balancer cleanup finalizer": "It expects the finalizer of a cloud's controller.",
    "switch session affinity for LoadBalancer service with Local traffic policy": (
        "It expects one client to reach several nodes, and then only one. In layer 2 mode, one node receives "
        "all traffic. A BGP router chooses the nodes without knowing the Service's affinity."
    ),
}
"""The reason for each failure that is accepted, by a part of the test's name."""

POD_CIDRS = ("10.32.0.0/13", "fd00:32::/64")
LAN = {"name": "lan", "ranges": ["192.0.2.100-192.0.2.199"], "services": "layer2"}
LAYER2 = {"services": {"enabled": True, "pools": [LAN]}}


@contextmanager
def new_cluster(
    directory: Path, proxy_mode: str = "iptables", *, is_dual_stack: bool = True
) -> Iterator[User]:
    """Runs three nodes that have the suite's images, but no pod network yet."""
    binaries = supplied(DIRECTORY)
    images.find_tools()
    pod_cidrs = ",".join(POD_CIDRS if is_dual_stack else POD_CIDRS[:1])
    variant = Variant(proxy_mode, is_dual_stack, has_dns=True, pod_cidrs=pod_cidrs)
    with user_of_new_cluster("upstream", 3, directory, NAME, variant) as user:
        images.load_images(user, binaries)
        yield user


def install(user: User, values: Mapping[str, object]) -> None:
    """Installs the chart as the pod network, and the cluster's name servers."""
    ipv6_ranges = [POD_CIDRS[1]] if user.cluster.layout.variant.is_dual_stack else []
    pods = {"podNetwork": {"ranges": [POD_CIDRS[0]], "ipv6Ranges": ipv6_ranges}}
    (user.checkout / "values.yaml").write_text(yaml.safe_dump({**pods, **values}))
    user.run("helm install weaveipam deploy/helm/weaveipam -n kube-system -f values.yaml --wait --timeout=8m")
    start_cluster_dns(user)
    network.route_to_pods(user, POD_CIDRS[0])


def check_suite(user: User, selection: Selection) -> None:
    """Only the expected tests fail. Afterwards no address has leaked, and weaveipam is healthy."""
    with network.outside_client(user) as client:
        results = run_suite(user, supplied(DIRECTORY), client, selection)
    counts = f"{len(results.passed)} passed, {len(results.skipped)} skipped themselves, and these failed:"
    print(counts, *results.failed, sep="\n")  # noqa: T201 - the figures for the manual
    unexpected = {
        name: why for name, why in results.failed.items() if not any(it in name for it in EXPECTED_FAILURES)
    }
    assert {} == unexpected, f"see {user.checkout / 'e2e.log'}"
    assert results.passed

    assert [] == checks.wait_no_leaks(user.cluster)
    user.repeat(f"{WEAVEIPAM} check --all")
    restarts = user.run("kubectl -n kube-system get pods -o jsonpath={..restartCount}")
    assert {"0"} == set(restarts.split())


@pytest.mark.parametrize(
    ("selection", "proxy_mode"),
    [
        pytest.param(CONFORMANCE, "iptables", id="conformance-iptables"),
        pytest.param(CONFORMANCE, "nftables", id="conformance-nftables"),
        pytest.param(OTHERS, "iptables", id="others"),
    ],
)
def test_with_layer2(selection: Selection, proxy_mode: str, tmp_path: Path) -> None:
    """The pod network and a `layer2` pool pass."""
    with new_cluster(tmp_path, proxy_mode) as user:
        install(user, LAYER2)
        check_suite(user, selection)


def test_load_balancers(tmp_path: Path) -> None:
    """A `layer2` pool passes."""
    with new_cluster(tmp_path, is_dual_stack=False) as user:
        install(user, LAYER2)
        check_suite(user, LOAD_BALANCERS)


def test_network_policies(tmp_path: Path) -> None:
    """A default install enforces NetworkPolicies."""
    with new_cluster(tmp_path) as user:
        install(user, {})
        check_suite(user, POLICIES)


@pytest.mark.skipif(bool(frr_k8s.why_missing()), reason=frr_k8s.why_missing())
def test_with_bgp(tmp_path: Path) -> None:
    """The example of the BGP guide passes."""
    with new_cluster(tmp_path, is_dual_stack=False) as user, network.running_frr_k8s(user):
        install(user, {"services": {"enabled": True, "bgp": {"enabled": True}}})
        network.advertise_pool(user)
        check_suite(user, LOAD_BALANCERS)
