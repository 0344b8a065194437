"""`kubectl weaveipam take-over`, with a real API server, controller and daemon."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import pytest

from simulations.testbeds.hosts.processes import Daemon
from support.balancing import addresses_of, serving_services
from support.kubernetes_page import ROOT, sections
from support.plugin_user import plugin_user
from weaveipam.kube.client import NODES, Object
from weaveipam.kube.service_status import ASSIGNED, FOREIGN_STATUS, SERVICES
from weaveipam.kubectl.invocation import note
from weaveipam.kubectl.take_over_plan import KUBE_VIP_CLASS, TakeOverPlanner

NODE, CLEANUP = "198.51.100.1", "service.kubernetes.io/load-balancer-cleanup"
POOL = {"ranges": ["192.0.2.1-192.0.2.4"], "excluded": ["192.0.2.0/31"], "reserved": ["192.0.2.4"]}
PLANNER = TakeOverPlanner([{**POOL, "gateways": [], "disabled": False}], {""}, {NODE}, may_renumber=False)


def service(name: str, address: str, reason: str = FOREIGN_STATUS, **spec: object) -> Object:
    """A Service with the controller's verdict."""
    conditions = [{"type": ASSIGNED, "reason": reason}] if reason else []
    return {
        "metadata": {"namespace": "shop", "name": name},
        "spec": {"ipFamilies": ["IPv4"], **spec},
        "status": {"loadBalancer": {"ingress": [{"ip": address}]}, "conditions": conditions},
    }


@pytest.mark.parametrize(
    ("item", "why"),
    [
        (service("web", "203.0.113.1"), "--renumber"),
        (service("web", NODE, loadBalancerIP="203.0.113.1"), "requests 203.0.113.1"),
        (service("web", NODE, loadBalancerClass=KUBE_VIP_CLASS), "other-classes"),
        (service("web", NODE, reason=""), "controller"),
    ],
)
def test_a_service_that_would_go_down_blocks_the_command(item: Object, why: str) -> None:
    """A Service that would lose a virtual IP, or get no address, is reported with the remedy."""
    step = PLANNER.plan(item)
    assert step.is_blocked
    assert why in step.text


def test_the_control_planes_address_is_not_recommended_for_a_pool() -> None:
    """A Service on the virtual IP of the API server is told to move, and does so with `--renumber`."""
    planner, item = PLANNER._replace(control_plane_addresses={"203.0.113.1"}), service("web", "203.0.113.1")
    assert "must not be in a pool" in planner.plan(item).text
    assert planner._replace(may_renumber=True).plan(item).renumbers


def test_control_characters_are_escaped(capsys: pytest.CaptureFixture[str]) -> None:
    """A tenant's request cannot control the administrator's terminal."""
    note(PLANNER.plan(service("web", NODE, loadBalancerIP="\x1b[2J")).text)
    assert r"requests \x1b[2J" in capsys.readouterr().err


def test_services_that_compete_for_addresses() -> None:
    """A pool that is too small and an address that is shared without a key are found in advance."""
    services = [
        *(service(name, NODE) for name in "ab"),
        *(service(name, "192.0.2.2", "Assigned") for name in "cd"),
    ]
    steps = [PLANNER.plan(item) for item in services]
    (shortage,), (conflict,) = PLANNER.find_shortages(steps, services), PLANNER.find_conflicts(steps)
    assert "1 of the 2 IPv4" in shortage
    assert "shop/c, shop/d share 192.0.2.2" in conflict
    for item in services:
        item["metadata"]["annotations"] = {"weaveipam.io/allow-shared-ip": addresses_of(item)[0]}
    assert [] == [*PLANNER.find_shortages(steps, services), *PLANNER.find_conflicts(steps)]


@pytest.mark.nightly
@pytest.mark.timeout(400)
async def test_the_command_of_the_guide(any_kubeconfig: Path, daemon: Daemon, tmp_path: Path) -> None:
    """The command refuses or undoes an outage, and then changes only node IPs and old finalizers."""
    (command,) = sections(ROOT / "docs/kubernetes/k3s.md")["Move the existing Services"]
    user = plugin_user(any_kubeconfig, tmp_path, {"k3s": daemon})

    async def run(line: str, *, fails: bool = False) -> str:
        return await asyncio.to_thread(user.run, line, fails=fails)

    def node(*flags: str) -> Object:
        metadata = {"name": "k3s", "annotations": {"k3s.io/node-args": json.dumps(["server", *flags])}}
        return {"metadata": metadata, "status": {"addresses": [{"type": "InternalIP", "address": NODE}]}}

    async with serving_services(any_kubeconfig, daemon, "old") as cluster:
        await cluster.client.create(NODES, node())
        for name, address in (("traefik", NODE), ("vip", "192.0.2.9"), ("deleted", NODE)):
            finalizers = [CLEANUP] if name == "deleted" else [CLEANUP, "example.com/backup"]
            await cluster.make(
                SERVICES, name, {"type": "LoadBalancer", "ports": [{"port": 80}]}, finalizers=finalizers
            )
            status = {"status": {"loadBalancer": {"ingress": [{"ip": address}]}}}
            await cluster.client.patch(SERVICES, name, status, "old", part="status")
            await cluster.waits(name, FOREIGN_STATUS)
        await cluster.client.delete(SERVICES, "deleted", "old")
        await cluster.until(SERVICES, "deleted", lambda item: "conditions" not in item["status"])
        before = await cluster.items(SERVICES)
        refusal = await run(command, fails=True)
        assert all(text in refusal for text in ("0 of the 1", "lose 192.0.2.9", "--disable=servicelb")), (
            refusal
        )
        assert before == await cluster.items(SERVICES)

        await cluster.client.patch(NODES, "k3s", node("--disable", "servicelb"))
        await run(
            "kubectl weaveipam pool create lan --range 192.0.2.9-192.0.2.10 --services layer2 "
            "--service-selector a=b"
        )
        await cluster.served("vip", "192.0.2.9")
        before = await cluster.items(SERVICES)
        assert "old/traefik gets a new address" in await run(f"{command.strip()} --dry-run")
        assert before == await cluster.items(SERVICES)
        assert "restored: no pool serves" in await run(f"{command.strip()} old/traefik", fails=True)
        assert [NODE] == addresses_of(await cluster.waits("traefik", FOREIGN_STATUS))

        await cluster.change(SERVICES, "traefik", metadata={"labels": {"a": "b"}})
        output = await run(f"{command.strip()} 2>&1")
        assert "old/traefik now has 192.0.2.10" in output
        assert "reach old/traefik, because the daemon runs without --kubernetes" in output
        assert "old/traefik keeps 192.0.2.10\nold/vip keeps 192.0.2.9\n" == await run(command)
        for item in await cluster.items(SERVICES):
            assert ["example.com/backup"] == item["metadata"]["finalizers"]
            await cluster.change(SERVICES, item["metadata"]["name"], metadata={"finalizers": None})
