"""The web UI and the other commands of `kubectl weaveipam`, on a real kubelet."""

from __future__ import annotations

import json
import re
import subprocess
import sys
import tarfile
from pathlib import Path

import pytest

from simulations.testbeds.kubernetes.cluster import Cluster
from simulations.testbeds.kubernetes.programs import program
from support.kubernetes_page import User

ROOT = Path(__file__).resolve().parents[3]
BROWSER = """
import sys, urllib.parse, urllib.request
site, _, token = sys.argv[1].partition("#token=")
browser = urllib.request.build_opener(urllib.request.HTTPCookieProcessor())
page = browser.open(f"{site}sign-in", urllib.parse.urlencode({"token": token}).encode()).read().decode()
print("ui/main.js" in page, browser.open(f"{site}v1/members").read().decode())
"""
"""Signs in as a browser does, and reads the page and what it asks for."""
UI_PROCESSES = "grep -la 'weaveipam.ui.$' /proc/[0-9]*/cmdline"


def files_stay_on_the_workstation(user: User) -> None:
    """A backup restores a released address, binary output is intact, and the exit status is passed on."""
    user.run("kubectl weaveipam allocate --key vm --durable; kubectl weaveipam backup ipam.json")
    for restore in ("restore ipam.json", "restore - < ipam.json"):
        user.run("kubectl weaveipam --node node-1 release --key vm")
        restored = json.loads(user.run(f"kubectl weaveipam backup {restore} -o json"))
        assert 1 == restored["allocations"]["restored"]
    user.run("kubectl weaveipam support-bundle; kubectl weaveipam support-bundle - > piped.tar.gz")
    for bundle in (*user.checkout.glob("weaveipam-node-1-*.tar.gz"), user.checkout / "piped.tar.gz"):
        with tarfile.open(bundle) as archive:
            assert any("status" in name for name in archive.getnames())
    commands = ("status --bad", "--node nowhere status", "--context none status", "--kubeconfig none status")
    statuses = user.run("".join(f"kubectl weaveipam {command} || echo $?\n" for command in commands))
    assert ["2", "3", "3", "3"] == statuses.split()


def the_web_ui_opens(user: User) -> None:
    """A browser signs in with the printed address, and the server in the pod ends with the plugin."""
    command = [str(user.cluster.layout.directory / "kubectl"), "weaveipam", "ui"]
    environ = {"PATH": user.environ["PATH"]}  # without a display
    with subprocess.Popen(command, env=environ, stdout=subprocess.PIPE, text=True) as plugin:
        assert plugin.stdout is not None
        try:
            url = plugin.stdout.readline().strip()
            apart = (program("nsenter"), f"--net={user.cluster.network.control}")
            seen = subprocess.check_output([*apart, sys.executable, "-c", BROWSER, url], text=True)
            user.run(f'node 1 sh -c "{UI_PROCESSES}" | grep .')
        finally:
            plugin.terminate()
    assert re.match('True .*"node-1"', seen), seen
    user.repeat(f'! node 1 sh -c "{UI_PROCESSES}" | grep .')


@pytest.mark.slow
@pytest.mark.cluster
@pytest.mark.root
@pytest.mark.timeout(600)
@pytest.mark.skipif(not (ROOT / "deploy" / "kubernetes").exists(), reason="the manifests are not here")
@pytest.mark.usefixtures("kubernetes_machine")
def test_the_kubectl_plugin(tmp_path: Path) -> None:
    """The `kubectl weaveipam` plugin works through the real kubectl."""
    cluster = Cluster("test-page")
    try:
        cluster.start(1, lambda _: None, with_image=True)
        for command in (
            ["apply", "-k", str(ROOT / "deploy" / "kubernetes")],
            ["--namespace=kube-system", "rollout", "status", "daemonset/weaveipam", "--timeout=5m"],
        ):
            done = cluster.control.kubectl(command)
            assert done.returncode == 0, done.stderr
        user = User(cluster, tmp_path)
        files_stay_on_the_workstation(user)
        the_web_ui_opens(user)
    finally:
        cluster.stop()
