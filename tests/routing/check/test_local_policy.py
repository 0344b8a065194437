"""The finding about a missing pod CIDR is read from the rules of the real kube-proxy."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from simulations.testbeds.apiserver import PROGRAMS, ApiServer
from simulations.testbeds.hosts.place import within
from simulations.testbeds.hosts.segments import Segments
from simulations.testbeds.kubernetes.programs import find, program
from simulations.testbeds.waiting import wait_until
from support.management import Kubectl
from weaveipam.routing.check.kube_proxy import is_running
from weaveipam.routing.check.local_policy import local_policy_findings

pytestmark = [
    pytest.mark.root,
    pytest.mark.skipif(
        not (
            all(map(find, ("kube-proxy", "kubectl", *PROGRAMS)))
            and all(map(shutil.which, ("nft", "iptables")))
        ),
        reason="needs nft, iptables, kube-proxy and an API server; see `make kubernetes`",
    ),
]

NODE = """
apiVersion: v1
kind: Node
metadata: {name: a}
status: {addresses: [{type: InternalIP, address: 192.0.2.1}]}
"""
SERVICE = """
apiVersion: v1
kind: Service
metadata: {{name: {name}}}
spec: {{type: LoadBalancer, externalTrafficPolicy: {policy}, ports: [{{name: http, port: 80}}]}}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {{name: {name}, labels: {{kubernetes.io/service-name: {name}}}}}
addressType: IPv4
ports: [{{name: http, port: 80}}]
endpoints: [{{addresses: [10.32.0.9], nodeName: {node}}}]
"""
SERVICES = (("far", "Local", "b"), ("near", "Local", "a"), ("plain", "Cluster", "b"))


def findings_with_proxy(kubeconfig: Path, *flags: str) -> list[str]:
    """The findings once a kube-proxy with these flags has written its rules."""
    log = kubeconfig.with_name("kube-proxy.log")
    command = [program("kube-proxy"), f"--kubeconfig={kubeconfig}", "--hostname-override=a", "--v=2", *flags]
    with (
        log.open("w") as file,
        subprocess.Popen([*command, "--conntrack-max-per-core=0"], stderr=file) as proxy,
    ):
        try:
            wait_until(
                log.read_text, accept=lambda text: 'proxyrules complete" ipfamily="ipv4"' in text.lower()
            )
            return [report.detail for report in local_policy_findings([4, 6])]
        finally:
            proxy.kill()
            wait_until(lambda: not is_running())  # a child that it has just forked keeps the port open


@pytest.mark.parametrize(
    "mode",
    [pytest.param("iptables", marks=pytest.mark.slow), pytest.param("nftables", marks=pytest.mark.nightly)],
)
def test_only_dropped_services_are_reported(segments: Segments, tmp_path: Path, mode: str) -> None:
    """Only a `Local` Service without an endpoint here is reported, while kube-proxy runs without a CIDR."""

    def check() -> None:
        with ApiServer(tmp_path) as server:
            kubectl = Kubectl(server.kubeconfig)
            texts = (SERVICE.format(name=name, policy=policy, node=node) for name, policy, node in SERVICES)
            kubectl("create", "--validate=false", "-f-", typed="---".join([NODE, *texts]))
            for number, (name, *_) in enumerate(SERVICES, 200):
                status = f"status: {{loadBalancer: {{ingress: [ip: 192.0.2.{number}]}}}}"
                kubectl("patch", "service", name, "--subresource=status", "--patch", status)
            proxy = (server.kubeconfig, f"--proxy-mode={mode}")

            (why,) = findings_with_proxy(*proxy)
            assert "cannot reach default/far at" in why
            assert [] == [*local_policy_findings([4])]
            assert [] == findings_with_proxy(*proxy, "--cluster-cidr=10.32.0.0/13")
            assert [] == findings_with_proxy(*proxy, "--cluster-cidr=10.32.0.0/13", "--masquerade-all")

    within(segments.add("a", 0, 1), check)
