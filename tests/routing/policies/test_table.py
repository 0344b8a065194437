"""The compiler's rules in real kernels: two nodes with four pods each, and a router outside the cluster."""

from __future__ import annotations

import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from random import Random

import pytest

from simulations.testbeds.hosts.namespaces import why_unavailable
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.segments import Segments, set_sysctl
from support.patience import PATIENCE_S
from support.policy_defects import DEFECTS
from support.policy_model import (
    NAMESPACES,
    Object,
    World,
    random_labels,
    random_namespace_labels,
    random_pod,
    random_policy,
)
from support.policy_probes import Host, find_differences
from support.releases import RELEASE_0_13, check_out
from weaveipam.daemon.kubernetes.pods import named_ports_of
from weaveipam.daemon.kubernetes.policies.compiler import Compiler
from weaveipam.daemon.kubernetes.policies.model import LocalPod
from weaveipam.daemon.kubernetes.policies.peer_watches import parse_peer
from weaveipam.daemon.kubernetes.policies.ruleset import Mode
from weaveipam.daemon.kubernetes.policies.store import PolicyStore
from weaveipam.routing.kernel.nft_netlink import TABLES, Connection
from weaveipam.routing.kernel.nft_schema import INET
from weaveipam.routing.kernel.own_table import OwnTable
from weaveipam.routing.policies.messages import TABLE
from weaveipam.routing.policies.table import PolicyTable

pytestmark = [pytest.mark.root, pytest.mark.slow]

NODES, PODS_PER_NODE, STEPS = ("node-1", "node-2"), 4, 25
DENY_ALL = {"podSelector": {}, "policyTypes": ["Ingress", "Egress"]}


def run(namespace: str, *command: str, text: str = "") -> str:
    """Runs a command in a network namespace, and returns its output."""
    return within(namespace, lambda: subprocess.check_output(command, input=text, text=True))


class Node:
    """A node's compiler and table, without the processes around them."""

    def __init__(self, name: str, namespace: str) -> None:
        self.name = name
        self.namespace = namespace
        self.compiler = Compiler(PolicyStore())
        self.table = PolicyTable()

    def put_pod(self, pod: Object, addresses: tuple[str, ...] | None) -> None:
        """Starts or changes a pod, or ends it if `addresses` is None."""
        namespace, name, labels = (pod["metadata"][it] for it in ("namespace", "name", "labels"))
        if pod["spec"]["nodeName"] == self.name:
            ports = named_ports_of(pod["spec"])
            self.compiler.put_pod(
                name, LocalPod(namespace, name, addresses, labels, ports) if addresses else None
            )
            return
        metadata = {**pod["metadata"], "creationTimestamp": ""}
        item = {**pod, "metadata": metadata, "status": {"podIPs": [{"ip": it} for it in addresses or ()]}}
        self.compiler.put_peer((namespace, name), parse_peer(item) if addresses else None)

    def apply(self, mode: Mode) -> None:
        """Brings the kernel up to date."""
        while self.compiler.has_work:
            self.compiler.step()
        update = self.compiler.ruleset.take(
            "", mode, self.compiler.local_addresses() if mode == "partial" else ()
        )
        within(self.namespace, lambda: self.table.apply(update))

    def read_handle(self) -> int:
        """Returns a number that changes whenever the whole table is replaced."""

        def read() -> int:
            with Connection() as connection:
                return int(connection.get(TABLES, INET, table=TABLE)["handle"])

        return within(self.namespace, read)


class Network:
    """The hosts, whose addresses are reused by one pod after another."""

    def __init__(self, stack: ExitStack) -> None:
        lab = stack.enter_context(Segments())
        self.nodes = [Node(name, lab.add(name, 0, number)) for number, name in enumerate(NODES, 1)]
        stack.callback(self._close_tables)
        self.slots: list[Host] = []
        self.hosts = [Host(stack, lab.switch, ("172.30.0.254", "fd30::254"))]
        for number, node in enumerate(self.nodes, 1):
            self.hosts.append(
                Host(stack, node.namespace, (f"172.30.0.{number}", f"fd30::{number}"), node.name)
            )
            routes = f"route add 10.32.{number}.0/24 via 172.30.0.{number}\n"
            routes += f"route add fd32:{number}::/64 via fd30::{number}\n"
            for namespace in {lab.switch, *(it.namespace for it in self.nodes)} - {node.namespace}:
                run(namespace, "ip", "-batch", "-", text=routes)
            for name, value in {"ipv4.ip_forward": 1, "ipv6.conf.all.forwarding": 1}.items():
                set_sysctl(node.namespace, f"net.{name}", str(value))
            set_sysctl(node.namespace, "net.ipv6.conf.default.accept_dad", "0")
            for index in range(PODS_PER_NODE):
                addresses = f"10.32.{number}.{index + 2}", f"fd32:{number}::{index + 2}"
                pod = Path(lab.add_pod()).name
                _connect(node.namespace, f"veth{index}", pod, addresses)
                self.slots.append(Host(stack, pod, addresses))
        self.hosts += self.slots
        self.world = World()

    def _close_tables(self) -> None:
        for node in self.nodes:
            node.table.close()

    def reset(self) -> None:
        """Removes all pods, policies and rules."""
        self.world = World()
        for slot in self.slots:
            slot.pod = None
        self._close_tables()
        for node in self.nodes:
            node.compiler, node.table = Compiler(PolicyStore()), PolicyTable()
            node.apply("whole")

    def label_namespace(self, name: str, labels: dict[str, str]) -> None:
        self.world.labels[name] = labels
        for node in self.nodes:
            node.compiler.peers.put_namespace(name, labels)

    def put_policy(self, key: tuple[str, str], spec: Object | None) -> None:
        self.world.policies.pop(key, None)
        self.world.policies |= {key: spec} if spec else {}
        for node in self.nodes:
            node.compiler.put_policy(key, spec)

    def put_pod(self, slot: Host, pod: Object | None) -> None:
        """Replaces or changes the pod that has the addresses of a slot."""
        for node in self.nodes:
            if slot.pod and (pod is None or pod["metadata"]["name"] != slot.pod["metadata"]["name"]):
                node.put_pod(slot.pod, None)
            if pod:
                node.put_pod(pod, tuple(slot.addresses))
        slot.pod = pod

    def node_of(self, slot: Host) -> Node:
        return self.nodes[self.slots.index(slot) // PODS_PER_NODE]

    def restart(self, node: Node) -> None:
        """Replaces a node's processes. They apply their rules before they have the pods of other nodes."""
        node.table.close()
        store = PolicyStore.decode(node.compiler.store.encode().splitlines())
        node.compiler, node.table = Compiler(store), PolicyTable()
        for name, labels in self.world.labels.items():
            node.compiler.peers.put_namespace(name, labels)
        self.pass_pods(node, are_local=True)
        node.apply("partial")

    def pass_pods(self, node: Node, *, are_local: bool) -> None:
        for slot in self.slots:
            if slot.pod and (self.node_of(slot) is node) == are_local:
                node.put_pod(slot.pod, tuple(slot.addresses))

    def apply(self) -> None:
        for node in self.nodes:
            node.apply("changes")


def _connect(node: str, device: str, pod: str, addresses: tuple[str, str]) -> None:
    """Connects a pod with a routed veth pair, as the CNI plugins do."""
    set_sysctl(pod, "net.ipv6.conf.default.accept_dad", "0")
    on_node = [f"link add {device} up type veth peer name eth0 netns {pod}"]
    in_pod = ["link set eth0 up"]
    for address, gateway in zip(addresses, ("10.32.0.1", "fd32::1"), strict=True):
        on_node += [f"address add {gateway} dev {device}", f"route add {address} dev {device}"]
        in_pod += [f"address add {address} dev eth0", f"route add default via {gateway} dev eth0 onlink"]
    run(node, "ip", "-batch", "-", text="\n".join(on_node))
    run(pod, "ip", "-batch", "-", text="\n".join(in_pod))


@pytest.fixture(scope="module")
def shared_network() -> Iterator[Network]:
    """A network in which every host has resolved its neighbours."""
    if why := why_unavailable():
        pytest.skip(why)
    with ExitStack() as stack:
        network = Network(stack)
        assert [] == find_differences(network.world, network.hosts)
        yield network


@pytest.fixture
def network(shared_network: Network) -> Network:
    """The network, without pods or policies."""
    shared_network.reset()
    return shared_network


def change_something(network: Network, rng: Random) -> None:
    """Changes a policy, a pod or a namespace at random."""
    slot, namespace = rng.choice(network.slots), rng.choice(NAMESPACES)
    addresses = [address for host in network.hosts for address in host.addresses]
    match rng.choices(["policy", "no policy", "pod", "no pod", "labels", "namespace"], [9, 2, 4, 1, 3, 3])[0]:
        case "policy":
            network.put_policy((namespace, rng.choice("ab")), random_policy(rng, addresses))
        case "no policy":
            network.put_policy((namespace, rng.choice("ab")), None)
        case "labels" if slot.pod:
            network.put_pod(
                slot, {**slot.pod, "metadata": {**slot.pod["metadata"], "labels": random_labels(rng)}}
            )
        case "pod" | "labels":
            network.put_pod(slot, random_pod(rng, f"pod-{rng.getrandbits(32)}", network.node_of(slot).name))
        case "no pod":
            network.put_pod(slot, None)
        case _:
            network.label_namespace(namespace, random_namespace_labels(rng, namespace))


def populate(network: Network, rng: Random) -> None:
    """Creates the namespaces, and a pod for each address."""
    network.reset()
    for name in NAMESPACES:
        network.label_namespace(name, random_namespace_labels(rng, name))
    for number, slot in enumerate(network.slots):
        network.put_pod(slot, random_pod(rng, f"first-{number}", network.node_of(slot).name))


def rules_of(node: Node) -> list[Object]:
    """Returns a copy of a node's sets, chains and addresses."""
    ruleset = node.compiler.ruleset
    return [{**journal.values} for journal in (ruleset.sets, ruleset.chains, ruleset.addresses)]


def explore(network: Network, seed: int, patience_s: float = PATIENCE_S) -> list[str]:
    """Makes random changes and restarts, and returns the first probes whose fate is wrong."""
    rng, recompiled = Random(seed), []
    populate(network, rng)
    for _ in range(STEPS):
        handles = [node.read_handle() for node in network.nodes]
        for _ in range(rng.randint(1, 5)):
            change_something(network, rng)
        network.apply()
        assert handles == [node.read_handle() for node in network.nodes], "the kernel has rejected a change"
        restarted = rng.choice(network.nodes) if rng.random() < 0.2 else None
        if restarted:
            before = rules_of(restarted)
            network.restart(restarted)
        if differences := find_differences(network.world, network.hosts, patience_s):
            return differences
        if restarted:
            network.pass_pods(restarted, are_local=False)
            restarted.apply("whole")
            recompiled.append((before, rules_of(restarted)))
    assert all(before == after for before, after in recompiled), "the rules depend on their history"
    return []


@pytest.mark.parametrize("seed", range(40))
def test_packets_pass_exactly_if_the_policies_allow_them(network: Network, seed: int) -> None:
    """After each random change, every TCP, UDP, SCTP and ICMP probe in both families has the right fate."""
    assert [] == explore(network, seed)


@pytest.mark.parametrize("defect", DEFECTS)
def test_planted_defects_are_found(network: Network, defect: str) -> None:
    """The seeds that every CI run tries find each defect, by the fate of a packet."""
    with DEFECTS[defect].applied():
        assert any(explore(network, seed, patience_s=0.5) for seed in range(2))


def isolate_first_pod(network: Network) -> Host:
    """Starts one pod, which may neither call nor be called."""
    slot = network.slots[0]
    network.put_pod(slot, pod := random_pod(Random(0), "locked", NODES[0]))
    network.put_policy((pod["metadata"]["namespace"], "deny"), DENY_ALL)
    network.apply()
    return slot


def arrives(sender: Host, source: str, receiver: Host, destination: str) -> bool:
    """Returns whether a datagram arrives. Its source can be any address."""
    family = socket.AF_INET6 if ":" in destination else socket.AF_INET
    new_socket = partial(socket.socket, family, socket.SOCK_DGRAM)
    with within(sender.namespace, new_socket) as out, within(receiver.namespace, new_socket) as listener:
        listener.bind(("", 0))
        port = listener.getsockname()[1]
        out.setsockopt(socket.SOL_IP, socket.IP_TRANSPARENT, 1)
        out.setsockopt(socket.SOL_SOCKET, socket.SO_BINDTODEVICE, b"eth0")
        out.bind((source, 0))
        out.sendto(b"probe", (destination, port))
        listener.settimeout(0.3)
        try:
            return listener.recv(16) == b"probe"
        except TimeoutError:
            return False


@pytest.mark.parametrize(
    "source", ["10.32.1.3", "10.32.2.2", "198.51.100.1", "fd32:1::3", "fd99::1", "fe80::99"]
)
def test_another_source_address_evades_no_policy(network: Network, source: str) -> None:
    """An isolated pod reaches neither a pod nor its node as another pod, a stranger or a link-local host."""
    is_v6, sender = ":" in source, network.slots[0]
    targets = [(network.hosts[1], "fd32::1" if is_v6 else "10.32.0.1")]
    if not source.startswith("fe80"):  # no router forwards those
        targets.append((network.slots[2], network.slots[2].addresses[is_v6]))
    within(network.nodes[0].namespace, OwnTable(INET, TABLE).remove)
    assert all(arrives(sender, source, *target) for target in targets)
    isolate_first_pod(network)
    assert not any(arrives(sender, source, *target) for target in targets)


def test_an_open_pod_cannot_pose_as_an_allowed_one(network: Network) -> None:
    """Sources are checked on a node without isolated pods too, because the victim can be on another."""
    server, allowed, forger = network.slots[0], network.slots[4], network.slots[5]
    network.put_pod(server, pod := random_pod(Random(0), "server", NODES[0]))
    rule = {"from": [{"ipBlock": {"cidr": f"{allowed.addresses[0]}/32"}}]}
    spec = {"podSelector": {}, "policyTypes": ["Ingress"], "ingress": [rule]}
    network.put_policy((pod["metadata"]["namespace"], "one"), spec)
    network.apply()
    results = [arrives(it, allowed.addresses[0], server, server.addresses[0]) for it in (allowed, forger)]
    assert [True, False] == results


def populate_with_policies(network: Network) -> None:
    """Creates pods and policies with every kind of set."""
    populate(network, rng := Random(1))
    addresses = [address for host in network.hosts for address in host.addresses]
    for number in range(30):
        network.put_policy((rng.choice(NAMESPACES), f"policy-{number}"), random_policy(rng, addresses))
    network.apply()
    sets = network.nodes[0].compiler.ruleset.sets.values
    assert {"pods", "ports", "blocks"} == {name.partition("-")[0] for name in sets}


@pytest.mark.parametrize(
    ("damage", "is_thorough"),
    [
        ("flush ruleset", False),
        (f"flush table inet {TABLE}", False),
        (f"add table inet {TABLE} {{ flags dormant; }}", False),
        (f"flush chain inet {TABLE} forward-egress", True),
        (f"flush map inet {TABLE} ingress-v4", True),
    ],
)
def test_the_table_is_repaired(network: Network, damage: str, *, is_thorough: bool) -> None:
    """Damage is noticed and undone, but another program's own changes cause no repair."""
    isolate_first_pod(network)
    node = network.nodes[0]
    repair = partial(within, node.namespace, partial(node.table.repair, is_thorough=is_thorough))
    run(node.namespace, "nft", "add table inet other; delete table inet other")
    assert not repair()
    run(node.namespace, "nft", damage)
    assert [True, False] == [repair(), repair()]
    assert [] == find_differences(network.world, network.hosts)


def test_a_saved_ruleset_can_be_loaded(network: Network) -> None:
    """An administrator can save the host's firewall with `nft` and load it again, and the policies hold."""
    populate_with_policies(network)
    node = network.nodes[0].namespace
    run(node, "nft", "-f", "-", text=f"flush ruleset\n{run(node, 'nft', 'list', 'ruleset')}")
    assert [] == find_differences(network.world, network.hosts)


def test_drops_are_counted_across_a_restart(network: Network) -> None:
    """Each pod has a counter for each direction, which a new process continues."""
    locked, other, node = isolate_first_pod(network), network.slots[1], network.nodes[0]
    for sender, receiver in ((locked, other), (other, locked), (other, locked)):
        assert not arrives(sender, sender.addresses[0], receiver, receiver.addresses[0])
    network.restart(node)
    drops = within(node.namespace, node.table.read_drops)
    assert {"ingress": 2, "egress": 1} == {it.direction: drops[it.chain] for it in node.compiler.isolations()}


def test_the_previous_release_removes_the_table(network: Network, tmp_path: Path) -> None:
    """After a rollback, the routes process of 0.13.0 reads the table without an error, and deletes it."""
    populate_with_policies(network)
    sources, node = check_out(RELEASE_0_13, tmp_path / "old", "weaveipam", "ring"), network.nodes[0].namespace
    script = (
        f"import sys; sys.path.insert(0, '{sources}');"
        "from weaveipam.routing.pods.policy_gap import PlainLog, PolicyGap;"
        "PolicyGap(dict, PlainLog('json', 0, sys.stderr)).reconcile([], 0)"
    )
    run(node, sys.executable, "-c", script)
    assert TABLE not in run(node, "nft", "list", "tables")
