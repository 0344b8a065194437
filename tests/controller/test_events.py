"""Events that operators see with `kubectl describe`, on a real API server."""

from __future__ import annotations

import pytest

from simulations.testbeds.apiserver import ApiServer
from weaveipam.controller.events import EventRecorder
from weaveipam.controller.log import Log
from weaveipam.core.protocol.effects import Report
from weaveipam.kube.access import from_kubeconfig
from weaveipam.kube.client import CONFIG_MAPS, DAEMON_SETS, EVENTS, Client, Kind
from weaveipam.kube.events import Event
from weaveipam.system.clock import Clock

MAP = Kind("configmaps", name="ConfigMap")
FINDING = Event("RemovalWaits", "for n2")


@pytest.mark.slow
async def test_a_finding_is_one_event(api_server: ApiServer) -> None:
    """
    A repeated finding counts up its event, unless the same controller has just written it.

    Without the DaemonSet there is no event.
    """
    reports: list[Report] = []
    log = Log(reports.append)
    labels = {"app": "weaveipam"}
    pod = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "weaveipam", "image": "none"}]}}
    spec = {"selector": {"matchLabels": labels}, "template": pod}
    async with Client(from_kubeconfig([api_server.kubeconfig])) as client:
        await EventRecorder(client, "default", "first", log, Clock()).record_for_nodes(FINDING)
        assert ["nodes", "api-server-failed"] == [report.event for report in reports]

        await client.create(DAEMON_SETS, {"metadata": {"name": "weaveipam"}, "spec": spec}, "default")
        for name in ("first", "second", "third"):
            recorder = EventRecorder(client, "default", name, log, Clock())
            await recorder.record_for_nodes(FINDING)
            await recorder.record_for_nodes(FINDING)
        events = [
            event
            for event in (await client.listing(EVENTS, "default")).items
            if event["involvedObject"]["kind"] == "DaemonSet"  # other tests use the same server
        ]
        await client.delete(DAEMON_SETS, "weaveipam", "default")

    assert [("for n2", 3)] == [(event["message"], event["count"]) for event in events]
    assert ["nodes", "nodes", "nodes"] == [report.event for report in reports[2:]]


@pytest.mark.slow
async def test_objects_of_all_kinds_have_events(api_server: ApiServer) -> None:
    """The API server accepts events of objects with and without a namespace."""
    reports: list[Report] = []
    space = Kind("namespaces", name="Namespace")
    async with Client(from_kubeconfig([api_server.kubeconfig])) as client:
        recorder = EventRecorder(client, "default", "first", Log(reports.append), Clock())
        subjects = [
            (space, await client.get(space, "default")),
            (MAP, await client.create(CONFIG_MAPS, {"metadata": {"name": "told"}}, "kube-system")),
        ]
        for kind, subject in subjects:
            await recorder.record(kind, subject, FINDING)
        found = [
            event["involvedObject"]["name"]
            for namespace in ("default", "kube-system")
            for event in (await client.listing(EVENTS, namespace)).items
            if event["involvedObject"]["uid"] in {subject["metadata"]["uid"] for _, subject in subjects}
        ]
        await client.delete(CONFIG_MAPS, "told", "kube-system")

    assert ["default", "told"] == found
    assert ["Namespace default", "ConfigMap told"] == [dict(report.fields)["object"] for report in reports]
