"""The page through `kubectl port-forward`, with the commands of docs/monitoring.md."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from simulations.testbeds.kubernetes.cluster import Cluster
from simulations.testbeds.kubernetes.programs import program

ROOT = Path(__file__).resolve().parents[4]
BROWSER = """
import sys, urllib.parse, urllib.request
for host in "localhost", "127.0.0.1":
    browser = urllib.request.build_opener(urllib.request.HTTPCookieProcessor())
    form = urllib.parse.urlencode({"token": sys.argv[1]}).encode()
    page = browser.open(f"http://{host}:8480/sign-in", form).read().decode()
    print("ui/main.js" in page, browser.open(f"http://{host}:8480/v1/members").read().decode())
"""
"""Signs in as a browser does, and reads the page and what it asks for."""


@contextmanager
def forwarding(cluster: Cluster) -> Iterator[str]:
    """Runs the commands of the manual, and yields the token while the port is forwarded."""
    (commands,) = re.findall(r"```sh\n(pod=.*?)```", (ROOT / "docs" / "monitoring.md").read_text(), re.DOTALL)
    environ = os.environ | {"PATH": f"{cluster.layout.directory}:{os.environ['PATH']}"}
    with subprocess.Popen(
        ["bash", "-euc", commands], env=environ, stdout=subprocess.PIPE, text=True, start_new_session=True
    ) as process:
        assert process.stdout is not None
        try:
            token = process.stdout.readline().strip()
            assert "Forwarding from 127.0.0.1:8480" in process.stdout.readline()
            yield token
        finally:
            os.killpg(process.pid, signal.SIGTERM)


@pytest.mark.slow
@pytest.mark.cluster
@pytest.mark.root
@pytest.mark.timeout(600)
@pytest.mark.skipif(not (ROOT / "deploy" / "kubernetes").exists(), reason="the manifests are not here")
@pytest.mark.usefixtures("kubernetes_machine")
def test_the_page_through_a_forwarded_port() -> None:
    """A browser signs in with the token of the pod, and sees the members."""
    cluster = Cluster("test-page")
    try:
        cluster.start(1, lambda _: None, with_image=True)
        for command in (
            ["apply", "-k", str(ROOT / "deploy" / "kubernetes")],
            ["--namespace=kube-system", "rollout", "status", "daemonset/weaveipam", "--timeout=5m"],
        ):
            done = cluster.control.kubectl(command)
            assert done.returncode == 0, done.stderr
        with forwarding(cluster) as token:
            apart = (program("nsenter"), f"--net={cluster.network.control}")
            seen = subprocess.run(
                [*apart, sys.executable, "-c", BROWSER, token], check=True, capture_output=True, text=True
            )
    finally:
        cluster.stop()

    assert len(re.findall('^True .*"node-1"', seen.stdout, re.MULTILINE)) == 2, seen.stdout
