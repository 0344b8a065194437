"""
`check`, the metrics and the web UI detect problems in Kubernetes, and the suggested remedies work.

Like `test_kubernetes.py`, this file is also the program that runs in a separate network and mount namespace.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import shlex
import shutil
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from simulations.testbeds.apiserver import PROGRAMS, ApiServer, find_programs
from simulations.testbeds.hosts import forks
from simulations.testbeds.installation import MANIFESTS, NAMESPACE, install, install_controller
from support.browser import browsing, chromium
from support.patience import PATIENCE_S
from support.pod_states import IMAGE, NO_IMAGE, run_pod, set_node, set_pod
from support.real_page import serving_ui
from weaveipam.kube.access import ACCOUNT, from_kubeconfig
from weaveipam.kube.client import Client

NODES = {f"node-{number}": f"192.0.2.{number}" for number in (1, 2, 3)}
POOLS = ("--pool=pods=10.32.0.0/16", "--pool=pods6=fd00:32::/112")
NEEDED = (*PROGRAMS, "kubectl")


@pytest.mark.slow
@pytest.mark.root
def test_check_sees_kubernetes(tmp_path: Path) -> None:
    """Each cause gives one finding, with a remedy that fits the state and works."""
    missing = [name for name in NEEDED if not shutil.which(name, path=search_path())]
    if missing or not find_programs(os.environ):
        pytest.skip(f"not in $KUBEBUILDER_ASSETS nor on PATH: {', '.join(missing)}; see `make kubernetes`")
    apart = ("unshare", "--net", "--mount", "--propagation", "private")
    environ = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path), "PATH": search_path()}

    done = subprocess.run([*apart, sys.executable, __file__, str(tmp_path)], check=False, env=environ)

    assert 0 == done.returncode, "see what the program said above"


def search_path() -> str:
    """The search path for programs."""
    return os.pathsep.join(filter(None, (os.environ.get("KUBEBUILDER_ASSETS"), os.environ["PATH"])))


class Stage:
    """Daemons and a controller, with the roles of the manifests."""

    def __init__(self, folder: Path, server: ApiServer) -> None:
        self.folder = folder
        self._server = server
        self._access = from_kubeconfig([server.kubeconfig])
        self._running: dict[str, forks.Forked] = {}
        subprocess.run(["mount", "-t", "tmpfs", "none", "/run"], check=True)  # /var/run is a link to it
        ACCOUNT.mkdir(parents=True)
        (ACCOUNT / "token").write_text(self.administer(install, NODES))
        (ACCOUNT / "namespace").write_text(NAMESPACE)
        shutil.copy(folder / "ca.crt", ACCOUNT)

    def administer(self, act: Callable[..., Awaitable[Any]], *arguments: object) -> Any:
        """The result of a function that takes an administrator's client first."""

        async def run() -> Any:
            async with Client(self._access) as client:
                return await act(client, *arguments)

        return asyncio.run(run())

    def socket(self, name: str = "node-1") -> Path:
        """The socket of a daemon."""
        return self.folder / name / "api.sock"

    def start(self, name: str, *flags: str) -> None:
        """Starts a daemon."""
        place = self.folder / name
        place.mkdir(exist_ok=True)
        port = self._access.server.rpartition(":")[2]
        environ = {**os.environ, "KUBERNETES_SERVICE_HOST": "127.0.0.1", "KUBERNETES_SERVICE_PORT": port}
        command = ["agent", "--kubernetes", f"--name={name}", f"--bind={NODES[name]}:6783", *POOLS]
        command += [f"--data-dir={place}/data", f"--socket={self.socket(name)}", "--preset=test"]
        self._running[name] = forks.start([*command, *flags], place / "log", environ)

    def install_controller(self) -> None:
        """Creates the controller's objects and its kubeconfig."""
        text = self.administer(install_controller, MANIFESTS, self._server.kubeconfig.read_text())
        (self.folder / "controller.kubeconfig").write_text(text)

    def control(self) -> None:
        """Starts the controller."""
        command = ["controller", f"--socket={self.socket()}", f"--namespace={NAMESPACE}"]
        environ = {**os.environ, "KUBECONFIG": str(self.folder / "controller.kubeconfig")}
        self._running["controller"] = forks.start(command, self.folder / "controller.log", environ)

    def kill(self, *names: str) -> None:
        """Kills these processes, or all."""
        for name in names or list(self._running):
            process = self._running.pop(name)
            process.kill()
            process.wait()

    def run(self, command: str) -> None:
        """Runs a command of kubectl or weaveipam, as a finding has it. It must succeed."""
        program, *words = shlex.split(command)
        if program == "weaveipam":
            ran = forks.run("--socket", self.socket(), *words)
            assert 0 == ran.returncode, ran.stderr
        else:
            options = (f"--kubeconfig={self._server.kubeconfig}", f"--cache-dir={self.folder}/cache")
            subprocess.run([program, *options, *words], check=True, stdout=subprocess.DEVNULL)

    def expect(self, *kinds: str, words: str = "", everywhere: bool = True) -> dict[str, str]:
        """Waits until a check has exactly these kinds and some words. Returns the details by kind."""
        until = time.monotonic() + PATIENCE_S
        while True:
            ran = forks.run("--socket", self.socket(), "check", "-o", "json", *["--all"] * everywhere)
            problems = json.loads(ran.stdout) if ran.stdout else [{"kind": "no daemon"}]
            if sorted(kinds) == sorted(problem["kind"] for problem in problems) and words in ran.stdout:
                assert (4 if kinds else 0) == ran.returncode
                return {problem["kind"]: problem["detail"] for problem in problems}
            assert time.monotonic() < until, ran.stdout + ran.stderr
            time.sleep(0.2)


def first_command(detail: str) -> str:
    """The first command of a remedy."""
    return detail.split("`")[1]


def no_controller_no_key(stage: Stage) -> None:
    """A Service that waits for the controller is part of that finding."""
    stage.install_controller()
    stage.run("kubectl -n kube-system scale deployment weaveipam-controller --replicas=0")
    stage.run("kubectl -n kube-system delete secret weaveipam-gossip")
    stage.run("kubectl apply -k deploy/services")
    stage.run("kubectl create service loadbalancer web --tcp=80")
    found = stage.expect("controller-down", "key-missing", words="Service default/web has no address")
    assert found == stage.expect("controller-down", "key-missing", everywhere=False)
    asyncio.run(wait_for_metrics(stage, {"controller-down", "key-missing"}))
    if chromium():
        asyncio.run(wait_for_page(stage, *map(first_command, found.values()), "default/web", "2 problems"))

    for detail in found.values():
        stage.run(first_command(detail))
    stage.control()
    stage.expect("service-pending", words="no pool serves this Service")
    stage.kill("node-3")
    (stage.folder / "node-3" / "data" / "kubernetes-keys").write_text("")
    stage.start("node-3")  # it can get the key only from the Secret
    stage.run("weaveipam pool create lan --range=198.51.100.1-198.51.100.1 --services=local")
    stage.expect()


def full_pool(stage: Stage) -> None:
    """Checks that a Service that waits for a full pool is part of the finding about that pool."""
    stage.run("kubectl create service loadbalancer late --tcp=80")
    stage.expect("service-pending", words="pool lan has no free IPv4 address", everywhere=False)
    stage.expect("pool-full", words="default/late")
    stage.run("weaveipam pool change lan --range=198.51.100.1-198.51.100.9")
    stage.expect()


def duplicate_addresses(stage: Stage) -> None:
    """Checks that only `--all` compares pods and Services with the allocations of all daemons."""
    stage.run("weaveipam claim --key=a 10.32.0.9")
    forks.run("--socket", stage.socket("node-2"), "claim", "--key=b", "10.32.0.10").check_returncode()
    pods = {"one": "10.32.0.9", "two": "10.32.0.9", "fine": "10.32.0.10", "lost": "10.32.0.11"}
    for name, address in {**pods, "other-network": "10.99.0.1"}.items():
        stage.administer(run_pod, name, "other", address)  # no daemon there reports them itself
    found = stage.expect("duplicate-ip", "unallocated-ip")
    assert "10.32.0.9 for pod default/one on other, pod default/two on other." in found["duplicate-ip"]
    assert ": 10.32.0.11 of pod default/lost on other. Recreate" in found["unallocated-ip"]
    stage.expect(everywhere=False)
    stage.run("kubectl delete pod two lost")
    stage.expect()


def wrong_pool(stage: Stage) -> None:
    """A daemon with a stored cluster serves with a wrong pool, and the controller's refusal is a finding."""
    stage.kill("node-3")
    stage.start("node-3", "--pool=typo=10.244.0.1/16")
    config = shlex.quote('config.toml=pool = [{name = "typo", ranges = ["10.244.0.1/16"]}]')
    stage.run("kubectl -n kube-system delete configmap weaveipam --ignore-not-found")
    stage.run(f"kubectl -n kube-system create configmap weaveipam --from-literal={config}")
    stage.expect("pools-not-applied", words="10.244.0.1/16")
    assert "pools-invalid" in (stage.folder / "node-3" / "log").read_text()
    assert 0 == forks.run("--socket", stage.socket("node-3"), "allocate", "--key=served").returncode
    stage.run("""kubectl -n kube-system patch configmap weaveipam -p '{"data": {"config.toml": ""}}'""")
    stage.expect()

    new = ["agent", "--kubernetes", "--pool=typo=10.244.0.1/16", f"--data-dir={stage.folder}/new"]
    new += [f"--socket={stage.folder}/new/api.sock"]
    environ = {**os.environ, "KUBERNETES_SERVICE_HOST": "127.0.0.1"}
    assert 0 != forks.start(new, stage.folder / "new.log", environ).wait(PATIENCE_S)
    assert "10.244.0.1/16" in (stage.folder / "new.log").read_text()


def silent_node(stage: Stage) -> None:
    """Checks that the advice for a dead daemon follows its Node and pod, once for both families."""
    stage.administer(set_pod, "weaveipam", "node-3", NO_IMAGE)
    stage.kill("node-3")
    detail = stage.expect("no-answer", "owner-away", words=IMAGE)["no-answer"]
    assert not re.search("taint|delete|remove|Start", detail)
    assert {"owner-away": detail} == stage.expect("owner-away", everywhere=False)
    if chromium():
        asyncio.run(wait_for_page(stage, first_command(detail), "1 problem"))

    stage.administer(set_node, "node-3", "Unknown")
    stage.run(
        first_command(stage.expect("no-answer", "owner-away", words="First check the console")["no-answer"])
    )
    stage.expect()  # the controller is about to remove the daemon
    stage.expect(everywhere=False)
    stage.run("weaveipam peer remove node-3")
    stage.expect()


async def wait_for_metrics(stage: Stage, kinds: set[str]) -> None:
    """Waits until the first two daemons report these kinds, and the third reports nothing."""
    wanted = {"node-1": kinds, "node-2": kinds, "node-3": None}
    async with asyncio.timeout(PATIENCE_S):
        while wanted != {name: await reported(stage.socket(name)) for name in NODES}:  # noqa: ASYNC110 - scrapes
            await asyncio.sleep(0.2)


async def reported(socket: Path) -> set[str] | None:
    """The kinds with findings in the metrics of a daemon; None without that metric."""
    async with (
        aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(socket))) as session,
        session.get("http://daemon/metrics") as answer,
    ):
        counts = re.findall(r'weaveipam_kubernetes_findings\{kind="(.*)"\} (\d+)', await answer.text())
    return {kind for kind, count in counts if int(count)} if counts else None


async def wait_for_page(stage: Stage, *texts: str) -> None:
    """Waits until the web UI shows some texts."""
    with serving_ui(stage.socket()) as address:
        async with browsing(stage.folder / f"browser-{time.monotonic_ns()}") as page:
            await page.open(address)
            for text in texts:
                await page.wait_text(text)


def main(folder: Path) -> None:
    """Runs the whole test in the namespaces of this process."""
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    for address in NODES.values():
        subprocess.run(["ip", "address", "add", f"{address}/32", "dev", "lo"], check=True)
    with ApiServer(folder) as server:
        stage = Stage(folder, server)
        try:
            for name in NODES:
                stage.administer(set_node, name)
                stage.start(name)
            stage.expect()
            no_controller_no_key(stage)
            full_pool(stage)
            duplicate_addresses(stage)
            wrong_pool(stage)
            silent_node(stage)
            server.stop()
            stage.expect("kubernetes-unchecked")
            stage.run("weaveipam allocate --key=k --pool=pods")
        finally:
            stage.kill()


if __name__ == "__main__":
    main(Path(sys.argv[1]))
