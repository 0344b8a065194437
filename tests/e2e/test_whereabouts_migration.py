"""The migration from whereabouts, with real daemons and the real CNI plugin."""

from __future__ import annotations

import json
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.cluster import Cluster
from simulations.testbeds.hosts.conflist import Attachment, PluginError, addresses_of, call_plugin
from support.add_on import NAD_CRD, WHEREABOUTS_CRDS
from support.cluster_objects import Object, as_list, attachment_definition, container, pod, range_pool
from support.kubernetes_page import ROOT, sections
from support.plugin_user import plugin_user
from weaveipam.core.protocol.values import NAD_NAMESPACE_LABEL

pytestmark = pytest.mark.slow

CIDR, POOL = "10.10.0.0/24", "10.10.0.0-24"
IPAM = {"type": "whereabouts", "range": CIDR, "range_start": "10.10.0.8", "range_end": "10.10.0.11"}


def interface(host: int, nad: str = "lan", name: str = "net1") -> Object:
    """An entry in the network status of a pod."""
    return {"name": f"db/{nad}", "interface": name, "ips": [f"10.10.0.{host}"]}


NAD = attachment_definition("db/lan", ipam=IPAM)
FULL = range_pool(CIDR, {host: (host, f"db/p{host}") for host in range(8, 12)})
PODS = [pod(f"db/p{host}", node, interface(host)) for host, node in ((8, "a"), (9, "b"), (10, "c"))]
"""The address 10.10.0.11 is leaked."""


def nad_for(first: int, last: int, name: str = "db/lan") -> Object:
    """A NAD for a part of the subnet."""
    bounds = {"range_start": f"10.10.0.{first}", "range_end": f"10.10.0.{last}"}
    return attachment_definition(name, ipam=IPAM | bounds)


@dataclass
class Site:
    """The commands of an operator, and the calls of Multus."""

    cluster: Cluster
    program: Path

    def run(self, node: str, *words: str, stdin: str = "", status: int = 0) -> Any:
        """Runs a command, and returns its JSON output."""
        ran = forks.run("--socket", str(self.cluster.daemons[node].socket), "-o", "json", *words, typed=stdin)
        assert status == ran.returncode, ran.stdout + ran.stderr
        return json.loads(ran.stdout)

    def migrate(self, node: str, *objects: Object, status: int = 0, flags: tuple[str, ...] = ()) -> Any:
        """Runs the import."""
        stdin = json.dumps(as_list(*objects, pod("kube-system/weaveipam", node)))
        return self.run(node, "import", "whereabouts", "-", *flags, stdin=stdin, status=status)

    def call(self, verb: str, number: int, nad: str = "lan", name: str = "new", **settings: object) -> Any:
        """Calls the plugin on node a."""
        ipam = {**IPAM, "socket": str(self.cluster.daemons["a"].cni_socket), **settings}
        config = {"cniVersion": "0.3.1", "name": nad, "type": "macvlan", "ipam": ipam}
        args = f"K8S_POD_NAMESPACE=db;K8S_POD_NAME={name}"
        return call_plugin(
            self.program, verb, Attachment(container(number), "/run/netns/x", "net1", args), config, []
        )

    def reserved(self, node: str = "a") -> Any:
        """The reservations of the imported pool."""
        return self.run(node, "pool", "show", POOL)["reserved"]

    def ranges(self, pool: str = POOL) -> Any:
        """The ranges of a pool."""
        return self.run("a", "pool", "show", pool)["ranges"]

    def shrink(self, text: str) -> None:
        """Leaves the imported pool with one range and no reservations, as the controller would."""
        patch = {"ranges": [{"range": text, "prefix_length": 24, "set_aside": False}], "reserve": None}
        self.cluster.daemons["a"].ask("PATCH", f"/v1/pools/{POOL}?wait=30", patch)


@pytest.fixture
def site(build_cluster: Callable[..., Cluster], program: Path) -> Site:
    """A single node a."""
    return Site(build_cluster("a"), program)


def test_only_leaked_addresses_stay_reserved(trio: Cluster, program: Path) -> None:
    """Pods come and go between the imports of the nodes, and none gets an address in use."""
    site = Site(trio, program)
    with pytest.raises(PluginError, match="pool"):
        site.call("ADD", 20)
    site.migrate("a", NAD, FULL, PODS[0])
    with pytest.raises(PluginError):
        site.call("ADD", 20)
    site.call("DEL", 8)
    site.migrate("b", NAD, FULL, PODS[1])
    assert f"10.10.0.11 in pool {POOL}" == site.migrate("c", NAD, FULL, PODS[2])["facts"]["still reserved"]
    assert "10.10.0.8" == addresses_of(site.call("ADD", 20))[0]


def test_all_nodes_can_import_at_once(trio: Cluster, program: Path) -> None:
    """If all nodes import concurrently, no node's change to the reservations is lost."""
    site = Site(trio, program)
    with ThreadPoolExecutor() as threads:
        assert [1, 1, 1] == list(
            threads.map(lambda node: site.migrate(node, NAD, FULL, *PODS)["taken"], "abc")
        )
    site.run("a", "network", "create", "later")  # a has now applied all earlier decisions
    assert ["10.10.0.11"] == site.reserved()


def test_a_repeated_import_restores_nothing(site: Site) -> None:
    """A repeated import does not restore addresses that a DEL or the operator freed but the IPPool lists."""
    site.migrate("a", NAD, FULL, PODS[0])
    site.call("DEL", 8)
    site.run("a", "pool", "change", POOL, "--clear", "reserve")
    site.call("ADD", 20, name="p11", range_start="10.10.0.11")
    site.call("ADD", 21, name="new", range_start="10.10.0.10")
    newer = pod("db/p11", "a", interface(11)), pod("db/new", "a", interface(10))
    for pods in ([PODS[0]], newer):
        answer = site.migrate("a", NAD, FULL, *pods)
        assert ([], True, []) == (answer["addresses"], answer["complete"], site.reserved())


def test_a_running_pod_is_imported_without_its_reservation(site: Site) -> None:
    """A running pod is imported even if the operator has cleared the reservations too early."""
    site.migrate("a", NAD, FULL)
    site.run("a", "pool", "change", POOL, "--clear", "reserve")
    assert 1 == site.migrate("a", NAD, FULL, PODS[0])["taken"]


def test_a_pod_that_started_after_the_export_is_an_error(site: Site) -> None:
    """A pod newer than the export fails the import and has its address reserved, until a newer export."""
    answer = site.migrate("a", NAD, range_pool(CIDR, {}), PODS[0], status=1)
    assert ("Pod db/p8", ["10.10.0.8"]) == (answer["addresses"][0]["where"], site.reserved())
    assert 1 == site.migrate("a", NAD, FULL, PODS[0])["taken"]
    assert ["10.10.0.9-10.10.0.11"] == site.reserved()


def test_the_last_step_keeps_the_reservations_of_the_operator(site: Site) -> None:
    """Reservations from before or after the import stay, even those of imported and leaked addresses."""
    own = ["10.10.0.8", "10.10.0.11", "10.10.0.20"]
    site.run(
        "a", "pool", "create", POOL, "--range", CIDR, "--gateway=none", *(f"--reserve={it}" for it in own)
    )
    site.migrate("a", NAD, FULL, PODS[0])
    assert ["10.10.0.9", "10.10.0.10"] == site.migrate("a", NAD, FULL, PODS[0], flags=("--finish",))["freed"]
    assert own == site.reserved()
    site.cluster.daemons["a"].ask(
        "PATCH", f"/v1/pools/{POOL}?wait=30&free_addresses=true", {"reserve": ["10.10.0.8/31"]}
    )
    for flags in ((), ("--finish",)):
        site.migrate("a", NAD, FULL, PODS[0], flags=flags)
    assert ["10.10.0.8/31"] == site.reserved()


def test_the_last_step_frees_what_pods_have_given_up(site: Site) -> None:
    """Neither a DEL before the import nor an unrecorded pod leaks, and init containers keep their address."""
    starting = pod("db/p9", "a") | {"status": {"phase": "Pending", "podIP": "10.244.0.9"}}
    site.migrate("a", nad_for(8, 12), FULL, PODS[0], starting, pod("db/x", "a", interface(12)), status=1)
    site.migrate("a", nad_for(8, 12), FULL, starting, flags=("--finish",))
    assert ([], ["p9"]) == (site.reserved(), [it["labels"]["pod"] for it in site.run("a", "allocations")])


@pytest.mark.nightly
@pytest.mark.timeout(400)
def test_one_command_imports_all_nodes(
    trio: Cluster, program: Path, any_kubeconfig: Path, tmp_path: Path
) -> None:
    """The guide's command waits for whereabouts, a node and a terminating pod, and then leaks nothing."""
    site, user = Site(trio, program), plugin_user(any_kubeconfig, tmp_path, trio.daemons)
    preview, _, command, _ = sections(ROOT / "docs/migration/whereabouts.md")["Migration steps"]
    template = {"metadata": {"labels": {"a": "b"}}, "spec": PODS[0]["spec"]}
    spec = {"selector": {"matchLabels": {"a": "b"}}, "template": template}
    old = {"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "whereabouts"}, "spec": spec}
    (tmp_path / "crds").write_text(json.dumps(as_list(NAD_CRD, *WHEREABOUTS_CRDS)))
    (tmp_path / "objects").write_text(json.dumps(as_list(NAD, FULL, *PODS, old)))
    user.run("kubectl create -f crds; kubectl create ns db; kubectl wait --for=condition=Established -f crds")
    user.run("kubectl create -f objects")

    assert "c: 1 would be imported" in user.run(preview)
    assert "whereabouts still runs" in user.run(command, fails=True)
    assert POOL not in [pool["name"] for pool in site.run("a", "pools")]

    user.run("kubectl delete daemonset whereabouts; mv daemon-b off; ln -s missing daemon-b")
    assert "fails on b." in user.run(command, fails=True)
    assert ["10.10.0.9", "10.10.0.11"] == site.reserved("c")

    user.run("mv off daemon-b; kubectl -n db delete pod p8 --wait=false")
    assert "old addresses: db/p8." in user.run(f"{command.strip()} --timeout 0", fails=True)
    assert ([], 1) == (site.reserved("c"), len(site.run("a", "allocations")))

    user.run(f"kubectl -n db delete pod p8 --force; {command}")
    assert {"10.10.0.8", "10.10.0.11"} == {addresses_of(site.call("ADD", number))[0] for number in (20, 21)}


def vlan(name: str, ifname: str) -> list[Object]:
    """A NAD with a `network_name`, and its IPPool."""
    ippool = range_pool(CIDR, {8: (8, "db/p8")}, ifname=ifname) | {"metadata": {"name": f"{name}-{POOL}"}}
    return [attachment_definition(f"db/{name}", ipam=IPAM | {"network_name": name}), ippool]


def test_two_vlans_keep_the_same_range(site: Site) -> None:
    """Releasing an address on one VLAN does not free it on the other."""
    both = pod("db/p8", "a", interface(8, "red"), interface(8, "blue", "net2"))
    objects = *vlan("red", "net1"), *vlan("blue", "net2"), both
    assert 2 == site.migrate("a", *objects, flags=("--dry-run",))["taken"]
    assert 1 == len(site.run("a", "network", "list"))
    assert ["blue", "red"] == [pool["network"] for pool in site.migrate("a", *objects)["pools"]]
    site.call("DEL", 8, "red", network_name="red")
    assert (
        "10.10.0.8" == addresses_of(site.call("ADD", 20, "red", network_name="red", range_end="10.10.0.8"))[0]
    )
    with pytest.raises(PluginError):
        site.call("ADD", 21, "blue", network_name="blue", range_end="10.10.0.8")


def test_a_vlan_with_pods_in_the_default_network_stays_there(site: Site) -> None:
    """A VLAN with pods in the default network stays there, as a new one would reassign their addresses."""
    site.migrate("a", NAD)
    site.call("ADD", 20, "red", network_name="red", range_start="10.10.0.9")
    assert 1 == site.migrate("a", *vlan("red", "net1"), pod("db/p8", "a", interface(8, "red")))["taken"]
    assert 1 == len(site.run("a", "network", "list"))


def test_a_nad_without_pods_shares_its_subnet_with_services(site: Site) -> None:
    """A NAD without pods gets a pool of exactly its addresses, minus any overlap with the Service pool."""
    site.run("a", "pool", "create", "lb", "--range", "10.10.0.200-10.10.0.220", "--services", "local")
    assert ["created", "exists"] == [site.migrate("a", NAD)["pools"][0]["outcome"] for _ in range(2)]
    assert 4 == len({addresses_of(site.call("ADD", number))[0] for number in range(4)})
    (row,) = site.migrate("a", NAD, nad_for(198, 209, "db/x"))["pools"]
    assert "10.10.0.200-10.10.0.209 is left out, because pool lb assigns it to Services" in row["detail"]
    assert ["10.10.0.8/30", "10.10.0.198/31"] == site.ranges()


def test_an_address_in_use_in_a_service_pool_is_an_error(site: Site) -> None:
    """
    An address in use inside a Service pool fails the import.

    Once the overlap is removed, the import reserves that address in the imported pool.
    """
    site.migrate("a", nad_for(8, 9))
    site.run("a", "pool", "create", "lb", "--range", "10.10.0.11-10.10.0.20", "--services", "local")
    assert "assigns 10.10.0.11 to Services" in site.migrate("a", NAD, FULL, status=1)["pools"][0]["detail"]
    site.run("a", "pool", "delete", "lb")
    site.migrate("a", NAD, FULL)
    assert ["10.10.0.8/31", "10.10.0.10/31"] == site.reserved()


def test_a_service_pool_with_all_addresses_in_use_is_always_an_error(site: Site) -> None:
    """The reservations that a failed import leaves in a Service pool do not make a repeat succeed."""
    site.run("a", "pool", "create", "lb", "--range", "10.10.0.1-10.10.0.20", "--services", "local")
    for _ in range(2):
        assert "to Services" in site.migrate("a", NAD, FULL, status=1)["pools"][0]["detail"]


def test_the_pool_has_only_the_needed_addresses(site: Site) -> None:
    """The pool has only the NADs' ranges and the addresses in use, with the prefix length of the subnet."""
    site.migrate("a", nad_for(30, 70, "web/lan"), nad_for(60, 80), FULL, PODS[0])
    assert ["10.10.0.8/30", "10.10.0.30-10.10.0.80"] == site.ranges()
    definition = site.run("a", "pool", "show", POOL)["definition"]
    assert {24} == {part["prefix_length"] for part in definition["ranges"]}
    assert "db" == definition["labels"][NAD_NAMESPACE_LABEL]
    assert [] == site.run("a", "pool", "show", POOL)["gateways"]


def test_an_ippool_without_a_nad_keeps_its_whole_subnet(site: Site) -> None:
    """
    An IPPool without a NAD keeps its whole subnet, because its configuration may be a file on the nodes.

    The controller must therefore not shrink the pool.
    """
    site.migrate("a", FULL)
    assert [CIDR] == site.ranges()
    assert NAD_NAMESPACE_LABEL not in site.run("a", "pool", "show", POOL)["definition"]["labels"]


def test_an_invalid_nad_gets_its_range_once_it_is_fixed(site: Site) -> None:
    """The pool of an invalid NAD has only the addresses in use, and gets its range once the NAD is fixed."""
    invalid = attachment_definition("db/lan", ipam=IPAM | {"rangeStrat": "10.10.0.5"})
    assert [] == site.migrate("a", invalid, status=1)["pools"]
    site.migrate("a", invalid, FULL, status=1)
    assert ["10.10.0.8/30"] == site.ranges()
    site.migrate("a", nad_for(8, 15), FULL)
    assert (["10.10.0.8/30", "10.10.0.12/30"], ["10.10.0.8/30"]) == (site.ranges(), site.reserved())


def test_existing_pools_keep_their_part_of_a_range(site: Site) -> None:
    """Each entry is reserved in the pool that contains it, and only once."""
    site.run("a", "pool", "create", "mine", "--range", "10.10.0.1-10.10.0.9", "--manual")
    assert 1 == site.migrate("a", NAD, FULL, PODS[0])["taken"]
    assert (["10.10.0.10/31"], ["10.10.0.10/31"]) == (site.ranges(), site.reserved())
    assert ["10.10.0.9"] == site.run("a", "pool", "show", "mine")["reserved"]
    site.call("DEL", 8)
    assert [] == site.migrate("a", NAD, FULL, PODS[0])["addresses"]
    assert ["10.10.0.9"] == site.run("a", "pool", "show", "mine")["reserved"]


def test_all_nodes_can_widen_the_pool_at_once(trio: Cluster, program: Path) -> None:
    """The new addresses of a NAD are added to its pool, with their reservations."""
    site = Site(trio, program)
    site.migrate("a", nad_for(4, 7))
    objects = nad_for(4, 11), FULL, *PODS
    assert 1 == site.migrate("a", *objects, flags=("--dry-run",))["taken"]
    assert ["10.10.0.4/30"] == site.ranges()
    with ThreadPoolExecutor() as threads:
        assert [1, 1, 1] == list(threads.map(lambda node: site.migrate(node, *objects)["taken"], "abc"))
    site.run("a", "network", "create", "later")  # a has now applied all earlier decisions
    assert (["10.10.0.4/30", "10.10.0.8/30"], ["10.10.0.11"]) == (site.ranges(), site.reserved())


@pytest.mark.parametrize(
    ("nads", "ranges"),
    [
        ([nad_for(10, 11)], ["10.10.0.10/31"]),
        ([], ["10.10.0.10/31"]),
        ([NAD], ["10.10.0.8/31", "10.10.0.10/31"]),
    ],
    ids=["narrowed", "deleted", "old export"],
)
def test_an_import_after_a_shrink_restores_nothing(site: Site, nads: list[Object], ranges: list[str]) -> None:
    """An import after a shrink restores no released address that the IPPool lists, in or outside the pool."""
    site.migrate("a", NAD, FULL, PODS[0])
    site.call("DEL", 8)
    site.shrink("10.10.0.10/31")
    answer = site.migrate("a", *nads, FULL, PODS[0])
    assert ([], True, [], ranges) == (answer["addresses"], answer["complete"], site.reserved(), site.ranges())


def test_a_service_pool_can_take_released_addresses(site: Site) -> None:
    """Stale entries inside a Service pool neither fail a repeated import nor change that pool."""
    site.migrate("a", nad_for(10, 11), FULL)
    site.shrink("10.10.0.10/31")
    site.run("a", "pool", "create", "lb", "--range", "10.10.0.2-10.10.0.9", "--services", "local")
    before = site.run("a", "pool", "show", "lb")["definition"]
    assert site.migrate("a", nad_for(10, 11), FULL)["complete"]
    assert before == site.run("a", "pool", "show", "lb")["definition"]


def test_the_address_of_a_running_pod_returns_to_the_pool(site: Site) -> None:
    """
    An import returns a running pod's address to the pool.

    The pool has lost the address if the operator cleared the reservations too early.
    """
    site.migrate("a", nad_for(10, 11), FULL)
    site.shrink("10.10.0.10/31")
    assert 1 == site.migrate("a", nad_for(10, 11), FULL, PODS[0])["taken"]
    assert (["10.10.0.8", "10.10.0.10/31"], []) == (site.ranges(), site.reserved())


def test_the_defaults_file_keeps_its_effect(site: Site, tmp_path: Path) -> None:
    """Only the plugin type `whereabouts` reads the defaults file, and a damaged file is an error."""
    site.migrate("a", NAD)
    file, routes = tmp_path / "whereabouts.conf", [{"dst": "10.20.0.0/16"}]
    file.write_text(json.dumps({"exclude": ["10.10.0.8/31"], "gateway": "10.10.0.10", "routes": routes}))
    result = site.call("ADD", 1, configuration_path=str(file))
    (ip,) = result["ips"]
    assert ("10.10.0.11/24", "10.10.0.10", routes) == (ip["address"], ip["gateway"], result["routes"])
    file.write_text("{")
    for path, why in ((file, "expected a JSON object"), (tmp_path, "not a regular file")):
        with pytest.raises(PluginError, match=why):
            site.call("ADD", 2, configuration_path=str(path))
    site.call("ADD", 2, configuration_path=str(file), type="weaveipam")
    site.call("DEL", 1, configuration_path=str(file))
