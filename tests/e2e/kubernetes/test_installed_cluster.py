"""Tests that share one cluster of real kubelets. Each leaves it with three working nodes, of any names."""

from __future__ import annotations

import json
import re
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from pathlib import Path
from random import Random

import pytest

from simulations.testbeds.kubernetes import workload
from simulations.testbeds.kubernetes.cluster import Cluster
from simulations.testbeds.kubernetes.losses import scale_down
from simulations.testbeds.kubernetes.programs import program
from simulations.testbeds.kubernetes.steps import electors_of, wait_ready
from support.kubernetes_page import User
from support.load_balancer import (
    ADDRESSES,
    POOL,
    check_failover,
    dual_stack_cluster,
    only_holder,
    reach_all,
    serve,
)

pytestmark = [pytest.mark.slow, pytest.mark.cluster, pytest.mark.root, pytest.mark.timeout(900)]

BROWSER = """
import sys, urllib.parse, urllib.request
site, _, token = sys.argv[1].partition("#token=")
browser = urllib.request.build_opener(urllib.request.HTTPCookieProcessor())
page = browser.open(f"{site}sign-in", urllib.parse.urlencode({"token": token}).encode()).read().decode()
print("ui/main.js" in page, browser.open(f"{site}v1/members").read().decode())
"""
"""Signs in as a browser does, and reads the page and what it asks for."""
UI_PROCESSES = "grep -la 'weaveipam.ui.$' /proc/[0-9]*/cmdline"


@pytest.fixture(scope="module")
def cluster(kubernetes_machine: None) -> Iterator[Cluster]:  # noqa: ARG001 - skips elsewhere
    """Three nodes with weaveipam as their pod network."""
    with dual_stack_cluster("iptables") as made:
        yield made


@pytest.fixture
def user(cluster: Cluster, tmp_path: Path) -> User:
    """A user of the cluster, once all daemons are ready. The kubectl plugin then chooses the first node."""
    made = User(cluster, tmp_path)
    made.run("kubectl -n kube-system rollout status daemonset/weaveipam --timeout=5m")
    return made


def test_files_stay_on_the_workstation(user: User) -> None:
    """A backup restores a released address, binary output is intact, and the exit status is passed on."""
    node = user.nodes[0].name
    user.run("kubectl weaveipam allocate --key vm")
    user.repeat("kubectl weaveipam backup ipam.json")  # after a scale-down, it needs the removal of the nodes
    for restore in ("restore ipam.json", "restore - < ipam.json"):
        user.run(f"kubectl weaveipam --node {node} release --key vm")
        restored = json.loads(user.run(f"kubectl weaveipam backup {restore} -o json"))
        assert 1 == restored["allocations"]["restored"]
    user.run("kubectl weaveipam support-bundle; kubectl weaveipam support-bundle - > piped.tar.gz")
    for bundle in (*user.checkout.glob(f"weaveipam-{node}-*.tar.gz"), user.checkout / "piped.tar.gz"):
        with tarfile.open(bundle) as archive:
            assert any("status" in name for name in archive.getnames())
    commands = ("status --bad", "--node nowhere status", "--context none status", "--kubeconfig none status")
    statuses = user.run("".join(f"kubectl weaveipam {command} || echo $?\n" for command in commands))
    assert ["2", "3", "3", "3"] == statuses.split()
    user.run("kubectl weaveipam release --key vm")


def test_a_file_over_the_limit_is_refused_promptly(user: User) -> None:
    """The container's memory limits the size, and the plugin does not hang on the unread input."""
    (user.checkout / "large.yaml").write_text("#" * (16 << 20))

    output = user.run("timeout 50 kubectl weaveipam import metallb - < large.yaml 2>&1 || echo status $?")

    assert "larger than the limit" in output
    assert "status 1" == output.splitlines()[-1]


def test_the_web_ui_opens(user: User) -> None:
    """A browser signs in with the printed address, and the server in the pod ends with the plugin."""
    node = user.nodes[0]
    command = [str(user.cluster.layout.directory / "kubectl"), "weaveipam", "ui"]
    environ = {"PATH": user.environ["PATH"]}  # without a display
    with subprocess.Popen(command, env=environ, stdout=subprocess.PIPE, text=True) as plugin:
        assert plugin.stdout is not None
        try:
            url = plugin.stdout.readline().strip()
            apart = (program("nsenter"), f"--net={user.cluster.network.control}")
            seen = subprocess.check_output([*apart, sys.executable, "-c", BROWSER, url], text=True)
            user.run(f'node {node.number} sh -c "{UI_PROCESSES}" | grep .')
        finally:
            plugin.terminate()
    assert re.match(f'True .*"{node.name}"', seen), seen
    user.repeat(f'! node {node.number} sh -c "{UI_PROCESSES}" | grep .')


def test_a_layer2_address_fails_over(cluster: Cluster, user: User) -> None:
    """A client reaches a Service through kube-proxy on another node after the announcing node loses power."""
    pods = serve(cluster, POOL)
    for address in ADDRESSES:
        reach_all(cluster.network.control, address, set(pods))
    lost = only_holder(cluster)

    lost.halt()
    try:
        check_failover(cluster, pods, lost)
    finally:
        cluster.resume(lost)
        wait_ready(cluster, lost, print)
        user.run(f"kubectl delete service,deployment {workload.NAME}")


def test_a_node_joins_after_a_scale_down_to_one(cluster: Cluster, user: User) -> None:
    """After a scale-down to one node, another can join: the autoscaler's taint leaves a single elector."""
    user.repeat("kubectl weaveipam check --all")
    scale_down(cluster, Random(1), print)

    assert {"node-4", "node-5"} < {node.name for node in cluster.nodes} == electors_of(cluster.nodes[-1])
