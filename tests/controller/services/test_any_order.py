"""Objects arrive in any order, are restored without their status, and have their metadata stripped."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Mapping
from functools import partial
from pathlib import Path

import pytest

from simulations.testbeds.hosts.processes import Daemon
from support.balancing import ServiceCluster, addresses_of, serving_services
from weaveipam.controller.services.repair_budget import REPAIRS_MAX
from weaveipam.controller.services.service import ADDRESSES, FOREIGN_ADDRESSES, POOLS, SHARING
from weaveipam.kube.client import Object
from weaveipam.kube.service_status import SERVICES, announced_by

Notes = Mapping[str, Mapping[str, str]]

ADDRESS = {"static-1": ADDRESSES[0], "static-2": FOREIGN_ADDRESSES[1]}
SERVICE_NOTES: Notes = {
    **{name: {} for name in ("any-1", "any-2", "any-3", "preallocated")},
    **{name: {key: f"192.0.2.{name[-1]}"} for name, key in ADDRESS.items()},
    **{name: {SHARING[0]: "dns"} for name in ("tcp", "udp")},
    "named": {POOLS: "wan"},
}


def create_pool(cluster: ServiceCluster, name: str) -> None:
    """Creates `lan` or `wan`. Some Services overflow from the first into the second."""
    lan = {
        "ranges": ["192.0.2.1-192.0.2.6"],
        "preallocate": {f"{cluster.namespace}/preallocated": "192.0.2.4"},
    }
    table = lan if name == "lan" else {"ranges": ["192.0.2.101-192.0.2.109"]}
    cluster.daemon.ask("POST", "/v1/pools", {"name": name, "services": "local", **table})


async def arrive(cluster: ServiceCluster, notes: Notes, pools: list[str], chance: random.Random) -> None:
    """Creates Services and pools in a random order. Sometimes the controller restarts."""
    for name in chance.sample([*notes, *pools], len(notes) + len(pools)):
        if name in pools:
            create_pool(cluster, name)
        else:
            await cluster.service(name, notes[name], port=1000 + [*SERVICE_NOTES].index(name))
        await asyncio.sleep(chance.random() / 5)
        if chance.random() < 0.15:
            await cluster.stop()
            cluster.start()


async def assigned(cluster: ServiceCluster) -> dict[str, str]:
    """Waits until each Service has an address that nodes announce, and returns those."""
    items = {
        name: await cluster.until(SERVICES, name, lambda it: bool(announced_by(it))) for name in SERVICE_NOTES
    }
    return {name: ",".join(addresses_of(item)) for name, item in items.items()}


async def read_annotations(cluster: ServiceCluster) -> Notes:
    """The annotations of each Service, once the controller is idle."""
    await cluster.settle()
    return {
        name: (await cluster.item(SERVICES, name))["metadata"].get("annotations", {})
        for name in SERVICE_NOTES
    }


async def strip_until_quiet(cluster: ServiceCluster) -> None:
    """Removes the controller's metadata as an operator does, until the controller gives in."""
    for _ in range(REPAIRS_MAX + 3):
        changed = [
            name for name, notes in (await read_annotations(cluster)).items() if notes != SERVICE_NOTES[name]
        ]
        if not changed:
            return
        for name in changed:
            await cluster.replace(name, SERVICE_NOTES[name])
    pytest.fail("the controller keeps rewriting the metadata")


async def change_modes(cluster: ServiceCluster, chance: random.Random) -> None:
    """Takes `lan` through all modes in a random order, and waits for each in the status of a Service."""
    for mode in chance.sample(["none", "local", "remote", "auto"], 4):
        cluster.daemon.ask("PATCH", "/v1/pools/lan", {"services": mode})
        await cluster.until(SERVICES, "static-1", partial(has_mode, mode))


def has_mode(mode: str, item: Object) -> bool:
    """Whether the only address of a Service has this mode."""
    return [entry.mode for entry in announced_by(item)] == [mode]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(8))
async def test_no_service_loses_its_address(any_kubeconfig: Path, daemon: Daemon, seed: int) -> None:
    """There is no duplicate IP and no changed address, and writes come to rest."""
    chance = random.Random(seed)
    async with serving_services(any_kubeconfig, daemon, f"order-{seed}") as cluster:
        await cluster.service("envoy", type="ClusterIP", externalIPs=["192.0.2.3"])
        await arrive(cluster, SERVICE_NOTES, [], chance)
        for name in chance.sample(["static-1", "static-2", "named"], 2):
            await cluster.give(name, "198.51.100.1")  # another controller was first
        await cluster.settle()
        create_pool(cluster, "lan")
        create_pool(cluster, "wan")
        first = await assigned(cluster)
        assert ["192.0.2.1", "192.0.2.2"] == [first["static-1"], first["static-2"]]
        assert ("192.0.2.4", first["tcp"]) == (first["preallocated"], first["udp"])
        assert len(first) - 1 == len(set(first.values()) - {"192.0.2.3"})

        backup, polling = await read_annotations(cluster), cluster.polling()
        for name in backup:
            await cluster.client.delete(SERVICES, name, cluster.namespace)
        while cluster.keys():
            await polling.pause(cluster.keys())
        for pool in ("lan", "wan"):
            daemon.ask("DELETE", f"/v1/pools/{pool}")
        await cluster.stop()
        cluster.start()
        await arrive(cluster, backup, ["lan", "wan"], chance)
        assert first == await assigned(cluster)

        await change_modes(cluster, chance)
        assert first == await assigned(cluster)

        await strip_until_quiet(cluster)
        assert first == await assigned(cluster)

        # A new leader, which never saw our annotations, still notices changed requests.
        await cluster.stop()
        for name, address in (("static-1", "192.0.2.2"), ("static-2", "192.0.2.1")):
            await cluster.change(SERVICES, name, metadata={"annotations": {ADDRESS[name]: address}})
        cluster.start()
        await cluster.served("static-1", "192.0.2.2")
        await cluster.served("static-2", "192.0.2.1")
        assert {**first, "static-1": "192.0.2.2", "static-2": "192.0.2.1"} == await assigned(cluster)
        assert sorted(set(first.values())) == sorted(cluster.keys().values())
