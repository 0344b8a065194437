"""The guides docs/multus.md and docs/migration/whereabouts.md work with the real Multus and whereabouts."""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from ipaddress import ip_address
from pathlib import Path
from typing import Any

import pytest

from simulations.testbeds.kubernetes import observe, workload
from simulations.testbeds.waiting import TIMEOUT_S, wait_until
from support import add_on
from support.add_on import nad
from support.chart import ROOT, needs_helm
from support.kubernetes_page import User, sections, shell, user_of_new_cluster
from support.multus_pods import NETWORKS, create_pods, ping, running
from support.supplied import supplied

pytestmark = [
    needs_helm,
    pytest.mark.cluster,
    pytest.mark.root,
    pytest.mark.nightly,
    pytest.mark.timeout(1800),
    pytest.mark.usefixtures("kubernetes_machine"),
]

GUIDE = ROOT / "docs" / "multus.md"
STEPS = sections(GUIDE, ROOT / "docs" / "migration" / "whereabouts.md")
CHECK = "kubectl weaveipam check --all"
SLOW_S = 300.0
"""Extra time for what happens on a schedule: garbage collection, and whereabouts' reconciler."""

SMALL = {"type": "whereabouts", "range_start": "192.168.2.10", "range_end": "192.168.2.17"}
WHEREABOUTS_NADS = [
    nad("lan", SMALL | {"range": "192.168.2.0/24"}),
    nad("blue", {"type": "whereabouts", "range": "fd00:2::10-fd00:2::17/64", "network_name": "blue"}),
]
CAPACITY = 8
"""The number of addresses in each of those NADs."""


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    """A user of two nodes with another pod network and Multus."""
    for name in add_on.MULTUS_BINARIES:
        supplied(name)
    with user_of_new_cluster("multus", 2, tmp_path) as user:
        for node in user.nodes:
            add_on.configure_pod_network(user, node)
        add_on.install_multus(user)
        yield user


@pytest.fixture
def whereabouts_binaries() -> None:
    """Skips the test before its cluster starts, if whereabouts is missing."""
    for name in add_on.WHEREABOUTS_BINARIES:
        supplied(name)


def in_use(user: User) -> set[str]:
    """The addresses on the secondary interfaces of all sandboxes. Fails if two sandboxes have the same."""

    def look() -> set[tuple[str, str]]:
        script = """
            for sandbox in $(ls /run/netns); do
                ip -netns $sandbox -oneline address show scope global | sed "s/^/$sandbox /"
            done
        """
        lines = "".join(shell(node, script) for node in user.nodes)
        return set(re.findall(r"^(\S+) \d+: net\d +inet6? ([^/]+)", lines, re.MULTILINE))

    # Look twice, because an address can move to another sandbox while the sandboxes are being read.
    holders = Counter(address for _, address in look() & look())
    assert [] == [address for address, count in holders.items() if count > 1]
    return set(holders)


def allocated(user: User) -> set[str]:
    """The addresses that the daemons have allocated to pods."""
    return {address for node in user.nodes for address in observe.pod_allocations(node)}


def wait_for_pods(user: User, *names: str) -> list[str]:
    """Watches for duplicate IPs until these pods are Ready, and returns their secondary addresses."""
    wait_until(lambda: in_use(user) and running(user).keys() >= set(names), timeout_s=TIMEOUT_S + SLOW_S)
    pods = running(user)
    return [address for name in names for address in pods[name]]


def assert_no_leak(user: User) -> None:
    """Waits until the sandboxes, Multus and the daemons agree on the addresses, and `check` is quiet."""
    reported = {address for addresses in running(user).values() for address in addresses}
    wait_until(lambda: reported == in_use(user) == allocated(user), timeout_s=TIMEOUT_S + SLOW_S)
    user.repeat(CHECK)


@contextmanager
def churn(user: User, networks: str) -> Iterator[None]:
    """Keeps starting short-lived pods on both nodes. None of them may be stuck at the end of the block."""
    spec = workload.idle_pod("", "")["spec"] | {"restartPolicy": "Never"}
    spec["containers"][0]["command"] = ["sleep", "2"]
    jobs = [
        {
            "apiVersion": "batch/v1",
            "kind": "Job",
            "metadata": {"name": f"churn-{node.name}", "namespace": "default"},
            "spec": {
                "completions": 10_000,
                "template": {
                    "metadata": {"annotations": {NETWORKS: networks}},
                    "spec": spec | {"nodeName": node.name},
                },
            },
        }
        for node in user.nodes
    ]

    def completed() -> list[int]:
        return [job["status"].get("succeeded", 0) for job in observe.objects(user.cluster, "jobs")]

    workload.apply(user.cluster, jobs)
    wait_until(lambda: all(completed()))
    yield
    before = completed()
    wait_until(lambda: all(now > then for now, then in zip(completed(), before, strict=True)))
    user.run("kubectl delete jobs --all --cascade=foreground")


def follow_the_guide(user: User) -> None:
    """Installs weaveipam, and creates the guide's network and pods."""
    (install,) = STEPS["Install weaveipam"]
    user.run(install)
    network, clients, *_ = re.findall(r"```yaml\n(.*?)```", GUIDE.read_text(), re.DOTALL)
    (user.checkout / "storage.yaml").write_text(network)
    (user.checkout / "client.yaml").write_text(clients)
    (attach,) = STEPS["Attach pods"]
    assert "inet 192.168.50." in user.run(f"kubectl apply -f storage.yaml\n{attach}")

    pods = running(user)
    assert 2 == len({pod.node for pod in observe.pods(user.cluster)})
    for pod in pods:
        ping(user, pod, wait_for_pods(user, *pods))
    assert "192.168.60.0/24 via 192.168.50.1" in user.run("kubectl exec deploy/storage-client -- ip route")
    assert_no_leak(user)


def delete_a_pod_without_multus(user: User) -> None:
    """Deletes a pod while the Multus daemon is down, so that weaveipam gets no DEL for it."""
    create_pods(user, "storage", "unnoticed")
    (address,) = wait_for_pods(user, "unnoticed")
    patch = "kubectl -n kube-system patch daemonset multus -p "
    user.run(patch + """'{"spec": {"template": {"spec": {"nodeSelector": {"no": "node"}}}}}'""")
    user.run("kubectl -n kube-system wait --for=delete pod -l app=multus --timeout=2m")
    user.run("kubectl delete pod unnoticed")
    wait_until(lambda: address not in in_use(user))
    assert address in allocated(user)
    user.run(patch + """'{"spec": {"template": {"spec": {"nodeSelector": null}}}}'""")
    add_on.wait_for_multus(user)


def storage(subnet: int, first: int, last: int) -> dict[str, Any]:
    """The `ipam` block for a part of a subnet."""
    bounds = {"range_start": f"192.168.{subnet}.{first}", "range_end": f"192.168.{subnet}.{last}"}
    return {"type": "weaveipam", "range": f"192.168.{subnet}.0/24", **bounds}


EDITS = {
    "widened": {"storage": storage(50, 30, 120)},
    "narrowed": {"storage": storage(50, 100, 120)},
    "overlapped": {"backup": storage(50, 110, 140)},
    "swapped": {"storage": storage(50, 125, 140), "backup": storage(50, 100, 124)},
    "moved": {"storage": storage(51, 10, 25)},
    "restored": {"storage": storage(50, 30, 70)},
}
"""Consecutive changes to the NADs."""


def test_pods_get_addresses_while_their_nads_change(user: User) -> None:
    """The guide works, and neither edits of NADs nor a Multus outage cause a duplicate, leak or stuck pod."""
    follow_the_guide(user)
    delete_a_pod_without_multus(user)
    expected = running(user)

    with churn(user, "storage"):
        for edit, blocks in EDITS.items():
            if edit == "restored":
                user.run("kubectl delete network-attachment-definitions --all")
            workload.apply(user.cluster, [nad(name, ipam) for name, ipam in blocks.items()])
            for name, ipam in blocks.items():
                pods = f"{edit}-{name}-1", f"{edit}-{name}-2"
                create_pods(user, name, *pods)
                addresses = wait_for_pods(user, *pods)
                first, last = ip_address(ipam["range_start"]), ip_address(ipam["range_end"])
                assert all(int(first) <= int(ip_address(address)) <= int(last) for address in addresses)
                ping(user, pods[0], addresses)
                expected |= {pod: [address] for pod, address in zip(pods, addresses, strict=True)}
    assert expected == running(user)
    assert_no_leak(user)

    user.run("kubectl delete deployments,pods,network-attachment-definitions --all --grace-period=1")
    wait_until(lambda: not user.run("kubectl get weavepools -o name"), timeout_s=TIMEOUT_S + SLOW_S)
    assert set() == allocated(user)


def migrate(user: User, waiting: str) -> None:
    """Follows steps 2 to 4. Between steps 3 and 4, it deletes the pod `leaked` and creates another."""
    dry_run, replace, import_all, _ = STEPS["Migration steps"]
    wait_for_pods(user, "leaked")
    user.run(dry_run)
    with churn(user, "lan"):
        user.run(replace)
        user.run("kubectl delete pod leaked")
        create_pods(user, "lan,blue", waiting)
        user.repeat(f"kubectl describe pod {waiting} | grep 'FailedCreatePodSandBox.*import'")
        assert set() == allocated(user)
        user.run(import_all)
        wait_for_pods(user, waiting)
    assert_no_leak(user)


def fill_the_ranges(user: User, prefix: str) -> None:
    """Checks that new pods can get every address that no running pod has, and that all are reachable."""
    names = [f"{prefix}-{number}" for number in range(CAPACITY - len(running(user)))]
    create_pods(user, "lan,blue", *names)
    addresses = wait_for_pods(user, *running(user), *names)
    assert 2 * CAPACITY == len(in_use(user))
    ping(user, "old-1", addresses)


def roll_back(user: User) -> None:
    """Follows the steps of the rollback."""
    disable, restore, reconcile, delete = STEPS["Roll back to whereabouts"]
    _, disable = disable.split("\n", 1)
    pools = [pool["name"] for pool in json.loads(user.run("kubectl weaveipam pools -o json"))]
    for pool in pools:
        user.run(f"pool={pool}\n{disable}")
    user.run(restore)
    add_on.install_whereabouts(user)
    user.run(reconcile)
    fill_the_ranges(user, "rolled-back")
    for pool in pools:
        user.run(f"pool={pool}\n{delete}")
    assert set() == allocated(user)
    wait_until(lambda: not user.run("kubectl get weavepools -o name"))


@pytest.mark.usefixtures("whereabouts_binaries")
def test_pods_keep_their_addresses_from_whereabouts(user: User) -> None:
    """Running pods keep their addresses through a migration, a rollback and a second migration."""
    add_on.install_whereabouts(user)
    workload.apply(user.cluster, WHEREABOUTS_NADS)
    create_pods(user, "lan,blue", "old-1", "old-2", "leaked", "released")
    wait_for_pods(user, "old-1", "old-2", "leaked", "released")
    old = {name: addresses for name, addresses in running(user).items() if name.startswith("old")}
    user.run(STEPS["Install weaveipam"][0])

    migrate(user, "waiting")
    user.run("kubectl delete pod released")
    fill_the_ranges(user, "new")
    assert in_use(user) == allocated(user)

    roll_back(user)
    user.run("kubectl delete pod rolled-back-0 rolled-back-1 rolled-back-2")
    create_pods(user, "lan,blue", "leaked")
    migrate(user, "waiting-again")

    user.run(STEPS["Migration steps"][-1])
    workload.apply(user.cluster, [nad("later", {"type": "whereabouts", "range": "192.168.3.0/24"})])
    create_pods(user, "later", "later-1", "later-2")
    ping(user, "later-1", wait_for_pods(user, "later-1", "later-2"))
    assert old.items() <= running(user).items()
    assert_no_leak(user)
