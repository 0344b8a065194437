"""Which addresses of pods and Services count as in use."""

from __future__ import annotations

import json

import pytest

from ring.address import format_address
from weaveipam.daemon.kubernetes.check.address_comparison import is_duplicate
from weaveipam.daemon.kubernetes.check.address_users import uses_of_pod, uses_of_service
from weaveipam.kube.client import Object
from weaveipam.kube.pod_addresses import NETWORK_STATUS
from weaveipam.kube.service_status import INHERITED, RECORD


def pod(name: str = "web", about: Object | None = None, status: Object | None = None) -> Object:
    """A running pod, with some changes."""
    return {
        "metadata": {"namespace": "shop", "name": name, **(about or {})},
        "spec": {"nodeName": "n1"},
        "status": {"phase": "Running", "podIPs": [{"ip": "10.32.0.1"}], **(status or {})},
    }


def service(name: str, annotations: Object) -> Object:
    """A Service with an address and a host name."""
    return {
        "metadata": {"namespace": "shop", "name": name, "annotations": annotations},
        "spec": {"type": "LoadBalancer"},
        "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}, {"hostname": "example.org"}]}},
    }


def test_each_address_of_a_pod_counts_once() -> None:
    """Each pod address counts once, although Multus also lists the primary address."""
    interfaces = [{"name": "pods", "ips": ["10.32.0.1"]}, {"name": "shop/vlan", "ips": ["fd00::1"]}]

    uses = uses_of_pod(pod(about={"annotations": {NETWORK_STATUS: json.dumps(interfaces)}}))

    found = [(format_address(use.family, use.address), use.nad) for use in uses]
    assert [("10.32.0.1", ""), ("fd00::1", "shop/vlan")] == found


@pytest.mark.parametrize(
    "item",
    [
        pod(status={"phase": "Pending"}),
        pod(status={"phase": "Succeeded"}),
        pod(about={"deletionTimestamp": "2026-01-01T00:00:00Z"}),
        pod(status={"containerStatuses": [{"state": {"terminated": {"exitCode": 0}}}]}),
        pod(status={"conditions": [{"type": "PodReadyToStartContainers", "status": "False"}]}),
    ],
)
def test_pods_that_start_or_end_are_ignored(item: Object) -> None:
    """Starting and terminating pods are ignored, because their status can show a reassigned address."""
    assert [] == uses_of_pod(item)


def test_a_pod_in_a_crash_loop_keeps_its_address() -> None:
    """Its sandbox stays while its containers restart, so the page for its duplicate IP must stay too."""
    conditions = [{"type": "PodReadyToStartContainers", "status": "True"}]
    item = pod(status={"containerStatuses": [{"state": {"terminated": {}}}], "conditions": conditions})
    item["spec"]["restartPolicy"] = "Always"

    assert len(uses_of_pod(item)) == 1


def test_the_pods_of_a_migrating_vm_are_one_user() -> None:
    """The source and target pods of a migrating VM count as one user, and other pods as separate users."""
    about = {"annotations": {"kubevirt.io/domain": "db"}}
    items = (pod("source", about), pod("target", about), pod("web"))

    source, target, web = (use.user for item in items for use in uses_of_pod(item))

    assert source == target != web


def test_services_with_one_sharing_key_are_one_user() -> None:
    """Services with the same sharing key count as one user, also with other load balancers' annotations."""
    keys = {"a": {"weaveipam.io/allow-shared-ip": "k"}, "b": {"metallb.io/allow-shared-ip": "k"}, "c": {}}

    a, b, c = (use.user for name, key in keys.items() for use in uses_of_service(service(name, key)))

    assert a == b != c


def test_services_may_share_an_address_from_purelb_without_a_key() -> None:
    """An address is no duplicate if the controller has recorded it as inherited for all its Services."""
    items = [service(name, {}) for name in "abc"]
    for item, reason in zip(items, (INHERITED, INHERITED, "Assigned"), strict=True):
        item["status"]["conditions"] = [{"type": RECORD, "reason": reason}]

    uses = [use for item in items for use in uses_of_service(item)]

    assert (is_duplicate(uses[:2]), is_duplicate(uses)) == (False, True)
