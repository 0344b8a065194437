"""Failed ADD calls become the finding `requests-refused`."""

from __future__ import annotations

import json

from cni.codes import CniError, Code
from cni.framing import Call
from cni.outcomes import record_add
from weaveipam.daemon.check.refusals import RefusalTracker

CONFIG = {"cniVersion": "1.0.0", "name": "lan", "ipam": {"type": "weaveipam", "pools": ["blue"]}}


def add(container: str) -> Call:
    """An attempt to start the pod shop/web."""
    environ = {"CNI_COMMAND": "ADD", "CNI_CONTAINERID": container, "CNI_IFNAME": "net1", "CNI_PATH": "/bin"}
    environ |= {"CNI_NETNS": "/run/netns/x", "CNI_ARGS": "K8S_POD_NAMESPACE=shop;K8S_POD_NAME=web"}
    return Call(environ, json.dumps(CONFIG).encode())


def test_a_pod_is_one_client_across_its_sandboxes() -> None:
    """A pod counts as one client, so its success with a new container ID ends the finding."""
    now = 0.0
    tracker = RefusalTracker(lambda: now)
    for attempt in range(3):
        now += 15
        record_add(tracker, add(f"c{attempt}"), CniError(Code.BAD_CONFIG, "there is no pool", "create it"))

    (problem,) = tracker.problems()
    assert problem.detail.startswith("Requests for pool blue are being refused (bad-config): 3 so far")
    assert problem.detail.endswith("pod shop/web (net1): there is no pool. Create it.")
    record_add(tracker, add("c3"), None)
    assert tracker.problems() == []
