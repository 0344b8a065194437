"""Random edits of NetworkAttachmentDefinitions (NADs), Service pools and pods, compared with a model."""

from __future__ import annotations

import asyncio
import json
import random
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import count
from pathlib import Path
from typing import NamedTuple

import pytest

from ring.address import parse_range
from simulations.testbeds.hosts.processes import Daemon
from support.attachments import Site, running, split
from support.symptoms import check_later
from weaveipam.controller.pools.deletion import POOLS
from weaveipam.kube.client import NAMESPACES, PODS, ConflictError, NotFoundError
from weaveipam.kube.pod_addresses import NETWORK_STATUS

ROUNDS, STEPS = 3, 30
PREFIX, LAST = "192.168.7.", 30
"""All ranges are in 192.168.7.0/27, so an address is identified by its last number."""


class Pod(NamedTuple):
    """A running pod."""

    nad: str
    node: int
    address: int


@dataclass
class Model:
    """The objects that users have written, and the addresses that pods were told."""

    site: Site
    chance: random.Random
    stem: str
    namespaces: list[str] = field(default_factory=list)
    nads: dict[str, set[int]] = field(default_factory=dict)
    service_pools: dict[str, set[int]] = field(default_factory=dict)
    pods: dict[str, Pod] = field(default_factory=dict)
    sticky: dict[str, int] = field(default_factory=dict)
    """The sticky addresses of the pods `NAMESPACE/db`, by the NAD that used each last."""
    numbers: count[int] = field(default_factory=count)

    def used(self) -> set[int]:
        """The addresses of pods and sticky names."""
        return {pod.address for pod in self.pods.values()} | set(self.sticky.values())

    def in_pools(self, *, for_services: bool) -> set[int]:
        """The addresses that the daemons have in Service pools, or in the other pools."""
        pools = self.site.pools().values()
        texts = [
            text for it in pools if ("services" in it["definition"]) is for_services for text in it["ranges"]
        ]
        ranges = (parse_range(text)[1] for text in texts if text.startswith(PREFIX))
        return {address % 256 for part in ranges for address in range(part.start, part.stop)}

    async def change(self) -> None:
        """Makes one random change."""
        weights = {self.put_nad: 6, self.delete_nad: 2, self.replace_namespace: 1, self.put_service_pool: 2}
        weights |= {self.delete_service_pool: 1, self.add_pod: 8, self.delete_pod: 5}
        await self.chance.choices([*weights], [*weights.values()])[0]()

    def _draw_range(self, size_max: int) -> tuple[str, set[int]]:
        first = self.chance.randint(1, LAST)
        last = min(LAST, first + self.chance.randrange(size_max))
        return f"{PREFIX}{first}-{PREFIX}{last}", set(range(first, last + 1))

    async def put_nad(self) -> None:
        """Creates or edits a NAD, for a part of the subnet or for all of it."""
        nad = f"{self.chance.choice(self.namespaces)}/{self.chance.choice('ab')}"
        text, addresses = self._draw_range(12)
        if self.chance.random() < 0.1:
            text, addresses = f"{PREFIX}0", set(range(1, LAST + 1))
        excluded = self.chance.sample(sorted(addresses), self.chance.randrange(min(3, len(addresses))))
        await self.site.put(
            nad, f"{text}/27", exclude=[f"{PREFIX}{it}/32" for it in excluded], sticky=["*/db"]
        )
        self.nads[nad] = addresses.difference(excluded)

    async def delete_nad(self, nad: str = "") -> None:
        """Deletes a NAD. Its pods keep running."""
        if nad := nad or self.chance.choice([*self.nads] or [""]):
            await self.site.delete(nad)
            del self.nads[nad]

    async def replace_namespace(self) -> None:
        """Creates a namespace. If there are enough, deletes the oldest one with its contents."""
        self.namespaces.append(f"{self.stem}-{next(self.numbers)}")
        await self.site.admin.create(NAMESPACES, {"metadata": {"name": self.namespaces[-1]}})
        if len(self.namespaces) > 2:
            gone = self.namespaces.pop(0)
            await self.site.admin.delete(NAMESPACES, gone)
            for nad in [nad for nad in self.nads if split(nad)[0] == gone]:
                await self.delete_nad(nad)
            for pod in [pod for pod in self.pods if split(pod)[0] == gone]:
                await self.delete_pod(pod)

    async def put_service_pool(self) -> None:
        """Creates or edits the WeavePool for Services, which may overlap anything."""
        text, addresses = self._draw_range(5)
        with suppress(NotFoundError, ConflictError):  # the controller writes the object too
            await self.site.apply(POOLS, "lb", {"ranges": [text], "services": "local"})
            self.service_pools["lb"] = addresses

    async def delete_service_pool(self) -> None:
        """Deletes the WeavePool for Services."""
        if self.service_pools.pop("lb", None):
            await self.site.admin.delete(POOLS, "lb")

    async def add_pod(self) -> None:
        """Starts a pod if it gets an address, which must be unique and in the range of its NAD."""
        if not self.nads:
            return
        nad, node = self.chance.choice([*self.nads]), self.chance.randrange(len(self.site.daemons))
        namespace = split(nad)[0]
        is_sticky = f"{namespace}/db" not in self.pods and self.chance.random() < 0.3
        name = "db" if is_sticky else f"web-{next(self.numbers)}"
        pod, text = f"{namespace}/{name}", await self.site.add(nad, name, node)
        if not text:
            return
        address, kept = _number(text), self._take_sticky(nad) if is_sticky else None
        assert address in self.nads[nad] - self.used(), f"{pod} got {text}"
        assert address == kept or kept not in self.nads[nad], f"{pod} lost its address {kept}"
        self.pods[pod] = Pod(nad, node, address)
        if is_sticky:
            self.sticky[nad] = address
        status = json.dumps([{"name": nad, "ips": [f"{PREFIX}{address}"]}])
        about = {"name": name, "annotations": {NETWORK_STATUS: status}}
        spec = {"containers": [{"name": "main", "image": "main"}]}
        await self.site.admin.create(PODS, {"metadata": about, "spec": spec}, namespace)

    def _take_sticky(self, nad: str) -> int | None:
        """Removes and returns the pod's address from this NAD, or else its address in this NAD's range."""
        if nad in self.sticky:
            return self.sticky.pop(nad)
        for other, address in self.sticky.items():
            if split(other)[0] == split(nad)[0] and address in self.nads[nad]:
                return self.sticky.pop(other)
        return None

    async def delete_pod(self, pod: str = "") -> None:
        """Deletes a pod."""
        if pod := pod or self.chance.choice([*self.pods] or [""]):
            (namespace, name), (nad, node, _) = split(pod), self.pods.pop(pod)
            assert {} == await self.site.call("DEL", nad, name, node)
            await self.site.admin.delete(PODS, name, namespace)

    async def fill(self, nad: str) -> set[int]:
        """Returns all addresses that new pods of a NAD can get on one node, and releases them again."""
        node = self.chance.randrange(len(self.site.daemons))
        given: list[int] = []
        while text := await self.site.add(nad, f"probe-{len(given)}", node):
            given.append(_number(text))
        for number in range(len(given)):
            await self.site.call("DEL", nad, f"probe-{number}", node)
        assert len(given) == len(set(given))
        return set(given)

    async def compare(self) -> None:
        """Checks the cluster once the controllers have come to rest."""
        await self.site.rest()
        for_services = self.in_pools(for_services=True)
        for nad, addresses in self.nads.items():
            assert addresses - self.used() - for_services == await self.fill(nad), (nad, self.site.ranges())
        needed = self.used().union(*self.nads.values())
        assert needed - for_services == self.in_pools(for_services=False)
        for addresses in self.service_pools.values():
            assert addresses == for_services or addresses & needed

    async def check_findings(self) -> None:
        """`check --all` reports the NADs that lack a part of their range, and a Service pool without one."""
        for_services = self.in_pools(for_services=True)
        unserved = [nad for nad, addresses in self.nads.items() if addresses & for_services]
        unserved += [f"WeavePool {name}" for name, it in self.service_pools.items() if it != for_services]
        problems = await check_later(self.site.run, self.site.daemons[0])
        # Pods may have filled a range, and the probes of `fill` were refused a moment ago.
        details = [
            problem["detail"]
            for problem in problems
            if problem["kind"] not in {"pool-full", "requests-refused"}
        ]
        assert bool(details) == bool(unserved), (details, unserved)
        assert all(name in str(details) for name in unserved), (details, unserved)


def _number(text: str) -> int:
    return int(text.removeprefix(PREFIX).partition("/")[0])


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(20))
async def test_pods_get_exactly_the_free_addresses_of_their_range(
    any_kubeconfig: Path, pair: list[Daemon], tmp_path: Path, seed: int
) -> None:
    """No order of edits and restarts blocks an address, duplicates one, or takes one from a sticky name."""
    chance = random.Random(seed)
    async with running(any_kubeconfig, pair, tmp_path) as site:
        model = Model(site, chance, f"seed{seed}")
        await model.replace_namespace()
        await model.replace_namespace()
        for _ in range(ROUNDS):
            for _ in range(STEPS):
                await model.change()
                site.run.clock.advance(chance.choice((0, 1, 1, 11)))
                await asyncio.sleep(chance.random() / 20)
                if chance.random() < 0.08:
                    await site.stop()
                    await model.change()
                    await site.start()
            await model.compare()
        await model.check_findings()
