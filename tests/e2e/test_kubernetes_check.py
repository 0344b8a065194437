"""`check`, the metrics and the web UI detect problems in Kubernetes, and the suggested remedies work."""

from __future__ import annotations

import asyncio
import json
import re
import shlex
import subprocess
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AsyncExitStack, contextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from simulations.testbeds.apiserver import ApiServer
from simulations.testbeds.hosts import forks
from simulations.testbeds.hosts.pod_cluster import PodCluster
from simulations.testbeds.hosts.pod_daemon import PodDaemon
from simulations.testbeds.waiting import wait_until
from support.browser import browsing, chromium
from support.management import Kubectl
from support.patience import PATIENCE_S
from support.pod_states import IMAGE, NO_IMAGE, run_pod, set_node, set_pod
from support.real_page import serving_ui

POOLS = ("pods=10.32.0.0/16", "pods6=fd00:32::/112")

ExpectPage = Callable[..., None]


@pytest.mark.slow
@pytest.mark.root
def test_check_sees_kubernetes(any_kubeconfig: Path, tmp_path: Path) -> None:
    """Each cause gives one finding, with a remedy that fits the state and works."""
    with Stage(tmp_path, any_kubeconfig, 3, POOLS) as stage, web_ui(stage) as expect_page:
        for name, daemon in stage.daemons.items():
            stage.administer(partial(set_node, name=name))
            daemon.start()
        stage.expect()
        no_controller_no_key(stage, expect_page)
        full_pool(stage)
        duplicate_addresses(stage)
        wrong_pool(stage)
        silent_node(stage, expect_page)
        stage.has_api_server = False
        stage.expect("kubernetes-unchecked")
        stage.run("weaveipam allocate --key=k --pool=pods")


class Stage(PodCluster):
    """A cluster as its operator sees it."""

    def run(self, command: str, node: str = "node-1") -> None:
        """Runs a command of kubectl or weaveipam, as a finding has it. It must succeed."""
        program, *words = shlex.split(command)
        if program == "weaveipam":
            ran = forks.run("--socket", self.daemons[node].socket, *words)
            assert 0 == ran.returncode, ran.stderr
        else:
            assert "kubectl" == program
            Kubectl(self.kubeconfig)(*words)

    def expect(self, *kinds: str, words: str = "", everywhere: bool = True) -> dict[str, str]:
        """Waits until a check has exactly these kinds and some words. Returns the details by kind."""

        def matches(ran: subprocess.CompletedProcess[str]) -> bool:
            problems = json.loads(ran.stdout) if ran.stdout else [{"kind": "no daemon"}]
            return sorted(kinds) == sorted(problem["kind"] for problem in problems) and words in ran.stdout

        check = [f"--socket={self.daemons['node-1'].socket}", "check", "-o", "json", *["--all"] * everywhere]
        ran = wait_until(lambda: forks.run(*check), f"check finds {kinds} with {words!r}", accept=matches)
        assert (4 if kinds else 0) == ran.returncode
        return {problem["kind"]: problem["detail"] for problem in json.loads(ran.stdout)}


@pytest.mark.slow
@pytest.mark.root
def test_the_web_ui_gets_no_old_findings(own_api_server: ApiServer, tmp_path: Path) -> None:
    """A page that is opened when a scan is due gets the result of that scan, not of the previous one."""
    with Stage(tmp_path, own_api_server.kubeconfig, 1, POOLS) as stage:
        daemon = stage.daemons["node-1"]
        stage.administer(partial(set_node, name="node-1"))
        daemon.start()
        stage.expect()
        stage.run("kubectl -n kube-system delete secret weaveipam-gossip")
        time.sleep(1)  # the interval between scans with the preset `test`

        problems = daemon.ask("GET", "/v1/cluster/check?cached=true")["problems"]

        assert [problem["kind"] for problem in problems] == ["key-missing"]


def first_command(detail: str) -> str:
    """The first command of a remedy."""
    return detail.split("`")[1]


def no_controller_no_key(stage: Stage, expect_page: ExpectPage) -> None:
    """A Service that waits for the controller is part of that finding."""
    stage.install_controller()
    stage.run("kubectl -n kube-system scale deployment weaveipam-controller --replicas=0")
    stage.run("kubectl -n kube-system delete secret weaveipam-gossip")
    stage.run("kubectl apply -k deploy/services")
    stage.run("kubectl create service loadbalancer web --tcp=80")
    found = stage.expect("controller-down", "key-missing", words="Service default/web has no address")
    assert found == stage.expect("controller-down", "key-missing", everywhere=False)
    wanted = [set(found), set(found), None]  # only the first two daemons export the metric
    wait_until(lambda: [*map(reported, stage.daemons.values())], accept=lambda kinds: kinds == wanted)
    expect_page(*map(first_command, found.values()), "default/web", "2 problems")

    for detail in found.values():
        stage.run(first_command(detail))
    stage.start_controller("node-1")
    stage.expect("service-pending", words="no pool serves this Service")
    daemon = stage.daemons["node-3"]
    daemon.kill()
    (daemon.plan.directory / "data" / "kubernetes-keys").write_text("")
    daemon.start()  # it can get the key only from the Secret
    stage.run("weaveipam pool create lan --range=198.51.100.1-198.51.100.1 --services=local")
    stage.expect()


def full_pool(stage: Stage) -> None:
    """Checks that a Service that waits for a full pool is part of the finding about that pool."""
    stage.run("kubectl create service loadbalancer late --tcp=80")
    stage.expect("service-pending", words="pool lan has no free IPv4 address", everywhere=False)
    assert stage.expect("pool-full", words="default/late")["pool-full"].endswith("of the WeavePool lan.")
    stage.run("weaveipam pool change lan --range=198.51.100.1-198.51.100.9")
    stage.expect()


def duplicate_addresses(stage: Stage) -> None:
    """Checks that only `--all` compares pods and Services with the allocations of all daemons."""
    stage.run("weaveipam claim --key=a 10.32.0.9")
    stage.run("weaveipam claim --key=b 10.32.0.10", "node-2")
    pods = {"one": "10.32.0.9", "two": "10.32.0.9", "fine": "10.32.0.10", "lost": "10.32.0.11"}
    for name, address in {**pods, "other-network": "10.99.0.1"}.items():
        # No daemon on that node reports the pods itself.
        stage.administer(partial(run_pod, name=name, node="other", address=address))
    found = stage.expect("duplicate-ip", "unallocated-ip")
    assert "10.32.0.9 for pod default/one on other, pod default/two on other." in found["duplicate-ip"]
    assert ": 10.32.0.11 of pod default/lost on other. " in found["unallocated-ip"]
    assert "Recreate these pods" in found["unallocated-ip"]
    stage.expect(everywhere=False)
    stage.run("kubectl delete pod two lost")
    stage.expect()


def wrong_pool(stage: Stage) -> None:
    """A daemon with a stored cluster serves with a wrong pool, and the controller's refusal is a finding."""
    daemon = stage.daemons["node-3"]
    daemon.kill()
    typo = "typo=10.244.0.1/16"
    daemon.plan = replace(daemon.plan, pools=(*POOLS, typo))
    daemon.start()
    config = shlex.quote('config.toml=pool = [{name = "typo", ranges = ["10.244.0.1/16"]}]')
    stage.run("kubectl -n kube-system delete configmap weaveipam --ignore-not-found")
    stage.run(f"kubectl -n kube-system create configmap weaveipam --from-literal={config}")
    stage.expect("pools-not-applied", words="10.244.0.1/16")
    assert "pools-invalid" in daemon.log.read_text()
    stage.run("weaveipam allocate --key=served", "node-3")
    stage.run("""kubectl -n kube-system patch configmap weaveipam -p '{"data": {"config.toml": ""}}'""")
    stage.expect()

    place = daemon.plan.place._replace(bind="127.0.0.1:0")
    plan = replace(daemon.plan, name="new", directory=stage.directory / "new", place=place, pools=(typo,))
    with PodDaemon(plan) as new:
        new.start()
        assert 0 != new.wait_for_exit(PATIENCE_S)
    assert "10.244.0.1/16" in new.log.read_text()


def silent_node(stage: Stage, expect_page: ExpectPage) -> None:
    """Checks that the advice for a dead daemon follows its Node and pod, once for both families."""
    stage.administer(lambda client: set_pod(client, "weaveipam", "node-3", NO_IMAGE))
    stage.daemons["node-3"].kill()
    detail = stage.expect("no-answer", words=IMAGE)["no-answer"]
    assert not re.search("taint|delete|remove|Start", detail)
    assert {"owner-away": detail} == stage.expect("owner-away", everywhere=False)
    expect_page(first_command(detail), "1 problem")

    stage.administer(lambda client: set_node(client, "node-3", "Unknown"))
    stage.run(first_command(stage.expect("no-answer", words="First check the console")["no-answer"]))
    stage.expect()  # the controller is about to remove the daemon
    stage.expect(everywhere=False)
    stage.run("weaveipam peer remove node-3")
    stage.expect()


def reported(daemon: PodDaemon) -> set[str] | None:
    """The kinds with findings in the metrics of a daemon; None without that metric."""
    counts = re.findall(r'weaveipam_kubernetes_findings\{kind="(.*)"\} (\d+)', daemon.ask("GET", "/metrics"))
    return {kind for kind, count in counts if int(count)} if counts else None


@contextmanager
def web_ui(stage: Stage) -> Iterator[ExpectPage]:
    """Yields a function that waits until the web UI has some texts. Without Chromium, it does nothing."""
    if not chromium():
        yield lambda *_: None
        return

    async def visit(texts: Sequence[str]) -> None:
        with serving_ui(stage.daemons["node-1"].socket) as address:
            await page.open(address)
            for text in texts:
                await page.wait_content(text)
            await page.open("about:blank")

    with asyncio.Runner() as runner:
        stack = AsyncExitStack()
        page = runner.run(stack.enter_async_context(browsing(stage.directory / "browser")))
        try:
            yield lambda *texts: runner.run(visit(texts))
        finally:
            runner.run(stack.aclose())
