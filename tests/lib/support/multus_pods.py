"""Pods with secondary interfaces, on two real kubelets with the real Multus."""

from __future__ import annotations

import json

from simulations.testbeds.kubernetes import observe, workload
from support.kubernetes_page import User

NETWORKS, STATUS = "k8s.v1.cni.cncf.io/networks", "k8s.v1.cni.cncf.io/network-status"


def running(user: User) -> dict[str, list[str]]:
    """The secondary addresses that Multus reports for each Ready pod, except the pods of Jobs."""
    return {
        pod["metadata"]["name"]: [
            address
            for network in json.loads(pod["metadata"]["annotations"][STATUS])[1:]
            for address in network["ips"]
        ]
        for pod in observe.objects(user.cluster, "pods", "--selector=!job-name")
        if pod["metadata"]["namespace"] == "default" and observe.is_true(pod, "Ready")
    }


def create_pods(user: User, networks: str, *names: str) -> None:
    """Creates idle pods on alternating nodes, without waiting for them."""
    pods = [workload.idle_pod(name, f"node-{index % 2 + 1}") for index, name in enumerate(names)]
    for pod in pods:
        pod["metadata"]["annotations"] = {NETWORKS: networks}
        pod["spec"]["terminationGracePeriodSeconds"] = 1  # so that `kubectl delete` waits for DEL
    workload.apply(user.cluster, pods)


def ping(user: User, pod: str, addresses: list[str]) -> None:
    """Checks that a pod reaches these addresses."""
    user.run("\n".join(f"kubectl exec {pod} -- ping -c1 -W5 {address}" for address in addresses))
