"""The findings of a cluster scan, against a real API server with the RBAC roles of the manifests."""

from __future__ import annotations

import asyncio
import base64
import contextlib
import json
import operator
import re
import socket
from collections.abc import AsyncIterator
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any, cast

import pytest

from ring.ring import Peer
from simulations.testbeds.installation import MANIFESTS, NAMESPACE, apply, install, slice_of
from simulations.testbeds.waiting import async_wait_until
from support.patience import PATIENCE_S
from support.pod_states import CRASHING, CREATING, IMAGE, LONG_AGO, NO_IMAGE, RUNNING, set_node, set_pod
from weaveipam.client.cluster_problems import ClusterProblem
from weaveipam.client.documents import OUTAGE_S
from weaveipam.config.config import load
from weaveipam.config.pools import parse_pool
from weaveipam.controller.pools.config_state import ConfigState
from weaveipam.core.protocol.effects import Report
from weaveipam.core.protocol.findings import without_symptoms
from weaveipam.core.protocol.keyring import UNSEALED, KeyRing
from weaveipam.core.protocol.requests import Ask
from weaveipam.core.protocol.requests.status import MemberView
from weaveipam.core.protocol.values import Endpoint, MemberState
from weaveipam.daemon.keyring import COPY_NAME, KeyringFile, new_key
from weaveipam.daemon.kubernetes.check import controller, nodes, sandboxes, scale_down, services
from weaveipam.daemon.kubernetes.check.checker import Checker
from weaveipam.daemon.kubernetes.check.cluster_scan import UNCHECKED, Members, scan_cluster
from weaveipam.daemon.kubernetes.check.controller import NAME, ControllerState, leads_elsewhere
from weaveipam.daemon.kubernetes.check.nodes import INSPECTED_MAX, NO_POD_S, get_node, read_restarting
from weaveipam.daemon.kubernetes.check.pods import REPLACEMENT_S
from weaveipam.daemon.kubernetes.pod_cache import UNREACHABLE_CAUSES
from weaveipam.daemon.kubernetes.services.outages import AnnouncementState, OutageTimer
from weaveipam.daemon.kubernetes.shared_keys import SharedKeys
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import (
    CONFIG_MAPS,
    DAEMON_SETS,
    DEPLOYMENTS,
    EVENTS,
    LEASES,
    NODES,
    PODS,
    Client,
    Kind,
    NotFoundError,
    Object,
)
from weaveipam.kube.discovery import APPLIED_POOLS, DAEMON_SET, NODE_BINDINGS, OBJECT, SLICES
from weaveipam.kube.keys import SECRET, SECRETS, KeySecret
from weaveipam.kube.migration import LABEL
from weaveipam.kube.node import OUT_OF_SERVICE
from weaveipam.kube.service_classes import CLASSES
from weaveipam.kube.service_messages import NO_POOL_SERVES
from weaveipam.kube.service_status import (
    DEGRADED,
    RECORD,
    SERVICES,
    SETTINGS,
    Announced,
    text_of,
)
from weaveipam.system.tasks import in_background

pytestmark = pytest.mark.slow

ONE = Members(frozenset("a"))


@dataclass(frozen=True)
class Site:
    """An installation whose controller leads."""

    admin: Client
    daemon: Client

    async def scan_cluster(
        self, members: Members = ONE, keys: SharedKeys | None = None
    ) -> list[ClusterProblem]:
        """The findings of a daemon."""
        return await scan_cluster(self.daemon, keys, members, PATIENCE_S)

    async def only(self, kind: str, words: str, members: Members = ONE) -> ClusterProblem:
        """Waits until there is one finding, with these words. The server's cache of pods can lag."""

        def matches(found: list[ClusterProblem]) -> bool:
            return [kind] == [finding.kind for finding in found] and words in found[0].detail

        found: list[ClusterProblem] = await async_wait_until(
            lambda: self.scan_cluster(members), accept=matches
        )
        return found[0]

    async def lease(self, renewed: str | None = None, holder: str = "c") -> None:
        """Writes the Lease. By default it was renewed just now."""
        renewed = renewed or datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
        spec = {"holderIdentity": holder, "renewTime": renewed, "acquireTime": LONG_AGO}
        try:
            await self.admin.patch(LEASES, NAME, {"spec": spec}, NAMESPACE)
        except NotFoundError:
            await self.admin.create(LEASES, {"metadata": {"name": NAME}, "spec": spec}, NAMESPACE)

    async def daemon_set(self) -> Object:
        """The current DaemonSet."""
        return await self.admin.get(DAEMON_SETS, DAEMON_SET, NAMESPACE)

    async def set_arguments(self, *arguments: str) -> None:
        """Sets the arguments of the DaemonSet's container."""
        spec = {"containers": [{"name": "weaveipam", "image": IMAGE, "args": arguments}]}
        await self.admin.patch(DAEMON_SETS, DAEMON_SET, {"spec": {"template": {"spec": spec}}}, NAMESPACE)

    async def service(self, name: str, of_class: str | None = None) -> None:
        """Creates a Service of the type LoadBalancer."""
        spec = {"type": "LoadBalancer", "ports": [{"port": 80}], "loadBalancerClass": of_class}
        await self.admin.create(SERVICES, {"metadata": {"name": name}, "spec": spec}, "default")


@pytest.fixture
async def site(any_kubeconfig: Path) -> AsyncIterator[Site]:
    """Reinstalls the objects, and deletes those of earlier tests."""
    access = from_kubeconfig([any_kubeconfig])
    async with Client(access) as admin:
        for kind, namespace in ((PODS, NAMESPACE), (EVENTS, NAMESPACE), (NODES, None), (SERVICES, "default")):
            for item in (await admin.listing(kind, namespace)).items:
                if item["metadata"]["name"] != "kubernetes":
                    await admin.delete(kind, item["metadata"]["name"], namespace)
        with contextlib.suppress(NotFoundError):
            await admin.delete(CONFIG_MAPS, SETTINGS, NAMESPACE)
        token = await install(admin, {"a": "192.0.2.1"})
        await apply(admin, MANIFESTS / "controller.yaml")
        own = replace(access, certificate=None, key=None, token=token, namespace=NAMESPACE, _tls=None)
        async with Client(own) as daemon:
            made = Site(admin, daemon)
            await made.lease()
            await async_wait_until(made.scan_cluster, accept=operator.not_)  # the server caches roles
            yield made


async def test_a_new_leader_and_an_installation_are_no_problem(site: Site) -> None:
    """A Lease that has been released, or does not exist yet, causes no finding."""
    await site.lease(holder="")
    assert [] == await site.scan_cluster()
    await site.admin.delete(LEASES, NAME, NAMESPACE)
    assert [] == await site.scan_cluster()


async def test_a_wrong_clock_is_no_problem(site: Site) -> None:
    """A Lease that changes has a leader, whatever time it shows."""

    async def renew() -> None:
        for number in range(10**6):
            await site.lease(f"2020-01-01T00:00:00.{number:06}Z")
            await asyncio.sleep(0.1)

    await site.admin.delete(DEPLOYMENTS, NAME, NAMESPACE)
    await site.lease(LONG_AGO)
    async with in_background(renew()):
        assert [] == await site.scan_cluster()


async def test_a_leader_on_another_host_is_seen_by_its_renewals(site: Site) -> None:
    """A daemon that has booted alone learns whether the rest of its cluster is running."""

    async def renew() -> None:
        while True:
            await site.lease(holder="node-1_4f2a")
            await asyncio.sleep(0.1)

    await site.lease(holder="node-1_4f2a")
    assert not await leads_elsewhere(site.daemon, "node-2")
    async with in_background(renew()):
        assert await leads_elsewhere(site.daemon, "node-2")
        assert not await leads_elsewhere(site.daemon, "node-1")


async def test_a_cluster_may_have_no_controller(site: Site) -> None:
    """A missing controller is reported only if it has left a Lease behind, or a Service is waiting for it."""
    await site.admin.delete(DEPLOYMENTS, NAME, NAMESPACE)
    await site.lease(LONG_AGO)
    assert f"delete lease {NAME}" in (await site.only("controller-down", "there is no Deployment")).detail
    await site.admin.delete(LEASES, NAME, NAMESPACE)
    assert [] == await site.scan_cluster()

    await site.admin.create(CONFIG_MAPS, {"metadata": {"name": SETTINGS}}, NAMESPACE)
    await site.service("web")
    assert ("default/web",) == (await site.only("controller-down", "default/web")).services


@pytest.mark.parametrize(
    ("state", "lease", "expected"),
    [
        (None, {}, "`kubectl -n kube-system describe deployment/weaveipam-controller`"),
        (NO_IMAGE, {}, f"cannot pull the image {IMAGE}"),
        (CRASHING, {}, "logs weaveipam-controller-a -c controller`"),
        (RUNNING, {}, "does not renew the Lease"),
        (RUNNING, None, "there is no Lease"),
    ],
)
async def test_the_pods_say_why_no_controller_leads(
    site: Site, state: Object | None, lease: Object | None, expected: str
) -> None:
    """If no controller leads, its pods' status provides the reason, once the Deployment is no longer new."""
    await set_pod(site.admin, NAME, "a", state)
    old = {"metadata": {"creationTimestamp": LONG_AGO}}

    await async_wait_until(
        lambda: controller.explain(site.daemon, old, lease), accept=lambda state: expected in str(state)
    )
    new = await site.admin.get(DEPLOYMENTS, NAME, NAMESPACE)
    assert ControllerState() == await controller.explain(site.daemon, new, lease)


async def test_only_our_services_count(site: Site) -> None:
    """
    Only Services that weaveipam serves are reported as pending.

    The settings determine whether that includes Services without a class. PureLB's class is included while
    Service support is enabled.
    """
    for name, of_class in {
        "own": CLASSES[0],
        "pure": CLASSES[1],
        "other": "example.org/lb",
        "plain": None,
    }.items():
        await site.service(name, of_class)
    await site.service("served", CLASSES[0])
    status = {"loadBalancer": {"ingress": [{"ip": "192.0.2.9"}]}}
    await site.admin.patch(SERVICES, "served", {"status": status}, "default", part="status")

    async def pending() -> list[str]:
        problems = await services.read_problems(site.daemon)
        return [service.name.partition("/")[2] for service in problems.pending]

    assert ("default/own",) == (await site.only("service-pending", "apply -k deploy/services")).services
    await site.admin.create(CONFIG_MAPS, {"metadata": {"name": SETTINGS}}, NAMESPACE)
    assert ["own", "plain", "pure"] == await pending()
    assert [] == await site.scan_cluster(), "the controller has not had time for them"
    await site.admin.patch(CONFIG_MAPS, SETTINGS, {"data": {"without-class": "ignore"}}, NAMESPACE)
    assert ["own", "pure"] == await pending()
    await site.admin.patch(CONFIG_MAPS, SETTINGS, {"data": {"other-classes": "example.org/lb"}}, NAMESPACE)
    assert ["other", "own", "pure"] == await pending()


async def test_several_services_are_degraded(site: Site) -> None:
    """The first degraded Services, by name, get a finding each, and one more finding lists the others."""
    names = [f"web-{number}" for number in range(services.REASONS_MAX + 2)]
    degraded = {"type": DEGRADED, "status": "True", "reason": "Edited", "message": "edited"}
    conditions = [{**degraded, "lastTransitionTime": LONG_AGO}]
    status = {"loadBalancer": {"ingress": [{"ip": "192.0.2.9"}]}, "conditions": conditions}
    for name in reversed(names):
        await site.service(name, CLASSES[0])
        await site.admin.patch(SERVICES, name, {"status": status}, "default", part="status")

    *first, rest = (await services.read_problems(site.daemon)).warnings

    expected = [f"default/{name}" for name in names]
    assert [finding.subject for finding in first] == expected[:-2]
    assert [*rest.services] == expected[-2:]


async def test_services_are_unannounced_without_the_permission_to_watch_them(site: Site) -> None:
    """
    Services are reported as unannounced if the daemon has no permission to watch them.

    This happens when the Services component is removed while Services still have their addresses.
    """
    for name, entry in {
        "web": Announced("192.0.2.9", "local"),
        "bgp": Announced("192.0.2.8", "none"),
    }.items():
        await site.service(name)
        record = {"type": RECORD, "status": "True", "reason": "Assigned", "message": text_of([entry])}
        status = {
            "loadBalancer": {"ingress": [{"ip": entry.address}]},
            "conditions": [{**record, "lastTransitionTime": "2020-01-01T00:00:00Z"}],
        }
        await site.admin.patch(SERVICES, name, {"status": status}, "default", part="status")

    assert await site.scan_cluster() == []
    (finding,) = await scan_cluster(site.daemon, None, ONE, PATIENCE_S, AnnouncementState(is_disabled=True))
    assert (finding.kind, finding.services) == ("service-unannounced", ("default/web",))

    await site.admin.patch(
        SERVICES, "web", json.loads(" ".join(finding.steps).split("'")[1]), "default", part="status"
    )
    assert await scan_cluster(site.daemon, None, ONE, PATIENCE_S, AnnouncementState(is_disabled=True)) == []
    web = await site.admin.get(SERVICES, "web", "default")
    assert web["status"]["loadBalancer"]["ingress"][0]["ip"] == "192.0.2.9"


async def test_a_lost_permission_is_reported(site: Site) -> None:
    """The finding says that addresses are still announced, and how to restore the binding."""
    (finding,) = await scan_cluster(site.daemon, None, ONE, PATIENCE_S, AnnouncementState(is_denied=True))

    assert finding.kind == "services-unwatched"
    assert "weaveipam-announce" in " ".join(finding.steps)


async def test_only_a_lasting_outage_is_reported(site: Site) -> None:
    """A failover is no problem, and the time of an outage starts again after it has ended."""
    entry: Any = {"address": "192.0.2.9", "services": ["default/web"], "why": "no node has the labels a=b"}
    entry["reason"] = "NoNode"
    timer = OutageTimer()
    for now, entries in enumerate(([entry], [], [entry], [entry])):
        timer.update(entries, now)
    assert timer.lasting(OUTAGE_S + 1) == []

    (finding,) = await scan_cluster(
        site.daemon, None, ONE, PATIENCE_S, AnnouncementState(timer.lasting(OUTAGE_S + 2))
    )
    assert finding.detail.startswith("No node announces Service default/web: no node has the labels a=b. Run")


def test_services_with_one_reason_are_one_finding() -> None:
    """Services with the same cause share one finding, so findings are few and omit no Service."""
    full = [services.Pending(f"n/full-{n}", 1, True, "Exhausted", "pool p is full") for n in range(9)]
    odd = [services.Pending(f"n/odd-{n}", 1, True, "InvalidAddress", f"`x{n}` is wrong") for n in range(9)]
    pending = [*full, *odd, services.Pending("n/unseen", 600), services.Pending("n/new", 1)]
    found = list(services.findings(ControllerState(has_leader=True), pending, NAMESPACE))

    assert [9, 1, 1, 1, 1, 5, 1] == [len(finding.services) for finding in found]
    assert not any("`x" in " ".join(finding.steps) for finding in found)
    assert ("n/unseen",) == found[-1].services


@pytest.mark.parametrize("has_leader", [True, False])
@pytest.mark.parametrize("reason", ["", "DaemonsNotReady"])
def test_a_service_is_pending_by_its_own_age(reason: str, *, has_leader: bool) -> None:
    """One leader change or rollout is quiet, but a series of them does not hide a waiting Service."""
    pending = [services.Pending(f"n/{age_s}", age_s, reason=reason) for age_s in (30, 60)]
    (found,) = services.findings(ControllerState(has_leader), pending, NAMESPACE)

    assert ("service-pending", ("n/60",)) == (found.kind, found.services)


def keys_of(ring: KeyRing, folder: Path, reports: list[Report]) -> SharedKeys:
    """The keys of a member."""
    KeyringFile(folder / COPY_NAME).write(ring)
    return SharedKeys(load({"data_dir": str(folder)}, {}, None, host_name="a"), (), reports.append)


async def test_the_key_comes_back(site: Site, tmp_path: Path) -> None:
    """A member restores the key to an empty Secret. A missing, damaged or immutable one needs an operator."""
    ring, reports = KeyRing((new_key(),)), list[Report]()
    keys = keys_of(ring, tmp_path, reports)
    damaged = {"data": {"keyring": base64.b64encode(b"no key").decode()}}
    for content in (damaged, {"immutable": True}, None):
        await site.admin.delete(SECRETS, SECRET, NAMESPACE)
        if content is not None:
            await site.admin.create(SECRETS, {"metadata": {"name": SECRET}, **content}, NAMESPACE)
        (finding,) = await site.scan_cluster(keys=keys)
        assert ("key-missing", content is not None) == (
            finding.kind,
            "delete secret" in " ".join(finding.steps),
        )
    assert [] == await site.scan_cluster(keys=None), "daemons with a key file need no Secret"

    await site.admin.create(SECRETS, {"metadata": {"name": SECRET}}, NAMESPACE)
    assert [] == await site.scan_cluster(keys=keys)
    assert ring == (await KeySecret(site.daemon).read()).ring
    assert ["key-restored"] == [report.event for report in reports]


async def test_a_cluster_may_have_no_key(site: Site, tmp_path: Path) -> None:
    """An empty Secret causes no finding in a cluster that has no encryption key."""
    assert [] == await site.scan_cluster(keys=keys_of(UNSEALED, tmp_path, []))
    assert (await KeySecret(site.daemon).read()).ring is None


async def test_new_nodes_need_the_config_map(site: Site) -> None:
    """A missing ConfigMap is reported, because new nodes need it."""
    await site.admin.delete(CONFIG_MAPS, OBJECT, NAMESPACE)
    await site.only("cluster-object-missing", f"create configmap {OBJECT}")


async def test_a_host_that_runs_is_never_to_be_started_or_removed(site: Site) -> None:
    """The advice for a running host depends on the daemon's pod, and is never to start or remove it."""
    members = Members(frozenset("ab"), ("b",))
    await set_node(site.admin, "b")
    for state, words in (
        (None, "describe daemonset/weaveipam"),
        (CREATING, "Wait a minute"),
        (NO_IMAGE, "rollout undo daemonset/weaveipam"),
        (CRASHING, "logs weaveipam-b -c weaveipam"),
        (RUNNING, "--node b check"),
    ):
        await set_pod(site.admin, DAEMON_SET, "b", state)
        finding = await site.only("no-answer", words, members)
        assert not re.search("taint|delete|remove|Start", finding.detail)


async def test_only_a_replaced_pod_on_a_running_node_has_a_grace_period(site: Site) -> None:
    """A member counts as restarting for a limited time, and not if its pod or its host has failed."""
    cases = {
        "replaced": ("True", CREATING, REPLACEMENT_S - 1),
        "between": ("True", None, 0),
        "overdue": ("True", CREATING, REPLACEMENT_S),
        "podless": ("True", None, NO_POD_S),
        "crashing": ("True", CRASHING, 0),
        "running": ("True", RUNNING, 0),
        "down": ("Unknown", CREATING, 0),
    }
    members = []
    for name, (ready, state, down_s) in cases.items():
        await set_node(site.admin, name, ready)
        await set_pod(site.admin, DAEMON_SET, name, state)
        members.append(
            MemberView(Peer(name, 1), Endpoint(name, 1), MemberState.DEAD, down_s, 0, is_self=False)
        )

    read = partial(read_restarting, site.daemon, members, cases)
    await async_wait_until(read, accept=lambda names: names == {"replaced", "between"})
    alive = [replace(member, state=MemberState.ALIVE, seconds_in_state=3600) for member in members]
    assert await read_restarting(site.daemon, alive, ("replaced", "between")) == {"replaced"}


@pytest.mark.parametrize("count", [1, INSPECTED_MAX])
async def test_a_scale_down_has_a_grace_period(site: Site, count: int) -> None:
    """Members whose Node is being deleted are excused for a while, unlike failed or external hosts."""
    deleted = [f"deleted-{number}" for number in range(count)]
    down_s = dict.fromkeys((*deleted, "tainted", "failed", "outside"), 90.0) | {"late": scale_down.REMOVAL_S}
    members = [
        MemberView(Peer(name, 1), Endpoint(name, 1), MemberState.DEAD, seconds, 0, is_self=False)
        for name, seconds in down_s.items()
    ]
    bindings = "".join(f"{it.peer} uid\n" for it in members if it.peer.name != "outside")
    await site.admin.patch(CONFIG_MAPS, NODE_BINDINGS, {"data": {"bindings": bindings}}, NAMESPACE)
    await set_node(site.admin, "failed", "Unknown")
    taint = {"key": "ToBeDeletedByClusterAutoscaler", "effect": "NoSchedule"}
    await site.admin.create(NODES, {"metadata": {"name": "tainted"}, "spec": {"taints": [taint]}})

    read = partial(scale_down.read_departing, site.daemon, members)
    await async_wait_until(read, accept=lambda names: names == {*deleted, "tainted"})


async def test_an_invalid_token_needs_a_restart(site: Site) -> None:
    """If the API server rejects the pod's token, the advice is to replace the pods."""
    async with Client(replace(site.daemon.access, token="expired")) as client:  # noqa: S106 - no secret
        (finding,) = await scan_cluster(client, None, ONE, PATIENCE_S)

    assert "(401)" in finding.summary
    assert " ".join(finding.steps).startswith(
        "Run `kubectl -n kube-system rollout restart daemonset/weaveipam "
    )


async def test_the_advice_follows_the_node(site: Site) -> None:
    """The advice lists only the remaining steps, and only those that work if no controller is running."""
    members = Members(frozenset("ab"), ("b",))
    await set_node(site.admin, "b", "Unknown")
    await site.only("no-answer", "`kubectl delete node b` or `kubectl taint node b ", members)

    await site.admin.patch(DEPLOYMENTS, NAME, {"spec": {"replicas": 0}}, NAMESPACE)
    await site.lease(holder="")
    silent, down = await site.scan_cluster(members)
    assert ("controller-down", False) == (down.kind, "kubectl" in " ".join(silent.steps))

    await site.admin.patch(NODES, "b", {"spec": {"taints": [{"key": OUT_OF_SERVICE, "effect": "NoExecute"}]}})
    tainted = (await site.scan_cluster(members))[0]
    await site.admin.delete(NODES, "b")
    for finding in (tainted, (await site.scan_cluster(members))[0]):
        assert " ".join(finding.steps).startswith("First check the console")
        assert " ".join(finding.steps).endswith(
            "Only if the host is permanently down, run `weaveipam peer remove b`."
        )


async def test_a_skipped_release_is_named(site: Site) -> None:
    """A member that runs an incompatible release must be upgraded, even if it has no Node."""
    members = Members(frozenset("ab"), incompatible={"b": "0.2.0"})

    finding = await site.only("no-answer", "0.2.0 on b", members)

    assert " ".join(finding.steps).startswith("Upgrade the older daemons")


async def test_many_nodes_with_one_cause_are_one_finding(site: Site) -> None:
    """
    Nodes with the same cause share one finding, and only some of them are read.

    Earlier identities need a different remedy, and pending removals need none.
    """
    names = tuple(f"n{number:02}" for number in range(INSPECTED_MAX + 5))
    gone, earlier = await site.scan_cluster(Members(frozenset(("a", *names)), names, ("a#01",), ("z",)))

    assert (*names, "z") == gone.nodes
    assert names[-1] not in " ".join(gone.steps)
    assert "5 more members" in gone.summary
    assert "`weaveipam peer remove a#01`" in " ".join(earlier.steps)


async def test_a_node_that_never_had_a_daemon(site: Site) -> None:
    """A node that never had a daemon is reported if its host is running and its pod is not just starting."""
    part = slice_of({"a": "192.0.2.1", "new": "192.0.2.2"})
    await site.admin.patch(SLICES[0], part["metadata"]["name"], part, NAMESPACE)
    await set_node(site.admin, "new", "False")
    await set_pod(site.admin, DAEMON_SET, "new", NO_IMAGE)
    assert ("new",) == (await site.only("daemon-missing", IMAGE)).nodes
    await set_pod(site.admin, DAEMON_SET, "new", RUNNING)
    await site.only("daemon-missing", "kubectl weaveipam")

    await set_pod(site.admin, DAEMON_SET, "new", CREATING)
    change = {"status": {"desiredNumberScheduled": 3}}
    await site.admin.patch(DAEMON_SETS, DAEMON_SET, change, NAMESPACE, part="status")
    await site.only("daemon-missing", "no pod for 1 of its nodes")


async def test_a_node_that_the_daemon_set_excludes(site: Site) -> None:
    """A Linux Node without a daemon pod is reported once it is not new, unless it has another pod network."""
    await site.set_arguments("--install-cni")
    for name, system in (("own", "linux"), ("tainted", "linux"), ("windows", "windows")):
        await site.admin.create(NODES, {"metadata": {"name": name, "labels": {"kubernetes.io/os": system}}})
        message = "" if name == "own" else "container runtime network not ready: NetworkReady=false"
        status = {"conditions": [{"type": "Ready", "status": str(not message), "message": message}]}
        await site.admin.patch(NODES, name, {"status": status}, part="status")
    assert [] == await site.scan_cluster()

    (found,) = await nodes.excluded_findings(site.daemon, await site.daemon_set(), ONE.names, new_s=0.0)
    assert ("daemon-missing", ("tainted",)) == (found.kind, found.nodes)


async def test_a_scan_reads_the_daemon_set_once(site: Site) -> None:
    """All checks share one request for the DaemonSet."""
    kinds = []

    class RecordingClient(Client):
        async def get(self, kind: Kind, name: str, namespace: str | None = None) -> Object:
            kinds.append(kind)
            return await super().get(kind, name, namespace)

    async with RecordingClient(site.daemon.access) as client:
        assert [] == await scan_cluster(client, None, ONE, PATIENCE_S)
    assert 1 == kinds.count(DAEMON_SETS)


SETUP = 'Failed to create pod sandbox: rpc error: failed to setup network for sandbox "0a1b": '
NO_PLUGIN = f'{SETUP}plugin type="weaveipam-veth" failed (add): failed to find plugin "weaveipam-veth"'


async def wait_for_sandbox(site: Site, name: str, *events: tuple[str, str], node: str = "a") -> None:
    """Creates a pod without an address, and its kubelet's events, which are one second apart."""
    if await get_node(site.admin, node) is None:
        await set_node(site.admin, node)
    await set_pod(site.admin, name, node, CREATING)
    pod = await site.admin.get(PODS, f"{name}-{node}", NAMESPACE)
    about = {"kind": "Pod", **{key: pod["metadata"][key] for key in ("namespace", "name", "uid")}}
    for second, (reason, message) in enumerate(events):
        times = dict.fromkeys(("firstTimestamp", "lastTimestamp"), f"2020-01-01T00:00:{second:02}Z")
        event = {
            "metadata": {"generateName": name},
            "involvedObject": about,
            "source": {"component": "kubelet"},
        }
        await site.admin.create(EVENTS, {**event, **times, "reason": reason, "message": message}, NAMESPACE)


async def stuck_pods(site: Site, *names: str) -> list[sandboxes.StuckPod]:
    """Waits until exactly these pods are stuck, however new they are. The server's cache of pods can lag."""
    wanted = [f"{NAMESPACE}/{name}-a" for name in names]
    read = partial(sandboxes.read_stuck, site.daemon, await site.daemon_set(), failing_s=0.0)
    return list(await async_wait_until(read, accept=lambda stuck: wanted == [pod.name for pod in stuck]))


async def test_only_pods_that_wait_for_a_network(site: Site) -> None:
    """Pods with the same error share a finding. Those that wait for a volume or an image have none."""
    await site.set_arguments("--install-cni")
    failed = "FailedCreatePodSandBox"
    await wait_for_sandbox(site, "volume", ("FailedMount", "the network plugin of the volume is missing"))
    await wait_for_sandbox(site, "pause", (failed, 'failed to get sandbox image "pause"'))
    await wait_for_sandbox(site, "image", (failed, NO_PLUGIN), ("Pulling", "Pulling image"))
    await wait_for_sandbox(site, "new", (failed, NO_PLUGIN))
    await wait_for_sandbox(site, "rebooted", ("Started", ""), (failed, NO_PLUGIN.replace("0a1b", "2c3d")))
    assert [] == await site.scan_cluster()

    stuck = await stuck_pods(site, "new", "rebooted")
    (found,) = sandboxes.findings(stuck, (), NAMESPACE)
    assert found.summary.endswith(f"on a. The kubelet says: {NO_PLUGIN.removeprefix(SETUP)}.")
    assert "cniBinDir" in " ".join(found.steps)
    crashed = replace(found, kind="no-answer")
    (symptom,) = sandboxes.findings(stuck, [crashed], NAMESPACE)
    assert (sandboxes.POD_STUCK, []) == (symptom.kind, without_symptoms([symptom], [crashed]))


async def test_a_new_or_rebooted_node_has_no_stuck_pods(site: Site) -> None:
    """A missing network counts neither while the node's daemon starts, nor once the Node is Ready."""
    await site.set_arguments("--install-cni")
    await set_node(site.admin, "a", "False")
    no_secret = ("FailedMount", 'secret "later" not found')
    await wait_for_sandbox(site, "early", ("NetworkNotReady", "cni plugin not initialized"), no_secret)
    await wait_for_sandbox(site, "failing", ("FailedCreatePodSandBox", NO_PLUGIN))
    await stuck_pods(site, "early", "failing")

    await set_pod(site.admin, DAEMON_SET, "a", CREATING)
    await stuck_pods(site)
    await set_pod(site.admin, DAEMON_SET, "a", RUNNING)
    await set_node(site.admin, "a")
    await stuck_pods(site, "failing")
    await set_node(site.admin, "a", "Unknown")
    await stuck_pods(site)


@pytest.mark.parametrize(
    ("plugin", "error", "advice"),
    [
        ("istio-cni", 'failed to find plugin "istio-cni" in path [/opt/cni/bin]', "CNI plugin istio-cni,"),
        ("istio-cni", "Unauthorized", "CNI plugin istio-cni,"),
        ("portmap", 'failed to find plugin "portmap"', "rollout restart"),
        ("macvlan", 'failed to find plugin "weaveipam"', "rollout restart"),
        ("macvlan", "the pool is full", "`weaveipam check` on a"),
    ],
)
def test_the_advice_follows_the_failing_plugin(plugin: str, error: str, advice: str) -> None:
    """Another plugin in the chain is blamed for its own errors, but not for ours."""
    message = f'error adding pod to CNI network "weaveipam": plugin type="{plugin}" failed (add): {error}'
    (found,) = sandboxes.findings([sandboxes.StuckPod("n/p", "a", message)], (), NAMESPACE)

    assert advice in " ".join(found.steps)


MULTUS = "Multus: [shop/web/1a2b]: error loading k8s delegates k8s args: "
NO_NAD = (
    f"{MULTUS}TryLoadPodDelegates: error in getting k8s network for pod: GetNetworkDelegates: failed getting "
    "the delegate: getKubernetesDelegate: cannot find a network-attachment-definition (lna) in namespace "
    "(shop): "
)


@pytest.mark.parametrize(
    ("message", "kind"),
    [
        ("pod request rejected: annotation weaveipam.io/pools of pod a/b is x: no pool x", "pod-rejected"),
        ("annotation weaveipam.io/pools of pod a/b is x: pool x is full", "pod-without-network"),
        (f'{NO_NAD}network-attachment-definitions.k8s.cni.cncf.io "lna" not found', "pod-rejected"),
        (f"{NO_NAD}connection refused", "pod-without-network"),
        (f"{MULTUS}parsePodNetworkAnnotation: failed to mac: invalid MAC address", "pod-rejected"),
    ],
)
def test_only_a_pod_that_is_not_to_blame_is_an_outage(message: str, kind: str) -> None:
    """A pod that is rejected for its own manifest has its own kind, and does not hide an outage beside it."""
    stuck = [sandboxes.StuckPod("n/other", "a", NO_PLUGIN), sandboxes.StuckPod("n/p", "a", message)]

    assert [sandboxes.POD_STUCK, kind] == [found.kind for found in sandboxes.findings(stuck, (), NAMESPACE)]


async def test_a_finding_omits_the_configuration_of_multus(site: Site) -> None:
    """A finding ends with the error, although Multus appends its own configuration to the message."""
    await site.set_arguments("--no-pod-network")
    error = 'plugin type="macvlan" failed (add): failed to find plugin "weaveipam"'
    message = (
        f"{SETUP}CmdAdd (shim): CNI request failed with status 400: 'ERRORED: {error}\n"
        """': StdinData: {"name":"multus-cni-network","type":"multus-shim"}"""
    )
    await wait_for_sandbox(site, "new", ("FailedCreatePodSandBox", message))
    (found,) = sandboxes.findings(await stuck_pods(site, "new"), (), NAMESPACE)
    assert found.summary.endswith(f"{error}.")


async def test_an_add_on_ignores_other_networks(site: Site) -> None:
    """Beside another pod network, only the errors that mention weaveipam are reported."""
    await site.set_arguments("--no-pod-network")
    await wait_for_sandbox(site, "other", ("FailedCreatePodSandBox", f'{SETUP}plugin type="flannel" failed'))
    await wait_for_sandbox(site, "ours", ("FailedCreatePodSandBox", NO_PLUGIN))
    await stuck_pods(site, "ours")


async def test_a_missing_right_is_a_finding(site: Site) -> None:
    """A missing RBAC permission, as in an earlier release's roles, is reported, and the other checks run."""
    rules = [{"apiGroups": [""], "resources": ["configmaps"], "resourceNames": [OBJECT], "verbs": ["get"]}]
    await site.admin.delete(CONFIG_MAPS, OBJECT, NAMESPACE)
    await site.admin.patch(
        Kind("roles", "rbac.authorization.k8s.io"), "weaveipam", {"rules": rules}, NAMESPACE
    )
    # The server caches roles.
    found = await async_wait_until(site.scan_cluster, accept=lambda found: found[0].kind == UNCHECKED)

    assert [UNCHECKED, "cluster-object-missing"] == [finding.kind for finding in found]
    assert found[0].steps[0].startswith("Apply the manifests")


async def test_a_server_that_hangs_is_a_finding(any_kubeconfig: Path) -> None:
    """If the API server hangs, the scan ends in time and assumes nothing about unresponsive members."""
    with socket.create_server(("127.0.0.1", 0)) as mute:
        access = replace(
            from_kubeconfig([any_kubeconfig]), server=f"https://127.0.0.1:{mute.getsockname()[1]}"
        )
        async with Client(access, 10 * PATIENCE_S) as client, asyncio.timeout(PATIENCE_S):
            unchecked, silent = await scan_cluster(client, None, Members(frozenset("ab"), ("b",)), 0.2)

    assert (UNCHECKED, True) == (unchecked.kind, "no response within 0.2 s" in unchecked.summary)
    assert not re.search("taint|delete|remove|Start", silent.detail)


async def test_a_migration_counts_the_remaining_nodes_and_pods(site: Site) -> None:
    """During a migration, finished pods and nodes that get no daemon do not count as remaining."""
    members = ONE._replace(pools=(parse_pool({"name": "pods", "ranges": ["10.48.0.0/16"]}),))
    for name, system in (("linux-1", "linux"), ("linux-2", "linux"), ("windows", "windows")):
        await site.admin.create(NODES, {"metadata": {"name": name, "labels": {"kubernetes.io/os": system}}})
    for name, address in (("old", "10.244.0.2"), ("ended", "10.244.0.3"), ("new", "10.48.0.2")):
        await set_pod(site.admin, name, "linux-1", RUNNING)
        status = {
            "podIP": address,
            "podIPs": [{"ip": address}],
            "phase": "Failed" if name == "ended" else "Running",
        }
        await site.admin.patch(PODS, f"{name}-linux-1", {"status": status}, NAMESPACE, part="status")
    assert [] == await site.scan_cluster(members)

    routes = {"name": "routes", "image": IMAGE, "args": ["--migration-labels=file"]}
    pod = {"nodeSelector": {"kubernetes.io/os": "linux"}, "containers": [routes]}
    before = (await site.admin.get(DAEMON_SETS, DAEMON_SET, NAMESPACE))["spec"]["template"]
    await site.admin.patch(DAEMON_SETS, DAEMON_SET, {"spec": {"template": {"spec": pod}}}, NAMESPACE)
    try:
        await site.only(
            "migration-pending", "2 nodes (linux-1, linux-2) and 1 pod (kube-system/old-", members
        )
        for name in ("linux-1", "linux-2"):
            await site.admin.patch(NODES, name, {"metadata": {"labels": {LABEL: "true"}}})
        await site.only("migration-pending", "0 nodes and 1 pod", members)
        await set_pod(site.admin, "old", "linux-1", None)
        assert [] == await site.scan_cluster(members)
    finally:
        await site.admin.patch(DAEMON_SETS, DAEMON_SET, {"spec": {"template": before}}, NAMESPACE)


@pytest.mark.parametrize(
    ("message", "advice"),
    [
        (f'{NO_NAD}network-attachment-definitions.k8s.cni.cncf.io "lna" not found', "Create the Network"),
        (f"{MULTUS}parsePodNetworkAnnotation: invalid MAC address", "Correct the pod's Multus annotation."),
        (f"{MULTUS}GetCNIConfig: err in getCNIConfigFromSpec", "Correct spec.config"),
        ("pod request rejected: annotation weaveipam.io/pools of pod a/b is x", "Correct that annotation."),
        ("pod request rejected: range 10.22.5.0/30 is full (2 of 2 in use)", "Widen the range"),
        (f"weaveipam: no response within 2 s, {UNREACHABLE_CAUSES}", "Start kube-proxy on a."),
    ],
)
def test_a_rejected_pod_gets_the_remedy_for_its_error(message: str, advice: str) -> None:
    """The advice names the one object to create or correct."""
    (found,) = sandboxes.findings([sandboxes.StuckPod("n/p", "a", message)], (), NAMESPACE)

    assert " ".join(found.steps).startswith(advice)


@pytest.mark.parametrize(
    ("reason", "cause", "remedy"),
    [
        ("NoPool", NO_POOL_SERVES, "Create a WeavePool with `services: layer2`. To see why it waits: look"),
        ("NoPool", "the daemons have no pool lna so far", "Did you mean lan? To list the pools: look"),
        ("NoPool", "the daemons have no pool x. Run `reboot` so far", "To list the pools: look"),
        ("AddressNotInPool", "pool lan never allocates 192.0.2.5", "Ask for another address"),
        ("Exhausted", "pool lan has no free IPv4 address", "Add a range, or delete a Service"),
    ],
)
def test_a_pending_service_gets_only_the_remedy_of_its_message(reason: str, cause: str, remedy: str) -> None:
    """The controller's remedy is the advice, and text from the Service's annotations is not."""
    pending = [services.Pending("n/web", 1, True, reason, f"{cause}. {remedy}")]

    (found,) = services.findings(ControllerState(has_leader=True), pending, NAMESPACE)

    assert (found.summary, *found.steps) == (f"Service n/web has no address: {cause}.", f"{remedy}.")


@pytest.mark.parametrize(
    ("reason", "message", "advice"),
    [
        ("NoPool", f"{NO_POOL_SERVES}, and there is no group default", "Create a WeavePool"),
        ("AddressInUse", "Service a/b has 192.0.2.5", "Request another address."),
        ("AddressInUse", "192.0.2.5 is used by x. Run `reboot`", "Request another address."),
        ("ManagerRefused", "the manager says: No. Go away", "Repair the address manager"),
    ],
)
def test_a_message_without_a_remedy_gets_one_for_its_reason(reason: str, message: str, advice: str) -> None:
    """The advice says what to change, instead of listing the Service, its pool and its group."""
    pending = [services.Pending("n/web", 1, True, reason, message)]

    (found,) = services.findings(ControllerState(has_leader=True), pending, NAMESPACE)

    assert message in found.summary
    assert " ".join(found.steps).startswith(advice)


async def test_a_daemon_reads_the_configured_pools(site: Site) -> None:
    """A daemon may read the pools that the controller has applied, which are unknown until it has run."""
    checker = Checker(site.daemon, None, cast("Ask", None), AnnouncementState)
    assert await checker.read_configured_pools() is None

    state = await ConfigState.read(site.admin, NAMESPACE)
    state.is_known, state.applied = True, {"lan": {"name": "lan", "ranges": ["192.0.2.0/28"]}}
    await state.write()
    try:
        assert await async_wait_until(checker.read_configured_pools) == ["lan"]
    finally:
        await site.admin.delete(CONFIG_MAPS, APPLIED_POOLS, NAMESPACE)
